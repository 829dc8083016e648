//! The user, the deadline, the request id and the keyspace of an admin call.
//!
//! Admin calls share their code with the node's own tasks, which have no caller. So these belong to the
//! task that serves the call, and are not passed along. Tasks that it spawns do not inherit them.

use std::time::{Duration, Instant};

use xxhash_rust::xxh3::xxh3_64;

use super::{CallOptions, Caller, KeyspaceId};

/// A wait leaves a quarter of the caller's time for the answer to arrive, and at most this.
const LONGEST_MARGIN: Duration = Duration::from_secs(1);

tokio::task_local! {
    static DEADLINE: Option<Instant>;
    static REQUEST_ID: u64;
    static KEYSPACE: KeyspaceId;
    static CALLER: Option<Caller>;
}

/// Runs an admin call for a user, whose roles decide what its views show.
pub async fn with_caller<T>(caller: Option<Caller>, call: impl Future<Output = T>) -> T {
    CALLER.scope(caller, call).await
}

/// The user of the admin call that this task serves; none on a node without users.
pub(super) fn user() -> Option<Caller> {
    CALLER.try_with(|caller| *caller).ok().flatten()
}

/// Runs an admin call that acts on one keyspace.
pub async fn with_keyspace<T>(keyspace: KeyspaceId, call: impl Future<Output = T>) -> T {
    KEYSPACE.scope(keyspace, call).await
}

/// The keyspace of the admin call that this task serves; `default` if it has none.
pub fn current_keyspace() -> KeyspaceId {
    KEYSPACE.try_with(|keyspace| *keyspace).unwrap_or_default()
}

/// The request id for a user's idempotency key. The derivation must not change between versions.
pub fn request_id_of(key: &str, caller: Option<Caller>) -> u64 {
    let id = xxh3_64(key.as_bytes()).max(1);
    caller.map_or(id, |caller| caller.own_request(id))
}

/// Runs an admin call that takes effect once for this id. With 0 it keeps the id that it has, if any.
pub async fn with_request_id<T>(id: u64, call: impl Future<Output = T>) -> T {
    REQUEST_ID.scope(if id == 0 { request_id() } else { id }, call).await
}

/// The request id of the admin call that this task serves; 0 for none.
pub(super) fn request_id() -> u64 {
    REQUEST_ID.try_with(|id| *id).unwrap_or(0)
}

/// Runs an admin call. Its commands for meta carry `deadline`, and its waits for operations end before it.
pub async fn with_deadline<T>(deadline: Option<Instant>, call: impl Future<Output = T>) -> T {
    DEADLINE.scope(deadline, call).await
}

/// The options of the admin call that this task serves; the defaults if it serves none.
pub(super) fn options() -> CallOptions {
    let deadline = DEADLINE.try_with(|deadline| *deadline).ok().flatten();
    CallOptions { deadline, ..CallOptions::default() }
}

/// Shortens a wait so that the caller gets its answer before the deadline.
pub(super) fn in_time(wait: Duration) -> Duration {
    ending_before(options().deadline, wait)
}

/// The same for any deadline.
pub(super) fn ending_before(deadline: Option<Instant>, wait: Duration) -> Duration {
    let Some(deadline) = deadline else { return wait };
    let left = deadline.saturating_duration_since(Instant::now());
    wait.min(left - LONGEST_MARGIN.min(left / 4))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_deadline_holds_only_within_its_call() {
        let hour = Duration::from_secs(3600);
        let deadline = Some(Instant::now() + hour);
        let call = async {
            assert_eq!(options().deadline, deadline);
            assert!(in_time(2 * hour) <= hour - LONGEST_MARGIN);
            assert_eq!(in_time(hour / 2), hour / 2);
        };
        with_deadline(deadline, call).await;
        assert_eq!(options().deadline, None);
        assert_eq!(in_time(2 * hour), 2 * hour);
    }
}
