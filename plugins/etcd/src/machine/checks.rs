//! The checks of a transaction that need no state. They cover both branches, in etcd's order.

use std::{cmp::Ordering, collections::BTreeSet};

use crate::protocol::{
    MAX_KEY_BYTES, NO_END, Operation, Refusal, SortOrder, SortTarget, TxnRequest,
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

/// A key that is compared by words. WebAssembly's `memcmp` takes fuel for each byte of a shared prefix.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key<'a>(&'a [u8]);

impl Ord for Key<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        let words = self.0.as_chunks::<16>().0.iter().zip(other.0.as_chunks::<16>().0);
        let same = 16
            * words
                .take_while(|(a, b)| u128::from_le_bytes(**a) == u128::from_le_bytes(**b))
                .count();
        self.0[same..].cmp(&other.0[same..])
    }
}

impl PartialOrd for Key<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The end of a range, and whether it is included.
type End<'a> = (Key<'a>, bool);

/// A union of ranges. Both their starts and their ends ascend, so one search finds a key.
#[derive(Default)]
struct Ranges<'a>(Vec<(Key<'a>, End<'a>)>);

impl<'a> Ranges<'a> {
    fn add(&mut self, start: Key<'a>, end: End<'a>) {
        let at = self.0.partition_point(|one| one.0 <= start);
        if at == 0 || self.0[at - 1].1 < end {
            let covered = self.0[at..].iter().take_while(|one| one.1 <= end).count();
            self.0.splice(at..at + covered, [(start, end)]);
        }
    }

    fn contains(&self, key: Key<'a>) -> bool {
        let at = self.0.partition_point(|one| one.0 <= key);
        at > 0 && (key, true) <= self.0[at - 1].1
    }
}

/// The writes that one branch can make.
#[derive(Default)]
struct Writes<'a> {
    puts: BTreeSet<Key<'a>>,
    deletes: Ranges<'a>,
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
                let last = match &delete.range_end[..] {
                    [] => (Key(&delete.key), true),
                    end => (Key(end), false),
                };
                writes.deletes.add(Key(&delete.key), last);
            }
        }
        for operation in txn.branch(branch) {
            if let Operation::Txn(inner) = operation {
                let (then, otherwise) = (Writes::of(inner, true)?, Writes::of(inner, false)?);
                then.puts.union(&otherwise.puts).try_for_each(|key| writes.add_put(*key))?;
                for (start, end) in then.deletes.0.into_iter().chain(otherwise.deletes.0) {
                    writes.deletes.add(start, end);
                }
            }
        }
        for operation in txn.branch(branch) {
            if let Operation::Put(put) = operation {
                writes.add_put(Key(&put.key))?;
            }
        }
        Ok(writes)
    }

    fn add_put(&mut self, key: Key<'a>) -> Result<(), Refusal> {
        let is_deleted = self.deletes.contains(key);
        if is_deleted || !self.puts.insert(key) { Err(Refusal::DuplicateKey) } else { Ok(()) }
    }
}
