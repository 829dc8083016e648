//! Judges this node's disks and load, publishes its vitals, and acts on them.
//!
//! | the disk | the node |
//! |---|---|
//! | of the log hangs | counts as down, unless most others' hang too |
//! | of the database hangs, or any is nearly full | counts as down if its groups can do without it |
//! | of the log is much slower than the others' | hands its leaderships over |

mod probe;
mod slowness;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use raft_kv_common::{beat::next_beat, bounds::OVERLOAD_REFUSALS};
use raft_kv_peer::{Network, Vitals};
use raft_kv_storage::node_number;
use raft_kv_topology::meta::META_GROUP;
use raft_lite::{GroupId, Membership, NodeId};
use tokio::time::sleep;

use probe::Probe;
use slowness::Slowness;

use super::Leaderships;
use crate::part::part;

/// Times are counted in beats, so that a node that was paused does not blame its disk.
const BEAT: Duration = Duration::from_millis(500);
/// Beats between two syncs on the disk of the log, and of the database.
const LOG_PROBE_BEATS: u32 = 2;
const STATE_PROBE_BEATS: u32 = 10;
/// A disk hangs after this many election timeouts, of at least a beat each. Compactions can hold up
/// the database's disk for seconds.
const LOG_PATIENCE: u32 = 6;
const STATE_PATIENCE: u32 = 20;
/// Beats in a row that must find the Raft threads stalled.
const STALLED_BEATS: u32 = 4;
/// Beats for which a node stays down after its disk has answered, unless it is needed.
const RECOVERY_BEATS: u32 = 10;
/// Beats for which a node counts as overloaded after a refusal.
const OVERLOAD_BEATS: u32 = 20;
/// The time between two attempts to hand leaderships over. A transfer that fails holds up writes.
const HAND_OVER_EVERY: Duration = Duration::from_secs(5);

/// The node's past, as far as it bears on the vitals.
struct Checks {
    log: Probe,
    state: Probe,
    slowness: Slowness,
    log_writes: u64,
    beats_without_write: u32,
    stalled_beats: u32,
    /// Beats until a disk that has hung is trusted again.
    down_beats: u32,
    refusals: u64,
    overload_beats: u32,
}

part! {
    /// Judges this node's disks and load.
    pub struct Health {
        uses raft, network, machine, metrics, info, meta;
        takes leaderships: Arc<Leaderships>;
    }
}

impl Health {
    /// Keeps this node's vitals current, until the future is dropped.
    pub async fn keep_health(self: Arc<Self>) {
        tokio::join!(self.publish_vitals(), self.lead_nothing_while_slow());
    }

    async fn publish_vitals(&self) {
        let mut checks = Checks {
            log: Probe::new(self.info.data_folder.join("raft"), LOG_PROBE_BEATS),
            state: Probe::new(self.info.data_folder.join("state"), STATE_PROBE_BEATS),
            slowness: Slowness::default(),
            log_writes: 0,
            beats_without_write: 0,
            stalled_beats: 0,
            down_beats: 0,
            refusals: OVERLOAD_REFUSALS.get(),
            overload_beats: 0,
        };
        loop {
            let before = self.network.own_vitals();
            let vitals = self.examine(&mut checks, before.is_down);
            log_change(&before, &vitals);
            if vitals.is_down && !before.is_down && !vitals.is_hung {
                self.leaderships.hand_over_all(|node| !self.network.is_slow(node)).await;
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

    fn examine(&self, checks: &mut Checks, was_down: bool) -> Vitals {
        let disks = self.metrics.disks();
        let refusals = std::mem::replace(&mut checks.refusals, OVERLOAD_REFUSALS.get());
        checks.overload_beats = match refusals == checks.refusals {
            true => checks.overload_beats.saturating_sub(1),
            false => OVERLOAD_BEATS,
        };
        let vitals = Vitals {
            is_overloaded: checks.overload_beats > 0,
            confirmed_version: self.meta.enforcement.confirmed(),
            is_full: disks.is_nearly_full,
            // The room is as large as the reserve.
            is_roomy: !disks.is_nearly_full && disks.room_bytes >= disks.free_bytes / 2,
            has_wrong_clock: self.raft.clock_status().is_off,
            ..Vitals::default()
        };
        if self.meta.copy().nodes.len() < 2 {
            return vitals;
        }
        let others = self.network.vitals();
        checks.state.beat();
        if let Some(sync) = checks.log.beat() {
            let up = others.values().filter(|other| !other.is_down);
            checks.slowness.note(sync, up.map(|other| Duration::from_micros(other.sync_micros)));
        }
        let count = |beats: u32, goes_on: bool| if goes_on { beats.saturating_add(1) } else { 0 };
        let writes = std::mem::replace(&mut checks.log_writes, self.network.log_writes());
        checks.beats_without_write = count(checks.beats_without_write, writes == checks.log_writes);
        checks.stalled_beats = count(checks.stalled_beats, self.network.stands_still());
        let timeout = Duration::from_millis(self.network.election_timeout_ms()).max(BEAT);
        let log_beats = checks.log.waited_beats().min(checks.beats_without_write);
        let log_hangs =
            BEAT * log_beats >= timeout * LOG_PATIENCE || checks.stalled_beats >= STALLED_BEATS;
        let state_hangs = BEAT * checks.state.waited_beats() >= timeout * STATE_PATIENCE;
        // Disks that fill up together keep taking deletes together, and none falls behind.
        let stands_in = |other: &Vitals| {
            !other.is_down && (was_down || !other.is_hung && (state_hangs || other.is_roomy))
        };
        let still_down = checks.down_beats.saturating_sub(1);
        checks.down_beats = if log_hangs || state_hangs { RECOVERY_BEATS } else { still_down };
        let is_recovering = was_down && checks.down_beats > 0;
        let is_bad = state_hangs || vitals.is_full || is_recovering;
        let are_most_hung = 2 * others.values().filter(|it| it.is_hung).count() > others.len();
        Vitals {
            is_down: log_hangs && !are_most_hung
                || is_bad && self.is_dispensable(&others, stands_in),
            is_hung: log_hangs || state_hangs || is_recovering,
            is_slow: checks.slowness.is_slow(),
            sync_micros: checks.slowness.median().as_micros() as u64,
            ..vitals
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
            && own().flat_map(|shard| shard.membership.halves()).all(|half| {
                2 * half.values().filter(|node| able.contains(node)).count() > half.len()
            })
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

    async fn lead_nothing_while_slow(&self) {
        loop {
            next_beat(BEAT).await;
            if self.network.is_slow(self.info.number) && !self.network.is_down() {
                self.leaderships.hand_over_all(|node| is_fit_to_lead(&self.network, node)).await;
                sleep(HAND_OVER_EVERY).await;
            }
        }
    }
}

pub(super) fn is_fit_to_lead(network: &Network, node: NodeId) -> bool {
    !network.is_slow(node) && !network.is_flapping(node)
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
    match (before.is_slow, now.is_slow) {
        (false, true) => tracing::warn!(
            "this node takes {} ms to sync, far longer than the others: it hands over its \
             leaderships",
            now.sync_micros / 1000
        ),
        (true, false) => tracing::info!("this node's disk keeps up with the others again"),
        _ => {}
    }
}
