//! Classifies failed attempts for the retry policy.

use std::{error::Error as _, sync::Arc, time::Duration};

use raft_kv_proto::{
    detail_of,
    v1::{NotLeader, OperationError, error_detail::Detail},
};
use tonic::{Code, Status};

use crate::{
    endpoint::Endpoint,
    error::{Error, KEYSPACE_BYTES},
};

/// A failed attempt.
#[derive(Debug)]
pub(crate) struct Failure {
    pub error: Error,
    pub kind: Kind,
}

/// The class of a failure, which decides whether and where to retry.
#[derive(Debug)]
pub(crate) enum Kind {
    /// Another node leads the shard. Nothing happened.
    NotLeader(Box<NotLeader>),
    /// The node cannot be reached. Nothing was sent.
    Unreachable,
    /// The node is at capacity or cannot serve the shard now. Nothing happened.
    Refused,
    /// The caller is at one of its own limits, and should retry after this delay. Nothing happened.
    Throttled(Duration),
    /// The request was routed by an old table: the address of the node to ask instead, if
    /// known. Nothing happened.
    Stale(Option<String>),
    /// The node belongs to another cluster. Nothing happened.
    OtherCluster,
    /// The keyspace does not exist, or has another id. Nothing happened.
    NoKeyspace,
    /// The outcome is unknown: a write may have taken effect.
    Unknown,
    /// The write needs another sequence number. This attempt had no effect.
    Misnumbered(Misnumbered),
    /// Not retryable.
    Final,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Misnumbered {
    /// The write's validity deadline is out of range by the shard's clock, whose time is given in
    /// milliseconds since 1970.
    Expired(u64),
    /// Another copy of this process has used or acknowledged the number.
    Shared,
}

/// The field that a node names when it refuses a number as used or acknowledged.
pub(crate) const SEQUENCE: &str = "sequence";

impl Kind {
    pub fn misnumbered(&self) -> Option<Misnumbered> {
        if let Kind::Misnumbered(cause) = self { Some(*cause) } else { None }
    }
}

impl Failure {
    /// Classifies the status of a call to `endpoint`.
    pub fn from_call(status: Status, endpoint: &Endpoint) -> Self {
        let code = status.code();
        let detail = detail_of(&status);
        let from_node = status.source().is_none();
        let error = Error::from_call(status, endpoint);
        let kind = match &error {
            Error::Connect { .. } => Kind::Unreachable,
            _ if !from_node => Kind::Unknown,
            _ => kind(code, detail),
        };
        Self { error, kind }
    }

    /// The failure of one request of a pipeline.
    pub fn from_operation(error: OperationError) -> Self {
        let detail = error.detail.as_ref().and_then(|detail| detail.detail.clone());
        Self { kind: kind(Code::from(error.code), detail), error: error.into() }
    }

    /// No connection to `endpoint` can be made, or no stream on it.
    pub fn unreachable(endpoint: &Endpoint, source: Arc<Status>) -> Self {
        if is_caller_limit(&source) {
            return Self::from_call(Status::clone(&source), endpoint);
        }
        let error = Error::Connect { endpoint: endpoint.to_string(), source };
        Self { error, kind: Kind::Unreachable }
    }

    /// The node at `endpoint` said that it belongs to another cluster.
    pub fn other_cluster(endpoint: &Endpoint, said: &Status) -> Self {
        let (endpoint, message) = (endpoint.to_string(), said.message().to_owned());
        Self { error: Error::OtherCluster { endpoint, message }, kind: Kind::OtherCluster }
    }

    /// The connection to `endpoint` broke with the request in flight.
    pub fn broken(endpoint: &Endpoint, reason: &str) -> Self {
        let message = format!("the connection to {endpoint} broke ({reason})");
        Self { error: Error::Unavailable { message }, kind: Kind::Unknown }
    }

    /// The attempt at `endpoint` timed out.
    pub fn late(endpoint: &Endpoint, request_timeout: Duration) -> Self {
        let error = Error::Timeout { endpoint: endpoint.to_string(), after: request_timeout };
        Self { error, kind: Kind::Unknown }
    }

    /// Whether the attempt certainly changed nothing.
    pub fn is_without_effect(&self) -> bool {
        // Unlike a plugin's answer, these say nothing about earlier attempts.
        let is_turned_away = matches!(
            self.error,
            Error::OtherPlugin { .. }
                | Error::QuotaExceeded { .. }
                | Error::Unsupported { .. }
                | Error::Unauthenticated { .. }
                | Error::PermissionDenied { .. }
        );
        // An earlier attempt may have met a node with higher limits.
        let is_too_large = matches!(&self.error, Error::InvalidArgument { field, .. }
            if matches!(&**field, "key" | "value" | "command" | "operations" | "calls"));
        is_turned_away || is_too_large || !matches!(self.kind, Kind::Unknown | Kind::Final)
    }
}

/// Whether a node refused a call because it belongs to another cluster.
pub(crate) fn is_of_other_cluster(status: &Status) -> bool {
    matches!(detail_of(status), Some(Detail::OtherCluster(_)))
}

/// Whether a node refused a call because its caller is at one of its own limits.
pub(crate) fn is_caller_limit(status: &Status) -> bool {
    matches!(kind(status.code(), detail_of(status)), Kind::Throttled(_))
}

/// Whether a node refused a call because its caller has too many open.
pub(crate) fn is_stream_limit(status: &Status) -> bool {
    let Some(Detail::ResourceExhausted(refusal)) = detail_of(status) else { return false };
    // A node of 0.3.0 names no limit, so it may be this one.
    refusal.limit == "caller-streams" || (refusal.limit.is_empty() && is_caller_limit(status))
}

/// Whether a node refused a call because its keyspace does not exist.
pub(crate) fn is_keyspace_missing(status: &Status) -> bool {
    matches!(kind(status.code(), detail_of(status)), Kind::NoKeyspace)
}

/// Whether a node refused a call for its credentials or roles.
pub(crate) fn is_denial(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
}

fn kind(code: Code, detail: Option<Detail>) -> Kind {
    match (detail, code) {
        (Some(Detail::NotLeader(not_leader)), _) => Kind::NotLeader(Box::new(not_leader)),
        (Some(Detail::StaleRouting(stale)), _) => {
            Kind::Stale(Some(stale.address).filter(|address| !address.is_empty()))
        }
        (Some(Detail::ShardUnavailable(_)), _) => Kind::Stale(None),
        (Some(Detail::OtherCluster(_)), _) => Kind::OtherCluster,
        (Some(Detail::NotFound(missing)), _) if missing.what == "keyspace" => Kind::NoKeyspace,
        (Some(Detail::ResourceExhausted(limit)), _) if limit.resource == KEYSPACE_BYTES => {
            Kind::Final
        }
        (Some(Detail::ResourceExhausted(limit)), _) if limit.retry_after_ms != 0 => {
            Kind::Throttled(Duration::from_millis(limit.retry_after_ms))
        }
        (Some(Detail::ResourceExhausted(_)), _) | (None, Code::ResourceExhausted) => Kind::Refused,
        (Some(Detail::InvalidArgument(invalid)), _) if invalid.unix_ms != 0 => {
            Kind::Misnumbered(Misnumbered::Expired(invalid.unix_ms))
        }
        (Some(Detail::InvalidArgument(invalid)), _) if invalid.field == SEQUENCE => {
            Kind::Misnumbered(Misnumbered::Shared)
        }
        (Some(Detail::OutcomeUnknown(_) | Detail::NodeUnavailable(_)), _)
        | (None, Code::Unavailable | Code::DeadlineExceeded) => Kind::Unknown,
        _ => Kind::Final,
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::{status_with_detail, v1};

    use super::*;

    fn failure(code: Code, detail: Detail) -> Failure {
        let endpoint = "127.0.0.1:5001".parse().unwrap();
        Failure::from_call(status_with_detail(code, "a message", detail), &endpoint)
    }

    #[test]
    fn unknown_outcomes_and_unavailable_nodes_are_retried_and_other_failures_are_not() {
        for (code, detail) in [
            (Code::DeadlineExceeded, Detail::OutcomeUnknown(v1::OutcomeUnknown::default())),
            (Code::Unavailable, Detail::NodeUnavailable(v1::NodeUnavailable::default())),
        ] {
            let failure = failure(code, detail);
            assert!(matches!(failure.kind, Kind::Unknown), "{failure:?}");
            assert!(failure.error.is_passing(), "{failure:?}");
        }
        for (code, detail) in [
            (Code::FailedPrecondition, Detail::OtherPlugin(v1::OtherPlugin::default())),
            (Code::DataLoss, Detail::AnswerNotKept(v1::AnswerNotKept::default())),
            (Code::Unimplemented, Detail::Unsupported(v1::Unsupported::default())),
            (Code::Internal, Detail::InternalError(v1::InternalError::default())),
        ] {
            let failure = failure(code, detail);
            assert!(matches!(failure.kind, Kind::Final), "{failure:?}");
        }
    }
}
