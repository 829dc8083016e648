//! gRPC's standard services, health and reflection. They are served before bootstrap too.

use std::{
    convert::Infallible,
    sync::{Arc, LazyLock},
};

use axum::{
    Router,
    extract::{Request, State},
    middleware::{self, Next},
    response::{IntoResponse, Response},
};
use futures::{
    StreamExt, TryStreamExt,
    future::{BoxFuture, Shared},
    stream,
};
use raft_kv_proto::v1;
use tonic::{Status, server::NamedService, service::Routes};
use tonic_health::pb::{
    HealthCheckResponse,
    health_check_response::ServingStatus,
    health_server::{Health, HealthServer},
};
use tower::{Service, ServiceExt, service_fn};

use super::{
    HEALTH_WATCH, framing,
    status::{name_oversized, node_unavailable, oversized_message},
};

/// Bytes of a request for health or reflection, which holds only a name.
const NAME_BYTES: usize = 16 << 10;

/// Resolves when a router takes no more calls: the node stops, or its bootstrap is over.
pub(in crate::api) type Closing = Shared<BoxFuture<'static, ()>>;

/// Adds the services. Routes that are added later do not pass their middleware.
pub(super) fn add_to(
    routes: Routes,
    health: HealthServer<impl Health>,
    closing: Closing,
) -> Routes {
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(v1::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    let valid = "the compiled descriptors are valid";
    let router =
        routes.add_service(health.max_decoding_message_size(NAME_BYTES)).into_axum_router();
    let router = add_on_demand(router, move || {
        reflection().build_v1().expect(valid).max_decoding_message_size(NAME_BYTES)
    });
    // Python's client and older tools know this version only.
    let router = add_on_demand(router, move || {
        reflection().build_v1alpha().expect(valid).max_decoding_message_size(NAME_BYTES)
    });
    Routes::from(router.route_layer(middleware::from_fn_with_state(closing, serve)))
}

/// Builds a service at its first call. Decoding the descriptors would take a fifth of a node's start.
fn add_on_demand<S>(router: Router, build: impl FnOnce() -> S + Send + 'static) -> Router
where
    S: Service<Request, Error = Infallible, Response: IntoResponse, Future: Send + 'static>,
    S: NamedService + Clone + Send + Sync + 'static,
{
    let service = Arc::new(LazyLock::new(build));
    let call = move |request: Request| S::clone(&service).oneshot(request);
    router.route_service(&format!("/{}/{{*rest}}", S::NAME), service_fn(call))
}

async fn serve(State(closing): State<Closing>, request: Request, next: Next) -> Response {
    let is_watch = request.uri().path() == HEALTH_WATCH;
    let mut response = next.run(request).await;
    name_oversized(response.headers_mut(), || oversized_message(NAME_BYTES));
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
