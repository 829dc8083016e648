//! `/openapi.json`: the description that utoipa generates from the handlers and their types.

use std::sync::LazyLock;

use axum::{
    extract::State,
    response::{IntoResponse, Response},
};
use http::{header, request::Parts};
use raft_kv_proto::keyspace::KEYSPACE_METADATA;
use serde_json::{Value, json};
use utoipa::openapi::{
    RefOr,
    path::{HttpMethod::Get, ParameterIn},
};

use super::{
    Fronts,
    error::ErrorBody,
    extract::{IdempotencyKey, call_of, text_parameter},
    objects,
    routes::Routes,
};
use crate::ingress::{KeyspaceInPath, acts_on_keyspace};

#[derive(utoipa::OpenApi)]
#[openapi(
    info(
        title = "RaftKV",
        description = "The HTTP API of a RaftKV node. Any node serves any request."
    ),
    paths(describe_api),
    components(schemas(ErrorBody))
)]
struct Description;

static TEXT: LazyLock<String> = LazyLock::new(|| document().to_string());

/// A table with only this endpoint.
pub(super) fn routes() -> Routes {
    let description = <Description as utoipa::OpenApi>::openapi();
    Routes::new(description).serve(Get, "/openapi.json", describe_api)
}

/// This description, in OpenAPI 3.1. Below `/ks/{keyspace}`, that of the keyspace's objects.
#[utoipa::path(get, path = "/openapi.json", tag = "node", responses((status = 200, body = Object)))]
async fn describe_api(State(fronts): State<Fronts>, head: Parts) -> Response {
    match head.extensions.get::<KeyspaceInPath>() {
        Some(_) => objects::describe(fronts, call_of(&head.extensions)).await.into_response(),
        None => describe_node().await,
    }
}

pub(super) async fn describe_node() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], TEXT.as_str()).into_response()
}

/// The generated description, extended with the parts that all endpoints share.
fn document() -> Value {
    let mut description = super::routes().description;
    let admin = description.paths.paths.iter_mut().filter(|(path, _)| path.starts_with("/admin/"));
    for change in
        admin.flat_map(|(_, item)| [&mut item.post, &mut item.put, &mut item.delete]).flatten()
    {
        let key = <IdempotencyKey as utoipa::IntoParams>::into_params(|| None);
        change.parameters.get_or_insert_default().extend(key.into_iter().map(RefOr::T));
    }
    let meaning = "The keyspace; by default the user's home, or `default`. The path may instead \
                   begin with `/ks/{keyspace}`.";
    let keyspace = text_parameter(KEYSPACE_METADATA, ParameterIn::Header, meaning);
    for (path, item) in &mut description.paths.paths {
        let operations = [&mut item.get, &mut item.post, &mut item.put, &mut item.delete];
        for (method, operation) in ["GET", "POST", "PUT", "DELETE"].into_iter().zip(operations) {
            if let Some(operation) = operation.as_mut().filter(|_| acts_on_keyspace(method, path)) {
                operation.parameters.get_or_insert_default().push(RefOr::T(keyspace.clone()));
            }
        }
    }
    let mut document = json!(description);
    describe_text_answers(&mut document["paths"]);
    for operation in members(&mut document["paths"]).flat_map(members) {
        let responses = &mut operation["responses"];
        for (status, meaning) in
            [("200", "Done."), ("202", "Not done in time; it goes on."), ("404", "Not found.")]
        {
            if responses.get(status).is_some_and(|response| response["description"].is_null()) {
                responses[status]["description"] = meaning.into();
            }
        }
        responses["default"] = json!({
            "description": "An error. 429 and 503 carry `Retry-After`, except for `outbox_full`.",
            "content": {"application/json": {"schema": {"$ref": "#/components/schemas/ErrorBody"}}},
        });
    }
    document["components"]["securitySchemes"] =
        json!({"token": {"type": "http", "scheme": "bearer"}});
    // A node without users needs no token, and neither does a client with a certificate.
    document["security"] = json!([{}, {"token": []}]);
    document
}

/// A generated client parses an answer by one schema, so text must not be given that of JSON.
fn describe_text_answers(paths: &mut Value) {
    let ready = &mut paths["/readyz"]["get"]["responses"]["200"]["content"];
    *ready = json!({
        "*/*": {"schema": {}, "x-raftkv-json": ready["application/json"]["schema"]},
        "text/plain": ready["text/plain"],
    });
    let stream = &mut paths["/watch"]["get"]["responses"]["200"]["content"]["text/event-stream"];
    *stream = json!({"schema": {"type": "string"}, "x-raftkv-json": stream["schema"]});
}

fn members(object: &mut Value) -> impl Iterator<Item = &mut Value> {
    object.as_object_mut().into_iter().flat_map(|object| object.values_mut())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_route_is_described_and_every_described_route_is_served() {
        let served = super::super::routes().served;
        let name = |method| json!(method).as_str().unwrap().to_owned();
        let served: BTreeSet<String> = served
            .into_iter()
            .map(|(method, path, _)| format!("{} {path}", name(method)))
            .collect();
        let document = document();
        let mut described = BTreeSet::new();
        let mut ids = BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            for (method, operation) in item.as_object().unwrap() {
                described.insert(format!("{method} {path}"));
                assert!(ids.insert(operation["operationId"].to_string()), "{method} {path}");
                for (status, response) in operation["responses"].as_object().unwrap() {
                    assert!(response["description"].is_string(), "{method} {path}: {status}");
                }
            }
        }
        assert_eq!(served, described);
    }

    #[test]
    fn every_schema_that_is_referred_to_is_there() {
        let schemas = &document()["components"]["schemas"];
        for rest in TEXT.split("\"#/components/schemas/").skip(1) {
            let (name, _) = rest.split_once('"').unwrap();
            assert!(schemas.get(name).is_some(), "{name}");
        }
    }
}
