//! Creating a shard in slots that have no owner: it is founded closed, put on record, and then opened.

use raft_kv_topology::{
    MergeId, ShardChange,
    meta::{MetaState, Operation, OperationStep},
    node_number,
};
use raft_lite::GroupId;

use crate::{
    context::Context,
    error::{ControlError, failed},
    orders::{self, FIND_WITHIN},
    steps::Attempt,
};

/// Has the first replica of a new shard made. It serves nobody before the cluster
/// knows of it.
pub(crate) async fn found(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let known = copy.shards.get(&GroupId(operation.child));
    if known.is_some_and(|known| !known.is_closed() || !operation.is_undone()) {
        // On record before it is opened: what may have taken writes can not be undone.
        return Ok(Attempt::Next(OperationStep::Move));
    }
    if operation.is_undone() {
        // With that the shard ends, wherever it is.
        return Attempt::undone(operation.why_undone());
    }
    let Some(node) = operation.task.nodes.first() else {
        return Attempt::undone("there is no node to put it on");
    };
    let entry = copy.node_named(node)?;
    let number = node_number(node);
    let plugin = copy.user_shards().next().map_or(cx.default_plugin, |shard| shard.plugin);
    let record = copy.to_be_founded(operation, node, plugin);
    cx.cluster.order(number, orders::found(&record, entry.folder)).await.map_err(failed)?;
    Attempt::wait(format!("node {node} is making the first replica"))
}

/// Has a new shard take commands.
pub(crate) async fn open(
    cx: &Context,
    group: GroupId,
    merge: MergeId,
) -> Result<Attempt, ControlError> {
    cx.cluster.failpoint("create-open").await;
    let look = cx.cluster.look(group, FIND_WITHIN).await.map_err(failed)?;
    if look.record.is_closed() {
        let (epoch, open) = (look.record.epoch, ShardChange::Unfreeze { merge });
        cx.cluster.change_shard(group, epoch, &open, FIND_WITHIN).await.map_err(failed)?;
    }
    Attempt::wait("the cluster is being told of the new shard")
}
