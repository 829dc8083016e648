//! Hands each order that this node gets to the part that carries it out.

use std::sync::Arc;

use futures::future::BoxFuture;
use raft_kv_peer::{Call, outcome_to_wire};
use raft_kv_proto::v1::{
    ActivityOrder, BacklogOrder, CatchUpOrder, ChangeOrder, CutOrder, FenceOrder, FlushOrder,
    FoundOrder, HistoryOrder, LevelOrder, ListOrder, LocksOrder, LookOrder, MetaVersionOrder,
    MoveAnswer, MoveOrder, Order, OrderResponse, OutboxOrder, PastOrder, PluginLogOrder,
    QueryOrder, RecallOrder, RecordsOrder, ReportOrder, RoomOrder, TransferOrder, WaitOrder,
    ZoneTable, order::Kind,
};
use raft_lite::{GroupId, RequestError};
use tokio::task;

use super::{
    Backlogs, Cuts, Founder, History, Inspector, Leaderships, Locks, OutboxSearch, Recorder,
    Replicas, Trials, ZoneKeeper, members::level_here, replicas::catch_up_here,
};
use crate::{ObjectFront, part::part};

part! {
    /// The receiver of orders.
    pub struct Dispatcher {
        uses network, machine, meta, routing, reads, writes, meta_client;
        takes
            replicas: Arc<Replicas>,
            founder: Arc<Founder>,
            leaderships: Arc<Leaderships>,
            trials: Arc<Trials>,
            zones: Arc<ZoneKeeper>,
            cuts: Arc<Cuts>,
            inspector: Arc<Inspector>,
            recorder: Arc<Recorder>,
            history: Arc<History>,
            locks: Arc<Locks>,
            search: Arc<OutboxSearch>,
            backlogs: Arc<Backlogs>,
            objects: Arc<ObjectFront>;
    }
}

impl Dispatcher {
    /// Executes an order from any node, including this one.
    pub fn carry_out(&self, order: Order) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        // Boxed, because this large future is embedded in many others.
        Box::pin(self.carry_out_kind(order))
    }

    async fn carry_out_kind(&self, order: Order) -> Result<OrderResponse, RequestError> {
        let nothing = || RequestError::Refused("it is an order this version does not know".into());
        match order.kind.ok_or_else(nothing)? {
            Kind::Report(order) => self.replicas.report(order).await.map(ReportOrder::respond),
            Kind::Change(order) => self
                .replicas
                .change_here(order)
                .await
                .map(outcome_to_wire)
                .map(ChangeOrder::respond),
            Kind::Zones(table) => self.zones.merge_zones(table).await.map(ZoneTable::respond),
            Kind::Move(order) => {
                let route = self.routing.route_of(GroupId(order.group))?;
                let moved = self.leaderships.move_step(&route, &order).await?;
                Ok(MoveOrder::respond(MoveAnswer { done: moved.done, message: moved.message }))
            }
            Kind::Found(order) => self.founder.found_here(order).await.map(FoundOrder::respond),
            Kind::Query(order) => self.reads.answer_queries(order).await.map(QueryOrder::respond),
            Kind::List(order) => self.objects.list_here(order).await.map(ListOrder::respond),
            Kind::Recall(order) => self.reads.answer_recall(order).await.map(RecallOrder::respond),
            Kind::Room(order) => self.writes.answer_room(order).await.map(RoomOrder::respond),
            Kind::Cut(order) => Ok(CutOrder::respond(self.cuts.cut_here(order).await)),
            Kind::Past(order) => {
                Arc::clone(&self.cuts).past_here(order).await.map(PastOrder::respond)
            }
            Kind::Wait(order) => self.reads.wait_here(order).await.map(WaitOrder::respond),
            Kind::Flush(_) => self.replicas.flush_here().await.map(FlushOrder::respond),
            Kind::Transfer(TransferOrder { group, to }) => {
                let route = self.routing.route_of(GroupId(group))?;
                self.leaderships
                    .transfer_here(&route, &to)
                    .await
                    .map(drop)
                    .map(TransferOrder::respond)
            }
            Kind::Look(LookOrder { group, anywhere: false }) => {
                self.replicas.look_here(GroupId(group)).await.map(Some).map(LookOrder::respond)
            }
            Kind::Look(LookOrder { group, anywhere: true }) => {
                Ok(LookOrder::respond(self.replicas.look_anywhere(GroupId(group))))
            }
            Kind::TrySwitch(order) => self.trials.revive_and_try(order).await,
            Kind::Level(order) => {
                level_here(&self.meta, &self.network, order).await.map(LevelOrder::respond)
            }
            Kind::MetaVersion(_) => {
                self.meta_client.version_here().await.map(MetaVersionOrder::respond)
            }
            Kind::CatchUp(order) => {
                catch_up_here(&self.routing, &self.machine, order).await.map(CatchUpOrder::respond)
            }
            Kind::Activity(_) => Ok(ActivityOrder::respond(self.inspector.activity_here())),
            Kind::History(_) => Ok(HistoryOrder::respond(self.history.history_here())),
            Kind::PluginLog(order) => Ok(PluginLogOrder::respond(self.inspector.log_here(&order))),
            Kind::Records(order) => {
                self.recorder.records_here(order).await.map(RecordsOrder::respond)
            }
            Kind::Outbox(order) => {
                self.search.search_outbox_here(order).await.map(OutboxOrder::respond)
            }
            Kind::Backlog(_) => {
                Ok(BacklogOrder::respond(task::block_in_place(|| self.backlogs.backlog_here())))
            }
            Kind::Locks(order) => Ok(LocksOrder::respond(self.locks.locks_here(&order))),
            Kind::Fence(order) => self.replicas.fence_here(order).await.map(FenceOrder::respond),
        }
    }
}
