//! The reply that belongs to each order. On the wire all replies share one message.

use prost::bytes::Bytes;

use crate::peer::{
    ActivityOrder, BacklogOrder, CatchUpOrder, ChangeOrder, CommandOutcome, CutOrder, CutReport,
    FenceOrder, FlushOrder, FoundOrder, HistoryOrder, LevelOrder, LevelReport, ListOrder,
    LocksOrder, LookOrder, MetaVersionOrder, MoveAnswer, MoveOrder, NodeReport, Order,
    OrderResponse, OutboxOrder, PastOrder, PastReport, PluginLogOrder, QueryAnswer, QueryOrder,
    RecallOrder, RecordsOrder, ReplicaReport, ReportOrder, RoomOrder, SlotIndexes, SwitchTrial,
    TransferOrder, TrySwitchOrder, WaitOrder, ZoneTable, order::Kind,
};

/// An order from one node to another, and the type of its reply.
pub trait Call {
    /// The node's answer after executing the order.
    type Reply;

    /// The order as it is sent.
    fn into_order(self) -> Order;

    /// The reply as it is sent.
    fn respond(reply: Self::Reply) -> OrderResponse;

    /// The reply in a response without an error; `None` if it is missing.
    fn reply_in(response: OrderResponse) -> Option<Self::Reply>;
}

/// Implements [`Call`] for an order without a reply, with one that is a whole field of the response,
/// or with one in an optional field that is `required`.
macro_rules! call {
    ($order:ident, $kind:ident) => {
        impl Call for $order {
            type Reply = ();

            fn into_order(self) -> Order {
                Order { kind: Some(Kind::$kind(self)) }
            }

            fn respond((): ()) -> OrderResponse {
                OrderResponse::default()
            }

            fn reply_in(_: OrderResponse) -> Option<()> {
                Some(())
            }
        }
    };
    ($order:ident, $kind:ident, required $field:ident: $reply:ty) => {
        impl Call for $order {
            type Reply = $reply;

            fn into_order(self) -> Order {
                Order { kind: Some(Kind::$kind(self)) }
            }

            fn respond(reply: $reply) -> OrderResponse {
                OrderResponse { $field: Some(reply), ..OrderResponse::default() }
            }

            fn reply_in(response: OrderResponse) -> Option<$reply> {
                response.$field
            }
        }
    };
    ($order:ident, $kind:ident, $field:ident: $reply:ty) => {
        impl Call for $order {
            type Reply = $reply;

            fn into_order(self) -> Order {
                Order { kind: Some(Kind::$kind(self)) }
            }

            fn respond(reply: $reply) -> OrderResponse {
                OrderResponse { $field: reply, ..OrderResponse::default() }
            }

            fn reply_in(response: OrderResponse) -> Option<$reply> {
                Some(response.$field)
            }
        }
    };
}

call!(ReportOrder, Report, required report: NodeReport);
call!(ChangeOrder, Change, required outcome: CommandOutcome);
call!(MoveOrder, Move, required r#move: MoveAnswer);
call!(TrySwitchOrder, TrySwitch, required trial: SwitchTrial);
call!(QueryOrder, Query, answers: Vec<QueryAnswer>);
call!(RecallOrder, Recall, answers: Vec<QueryAnswer>);
call!(RoomOrder, Room, answers: Vec<QueryAnswer>);
call!(LookOrder, Look, replica: Option<ReplicaReport>);
call!(ZoneTable, Zones, required zones: ZoneTable);
call!(FoundOrder, Found);
call!(FlushOrder, Flush);
call!(TransferOrder, Transfer);
call!(CatchUpOrder, CatchUp);
call!(FenceOrder, Fence);
call!(LevelOrder, Level, required level: LevelReport);
call!(CutOrder, Cut, required cut: CutReport);
call!(PastOrder, Past, required past: PastReport);
call!(MetaVersionOrder, MetaVersion, required meta_version: u64);
call!(WaitOrder, Wait, required slot: SlotIndexes);
call!(ActivityOrder, Activity, view: Bytes);
call!(HistoryOrder, History, view: Bytes);
call!(PluginLogOrder, PluginLog, view: Bytes);
call!(RecordsOrder, Records, view: Bytes);
call!(OutboxOrder, Outbox, view: Bytes);
call!(ListOrder, List, view: Bytes);
call!(LocksOrder, Locks, view: Bytes);
call!(BacklogOrder, Backlog, view: Bytes);
