//! This node's steps of a consistent cut. `admin/cut.rs` orders them, and says why they suffice.

mod pauses;
mod pins;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_common::failpoint;
use raft_kv_engine::ShardReader;
use raft_kv_peer::{Call, reply_to};
use raft_kv_proto::v1::{CutOrder, CutReport, CutShard, cut_order::Step};
use raft_lite::{GroupId, NodeId, RequestError};
use tokio::{task, time::timeout};

use super::NodeAgent;
use crate::{CallOptions, Consistency, KeyspaceId, ShardRoute};

pub(crate) use pauses::LONGEST_PAUSE;

/// A shard that takes longer is left out of a report.
const SHARD_WITHIN: Duration = Duration::from_secs(2);
const REPORT_WITHIN: Duration = Duration::from_secs(3);
/// Writes do not wait for a follower that is more entries behind.
const MOST_BEHIND: u64 = 1024;

/// The cuts that this node takes part in. They are kept in memory only.
#[derive(Default)]
pub(super) struct Cuts {
    pauses: Arc<pauses::Pauses>,
    pins: Arc<pins::Pins>,
}

/// A cut, as far as its bounds are concerned.
struct Claim {
    cut: u64,
    keyspaces: BTreeSet<u64>,
    is_tenant: bool,
}

impl NodeAgent {
    /// Has a node take a step, which may be this one.
    pub(crate) async fn order_cut(
        &self,
        node: NodeId,
        order: CutOrder,
    ) -> (NodeId, Result<CutReport, RequestError>) {
        let report = match timeout(REPORT_WITHIN, self.order(node, order.into_order())).await {
            Ok(response) => response.and_then(reply_to::<CutOrder>),
            Err(_) => Err(RequestError::Unavailable("no answer in time".to_owned())),
        };
        (node, report)
    }

    /// The shard that had a slot of a keyspace at a cut, if this node has pinned it, and the pin's lease.
    pub(crate) fn pinned(
        &self,
        cut: u64,
        keyspace: KeyspaceId,
        slot: u32,
    ) -> Option<(ShardReader, Weak<()>)> {
        self.cuts.pins.find(cut, keyspace, slot)
    }

    /// Gives the coordinator's replicas more time than the others to reach a cut, because its client may reach
    /// no other node. It leaves half of the longest pause to the later steps.
    pub(crate) async fn catch_up_with_cut(&self, order: &CutOrder) {
        let within = self.cuts.pauses.left(order.cut).saturating_sub(max_pause_of(order) / 2);
        catch_up(self, self.routing.table().shards(), &order.shards, within).await;
    }

    pub(super) async fn cut_here(&self, order: CutOrder) -> CutReport {
        let (Cuts { pauses, pins }, cut) = (&self.cuts, order.cut);
        let keyspaces = order.keyspaces.iter().copied().collect();
        let claim = Claim { cut, keyspaces, is_tenant: order.is_tenant };
        let max_pause = max_pause_of(&order);
        let mut routes = self.routing.table().shards().to_vec();
        routes.retain(|route| claim.keyspaces.contains(&route.keyspace.0));
        let mut report = CutReport::default();
        match order.step() {
            Step::Prepare => {
                report.pin_refusal = pins.check(&claim, &self.metrics).err().unwrap_or_default();
                report.shards = led_shards(self, &routes, Step::Prepare).await;
            }
            Step::Drain if !pauses.has_budget(&claim) => {}
            Step::Drain => {
                let groups = routes.iter().map(|route| route.group).collect();
                let drained = self.gate.drain_locks(cut, groups, max_pause).await;
                report.locked_group = drained.err().map(|group| group.0);
            }
            Step::Pause => {
                // Followers hold too, in case they are elected.
                let groups = routes.iter().map(|route| route.group).collect();
                let paused = pauses.begin(claim, max_pause, || self.raft.hold_proposals(groups));
                report.pause_refusal = paused.err().unwrap_or_default();
                report.shards = led_shards(self, &routes, Step::Pause).await;
            }
            Step::Pin => {
                failpoint::hit("cut-pin").await;
                let readers = read_at(self, &routes, &order.shards, max_pause / 4).await;
                let shards = readers.iter().map(position_of).collect();
                match pins.add(claim, readers, &self.metrics) {
                    Ok(()) => report.shards = shards,
                    Err(refusal) => report.pin_refusal = refusal,
                }
            }
            Step::Confirm => {
                report.shards = led_shards(self, &routes, Step::Confirm).await;
                self.gate.end_drain(cut);
                report.paused_micros = pauses.end(cut).as_micros() as u64;
            }
            Step::Renew => pins.renew(cut),
            Step::Release => {
                self.gate.end_drain(cut);
                report.paused_micros = pauses.end(cut).as_micros() as u64;
                pins.release(cut);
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
}

fn max_pause_of(order: &CutOrder) -> Duration {
    Duration::from_millis(order.max_pause_ms.into()).min(LONGEST_PAUSE)
}

/// The positions of the shards that this node leads, each by a linearizable read. Frozen ones are left out,
/// and none with a lock is confirmed.
async fn led_shards(agent: &NodeAgent, routes: &[Arc<ShardRoute>], step: Step) -> Vec<CutShard> {
    let deadline = Some(Instant::now() + SHARD_WITHIN);
    let options = CallOptions { deadline, direct: true, ..CallOptions::default() };
    let reads = FuturesUnordered::new();
    for route in routes
        .iter()
        .filter(|route| agent.raft.leads_settled(route.group) && agent.routing.leads(route.group))
    {
        reads.push(async move {
            if step == Step::Pause {
                agent.reads.drain_log(route, options).await.ok()?;
            }
            let reader =
                agent.reads.reader(route, Consistency::Linearizable, options).await.ok()?;
            let slots = reader.shard().slots.iter().flat_map(|range| range.slots());
            let is_whole = step != Step::Confirm || reader.lock_times(slots).ok()?.is_empty();
            is_whole.then(|| position_of(&reader))
        });
    }
    reads.collect::<Vec<_>>().await.into_iter().flatten().collect()
}

/// Pinned readers of the healthy replicas that reach exactly these positions in time.
async fn read_at(
    agent: &NodeAgent,
    routes: &[Arc<ShardRoute>],
    wanted: &[CutShard],
    within: Duration,
) -> Vec<ShardReader> {
    let (groups, wanted) = (catch_up(agent, routes, wanted, within).await, by_group(wanted));
    let mut readers = task::block_in_place(|| agent.machine.pinned_readers(&groups));
    readers.retain(|reader| *wanted[&reader.shard().group] == position_of(reader));
    readers
}

fn by_group(shards: &[CutShard]) -> BTreeMap<GroupId, &CutShard> {
    shards.iter().map(|shard| (GroupId(shard.group), shard)).collect()
}

/// Gives the healthy replicas time to reach these positions, and returns their groups.
async fn catch_up(
    agent: &NodeAgent,
    routes: &[Arc<ShardRoute>],
    wanted: &[CutShard],
    within: Duration,
) -> Vec<GroupId> {
    let wanted = by_group(wanted);
    let options = CallOptions { deadline: Some(Instant::now() + within), ..CallOptions::default() };
    let (mut groups, barriers) = (Vec::new(), FuturesUnordered::new());
    for route in routes {
        if let (Some(shard), Some(status)) =
            (wanted.get(&route.group), agent.raft.status(route.group))
            && status.halted.is_none()
            && status.suspended.is_none()
        {
            groups.push(route.group);
            if (1..=MOST_BEHIND).contains(&shard.applied_index.saturating_sub(status.applied.0)) {
                // Without a read, a follower hears of the last commit only with the next heartbeat.
                barriers.push(agent.reads.read_barrier(route, options));
            }
        }
    }
    barriers.count().await;
    groups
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
