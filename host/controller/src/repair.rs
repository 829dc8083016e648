//! Rebuilds halted replicas from working ones, whatever the cause: each leaves its shard, and its
//! node gets a new one from a snapshot (`rebuild`).
//!
//! A replica that keeps failing, through its plugin or its node, costs a snapshot each time, so
//! rebuilds back off exponentially. The count comes from the operations on record, and so survives
//! a change of leader.
//!
//! A replica that has applied more than the leader is left as it is: the leader must have lost
//! something, and this may be the only copy of what was acknowledged.

use std::{collections::BTreeMap, time::Duration};

use raft_kv_formats::peer::ReplicaReport;
use raft_kv_topology::{
    ShardRecord,
    meta::{MetaState, Operation, OperationKind},
};
use raft_lite::{GroupId, Index, ReplicaId};

use crate::reports::Seen;

/// Replicas that are rebuilt at the same time.
const AT_ONCE: usize = 4;
/// The delay before a replica's second rebuild.
const FIRST_DELAY: Duration = Duration::from_secs(10);
/// The delay does not grow beyond this.
const LONGEST_DELAY: Duration = Duration::from_secs(3600);

/// How often a replica was rebuilt lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilds {
    pub times: u32,
    /// It is not rebuilt again before this, in milliseconds since 1970.
    pub not_before_ms: u64,
}

impl Rebuilds {
    /// The recent rebuilds of a node's replica of a shard.
    pub fn of(copy: &MetaState, shard: &str, node: &str, now_ms: u64) -> Self {
        let longest = LONGEST_DELAY.as_millis() as u64;
        let is_meant = |operation: &&Operation| {
            matches!(&operation.kind, OperationKind::Rebuild(it) if it.shard == shard && it.node == node)
                && !operation.is_running()
                && operation.ended_ms + 2 * longest > now_ms
        };
        let ended = copy.operations.values().filter(is_meant).map(|operation| operation.ended_ms);
        let (times, last) = ended.fold((0, 0), |(times, last), at| (times + 1, at.max(last)));
        let delay = match times {
            0 => 0,
            times => (FIRST_DELAY.as_millis() as u64) << (times - 1).min(20),
        };
        Rebuilds { times, not_before_ms: last + delay.min(longest) }
    }
}

/// A replica that does not work, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    pub(crate) shard: String,
    pub(crate) node: String,
    pub(crate) reason: String,
    /// The index at which its state differed from the majority's, if that is the reason.
    pub(crate) differed_at: Option<Index>,
}

/// Whether a replica of a shard was rebuilt within the hour because its state differed. One that is
/// being rebuilt may be the one that differs.
pub(crate) fn differed_lately(copy: &MetaState, shard: &str, now_ms: u64) -> bool {
    let hour = LONGEST_DELAY.as_millis() as u64;
    copy.operations.values().any(|operation| {
        matches!(&operation.kind, OperationKind::Rebuild(rebuild) if rebuild.shard == shard)
            && operation.origin.differed_at().is_some()
            && !operation.is_running()
            && operation.ended_ms + hour > now_ms
    })
}

/// The replicas that are to be rebuilt now: of shards that have a leader, and on which nothing else
/// is under way.
pub(crate) fn to_rebuild(copy: &MetaState, seen: &Seen, now_ms: u64) -> Vec<Broken> {
    // One whose log contradicts another's may hold the only copy of acknowledged writes.
    let is_halted = |replica: &ReplicaReport| !replica.halted.is_empty() && !replica.disputed;
    if !seen.nodes.values().flat_map(|report| &report.replicas).any(is_halted) {
        return Vec::new();
    }
    let mut broken: BTreeMap<GroupId, Vec<(&str, ReplicaId, &ReplicaReport)>> = BTreeMap::new();
    // How far the leaders have applied their logs.
    let mut led = BTreeMap::new();
    for (node, report) in &seen.nodes {
        for replica in report.replicas.iter().filter(|r| r.leads || is_halted(r)) {
            let Ok(record) = ShardRecord::decode(&replica.record) else { continue };
            match is_halted(replica) {
                true => {
                    let of_group = broken.entry(record.group).or_default();
                    of_group.push((node, record.local.replica, replica));
                }
                false => drop(led.insert(record.group, replica.applied_index)),
            }
        }
    }
    let is_rebuild = |o: &&Operation| o.is_running() && matches!(o.kind, OperationKind::Rebuild(_));
    let room = AT_ONCE.saturating_sub(copy.operations.values().filter(is_rebuild).count());
    let one_of = |(group, broken): (GroupId, Vec<(&str, ReplicaId, &ReplicaReport)>)| {
        let shard = copy.shards.get(&group).filter(|shard| shard.may_change())?;
        let leader_applied = *led.get(&group)?;
        if copy.operation_on(group).is_some() {
            return None;
        }
        let members = shard.membership.members();
        let is_due = |(node, replica, report): &(&str, ReplicaId, &ReplicaReport)| {
            members.contains_key(replica)
                && report.applied_index <= leader_applied
                && copy.nodes.get(*node).is_some_and(|entry| !entry.draining)
                && Rebuilds::of(copy, &shard.name, node, now_ms).not_before_ms <= now_ms
        };
        let (node, _, report) = broken.into_iter().find(is_due)?;
        let (node, reason) = (node.to_owned(), report.halted.clone());
        let differed_at = report.differed_at.map(Index);
        Some(Broken { shard: shard.name.clone(), node, reason, differed_at })
    };
    broken.into_iter().filter_map(one_of).take(room).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use raft_kv_formats::peer::NodeReport;
    use raft_kv_topology::{
        ShardDescriptor,
        meta::{NodeEntry, OperationId, Origin, Outcome, Rebuild, RebuildStep},
        node_number,
    };
    use raft_lite::Membership;

    use super::*;

    const NODES: [&str; 3] = ["node1", "node2", "node3"];

    fn shard(group: u64) -> ShardDescriptor {
        let nodes = NODES.map(|node| (node_number(node), node.to_owned()));
        let voters = (1..).map(ReplicaId).zip(nodes.iter().map(|(number, _)| *number));
        ShardDescriptor {
            group: GroupId(group),
            name: format!("shard_{group}"),
            membership: Membership::of_voters(voters.collect()),
            nodes: nodes.into(),
            ..ShardDescriptor::default()
        }
    }

    fn state(groups: u64) -> MetaState {
        MetaState {
            next_operation: OperationId(1),
            next_group: GroupId(groups),
            nodes: NODES.map(|node| (node.to_owned(), NodeEntry::default())).into(),
            shards: (0..groups).map(|group| (GroupId(group), shard(group))).collect(),
            ..MetaState::default()
        }
    }

    /// Reports in which node1 leads all groups, and these replicas are halted.
    fn seen(copy: &MetaState, halted: &[(u64, &str)]) -> Seen {
        let report = |node: &str| {
            let replica = |shard: &ShardDescriptor| {
                let is_halted = halted.contains(&(shard.group.0, node));
                let replica = shard.membership.replica_on(node_number(node)).unwrap();
                ReplicaReport {
                    record: shard.clone().into_record(replica).encode().into(),
                    leads: node == "node1" && !is_halted,
                    halted: if is_halted { "its log is gone".to_owned() } else { String::new() },
                    ..ReplicaReport::default()
                }
            };
            let replicas = copy.shards.values().map(replica).collect();
            (node.to_owned(), NodeReport { replicas, ..NodeReport::default() })
        };
        Seen { at: Instant::now(), nodes: NODES.map(report).into() }
    }

    fn names(found: Vec<Broken>) -> Vec<(String, String)> {
        found.into_iter().map(|broken| (broken.shard, broken.node)).collect()
    }

    fn of(group: u64, node: &str) -> (String, String) {
        (format!("shard_{group}"), node.to_owned())
    }

    fn rebuilt(id: u64, ended_ms: u64) -> (OperationId, Operation) {
        let id = OperationId(id);
        let (shard, node) = ("shard_1".to_owned(), "node3".to_owned());
        let rebuild = Rebuild { shard, group: GroupId(1), node, step: RebuildStep::Expel };
        let operation = Operation::new(id, OperationKind::Rebuild(rebuild), Origin::Operator);
        let outcome = if ended_ms == 0 { Outcome::Running } else { Outcome::Done };
        (id, Operation { ended_ms, outcome, ..operation })
    }

    #[test]
    fn replicas_that_do_not_work_are_rebuilt_where_a_leader_is_left() {
        let copy = state(3);
        assert_eq!(names(to_rebuild(&copy, &seen(&copy, &[]), 0)), []);
        let one = seen(&copy, &[(0, "node3"), (1, "node3"), (2, "node1")]);
        // Group 2 has no leader to add a new replica.
        assert_eq!(names(to_rebuild(&copy, &one, 0)), [of(0, "node3"), of(1, "node3")]);
    }

    #[test]
    fn a_replica_that_is_ahead_of_the_leader_is_left_as_it_is() {
        let copy = state(2);
        let mut seen = seen(&copy, &[(1, "node3")]);
        let mut set_applied = |node: &str, index| {
            let report = seen.nodes.get_mut(node).unwrap();
            report.replicas.iter_mut().for_each(|replica| replica.applied_index = index);
            to_rebuild(&copy, &seen, 0).len()
        };
        assert_eq!(set_applied("node1", 7), 1);
        assert_eq!(set_applied("node3", 7), 1);
        assert_eq!(set_applied("node3", 8), 0);
    }

    #[test]
    fn a_replica_whose_log_contradicts_another_is_left_to_people() {
        let copy = state(1);
        let mut seen = seen(&copy, &[(0, "node3")]);
        seen.nodes.get_mut("node3").unwrap().replicas[0].disputed = true;
        assert_eq!(names(to_rebuild(&copy, &seen, 0)), []);
    }

    #[test]
    fn few_are_rebuilt_at_once_and_none_twice() {
        let mut copy = state(9);
        let all: Vec<(u64, &str)> = (0..9).map(|group| (group, "node3")).collect();
        assert_eq!(to_rebuild(&copy, &seen(&copy, &all), 0).len(), AT_ONCE);
        let (id, running) = rebuilt(1, 0);
        copy.operations.insert(id, running);
        let found = names(to_rebuild(&copy, &seen(&copy, &all), 0));
        assert_eq!(found.len(), AT_ONCE - 1);
        assert!(!found.contains(&of(1, "node3")), "{found:?}");
    }

    #[test]
    fn a_state_that_differs_counts_once_its_replica_was_rebuilt() {
        let mut copy = state(2);
        let (id, mut operation) = rebuilt(1, 0);
        operation.origin = Origin::Guard { reason: "any".into(), differed_at: Some(Index(64)) };
        copy.operations.insert(id, operation);
        let differed = |copy: &MetaState, at| differed_lately(copy, "shard_1", at);
        assert!(!differed(&copy, 1000), "it is the same one still");
        let operation = copy.operations.get_mut(&id).unwrap();
        operation.ended_ms = 1000;
        operation.outcome = Outcome::Done;
        assert!(differed(&copy, 2000));
        assert!(!differed(&copy, 1000 + LONGEST_DELAY.as_millis() as u64));
    }

    #[test]
    fn a_reason_that_only_reads_like_a_differing_state_does_not_count() {
        let mut copy = state(2);
        let (id, mut operation) = rebuilt(1, 1000);
        let reason = "its state at index 64 is not that of the other replicas".to_owned();
        operation.origin = Origin::Guard { reason, differed_at: None };
        copy.operations.insert(id, operation);
        assert!(!differed_lately(&copy, "shard_1", 2000));
    }

    #[test]
    fn a_replica_is_rebuilt_for_the_index_that_it_reports() {
        let copy = state(1);
        let mut seen = seen(&copy, &[(0, "node3")]);
        assert_eq!(to_rebuild(&copy, &seen, 0)[0].differed_at, None);
        seen.nodes.get_mut("node3").unwrap().replicas[0].differed_at = Some(64);
        assert_eq!(to_rebuild(&copy, &seen, 0)[0].differed_at, Some(Index(64)));
    }

    #[test]
    fn the_delay_grows_with_each_time_and_is_forgotten() {
        let mut copy = state(2);
        let broken = seen(&copy, &[(1, "node3")]);
        let now = 1_000_000_000;
        let mut delays = Vec::new();
        for id in 1..=12 {
            copy.operations.extend([rebuilt(id, now)]);
            let rebuilds = Rebuilds::of(&copy, "shard_1", "node3", now);
            assert_eq!(u64::from(rebuilds.times), id);
            delays.push((rebuilds.not_before_ms - now) / 1000);
            assert_eq!(to_rebuild(&copy, &broken, rebuilds.not_before_ms - 1), []);
            assert_eq!(to_rebuild(&copy, &broken, rebuilds.not_before_ms).len(), 1);
        }
        assert_eq!(delays, [10, 20, 40, 80, 160, 320, 640, 1280, 2560, 3600, 3600, 3600]);
        let later = now + 2 * LONGEST_DELAY.as_millis() as u64;
        assert_eq!(Rebuilds::of(&copy, "shard_1", "node3", later), Rebuilds::default());
        assert_eq!(Rebuilds::of(&copy, "shard_1", "node2", now), Rebuilds::default());
    }
}
