//! The checks of a transaction that need no state. They cover both branches, in etcd's order.

use std::collections::BTreeSet;

use crate::protocol::{
    DeleteRangeRequest, MAX_KEY_BYTES, NO_END, Operation, Refusal, SortOrder, SortTarget,
    TxnRequest, is_in_range,
};

/// The most compares, or operations of a branch. A nested transaction gets what the outer ones leave.
const MAX_OPERATIONS: usize = 128;

pub(super) fn check(txn: &TxnRequest) -> Result<(), Refusal> {
    check_fields(txn, MAX_OPERATIONS)?;
    if txn.success.len() + txn.failure.len() > 1 || txn.any(&mut is_nested) {
        Writes::of(txn, true)?;
        Writes::of(txn, false)?;
    }
    Ok(())
}

fn is_nested(operation: &Operation) -> bool {
    matches!(operation, Operation::Txn(_))
}

fn check_fields(txn: &TxnRequest, most: usize) -> Result<(), Refusal> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = most.checked_sub(longest).ok_or(Refusal::TooManyOperations)?;
    for compare in &txn.compare {
        check_range(&compare.key, &compare.range_end)?;
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation.request.as_ref().ok_or(Refusal::KeyNotFound)? {
            Operation::Range(range) => {
                check_range(&range.key, &range.range_end)?;
                SortOrder::try_from(range.sort_order).map_err(|_| Refusal::InvalidSort)?;
                SortTarget::try_from(range.sort_target).map_err(|_| Refusal::InvalidSort)?;
            }
            Operation::Put(put) => {
                check_range(&put.key, &[])?;
                if put.ignore_value && !put.value.is_empty() {
                    return Err(Refusal::ValueProvided);
                }
                if put.ignore_lease && put.lease != 0 {
                    return Err(Refusal::LeaseProvided);
                }
            }
            Operation::Delete(delete) => check_range(&delete.key, &delete.range_end)?,
            Operation::Txn(inner) => check_fields(inner, left)?,
        }
    }
    Ok(())
}

fn check_range(key: &[u8], range_end: &[u8]) -> Result<(), Refusal> {
    match key.len() {
        0 => Err(Refusal::EmptyKey),
        length if length.max(range_end.len()) > MAX_KEY_BYTES => Err(Refusal::KeyTooLong),
        _ => Ok(()),
    }
}

/// The writes that one branch can make.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a DeleteRangeRequest>,
}

impl<'a> Writes<'a> {
    /// Refuses a key that is put twice, or put and deleted. Like etcd, it lets two cases pass: a delete
    /// without an upper bound, and a nested delete after a nested put.
    fn of(txn: &'a TxnRequest, branch: bool) -> Result<Self, Refusal> {
        let mut writes = Writes::default();
        for operation in txn.branch(branch) {
            if let Operation::Delete(delete) = operation
                && delete.range_end != NO_END
            {
                writes.deletes.push(delete);
            }
        }
        for operation in txn.branch(branch) {
            if let Operation::Txn(inner) = operation {
                let (then, otherwise) = (Writes::of(inner, true)?, Writes::of(inner, false)?);
                then.puts.union(&otherwise.puts).try_for_each(|key| writes.add_put(key))?;
                writes.deletes.extend(then.deletes.into_iter().chain(otherwise.deletes));
            }
        }
        for operation in txn.branch(branch) {
            if let Operation::Put(put) = operation {
                writes.add_put(&put.key)?;
            }
        }
        Ok(writes)
    }

    fn add_put(&mut self, key: &'a [u8]) -> Result<(), Refusal> {
        let is_deleted = self.deletes.iter().any(|one| is_in_range(key, &one.key, &one.range_end));
        if is_deleted || !self.puts.insert(key) { Err(Refusal::DuplicateKey) } else { Ok(()) }
    }
}
