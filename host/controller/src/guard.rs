//! The guard: a consistency check of the state hashes that each shard's replicas report. A replica
//! that differs from the majority is quarantined at once and rebuilt; without a majority all of
//! them stop serving, and operators are alerted. Replicas that are down or quarantined are not waited
//! for.
//!
//! It compares the rolling hash over everything applied (indexes, write sets, responses) at the
//! same index. That finds commands whose outcome differs from replica to replica: a plugin that is not
//! deterministic, logs that differ because a data folder went back in time, or a defect of the host. It does
//! not find a disk that changes what is stored.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use raft_kv_formats::peer::FenceOrder;
use raft_kv_topology::{
    Allowance, ShardChange, ShardDescriptor,
    meta::{Begin, Change, MetaState, Origin, RebuildRequest, Request},
    node_number,
};
use raft_lite::{GroupId, Index, ReplicaId};

use crate::{
    call::{Call, ChangeOutcome},
    context::Context,
    error::ControlError,
    exchange::{Exchange, Job, Metric, Reply},
    observed::ReplicaSeen,
    repair::{Broken, Rebuilds, differed_lately, to_rebuild},
    reports::Seen,
};

/// The time limit of the search for a shard's leader.
const CHANGED_WITHIN: Duration = Duration::from_secs(5);

/// A replica's report of its state.
#[derive(Debug)]
struct Said {
    node: String,
    replica: ReplicaId,
    /// A learner has a copy of its leader's state, which confirms nothing.
    is_voter: bool,
    /// The hash by index.
    hashes: BTreeMap<u64, u64>,
}

/// Replicas of a shard whose states differ.
#[derive(Debug, PartialEq, Eq)]
struct Divergence {
    index: u64,
    /// The replicas to quarantine.
    differ: Vec<(String, ReplicaId)>,
    /// Whether the others are a majority.
    is_minority: bool,
}

/// A consequence of a round of reports.
enum Duty {
    /// Has each command of a shard run on an instance of its own, from one index on, so that nothing a
    /// plugin remembers between commands can make a difference. It begins with a look at the shard.
    StopReusing {
        group: GroupId,
        shard: String,
        plugin: String,
    },
    /// The change that follows the look.
    FreshInstances(Box<ShardDescriptor>),
    Fence {
        group: GroupId,
        replica: ReplicaId,
        of: Broken,
    },
    Rebuild(Broken),
}

/// The duties from the last round of reports that the guard took up. The first one is under way.
#[derive(Default)]
pub(crate) struct Guard(VecDeque<Duty>);

impl Guard {
    /// Takes up a round of reports that `cx` has noted, unless it is busy with an earlier one.
    pub(crate) fn check(&mut self, seen: &Seen, cx: &Context, exchange: &mut Exchange) {
        if self.0.is_empty() {
            let copy = &cx.newest.state;
            self.0.extend(compare_replicas(seen, cx));
            self.0.extend(to_rebuild(copy, seen, cx.unix_ms).into_iter().map(Duty::Rebuild));
            self.begin_next(exchange);
        }
    }

    /// Ends the duty under way. A duty that fails comes up again in a later round.
    pub(crate) fn resume(&mut self, reply: Reply, exchange: &mut Exchange) {
        let silent = |what: &str, name: &str, error: ControlError| {
            tracing::warn!("consistency check: {what} {name} does not answer: {}", error.cause());
        };
        match self.0.pop_front() {
            Some(Duty::StopReusing { shard, .. }) => match reply.look() {
                Ok(look) => self.0.push_front(Duty::FreshInstances(Box::new(look.record))),
                Err(error) => silent("shard", &shard, error),
            },
            Some(Duty::FreshInstances(shard)) => match reply.outcome() {
                Ok(ChangeOutcome::Applied(_)) => {}
                Ok(_) => tracing::warn!(
                    "consistency check: shard {} is busy; its plugin goes on as it is",
                    shard.name
                ),
                Err(error) => silent("shard", &shard.name, error),
            },
            Some(Duty::Fence { of, .. }) => {
                if let Err(error) = reply.one() {
                    silent("node", &of.node, error);
                }
            }
            Some(Duty::Rebuild(_)) => {
                if let Err(error) = reply.one() {
                    tracing::warn!("consistency check: the replica is not rebuilt now: {error}");
                }
            }
            None => {}
        }
        self.begin_next(exchange);
    }

    fn begin_next(&self, exchange: &mut Exchange) {
        let within = CHANGED_WITHIN;
        let call = match self.0.front() {
            None => return,
            Some(Duty::StopReusing { group, shard, plugin }) => {
                tracing::error!(
                    "consistency check: replicas of shard {shard} differed twice within an hour: {plugin} is not \
                     deterministic. Each command gets an instance of its own from now on, which is slower. \
                     Does the plugin keep anything in a static? `raft-kv-plugin test --determinism` finds it"
                );
                Call::Look { group: *group, within }
            }
            Some(Duty::FreshInstances(shard)) => {
                let (plugin, allowance) =
                    (shard.plugin, Allowance { fresh_instances: true, ..shard.allowance });
                let change = ShardChange::Activate {
                    plugin,
                    allowance,
                    config: shard.config.clone(),
                    force: true,
                    restores: None,
                };
                Call::Change { group: shard.group, epoch: shard.epoch, change, within }
            }
            Some(Duty::Fence {
                group,
                replica,
                of: Broken { shard, node, reason, differed_at },
            }) => {
                tracing::error!(
                    "consistency check: the replica of {shard} on {node} is quarantined: {reason}"
                );
                exchange.record(Metric::Fenced { shard: shard.clone() });
                let order = FenceOrder {
                    group: group.0,
                    replica: replica.0,
                    reason: reason.clone(),
                    differed_at: differed_at.map(|index| index.0),
                };
                Call::fence(node_number(node), order)
            }
            Some(Duty::Rebuild(Broken { shard, node, reason, differed_at })) => {
                tracing::info!(
                    "consistency check: the replica of {shard} on {node} is rebuilt: {reason}"
                );
                let request =
                    Request::Rebuild(RebuildRequest { shard: shard.clone(), node: node.clone() });
                let origin = Origin::Guard { reason: reason.clone(), differed_at: *differed_at };
                Call::TellMeta(Change::Begin(Begin::new(request, 0, &origin)))
            }
        };
        exchange.call(Job::Guard, call);
    }
}

/// Compares the replicas that reported.
fn compare_replicas(seen: &Seen, cx: &Context) -> Vec<Duty> {
    let mut working: BTreeMap<GroupId, Vec<(&String, &ReplicaSeen)>> = BTreeMap::new();
    for node in seen.nodes.keys() {
        for (group, replica) in cx.observed.replicas_on(node) {
            if replica.halted.is_empty() {
                working.entry(*group).or_default().push((node, replica));
            }
        }
    }
    let copy = &cx.newest.state;
    let duties = copy.user_shards().filter_map(|shard| {
        let replicas = working.get(&shard.group)?;
        // The replicas of an idle shard all say the same.
        if replicas.windows(2).all(|pair| pair[0].1.checkpoints == pair[1].1.checkpoints) {
            return None;
        }
        let voters = &shard.membership.voters;
        let said_by = |&(node, seen): &(&String, &ReplicaSeen)| Said {
            node: node.clone(),
            replica: seen.replica,
            is_voter: voters.contains_key(&seen.replica),
            hashes: seen.checkpoints.iter().map(|c| (c.index, c.state_hash)).collect(),
        };
        let said: Vec<Said> = replicas.iter().map(said_by).collect();
        let is_late = |node: &&String| cx.is_reachable(node) && !seen.nodes.contains_key(*node);
        let late = shard.node_ids(voters).iter().filter(is_late).count();
        let divergence = compare(&said, voters.len(), late)?;
        Some(duties_of(copy, shard, divergence, cx.unix_ms))
    });
    duties.flatten().collect()
}

fn duties_of(
    copy: &MetaState,
    shard: &ShardDescriptor,
    divergence: Divergence,
    now_ms: u64,
) -> Vec<Duty> {
    let Divergence { index, differ, is_minority } = divergence;
    let (group, name, plugin) = (shard.group, &shard.name, plugin_of(copy, shard));
    let mut duties = Vec::new();
    if is_minority && !shard.allowance.fresh_instances && differed_lately(copy, name, now_ms) {
        duties.push(Duty::StopReusing { group, shard: name.clone(), plugin: plugin.clone() });
    }
    let causes = format!(
        "{plugin} may not be deterministic, a node may have run with an older copy of its data \
         folder, or the host has a defect"
    );
    for (node, replica) in differ {
        let reason = match is_minority {
            true => format!(
                "its state at index {index} is not that of the other replicas: {causes}. Its \
                 answers may have been wrong, and writes that it acknowledged may be lost"
            ),
            false => format!(
                "the replicas' states at index {index} differ, and none is that of a majority: \
                 {causes}. Answers may have been wrong. Start all nodes, compare the replicas with \
                 `shard rebuild {name} --from {node} --dry-run`, and rebuild the shard from one"
            ),
        };
        // `repair` rebuilds it later if another operation is under way, or if it was rebuilt lately.
        let may_begin = copy.operation_on(group).is_none()
            && Rebuilds::of(copy, name, &node, now_ms).times == 0;
        let differed_at = is_minority.then_some(Index(index));
        let broken = Broken { shard: name.clone(), node, reason, differed_at };
        duties.push(Duty::Fence { group, replica, of: broken.clone() });
        duties.extend((is_minority && may_begin).then_some(Duty::Rebuild(broken)));
    }
    duties
}

/// Name and version of a shard's plugin, which this node may not have loaded.
fn plugin_of(copy: &MetaState, shard: &ShardDescriptor) -> String {
    match copy.plugins.get(&shard.plugin) {
        Some(entry) => format!("{} {}", entry.description.name, entry.description.version),
        None => "its plugin".to_owned(),
    }
}

/// Whether replicas differ at some index, of `voters` that a majority is counted from. `late` of them are
/// on nodes that are up and have not reported.
fn compare(said: &[Said], voters: usize, late: usize) -> Option<Divergence> {
    let majority = voters / 2 + 1;
    let working = late + said.iter().filter(|one| one.is_voter).count();
    let votes = |same: &Vec<&Said>| same.iter().filter(|one| one.is_voter).count();
    let indexes: BTreeSet<u64> = said.iter().flat_map(|one| one.hashes.keys().copied()).collect();
    for index in indexes.into_iter().rev() {
        let mut by_hash: BTreeMap<u64, Vec<&Said>> = BTreeMap::new();
        for one in said {
            if let Some(hash) = one.hashes.get(&index) {
                by_hash.entry(*hash).or_default().push(one);
            }
        }
        if by_hash.len() < 2 {
            continue;
        }
        let agreed =
            by_hash.iter().find(|(_, same)| votes(same) >= majority).map(|(hash, _)| *hash);
        let reported: usize = by_hash.values().map(votes).sum();
        let largest = by_hash.values().map(votes).max().unwrap_or(0);
        // Voters that reported other indexes might still complete a majority.
        let may_agree = largest + (working - reported) >= majority;
        // Voters that agree with each other are not stopped for a learner.
        if agreed.is_none() && (may_agree || largest == reported) {
            continue;
        }
        let differ = by_hash.into_iter().filter(|(hash, _)| Some(*hash) != agreed);
        let differ = differ.flat_map(|(_, same)| same);
        return Some(Divergence {
            index,
            differ: differ.map(|one| (one.node.clone(), one.replica)).collect(),
            is_minority: agreed.is_some(),
        });
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(node: u64, hashes: &[(u64, u64)]) -> Said {
        let hashes = hashes.iter().copied().collect();
        Said { node: format!("node{node}"), replica: ReplicaId(node), is_voter: true, hashes }
    }

    fn differ(said: &[Said], voters: usize) -> Option<(u64, Vec<u64>, bool)> {
        let found = compare(said, voters, voters - said.len())?;
        let nodes = found.differ.into_iter().map(|(_, replica)| replica.0).collect();
        Some((found.index, nodes, found.is_minority))
    }

    #[test]
    fn replicas_that_agree_or_are_at_other_indexes_do_not_differ() {
        let one = [said(1, &[(64, 5), (90, 7)]), said(2, &[(64, 5), (91, 8)]), said(3, &[(64, 5)])];
        assert_eq!(differ(&one, 3), None);
        assert_eq!(differ(&[said(1, &[(64, 5)])], 3), None);
        assert_eq!(differ(&[], 3), None);
    }

    #[test]
    fn the_replica_that_differs_from_the_majority_is_named() {
        let replicas =
            [said(1, &[(64, 5), (128, 6)]), said(2, &[(64, 5), (128, 6)]), said(3, &[(128, 9)])];
        assert_eq!(differ(&replicas, 3), Some((128, vec![3], true)));
    }

    #[test]
    fn two_of_three_that_differ_wait_for_a_third_that_is_up() {
        let two = [said(1, &[(64, 5)]), said(2, &[(64, 6)])];
        assert_eq!(differ(&two, 3), None);
        let late =
            [said(1, &[(64, 5), (128, 1)]), said(2, &[(64, 6), (128, 2)]), said(3, &[(64, 6)])];
        assert_eq!(differ(&late, 3), Some((64, vec![1], true)));
    }

    #[test]
    fn a_learner_neither_makes_a_majority_nor_stops_the_voters() {
        let learner = || Said { is_voter: false, ..said(4, &[(64, 5)]) };
        let found = compare(&[said(1, &[(64, 5)]), said(2, &[(64, 6)]), learner()], 3, 0).unwrap();
        assert_eq!((found.differ.len(), found.is_minority), (3, false));
        assert_eq!(compare(&[said(2, &[(64, 6)]), learner()], 3, 0), None);
    }

    #[test]
    fn without_a_majority_all_replicas_are_quarantined() {
        let replicas = [said(1, &[(64, 1)]), said(2, &[(64, 2)]), said(3, &[(64, 3)])];
        assert_eq!(differ(&replicas, 3), Some((64, vec![1, 2, 3], false)));
        let pair = [said(1, &[(64, 1)]), said(2, &[(64, 2)])];
        assert_eq!(differ(&pair, 2), Some((64, vec![1, 2], false)));
    }
}
