//! An atomic request over several slots, as a transaction with one atomic command for each slot.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft_kv_storage::Slot;
use raft_kv_topology::transaction::MAX_CALLS;

use super::{AtomicReply, AtomicRequest, KvFront, KvKind, Operation, encode};
use crate::{
    CallOptions, Consistency, KeyspaceId, Once, RequestKind, ServiceError, TransactionCall,
    TransactionError, WriteOptions, metrics::OperationKind,
};

/// The beginning of an atomic command's answer if its conditions hold.
const HELD: &[u8] = &[1];

/// A checked and encoded atomic request whose keys are in several slots.
pub struct AtomicTransaction {
    calls: Vec<TransactionCall>,
    /// One for each call; empty if each operation is a query by itself.
    shares: Vec<Share>,
    kinds: Vec<KvKind>,
    once: Option<Once>,
    bytes: usize,
}

impl AtomicTransaction {
    /// The memory that it takes, roughly.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// The positions in the request of one slot's conditions and operations.
#[derive(Default)]
struct Share {
    slot: Slot,
    compares: Vec<usize>,
    operations: Vec<usize>,
}

impl KvFront {
    /// Encodes an atomic request as a transaction. None if it is for [`KvFront::atomic_request`]: its keys
    /// share a slot.
    pub fn atomic_transaction(
        &self,
        keyspace: KeyspaceId,
        request: &AtomicRequest,
        once: Option<Once>,
    ) -> Result<Option<AtomicTransaction>, ServiceError> {
        let table = self.routing.table();
        let space = &table.keyspace(keyspace)?.keyspace;
        if request.has_one_slot(space.slots) {
            return Ok(None);
        }
        let bytes = self.check_atomic(request)? + 32 * request.keys().count();
        let (mut calls, mut shares) = (Vec::new(), Vec::new());
        if once.is_none() && is_short_read(request) {
            let kind = RequestKind::Query(Consistency::Linearizable);
            for key in request.keys() {
                let (key, query) = (Bytes::copy_from_slice(key), self.get_request(key)?);
                calls.push(TransactionCall::new(key, query, kind, OperationKind::Get));
            }
        } else {
            shares = shares_of(request, |key| space.slot_of(key))?;
            calls = shares.iter().map(|share| share.call(request)).collect::<Result<_, _>>()?;
        }
        Ok(Some(AtomicTransaction { calls, shares, kinds: request.kinds(), once, bytes }))
    }

    /// Runs the result of [`KvFront::atomic_transaction`].
    pub async fn transact(
        &self,
        transaction: AtomicTransaction,
        call: CallOptions,
    ) -> Result<AtomicReply, ServiceError> {
        let AtomicTransaction { calls, shares, kinds, once, .. } = transaction;
        match self.router.transactions.transact(calls, WriteOptions { call, once }).await {
            Ok(answers) if shares.is_empty() => {
                let replies = answers.into_iter().map(|answer| KvKind::Get.reply(answer));
                replies.collect::<Result<_, _>>().map(AtomicReply::Held)
            }
            Ok(answers) => join(&shares, &answers, &kinds),
            Err(mut failed) => match failed.call.and_then(|call| shares.get(call)) {
                Some(share) => {
                    let error = &mut failed.error;
                    self.router.explain(error, call.keyspace, share.slot, OperationKind::Atomic);
                    share.failure(failed)
                }
                None => Err(failed.error),
            },
        }
    }
}

/// Whether it has only gets, and each can be a call.
fn is_short_read(AtomicRequest { compares, operations }: &AtomicRequest) -> bool {
    let is_get = |operation: &Operation| {
        matches!(operation, Operation::Get { consistency: Consistency::Linearizable, .. })
    };
    compares.is_empty() && operations.len() <= MAX_CALLS && operations.iter().all(is_get)
}

fn shares_of(
    request: &AtomicRequest,
    slot_of: impl Fn(&[u8]) -> Slot,
) -> Result<Vec<Share>, ServiceError> {
    let mut shares: BTreeMap<Slot, Share> = BTreeMap::new();
    for (place, compare) in request.compares.iter().enumerate() {
        shares.entry(slot_of(&compare.key)).or_default().compares.push(place);
    }
    for (place, operation) in request.operations.iter().enumerate() {
        shares.entry(slot_of(operation.key())).or_default().operations.push(place);
    }
    if shares.len() > MAX_CALLS {
        let message = format!(
            "the keys are in {} slots, and an atomic request covers at most {MAX_CALLS}: split it, \
             or give keys a common {{tag}}",
            shares.len()
        );
        let limit = format!("keys in at most {MAX_CALLS} slots");
        return Err(ServiceError::invalid("operations", &limit, &message));
    }
    Ok(shares.into_iter().map(|(slot, share)| Share { slot, ..share }).collect())
}

/// Puts the slots' results into the order of the request.
fn join(
    shares: &[Share],
    answers: &[Bytes],
    kinds: &[KvKind],
) -> Result<AtomicReply, ServiceError> {
    let mut all = vec![None; kinds.len()];
    for (share, answer) in shares.iter().zip(answers) {
        let kinds = Vec::from_iter(share.operations.iter().map(|place| kinds[*place]));
        if let AtomicReply::Held(replies) = AtomicReply::read(answer, &kinds)? {
            for (place, reply) in share.operations.iter().zip(replies) {
                all[*place] = Some(reply);
            }
        }
    }
    let all = all.into_iter().collect::<Option<_>>();
    all.map(AtomicReply::Held).ok_or_else(|| ServiceError::foreign_response("a result is missing"))
}

impl Share {
    fn call(&self, request: &AtomicRequest) -> Result<TransactionCall, ServiceError> {
        let compares = || self.compares.iter().map(|place| &request.compares[*place]);
        let operations = || self.operations.iter().map(|place| &request.operations[*place]);
        let mut keys =
            compares().map(|compare| &compare.key).chain(operations().map(Operation::key));
        // A shared key would keep the whole message in memory.
        let key = Bytes::copy_from_slice(keys.next().expect("a share has a key"));
        let may_grow =
            operations().any(|one| matches!(one.kind(), KvKind::Put | KvKind::Increment));
        let operation = if may_grow { OperationKind::Atomic } else { OperationKind::Delete };
        let command = encode(compares(), operations())?;
        // A command whose condition does not hold succeeds, and would let the other slots commit.
        let held = Bytes::from_static(HELD);
        Ok(TransactionCall::new(key, command, RequestKind::Apply, operation).expecting(held))
    }

    /// The failure of its command, with positions as the request has them.
    fn failure(&self, mut failed: TransactionError) -> Result<AtomicReply, ServiceError> {
        if let Some(answer) = &failed.answer
            && let AtomicReply::Failed { compare, version } = AtomicReply::read(answer, &[])?
            && let Some(place) = self.compares.get(compare as usize)
        {
            return Ok(AtomicReply::Failed { compare: *place as u32, version });
        }
        if let ServiceError::Plugin { message, .. } = &mut failed.error
            && let Some(renumbered) = self.renumber(message)
        {
            *message = renumbered;
        }
        Err(failed.error)
    }

    fn renumber(&self, message: &str) -> Option<String> {
        let (own, reason) = message.strip_prefix("operation ")?.split_once(": ")?;
        let place = self.operations.get(own.parse::<usize>().ok()?)?;
        Some(format!("operation {place}: {reason}"))
    }
}
