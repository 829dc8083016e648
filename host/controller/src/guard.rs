//! The guard: it compares what the replicas of each shard say their state is. A replica that differs
//! from the majority is taken out of service at once and rebuilt; without a majority none of them
//! serves any more, and people are told.
//!
//! What is compared is the rolling hash over everything applied (indexes, write sets, responses) at the
//! same index. That finds commands whose outcome differs from replica to replica: a plugin that is not
//! deterministic, or a defect of the host. It does not find a disk that changes what is stored.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use raft_kv_formats::peer::{FenceOrder, Order, order::Kind};
use raft_kv_topology::{
    Allowance, ShardChange, ShardDescriptor, ShardRecord, meta::MetaState, node_number,
};
use raft_lite::{GroupId, Index, ReplicaId};

use crate::{
    context::Context,
    orders::ChangeOutcome,
    port::Event,
    repair::{Rebuilds, begin_rebuild, differed_lately},
    reports::Seen,
};

/// How the reason begins that a differing replica is taken out of service for.
pub(crate) const DIFFERS: &str = "its state at index";
/// Within this a shard is changed.
const CHANGED_WITHIN: Duration = Duration::from_secs(5);

/// What a replica said of its state.
#[derive(Debug)]
struct Said {
    node: String,
    replica: ReplicaId,
    /// The hash by index.
    hashes: BTreeMap<u64, u64>,
}

/// Replicas of a shard whose states differ.
#[derive(Debug, PartialEq, Eq)]
struct Divergence {
    index: u64,
    /// Those to be taken out of service.
    differ: Vec<(String, ReplicaId)>,
    /// Whether the others are a majority.
    is_minority: bool,
}

/// Compares the replicas that reported, and acts on what differs.
pub(crate) async fn compare_replicas(cx: &Context, copy: &MetaState, seen: &Seen) {
    let mut said: BTreeMap<GroupId, Vec<Said>> = BTreeMap::new();
    for (node, report) in &seen.nodes {
        for replica in report.replicas.iter().filter(|replica| replica.halted.is_empty()) {
            let Ok(record) = ShardRecord::decode(&replica.record) else { continue };
            let hashes = replica.checkpoints.iter().map(|c| (c.index, c.state_hash)).collect();
            let one = Said { node: node.clone(), replica: record.local.replica, hashes };
            said.entry(record.group).or_default().push(one);
        }
    }
    for shard in copy.user_shards() {
        let Some(said) = said.get(&shard.group) else { continue };
        if let Some(divergence) = compare(said, shard.membership.voters.len()) {
            act_on(cx, copy, shard, divergence).await;
        }
    }
}

async fn act_on(cx: &Context, copy: &MetaState, shard: &ShardDescriptor, divergence: Divergence) {
    let Divergence { index, differ, is_minority } = divergence;
    let (name, plugin) = (&shard.name, plugin_of(copy, shard));
    if is_minority
        && !shard.allowance.fresh_instances
        && differed_lately(copy, name, cx.cluster.unix_ms())
    {
        stop_reusing(cx, shard, &plugin).await;
    }
    for (node, replica) in differ {
        let reason = match is_minority {
            true => format!("{DIFFERS} {index} is not that of the other replicas"),
            false => format!(
                "the replicas' states at index {index} differ, and none is that of a majority: \
                 {plugin} may not be deterministic. Find out which replica is right, and rebuild \
                 the shard from it"
            ),
        };
        tracing::error!("guard: shard {name} on node {node} is taken out of service: {reason}");
        cx.cluster.record(Event::Fenced { shard: name });
        let order = FenceOrder { group: shard.group.0, replica: replica.0, reason: reason.clone() };
        let order = Order { kind: Some(Kind::Fence(order)) };
        if let Err(error) = cx.cluster.order(node_number(&node), order).await {
            tracing::warn!("guard: node {node} does not answer: {error}");
        }
        // If something else is under way, or it was rebuilt lately, that is done later (`repair`).
        let may_begin = copy.operation_on(shard.group).is_none()
            && Rebuilds::of(copy, name, &node, cx.cluster.unix_ms()).times == 0;
        if is_minority && may_begin {
            begin_rebuild(cx, name, &node, &reason).await;
        }
    }
}

/// Has each command of a shard run on an instance of its own, from one index on: what its plugin
/// remembers from one command to the next can then make no difference.
async fn stop_reusing(cx: &Context, shard: &ShardDescriptor, plugin: &str) {
    let name = &shard.name;
    tracing::error!(
        "guard: replicas of shard {name} differed twice within an hour: {plugin} is not \
         deterministic. Each command gets an instance of its own from now on, which is slower. \
         Does the plugin keep anything in a static? `raft-kv-plugin test --determinism` finds it"
    );
    let changed = async {
        let now = cx.cluster.look(shard.group, CHANGED_WITHIN).await?.record;
        let allowance = Allowance { fresh_instances: true, ..now.allowance };
        let change =
            ShardChange::Activate { plugin: now.plugin, allowance, force: true, restores: None };
        cx.cluster.change_shard(shard.group, now.epoch, &change, CHANGED_WITHIN).await
    };
    match changed.await {
        Ok(ChangeOutcome::Applied(_)) => {}
        Ok(_) => tracing::warn!("guard: shard {name} is busy; its plugin goes on as it is"),
        Err(error) => tracing::warn!("guard: shard {name} does not answer: {error}"),
    }
}

/// Name and version of a shard's plugin, which this node may not have loaded.
fn plugin_of(copy: &MetaState, shard: &ShardDescriptor) -> String {
    match copy.plugins.get(&shard.plugin) {
        Some(entry) => format!("{} {}", entry.description.name, entry.description.version),
        None => "its plugin".to_owned(),
    }
}

/// The index in the reason that a differing replica was fenced or rebuilt for.
pub(crate) fn differs_at(reason: &str) -> Option<Index> {
    let (_, rest) = reason.split_once(DIFFERS)?;
    rest.split_whitespace().next()?.parse().ok().map(Index)
}

/// Whether replicas differ at some index, of `voters` that a majority is counted from.
fn compare(said: &[Said], voters: usize) -> Option<Divergence> {
    let majority = voters / 2 + 1;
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
        let agreed = by_hash.iter().find(|(_, same)| same.len() >= majority).map(|(hash, _)| *hash);
        let reported: usize = by_hash.values().map(Vec::len).sum();
        let largest = by_hash.values().map(Vec::len).max().unwrap_or(0);
        // Those that have not reported might make one.
        let may_agree = largest + voters.saturating_sub(reported) >= majority;
        if agreed.is_none() && may_agree {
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
        Said { node: format!("node{node}"), replica: ReplicaId(node), hashes }
    }

    fn differ(said: &[Said], voters: usize) -> Option<(u64, Vec<u64>, bool)> {
        let found = compare(said, voters)?;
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
    fn who_differs_from_the_majority_is_named() {
        let replicas =
            [said(1, &[(64, 5), (128, 6)]), said(2, &[(64, 5), (128, 6)]), said(3, &[(128, 9)])];
        assert_eq!(differ(&replicas, 3), Some((128, vec![3], true)));
    }

    #[test]
    fn two_of_three_that_differ_wait_for_the_third() {
        let two = [said(1, &[(64, 5)]), said(2, &[(64, 6)])];
        assert_eq!(differ(&two, 3), None);
        let late =
            [said(1, &[(64, 5), (128, 1)]), said(2, &[(64, 6), (128, 2)]), said(3, &[(64, 6)])];
        assert_eq!(differ(&late, 3), Some((64, vec![1], true)));
    }

    #[test]
    fn without_a_majority_all_are_out() {
        let replicas = [said(1, &[(64, 1)]), said(2, &[(64, 2)]), said(3, &[(64, 3)])];
        assert_eq!(differ(&replicas, 3), Some((64, vec![1, 2, 3], false)));
        let pair = [said(1, &[(64, 1)]), said(2, &[(64, 2)])];
        assert_eq!(differ(&pair, 2), Some((64, vec![1, 2], false)));
    }
}
