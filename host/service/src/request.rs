//! A command or query for any plugin: its terms, its checks, and its form in the log. Single requests,
//! batches and transactions share these rules.

mod authorize;
mod for_plugin;
mod method;

use bytes::Bytes;
use raft_kv_common::bounds::Bound;
use raft_kv_sandbox::without_visitor;
use raft_kv_storage::Slot;
use raft_lite::Command;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Admission, Consistency, Once, Routing, ServiceError, WriteOptions, admission::check_length,
    routing::ShardRoute,
};
use crate::metrics::OperationKind;

pub(super) use authorize::authorize;
pub(super) use for_plugin::{caller_of, for_log_of, name_caller, name_protocol, trace_for};
pub(super) use method::{method_name, method_of};

/// Version tag of the fingerprint algorithm; see [`Command`]. A new algorithm needs a new tag.
const FINGERPRINT: u32 = 2 << 24;
/// How far in the future a retryable write's expiry may be.
const LONGEST_ONCE_MS: u64 = 3_600_000;

/// A command or a query of a batch or pipeline, until it is routed with the others.
#[derive(Clone, Debug)]
pub struct Request {
    /// The routing key. The router keeps it only if the shard may need it.
    pub key: Bytes,
    /// The plugin's input.
    pub payload: Bytes,
    pub terms: RequestTerms,
}

/// The attributes of a command or query that the router needs.
#[derive(Clone, Copy, Debug)]
pub struct RequestTerms {
    pub kind: RequestKind,
    /// Deduplicates retries of a command.
    pub once: Option<Once>,
    /// The kind of operation, as counted in metrics.
    pub operation: OperationKind,
}

impl RequestTerms {
    /// The terms of a command for any plugin.
    pub(super) fn of_command(options: WriteOptions) -> Self {
        RequestTerms {
            kind: RequestKind::Apply,
            once: options.once,
            operation: OperationKind::Apply,
        }
    }
}

/// Command or query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Change the state, through the log.
    Apply,
    /// Read the state.
    Query(Consistency),
}

/// Checks a request for any plugin, and gives its terms.
pub(super) fn plugin_terms(
    admission: &Admission,
    (key, payload): (&[u8], &[u8]),
    kind: RequestKind,
    once: Option<Once>,
) -> Result<RequestTerms, ServiceError> {
    let (field, operation) = match kind {
        RequestKind::Apply => ("command", OperationKind::Apply),
        RequestKind::Query(_) => ("request", OperationKind::Query),
    };
    admission.check_key(key)?;
    let limit = admission.limits.command_bytes();
    check_length(field, payload.len(), limit, Bound::ValueBytes)?;
    Ok(RequestTerms { kind, once, operation })
}

/// Validates a write's deduplication id and expiry. `cluster_ms` returns the cluster's time.
pub(super) fn check_once(
    routing: &Routing,
    once: Option<Once>,
    route: &ShardRoute,
    cluster_ms: impl FnOnce() -> u64,
) -> Result<(), ServiceError> {
    let Some(once) = once else { return Ok(()) };
    let refuse = |field: &str, limit: &str| {
        let message = format!("{field} is out of bounds: it has to be {limit}");
        Err(ServiceError::invalid(field, limit, &message))
    };
    if once.session == 0 {
        return refuse("session", "above 0");
    }
    if once.acked_below > once.sequence {
        return refuse("acked_below", "at most the write's own sequence number");
    }
    // `time_of` is never behind the cluster's time, so most writes pass without a look at the shard.
    if (1..=cluster_ms().saturating_add(LONGEST_ONCE_MS)).contains(&once.not_after_ms) {
        return Ok(());
    }
    let unix_ms = routing.time_of(route);
    // Without an agreed cluster time, the node cannot judge whether an expiry is too distant.
    let is_far_off = routing.agreed_unix_ms().is_some()
        && once.not_after_ms > unix_ms.saturating_add(LONGEST_ONCE_MS);
    if once.not_after_ms == 0 || is_far_off {
        return Err(ServiceError::NotOpen { unix_ms, is_over: false });
    }
    Ok(())
}

/// Whether a command only removes data, and so is accepted on a nearly full disk.
pub(super) fn removes(operation: &OperationKind) -> bool {
    *operation == OperationKind::Delete
}

/// The command of a request. The caller attaches the routing key if the shard may need it.
pub(super) fn command(slot: Slot, key: &[u8], payload: Bytes, terms: RequestTerms) -> Command {
    let mut command = Command { slot: slot.0, payload, ..Default::default() };
    if let Some(once) = terms.once {
        command.session = once.session;
        command.sequence = once.sequence;
        command.not_after_ms = once.not_after_ms;
        command.acked_below = once.acked_below;
        // The payloads of the key-value store contain their keys. A retry has the same fingerprint
        // whether or not its key enters the log.
        let seed = if terms.operation == OperationKind::Apply { xxh3_64(key) } else { 0 };
        let hash = xxh3_64_with_seed(without_visitor(&command.payload), seed);
        command.fingerprint = FINGERPRINT | (hash as u32 >> 8);
    }
    command
}

#[cfg(test)]
mod tests {
    use super::{for_plugin::for_log, *};

    #[test]
    fn a_key_enters_the_log_only_for_a_plugin_that_asks_and_a_retry_keeps_its_fingerprint() {
        let logged = |key: &'static str, takes_key| {
            let terms = RequestTerms {
                kind: RequestKind::Apply,
                once: Some(Once {
                    session: 1,
                    sequence: 1,
                    not_after_ms: 1,
                    acked_below: 0,
                    is_of_key: false,
                }),
                operation: OperationKind::Apply,
            };
            let command = command(Slot(0), key.as_bytes(), "add".into(), terms);
            let commands = [Command { key: Some(key.into()), ..command }];
            for_log(&commands, takes_key, None).into_owned().remove(0)
        };
        let (without, with) = (logged("a", false), logged("a", true));
        assert_eq!(without.key, None);
        assert_eq!(with, Command { key: Some("a".into()), ..without });
        assert_ne!(with.fingerprint, logged("b", true).fingerprint);
    }
}
