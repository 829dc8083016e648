//! Deleting a shard: its log retires it, and then meta ends it.

use raft_kv_topology::{
    Phase, Refusal,
    meta::{Change, Delete, EndShard},
};

use super::migrate::settle;
use crate::{
    attempt::{Attempt, Next, ask, done, undone, wait},
    call::{Call, ChangeOutcome, Look},
    exchange::Reply,
};

pub(crate) enum Stage {
    Looking,
    Retiring,
}

pub(crate) fn begin(at: &Attempt<'_>, delete: &Delete) -> Next {
    if at.copy.has_ended(delete.group) {
        return done();
    }
    ask(Call::Failpoint("delete")).then(Call::look(delete.group)).resume(Stage::Looking)
}

pub(crate) fn resume(at: &Attempt<'_>, delete: &Delete, stage: Stage, reply: Reply) -> Next {
    match stage {
        Stage::Looking => match reply.look()? {
            look if look.record.phase == Phase::Retired => end(&look, done()),
            look => {
                if !at.operation.cancelled {
                    at.check_child_known(&look.record)?;
                }
                let retire = Call::change(&look.record, delete.retirement(at.operation));
                ask(retire).resume(Stage::Retiring)
            }
        },
        Stage::Retiring => match reply.outcome()? {
            ChangeOutcome::Applied(_) if at.operation.cancelled => undone("it was cancelled"),
            ChangeOutcome::Applied(_) | ChangeOutcome::StaleEpoch => {
                wait("the shard is being retired")
            }
            ChangeOutcome::Refused(Refusal::NotEmpty, _) => {
                let name = &delete.shard;
                undone(format!(
                    "shard {name} is not empty: to lose its data and messages, delete it with \
                     --force (`force` in the API)"
                ))
            }
            ChangeOutcome::Refused(Refusal::Unsettled, _) => settle(at, delete.group),
            ChangeOutcome::Refused(refusal, _) => wait(refusal.to_string()),
        },
    }
}

/// Has meta end a shard that takes no writes any more.
pub(super) fn end(look: &Look, afterwards: Next) -> Next {
    let end = EndShard { group: look.record.group.0, last_index: look.last_index, deletion: None };
    ask(Call::Failpoint("delete-end"))
        // The groups that it absorbed have ended, too.
        .then(Call::observe(&look.record))
        .then(Call::TellMeta(Change::EndShard(end)))
        .then(Call::Failpoint("delete-ended"))
        .before(afterwards)
}
