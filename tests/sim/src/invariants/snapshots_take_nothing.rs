//! A snapshot replaces no log that holds its entry: what comes after it there was acknowledged, and
//! may be committed because of that (etcd's `raft` fast-forwards the commit index instead).

use raft_lite::NodeId;

use crate::log::Replaced;

/// A replica's log was begun anew.
pub(crate) fn check_replaced(node: NodeId, replaced: &Replaced) {
    let Replaced { group, start, last } = replaced;
    assert!(
        last.index <= start.index,
        "node {node} lost the entries of group {group} up to {last:?} by a snapshot at {start:?}, \
         which was in its log"
    );
}
