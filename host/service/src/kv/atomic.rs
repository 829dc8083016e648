//! Many key-value operations of which all take effect, or none.
//!
//! Keys of one slot make one command. Others make a transaction: see `spread`.

mod spread;

use bytes::Bytes;
use raft_kv_common::bounds::Bound;
use raft_kv_plugin_kv::protocol;
use raft_kv_proto::slot_of;

use super::{
    Expected, KvFront,
    batch::{KvKind, Operation, OperationReply},
};
use crate::{
    Consistency, KeyspaceId, Once, Request, RequestKind, RequestTerms, ServiceError, WriteOptions,
    admission::check_length, metrics::OperationKind,
};

pub use spread::AtomicTransaction;

/// Conditions, and operations that all take effect if all conditions hold.
#[derive(Clone, Debug, Default)]
pub struct AtomicRequest {
    /// Evaluated before any operation runs.
    pub compares: Vec<Compare>,
    /// In the order they take effect.
    pub operations: Vec<Operation>,
}

/// A precondition on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    pub key: Bytes,
    pub condition: Condition,
}

/// The required state of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Exists,
    /// The key has this version; 0 means that it is absent.
    Version(u64),
}

/// The outcome of an atomic request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AtomicReply {
    /// All conditions held. Contains each operation's result.
    Held(Vec<OperationReply>),
    /// A condition did not hold; nothing was done.
    Failed {
        /// Zero-based index of the failed condition.
        compare: u32,
        /// The version of the key's value; 0 if it has none.
        version: u64,
    },
}

impl AtomicRequest {
    /// The keys of its conditions, and then those of its operations.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let compares = self.compares.iter().map(|compare| &compare.key);
        compares.chain(self.operations.iter().map(Operation::key))
    }

    /// The kinds of its operations, which [`AtomicReply::read`] needs.
    pub fn kinds(&self) -> Vec<KvKind> {
        self.operations.iter().map(Operation::kind).collect()
    }

    fn has_one_slot(&self, slots: u32) -> bool {
        let mut all = self.keys().map(|key| slot_of(key, slots));
        slots == 1 || all.next().is_none_or(|first| all.all(|slot| slot == first))
    }
}

fn encode<'a>(
    compares: impl Iterator<Item = &'a Compare>,
    operations: impl Iterator<Item = &'a Operation>,
) -> Result<Bytes, ServiceError> {
    let (mut conditions, mut steps) = (Vec::new(), Vec::new());
    for Compare { key, condition } in compares {
        let condition = match condition {
            Condition::Exists => protocol::Condition::Exists,
            Condition::Version(version) => protocol::Condition::Version(*version),
        };
        protocol::Atomic::push_compare(&mut conditions, &protocol::Compare { key, condition });
    }
    for operation in operations {
        protocol::Atomic::push_operation(&mut steps, &plain(operation)?);
    }
    let atomic = protocol::Atomic::new(&conditions, &steps);
    let atomic = atomic.map_err(|error| ServiceError::Internal(error.to_string()))?;
    Ok(protocol::Command::Atomic(atomic).encode().into())
}

/// Converts an operation for the plugin. Conditions and `once` are allowed only on the request.
fn plain(operation: &Operation) -> Result<protocol::AtomicOperation<'_>, ServiceError> {
    use protocol::{AtomicOperation, Command};
    Ok(match operation {
        Operation::Put { key, value, terms, once: None } if terms.expected == Expected::Any => {
            AtomicOperation::Write(terms.command(key, value))
        }
        Operation::Delete { key, expected: Expected::Any, once: None } => {
            AtomicOperation::Write(Command::Delete { key, expected: None })
        }
        Operation::Increment { key, terms, once: None } => {
            AtomicOperation::Write(terms.command(key))
        }
        Operation::Get { key, consistency: Consistency::Linearizable } => {
            AtomicOperation::Get { key }
        }
        _ => {
            let limit = "without `once`, `expected_version` and `consistency`";
            let message = "an operation of an atomic request has terms of its own: conditions go \
                           into `compares`, and `once` is that of the whole request";
            return Err(ServiceError::invalid("operations", limit, message));
        }
    })
}

impl AtomicReply {
    /// Decodes the plugin's response to operations of these kinds.
    pub fn read(response: &Bytes, kinds: &[KvKind]) -> Result<Self, ServiceError> {
        let outcome = protocol::decode_atomic(response).map_err(ServiceError::foreign_response)?;
        let ranges = match outcome {
            protocol::AtomicOutcome::Failed { compare, version } => {
                return Ok(AtomicReply::Failed { compare, version });
            }
            protocol::AtomicOutcome::Held(ranges) if ranges.len() == kinds.len() => ranges,
            protocol::AtomicOutcome::Held(ranges) => {
                let text = format!("{} results of {} operations", ranges.len(), kinds.len());
                return Err(ServiceError::foreign_response(text));
            }
        };
        let replies = ranges.into_iter().zip(kinds);
        let replies = replies.map(|(range, kind)| kind.reply(response.slice(range)));
        replies.collect::<Result<_, _>>().map(AtomicReply::Held)
    }
}

impl KvFront {
    /// Applies the operations atomically if all conditions hold.
    pub async fn atomic(
        &self,
        request: AtomicRequest,
        options: WriteOptions,
    ) -> Result<AtomicReply, ServiceError> {
        let spread = self.atomic_transaction(options.call.keyspace, &request, options.once);
        if let Some(transaction) = self.admission.admitted(spread)? {
            drop(request);
            return Box::pin(self.transact(transaction, options.call)).await;
        }
        let kinds = request.kinds();
        let (key, payload) =
            self.admission.admitted(self.atomic_command(options.call.keyspace, &request))?;
        let response = self.write(&key, payload, options, OperationKind::Atomic).await?;
        AtomicReply::read(&response, &kinds)
    }

    /// Encodes an atomic request whose keys share a slot for the shard's plugin.
    pub fn atomic_request(
        &self,
        keyspace: KeyspaceId,
        request: &AtomicRequest,
        once: Option<Once>,
    ) -> Result<Request, ServiceError> {
        let (key, payload) = self.atomic_command(keyspace, request)?;
        let (kind, operation) = (RequestKind::Apply, OperationKind::Atomic);
        Ok(Request { key, payload, terms: RequestTerms { kind, once, operation } })
    }

    /// Checks an atomic request. Gives its routing key and its command.
    fn atomic_command(
        &self,
        keyspace: KeyspaceId,
        request: &AtomicRequest,
    ) -> Result<(Bytes, Bytes), ServiceError> {
        self.check_atomic(request)?;
        let table = self.routing.table();
        let slots = table.keyspace(keyspace)?.keyspace.slots;
        let key = match request.keys().next() {
            Some(key) if request.has_one_slot(slots) => key.clone(),
            _ => return Err(ServiceError::Internal("the keys are not in one slot".to_owned())),
        };
        let payload = encode(request.compares.iter(), request.operations.iter());
        if payload.is_err() {
            // A shard with another plugin is reported first, and the router will not get to see it.
            table.route(keyspace, &key)?.1.check_is_kv()?;
        }
        Ok((key, payload?))
    }

    /// Checks a request against the limits. Gives the bytes of its keys and values.
    fn check_atomic(&self, request: &AtomicRequest) -> Result<usize, ServiceError> {
        let count = request.compares.len() + request.operations.len();
        let limit = self.admission.limits.batch_operations;
        if request.operations.is_empty() || count > limit {
            let message = format!(
                "the request has {} operations and {} conditions, the limit is {limit} together",
                request.operations.len(),
                request.compares.len()
            );
            let message = match count > limit {
                true => Bound::BatchOperations.refusal(&message),
                false => "the request has 0 operations: add one, such as a get".to_owned(),
            };
            let limit = format!("1 to {limit}, with the conditions");
            return Err(ServiceError::invalid("operations", &limit, &message));
        }
        request.keys().try_for_each(|key| self.admission.check_key(key))?;
        for operation in &request.operations {
            match operation {
                Operation::Put { value, terms, .. } => self.check_put(value, *terms)?,
                Operation::Increment { terms, .. } => self.check_increment(*terms)?,
                Operation::Get { .. } | Operation::Delete { .. } => {}
            }
        }
        let compared = request.compares.iter().map(|compare| compare.key.len()).sum::<usize>();
        let bytes = request.operations.iter().map(Operation::bytes).sum::<usize>() + compared;
        // As one command it may be as large as the largest put.
        let most_bytes = self.admission.limits.key_bytes + self.admission.limits.value_bytes;
        check_length("operations", bytes, most_bytes, Bound::ValueBytes)?;
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PutTerms;

    fn put(key: &'static str) -> Operation {
        let (key, value) = (key.into(), Bytes::new());
        Operation::Put { key, value, terms: PutTerms::default(), once: None }
    }

    #[test]
    fn operations_have_no_terms_of_their_own() {
        let key = Bytes::from("a");
        assert!(plain(&put("a")).is_ok());
        let terms = PutTerms { ttl_ms: Some(5), ..PutTerms::default() };
        let value = Bytes::new();
        let with_ttl = Operation::Put { key: key.clone(), value: value.clone(), terms, once: None };
        assert!(plain(&with_ttl).is_ok());
        let expected = Expected::Version(7);
        let terms = PutTerms { expected, ..PutTerms::default() };
        let stale = Consistency::Stale;
        for operation in [
            Operation::Put { key: key.clone(), value, terms, once: None },
            Operation::Delete { key: key.clone(), expected, once: None },
            Operation::Get { key, consistency: stale },
        ] {
            assert!(plain(&operation).is_err(), "{operation:?}");
        }
    }
}
