//! The state that a file of commands begins with: an empty slot, or slots of a real keyspace.

use raft_kv_proto::slot_of;
use raft_kv_sandbox::{Call, Limits, MemoryStorage, PluginEngine};
use raft_kv_topology::meta::NEW_KEYSPACE_FUEL;

use crate::commands::{Command, SLOT, START_MS};

/// The limits that a node gives a new keyspace.
pub fn new_keyspace_limits() -> Limits {
    Limits { fuel_per_command: NEW_KEYSPACE_FUEL, ..Limits::default() }
}

/// A keyspace just before the first command. By default it is empty, and all keys share one slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// Its rows and wake times.
    pub storage: MemoryStorage,
    /// Its number of slots; none if all keys share one.
    pub slots: Option<u32>,
    /// The last log index that its rows reflect.
    pub index: u64,
    /// Its replicated time, in milliseconds since 1970.
    pub time_ms: u64,
    /// The limits of its commands.
    pub limits: Limits,
}

impl Default for Start {
    fn default() -> Self {
        let (storage, limits) = (MemoryStorage::default(), new_keyspace_limits());
        Start { storage, slots: None, index: 0, time_ms: START_MS, limits }
    }
}

impl Start {
    /// The slot of a routing key.
    pub fn slot_of(&self, key: &[u8]) -> u32 {
        self.slots.map_or(SLOT, |slots| slot_of(key, slots))
    }

    /// The call of the command with this number, from 1.
    pub(crate) fn call(&self, command: &Command, number: u64) -> Call {
        let mut call = command.call(self.index + number);
        call.environment.slots = self.slots.unwrap_or_default();
        call
    }
}

/// Lets plugins see which keys are in their slot, as on a node. Otherwise they take every key for one of theirs.
pub fn use_real_slots(engine: &PluginEngine) {
    // A call without a number of slots is a test's, in slot 0.
    engine.set_slot_rule(|key, slots| slot_of(key, slots.max(1)));
}

#[cfg(test)]
mod tests {
    use raft_kv_sandbox::{Executor, PluginModule, Reuse};

    use super::*;
    use crate::{playback::apply, testing::engine};

    /// Traps unless the key `a` is in the command's slot.
    const MODULE: &str = r#"(module (@custom "raftkv" "name=test\nversion=0.1.0\nabi=1\n")
        (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
        (import "raftkv_v1" "in_slot" (func $in_slot (param i32 i32) (result i32)))
        (memory (export "memory") 1)
        (data (i32.const 0) "a")
        (func $run
          (if (i64.lt_s (call $next (i32.const 4096) (i32.const 4096)) (i64.const 0)) (then return))
          (if (i32.eqz (call $in_slot (i32.const 0) (i32.const 1))) (then unreachable)))
        (export "apply" (func $run))
        (export "query" (func $run)))"#;

    #[test]
    fn a_key_of_another_real_slot_is_outside_the_commands_slot() {
        let module = PluginModule::compile(engine(), &wat::parse_str(MODULE).unwrap()).unwrap();
        use_real_slots(engine());
        let mut executor = Executor::new(engine(), Reuse::Never).unwrap();
        for (slots, key, is_inside) in
            [(Some(256), b"a", true), (Some(256), b"b", false), (None, b"b", true)]
        {
            let start = Start { slots, ..Start::default() };
            let command = Command { slot: start.slot_of(key), ..Command::new("x".into()) };
            let (calls, mut storage) = ([start.call(&command, 1)], MemoryStorage::default());
            let ran = apply(&mut executor, (&module, &start.limits), &calls, &mut storage).unwrap();
            assert_eq!(ran[0].has_failed(), !is_inside, "{slots:?}, {key:?}");
        }
    }
}
