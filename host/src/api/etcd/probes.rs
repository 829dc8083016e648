//! etcd's `/health`, `/livez`, `/readyz` and `/metrics`, for the keyspace of a bound port.

use axum::{
    Json,
    extract::Query,
    response::{IntoResponse, Response},
};
use futures::future::join_all;
use http::{Method, StatusCode, header, request};
use raft_kv_etcd::{Check, Path};
use serde_json::json;
use tonic::Status;

use crate::{
    api::Parts,
    ingress::{self, EtcdProbe},
};

/// Each path's checks, with etcd's names.
const CHECKS: [(&str, &str, Check); 5] = [
    ("/livez", "serializable_read", Check::SerializableRead),
    ("/readyz", "data_corruption", Check::Integrity),
    ("/readyz", "serializable_read", Check::SerializableRead),
    ("/readyz", "linearizable_read", Check::LinearizableRead),
    ("/readyz", "non_learner", Check::NonLearner),
];
const NOT_READY: &str = "the node is not ready: see /readyz on its main port";

pub(super) async fn serve(
    parts: &Parts,
    path: Path,
    head: request::Parts,
) -> Result<Response, Status> {
    // Without a bound port there is no keyspace, and `/health` describes the node.
    let Some(EtcdProbe { keyspace, .. }) = head.extensions.get() else {
        return Ok(health_response(readiness(parts)));
    };
    if path != Path::Health && !matches!(head.method, Method::GET | Method::HEAD) {
        return Ok((StatusCode::METHOD_NOT_ALLOWED, [(header::ALLOW, "GET, HEAD")]).into_response());
    }
    let Query(query) = Query::try_from_uri(&head.uri)
        .map_err(|error| Status::invalid_argument(error.body_text()))?;
    let probe = Probe { parts, keyspace, query };
    Ok(match path {
        Path::Health => health_response(probe.health().await),
        Path::Metrics => {
            let text = parts.etcd.metrics(ingress::call_of(&head.extensions)).await?;
            ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
                .into_response()
        }
        _ => probe.checks(head.uri.path()).await.into_response(),
    })
}

fn readiness(parts: &Parts) -> Result<(), String> {
    parts.admin.readiness.check().map_err(|_| NOT_READY.to_owned())
}

fn health_response(health: Result<(), String>) -> Response {
    let (status, body) = match health {
        Ok(()) => (StatusCode::OK, json!({ "health": "true" })),
        Err(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, json!({ "health": "false", "reason": reason }))
        }
    };
    (status, Json(body)).into_response()
}

struct Probe<'a> {
    parts: &'a Parts,
    keyspace: &'a str,
    query: Vec<(String, String)>,
}

impl Probe<'_> {
    fn has(&self, name: &str, value: &str) -> bool {
        self.query.iter().any(|pair| pair.0 == name && pair.1 == value)
    }

    async fn run(&self, check: Check) -> Result<(), String> {
        // A node that stops has to leave its load balancers, although it still reads.
        if check == Check::LinearizableRead {
            readiness(self.parts)?;
        }
        let checked = self.parts.etcd.check(self.keyspace, check).await;
        checked.map_err(|status| status.message().to_owned())
    }

    /// Fails with etcd's reason.
    async fn health(&self) -> Result<(), String> {
        // Scripts wait for this path before they create the keyspace.
        if self.parts.routing.keyspace_named(self.keyspace).is_none() {
            return readiness(self.parts);
        }
        if !self.has("exclude", "NOSPACE") {
            self.run(Check::Space).await.map_err(|_| "ALARM NOSPACE")?;
        }
        if !self.has("exclude", "CORRUPT") {
            self.run(Check::Integrity).await.map_err(|_| "ALARM CORRUPT")?;
        }
        let read = if self.has("serializable", "true") {
            Check::SerializableRead
        } else {
            self.run(Check::Leader).await.map_err(|_| "RAFT NO LEADER")?;
            Check::LinearizableRead
        };
        self.run(read).await.map_err(|reason| format!("RANGE ERROR:{reason}"))
    }

    /// Runs the checks of `/livez` or `/readyz`, or the one that a path below them names.
    async fn checks(&self, path: &str) -> (StatusCode, String) {
        let mut checks = CHECKS.to_vec();
        checks.retain(|(root, name, _)| path == *root || path == format!("{root}/{name}"));
        if checks.is_empty() {
            return (
                StatusCode::NOT_FOUND,
                "no such check: /readyz?verbose lists them\n".to_owned(),
            );
        }
        checks.retain(|(root, name, _)| path != *root || !self.has("exclude", name));
        let runs = Vec::from_iter(checks.iter().map(|(_, _, check)| self.run(*check)));
        let results = join_all(runs).await;
        let lines = checks.iter().zip(&results).map(|((_, name, _), result)| match result {
            Ok(()) => format!("[+]{name} ok\n"),
            Err(reason) => format!("[-]{name} failed: {reason}\n"),
        });
        let report: String = lines.collect();
        if results.iter().any(Result::is_err) {
            return (StatusCode::SERVICE_UNAVAILABLE, report);
        }
        let is_verbose = self.query.iter().any(|(name, _)| name == "verbose");
        (StatusCode::OK, if is_verbose { report + "ok\n" } else { "ok\n".to_owned() })
    }
}
