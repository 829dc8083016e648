//! Whether this node should get requests, and which shards cannot serve.
//!
//! The two are kept apart. Most shards are on all nodes of a small cluster, so if one leaderless shard
//! made its nodes unready, a load balancer would cut clients off from all healthy shards.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use raft_kv_proto::{keyspace::DEFAULT_KEYSPACE, v1::ReplicaReport};
use raft_kv_storage::{Phase, ShardDescriptor};
use raft_kv_topology::meta::META_GROUP;
use raft_lite::{GroupId, NodeId, Role};
use serde::Serialize;
use utoipa::ToSchema;

use super::{cluster::ShardView, lacking::lacking};
use crate::{Routing, part::part, view::name_unless_default};

const NOT_STARTED: &str = "not_started";
const QUARANTINED: &str = "quarantined";
const NO_LEADER: &str = "no_leader";
const APPLYING: &str = "applying";
const FROZEN: &str = "frozen";
const UNREACHABLE: &str = "unreachable";
const LAGGING: &str = "lagging";

/// All states of an unavailable shard.
pub(super) const STATES: [&str; 7] =
    [APPLYING, FROZEN, LAGGING, NO_LEADER, NOT_STARTED, QUARANTINED, UNREACHABLE];

/// A shard that cannot serve.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct UnavailableShard {
    /// Its name.
    pub shard_id: String,
    /// The name of its keyspace, unless that is `default`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub keyspace: String,
    /// `no_leader` or `frozen`; from `/readyz` also `applying`, `lagging`, `not_started`,
    /// `quarantined` or `unreachable`.
    pub state: &'static str,
    /// The reason, for people.
    pub reason: String,
}

impl UnavailableShard {
    pub(super) fn of(view: &ShardView) -> Option<Self> {
        let reason = view.reason.clone()?;
        let keyspace =
            if view.keyspace == DEFAULT_KEYSPACE { String::new() } else { view.keyspace.clone() };
        Some(UnavailableShard {
            shard_id: view.shard_id.clone(),
            keyspace,
            state: view.state,
            reason,
        })
    }
}

/// Why a shard cannot serve anywhere, if so, going by the reports of its replicas.
pub(super) fn why_unavailable(
    shard: &ShardDescriptor,
    has_leader: bool,
    reports: &[(NodeId, ReplicaReport)],
) -> Option<String> {
    let name = &shard.name;
    if let Some(reason) = why_frozen(shard) {
        return Some(format!("shard {name} {reason}"));
    }
    if has_leader {
        return None;
    }
    let voters = &shard.membership.voters;
    let missing = voters.values().filter_map(|voter| {
        let node = shard.nodes.get(voter)?;
        match reports.iter().find(|(on, _)| on == voter) {
            None => Some(format!("{node} (down, or without its replica)")),
            Some((_, report)) if report.halted.is_empty() => None,
            Some((_, report)) => Some(format!("{node} (quarantined: {})", report.halted)),
        }
    });
    let missing: Vec<String> = missing.collect();
    Some(match 2 * missing.len() < voters.len() {
        true => format!("shard {name} has no leader: a majority is up and is electing one"),
        false => format!(
            "shard {name} has no leader, and its majority is lost: missing are {}",
            missing.join(", ")
        ),
    })
}

/// Why a shard is frozen, if it is; a sentence without its subject.
fn why_frozen(record: &ShardDescriptor) -> Option<&'static str> {
    match record.phase {
        Phase::Creating { .. } => Some("is frozen: it is being created"),
        Phase::Frozen(_) => Some("is frozen: it is being merged into another shard"),
        Phase::Closed { .. } => Some("is frozen: its keyspace is being deleted"),
        Phase::Retired => Some("is frozen: it is being deleted"),
        Phase::Restoring { .. } => Some(
            "is frozen: a backup is being restored into it; if that was interrupted, run `restore` \
             again, or `restore --abort`",
        ),
        Phase::Held => Some(
            "is frozen: `restore --replace` is saving its rows; if that was interrupted, run it \
             again, or `restore --abort`",
        ),
        Phase::Serving | Phase::Prepared { .. } => None,
    }
}

/// Why a shard that could serve is closed, if it is; a sentence without its subject.
pub(super) fn why_closed(routing: &Routing, group: GroupId) -> Option<&'static str> {
    routing.table().group(group)?.is_restoring.then_some(
        "is frozen until a backup is restored into it: run `restore`; to serve without one, run \
             `restore --abort`, and start no node with --await-restore",
    )
}

part! {
    /// Judges whether this node and its shards can serve.
    pub struct Readiness {
        uses raft, network, machine, info, meta, routing, admission;
        owns
            /// Whether this node has reached another since its start, or needed none.
            has_had_contact: AtomicBool;
    }
}

impl Readiness {
    /// Whether this node should get requests. The state of single shards plays no part, but that of most does.
    ///
    /// # Errors
    /// The reason why it should not.
    pub fn check(&self) -> Result<(), String> {
        if self.admission.is_stopping() {
            return Err("the node is stopping".to_owned());
        }
        if self.routing.stands_still() {
            return Err("its Raft threads stand still: its disk may not answer".to_owned());
        }
        if self.network.is_down() {
            let is_hung = self.network.own_vitals().is_hung;
            let fault = if is_hung { "does not answer" } else { "is nearly full" };
            return Err(format!("its disk {fault}, so it takes no part in its shards"));
        }
        let applying = self.machine.applying_for();
        if applying > self.admission.limits.timeout {
            return Err(format!(
                "an applier is stuck: one batch of log entries has taken {applying:.1?}, longer \
                 than request-timeout-ms; check the disk and the plugins' fuel"
            ));
        }
        if self.routing.table().group(META_GROUP).is_none() {
            return Err("the node has no routing table yet".to_owned());
        }
        self.routing.check_level()?;
        if !self.meta.copy().nodes.contains_key(&self.info.node_id) {
            return Err("the node is not on the cluster's list of members".to_owned());
        }
        self.first_contact()?;
        if self.network.own_vitals().is_cut_off {
            let missing = self.routing.missing_votes(META_GROUP);
            return Err(format!("the node reaches no steady majority of most shards{missing}"));
        }
        self.meta
            .enforcement
            .doubt()
            .map_or(Ok(()), |doubt| Err(format!("the node {}", doubt.reason())))
    }

    /// Fails until another node was reached once, so that a node is not ready before its reach is judged.
    fn first_contact(&self) -> Result<(), String> {
        if !self.has_had_contact.load(Relaxed) {
            // A sole voter needs no peer, and a joining node may find only ready ones.
            let missing = self.routing.missing_votes(META_GROUP);
            if !missing.is_empty() && self.network.any_peer().is_none() {
                return Err(format!("the node has reached no other since its start{missing}"));
            }
            self.has_had_contact.store(true, Relaxed);
        }
        Ok(())
    }

    /// Resolves when the node begins to stop. It is not ready from then on.
    pub fn stopped(&self) -> impl Future<Output = ()> + Send + use<> {
        self.admission.stopped()
    }

    /// The shards that cannot serve on this node. No other node is asked, so a shard without a
    /// replica here is listed only if most of its voters are unreachable.
    pub fn unavailable_shards(&self) -> Vec<UnavailableShard> {
        let table = self.routing.table();
        let unavailable = table.shards().iter().filter_map(|route| {
            let (state, reason) = self.trouble_of(route.group)?;
            let reason = format!("shard {} {reason}", route.name);
            let keyspace = name_unless_default(&self.meta.copy(), route.keyspace);
            Some(UnavailableShard { shard_id: route.name.to_string(), keyspace, state, reason })
        });
        unavailable.collect()
    }

    /// The state of a shard that cannot serve, and the reason without its subject.
    fn trouble_of(&self, group: GroupId) -> Option<(&'static str, String)> {
        let Some(shard) = self.machine.shard(group).filter(|_| !self.network.is_down()) else {
            let missing = self.routing.missing_votes(group);
            return (!missing.is_empty())
                .then(|| (UNREACHABLE, format!("has no reachable majority{missing}")));
        };
        let Some(status) = self.raft.status(group) else {
            return Some((NOT_STARTED, "has not started".to_owned()));
        };
        if let Some(reason) = status.halted.or(status.suspended) {
            return Some((QUARANTINED, format!("is quarantined: {reason}")));
        }
        if self.raft.is_halted_or_parked(group) {
            let copy = self.meta.copy().clone();
            let known = copy.shards.get(&group);
            let module = known.and_then(|shard| lacking(&copy, shard, &self.info.node_id));
            let module = module.as_deref().unwrap_or("the module of a switch in its log");
            return Some((APPLYING, format!("waits for {module}")));
        }
        if status.leader.is_none() {
            return Some((
                NO_LEADER,
                format!("has no leader{}", self.routing.missing_votes(group)),
            ));
        }
        if status.role == Role::Leader && !self.raft.leads_settled(group) {
            return Some((APPLYING, "is applying its log".to_owned()));
        }
        if let Some(lag) = self.routing.lag_of(group) {
            return Some((LAGGING, format!("is {lag:.1?} behind its leader on this node")));
        }
        if self.raft.is_catching_up(group) {
            return Some((LAGGING, "is catching up on this node".to_owned()));
        }
        why_frozen(shard.record())
            .or_else(|| why_closed(&self.routing, group))
            .map(|reason| (FROZEN, reason.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_topology::MergeId;

    use super::*;

    #[test]
    fn a_shard_that_is_being_created_is_not_reported_as_being_merged() {
        let phase = Phase::Creating { creation: MergeId(1) };
        let shard = ShardDescriptor { phase, ..ShardDescriptor::default() };
        assert_eq!(why_frozen(&shard), Some("is frozen: it is being created"));
    }
}
