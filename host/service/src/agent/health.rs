//! Keeps the track records of this node's parts, publishes them as its vitals, and acts on them.
//!
//! | this is failing | the node |
//! |---|---|
//! | the disk of the log hangs | counts as down, unless most others' hang too |
//! | the disk of the database hangs, or any is nearly full | counts as down if its groups can do without it |
//! | the disk of the log is slow | hands its leaderships over |
//! | a replica lags | forwards that shard's reads |
//! | its reach: most shards have no steady majority | is not ready, and hands its leaderships over |

mod disks;
mod lags;
mod peak;
mod probe;
mod reach;
mod syncs;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_common::{
    beat::next_beat,
    bounds::OVERLOAD_REFUSALS,
    track_record::{Rule, TrackRecord},
};
use raft_kv_peer::{Network, Vitals};
use raft_kv_storage::node_number;
use raft_kv_topology::meta::META_GROUP;
use raft_lite::{GroupId, GroupStatus, Membership, NodeId};
use tokio::time::sleep;

use disks::{Disks, Finding};
use lags::Lags;

use super::Leaderships;
use crate::part::part;

const BEAT: Duration = Duration::from_millis(500);
/// The time between two attempts to hand leaderships over. A transfer that fails holds up writes.
const HAND_OVER_EVERY: Duration = Duration::from_secs(5);

/// The node's past, as far as it bears on the vitals. Links and endpoints have their records with them.
struct Records {
    disks: Disks,
    lags: Lags,
    reach: TrackRecord,
    load: TrackRecord,
    refusals: u64,
}

part! {
    /// Judges this node's disks, replicas, reach and load.
    pub struct Health {
        uses raft, network, machine, metrics, info, meta, routing, endpoints;
        takes leaderships: Arc<Leaderships>;
    }
}

impl Health {
    /// Keeps this node's vitals current, until the future is dropped.
    pub async fn keep_health(self: Arc<Self>) {
        tokio::join!(self.publish_vitals(), self.give_way());
    }

    async fn publish_vitals(&self) {
        let mut records = Records {
            disks: Disks::new(&self.info.data_folder),
            lags: Lags::default(),
            reach: TrackRecord::new(Rule::REACH),
            load: TrackRecord::new(Rule::LOAD),
            refusals: OVERLOAD_REFUSALS.get(),
        };
        loop {
            let before = self.network.own_vitals();
            let vitals = self.examine(&mut records, &before);
            log_change(&before, &vitals);
            if vitals.is_down && !before.is_down && !vitals.is_hung {
                self.leaderships.hand_over_all(|node| !self.network.gives_way(node)).await;
            }
            let is_down = vitals.is_down;
            self.network.set_vitals(vitals, if is_down { self.leaving() } else { BTreeSet::new() });
            if is_down != before.is_down {
                self.meta.note_standing();
            }
            self.network.end_orphaned_forwards();
            next_beat(BEAT).await;
        }
    }

    fn examine(&self, records: &mut Records, before: &Vitals) -> Vitals {
        let (disks, now) = (self.metrics.disks(), Instant::now());
        let refusals = std::mem::replace(&mut records.refusals, OVERLOAD_REFUSALS.get());
        let history = self.metrics.history();
        let vitals = Vitals {
            history_from_ms: history.from_unix_ms,
            history_failure: history.failure,
            mark_failure: history.mark_failure,
            is_overloaded: records.load.note(refusals != records.refusals, now),
            confirmed_version: self.meta.enforcement.confirmed(),
            is_full: disks.is_nearly_full,
            // The room is as large as the reserve.
            is_roomy: !disks.is_nearly_full && disks.room_bytes >= disks.free_bytes / 2,
            has_wrong_clock: self.raft.clock_status().is_off,
            failing_endpoints: self.endpoints.failing(),
            ..Vitals::default()
        };
        if self.meta.copy().nodes.len() < 2 {
            return vitals;
        }
        let others = self.network.vitals();
        let vitals = self.with_disks(vitals, &mut records.disks, &others, before.is_down);
        self.routing.avoid_replicas(records.lags.note(self.lagging_replicas(), now));
        let (lagging_replicas, lag) = records.lags.fault();
        let lacks_reach = !vitals.is_down && self.lacks_majorities(before, others);
        let is_cut_off = records.reach.note(lacks_reach, now);
        Vitals { is_cut_off, lagging_replicas, lag_ms: lag.as_millis() as u64, ..vitals }
    }

    fn with_disks(
        &self,
        vitals: Vitals,
        disks: &mut Disks,
        others: &BTreeMap<String, Vitals>,
        was_down: bool,
    ) -> Vitals {
        let up = Vec::from_iter(others.values().filter(|other| !other.is_down));
        let Finding { log_hangs, state_hangs, has_hung, is_slow } =
            disks.beat(&self.network, &up, Instant::now());
        // Disks that fill up together keep taking deletes together, and none falls behind.
        let stands_in = |other: &Vitals| {
            !other.is_down && (was_down || !other.is_hung && (state_hangs || other.is_roomy))
        };
        let is_recovering = was_down && has_hung;
        let is_bad = state_hangs || vitals.is_full || is_recovering;
        let are_most_hung = 2 * others.values().filter(|it| it.is_hung).count() > others.len();
        Vitals {
            is_down: log_hangs && !are_most_hung
                || is_bad && self.is_dispensable(others, stands_in),
            is_hung: log_hangs || state_hangs || is_recovering,
            is_slow,
            sync_micros: disks.syncs.median().as_micros() as u64,
            slowest_write_micros: disks.syncs.slowest().as_micros() as u64,
            ..vitals
        }
    }

    /// A new replica, or one that waits for a module, is expected to lag. It is avoided, but its lag counts as zero.
    fn lagging_replicas(&self) -> Vec<(GroupId, Duration)> {
        let is_voter = |status: GroupStatus| status.membership.voters.contains_key(&status.replica);
        let mut lagging = self.raft.lags(self.routing.lag_patience());
        for (group, lag) in &mut lagging {
            if !self.raft.status(*group).is_some_and(is_voter)
                || self.raft.is_halted_or_parked(*group)
            {
                *lag = Duration::ZERO;
            }
        }
        lagging
    }

    /// Whether most shards have no majority among this node and those that it reaches and hears steadily.
    fn lacks_majorities(&self, own: &Vitals, mut others: BTreeMap<String, Vitals>) -> bool {
        let (me, copy) = (&self.info.node_id, self.meta.copy().clone());
        others.retain(|node, its| its.is_down || !self.raft.is_silent(node_number(node)));
        let unheard = copy.nodes.keys().filter(|node| *node != me && !others.contains_key(*node));
        let unheard = Vec::from_iter(unheard);
        others.retain(|_, its| !its.is_down);
        let steady = reach::steady((me, own), &others, &unheard).into_iter();
        let able = steady.map(|node| node_number(node)).chain([self.info.number]);
        let able = BTreeSet::from_iter(able);
        let is_able = |node: NodeId| able.contains(&node);
        able.len() < copy.nodes.len() && {
            let lacking = copy.user_shards().filter(|it| !it.membership.has_majority_on(is_able));
            2 * lacking.count() > copy.user_shards().count()
        }
    }

    /// Whether this node votes in a shard, and all its groups have a majority on nodes that stand in.
    fn is_dispensable(
        &self,
        others: &BTreeMap<String, Vitals>,
        stands_in: impl Fn(&Vitals) -> bool,
    ) -> bool {
        let able = others.iter().filter(|(_, vitals)| stands_in(vitals));
        let able: BTreeSet<NodeId> = able.map(|(node, _)| node_number(node)).collect();
        let copy = self.meta.copy().clone();
        let own = || copy.shards.values().filter(|it| votes(&it.membership, self.info.number));
        own().any(|shard| shard.group != META_GROUP)
            && own().all(|it| it.membership.has_majority_on(|node| able.contains(&node)))
    }

    /// The shards whose replicas here were removed.
    fn leaving(&self) -> BTreeSet<GroupId> {
        let (copy, replicas) = (self.meta.copy().clone(), self.machine.replicas());
        let removed = replicas.iter().map(|shard| shard.record()).filter(|record| {
            let known = copy.shards.get(&record.group).filter(|_| record.group != META_GROUP);
            known.is_some_and(|known| known.membership.was_removed(record.local.replica))
        });
        removed.map(|record| record.group).collect()
    }

    async fn give_way(&self) {
        loop {
            next_beat(BEAT).await;
            if self.network.gives_way(self.info.number) && !self.network.is_down() {
                self.leaderships.hand_over_all(|node| is_fit_to_lead(&self.network, node)).await;
                sleep(HAND_OVER_EVERY).await;
            }
        }
    }
}

pub(super) fn is_fit_to_lead(network: &Network, node: NodeId) -> bool {
    !network.gives_way(node) && !network.is_flapping(node)
}

fn votes(members: &Membership, node: NodeId) -> bool {
    members.halves().any(|half| half.values().any(|voter| *voter == node))
}

fn log_change(before: &Vitals, now: &Vitals) {
    let fault = if now.is_hung { "does not answer" } else { "is nearly full" };
    match (before.is_down, now.is_down) {
        (false, true) => tracing::error!("this node counts as down: its disk {fault}"),
        (true, false) => tracing::info!("this node takes part in its shards again"),
        _ => {}
    }
    match (before.is_overloaded, now.is_overloaded) {
        (false, true) => tracing::warn!("this node is overloaded, and refuses calls (queue-delay)"),
        (true, false) => tracing::info!("this node is no longer overloaded"),
        _ => {}
    }
    match (before.is_cut_off, now.is_cut_off) {
        (false, true) => tracing::warn!("this node reaches no steady majority of most shards"),
        (true, false) => tracing::info!("this node reaches the majorities of most shards again"),
        _ => {}
    }
    match (before.is_slow, now.is_slow) {
        (false, true) => tracing::warn!(
            "this node takes up to {} ms to sync, far longer than the others: it hands over its \
             leaderships",
            now.slowest_write_micros / 1000
        ),
        (true, false) => tracing::info!("this node's disk keeps up with the others again"),
        _ => {}
    }
}
