//! The table of endpoints, and the checks that all of them share.
//!
//! An endpoint accepts exactly the query parameters and conditions that its description names, so
//! the description cannot fall behind.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    handler::Handler,
    response::{IntoResponse, Response},
    routing::{MethodFilter, on},
};
use futures::{FutureExt, future::BoxFuture};
use http::{HeaderName, HeaderValue, Uri, header};
use raft_kv_service::{Caller, with_caller, with_request_id};
use utoipa::openapi::{
    OpenApi, RefOr,
    path::{HttpMethod, Operation, ParameterIn},
};

use super::{
    Fronts, batch,
    error::ApiError,
    extract::{query_pairs, shortened},
    once::SESSIONS_HEADER,
};
use crate::api::idempotency;

const CLUSTER_HEADER: HeaderName = HeaderName::from_static(raft_kv_proto::CLUSTER_METADATA);

type AnyHandler = Arc<dyn Fn(Request, Fronts) -> BoxFuture<'static, Response> + Send + Sync>;

/// Endpoints and their description.
pub(in crate::api) struct Routes {
    pub(super) router: Router<Fronts>,
    pub(super) description: OpenApi,
    /// Methods and paths, as the description writes them.
    pub(super) served: Vec<(HttpMethod, &'static str, Endpoint)>,
}

/// A handler with its checks.
#[derive(Clone)]
pub(in crate::api) struct Endpoint {
    handler: AnyHandler,
    accepted: Arc<Accepted>,
    is_admin: bool,
    is_read: bool,
}

/// The parameters and conditions that one endpoint accepts.
#[derive(Default)]
struct Accepted {
    parameters: Vec<String>,
    /// Whether it writes and cannot honour `If-Match` and `If-None-Match`.
    refuses_conditions: bool,
    /// Whether its query is not the node's to check: the arguments of a method, or a webhook's sender's.
    takes_any_query: bool,
}

impl Routes {
    pub(super) fn new(description: OpenApi) -> Self {
        Routes { router: Router::new(), description, served: Vec::new() }
    }

    /// Adds the description of the endpoints that are added next.
    pub(in crate::api) fn describe<D: utoipa::OpenApi>(mut self) -> Self {
        self.description.merge(D::openapi());
        self
    }

    /// Adds an endpoint. `{key}` stands for the rest of the path, which may be empty.
    pub(in crate::api) fn serve<H, T>(
        self,
        method: HttpMethod,
        path: &'static str,
        handler: H,
    ) -> Self
    where
        H: Handler<T, Fronts>,
        T: 'static,
    {
        let erased = move |request, fronts| handler.clone().call(request, fronts).boxed();
        self.add(method, path, Arc::new(erased))
    }

    pub(super) fn endpoint(&self, method: &HttpMethod, path: &str) -> Endpoint {
        let found = self.served.iter().find(|one| one.0 == *method && one.1 == path);
        found.expect("the endpoint was added").2.clone()
    }

    /// Not generic, or axum's layers would be compiled again for each endpoint.
    fn add(mut self, method: HttpMethod, path: &'static str, handler: AnyHandler) -> Self {
        let filter = match method {
            HttpMethod::Get => MethodFilter::GET,
            HttpMethod::Put => MethodFilter::PUT,
            HttpMethod::Post => MethodFilter::POST,
            HttpMethod::Delete => MethodFilter::DELETE,
            _ => unreachable!("no endpoint has another method"),
        };
        let is_read = filter == MethodFilter::GET;
        let operation = self.description.paths.get_path_operation(path, method.clone());
        let accepted = operation.map(|operation| Accepted::of(operation, is_read));
        let takes_any_query =
            (is_read && path == super::objects::METHOD_PATH) || path == super::webhooks::PATH;
        let accepted = Arc::new(Accepted { takes_any_query, ..accepted.unwrap_or_default() });
        let endpoint =
            Endpoint { handler, accepted, is_admin: path.starts_with("/admin/"), is_read };
        self.served.push((method, path, endpoint.clone()));
        let checked =
            move |State(fronts): State<Fronts>, request: Request| endpoint.serve(fronts, request);
        let endpoint = on(filter, checked);
        self.router = match path.split_once("{key}") {
            None => self.router.route(path, endpoint),
            Some((before, _)) => {
                let with_key = format!("{before}{{*key}}");
                self.router.route(before, endpoint.clone()).route(&with_key, endpoint)
            }
        };
        self
    }
}

impl Endpoint {
    pub(super) fn serve(
        &self,
        fronts: Fronts,
        request: Request,
    ) -> impl Future<Output = Response> + use<> {
        let (is_admin, is_admin_change) = (self.is_admin, self.is_admin && !self.is_read);
        let caller = is_admin.then(|| request.extensions().get::<Caller>().copied()).flatten();
        // A client sends the id once it has learned it here.
        let cluster = (!request.headers().contains_key(CLUSTER_HEADER))
            .then(|| HeaderValue::from_str(fronts.0.routing.cluster_id()).ok())
            .flatten();
        let answer = self.accepted.check(&request).and_then(|()| {
            let request_id = if is_admin_change { idempotency::request_id(&request)? } else { 0 };
            Ok((request_id, (self.handler)(request, fronts)))
        });
        async move {
            let mut response = match answer {
                Ok((_, answer)) if !is_admin => answer.await,
                Ok((request_id, answer)) => {
                    with_caller(caller, with_request_id(request_id, answer)).await
                }
                Err(error) => error.into_response(),
            };
            let no_store = HeaderValue::from_static("no-store");
            response.headers_mut().insert(header::CACHE_CONTROL, no_store);
            batch::offer(response.headers_mut());
            response.headers_mut().insert(SESSIONS_HEADER, HeaderValue::from_static("1"));
            if let Some(cluster) = cluster {
                response.headers_mut().insert(CLUSTER_HEADER, cluster);
            }
            response
        }
    }
}

impl Accepted {
    fn of(operation: &Operation, is_read: bool) -> Self {
        let all = || {
            operation.parameters.iter().flatten().map(|one| match one {
                RefOr::T(parameter) => parameter,
                RefOr::Ref(_) => unreachable!("each route spells out its parameters"),
            })
        };
        let in_query = all().filter(|one| matches!(one.parameter_in, ParameterIn::Query));
        Accepted {
            parameters: in_query.map(|one| one.name.clone()).collect(),
            refuses_conditions: !is_read && !all().any(|one| one.name == "If-Match"),
            takes_any_query: false,
        }
    }

    fn check(&self, request: &Request) -> Result<(), ApiError> {
        check_segments(request.uri().path())?;
        if !self.takes_any_query {
            self.check_query(request.uri())?;
        }
        let has = |name| request.headers().contains_key(name);
        if self.refuses_conditions && (has(header::IF_MATCH) || has(header::IF_NONE_MATCH)) {
            return Err(ApiError::bad_request(
                "If-Match and If-None-Match work only with GET, PUT and DELETE of /kv/{key}",
            ));
        }
        Ok(())
    }

    fn check_query(&self, uri: &Uri) -> Result<(), ApiError> {
        let mut seen = Vec::new();
        for (name, _) in query_pairs(uri) {
            let fault = match self.parameters.iter().position(|known| *known == *name) {
                None => "is unknown",
                Some(place) if seen.contains(&place) => "is repeated",
                Some(place) => {
                    seen.push(place);
                    continue;
                }
            };
            let known = match self.parameters.is_empty() {
                true => "none".to_owned(),
                false => self.parameters.join(", "),
            };
            let name = shortened(&name);
            return Err(ApiError::bad_request(format!(
                "the query parameter {name:?} {fault}: this endpoint takes {known}"
            )));
        }
        Ok(())
    }
}

/// Refuses paths that a proxy would resolve to something else than the node does.
fn check_segments(path: &str) -> Result<(), ApiError> {
    if path.split('/').any(|segment| matches!(segment, "." | "..")) {
        return Err(ApiError::bad_request(
            "the path has a segment \".\" or \"..\", which clients and proxies remove: write a \
             key's slashes as %2F, or send the key in the header raftkv-key",
        ));
    }
    Ok(())
}
