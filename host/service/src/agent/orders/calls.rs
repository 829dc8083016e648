//! Performs the controller's calls, for its driver and for the node's own requests, and asks many
//! nodes at once.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use prost::Message;
use raft_kv_common::failpoint;
use raft_kv_controller::{
    ANSWER_WITHIN, Answer, Call, ChangeOutcome, ControlError, Survey, trial_in,
};
use raft_kv_engine::ShardChange;
use raft_kv_interface::Finding;
use raft_kv_proto::v1::{
    HistoryOrder, NodeReport, Order, OrderResponse, ReportOrder, SwitchTrial, order::Kind,
};
use raft_kv_storage::{ShardDescriptor, node_number};
use raft_kv_topology::meta::MetaState;
use raft_lite::GroupId;
use tokio::time::timeout;

use super::Orders;
use crate::{
    CallOptions, KeyspaceId, NodeHistory, ServiceError,
    agent::{check_plugin_deletion, replicas::begin_generation},
};

impl Orders {
    pub(in crate::agent) fn perform(
        &self,
        call: Call,
    ) -> BoxFuture<'_, Result<Answer, ControlError>> {
        // Boxed, because the future is large.
        Box::pin(self.perform_kind(call))
    }

    /// The reports of all nodes that can be reached.
    pub(crate) async fn reports(&self) -> BTreeMap<String, NodeReport> {
        self.reports_within(ANSWER_WITHIN).await
    }

    /// The same with the replicas of only one keyspace, if one is given. A node of 0.3.0 lists all.
    pub(crate) async fn reports_of(
        &self,
        keyspace: Option<KeyspaceId>,
    ) -> BTreeMap<String, NodeReport> {
        let order = ReportOrder { keyspace: keyspace.map(|id| id.0), ..ReportOrder::default() };
        self.order_reports(order, ANSWER_WITHIN).await
    }

    /// Performs a [`Call::try_switch`] of this shard.
    pub(crate) async fn try_switch(
        &self,
        shard: &ShardDescriptor,
        trial: Call,
    ) -> Result<(SwitchTrial, Vec<Finding>), ServiceError> {
        let tried = self.perform(trial).await;
        match tried.and_then(Answer::into_response) {
            Ok(response) => Ok(trial_in(response)),
            Err(error) => Err(ServiceError::ShardUnavailable {
                shard: shard.name.clone(),
                reason: error.cause(),
            }),
        }
    }

    async fn perform_kind(&self, call: Call) -> Result<Answer, ControlError> {
        Ok(match call {
            Call::TellMeta(change) => {
                self.meta_client.tell_meta(change).await.map_err(for_controller)?;
                Answer::Done
            }
            Call::Note(note) => {
                Box::pin(self.meta_client.propose_to_meta(note.into_bytes()))
                    .await
                    .map_err(for_controller)?;
                Answer::Done
            }
            Call::Enroll(mut shard) => {
                begin_generation(&self.meta, &self.routing, &mut shard)
                    .map_err(ControlError::Unavailable)?;
                self.perform(Call::observe(&shard)).await?
            }
            Call::Order { node, kind } => {
                let response = self.order(node, Order { kind: Some(kind) }).await;
                Answer::Response(Box::new(response.map_err(ControlError::Unavailable)?))
            }
            Call::OrderLeader { group, kind, within } => {
                let response = self.order_leader(group, Order { kind: Some(kind) }, within).await;
                Answer::Response(Box::new(response.map_err(ControlError::Unavailable)?))
            }
            Call::Look { group, within } => {
                let look = self.look(group, within).await;
                Answer::Look(Box::new(look.map_err(ControlError::Unavailable)?))
            }
            Call::Change { group, epoch, change, within } => {
                let outcome = self.change_shard(group, epoch, &change, within).await;
                Answer::Changed(outcome.map_err(ControlError::Unavailable)?)
            }
            Call::MoveTimeOn(group) => {
                let route = self.routing.route_of(group).map_err(ControlError::Unavailable)?;
                let moved = self.proposals.move_time_on(&route, CallOptions::default()).await;
                moved.map_err(for_controller)?;
                Answer::Done
            }
            Call::DeletePlugin { name, version } => {
                let change = check_plugin_deletion(self, &self.meta, &name, &version)
                    .await
                    .map_err(for_controller)?;
                self.meta_client.tell_meta(change).await.map_err(for_controller)?;
                Answer::Done
            }
            Call::Failpoint(name) => {
                failpoint::hit(name).await;
                Answer::Done
            }
        })
    }

    /// The responses to concurrent orders, or the reason for one that fails or takes longer.
    async fn order_all(
        &self,
        calls: Vec<Call>,
        within: Duration,
    ) -> Vec<Result<OrderResponse, String>> {
        let mut asked = Vec::new();
        for call in calls {
            asked.push(timeout(within, self.perform(call)));
        }
        let answers = join_all(asked).await;
        let responses = answers.into_iter().map(|answer| match answer {
            Ok(answer) => answer.and_then(Answer::into_response).map_err(|error| error.cause()),
            Err(_) => Err("no answer in time".to_owned()),
        });
        responses.collect()
    }

    /// The reports of the nodes that answer within this time.
    pub(crate) async fn reports_within(&self, within: Duration) -> BTreeMap<String, NodeReport> {
        self.order_reports(ReportOrder::default(), within).await
    }

    /// The same for any order.
    pub(crate) async fn order_reports(
        &self,
        order: ReportOrder,
        within: Duration,
    ) -> BTreeMap<String, NodeReport> {
        let mut nodes: Vec<String> = self.meta.copy().nodes.keys().cloned().collect();
        nodes.retain(|node| self.routing.is_reachable(node));
        let call =
            |node: &String| Call::Order { node: node_number(node), kind: Kind::Report(order) };
        let calls = nodes.iter().map(call).collect();
        let responses = self.order_all(calls, within).await;
        let answered = nodes.into_iter().zip(responses);
        answered.filter_map(|(node, response)| Some((node, response.ok()?.report?))).collect()
    }

    /// The state of each replica of a shard; `None` if there is no such shard.
    pub(crate) async fn survey(&self, copy: &MetaState, group: GroupId) -> Option<Survey> {
        let shard = copy.shards.get(&group)?;
        let responses = self.order_all(Survey::calls(shard), ANSWER_WITHIN).await;
        Some(Survey::of(copy, shard, responses.into_iter().map(Result::ok)))
    }

    /// Changes a shard at its current epoch; `None` if its leader does not answer.
    pub(in crate::agent) async fn change_now(
        &self,
        group: GroupId,
        change: ShardChange,
    ) -> Option<ChangeOutcome> {
        let look = self.perform(Call::look(group)).await.ok()?.into_look().ok()?;
        self.perform(Call::change(&look.record, change)).await.ok()?.into_outcome().ok()
    }

    /// The answers by node, and for each other node the reason why it gave none.
    pub(crate) async fn ask_all<View: Message + Default>(
        &self,
        order: impl raft_kv_peer::Call<Reply = Bytes>,
    ) -> (BTreeMap<String, View>, BTreeMap<String, String>) {
        let kind = order.into_order().kind.expect("an order is made from its kind");
        let nodes: Vec<String> = self.meta.copy().nodes.keys().cloned().collect();
        let call = |node: &String| Call::Order { node: node_number(node), kind: kind.clone() };
        let calls = nodes.iter().map(call).collect();
        let responses = self.order_all(calls, ANSWER_WITHIN).await;
        let (mut views, mut missing) = (BTreeMap::new(), BTreeMap::new());
        for (node, response) in nodes.into_iter().zip(responses) {
            let view =
                response.and_then(|one| View::decode(one.view).map_err(|why| why.to_string()));
            match view {
                Ok(view) => drop(views.insert(node, view)),
                Err(reason) => drop(missing.insert(node, reason)),
            }
        }
        (views, missing)
    }

    pub(crate) async fn history_of(&self, node: &str) -> NodeHistory {
        let call = Call::Order { node: node_number(node), kind: Kind::History(HistoryOrder {}) };
        let response = self.order_all(vec![call], ANSWER_WITHIN).await.remove(0);
        response
            .and_then(|one| NodeHistory::decode(one.view).map_err(|why| why.to_string()))
            .unwrap_or_else(|missing| NodeHistory { missing, ..NodeHistory::default() })
    }
}

/// Keeps the text, which users see as an operation's message.
fn for_controller(error: ServiceError) -> ControlError {
    match error {
        ServiceError::Conflict { message } => ControlError::Conflict(message),
        error => ControlError::Other(error.to_string()),
    }
}
