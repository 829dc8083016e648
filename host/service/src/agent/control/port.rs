//! Performs the controller's calls, for its driver and for the node's own requests.

use std::{collections::BTreeMap, time::Duration};

use futures::future::{BoxFuture, join_all};
use raft_kv_common::failpoint;
use raft_kv_controller::{
    ANSWER_WITHIN, Answer, Call, ChangeOutcome, ControlError, Survey, trial_in,
};
use raft_kv_engine::ShardChange;
use raft_kv_interface::Finding;
use raft_kv_proto::v1::{NodeReport, Order, OrderResponse, SwitchTrial};
use raft_kv_storage::{ShardDescriptor, node_number};
use raft_kv_topology::meta::MetaState;
use raft_lite::GroupId;
use tokio::time::timeout;

use super::NodeAgent;
use crate::{CallOptions, ServiceError, agent::replicas::begin_generation};

impl NodeAgent {
    pub(in crate::agent) fn perform(
        &self,
        call: Call,
    ) -> BoxFuture<'_, Result<Answer, ControlError>> {
        // Boxed, because the future is large.
        Box::pin(perform_kind(self, call))
    }

    /// The reports of all nodes that can be reached.
    pub(crate) async fn reports(&self) -> BTreeMap<String, NodeReport> {
        reports_within(self, ANSWER_WITHIN).await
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
}

async fn perform_kind(agent: &NodeAgent, call: Call) -> Result<Answer, ControlError> {
    Ok(match call {
        Call::TellMeta(change) => {
            agent.meta_client.tell_meta(change).await.map_err(for_controller)?;
            Answer::Done
        }
        Call::Note(note) => {
            Box::pin(agent.meta_client.propose_to_meta(note.into_bytes()))
                .await
                .map_err(for_controller)?;
            Answer::Done
        }
        Call::Enroll(mut shard) => {
            begin_generation(agent, &mut shard).map_err(ControlError::Unavailable)?;
            agent.perform(Call::observe(&shard)).await?
        }
        Call::Order { node, kind } => {
            let response = agent.order(node, Order { kind: Some(kind) }).await;
            Answer::Response(Box::new(response.map_err(ControlError::Unavailable)?))
        }
        Call::OrderLeader { group, kind, within } => {
            let response = agent.order_leader(group, Order { kind: Some(kind) }, within).await;
            Answer::Response(Box::new(response.map_err(ControlError::Unavailable)?))
        }
        Call::Look { group, within } => {
            let look = agent.look(group, within).await;
            Answer::Look(Box::new(look.map_err(ControlError::Unavailable)?))
        }
        Call::Change { group, epoch, change, within } => {
            let outcome = agent.change_shard(group, epoch, &change, within).await;
            Answer::Changed(outcome.map_err(ControlError::Unavailable)?)
        }
        Call::MoveTimeOn(group) => {
            let route = agent.routing.route_of(group).map_err(ControlError::Unavailable)?;
            let moved = agent.proposals.move_time_on(&route, CallOptions::default()).await;
            moved.map_err(for_controller)?;
            Answer::Done
        }
        Call::DeletePlugin { name, version } => {
            let change =
                agent.check_plugin_deletion(&name, &version).await.map_err(for_controller)?;
            agent.meta_client.tell_meta(change).await.map_err(for_controller)?;
            Answer::Done
        }
        Call::Failpoint(name) => {
            failpoint::hit(name).await;
            Answer::Done
        }
    })
}

/// The responses to concurrent orders, or the reason for one that fails or takes longer.
pub(in crate::agent) async fn order_all(
    agent: &NodeAgent,
    calls: Vec<Call>,
    within: Duration,
) -> Vec<Result<OrderResponse, String>> {
    let mut asked = Vec::new();
    for call in calls {
        asked.push(timeout(within, agent.perform(call)));
    }
    let answers = join_all(asked).await;
    let responses = answers.into_iter().map(|answer| match answer {
        Ok(answer) => answer.and_then(Answer::into_response).map_err(|error| error.cause()),
        Err(_) => Err("no answer in time".to_owned()),
    });
    responses.collect()
}

/// The reports of the nodes that answer within this time.
pub(crate) async fn reports_within(
    agent: &NodeAgent,
    within: Duration,
) -> BTreeMap<String, NodeReport> {
    let mut nodes: Vec<String> = agent.meta.copy().nodes.keys().cloned().collect();
    nodes.retain(|node| agent.routing.is_reachable(node));
    let calls = nodes.iter().map(|node| Call::report(node_number(node))).collect();
    let responses = order_all(agent, calls, within).await;
    let answered = nodes.into_iter().zip(responses);
    answered.filter_map(|(node, response)| Some((node, response.ok()?.report?))).collect()
}

/// The state of each replica of a shard; `None` if there is no such shard.
pub(crate) async fn survey(agent: &NodeAgent, copy: &MetaState, group: GroupId) -> Option<Survey> {
    let shard = copy.shards.get(&group)?;
    let responses = order_all(agent, Survey::calls(shard), ANSWER_WITHIN).await;
    Some(Survey::of(copy, shard, responses.into_iter().map(Result::ok)))
}

/// Changes a shard at its current epoch; `None` if its leader does not answer.
pub(in crate::agent) async fn change_now(
    agent: &NodeAgent,
    group: GroupId,
    change: ShardChange,
) -> Option<ChangeOutcome> {
    let look = agent.perform(Call::look(group)).await.ok()?.into_look().ok()?;
    agent.perform(Call::change(&look.record, change)).await.ok()?.into_outcome().ok()
}

/// Keeps the text, which users see as an operation's message.
fn for_controller(error: ServiceError) -> ControlError {
    match error {
        ServiceError::Conflict { message } => ControlError::Conflict(message),
        error => ControlError::Other(error.to_string()),
    }
}
