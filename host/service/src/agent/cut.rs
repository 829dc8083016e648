//! This node's steps of a consistent cut. `admin/backup/cut.rs` orders them, and says why they suffice.

mod marks;
mod past;
mod pauses;
mod pins;
mod trails;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_common::failpoint;
use raft_kv_engine::ShardReader;
use raft_kv_proto::v1::{
    CutOrder, CutReport, CutShard,
    cut_order::{Purpose, Step},
};
use raft_lite::GroupId;
use tokio::task;

use crate::{CallOptions, Consistency, KeyspaceId, ShardRoute, part::part};

pub(crate) use marks::ranges_in;
pub(crate) use pauses::LONGEST_PAUSE;
pub(crate) use trails::shard_position;

/// A shard that takes longer is left out of a report.
const SHARD_WITHIN: Duration = Duration::from_secs(2);
/// Writes do not wait for a follower that is more entries behind.
const MOST_BEHIND: u64 = 1024;

/// A cut, as far as its bounds are concerned.
struct Claim {
    cut: u64,
    keyspaces: BTreeSet<u64>,
    is_tenant: bool,
    /// Its pause has no part in the budget, so it neither delays a backup nor is delayed by one.
    is_routine: bool,
}

part! {
    /// The cuts that this node takes part in. They are kept in memory only.
    pub(crate) struct Cuts {
        uses raft, machine, metrics, routing, gate, reads;
        owns pauses: Arc<pauses::Pauses>, pins: Arc<pins::Pins>, notes: marks::Notes,
            trails: trails::Trails;
    }
}

impl Cuts {
    /// The shard that had a slot of a keyspace at a cut, if this node has pinned it, and the pin's lease.
    pub(crate) fn pinned(
        &self,
        cut: u64,
        keyspace: KeyspaceId,
        slot: u32,
    ) -> Option<(ShardReader, Weak<()>)> {
        self.pins.find(cut, keyspace, slot)
    }

    /// The last pause here for a routine mark of a keyspace, whichever node took that.
    pub(crate) fn last_routine_pause(&self, keyspace: KeyspaceId) -> Option<Range<Instant>> {
        self.pauses.last_routine(keyspace.0)
    }

    /// Gives the coordinator's replicas more time than the others to reach a cut, because its client may reach
    /// no other node. It leaves half of the longest pause to the later steps.
    pub(crate) async fn catch_up_with_cut(&self, order: &CutOrder) {
        let within = self.pauses.left(order.cut).saturating_sub(max_pause_of(order) / 2);
        self.catch_up(&self.routes_of(order), &order.shards, within).await;
    }

    pub(crate) async fn cut_here(&self, order: CutOrder) -> CutReport {
        let (Cuts { pauses, pins, .. }, cut) = (self, order.cut);
        let keyspaces = order.keyspaces.iter().copied().collect();
        let is_routine = order.purpose() == Purpose::RoutineMark;
        let claim = Claim { cut, keyspaces, is_tenant: order.is_tenant, is_routine };
        let max_pause = max_pause_of(&order);
        let routes = self.routes_of(&order);
        let mut report = CutReport::default();
        match order.step() {
            Step::Prepare => {
                report.pin_refusal = pins.check(&claim, &self.metrics).err().unwrap_or_default();
                self.place_for(&mut report);
                report.shards = self.led_shards(&routes, Step::Prepare).await;
            }
            Step::Drain if !pauses.has_budget(&claim) => {}
            Step::Drain => {
                let groups = routes.iter().map(|route| route.group).collect();
                let drained = match order.purpose() {
                    Purpose::Backup => self.gate.drain_locks(cut, groups, max_pause).await,
                    Purpose::Mark | Purpose::RoutineMark => {
                        self.gate.drain_locks_within(cut, groups, (max_pause, max_pause)).await
                    }
                };
                report.locked_group = drained.err().map(|group| group.0);
            }
            Step::Pause => {
                // Followers hold too, in case they are elected.
                let groups = routes.iter().map(|route| route.group).collect();
                let paused = pauses.begin(claim, max_pause, || self.raft.hold_proposals(groups));
                report.pause_refusal = paused.err().unwrap_or_default();
                report.shards = self.led_shards(&routes, Step::Pause).await;
            }
            Step::Pin => {
                failpoint::hit("cut-pin").await;
                let readers = self.read_at(&routes, &order.shards, max_pause / 4).await;
                self.note(&order, &readers, &mut report);
                let shards = readers.iter().map(position_of).collect();
                match pins.add(claim, readers, &self.metrics) {
                    Ok(()) => report.shards = shards,
                    Err(refusal) => report.pin_refusal = refusal,
                }
            }
            Step::Note => {
                let readers = self.read_at(&routes, &order.shards, max_pause / 4).await;
                self.note(&order, &readers, &mut report);
            }
            Step::Keep => self.keep(&order, &mut report).await,
            Step::Confirm => {
                report.shards = self.led_shards(&routes, Step::Confirm).await;
                self.gate.end_drain(cut);
                report.paused_micros = pauses.end(cut).as_micros() as u64;
            }
            Step::Renew => pins.renew(cut),
            Step::Release => {
                self.gate.end_drain(cut);
                report.paused_micros = pauses.end(cut).as_micros() as u64;
                pins.release(cut);
                self.notes.forget(cut);
            }
            Step::Find => {
                let found = claim
                    .keyspaces
                    .first()
                    .and_then(|id| pins.find(cut, KeyspaceId(*id), order.slot));
                report.shards.extend(found.map(|(reader, _)| position_of(&reader)));
            }
        }
        report
    }

    /// The shards of an order's keyspaces.
    fn routes_of(&self, order: &CutOrder) -> Vec<Arc<ShardRoute>> {
        let (table, keyspaces) = (self.routing.table(), BTreeSet::from_iter(&order.keyspaces));
        keyspaces.into_iter().flat_map(|id| table.shards_of(KeyspaceId(*id))).cloned().collect()
    }

    /// The positions of the shards that this node leads, each by a linearizable read. Frozen ones are left out,
    /// and none with a lock is confirmed.
    async fn led_shards(&self, routes: &[Arc<ShardRoute>], step: Step) -> Vec<CutShard> {
        let deadline = Some(Instant::now() + SHARD_WITHIN);
        let options = CallOptions { deadline, direct: true, ..CallOptions::default() };
        let reads = FuturesUnordered::new();
        for route in routes
            .iter()
            .filter(|route| self.raft.leads_settled(route.group) && self.routing.leads(route.group))
        {
            reads.push(async move {
                if step == Step::Pause {
                    self.reads.drain_log(route, options).await.ok()?;
                }
                let reader =
                    self.reads.reader(route, Consistency::Linearizable, options).await.ok()?;
                let slots = reader.shard().slots.iter().flat_map(|range| range.slots());
                let is_whole = step != Step::Confirm || reader.lock_times(slots).ok()?.is_empty();
                is_whole.then(|| position_of(&reader))
            });
        }
        reads.collect::<Vec<_>>().await.into_iter().flatten().collect()
    }

    /// Pinned readers of the healthy replicas that reach exactly these positions in time.
    async fn read_at(
        &self,
        routes: &[Arc<ShardRoute>],
        wanted: &[CutShard],
        within: Duration,
    ) -> Vec<ShardReader> {
        let (groups, wanted) = (self.catch_up(routes, wanted, within).await, by_group(wanted));
        let mut readers = task::block_in_place(|| self.machine.pinned_readers(&groups));
        readers.retain(|reader| *wanted[&reader.shard().group] == position_of(reader));
        readers
    }

    /// Gives the healthy replicas time to reach these positions, and returns their groups.
    async fn catch_up(
        &self,
        routes: &[Arc<ShardRoute>],
        wanted: &[CutShard],
        within: Duration,
    ) -> Vec<GroupId> {
        let wanted = by_group(wanted);
        let options =
            CallOptions { deadline: Some(Instant::now() + within), ..CallOptions::default() };
        let (mut groups, barriers) = (Vec::new(), FuturesUnordered::new());
        for route in routes {
            if let (Some(shard), Some(status)) =
                (wanted.get(&route.group), self.raft.status(route.group))
                && status.halted.is_none()
                && status.suspended.is_none()
            {
                groups.push(route.group);
                if (1..=MOST_BEHIND).contains(&shard.applied_index.saturating_sub(status.applied.0))
                {
                    // Without a read, a follower hears of the last commit only with the next heartbeat.
                    barriers.push(self.reads.read_barrier(route, options));
                }
            }
        }
        barriers.count().await;
        groups
    }
}

fn max_pause_of(order: &CutOrder) -> Duration {
    Duration::from_millis(order.max_pause_ms.into()).min(LONGEST_PAUSE)
}

fn by_group(shards: &[CutShard]) -> BTreeMap<GroupId, &CutShard> {
    shards.iter().map(|shard| (GroupId(shard.group), shard)).collect()
}

fn position_of(reader: &ShardReader) -> CutShard {
    let (shard, state) = (reader.shard(), reader.state());
    let slots = shard.keyspace.relative_ranges(&shard.slots);
    CutShard {
        group: shard.group.0,
        applied_index: state.applied.index.0,
        state_hash: state.state_hash,
        keyspace: shard.keyspace.id.0,
        slot_bounds: slots.iter().flat_map(|range| [range.start.0, range.end.0]).collect(),
        plugin: Bytes::copy_from_slice(&shard.plugin),
    }
}
