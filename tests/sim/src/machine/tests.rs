//! The simulated state machine behaves like the production one.

use raft_kv_golden::{Subject, run_all};
use raft_lite::Command;

use super::*;

impl Subject for SimMachine {
    fn new(record: ShardRecord) -> Self {
        let machine = SimMachine::new(Arc::default());
        machine.found(record, 0).unwrap();
        machine
    }

    fn machine(&self) -> &dyn StateMachine {
        self
    }

    fn crash(self) -> Self {
        SimMachine::crash(&self);
        self
    }

    fn replicas(&self) -> Vec<(ShardRecord, ApplyState)> {
        let with_state = |record: Arc<ShardRecord>| ((*record).clone(), self.applied(record.group));
        self.records().into_iter().map(with_state).collect()
    }

    fn put(&self, slot: u32) -> Command {
        let payload = Bytes::copy_from_slice(&7_u64.to_be_bytes());
        Command { slot, payload, ..Command::default() }
    }

    fn has_data(&self, slot: u32) -> bool {
        self.content(slot).is_some_and(|content| content.place.writes > 0)
    }

    fn snapshot(&self, group: GroupId, to: &Self) -> (SnapshotMeta, Vec<u8>) {
        let mut made = SimMachine::snapshot(self, group).unwrap();
        let snapshot = self.snapshots.get(&made.data);
        made.data = to.snapshots.keep(Arc::unwrap_or_clone(snapshot));
        (made.clone(), made.data.to_vec())
    }
}

#[test]
fn shards_change_as_the_scripts_say() {
    run_all::<SimMachine>();
}
