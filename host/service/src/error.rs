//! The one vocabulary of errors that clients are given. It is mapped to gRPC and
//! to HTTP in one place each, under `api`.

use raft_kv_common::bounds::{self, Bound};
use raft_kv_engine::QueryError;
use raft_kv_sandbox::PluginFailure;
use raft_kv_topology::{ETCD_PLUGIN, meta::MetaError};
use raft_kv_users::Role;
use raft_lite::{CommandFailure, Rejection, RequestError};

pub use raft_kv_sandbox::FailureKind;

/// The resource of a refusal for overload.
const OVERLOAD: &str = "more requests come than can be served in time (queue-delay)";

fn where_else(what: &str) -> &'static str {
    match what {
        "user" => " in the cluster: if the nodes' users files have it, edit or import those",
        _ => "",
    }
}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// The request itself is wrong. Nothing happened.
    #[error("{message}")]
    InvalidArgument {
        /// The field that is wrong.
        field: String,
        /// The allowed values.
        limit: String,
        message: String,
    },
    /// A retryable write has expired, or its expiry is too far in the future. Nothing happened.
    #[error("{}", not_open(.unix_ms, *.is_over))]
    NotOpen {
        /// The shard's time, in milliseconds since 1970.
        unix_ms: u64,
        /// Whether it came too late.
        is_over: bool,
    },
    /// Another node leads the shard, or none does. Nothing happened.
    #[error("this node does not lead shard {shard}{}{lost_majority}", at_leader(.leader))]
    NotLeader {
        shard: String,
        /// The leader's id and address, if known.
        leader: Option<(String, String)>,
        /// A clause that names the missing voters, if they leave no majority; otherwise empty.
        lost_majority: String,
    },
    /// The shard can not serve the request now. Nothing happened.
    #[error("{} is unavailable: {reason}", named(.shard))]
    ShardUnavailable { shard: String, reason: String },
    /// The shard does not own the key's slot any more. Nothing happened.
    #[error("{} does not own the key's slot any more", named(.shard))]
    StaleRouting {
        /// The shard that was asked.
        shard: String,
        /// Version of this node's routing table.
        version: u64,
        /// The shard that owns the slot, as far as known.
        owner: String,
        /// Id and address of its leader's node, if known.
        leader: Option<(String, String)>,
    },
    /// The shard is about to be merged into another, or deleted, or gets another plugin. Nothing
    /// happened.
    #[error(
        "shard {shard} is frozen for a merge, a deletion, a restore or a change of its plugin, or a \
         transaction has locked the key's slot (`raft-kv-client shard locks`)"
    )]
    Frozen { shard: String },
    /// The request has no valid token or certificate. Nothing happened.
    #[error("{message}")]
    Unauthenticated { message: String },
    /// The user lacks a role that the request needs. Nothing happened.
    #[error("{message}")]
    PermissionDenied {
        /// The user's name.
        user: &'static str,
        /// The missing role.
        role: Role,
        /// A readable message, which includes the key.
        message: String,
    },
    /// The named object does not exist.
    #[error("there is no {what} {name}{}", where_else(.what))]
    NotFound {
        /// `shard`, `node` or `operation`.
        what: String,
        name: String,
    },
    /// The request's keyspace does not take requests. Nothing happened.
    #[error("{message}")]
    NoKeyspace {
        /// Its name; empty if that is no longer known.
        name: String,
        /// Whether it is unknown, unfinished or deleted.
        message: String,
    },
    /// The keyspace is above its byte quota. Nothing happened.
    #[error(
        "keyspace {name} is above its quota of {max_bytes} bytes, and takes only reads and writes \
         that free space (of transactions, only deletes): remove data, or raise the quota with \
         `raft-kv-client keyspace quota` (keyspace-bytes)"
    )]
    KeyspaceFull { name: String, max_bytes: u64 },
    /// A precondition on the cluster's state does not hold. Nothing happened.
    #[error("{message}")]
    Conflict { message: String },
    /// The plugin refused or failed the command. Nothing was written.
    #[error("the plugin {}: {message}", verb(.kind))]
    Plugin {
        kind: FailureKind,
        /// The plugin's own code.
        code: u32,
        message: String,
    },
    /// The shard runs another plugin than the request is meant for. Nothing
    /// happened.
    #[error(
        "shard {shard} runs the plugin {plugin}, not the key-value store: \
         use {}, or a keyspace that runs kv",
        way_to(.plugin)
    )]
    OtherPlugin { shard: String, plugin: String },
    /// A call on objects met a plugin that describes none.
    #[error(
        "shard {shard} runs the plugin {plugin}, which has no objects: name your plugin's keyspace, \
         and build its module with `raft-kv-plugin`"
    )]
    NoObjects { shard: String, plugin: String },
    /// A watch cannot continue without a gap.
    #[error(
        "the events of {} after the watch's position are no longer kept: watch without a token, \
         and read the state again (compacted)",
        named(.shard)
    )]
    Compacted { shard: String },
    /// The keyspace or its plugin does not provide the events that a watch asks for.
    #[error("{0}")]
    NoEvents(String),
    /// A queue or budget is full. Nothing happened.
    #[error("the node has too much to do: {resource}; try again later")]
    ResourceExhausted {
        resource: String,
        /// Whether the node sheds load, rather than one of its bounds being reached.
        is_overload: bool,
    },
    /// The caller is at one of its own limits, or its keyspace at its rate quota. Nothing happened.
    #[error("{limit}, and has to wait {retry_after_ms} ms")]
    CallerLimit {
        /// Names the caller and the limit.
        limit: String,
        /// The limit's name, for programs.
        name: &'static str,
        /// The time until the caller is served again; above 0.
        retry_after_ms: u64,
    },
    /// A disk is nearly full. Nothing happened.
    #[error(
        "the disk of node {node} is nearly full: shard {shard} takes only reads and writes that \
         free space; make room there, or move the replica away"
    )]
    DiskFull { shard: String, node: String },
    /// An earlier attempt of the write took effect, but its response is not stored.
    #[error(
        "the write took effect when it was sent first; its answer was too long to be kept, or a \
         secret: read what it wrote (kept-answer)"
    )]
    AnswerNotKept,
    /// Whether the write took effect is not known.
    #[error("the outcome is unknown: {reason}")]
    OutcomeUnknown { reason: String },
    /// The node failed.
    #[error("internal error: {0}")]
    Internal(String),
}

fn named(shard: &str) -> String {
    match shard {
        "" => "the shard".to_owned(),
        shard => format!("shard {shard}"),
    }
}

fn at_leader(leader: &Option<(String, String)>) -> String {
    match leader {
        Some((node, address)) => format!(": {node} at {address} does"),
        None => ", and knows of no leader".to_owned(),
    }
}

fn not_open(unix_ms: &u64, is_over: bool) -> String {
    if is_over {
        format!(
            "the write's time had passed before it could take effect: it is {unix_ms} ms since \
             1970 by the shard's clock"
        )
    } else {
        format!(
            "not_after_ms is out of bounds: it has to be a time within the next hour, and it is \
             {unix_ms} ms since 1970 by the cluster's clock"
        )
    }
}

/// The interface to use for a plugin other than the key-value store.
fn way_to(plugin: &str) -> &'static str {
    match plugin {
        ETCD_PLUGIN => "a client of etcd, such as etcdctl",
        _ => "the StateMachine service (`call`, /apply, /query), `transact`",
    }
}

fn verb(kind: &FailureKind) -> &'static str {
    match kind {
        FailureKind::Failed => "refused the command",
        FailureKind::Panic => "panicked",
        FailureKind::Trap => "trapped",
        FailureKind::OutOfFuel => "ran out of fuel",
        FailureKind::MemoryLimit => "reached its memory limit",
        FailureKind::CallDepth => "recursed too deeply",
        FailureKind::BadCall => "broke the rules of the plugin ABI",
    }
}

impl ServiceError {
    /// A wrong field.
    pub fn invalid(field: &str, limit: &str, message: &str) -> Self {
        ServiceError::InvalidArgument {
            field: field.to_owned(),
            limit: limit.to_owned(),
            message: message.to_owned(),
        }
    }

    /// A field that does not fit the cluster's state.
    pub(super) fn invalid_in_meta(field: &str, message: &str) -> Self {
        ServiceError::invalid(field, "what makes sense as things are", message)
    }

    /// The error for a response that is not in the key-value store's format.
    pub(super) fn foreign_response(error: impl std::fmt::Display) -> Self {
        ServiceError::Internal(format!(
            "the shard's plugin does not answer like the key-value store ({error}); \
             use the StateMachine service for other plugins"
        ))
    }

    /// Counts that a bound was reached, and returns its error. Nothing happened.
    pub fn of_bound(bound: Bound) -> Self {
        let what = match bound {
            Bound::AnswerBytes => "answers wait to be sent",
            Bound::RequestBytes => "the answers to one request are too long",
            Bound::EntryOutput => "the commands of one log entry answer, write or cost too much",
            Bound::EntryCost => "the commands of one log entry cost too much",
            Bound::MessageItems => "the lists of a message have too many items",
            Bound::SessionResults => "the session has too many results that were not acknowledged",
            Bound::PluginLog => "a plugin logs too much",
            Bound::MaxConnections => "there are too many connections",
            Bound::MaxRequests => "there are too many requests at once",
            Bound::MaxWatches => "it, or the keyspace, has too many watches and waiting queries",
            Bound::WatchBytes => "this watch was not read while others waited for its memory",
            Bound::HealthCalls => "there are too many calls of the health service at once",
            Bound::TlsHandshakes => "there are too many TLS handshakes at once",
            Bound::MaxIncomingBytes => "too much is on its way in",
            Bound::MaxPausedPipelines => "too many pipelines are paused",
            Bound::NodeRequestBytes => "the requests under way are too long",
            Bound::NodeMemoryBytes => "there is too little memory for more large requests",
            Bound::Uploads => "too many modules wait to be compiled",
            Bound::ScanTime => "the scans of a query take too long",
            Bound::LongReads => "there are too many long reads at once",
            Bound::ProposalBytes => "too many commands wait to be applied",
            Bound::RequestTimeout => "the time for the request is over",
            Bound::Silence => "the client is silent for too long",
            Bound::KeyBytes => "a key is too long",
            Bound::ValueBytes => "a value is too long",
            Bound::BatchOperations => "a batch has too many operations",
            Bound::ScanPairs => "a page has too many pairs",
            Bound::AdminReceipts => "too many admin requests with ids came in the last 30 minutes",
            Bound::KeptAnswer => "an answer is too long to be kept",
            Bound::ModuleBytes => "a module is too long",
            Bound::HeavyCpu => "requests with very long answers give way to light ones",
            Bound::CompileMemoryBytes => "compiling a module takes too much memory",
            Bound::CompileCpuSeconds => "compiling a module takes too long",
            Bound::CallerRequests
            | Bound::CallerBytes
            | Bound::CallerConnections
            | Bound::CallerStreams => "the caller is at its limit",
            Bound::TrackedCallers => "there are too many callers",
        };
        ServiceError::exhausted(bound.refusal(what))
    }

    /// The refusal of a full queue or budget.
    pub fn exhausted(resource: String) -> Self {
        ServiceError::ResourceExhausted { resource, is_overload: false }
    }

    /// Counts a refusal for overload, and returns its error. Nothing happened.
    #[doc(hidden)]
    pub fn overload() -> Self {
        bounds::OVERLOAD_REFUSALS.inc();
        ServiceError::ResourceExhausted { is_overload: true, resource: OVERLOAD.to_owned() }
    }

    #[doc(hidden)]
    pub fn is_overload(&self) -> bool {
        matches!(self, ServiceError::ResourceExhausted { is_overload: true, .. })
    }

    /// Whether the request had no effect, and is retryable after a routing update or an unfreeze.
    pub(super) fn is_passing(&self) -> bool {
        matches!(self, ServiceError::StaleRouting { .. } | ServiceError::Frozen { .. })
    }

    /// Whether a byte quota or a nearly full disk refused the request.
    pub(super) fn lacks_room(&self) -> bool {
        matches!(self, ServiceError::DiskFull { .. } | ServiceError::KeyspaceFull { .. })
    }

    /// `node` is the id and address of the one that the error names.
    pub(super) fn of_request(
        error: RequestError,
        shard: &str,
        node: Option<(String, String)>,
    ) -> Self {
        let shard = shard.to_owned();
        match error {
            RequestError::NotLeader { .. } => {
                ServiceError::NotLeader { shard, leader: node, lost_majority: String::new() }
            }
            RequestError::DiskFull { node: number } => {
                let node = node.map_or_else(|| number.to_string(), |(id, _)| id);
                ServiceError::DiskFull { shard, node }
            }
            RequestError::Overloaded => ServiceError::exhausted(format!("queue of shard {shard}")),
            RequestError::Abandoned => ServiceError::of_bound(Bound::RequestTimeout),
            RequestError::Unavailable(reason) => ServiceError::ShardUnavailable { shard, reason },
            RequestError::OutcomeUnknown(reason) => ServiceError::OutcomeUnknown { reason },
            RequestError::Refused(reason) => ServiceError::Conflict {
                message: format!("shard {shard} refuses the change: {reason}"),
            },
            RequestError::Stopping => {
                ServiceError::OutcomeUnknown { reason: RequestError::Stopping.to_string() }
            }
        }
    }

    pub(super) fn of_rejection(rejection: Rejection, shard: &str) -> Self {
        let shard = shard.to_owned();
        match rejection {
            Rejection::SlotNotOwned => {
                ServiceError::StaleRouting { shard, version: 0, owner: String::new(), leader: None }
            }
            Rejection::StaleEpoch => ServiceError::ShardUnavailable {
                shard,
                reason: "it or its members changed meanwhile".to_owned(),
            },
            Rejection::Frozen
            | Rejection::KeyMissing
            | Rejection::CallerMissing
            | Rejection::OtherProtocol => ServiceError::Frozen { shard },
            Rejection::Answered => ServiceError::InvalidArgument {
                field: "sequence".to_owned(),
                limit: "not below what the session has acknowledged".to_owned(),
                message: "the client has said before that it needs no result of this write"
                    .to_owned(),
            },
            Rejection::OtherCommand => ServiceError::InvalidArgument {
                field: "sequence".to_owned(),
                limit: "a number of its own for each write of a session".to_owned(),
                message: "the session gave this number to another write before: nothing was done"
                    .to_owned(),
            },
            Rejection::AnswerNotKept => {
                Bound::KeptAnswer.reached();
                ServiceError::AnswerNotKept
            }
            Rejection::EntryFull => ServiceError::of_bound(Bound::EntryOutput),
            Rejection::SessionFull => ServiceError::of_bound(Bound::SessionResults),
            // The router fills in the shard's time.
            Rejection::Expired => ServiceError::NotOpen { unix_ms: 0, is_over: true },
            Rejection::TooFarOff => ServiceError::NotOpen { unix_ms: 0, is_over: false },
        }
    }

    /// A request of the key-value store, whose key was not kept, met a plugin that asks for keys.
    pub(super) fn key_not_kept(shard: &str) -> Self {
        let reason = "its plugin has just been changed".to_owned();
        ServiceError::ShardUnavailable { shard: shard.to_owned(), reason }
    }

    pub(super) fn of_query(error: QueryError, shard: &str) -> Self {
        match error {
            QueryError::NoShard(_) => ServiceError::of_rejection(Rejection::SlotNotOwned, shard),
            QueryError::Frozen | QueryError::Switching => {
                ServiceError::of_rejection(Rejection::Frozen, shard)
            }
            QueryError::ScanTime => ServiceError::of_bound(Bound::ScanTime),
            QueryError::Host(error) => ServiceError::Internal(error.to_string()),
            QueryError::Storage(error) => ServiceError::Internal(error.to_string()),
        }
    }
}

impl From<MetaError> for ServiceError {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::NotFound { what, name } => {
                ServiceError::NotFound { what: what.to_owned(), name }
            }
            MetaError::Conflict(message) => ServiceError::Conflict { message },
            MetaError::Invalid { field, message } => ServiceError::invalid_in_meta(field, &message),
        }
    }
}

impl From<PluginFailure> for ServiceError {
    fn from(failure: PluginFailure) -> Self {
        let PluginFailure { kind, code, message } = failure;
        ServiceError::Plugin { kind, code, message }
    }
}

impl From<CommandFailure> for ServiceError {
    fn from(failure: CommandFailure) -> Self {
        let CommandFailure { kind, code, message } = failure;
        match FailureKind::ALL.into_iter().find(|known| *known as u32 == kind) {
            Some(kind) => ServiceError::Plugin { kind, code, message },
            None => ServiceError::Internal(format!("unknown kind of plugin failure {kind}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_without_a_shard_name_leaves_no_gap_in_its_message() {
        let stale = |shard| ServiceError::of_rejection(Rejection::SlotNotOwned, shard).to_string();
        assert_eq!(stale(""), "the shard does not own the key's slot any more");
        assert_eq!(stale("a"), "shard a does not own the key's slot any more");
        let unavailable = ServiceError::key_not_kept("").to_string();
        assert!(unavailable.starts_with("the shard is unavailable: "), "{unavailable}");
    }
}
