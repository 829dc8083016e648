//! Plugins written by hand, mostly hostile ones, against a storage in memory.

mod backtraces;
mod batching;
mod behaviour;
mod costs;
mod failures;
mod first_turns;
mod hostile;
mod hostile_commands;
mod images;
mod logs;
mod notices;
mod recursion;
mod refusals;
mod reruns;
mod resets;
mod shared_code;
mod support;
mod traps;
mod wasi;
