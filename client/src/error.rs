//! Request errors, and their conversion from a gRPC status.
//!
//! A status's detail, if it has one, takes precedence over its code. A status created locally for a
//! connection failure has a source; one that a node sent has none.

use std::{error::Error as StdError, fmt, ops::RangeInclusive, sync::Arc, time::Duration};

use raft_kv_proto::{
    detail_of,
    v1::{OperationError, error_detail::Detail, plugin_error::Kind},
};
use raft_kv_tls::TlsError;
use tonic::{Code, Status};

use crate::{duration, views::ClusterOperation};

/// The key-value plugin's own code for a put or delete that found another version
/// (`PutRequest` in `kv.proto`).
const VERSION_MISMATCH: u32 = 1;

/// The resource that a node names when a keyspace is over its byte quota.
pub(crate) const KEYSPACE_BYTES: &str = "keyspace-bytes";

/// The highest `request-bytes` that a node can be configured with.
const MAX_REQUEST_BYTES: usize = 64 << 20;

/// The result of a request.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a request failed.
///
/// [`Error::may_have_taken_effect`] tells whether a failed write certainly changed nothing.
/// A write takes effect at most once, but calling the method again makes a new write.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An endpoint is malformed.
    #[error("{endpoint:?} is not an endpoint ({reason}): write host:port or http://host:port")]
    InvalidEndpoint {
        /// The endpoint as given.
        endpoint: String,
        /// The reason why it is invalid.
        reason: String,
    },
    /// No connection could be made, or it ended at once; nothing was sent.
    #[error("no node answers at {endpoint}: is it running?")]
    Connect {
        /// The endpoint, or all that were tried, separated by commas.
        endpoint: String,
        /// The underlying error.
        #[source]
        source: Arc<dyn StdError + Send + Sync>,
    },
    /// A certificate cannot be loaded, or a handshake failed; nothing was sent.
    #[error("{message}")]
    Tls {
        /// The file or endpoint, and what is wrong with it.
        message: String,
    },
    /// A part of the request is out of bounds.
    #[error("invalid {field}: {message}")]
    InvalidArgument {
        /// The offending field; `request` if the server does not say.
        field: String,
        /// The problem, and the limit.
        message: String,
    },
    /// The key's version was not the expected one; nothing was written.
    #[error("the key is not at the expected version ({message}): read it again and decide anew")]
    VersionMismatch {
        /// The plugin's message.
        message: String,
    },
    /// The plugin refused or failed the command; its writes were dropped.
    #[error("the plugin {} (code {code}): {message}", verb(*.kind))]
    Plugin {
        /// How it failed.
        kind: Kind,
        /// The plugin's own code, if it refused.
        code: u32,
        /// The plugin's message, or the reason why it was stopped.
        message: String,
    },
    /// The cluster has users, and the client has no valid token or certificate; nothing was done.
    #[error("{message}")]
    Unauthenticated {
        /// The problem with the credentials.
        message: String,
    },
    /// The user lacks a role that the request needs; nothing was done.
    #[error("{message}")]
    PermissionDenied {
        /// The user, the role and the key.
        message: String,
    },
    /// A keyspace, shard, node or operation does not exist. A missing key is never an error.
    #[error("{message}")]
    NotFound {
        /// The missing resource.
        message: String,
    },
    /// The cluster's state does not meet a precondition; nothing was begun.
    #[error("{message}")]
    Conflict {
        /// The unmet precondition.
        message: String,
    },
    /// An operation did not complete and was rolled back, except on the shards in its `partly_undone`.
    #[error(
        "operation {} ({}) was {}rolled back: {}", .operation.id, .operation.description,
        if .operation.partly_undone.is_empty() { "" } else { "only partly " },
        .operation.message
    )]
    RolledBack {
        /// The operation.
        operation: Box<ClusterOperation>,
    },
    /// An operation did not finish in time, and is still running.
    #[error(
        "operation {} ({}) is still under way, at {}: {}", .operation.id,
        .operation.description, .operation.step, .operation.message
    )]
    StillRunning {
        /// The operation's last known state.
        operation: Box<ClusterOperation>,
    },
    /// No leader was found before the deadline; nothing was written.
    #[error("{}", not_leader(.leader, .address))]
    NotLeader {
        /// Node id of the leader, as far as the node asked knows; may be empty.
        leader: String,
        /// The leader's address, as host:port; may be empty.
        address: String,
    },
    /// The address leads to another cluster than the one that this client met first; nothing
    /// was done there.
    #[error(
        "{endpoint} leads to another cluster ({message}): check the endpoints, and make a new \
         client if the cluster was bootstrapped again"
    )]
    OtherCluster {
        /// The endpoint that was asked.
        endpoint: String,
        /// That node's message.
        message: String,
    },
    /// The cluster cannot serve the request now.
    #[error("the cluster cannot serve this now: {message}; try again")]
    Unavailable {
        /// The reason.
        message: String,
    },
    /// A queue or a disk of the node is full, or a rate limit is reached.
    #[error("the node has no room for more: {message}; try again later")]
    ResourceExhausted {
        /// The exhausted resource.
        message: String,
    },
    /// There was no answer within the request timeout.
    #[error(
        "no answer from {endpoint} within {}: try again, or allow more time",
        duration::format(*after)
    )]
    Timeout {
        /// The endpoint asked last.
        endpoint: String,
        /// The request timeout, or the time taken if a refusal ended the retries early.
        after: Duration,
    },
    /// The node's response violates the protocol.
    #[error("the node answered {message}: do client and server have the same version?")]
    BadResponse {
        /// A description of the response.
        message: String,
    },
    /// A key-value operation or a lock met a shard that runs another plugin; nothing was done.
    #[error("{message}")]
    OtherPlugin {
        /// The shard and its plugin.
        message: String,
    },
    /// The write took effect, but its first answer was lost and was too long to be kept.
    #[error("{message}")]
    AnswerNotKept {
        /// The node's explanation.
        message: String,
    },
    /// The node does not know the call; nothing was done.
    #[error(
        "the node does not support the request ({message}): check the endpoint, and upgrade the \
         node if its release is before 0.3.0"
    )]
    Unsupported {
        /// The node's explanation.
        message: String,
    },
    /// The node failed internally; its log has the cause.
    #[error("the node failed the request: {message}")]
    Internal {
        /// The node's explanation.
        message: String,
    },
    /// A status that no node of this version sends, for example a proxy's.
    #[error("the node failed the request with {:?}: {}", .0.code(), .0.message())]
    Other(Box<Status>),
    /// The keyspace is over its byte quota; nothing was written. Reads and deletes still work.
    #[error("{message}")]
    QuotaExceeded {
        /// The keyspace and its quota.
        message: String,
    },
    /// The events after a watch's position are no longer kept.
    #[error(
        "the events of shard {shard} after the watch's position are no longer kept: watch without \
         a token, and read the state again (compacted)"
    )]
    Compacted {
        /// The shard whose events are missing.
        shard: String,
    },
    /// A lock was still held at the end of the wait.
    #[error("the lock {name:?} is held by {owner:?}: try again, or wait longer")]
    LockHeld {
        /// The lock's name.
        name: String,
        /// Its holder.
        owner: String,
    },
}

impl From<TlsError> for Error {
    fn from(error: TlsError) -> Self {
        Error::Tls { message: error.to_string() }
    }
}

impl Error {
    /// The plugin's own code, if the plugin refused the request.
    pub fn plugin_code(&self) -> Option<u32> {
        match self {
            Self::Plugin { kind: Kind::Failed, code, .. } => Some(*code),
            Self::VersionMismatch { .. } => Some(VERSION_MISMATCH),
            _ => None,
        }
    }

    /// Whether a write that failed with this error may have taken effect, or may still do so for
    /// as long as it is valid: the request timeout (at most 50 minutes) and 30 s from its
    /// beginning. Otherwise none of its attempts changed anything.
    pub fn may_have_taken_effect(&self) -> bool {
        matches!(
            self,
            Self::Unavailable { .. }
                | Self::Timeout { .. }
                | Self::StillRunning { .. }
                | Self::AnswerNotKept { .. }
                | Self::Internal { .. }
                | Self::BadResponse { .. }
                | Self::Other(_)
        )
    }

    /// Converts the status of a call to `endpoint`.
    pub(crate) fn from_call(status: Status, endpoint: &impl fmt::Display) -> Self {
        if raft_kv_proto::never_connected(&status) {
            return Self::Connect { endpoint: endpoint.to_string(), source: Arc::new(status) };
        }
        if let Some(source) = status.source() {
            let message = format!("the connection to {endpoint} broke ({})", root(source));
            return Self::Unavailable { message };
        }
        // Without a source, the status came from a node or a proxy.
        match detail_of(&status) {
            Some(Detail::OtherCluster(_)) => Self::OtherCluster {
                endpoint: endpoint.to_string(),
                message: status.message().to_owned(),
            },
            detail => Self::from_detail(detail, status),
        }
    }

    fn from_detail(detail: Option<Detail>, status: Status) -> Self {
        let message = status.message().to_owned();
        match (detail, status.code()) {
            (Some(Detail::NotLeader(not_leader)), _) => {
                Self::NotLeader { leader: not_leader.leader, address: not_leader.address }
            }
            (Some(Detail::PluginError(plugin)), _) => {
                Self::Plugin { kind: plugin.kind(), code: plugin.code, message: plugin.message }
            }
            (Some(Detail::InvalidArgument(invalid)), _) => {
                Self::InvalidArgument { field: invalid.field, message }
            }
            (None, Code::InvalidArgument) => {
                Self::InvalidArgument { field: "request".to_owned(), message }
            }
            (Some(Detail::NotFound(_)), _) | (None, Code::NotFound) => Self::NotFound { message },
            (Some(Detail::Compacted(compacted)), _) => Self::Compacted { shard: compacted.shard },
            (Some(Detail::Conflict(_)), _) => Self::Conflict { message },
            (Some(Detail::StaleRouting(_) | Detail::ShardUnavailable(_)), _)
            | (Some(Detail::OutcomeUnknown(_) | Detail::NodeUnavailable(_)), _)
            | (None, Code::Unavailable | Code::DeadlineExceeded) => Self::Unavailable { message },
            (Some(Detail::ResourceExhausted(limit)), _) if limit.resource == KEYSPACE_BYTES => {
                Self::QuotaExceeded { message }
            }
            (Some(Detail::ResourceExhausted(_)), _) | (None, Code::ResourceExhausted) => {
                Self::ResourceExhausted { message }
            }
            (Some(Detail::OtherCluster(other)), _) => {
                Self::OtherCluster { endpoint: other.node, message }
            }
            (_, Code::Unauthenticated) => Self::Unauthenticated { message },
            (_, Code::PermissionDenied) => Self::PermissionDenied { message },
            (_, Code::FailedPrecondition) => Self::OtherPlugin { message },
            (_, Code::DataLoss) => Self::AnswerNotKept { message },
            (_, Code::Unimplemented) if message.is_empty() => {
                Self::unsupported("it does not know the call")
            }
            (_, Code::Unimplemented) => Self::Unsupported { message },
            (_, Code::Internal) => Self::Internal { message },
            _ => Self::Other(Box::new(status)),
        }
    }

    /// Whether the error is transient.
    pub(crate) fn is_passing(&self) -> bool {
        matches!(
            self,
            Self::Connect { .. }
                | Self::NotLeader { .. }
                | Self::Unavailable { .. }
                | Self::ResourceExhausted { .. }
                | Self::Timeout { .. }
        )
    }

    pub(crate) fn invalid(field: &str, message: impl Into<String>) -> Self {
        Self::InvalidArgument { field: field.to_owned(), message: message.into() }
    }

    pub(crate) fn unsupported(message: impl Into<String>) -> Self {
        Self::Unsupported { message: message.into() }
    }

    /// For a conditional write, maps the plugin's version refusal to `VersionMismatch`.
    pub(crate) fn of_comparison(self) -> Self {
        match self {
            Self::Plugin { kind: Kind::Failed, code: VERSION_MISMATCH, message } => {
                Self::VersionMismatch { message }
            }
            other => other,
        }
    }
}

/// The failure of one operation of a batch.
impl From<OperationError> for Error {
    fn from(error: OperationError) -> Self {
        let status = Status::new(Code::from(error.code), error.message);
        Self::from_detail(error.detail.and_then(|detail| detail.detail), status)
    }
}

/// Refuses a request that no node takes. Sending it would break the stream, which looks retryable.
pub(crate) fn check_size(bytes: usize) -> Result<()> {
    if bytes <= MAX_REQUEST_BYTES {
        return Ok(());
    }
    let message =
        format!("its keys and values have {bytes} bytes, the limit is {MAX_REQUEST_BYTES}");
    Err(Error::InvalidArgument { field: "request".to_owned(), message })
}

pub(crate) fn check_duration(
    field: &str,
    given: Duration,
    allowed: RangeInclusive<Duration>,
) -> Result<()> {
    if allowed.contains(&given) {
        return Ok(());
    }
    let [given, least, most] = [given, *allowed.start(), *allowed.end()].map(duration::format);
    Err(Error::invalid(field, format!("it is {given}, and must be {least} to {most}")))
}

/// The root cause of an error.
fn root<'a>(mut error: &'a (dyn StdError + 'static)) -> &'a (dyn StdError + 'static) {
    while let Some(source) = error.source() {
        error = source;
    }
    error
}

/// Describes a kind of plugin failure, for messages.
fn verb(kind: Kind) -> &'static str {
    match kind {
        Kind::Failed => "refused the command",
        Kind::Panic => "panicked",
        Kind::Trap => "trapped",
        Kind::OutOfFuel => "ran out of fuel",
        Kind::MemoryLimit => "reached its memory limit",
        Kind::CallDepth => "nested its calls too deeply",
        Kind::BadCall => "broke the plugin ABI",
        Kind::Unspecified => "failed",
    }
}

/// The message of [`Error::NotLeader`].
fn not_leader(leader: &str, address: &str) -> impl fmt::Display {
    if address.is_empty() {
        "the shard has no leader that the node asked knows of: it is electing one, or has lost its \
         majority; try again, and `raft-kv-client status` names the nodes that are missing"
            .to_owned()
    } else {
        format!("the node asked does not lead the shard: ask {leader} at {address}")
    }
}

#[cfg(test)]
mod tests;
