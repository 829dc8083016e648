//! Many key-value operations in one call.
//!
//! Operations on the same key take effect in the given order; others run concurrently. They run in
//! waves: a wave ends where an operation must see, or must not be seen by, an earlier one on its
//! key. Writes of one key need no new wave, because the log keeps their order.
//!
//! A write that fails with a retryable error may be sent again, or may still take effect. So
//! the later waves do not run the operations on its key: they would overtake it. On a full
//! disk or keyspace that holds for puts and increments only: reads and deletes must go on.

use std::{collections::BTreeMap, time::Instant};

use bytes::Bytes;
use raft_kv_common::bounds::Bound;

use super::{
    Expected, IncrementTerms, KvFront, Number, PutTerms, Versioned, read_delete, read_get,
    read_increment, read_put,
};
use crate::{
    CallOptions, Consistency, Once, Request, RequestKind, RequestTerms, ServiceError,
    admission::check_length, metrics::OperationKind,
};

/// One operation of a batch.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Sets a key.
    Put {
        key: Bytes,
        value: Bytes,
        terms: PutTerms,
        /// Deduplicates retries.
        once: Option<Once>,
    },
    /// Reads a key.
    Get {
        key: Bytes,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// Removes a key.
    Delete {
        key: Bytes,
        expected: Expected,
        /// Deduplicates retries.
        once: Option<Once>,
    },
    /// Adds to a key's integer value.
    Increment {
        key: Bytes,
        terms: IncrementTerms,
        /// Deduplicates retries.
        once: Option<Once>,
    },
}

/// The result of a successful operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationReply {
    /// The version written.
    Put(u64),
    /// The value found.
    Get(Option<Versioned>),
    /// Whether the key existed.
    Delete(bool),
    /// The value after the increment.
    Increment(Number),
}

/// The kinds of operation of the key-value store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KvKind {
    /// Sets a key.
    Put,
    /// Reads a key.
    Get,
    /// Removes a key.
    Delete,
    /// Adds to a number.
    Increment,
}

impl KvKind {
    /// Decodes the plugin's response to an operation of this kind.
    pub fn reply(self, response: Bytes) -> Result<OperationReply, ServiceError> {
        Ok(match self {
            KvKind::Put => OperationReply::Put(read_put(&response)?),
            KvKind::Get => OperationReply::Get(read_get(response)?),
            KvKind::Delete => OperationReply::Delete(read_delete(&response)?),
            KvKind::Increment => OperationReply::Increment(read_increment(&response)?),
        })
    }
}

impl Operation {
    pub(super) fn key(&self) -> &Bytes {
        match self {
            Operation::Put { key, .. }
            | Operation::Get { key, .. }
            | Operation::Delete { key, .. }
            | Operation::Increment { key, .. } => key,
        }
    }

    pub fn kind(&self) -> KvKind {
        match self {
            Operation::Put { .. } => KvKind::Put,
            Operation::Get { .. } => KvKind::Get,
            Operation::Delete { .. } => KvKind::Delete,
            Operation::Increment { .. } => KvKind::Increment,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Operation::Put { key, value, .. } => key.len() + value.len(),
            _ => self.key().len(),
        }
    }

    fn is_read(&self) -> bool {
        matches!(self, Operation::Get { .. })
    }
}

impl KvFront {
    /// Runs the operations, and returns one result for each, in order.
    pub async fn batch(
        &self,
        operations: Vec<Operation>,
        options: CallOptions,
    ) -> Result<Vec<Result<OperationReply, ServiceError>>, ServiceError> {
        let limit = self.admission.limits.batch_operations;
        if operations.len() > limit {
            let message =
                format!("the batch has {} operations, the limit is {limit}", operations.len());
            let message = Bound::BatchOperations.refusal(&message);
            return Err(ServiceError::invalid("operations", &format!("at most {limit}"), &message));
        }
        let bytes = operations.iter().map(Operation::bytes).sum();
        check_length(
            "operations",
            bytes,
            self.admission.limits.request_bytes,
            Bound::RequestBytes,
        )?;
        let mut results = Vec::with_capacity(operations.len());
        let deadline = self.admission.deadline(options);
        let options = CallOptions { deadline: Some(deadline), ..options };
        let mut left = self.admission.limits.request_bytes;
        let mut stopped_keys = StoppedKeys::default();
        for wave in waves(operations) {
            if Instant::now() >= deadline {
                let late = ServiceError::of_bound(Bound::RequestTimeout);
                // A client sends an operation again together with the write that stopped it.
                let checks = wave.iter().map(|operation| stopped_keys.check(operation));
                results.extend(
                    checks.map(|check| self.admission.admitted(check.and(Err(late.clone())))),
                );
                continue;
            }
            let requests = wave.iter().map(|operation| {
                stopped_keys.check(operation).and_then(|()| self.request_of(operation))
            });
            let requests = requests.collect();
            let mut replies = self.router.run_checked(requests, options).await;
            stopped_keys.note(&wave, &replies);
            // A write has taken effect by now, and its reply is short.
            let reads = wave.iter().zip(&mut replies).filter(|(operation, _)| operation.is_read());
            for (_, reply) in reads {
                let bytes = reply.as_ref().map_or(0, Bytes::len);
                match left.checked_sub(bytes) {
                    Some(rest) => left = rest,
                    // Clients limit the size of the messages that they accept.
                    None => {
                        *reply = self
                            .admission
                            .admitted(Err(ServiceError::of_bound(Bound::RequestBytes)))
                    }
                }
            }
            let replies = wave.iter().zip(replies);
            results.extend(replies.map(|(operation, reply)| operation.kind().reply(reply?)));
        }
        Ok(results)
    }

    /// Encodes an operation for the shard's plugin.
    pub fn request_of(&self, operation: &Operation) -> Result<Request, ServiceError> {
        let key = operation.key().clone();
        let operation_kind = match operation.kind() {
            KvKind::Put => OperationKind::Put,
            KvKind::Get => OperationKind::Get,
            KvKind::Delete => OperationKind::Delete,
            KvKind::Increment => OperationKind::Increment,
        };
        let (payload, kind, once) = match operation {
            Operation::Put { key, value, terms, once } => {
                (self.put_command(key, value, *terms)?, RequestKind::Apply, *once)
            }
            Operation::Get { key, consistency } => {
                (self.get_request(key)?, RequestKind::Query(*consistency), None)
            }
            Operation::Delete { key, expected, once } => {
                (self.delete_command(key, *expected)?, RequestKind::Apply, *once)
            }
            Operation::Increment { key, terms, once } => {
                (self.increment_command(key, *terms)?, RequestKind::Apply, *once)
            }
        };
        Ok(Request { key, payload, terms: RequestTerms { kind, once, operation: operation_kind } })
    }
}

/// The keys of a batch whose remaining operations are not run, and the error that these get.
#[derive(Default)]
struct StoppedKeys(BTreeMap<Bytes, ServiceError>);

impl StoppedKeys {
    fn check(&self, operation: &Operation) -> Result<(), ServiceError> {
        match (self.0.get(operation.key()), operation.kind()) {
            (None, _) => Ok(()),
            (Some(error), KvKind::Get | KvKind::Delete) if error.lacks_room() => Ok(()),
            (Some(error), _) => Err(error.clone()),
        }
    }

    /// Stops the keys of the writes that failed with a retryable error.
    fn note(&mut self, wave: &[Operation], replies: &[Result<Bytes, ServiceError>]) {
        for (operation, reply) in wave.iter().zip(replies) {
            if let Err(error) = reply
                && !operation.is_read()
                && let Some(error) = error_of_successors(error)
            {
                let stop = self.0.entry(operation.key().clone()).or_insert_with(|| error.clone());
                // Any other error stops more operations.
                if stop.lacks_room() {
                    *stop = error;
                }
            }
        }
    }
}

/// The error of the operations that follow a failed write of their key; `None` if they run.
fn error_of_successors(error: &ServiceError) -> Option<ServiceError> {
    match error {
        // Their own outcome is known: they had no effect.
        ServiceError::OutcomeUnknown { .. } => Some(ServiceError::ShardUnavailable {
            shard: String::new(),
            reason: "an earlier write of this key in the batch has an unknown outcome, so this \
                     operation was not run"
                .to_owned(),
        }),
        ServiceError::NotLeader { .. }
        | ServiceError::ShardUnavailable { .. }
        | ServiceError::StaleRouting { .. }
        | ServiceError::Frozen { .. }
        | ServiceError::NotOpen { .. }
        | ServiceError::DiskFull { .. }
        | ServiceError::KeyspaceFull { .. }
        | ServiceError::CallerLimit { .. }
        | ServiceError::ResourceExhausted { .. } => Some(error.clone()),
        _ => None,
    }
}

/// Cuts operations into waves.
fn waves(operations: Vec<Operation>) -> Vec<Vec<Operation>> {
    // Keys are compared only if reads and writes are mixed.
    if operations.iter().all(Operation::is_read) || !operations.iter().any(Operation::is_read) {
        return vec![operations];
    }
    let mut waves = Vec::new();
    let mut wave = Vec::new();
    // For each key of the wave whether it is read or written in it.
    let mut touched: BTreeMap<Bytes, bool> = BTreeMap::new();
    for operation in operations {
        let is_read = operation.is_read();
        if touched.get(operation.key()).is_some_and(|was_read| *was_read != is_read) {
            waves.push(std::mem::take(&mut wave));
            touched.clear();
        }
        touched.insert(operation.key().clone(), is_read);
        wave.push(operation);
    }
    waves.push(wave);
    waves
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(key: &'static str) -> Operation {
        let (key, value) = (key.into(), Bytes::new());
        Operation::Put { key, value, terms: PutTerms::default(), once: None }
    }

    fn get(key: &'static str) -> Operation {
        Operation::Get { key: key.into(), consistency: Consistency::Linearizable }
    }

    fn lengths(operations: Vec<Operation>) -> Vec<usize> {
        waves(operations).iter().map(Vec::len).collect()
    }

    #[test]
    fn only_a_retryable_failure_of_a_write_stops_its_key() {
        let unknown = || Err(ServiceError::OutcomeUnknown { reason: String::new() });
        let invalid = Err(ServiceError::invalid("value", "", ""));
        let mut stopped = StoppedKeys::default();
        stopped.note(&[put("a"), get("b"), put("c")], &[unknown(), unknown(), invalid]);
        let not_run = stopped.check(&get("a"));
        assert!(matches!(not_run, Err(ServiceError::ShardUnavailable { .. })), "{not_run:?}");
        assert!(stopped.check(&put("b")).is_ok() && stopped.check(&put("c")).is_ok());
    }

    #[test]
    fn a_full_disk_stops_only_puts_until_a_delete_has_an_unknown_outcome() {
        let delete =
            || Operation::Delete { key: "a".into(), expected: Expected::default(), once: None };
        let full = ServiceError::DiskFull { shard: String::new(), node: String::new() };
        let mut stopped = StoppedKeys::default();
        stopped.note(&[put("a")], &[Err(full)]);
        assert!(stopped.check(&put("a")).is_err());
        assert!(stopped.check(&get("a")).is_ok() && stopped.check(&delete()).is_ok());
        stopped.note(&[delete()], &[Err(ServiceError::OutcomeUnknown { reason: String::new() })]);
        assert!(stopped.check(&get("a")).is_err());
    }

    #[test]
    fn operations_on_different_keys_share_a_wave() {
        assert_eq!(lengths(vec![put("a"), get("b"), put("c"), put("a")]), [4]);
    }

    #[test]
    fn only_reads_or_only_writes_are_one_wave() {
        assert_eq!(lengths(vec![get("a"), get("a")]), [2]);
        assert_eq!(lengths(vec![put("a"), put("a")]), [2]);
    }

    #[test]
    fn a_read_after_a_write_of_its_key_waits_and_the_other_way_round() {
        assert_eq!(lengths(vec![put("a"), get("a"), put("a")]), [1, 1, 1]);
        assert_eq!(lengths(vec![get("a"), get("a"), get("b"), put("a"), put("b")]), [3, 2]);
    }
}
