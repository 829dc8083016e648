//! Atomic batches.

use std::{iter, sync::Arc, time::Duration};

use raft_kv_proto::{
    message,
    v1::{self, compare::Condition},
};

use crate::{
    call::{Cluster, mismatched},
    error::{Error, Result},
    operation::{Operation, Outcome, PutOptions},
    request::{Reply, Request},
    value::{IntoBytes, Version},
};

/// Conditions, and operations that all take effect if all conditions hold; made by
/// [`RaftKVClient::atomic`](crate::RaftKVClient::atomic).
///
/// It takes any keys of the keyspace, in up to 128 slots; keys that share a `{tag}` are cheapest.
/// Operations run in the order given, and each sees the effects of the earlier ones. Gets and
/// [`read_many`](crate::RaftKVClient::read_many) never see a partial result.
///
/// ```no_run
/// # use raft_kv_client::{AtomicOutcome, RaftKVClient, Error};
/// # async fn example(client: RaftKVClient) -> Result<(), Error> {
/// let moved = client
///     .atomic()
///     .if_exists("{order 7}paid")
///     .if_absent("{order 7}sent")
///     .put("{order 7}sent", "today")
///     .increment("{order 7}steps", 1);
/// match moved.send().await? {
///     AtomicOutcome::Held(outcomes) => println!("{outcomes:?}"),
///     AtomicOutcome::Failed { compare, .. } => println!("condition {compare} does not hold"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "an atomic request does nothing until it is sent"]
pub struct Atomic {
    cluster: Arc<Cluster>,
    compares: Vec<v1::Compare>,
    operations: Vec<Operation>,
}

/// The outcome of an atomic request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtomicOutcome {
    /// All conditions held. Contains each operation's outcome.
    Held(Vec<Outcome>),
    /// A condition did not hold, and nothing was done.
    Failed {
        /// The index of a failed condition, from 0: the first one, if the keys share a `{tag}`.
        compare: usize,
        /// The version of its key; [`Version::ABSENT`] if that does not exist.
        version: Version,
    },
}

impl Atomic {
    pub(crate) fn new(cluster: Arc<Cluster>) -> Self {
        Self { cluster, compares: Vec::new(), operations: Vec::new() }
    }

    /// Only if the key has this version; [`Version::ABSENT`], or 0, if it must not exist.
    pub fn if_version(self, key: impl IntoBytes, version: impl Into<Version>) -> Self {
        self.compare(key, Condition::Version(version.into().0))
    }

    /// Only if the key does not exist.
    pub fn if_absent(self, key: impl IntoBytes) -> Self {
        self.compare(key, Condition::Exists(false))
    }

    /// Only if the key exists.
    pub fn if_exists(self, key: impl IntoBytes) -> Self {
        self.compare(key, Condition::Exists(true))
    }

    fn compare(mut self, key: impl IntoBytes, condition: Condition) -> Self {
        let condition = Some(condition);
        self.compares.push(message!(v1::Compare { key: key.into_bytes(), condition }));
        self
    }

    /// Sets a key.
    pub fn put(self, key: impl IntoBytes, value: impl IntoBytes) -> Self {
        self.then(Operation::put(key, value))
    }

    /// Sets a key that expires after `ttl`.
    pub fn put_with_ttl(self, key: impl IntoBytes, value: impl IntoBytes, ttl: Duration) -> Self {
        self.then(Operation::put_with(key, value, PutOptions::new().ttl(ttl)))
    }

    /// Reads a key, as the operations before this one left it.
    pub fn get(self, key: impl IntoBytes) -> Self {
        self.then(Operation::get(key))
    }

    /// Removes a key.
    pub fn delete(self, key: impl IntoBytes) -> Self {
        self.then(Operation::delete(key))
    }

    /// Adds to a key's numeric value.
    pub fn increment(self, key: impl IntoBytes, delta: i64) -> Self {
        self.then(Operation::increment(key, delta))
    }

    /// Adds to a key's numeric value. If that creates the key, the key expires after `ttl`.
    pub fn increment_with_ttl(self, key: impl IntoBytes, delta: i64, ttl: Duration) -> Self {
        self.then(Operation::increment_with_ttl(key, delta, ttl))
    }

    /// Adds an operation, which must be neither conditional nor a stale read.
    pub fn then(mut self, operation: Operation) -> Self {
        self.operations.push(operation);
        self
    }

    /// Sends the request.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the request is too large, and
    /// [`Error::Plugin`] if an operation fails; none took effect then.
    pub async fn send(self) -> Result<AtomicOutcome> {
        self.run(true).await
    }

    /// Only a write is ordered behind abandoned writes.
    pub(crate) async fn run(self, is_write: bool) -> Result<AtomicOutcome> {
        let Self { cluster, compares, operations } = self;
        let count = operations.len();
        let wire = |operation: Operation| operation.into_wire(&mut iter::empty());
        let operations = operations.into_iter().map(wire).collect();
        let request = message!(v1::AtomicRequest {
            compares,
            operations,
            once: is_write.then(v1::Once::default)
        });
        let response = match cluster.run(Request::Atomic(request)).await? {
            Reply::Atomic(response) => response,
            _ => return Err(mismatched()),
        };
        if let Some(v1::FailedCompare { compare, version, .. }) = response.failed {
            let compare = compare as usize;
            return Ok(AtomicOutcome::Failed { compare, version: Version(version) });
        }
        let outcomes = response.results.into_iter().map(Outcome::from_result);
        let outcomes = outcomes.collect::<Result<Vec<_>>>()?;
        if !response.held || outcomes.len() != count {
            let message = format!("{} of {count} operations", outcomes.len());
            return Err(Error::BadResponse { message });
        }
        Ok(AtomicOutcome::Held(outcomes))
    }
}
