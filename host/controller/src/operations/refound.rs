//! Rebuilding a shard from one of its replicas, when too few of them work for a leader.
//!
//! A new group is created on that replica's node, from its state and log; no data moves. This ends
//! the old group: its replicas are quarantined first, and its id is never reused. They are removed one
//! by one as the new group reaches their nodes, so a shard that had two copies always keeps two.
//!
//! Until the step that opens the new group is on record, the rebuild can be rolled back: the slots
//! return to the old replica. After that the new group may hold the only copy of some writes, and
//! only an operator can abandon it.

use raft_kv_formats::peer::{ChangeOrder, FenceOrder, ReplicaReport, order::Kind};
use raft_kv_topology::{
    Frozen, Phase, Refusal, ShardChange, ShardDescriptor, ShardRecord, first_replica,
    meta::{EPOCHS_SKIPPED, OperationKind, RebuildShard, RebuildShardStep},
    node_number,
};
use raft_lite::Membership;

use crate::{
    attempt::{Attempt, Next, ask, done, done_with, undone, wait},
    call::{Call, ChangeOutcome},
    exchange::{Ask, Reply},
    leaderless::is_given_up,
    operations::{
        merge::is_over_after,
        migrate::{finish_spread, move_once, next_spread, void_orders},
    },
    survey::{self, Replica, Survey},
};

/// The message while the old group is the frozen source of a merge.
const STILL_MERGING: &str = "its merge into another shard can not be cancelled yet";

/// Each stage is named after the reply that it waits for.
pub(crate) enum Stage {
    /// The node's replica of the new group, before the step that opens it.
    Founded,
    Survey,
    /// The target of the merge that the old group is frozen for.
    Target(Box<Founding>, Frozen),
    Cancelled(Box<Founding>),
    Fenced(Box<Founding>),
    /// The node's replica of the new group, in the step that opens it.
    Opened {
        is_draining: bool,
    },
    /// The nodes that get a replica are chosen after the failpoint.
    Failpoint,
}

/// The old group's replicas, and the one that the new group begins with.
pub(crate) struct Founding {
    survey: Survey,
    source: Replica,
}

pub(crate) fn begin(at: &Attempt<'_>, rebuild: &RebuildShard) -> Next {
    let (child, from) = (rebuild.child, &rebuild.from);
    let look = ask(Call::look_at(node_number(from), child));
    match rebuild.step {
        RebuildShardStep::Refound if at.operation.is_undone() => {
            let why = at.operation.why_undone();
            undone(format!("{why}; the shard's replicas stay quarantined"))
        }
        RebuildShardStep::Refound => look.resume(Stage::Founded),
        _ if at.copy.shards.contains_key(&child) => {
            ask(Call::Failpoint("respread")).resume(Stage::Failpoint)
        }
        _ if at.copy.has_ended(child) => done(),
        _ => match at.copy.nodes.get(from).filter(|entry| !entry.may_have_lost(child)) {
            Some(entry) => look.resume(Stage::Opened { is_draining: entry.draining }),
            None => undone(format!(
                "node {from} has lost its data folder: rebuild the shard from another replica"
            )),
        },
    }
}

pub(crate) fn resume(at: &Attempt<'_>, rebuild: &RebuildShard, stage: Stage, reply: Reply) -> Next {
    let from = &rebuild.from;
    match stage {
        Stage::Founded => match (reply.response()?.replica, at.copy.shards.get(&rebuild.group)) {
            // The step is on record before the group is opened: after a write there is no rollback.
            (Some(_), _) => go_to(at, rebuild, RebuildShardStep::Respread),
            (None, Some(old)) => ask(survey::ask(old, at.cx.now)).resume(Stage::Survey),
            (None, None) => undone("the shard is gone"),
        },
        Stage::Survey => check(at, rebuild, survey::of_reply(at.copy, rebuild.group, reply)),
        Stage::Target(founding, frozen) => {
            let Ok(target) = reply.look() else { return wait(STILL_MERGING) };
            let cancel = ShardChange::Cancel { merge: frozen.merge, source: rebuild.group };
            ask(Call::change(&target.record, cancel)).resume(Stage::Cancelled(founding))
        }
        Stage::Cancelled(founding) => match reply.outcome() {
            Ok(outcome) if is_over_after(&outcome) => fence_all(founding, from),
            Ok(ChangeOutcome::Refused(Refusal::Absorbed, reason)) => undone(reason),
            _ => wait(STILL_MERGING),
        },
        Stage::Fenced(founding) => {
            reply.responses().try_for_each(|fenced| fenced.map(drop))?;
            let (shard, folder) =
                (founded_anew(at, rebuild, &founding), at.copy.node_named(from)?.folder);
            ask(Call::Failpoint("refound"))
                .then(Call::found(node_number(from), &shard, folder))
                .then(Call::Failpoint("refounded"))
                .before(wait(format!("node {from} is rebuilding the shard")))
        }
        Stage::Opened { is_draining } => match reply.response() {
            Ok(response) => open(at, rebuild, response.replica),
            // Return to the step `Refound`, which rolls the rebuild back.
            Err(_) if is_draining && is_given_up(at) => {
                go_to(at, rebuild, RebuildShardStep::Refound)
            }
            Err(error) => wait(format!(
                "node {from}, which alone has the rebuilt shard, can not be reached ({}); if \
                 it is gone for good, begin to remove it and cancel this operation",
                error.cause()
            )),
        },
        Stage::Failpoint => reply.one().and_then(|_| respread(at, rebuild)),
    }
}

fn go_to(at: &Attempt<'_>, rebuild: &RebuildShard, step: RebuildShardStep) -> Next {
    at.step(OperationKind::RebuildShard(RebuildShard { step, ..rebuild.clone() }))
}

/// Checks that the shard may be rebuilt from the chosen replica.
fn check(at: &Attempt<'_>, rebuild: &RebuildShard, survey: Survey) -> Next {
    let from = &rebuild.from;
    let source = match (survey.check(from, rebuild.force), survey.on(from)) {
        (Ok(()), Some(source)) => source.clone(),
        (refused, None) => return wait(refused.err().unwrap_or_default()),
        (Err(reason), Some(_)) => return undone(reason),
    };
    let founding = Box::new(Founding { survey, source });
    match founding.source.record.phase {
        // The log of the merge's target decides.
        Phase::Frozen(frozen) if at.copy.shards.contains_key(&frozen.target) => {
            ask(Call::look(frozen.target)).resume(Stage::Target(founding, frozen))
        }
        _ => fence_all(founding, from),
    }
}

/// Permanently quarantines all replicas that can be reached, so that none of them leads beside the
/// new group.
fn fence_all(founding: Box<Founding>, from: &str) -> Next {
    let fences = founding.survey.found().map(|(node, replica)| {
        let reason = match replica.halted.as_str() {
            "" => format!("the shard is being rebuilt from its replica on {from}"),
            halted => halted.to_owned(),
        };
        fence(node, &replica.record, reason)
    });
    let fences: Vec<Call> = fences.collect();
    ask(Ask::All(fences, None)).resume(Stage::Fenced(founding))
}

/// Opens the new group, and tells meta. The group is given up only if its one replica is lost, never
/// worked, or is on a node that an operator removes.
fn open(at: &Attempt<'_>, rebuild: &RebuildShard, found: Option<ReplicaReport>) -> Next {
    let from = &rebuild.from;
    let founded = found
        .and_then(|replica| Some((ShardRecord::decode(&replica.record).ok()?, replica.halted)));
    let Some((record, halted)) = founded else {
        return wait(format!("node {from} does not show the new group"));
    };
    if !record.is_closed() {
        // Its leader may have halted before it could tell meta.
        return ask(Call::observe(&record))
            .before(wait("the cluster is being told of the new group"));
    }
    if !halted.is_empty() {
        if !at.operation.cancelled {
            return wait(format!(
                "the rebuilt shard does not work on node {from} ({halted}); cancel this operation \
                 to rebuild it from another replica"
            ));
        }
        // The new replica has accepted no write. Quarantine it, so that it accepts none after a restart.
        return ask(fence(from, &record, halted)).before(go_to(
            at,
            rebuild,
            RebuildShardStep::Refound,
        ));
    }
    let change = ShardChange::Unfreeze { merge: at.operation.merge() }.encode();
    let kind = Kind::Change(ChangeOrder { group: rebuild.child.0, epoch: record.epoch.0, change });
    ask(Call::Failpoint("refound-open"))
        .then(Call::Order { node: node_number(from), kind })
        .before(wait("the shard is being opened"))
}

/// Brings the new group to the other nodes that had a replica, as far as they can be reached.
fn respread(at: &Attempt<'_>, rebuild: &RebuildShard) -> Next {
    let shard = &at.copy.shards[&rebuild.child];
    let could = |node: &&String| {
        !at.operation.is_undone()
            && at.copy.nodes.get(*node).is_some_and(|entry| !entry.draining)
            && at.cx.is_reachable(node)
    };
    let mut nodes: Vec<String> = rebuild.nodes.iter().filter(could).cloned().collect();
    nodes.extend(shard.node_ids(&shard.membership.voters));
    let has = shard.membership.voters.len();
    match next_spread(shard, &nodes, &at.cx.observed.zones) {
        Some(wanted) => move_once(shard, &wanted, wait("the shard's other replicas are coming")),
        None if has >= rebuild.nodes.len() => finish_spread(at, shard, done()),
        None => {
            let message = format!("it has {has} replicas; the balancer adds the others");
            void_orders(shard, done_with(message))
        }
    }
}

fn fence(node: &str, record: &ShardRecord, reason: String) -> Call {
    let (group, replica) = (record.group.0, record.local.replica.0);
    Call::fence(node_number(node), FenceOrder { group, replica, reason, differed_at: None })
}

/// The descriptor of the new group. It is closed until its opening is on record.
fn founded_anew(at: &Attempt<'_>, rebuild: &RebuildShard, founding: &Founding) -> ShardDescriptor {
    let (Attempt { copy, operation, .. }, Founding { survey, source }) = (at, founding);
    let (group, node) = (rebuild.child, &rebuild.from);
    let number = node_number(node);
    let known = copy.shards.values().map(|shard| shard.epoch);
    let epochs = known.chain(survey.found().map(|(_, replica)| replica.record.epoch));
    let old = source.record.group;
    ShardDescriptor {
        group,
        epoch: epochs.max().unwrap_or_default().after(EPOCHS_SKIPPED),
        slots: survey.shard.slots.clone(),
        membership: Membership::of_voters([(first_replica(group), number)].into()),
        nodes: [(number, node.clone())].into(),
        phase: Phase::Creating { creation: operation.merge() },
        index_base: survey.last_known().next_index_base(at.cx.unix_ms),
        absorbed: source.record.absorbed.iter().copied().chain([old]).collect(),
        rebuilt_from: Some(old),
        ..source.record.shard.clone()
    }
}
