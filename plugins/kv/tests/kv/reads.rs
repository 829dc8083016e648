//! A read costs fuel for the whole value, so a put does not read a live value that it replaces.

use raft_kv_plugin_kv::KeyValue;
use raft_kv_sdk::native::{self, Host};
use raft_kv_sdk::{Level, Place, ScanRange};

use crate::common::{Store, entry, put, put_command, put_for};

/// Counts the bytes that a command reads from a store, and discards its writes.
struct Counting<'a> {
    store: &'a mut Store,
    read_bytes: usize,
}

impl Host for Counting<'_> {
    fn place(&self) -> Place {
        Place { log_index: 99, time_ms: self.store.time_ms(), slot: 0, position: 0 }
    }

    fn seed(&self) -> [u8; 32] {
        [0; 32]
    }

    fn key(&self) -> &[u8] {
        b""
    }

    fn get(&mut self, key: &[u8], value: &mut Vec<u8>) -> bool {
        let Some(found) = self.store.stored().get(key) else { return false };
        self.read_bytes += found.len();
        value.extend_from_slice(found);
        true
    }

    fn put(&mut self, _: &[u8], _: &[u8]) {}

    fn delete(&mut self, _: &[u8]) {}

    fn scan_open(&mut self, _: &ScanRange<'_>) -> u32 {
        panic!("a put without a TTL does not scan")
    }

    fn scan_next(&mut self, _: u32, _: usize, _: &mut Vec<u8>) {}

    fn scan_close(&mut self, _: u32) {}

    fn log(&mut self, _: Level, _: &str) {}
}

#[test]
fn a_put_during_a_census_does_not_read_the_live_value() {
    let (mut store, long) = (Store::new(), vec![7; 200_000]);
    put(&mut store, b"plain", &long);
    put_for(&mut store, b"expiring", &long, 3_600_000);
    // The progress of version 0.3, in the place of the head, begins a census.
    let progress = [(1_u64 << 63) + 1, 0].map(u64::to_le_bytes).concat();
    store.stored().insert(entry(u64::MAX, b""), progress);
    for key in [&b"plain"[..], &b"expiring"[..]] {
        let mut host = Counting { store: &mut store, read_bytes: 0 };
        assert!(native::apply::<KeyValue>(&mut host, &put_command(key, b"short", None)).is_ok());
        assert!(host.read_bytes < 100, "{}", host.read_bytes);
    }
}
