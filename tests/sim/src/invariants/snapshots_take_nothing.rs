//! A snapshot never replaces a log that contains its last entry: the later entries were
//! acknowledged, and may be committed as a result (etcd's `raft` fast-forwards the commit index
//! instead).

use raft_lite::NodeId;

use crate::log::Replaced;

/// Checks a reset of a replica's log.
pub(crate) fn check_replaced(node: NodeId, replaced: &Replaced) {
    let Replaced { group, start, last } = replaced;
    assert!(
        last.index <= start.index,
        "node {node} lost the entries of group {group} up to {last:?} by a snapshot at {start:?}, \
         which was in its log"
    );
}
