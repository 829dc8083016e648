//! The end of an attempt that has failed. Its operation may need the leader of a shard that can get none:
//! then the operation ends at once, with the reason. Otherwise it waits, with the error as its message.
//!
//! An operation whose last change a replica has applied is done, also if the shard is lost afterwards.
//! If only unreachable replicas can tell, the record says that the outcome is unknown.

use std::collections::VecDeque;

use raft_kv_topology::{
    Phase, ShardChange, ShardDescriptor,
    meta::{
        Change, CreateStep, Delete, EndShard, FeatureLevel, Note, OperationKind, Outcome,
        RebuildShardStep, RebuildStep, Report,
    },
};
use raft_lite::GroupId;

use crate::{
    attempt::{Attempt, Plan, Then, Verdict, ask},
    call::Call,
    error::ControlError,
    exchange::Reply,
    operations::{merge::is_over_after, split::Cut},
    survey::{self, Replica, Survey},
};

pub(crate) struct Stage {
    inquiry: Inquiry,
    waiting: Waiting,
}

struct Inquiry {
    error: String,
    is_given_up: bool,
    /// The operation's groups that are still to be surveyed.
    groups: VecDeque<GroupId>,
}

enum Waiting {
    Survey(GroupId),
    /// For meta to learn of a change that has taken effect. The operation then ends thus, or goes on.
    Told(Option<Verdict>),
    /// For meta to end the shard of a deletion.
    End,
    /// For the target of a merge whose source is lost, for this reason.
    Target {
        source: GroupId,
        reason: String,
    },
    Cancel {
        reason: String,
    },
}

/// Whether an operation that is to be rolled back no longer waits for nodes that are out of reach.
pub(crate) fn is_given_up(at: &Attempt<'_>) -> bool {
    let idle = at.cx.observed.waits.idle(at.operation.id, at.cx.now);
    at.operation.is_undone() && idle >= at.cx.balancer.patience().silence
}

pub(crate) fn begin(at: &Attempt<'_>, error: &ControlError) -> Plan {
    let (error, is_given_up) = (error.to_string(), is_given_up(at));
    match &at.operation.kind {
        OperationKind::RebuildShard(rebuild)
            if rebuild.step == RebuildShardStep::Respread
                && is_given_up
                && at.copy.shards.contains_key(&rebuild.child) =>
        {
            let message = "the rebuilt shard has lost its leader again".to_owned();
            Verdict::Over(Outcome::Done, message).into()
        }
        OperationKind::RebuildShard(_)
        | OperationKind::CreateKeyspace(_)
        | OperationKind::DeleteKeyspace(_) => Verdict::Wait(error).into(),
        kind => survey_next(at, Inquiry { error, is_given_up, groups: kind.groups().collect() }),
    }
}

pub(crate) fn resume(at: &Attempt<'_>, stage: Stage, reply: Reply) -> Plan {
    let Stage { inquiry, waiting } = stage;
    let verdict = match waiting {
        Waiting::Survey(group) => {
            return judge(at, inquiry, &survey::of_reply(at.copy, group, reply));
        }
        Waiting::Told(verdict) => verdict.filter(|_| reply.one().is_ok()),
        Waiting::End => reply.one().ok().map(|_| {
            let message = "it had no leader: its replicas are removed as they are".to_owned();
            Verdict::Over(Outcome::Done, message)
        }),
        Waiting::Target { source, reason } => match reply.look() {
            Ok(target) => {
                let cancel = ShardChange::Cancel { merge: at.operation.merge(), source };
                let stage = Stage { inquiry, waiting: Waiting::Cancel { reason } };
                return ask(Call::change(&target.record, cancel)).plan(stage);
            }
            Err(_) => None,
        },
        Waiting::Cancel { reason } => {
            let is_over = reply.outcome().is_ok_and(|outcome| is_over_after(&outcome));
            is_over.then_some(Verdict::Over(Outcome::RolledBack, reason))
        }
    };
    verdict.unwrap_or(Verdict::Wait(inquiry.error)).into()
}

fn survey_next(at: &Attempt<'_>, mut inquiry: Inquiry) -> Plan {
    while let Some(group) = inquiry.groups.pop_front() {
        if let Some(shard) = at.copy.shards.get(&group) {
            let stage = Stage { inquiry, waiting: Waiting::Survey(group) };
            return ask(survey::ask(shard, at.cx.now)).plan(stage);
        }
    }
    Verdict::Wait(inquiry.error).into()
}

fn judge(at: &Attempt<'_>, inquiry: Inquiry, survey: &Survey) -> Plan {
    let (operation, group) = (at.operation, survey.shard.group);
    // A forced deletion may still take effect if the nodes come back. That must not cost data.
    let may_cost_data = matches!(operation.kind, OperationKind::Delete(Delete { force: true, .. }));
    if may_cost_data && !operation.cancelled && survey.is_lost(true) {
        let last_index = survey.last_known().next_index_base(at.cx.unix_ms);
        let end = EndShard { group: group.0, last_index, deletion: Some(operation.id.0) };
        let stage = Stage { inquiry, waiting: Waiting::End };
        return ask(Call::TellMeta(Change::EndShard(end))).plan(stage);
    }
    if let Some(verdict) = after_split(at, &inquiry, survey) {
        return verdict.into();
    }
    if !survey.is_lost(inquiry.is_given_up) {
        return survey_next(at, inquiry);
    }
    let observe = ask(Call::observe(&survey.shard));
    if matches!(operation.kind, OperationKind::Delete(_)) && survey.shard.phase == Phase::Retired {
        let last_index = survey.last_known().next_index_base(at.cx.unix_ms);
        let end = Change::EndShard(EndShard { group: group.0, last_index, deletion: None });
        return observe.then(Call::TellMeta(end)).plan(Stage { inquiry, waiting: Waiting::End });
    }
    if may_cost_data
        && !survey.is_lost(false)
        && let Some(node) = awaited_node(at, survey)
    {
        let reason = format!(
            "node {node} can not be reached, and its log may hold the deletion: start it, \
             or begin to remove it if it is gone for good"
        );
        return Verdict::Wait(reason).into();
    }
    let newest = &at.cx.newest.state;
    let done = Verdict::Over(Outcome::Done, format!("warning: {}", survey.why()));
    let is_made = |child| newest.shards.contains_key(&child) || survey.shard.last_group >= child;
    match &operation.kind {
        kind if has_its_voters(kind, &survey.shard) => {
            observe.plan(Stage { inquiry, waiting: Waiting::Told(Some(done)) })
        }
        OperationKind::Split(split) if is_made(split.child) => done.into(),
        OperationKind::Create(create) if !create.is_founding() && is_made(create.child) => {
            let reason = format!("{}; shard {} stays", survey.why(), create.shard);
            give_up(at, survey, reason)
        }
        // The next attempt finds that the group has ended.
        OperationKind::Delete(_) if newest.has_ended(group) => Verdict::Wait(inquiry.error).into(),
        OperationKind::Merge(merge)
            if merge.sources.first().is_some_and(|source| {
                newest.has_ended(*source) || survey.shard.absorbed.contains(source)
            }) =>
        {
            observe.plan(Stage { inquiry, waiting: Waiting::Told(None) })
        }
        // Without a cancellation the target would go on waiting for its source.
        OperationKind::Merge(merge) if group != merge.target => {
            let waiting = Waiting::Target { source: group, reason: survey.why() };
            ask(Call::look(merge.target)).plan(Stage { inquiry, waiting })
        }
        _ => give_up(at, survey, survey.why()),
    }
}

/// An unreachable node of the shard that is not being removed.
fn awaited_node<'a>(at: &Attempt<'_>, survey: &'a Survey) -> Option<&'a String> {
    survey.unreachable().find(|node| at.copy.nodes.get(*node).is_some_and(|entry| !entry.draining))
}

/// The verdict on a split that has taken effect, from the survey of its parent. The operation holds the parent
/// for as long as a replica of it may still give its node the child, also after a cancellation.
fn after_split(at: &Attempt<'_>, inquiry: &Inquiry, parent: &Survey) -> Option<Verdict> {
    let (cut, outcome, prefix) = match &at.operation.kind {
        OperationKind::Split(split) => (split.into(), Outcome::Done, String::new()),
        OperationKind::Create(create) if create.step == CreateStep::Make => {
            let prefix = format!("{}; ", at.operation.why_undone());
            (Cut::of_creation(create)?, Outcome::RolledBack, prefix)
        }
        _ => return None,
    };
    let is_known = at.copy.shards.contains_key(&cut.child);
    if parent.shard.group != cut.parent || !(is_known || parent.shard.last_group >= cut.child) {
        return None;
    }
    let (child, error) = (&cut.name, &inquiry.error);
    let lags =
        |replica: &Replica| replica.halted.is_empty() && replica.record.last_group < cut.child;
    // Without a leader of the parent, a replica does not catch up.
    let lagging = parent.found().find(|(_, replica)| lags(replica) && !parent.is_lost(true));
    if let Some(node) = awaited_node(at, parent).or(lagging.map(|(node, _)| node)) {
        return Some(Verdict::Wait(format!(
            "shard {child} has no majority yet, and the replica of {} on node {node} may hold its only \
             other copy: start that node, or begin to remove it if it is gone for good: {error}",
            parent.shard.name
        )));
    }
    let message = format!("{prefix}shard {child} stays, but has no leader: {error}");
    (inquiry.is_given_up && is_known).then_some(Verdict::Over(outcome, message))
}

/// Ends an operation whose last change no reachable replica shows. Without a leader nothing can void that
/// change, so the shard does not count as restored unless all replicas have answered.
fn give_up(at: &Attempt<'_>, survey: &Survey, reason: String) -> Plan {
    let silent = Vec::from_iter(survey.unreachable().map(String::as_str)).join(", ");
    if silent.is_empty() {
        return Verdict::Over(Outcome::RolledBack, reason).into();
    }
    let message = format!(
        "outcome unknown: {silent} may have committed the change, so check the shard once it has a \
         leader again; {reason}"
    );
    let mut report = Report::default();
    report.add_partly_undone(&survey.shard.name);
    let note = (at.copy.level >= FeatureLevel::SAFETY)
        .then(|| Box::new(Note::of_operation(at.operation, report)));
    Plan {
        asks: VecDeque::new(),
        then: Then::End(Verdict::Over(Outcome::RolledBack, message), note),
    }
}

/// Whether an operation ends with a change of voters, and the shard has those voters.
fn has_its_voters(kind: &OperationKind, shard: &ShardDescriptor) -> bool {
    let voters = shard.node_ids(&shard.membership.voters);
    let learners = shard.node_ids(&shard.membership.learners);
    let votes = |node: &str| voters.iter().any(|voter| voter == node);
    let has_left = |node: &str| voters.iter().chain(&learners).all(|member| member != node);
    match kind {
        OperationKind::Move(moved) => {
            moved.movement.to().is_none_or(votes) && moved.movement.from().is_none_or(has_left)
        }
        OperationKind::Rebuild(rebuild) => {
            rebuild.step == RebuildStep::Readmit && votes(&rebuild.node)
        }
        OperationKind::Create(create) => {
            shard.group == create.child
                && !shard.is_closed()
                && voters.len() == create.nodes.len()
                && create.nodes.iter().all(|node| votes(node))
        }
        _ => false,
    }
}
