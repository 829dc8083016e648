//! A source of a merge is destroyed only after its node's replica of the target has
//! absorbed it, or has gone for good: else the target, which has yet to apply the
//! absorb there, would not find the data (CockroachDB, "Range merges", keeps the right-hand
//! replica for the same reason).

use raft_kv_topology::{Phase, ShardRecord};
use raft_lite::NodeId;

use super::CancelIsFinal;
use crate::machine::SimMachine;

impl CancelIsFinal {
    /// Checks a replica that was destroyed other than by an absorb; `record` is its last record.
    pub(crate) fn check_destroyed(
        &self,
        (node, machine): (NodeId, &SimMachine),
        record: &ShardRecord,
    ) {
        let (group, Phase::Frozen(frozen)) = (record.group, record.phase) else { return };
        // A lagging replica may not know that the merge was cancelled.
        if self.is_cancelled(frozen.merge) {
            return;
        }
        let target = frozen.target;
        assert!(
            self.is_absorbed(frozen.merge),
            "node {node} destroyed group {group}, which waits for group {target} to absorb it"
        );
        let has_absorbed = machine.record(target).map(|target| target.absorbed.contains(&group));
        assert!(
            has_absorbed != Some(false),
            "node {node} destroyed group {group}, which its group {target} has yet to absorb"
        );
    }
}
