//! `/admin/keyspace/{name}/grants`.

use axum::{
    Json,
    extract::State,
    response::{IntoResponse, Response},
};
use raft_kv_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::openapi::path::HttpMethod::{Delete, Get, Put};

use super::{
    request::{InPath, Wait},
    users::Confirmation,
};
use crate::api::{
    http::{Answer, AtAdmin, Routes},
    operation::keyspace::set_grant,
};

#[derive(utoipa::OpenApi)]
#[openapi(paths(grants, grant, revoke))]
struct Description;

pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .describe::<Description>()
        .serve(Get, "/admin/keyspace/{name}/grants", grants)
        .serve(Put, "/admin/keyspace/{name}/grants/{kind}/{to}", grant)
        .serve(Delete, "/admin/keyspace/{name}/grants/{kind}/{to}", revoke)
}

#[derive(Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Keyspace,
    Endpoint,
}

#[derive(Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Path)]
struct Grant {
    /// The sending keyspace.
    name: String,
    #[param(inline)]
    kind: Kind,
    /// The name of the receiving keyspace, or of the endpoint.
    to: String,
}

impl Grant {
    fn into_request(self) -> v1::GrantRequest {
        let mut request = v1::GrantRequest::default();
        request.keyspace = self.name;
        match self.kind {
            Kind::Keyspace => request.to = self.to,
            Kind::Endpoint => request.endpoint = self.to,
        }
        request
    }
}

/// The destinations that a keyspace may reach, sorted.
#[derive(Serialize, utoipa::ToSchema)]
struct Grants {
    keyspaces: Vec<String>,
    endpoints: Vec<String>,
    /// Only after a removal.
    #[serde(skip_serializing_if = "Option::is_none")]
    confirmation: Option<Confirmation>,
}

fn listed(grants: v1::GrantsResponse) -> Response {
    let v1::GrantsResponse { keyspaces, endpoints, confirmation, .. } = grants;
    Json(Grants { keyspaces, endpoints, confirmation: confirmation.map(Into::into) })
        .into_response()
}

/// Lists the keyspaces and endpoints that a keyspace may send to.
#[utoipa::path(
    get, path = "/admin/keyspace/{name}/grants", tag = "admin",
    params(("name" = String, Path)),
    responses((status = 200, body = Grants))
)]
async fn grants(State(admin): AtAdmin, InPath(name): InPath<String>) -> Answer {
    Ok(listed(admin.keyspaces.grants(&name).await?))
}

/// Lets a keyspace send messages to another keyspace, or call an endpoint.
#[utoipa::path(
    put, path = "/admin/keyspace/{name}/grants/{kind}/{to}", tag = "admin",
    params(Grant, Wait),
    responses((status = 200, body = Grants))
)]
async fn grant(State(admin): AtAdmin, InPath(named): InPath<Grant>, _: Wait) -> Answer {
    Ok(listed(set_grant(&admin, &named.into_request(), true).await?))
}

/// Removes a grant. Messages that need it wait in their outbox. The answer says which nodes
/// have confirmed that. A grant that does not exist is an error.
#[utoipa::path(
    delete, path = "/admin/keyspace/{name}/grants/{kind}/{to}", tag = "admin",
    params(Grant, Wait),
    responses((status = 200, body = Grants))
)]
async fn revoke(State(admin): AtAdmin, InPath(named): InPath<Grant>, _: Wait) -> Answer {
    Ok(listed(set_grant(&admin, &named.into_request(), false).await?))
}
