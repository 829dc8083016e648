//! Typed collections in the storage of a slot: [`Map`], [`Index`], [`Agenda`], [`Queue`] and [`Counter`].
//!
//! A collection is a named constant; its data is in the host's storage:
//!
//! ```
//! use raft_kv_sdk::storage::{Index, Map};
//! use raft_kv_sdk::{Context, Failure};
//!
//! const OWNERS: Map<String, String> = Map::new("owners");
//! const BY_OWNER: Index<String, String> = Index::new("by-owner");
//!
//! fn give(context: &Context<'_>, thing: &str, owner: &str) -> Result<(), Failure> {
//!     if let Some(before) = OWNERS.get(context, thing)? {
//!         BY_OWNER.remove(context, &before, thing)?;
//!     }
//!     OWNERS.put(context, thing, &owner.to_owned())?;
//!     BY_OWNER.insert(context, owner, thing)
//! }
//! ```
//!
//! # One for each routing key
//!
//! A collection made with `new` is shared by all routing keys of a slot. One made with `per_key` exists
//! once for each [routing key](crate::QueryContext::key), and a command sees that of its own key. A
//! migration has no key, and visits those of its slot:
//!
//! ```
//! use raft_kv_sdk::storage::{Counter, routing_keys};
//! use raft_kv_sdk::{Context, Failure};
//!
//! const SECONDS: Counter = Counter::per_key("seconds");
//! const MILLISECONDS: Counter = Counter::per_key("milliseconds");
//!
//! fn upgrade(context: &Context<'_>) -> Result<(), Failure> {
//!     for key in routing_keys(context)? {
//!         context.with_key(&key, || MILLISECONDS.set(context, 1000 * SECONDS.get(context)?))?;
//!     }
//!     Ok(())
//! }
//! ```
//!
//! # Layout
//!
//! Later versions of a plugin read these layouts, so they never change:
//!
//! | collection | key | value |
//! |---|---|---|
//! | [`Map`] | `0x01`, name, key | value |
//! | [`Counter`] | `0x02`, name | `u64` |
//! | [`Index`] | `0x03`, name, sort key, item | nothing |
//! | [`Queue`] | `0x04`, name | `u64` position of the first item, `u64` position behind the last one |
//! | [`Queue`] | `0x04`, name, `u64` position | item |
//! | [`Agenda`] | `0x05`, name | `u64` time, and perhaps the item, before which there is nothing |
//! | [`Agenda`] | `0x05`, name, `u64` time, item | nothing |
//! | any, `per_key` | `0x06`, routing key, then as above | as above |
//! | [`Timers`](crate::Timers) | the `Map` `raftkv:timers`: routing key, name | `u64` time, `u64` delay of the last retry, or above 600,000 the time until which it is parked |
//! | `Timers` | the `Agenda` `raftkv:timers`, of routing key and name | as above |
//! | `Timers` | `0x07`, `raftkv:timers` | after a failure, the `u8` number of timers to fire one by one |
//! | `Timers` | `0x07`, `raftkv:timers:frontier` | the time, routing key and name before which the agenda has only retries |
//! | `Timers` | the `Map` `raftkv:timers:failed`: routing key, name | `u64` time that was set, `u32` failed attempts, last error |
//! | an object's plain fields | `0x08`, routing key as it is | a JSON object |
//! | those of an added type | `0x09`, type, routing key as it is | a JSON object |
//! | its tables | `0x0A`, type, then as after `0x06` | JSON |
//! | its timers | as `Timers`, with `raftkv:timers:TYPE` for `raftkv:timers`; the `u8` is shared | as above |
//! | the list of workflow runs | `0x0B`, type or an empty string, routing key, name | JSON |
//! | the pages of a long run | `0x0C`, type or an empty string, and numbers | JSON or bytes |
//! | the list of held runs | `0x0D`, then as after `0x0B` | nothing |
//! | a request that its run has stopped | `0x0E`, its token | nothing |
//!
//! Names and routing keys are encoded as [`Key`]s, so that none is a prefix of another. Two
//! collections of one kind must have different names; different kinds may share one. A plugin's raw
//! keys must not begin with these bytes. Numbers are big-endian; [`Key`] and [`Value`] define the
//! other encodings.
//!
//! # Failures
//!
//! All methods fail with [`codes::TOO_LONG`](crate::codes::TOO_LONG) if the key or the value is too long
//! to be stored, with [`codes::UNREADABLE`](crate::codes::UNREADABLE) if what is stored is not in the
//! layout above.

mod agenda;
mod counter;
mod index;
mod key;
mod map;
mod queue;
mod range;
mod space;
mod value;

pub use agenda::Agenda;
pub use counter::Counter;
pub use index::Index;
pub use key::{Key, KeyBytes};
pub use map::Map;
pub use queue::Queue;
pub use range::{Entries, Range};
pub(crate) use space::has_rows;
pub use space::routing_keys;
pub use value::Value;

pub use crate::timers::is_timer_row;
