//! A state machine compiled natively, behind the node's executor: all of the node's
//! path, and none of WebAssembly.

use bytes::Bytes;
use raft_kv_sandbox::{Call, Event, Events, PluginResult, PluginStorage, ScanId, StandIn};
use raft_kv_sdk::{Level, Place, ScanRange, StateMachine, native};

use crate::native::rows_up_to;

/// The machine in place of its module.
pub const fn of<M: StateMachine>() -> StandIn {
    StandIn { apply: apply::<M>, query: query::<M> }
}

// Responses are copied as the sandbox copies them, so that their buffers are used again.
fn apply<M: StateMachine>(
    call: &Call,
    storage: &mut dyn PluginStorage,
    events: &mut Events,
) -> PluginResult {
    let response = native::apply::<M>(&mut CallHost { call, storage, events }, &call.payload);
    Ok(Bytes::copy_from_slice(response.expect("the command is well-formed").as_bytes()))
}

fn query<M: StateMachine>(
    call: &Call,
    storage: &mut dyn PluginStorage,
    events: &mut Events,
) -> PluginResult {
    let response = native::query::<M>(&mut CallHost { call, storage, events }, &call.payload);
    Ok(Bytes::copy_from_slice(response.expect("the query is well-formed").as_bytes()))
}

struct CallHost<'a> {
    call: &'a Call,
    storage: &'a mut dyn PluginStorage,
    events: &'a mut Events,
}

impl native::Host for CallHost<'_> {
    fn place(&self) -> Place {
        let call = self.call;
        Place {
            log_index: call.index,
            time_ms: call.time_ms,
            slot: call.slot,
            position: call.position,
        }
    }

    fn key(&self) -> &[u8] {
        self.call.key.as_deref().unwrap_or_default()
    }

    fn seed(&self) -> [u8; 32] {
        self.call.seed.bytes()
    }

    fn get(&mut self, key: &[u8], value: &mut Vec<u8>) -> bool {
        let mut is_found = false;
        let mut read = |found: Option<&[u8]>| {
            is_found = found.is_some();
            value.extend_from_slice(found.unwrap_or_default());
        };
        self.storage.get(key, &mut read).expect("the database can be read");
        is_found
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        self.storage.put(key, value).expect("a command may write");
    }

    fn delete(&mut self, key: &[u8]) {
        self.storage.delete(key).expect("a command may write");
    }

    /// The commands of the benchmarks have one scan at most.
    fn scan_open(&mut self, range: &ScanRange<'_>) -> u32 {
        let ScanRange { start, end, reverse } = *range;
        let range = raft_kv_sandbox::ScanRange { start, end, reverse };
        self.storage.scan_open(ScanId(0), range).expect("the database can be read");
        0
    }

    fn scan_next(&mut self, _handle: u32, max_bytes: usize, rows: &mut Vec<u8>) {
        let mut row = rows_up_to(max_bytes, rows);
        self.storage.scan_next(ScanId(0), &mut row).expect("the database can be read");
    }

    fn scan_close(&mut self, _handle: u32) {
        self.storage.scan_close(ScanId(0));
    }

    fn wake_at(&mut self, time_ms: u64) {
        self.storage.wake_at(time_ms).expect("a command may write");
    }

    fn emit(&mut self, topic: &[u8], data: &[u8]) {
        let Call { index, position, slot, .. } = *self.call;
        self.events.push(Event { index, position, slot, topic, data });
    }

    fn log(&mut self, _level: Level, _message: &str) {}
}
