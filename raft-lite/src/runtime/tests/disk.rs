//! A stalled disk, which blocks its callers until it is repaired.

use std::{sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex};

use super::{NEWCOMER, PATIENCE, descriptor, echo, start, start_with};
use crate::{
    Config, GroupId, INITIAL_POSITION, Index, LogEntry, LogState, LogStore, LogStoreError,
    LogWrite, Membership, MemoryLogStore, SnapshotMeta, log_store::Durability, worker::Input,
};

/// Disk operations other than log writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Use {
    Reclaim,
    Flush,
    LookUp,
    Release,
    Record,
}

#[derive(Default)]
pub(super) struct Disk {
    /// The operation that stalls, and whether a thread is blocked on it.
    broken: Mutex<Option<(Use, bool)>>,
    news: Condvar,
}

impl Disk {
    pub(super) fn access(&self, purpose: Use) {
        let mut broken = self.broken.lock();
        if let Some((which, is_awaited)) = &mut *broken
            && *which == purpose
        {
            *is_awaited = true;
            self.news.notify_all();
            // Not for ever, so that a test which fails ends.
            let is_broken = |broken: &mut Option<(Use, bool)>| broken.is_some();
            self.news.wait_while_for(&mut broken, is_broken, 2 * PATIENCE);
        }
    }

    fn stand_still(&self, purpose: Use) {
        *self.broken.lock() = Some((purpose, false));
    }

    fn mend(&self) {
        *self.broken.lock() = None;
        self.news.notify_all();
    }

    fn await_user(&self) {
        let mut broken = self.broken.lock();
        let is_unused = |broken: &mut Option<(Use, bool)>| !broken.is_some_and(|(_, used)| used);
        let waited = self.news.wait_while_for(&mut broken, is_unused, PATIENCE);
        assert!(!waited.timed_out(), "nobody uses the disk: {broken:?}");
    }
}

/// A log in memory whose space is given back on a disk.
pub(super) struct DiskLog {
    pub(super) store: Arc<MemoryLogStore>,
    pub(super) disk: Arc<Disk>,
}

impl LogStore for DiskLog {
    fn groups(&self) -> Vec<GroupId> {
        self.store.groups()
    }

    fn state(&self, group: GroupId) -> Result<Option<LogState>, LogStoreError> {
        self.store.state(group)
    }

    fn entries(
        &self,
        group: GroupId,
        low: Index,
        high: Index,
        max_bytes: u64,
    ) -> Result<Vec<LogEntry>, LogStoreError> {
        self.store.entries(group, low, high, max_bytes)
    }

    fn write(&self, write: LogWrite, durability: Durability) -> Result<(), LogStoreError> {
        self.store.write(write, durability)
    }

    fn reclaim(&self) -> Result<Vec<GroupId>, LogStoreError> {
        self.disk.access(Use::Reclaim);
        self.store.reclaim()
    }
}

#[test]
fn a_disk_that_stands_still_beside_the_log_holds_up_no_request() {
    for purpose in [Use::Reclaim, Use::Flush, Use::LookUp, Use::Release] {
        let config = Config {
            tick_interval: Duration::from_millis(1),
            compact_threshold_entries: 1,
            compact_interval_ticks: 1,
            flush_after_bytes: 1,
            reclaim_interval: Duration::from_millis(1),
            ..Config::default()
        };
        let fixture = start_with(config, vec![descriptor(1, false)]);
        fixture.machine.disk.stand_still(purpose);
        // It was made for a replica that is gone: it is released.
        let snapshot = SnapshotMeta {
            position: INITIAL_POSITION,
            membership: Membership::default(),
            data: bytes::Bytes::new(),
        };
        fixture.raft.send(GroupId(9), Input::SnapshotMade(GroupId(9), Ok(snapshot)));
        let first = fixture.propose(1, &[b"first"]);
        fixture.machine.disk.await_user();
        assert_eq!(first.recv_timeout(PATIENCE), Ok(echo(&[b"first"])), "{purpose:?}");
        for _ in 0..10 {
            let answer = fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE);
            assert_eq!(answer, Ok(echo(&[b"x"])), "{purpose:?}");
            fixture.read(1).unwrap();
        }
        fixture.machine.disk.mend();
    }
}

#[test]
fn a_new_replica_whose_record_is_being_written_holds_up_no_other_group() {
    let fixture = start();
    assert_eq!(fixture.propose(1, &[b"x"]).recv_timeout(PATIENCE), Ok(echo(&[b"x"])));
    fixture.machine.disk.stand_still(Use::Record);
    fixture.raft.add_replica(descriptor(NEWCOMER.0, false));
    fixture.machine.disk.await_user();
    assert_eq!(fixture.propose(1, &[b"y"]).recv_timeout(PATIENCE), Ok(echo(&[b"y"])));
    fixture.machine.disk.mend();
    let answer = fixture.propose(NEWCOMER.0, &[b"z"]).recv_timeout(PATIENCE);
    assert_eq!(answer, Ok(echo(&[b"z"])));
}
