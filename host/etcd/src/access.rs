//! The checks of a call against its caller's roles. The entrance has checked that it may read some key.

use raft_kv_plugin_etcd::protocol::{LeaseQuery, NO_END, Operation, Refusal, Request, TxnRequest};
use raft_kv_service::service::Consistency;
use raft_kv_users::Role;
use tonic::Status;

use crate::{error, store::Store};

/// Each lease of a transaction costs a query.
const MAX_LEASES: usize = 128;

impl Store {
    /// Whether one of the caller's prefixes covers a whole range.
    pub fn allows(&self, role: Role, key: &[u8], range_end: &[u8]) -> bool {
        let prefix = prefix_of(key, range_end);
        self.caller.is_none_or(|caller| caller.check_key(&self.space.name, role, prefix).is_ok())
    }

    pub fn check_all_keys(&self, role: Role) -> Result<(), Status> {
        require(self.allows(role, NO_END, NO_END))
    }

    pub fn check_writer(&self) -> Result<(), Status> {
        require(self.caller.is_none_or(|caller| caller.may_write_in(&self.space.name)))
    }

    /// Checks both branches, since the outcome of a compare must not decide about a refusal.
    pub async fn check_txn(&self, txn: &TxnRequest) -> Result<(), Status> {
        if self.check_all_keys(Role::Write).is_ok() {
            return Ok(());
        }
        let may_compare = |txn: &TxnRequest| {
            txn.compare.iter().all(|one| self.allows(Role::Read, &one.key, &one.range_end))
        };
        let mut leases = Vec::new();
        let is_refused = txn.any(&mut |operation| !match operation {
            Operation::Range(range) => self.allows(Role::Read, &range.key, &range.range_end),
            Operation::Put(put) => {
                leases.extend((put.lease != 0).then_some(put.lease));
                self.allows(Role::Write, &put.key, &[])
            }
            Operation::Delete(delete) => self.allows(Role::Write, &delete.key, &delete.range_end),
            Operation::Txn(inner) => may_compare(inner),
        });
        require(may_compare(txn) && !is_refused)?;
        leases.sort_unstable();
        leases.dedup();
        if leases.len() > MAX_LEASES {
            return Err(Status::invalid_argument(Refusal::TooManyOperations.status().1));
        }
        for id in leases {
            self.check_lease(id).await?;
        }
        Ok(())
    }

    /// A lease is the caller's to use if it may write all keys that are attached now.
    pub async fn check_lease(&self, id: i64) -> Result<(), Status> {
        if self.check_all_keys(Role::Write).is_ok() {
            return Ok(());
        }
        self.check_writer()?;
        let request = Request::Lease(LeaseQuery { id, with_keys: true });
        let leases = self.query(&request, Consistency::Linearizable).await?.leases;
        let mut keys = leases.iter().flat_map(|lease| &lease.keys);
        require(keys.all(|key| self.allows(Role::Write, key, &[])))
    }
}

pub(crate) fn require(is_allowed: bool) -> Result<(), Status> {
    if is_allowed { Ok(()) } else { Err(error::permission_denied()) }
}

/// The longest prefix that all keys of a range have.
fn prefix_of<'a>(key: &'a [u8], range_end: &[u8]) -> &'a [u8] {
    if range_end.is_empty() {
        return key;
    }
    if range_end == NO_END {
        return &[];
    }
    let common = key.iter().zip(range_end).take_while(|(one, other)| one == other).count();
    match (key.get(common), &range_end[common..]) {
        (Some(byte), [end]) if byte.checked_add(1) == Some(*end) => &key[..=common],
        _ => &key[..common],
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_plugin_etcd::protocol::is_in_range;

    use super::*;

    #[test]
    fn every_key_of_a_range_has_its_prefix() {
        let mut words: Vec<Vec<u8>> = vec![Vec::new()];
        for _ in 0..3 {
            let longer = |word: &Vec<u8>| [0, 1, 2, 255].map(|byte| [&word[..], &[byte]].concat());
            words = words.iter().flat_map(longer).chain([Vec::new()]).collect();
        }
        for (start, end) in words.iter().flat_map(|one| words.iter().map(move |end| (one, end))) {
            let mut keys = words.iter().filter(|key| is_in_range(key, start, end));
            assert!(keys.all(|key| key.starts_with(prefix_of(start, end))), "{start:?} {end:?}");
        }
        assert_eq!(prefix_of(b"app/", b"app0"), b"app/");
        assert_eq!(prefix_of(b"app/k\0", b"app0"), b"app/");
    }
}
