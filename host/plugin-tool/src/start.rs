//! The state that a file of commands begins with: an empty slot, or slots of a real keyspace.

use raft_kv_proto::slot_of;
use raft_kv_sandbox::{Call, Limits, MemoryStorage};

use crate::commands::{Command, SLOT, START_MS};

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
        let (storage, limits) = Default::default();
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
