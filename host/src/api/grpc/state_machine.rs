//! `raftkv.v1.StateMachine`, except for its pipeline and its watch.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::Empty;
use raft_kv_proto::{
    message,
    v1::{self, state_machine_server::StateMachine},
};
use raft_kv_service::{LeaderRoute, RequestRouter, Routing, SlotRange, WaitFront, WriteOptions};
use tonic::{Request, Response, Status, Streaming};

use super::{
    call_of,
    kv::{consistency, once},
    status::{node_unavailable, status_of},
    watch::interval,
};

pub(super) struct StateMachineApi {
    pub(super) router: Arc<RequestRouter>,
    pub(super) routing: Arc<Routing>,
    pub(super) waits: Arc<WaitFront>,
}

#[raft_kv_macros::grpc_service]
impl StateMachine for StateMachineApi {
    async fn apply(
        &self,
        request: Request<v1::ApplyRequest>,
    ) -> Result<Response<v1::ApplyResponse>, Status> {
        let call = call_of(&request);
        let v1::ApplyRequest { key, command, once: sent, .. } = request.into_inner();
        let write = WriteOptions { call, once: once(sent) };
        let response = self.router.apply(&key, command, write).await.map_err(status_of)?;
        Ok(Response::new(message!(v1::ApplyResponse { response })))
    }

    async fn query(
        &self,
        request: Request<v1::QueryRequest>,
    ) -> Result<Response<v1::QueryResponse>, Status> {
        let call = call_of(&request);
        let v1::QueryRequest { key, request, consistency: freshness, .. } = request.into_inner();
        let freshness = consistency(freshness).map_err(status_of)?;
        let response = self.router.query(&key, request, freshness, call).await;
        Ok(Response::new(message!(v1::QueryResponse { response: response.map_err(status_of)? })))
    }

    async fn wait(
        &self,
        request: Request<v1::WaitRequest>,
    ) -> Result<Response<v1::WaitResponse>, Status> {
        let call = call_of(&request);
        let awaited = request.metadata().get("raftkv-await");
        let awaited = awaited.map(|value| Bytes::copy_from_slice(value.as_encoded_bytes()));
        let v1::WaitRequest { key, request, after_index, wait_ms, .. } = request.into_inner();
        // The fields share the buffer of their message, which unknown fields can make far longer.
        let [key, request] = [key, request].map(|field| Bytes::copy_from_slice(&field));
        let answer =
            self.waits.wait_for(&key, request, awaited, after_index, interval(wait_ms), call).await;
        let (response, index) = answer.map_err(status_of)?;
        Ok(Response::new(message!(v1::WaitResponse { response, index })))
    }

    type WatchStream = Empty<Result<v1::WatchTopicResponse, Status>>;

    async fn watch(
        &self,
        _request: Request<v1::WatchTopicRequest>,
    ) -> Result<Response<Empty<Result<v1::WatchTopicResponse, Status>>>, Status> {
        unreachable!("the router gives this method to `watch::serve`")
    }

    type PipelineStream = Empty<Result<v1::PipelineResponse, Status>>;

    async fn pipeline(
        &self,
        _request: Request<Streaming<v1::PipelineRequest>>,
    ) -> Result<Response<Empty<Result<v1::PipelineResponse, Status>>>, Status> {
        unreachable!("the router gives this method to `pipeline::serve`")
    }

    async fn routing(
        &self,
        request: Request<v1::RoutingRequest>,
    ) -> Result<Response<v1::RoutingResponse>, Status> {
        if self.routing.stands_still() {
            // Clients ask for this to see whether a node that is slow is worth waiting for.
            return Err(node_unavailable("the node stands still".to_owned()));
        }
        let cluster_id = self.routing.cluster_id();
        let (version, space, leaders) =
            self.routing.leaders(call_of(&request).keyspace).map_err(status_of)?;
        Ok(Response::new(message!(v1::RoutingResponse {
            cluster_id: cluster_id.to_owned(),
            version,
            keyspace: space.name.to_string(),
            keyspace_id: space.keyspace.id.0,
            slots: space.keyspace.slots,
            shards: leaders.into_iter().map(shard_route).collect(),
            unix_ms: self.routing.agreed_unix_ms().unwrap_or_default(),
            nodes: self.routing.node_addresses(),
            feature_level: self.routing.feature_level(),
        })))
    }
}

fn shard_route(route: LeaderRoute) -> v1::ShardRoute {
    let range =
        |range: SlotRange| message!(v1::SlotRange { start: range.start.0, end: range.end.0 });
    let (leader, address) = route.leader.unwrap_or_default();
    let slots = route.slots.into_iter().map(range).collect();
    let session_ahead_ms = route.session_ahead_ms;
    message!(v1::ShardRoute { name: route.shard, slots, leader, address, session_ahead_ms })
}
