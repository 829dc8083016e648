//! gRPC's standard health service. It is served before bootstrap too, and on etcd's ports.
//!
//! Every known name has the health of the node, since a node serves or forwards any call.

use axum::{
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use futures::{
    StreamExt, TryStreamExt,
    future::{BoxFuture, Shared},
    stream::{self, BoxStream},
};
use raft_kv_common::bounds::Bound;
use raft_kv_interface::generate::protobuf::keyspace_of;
use tonic::{Status, service::Routes};
use tonic_health::{
    pb::{
        HealthCheckRequest, HealthCheckResponse,
        health_check_response::ServingStatus,
        health_server::{Health, HealthServer},
    },
    server::{HealthReporter, HealthService},
};

use super::{
    HEALTH_WATCH, framing,
    reflection::is_own_service,
    status::{name_oversized, node_unavailable, oversized},
};
use crate::ingress::EtcdArrival;

/// Bytes of a request for health or reflection, which holds only a name.
pub(super) const NAME_BYTES: usize = 16 << 10;

/// Resolves when a router takes no more calls: the node stops, or its bootstrap is over.
pub(in crate::api) type Closing = Shared<BoxFuture<'static, ()>>;

type Changes = BoxStream<'static, Result<HealthCheckResponse, Status>>;

/// Answers from the status of the empty name.
struct HealthApi(HealthService);

#[raft_kv_macros::grpc_service]
impl Health for HealthApi {
    async fn check(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        if !is_known(&request) {
            return Err(Status::not_found("this port has no such service: ask for the empty name"));
        }
        self.0.check(tonic::Request::new(HealthCheckRequest::default())).await
    }

    type WatchStream = Changes;

    async fn watch(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Changes>, Status> {
        let changes: Changes = if is_known(&request) {
            let of_node = tonic::Request::new(HealthCheckRequest::default());
            self.0.watch(of_node).await?.into_inner().boxed()
        } else {
            // The protocol keeps such a watch open.
            let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
            stream::iter([Ok::<_, Status>(unknown)]).chain(stream::pending()).boxed()
        };
        Ok(tonic::Response::new(changes))
    }
}

/// A plugin's service is known by the form of its name alone. The call needs no credentials, so its answer
/// must not tell which keyspaces and types exist.
fn is_known(request: &tonic::Request<HealthCheckRequest>) -> bool {
    let name = request.get_ref().service.as_str();
    let arrival = request.extensions().get::<EtcdArrival>();
    let is_main_port = arrival.is_none_or(|arrival| arrival.port_distance.is_none());
    name.is_empty() || (is_main_port && (keyspace_of(name).is_some() || is_own_service(name)))
}

/// Adds the service. Routes that are added later do not pass its middleware.
pub(super) fn add_to(routes: Routes, reporter: HealthReporter, closing: Closing) -> Routes {
    let health = HealthServer::new(HealthApi(HealthService::from_health_reporter(reporter)));
    let router =
        routes.add_service(health.max_decoding_message_size(NAME_BYTES)).into_axum_router();
    Routes::from(router.route_layer(middleware::from_fn_with_state(closing, serve)))
}

async fn serve(State(closing): State<Closing>, request: Request, next: Next) -> Response {
    let is_watch = request.uri().path() == HEALTH_WATCH;
    let mut response = next.run(request).await;
    name_oversized(response.headers_mut(), || oversized(Bound::HealthCalls, NAME_BYTES));
    match is_watch && !response.headers().contains_key("grpc-status") {
        true => end_watch(response, closing),
        false => response,
    }
}

/// Ends a watch of the node's health when its router closes. Left open, it would delay a stop, and
/// after bootstrap it would say `NOT_SERVING` for ever.
fn end_watch(response: Response, closing: Closing) -> Response {
    // Tonic puts whole messages into each frame, so none is cut.
    let changes = response.into_body().into_data_stream().take_until(closing);
    let changes = changes.map_err(|error| Status::from_error(error.into_inner()));
    let (last, _) =
        framing::frame([&HealthCheckResponse { status: ServingStatus::NotServing.into() }]);
    let end = node_unavailable("the node closes this connection: connect again".to_owned());
    framing::response(changes.chain(stream::iter([Ok(last), Err(end)])))
}
