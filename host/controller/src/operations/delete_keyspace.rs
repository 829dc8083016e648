//! Deleting a keyspace, one shard after the other.
//!
//! Without force, each shard's own log first closes it if it is empty. One refusal opens them all again.
//! Meta passes the point of no return only when all are closed, so no acknowledged write is lost. A shard
//! that the rollback misses is opened by its leader.

use std::time::Duration;

use raft_kv_topology::{
    Refusal, ShardChange, ShardDescriptor,
    meta::{Change, DeleteKeyspace, DeleteKeyspaceStep, EndShard, Operation, OperationKind},
};
use raft_lite::GroupId;

use super::{delete::end, migrate::settle};
use crate::{
    attempt::{Attempt, Next, ask, ask_each, changed, done, undone, wait},
    call::{Answer, Call, ChangeOutcome, Look},
    error::ControlError,
    exchange::{Ask, Reply},
    survey::{self, Survey},
};

/// A shard that holds the deletion up for this long counts as one without a leader. It is many elections.
const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// Each stage is named after the reply that it waits for.
pub(crate) enum Stage {
    Look(GroupId),
    /// The shard was asked to close or to retire.
    Stopped(GroupId),
    /// A call to the shard's leader has failed with this error.
    Survey(GroupId, ControlError),
    Opened,
}

pub(crate) fn begin(at: &Attempt<'_>, delete: &DeleteKeyspace) -> Next {
    match delete.step {
        DeleteKeyspaceStep::Close if at.operation.is_undone() => open_all(at, delete),
        DeleteKeyspaceStep::Close => close_next(at, delete),
        // The source of a merge stays frozen until its target has decided or is gone.
        DeleteKeyspaceStep::Retire => {
            let waits = |shard: &&ShardDescriptor| shard.is_frozen() && !has_stopped(at, shard);
            let next = at.copy.shards_of(delete.keyspace).min_by_key(waits);
            next.map_or_else(done, look)
        }
    }
}

pub(crate) fn resume(
    at: &Attempt<'_>,
    delete: &DeleteKeyspace,
    stage: Stage,
    reply: Reply,
) -> Next {
    match stage {
        Stage::Look(group) => match reply.look() {
            Ok(look) if look.record.group != group => wait("the leader describes another shard"),
            Ok(look) => stop(at, delete, &look),
            Err(error) => ask_replicas(at, group, error),
        },
        Stage::Stopped(group) => match reply.outcome() {
            Ok(outcome) => stopped(at, delete, group, outcome),
            Err(error) => ask_replicas(at, group, error),
        },
        Stage::Survey(group, error) => match survey::of_reply(at.copy, group, reply) {
            survey if survey.is_lost(true) || is_overdue(at) => do_without(at, delete, &survey),
            _ => Err(error),
        },
        Stage::Opened => {
            let opened = reply.all().into_iter().filter_map(|answer| match answer {
                Ok(Answer::Changed(ChangeOutcome::Applied(shard))) => at.publish(&shard),
                _ => None,
            });
            ask_each(opened).before(undone(at.operation.why_undone()))
        }
    }
}

fn has_stopped(at: &Attempt<'_>, shard: &ShardDescriptor) -> bool {
    DeleteKeyspace::has_stopped(at.operation, shard.phase)
}

fn close_next(at: &Attempt<'_>, delete: &DeleteKeyspace) -> Next {
    let Attempt { copy, operation, .. } = at;
    if let Some(other) = copy.operations_in(delete.keyspace).find(|it| it.id != operation.id) {
        return wait(format!("operation {} is under way: {}", other.id, other.description()));
    }
    if let Some(shard) = copy.shards_of(delete.keyspace).find(|shard| !has_stopped(at, shard)) {
        return look(shard);
    }
    if !delete.is_all_closed(copy, operation) {
        let reason = format!(
            "keyspace {} cannot be checked for data, because some of its slots have no known shard: \
             delete it with --force (`force` in the API)",
            delete.name
        );
        return give_up(at, reason);
    }
    let after = DeleteKeyspace { step: DeleteKeyspaceStep::Retire, ..delete.clone() };
    ask(Call::Failpoint("keyspace-closed")).before(at.step(OperationKind::DeleteKeyspace(after)))
}

fn look(shard: &ShardDescriptor) -> Next {
    ask(Call::look(shard.group)).resume(Stage::Look(shard.group))
}

fn is_overdue(at: &Attempt<'_>) -> bool {
    at.cx.observed.waits.idle_at(at.copy, at.operation, at.cx.now) >= GIVE_UP_AFTER
}

fn ask_replicas(at: &Attempt<'_>, group: GroupId, error: ControlError) -> Next {
    ask(survey::ask(&at.copy.shards[&group], at.cx.now)).resume(Stage::Survey(group, error))
}

/// Has a shard closed or retired, or goes on if it is.
fn stop(at: &Attempt<'_>, delete: &DeleteKeyspace, look: &Look) -> Next {
    let (shard, deletion) = (&look.record, at.operation.merge());
    let change = match (delete.step, has_stopped(at, shard)) {
        (DeleteKeyspaceStep::Close, false) => ShardChange::Close { deletion },
        (DeleteKeyspaceStep::Close, true) => return publish(at, shard),
        (DeleteKeyspaceStep::Retire, false) => ShardChange::Retire { deletion, force: true },
        (DeleteKeyspaceStep::Retire, true) => {
            return end(look, wait(format!("shard {} is deleted", shard.name)));
        }
    };
    ask(Call::change(shard, change)).resume(Stage::Stopped(shard.group))
}

fn stopped(
    at: &Attempt<'_>,
    delete: &DeleteKeyspace,
    group: GroupId,
    outcome: ChangeOutcome,
) -> Next {
    let name = &at.copy.shards[&group].name;
    match outcome {
        ChangeOutcome::Applied(shard) => publish(at, &shard),
        ChangeOutcome::StaleEpoch => wait(format!("shard {name} changed meanwhile")),
        ChangeOutcome::Refused(Refusal::NotEmpty, _) => {
            let reason = format!(
                "keyspace {} is not empty (shard {name} has data): to lose its data and messages, \
                 delete it with --force (`force` in the API)",
                delete.name
            );
            give_up(at, reason)
        }
        ChangeOutcome::Refused(_, reason) if is_overdue(at) => {
            ask_replicas(at, group, ControlError::Conflict(reason))
        }
        ChangeOutcome::Refused(Refusal::Unsettled, _) => settle(at, group),
        ChangeOutcome::Refused(refusal, _) => wait(format!("shard {name}: {refusal}")),
    }
}

fn publish(at: &Attempt<'_>, shard: &ShardDescriptor) -> Next {
    ask_each(at.publish(shard)).before(wait(format!("shard {} is closed", shard.name)))
}

/// Goes on without the log of a shard.
fn do_without(at: &Attempt<'_>, delete: &DeleteKeyspace, survey: &Survey) -> Next {
    let ShardDescriptor { group, name, .. } = &survey.shard;
    if delete.step == DeleteKeyspaceStep::Close {
        let reason = format!(
            "keyspace {} cannot be checked for data, because shard {name} is unavailable: try again \
             later, or delete it with --force (`force` in the API)",
            delete.name
        );
        return give_up(at, reason);
    }
    let last_index = survey.last_known().next_index_base(at.cx.unix_ms);
    let end = EndShard { group: group.0, last_index, deletion: Some(at.operation.id.0) };
    ask(Call::TellMeta(Change::EndShard(end)))
        .before(wait(format!("shard {name} is deleted without its leader")))
}

/// The rollback is on record before any shard is opened: another controller may find them all closed.
fn give_up(at: &Attempt<'_>, reason: String) -> Next {
    let message = format!("it is undone: {reason}");
    changed(Operation { message, fault: Some(reason), ..at.operation.clone() })
}

fn open_all(at: &Attempt<'_>, delete: &DeleteKeyspace) -> Next {
    let closed = at.copy.shards_of(delete.keyspace).filter(|shard| has_stopped(at, shard));
    let open = |shard| Call::change(shard, ShardChange::Unfreeze { merge: at.operation.merge() });
    ask(Ask::All(closed.map(open).collect(), None)).resume(Stage::Opened)
}
