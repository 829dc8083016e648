//! Queries each replica of a leaderless shard, to find out whether it can still elect a leader,
//! which replica it can be rebuilt from, and which writes would be lost.

use std::{collections::BTreeMap, time::Instant};

use raft_kv_formats::peer::{OrderResponse, ReplicaReport};
use raft_kv_topology::{LastKnown, Phase, ShardDescriptor, ShardRecord, meta::MetaState, without};
use raft_lite::{GroupId, NodeId, ReplicaId};

use crate::{
    call::{ANSWER_WITHIN, Call},
    exchange::{Ask, Reply},
};

/// Characters of a reason that are shown of each replica.
const REASON_CHARS: usize = 200;

/// The replicas of a shard.
#[derive(Debug)]
pub struct Survey {
    /// The shard, as the newest of its replicas or the cluster knows it.
    pub shard: ShardDescriptor,
    /// The replicas, by the ids of their nodes.
    pub replicas: BTreeMap<String, Found>,
}

/// A node's replica.
#[derive(Debug)]
pub enum Found {
    /// The node can not be reached.
    Unreachable,
    /// The node has none. It may be about to get it, unless it lost it.
    Missing {
        /// Whether the node has lost the data folder that may have held it.
        is_lost: bool,
    },
    /// It is there.
    Here(Box<Replica>),
}

/// A replica that was found.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    /// The shard as this replica knows it.
    pub record: ShardRecord,
    /// Why it is quarantined; empty if it is not.
    pub halted: String,
    /// The last entry in its state.
    pub applied: u64,
    /// The last entry that it knows to be committed.
    pub commit: u64,
    /// The last entry in its log.
    pub last: u64,
    /// Rolling hash over everything applied.
    pub state_hash: u64,
    /// Its replicated time, in milliseconds since 1970.
    pub time_ms: u64,
}

impl Replica {
    fn of(report: ReplicaReport) -> Option<Self> {
        let newest = report.checkpoints.last();
        Some(Replica {
            record: ShardRecord::decode(&report.record).ok()?,
            halted: report.halted,
            applied: report.applied_index,
            commit: report.commit_index.max(report.applied_index),
            last: report.last_index,
            state_hash: newest.map_or(0, |checkpoint| checkpoint.state_hash),
            time_ms: report.time_ms,
        })
    }

    /// An upper bound of the indexes that its plugin can have seen.
    fn end_of_indexes(&self) -> u64 {
        self.record.index_base + self.commit.max(self.last)
    }
}

/// The request that surveys a shard's replicas.
pub(crate) fn ask(shard: &ShardDescriptor, now: Instant) -> Ask {
    Ask::All(Survey::calls(shard), Some(now + ANSWER_WITHIN))
}

/// The survey from the reply to [`ask`], for a shard in the same copy of meta.
pub(crate) fn of_reply(copy: &MetaState, group: GroupId, reply: Reply) -> Survey {
    Survey::of(copy, &copy.shards[&group], reply.responses().map(Result::ok))
}

impl Survey {
    /// The calls that ask each node of a shard for the state of its replica.
    pub fn calls(shard: &ShardDescriptor) -> Vec<Call> {
        shard.nodes.keys().map(|node| Call::look_at(*node, shard.group)).collect()
    }

    /// The survey from the responses to [`Survey::calls`], in their order; `None` stands for a call that
    /// failed or took longer than [`ANSWER_WITHIN`].
    pub fn of(
        copy: &MetaState,
        shard: &ShardDescriptor,
        responses: impl IntoIterator<Item = Option<OrderResponse>>,
    ) -> Self {
        let replicas = shard.nodes.values().zip(responses).map(|(node, response)| {
            let is_lost = copy.nodes.get(node).is_none_or(|entry| entry.may_have_lost(shard.group));
            let found = match response.map(|response| response.replica.and_then(Replica::of)) {
                Some(Some(replica)) => Found::Here(Box::new(replica)),
                Some(None) => Found::Missing { is_lost },
                None => Found::Unreachable,
            };
            (node.clone(), found)
        });
        Survey::new(shard, replicas.collect())
    }

    /// Why the shard can have no leader any more, if so, and the ways out.
    pub fn why_lost(&self) -> Option<String> {
        self.is_lost(false).then(|| self.why())
    }

    fn new(known: &ShardDescriptor, replicas: BTreeMap<String, Found>) -> Self {
        let records = replicas.values().filter_map(|found| match found {
            Found::Here(replica) => Some(&replica.record.shard),
            _ => None,
        });
        let newest = records.max_by_key(|record| record.epoch);
        let shard = newest.filter(|record| record.epoch > known.epoch).unwrap_or(known).clone();
        Survey { shard, replicas }
    }

    /// The replicas that were found, by their nodes.
    pub(crate) fn found(&self) -> impl Iterator<Item = (&String, &Replica)> {
        self.replicas.iter().filter_map(|(node, found)| match found {
            Found::Here(replica) => Some((node, &**replica)),
            _ => None,
        })
    }

    /// How far the shard is known to have got, also if no replica was found.
    pub(crate) fn last_known(&self) -> LastKnown {
        let replicas = || self.found().map(|(_, replica)| replica);
        LastKnown {
            index: replicas().map(Replica::end_of_indexes).fold(self.shard.index_base, Ord::max),
            // Without a time, the clock does not widen the gap.
            time_ms: replicas().map(|replica| replica.time_ms).max().unwrap_or(u64::MAX),
        }
    }

    /// The nodes that did not answer.
    pub(crate) fn unreachable(&self) -> impl Iterator<Item = &String> {
        let silent = self.replicas.iter().filter(|(_, found)| matches!(found, Found::Unreachable));
        silent.map(|(node, _)| node)
    }

    /// A node's replica.
    pub(crate) fn on(&self, node: &str) -> Option<&Replica> {
        self.found().find(|(on, _)| *on == node).map(|(_, replica)| replica)
    }

    /// Whether too few voters work to elect a leader. Unreachable nodes count as lost only if
    /// `gone_if_unreachable`.
    pub(crate) fn is_lost(&self, gone_if_unreachable: bool) -> bool {
        let is_able = |node: &&NodeId| {
            let found = self.shard.nodes.get(node).and_then(|id| self.replicas.get(id));
            match found {
                None | Some(Found::Unreachable) => !gone_if_unreachable,
                Some(Found::Missing { is_lost }) => !is_lost,
                Some(Found::Here(replica)) => replica.halted.is_empty(),
            }
        };
        let no_majority = |voters: &BTreeMap<ReplicaId, NodeId>| {
            2 * voters.values().filter(is_able).count() <= voters.len() && !voters.is_empty()
        };
        no_majority(&self.shard.membership.voters) || no_majority(&self.shard.membership.outgoing)
    }

    /// Why the shard has no leader, and the ways out.
    pub(crate) fn why(&self) -> String {
        let mut by_reason: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (node, found) in &self.replicas {
            let reason = match found {
                Found::Here(replica) if replica.halted.is_empty() => continue,
                Found::Here(replica) => replica.halted.chars().take(REASON_CHARS).collect(),
                Found::Missing { .. } => "it has lost its replica".to_owned(),
                Found::Unreachable => "it can not be reached".to_owned(),
            };
            by_reason.entry(reason).or_default().push(node);
        }
        let reasons: Vec<String> =
            by_reason.iter().map(|(why, nodes)| format!("{}: {why}", nodes.join(", "))).collect();
        let name = &self.shard.name;
        let advice = match self.shard.takes_rows() {
            true => how_to_replace(name),
            false => format!(
                "rebuild it from one of them (raft-kv-client shard rebuild {name} --from NODE), or \
                 give up its data (raft-kv-client shard delete {name} --force)"
            ),
        };
        format!(
            "shard {name} has no leader and can get none, because too few of its replicas work ({}); \
             {advice}",
            reasons.join("; ")
        )
    }

    /// Whether the shard may be rebuilt from a node's replica.
    ///
    /// # Errors
    /// If it may not; the message gives the reason.
    pub fn check(&self, from: &str, force: bool) -> Result<(), String> {
        let name = &self.shard.name;
        if !self.is_lost(force) {
            return Err(match self.is_lost(true) {
                true => format!(
                    "shard {name} may still get a leader: too few of its nodes can be reached to \
                     rule that out; use force if those that can not be reached are gone for good"
                ),
                false => format!("enough replicas of shard {name} work: it needs no rebuilding"),
            });
        }
        let source = self.on(from).ok_or_else(|| {
            format!("node {from} has no replica of shard {name}, or can not be reached")
        })?;
        // The new group would serve a part of the backup as if it were all.
        if self.shard.takes_rows() {
            let advice = how_to_replace(name);
            return Err(format!("shard {name} cannot be rebuilt during a restore; {advice}"));
        }
        if matches!(source.record.phase, Phase::Restoring { is_sealed: false, .. }) {
            return Err(format!(
                "the replica of shard {name} on node {from} stopped in the middle of a restore: \
                 rebuild the shard from another replica, or delete it with --force (`force` in the API)"
            ));
        }
        let lacks = without(&self.shard.slots, &source.record.slots);
        match lacks.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "the replica of shard {name} on node {from} is from before a merge that others have \
                 applied: rebuild it from one of those"
            )),
        }
    }

    /// Describes the possible data loss of a rebuild from a node's replica.
    pub fn may_be_lost(&self, from: &str) -> Vec<String> {
        let Some(source) = self.on(from) else { return Vec::new() };
        let mut lost = Vec::new();
        let committed = self.found().map(|(_, replica)| replica.commit).max().unwrap_or(0);
        let last = self.found().map(|(_, replica)| replica.last).max().unwrap_or(0);
        let entries = |first: u64, last: u64| match first == last {
            true => format!("entry {last}"),
            false => format!("entries {first} to {last}"),
        };
        // The rebuild applies the source's log, but a quarantined replica may fail at its next entry again.
        let kept =
            if source.halted.is_empty() { source.last.max(source.applied) } else { source.applied };
        if kept > source.applied {
            lost.push(format!(
                "{}: in the log of {from}, and kept up to the first split, merge or deletion, if any",
                entries(source.applied + 1, kept)
            ));
        }
        if committed > kept {
            let missing = entries(kept + 1, committed);
            lost.push(format!(
                "{missing}: committed, and not in the state of {from}; their writes may have been \
                 acknowledged"
            ));
            if !source.halted.is_empty() {
                let (next, why) = (source.applied + 1, &source.halted);
                lost.push(format!("{from} was quarantined before entry {next}: {why}"));
            }
        }
        if last > committed.max(kept) {
            let open = entries(committed.max(kept) + 1, last);
            lost.push(format!("{open}: in a log, and perhaps committed"));
        }
        for (node, found) in &self.replicas {
            match found {
                Found::Unreachable => lost.push(format!(
                    "{node} can not be reached: it may know of more entries that were committed"
                )),
                Found::Here(other)
                    if other.applied == source.applied && other.state_hash != source.state_hash =>
                {
                    lost.push(format!(
                        "the state of {node} at index {} is another one than that of {from}",
                        source.applied
                    ));
                }
                _ => {}
            }
        }
        lost
    }
}

/// The advice for a shard that loses its majority during a restore. All its rows are in the backup.
fn how_to_replace(name: &str) -> String {
    format!(
        "replace it (raft-kv-client shard delete {name} --force, then shard create {name}), and \
         then run the restore again or abort it"
    )
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::{BackupId, Slot, SlotRange, node_number};
    use raft_lite::{Epoch, Membership};

    use super::*;

    fn shard(epoch: u64, slots: u32) -> ShardDescriptor {
        let nodes = ["node1", "node2", "node3"].map(|node| (node_number(node), node.to_owned()));
        let voters = (1..).map(ReplicaId).zip(nodes.iter().map(|(number, _)| *number));
        ShardDescriptor {
            name: "shard_0".to_owned(),
            epoch: Epoch(epoch),
            slots: vec![SlotRange { start: Slot(0), end: Slot(slots) }],
            membership: Membership::of_voters(voters.collect()),
            nodes: nodes.into(),
            ..ShardDescriptor::default()
        }
    }

    fn replica(halted: &str, [applied, commit, last]: [u64; 3], state_hash: u64) -> Found {
        let (record, halted) = (shard(1, 8).into_record(ReplicaId(1)), halted.to_owned());
        Found::Here(Box::new(Replica {
            record,
            halted,
            applied,
            commit,
            last,
            state_hash,
            time_ms: 0,
        }))
    }

    fn survey(replicas: [Found; 3]) -> Survey {
        let nodes = ["node1", "node2", "node3"].map(str::to_owned);
        Survey::new(&shard(1, 8), nodes.into_iter().zip(replicas).collect())
    }

    #[test]
    fn a_shard_is_lost_when_too_few_replicas_are_left_to_elect_a_leader() {
        let works = || replica("", [5, 5, 5], 1);
        let halted = || replica("its disk broke", [5, 5, 5], 1);
        assert!(!survey([works(), works(), halted()]).is_lost(true));
        assert!(survey([works(), halted(), halted()]).is_lost(false));
        assert!(survey([works(), halted(), Found::Missing { is_lost: true }]).is_lost(false));
        // A split may still create the missing replica.
        assert!(!survey([works(), halted(), Found::Missing { is_lost: false }]).is_lost(true));
        // An unreachable node may lead, unless the operator rules that out.
        let away = survey([works(), Found::Unreachable, Found::Unreachable]);
        assert!(!away.is_lost(false) && away.is_lost(true));
        assert!(away.check("node1", false).unwrap_err().contains("force"));
        assert_eq!(away.check("node1", true), Ok(()));
        assert!(away.check("node2", true).unwrap_err().contains("can not be reached"));
    }

    #[test]
    fn a_shard_is_not_rebuilt_from_a_replica_that_lacks_slots() {
        let halted = || replica("its disk broke", [5, 5, 5], 1);
        let mut survey = survey([halted(), halted(), halted()]);
        assert_eq!(survey.check("node1", false), Ok(()));
        survey.shard = shard(2, 9);
        assert!(survey.check("node1", false).unwrap_err().contains("merge"));
    }

    #[test]
    fn a_shard_is_not_rebuilt_from_a_partly_restored_replica() {
        let restoring = |is_sealed| Phase::Restoring { backup: BackupId(7), is_sealed };
        let halted_in = |phase| {
            let mut found = replica("its disk broke", [5, 5, 5], 1);
            if let Found::Here(here) = &mut found {
                here.record.shard.phase = phase;
            }
            found
        };
        let mut survey = survey([restoring(false), restoring(true), Phase::Serving].map(halted_in));
        assert!(survey.check("node1", false).unwrap_err().contains("middle of a restore"));
        assert_eq!(survey.check("node2", false), Ok(()), "it missed only the opening");
        survey.shard.phase = restoring(true);
        for advice in [survey.check("node2", false).unwrap_err(), survey.why()] {
            assert!(advice.contains("then shard create shard_0"), "{advice}");
        }
    }

    #[test]
    fn a_shard_of_which_no_replica_is_found_is_known_up_to_its_index_base() {
        let mut survey = survey([Found::Unreachable, Found::Unreachable, Found::Unreachable]);
        survey.shard.index_base = 1 << 40;
        assert_eq!(survey.last_known().index, 1 << 40);
    }

    #[test]
    fn the_log_of_a_working_source_is_named_as_kept() {
        let lost = Found::Missing { is_lost: true };
        let named = survey([replica("", [5, 5, 7], 1), replica("a", [6, 6, 8], 2), lost])
            .may_be_lost("node1");
        assert_eq!(named.len(), 2, "{named:#?}");
        assert!(named[0].starts_with("entries 6 to 7: in the log of node1, and kept"), "{named:?}");
        assert!(named[1].starts_with("entry 8: in a log"), "{named:?}");
    }

    #[test]
    fn what_may_be_lost_is_named() {
        let torn = survey([
            replica("entry 6 can not be applied", [5, 7, 8], 1),
            replica("it differs", [5, 6, 6], 2),
            Found::Unreachable,
        ]);
        let lost = torn.may_be_lost("node1");
        assert_eq!(lost.len(), 5, "{lost:#?}");
        assert!(lost[0].starts_with("entries 6 to 7: committed"), "{}", lost[0]);
        assert!(lost[1].contains("before entry 6: entry 6 can not be applied"), "{}", lost[1]);
        assert!(lost[2].starts_with("entry 8: in a log"), "{}", lost[2]);
        assert!(lost[3].starts_with("the state of node2 at index 5"), "{}", lost[3]);
        assert!(lost[4].starts_with("node3 can not be reached"), "{}", lost[4]);
        let whole = survey([
            replica("a", [5, 5, 5], 1),
            replica("b", [5, 5, 5], 1),
            replica("c", [4, 4, 4], 3),
        ]);
        assert_eq!(whole.may_be_lost("node1"), Vec::<String>::new());
    }
}
