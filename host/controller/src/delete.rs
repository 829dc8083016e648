//! Deleting a shard: its log retires it, and then meta ends it.

use raft_kv_topology::{
    Phase, Refusal,
    meta::{Change, EndShard, MetaState, Observe, Operation},
};
use raft_lite::GroupId;

use crate::{
    context::Context,
    error::{ControlError, failed},
    orders::{ChangeOutcome, FIND_WITHIN},
    steps::Attempt,
};

pub(crate) async fn retire(
    cx: &Context,
    copy: &MetaState,
    operation: &Operation,
) -> Result<Attempt, ControlError> {
    let group = GroupId(operation.group);
    if copy.has_ended(group) {
        return Attempt::done();
    }
    cx.cluster.failpoint("delete").await;
    let look = cx.cluster.look(group, FIND_WITHIN).await.map_err(failed)?;
    if look.record.phase == Phase::Retired {
        cx.cluster.failpoint("delete-end").await;
        // What it took in has ended, too.
        let records = vec![look.record.encode().into()];
        cx.cluster.tell_meta(Change::Observe(Observe { records })).await?;
        let end = EndShard { group: group.0, last_index: look.last_index, deletion: None };
        cx.cluster.tell_meta(Change::EndShard(end)).await?;
        cx.cluster.failpoint("delete-ended").await;
        return Attempt::done();
    }
    let (epoch, change) = (look.record.epoch, operation.retirement());
    match cx.cluster.change_shard(group, epoch, &change, FIND_WITHIN).await.map_err(failed)? {
        ChangeOutcome::Applied(_) if operation.cancelled => Attempt::undone("it was cancelled"),
        ChangeOutcome::Applied(_) | ChangeOutcome::StaleEpoch => {
            Attempt::wait("the shard is being retired")
        }
        ChangeOutcome::Refused(Refusal::NotEmpty, _) => {
            let name = &operation.task.shard;
            Attempt::undone(format!(
                "shard {name} is not empty: delete it with force to lose its data"
            ))
        }
        ChangeOutcome::Refused(refusal, _) => Attempt::wait(refusal.to_string()),
    }
}
