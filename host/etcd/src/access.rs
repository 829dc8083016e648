//! The checks of a call against its caller's roles. The entrance has checked that it may read some key.
//!
//! Invariant: a call needs both the roles of the node's user and the permissions of the keyspace's user, so
//! neither can widen the other.

use raft_kv_plugin_etcd::protocol::{
    NO_END, Operation, Refusal, TxnRequest,
    auth::{ROOT, User},
};
use raft_kv_users::Role;
use tonic::Status;

pub(crate) use crate::auth::Access;
use crate::{error, lease, store::Store};

/// Each lease of a transaction costs a query.
const MAX_LEASES: usize = 128;

impl Store {
    /// Whether the caller may read or write a whole range.
    pub fn allows(&self, role: Role, key: &[u8], range_end: &[u8]) -> bool {
        let by_keyspace = self.with_rights(|rights| {
            rights.user.as_ref().is_ok_and(|user| rights.policy.allows(user, role, key, range_end))
        });
        by_keyspace.unwrap_or(true) && self.node_allows(role, key, range_end)
    }

    /// Whether one prefix of the node's user covers a whole range.
    pub fn node_allows(&self, role: Role, key: &[u8], range_end: &[u8]) -> bool {
        let prefix = prefix_of(key, range_end);
        self.caller.is_none_or(|caller| caller.check_key(&self.space.name, role, prefix).is_ok())
    }

    /// The reason for cancelling a watch that the caller may not have, worded as in etcd.
    pub fn watch_refusal(&self, key: &[u8], range_end: &[u8]) -> Option<String> {
        (!self.allows(Role::Read, key, range_end)).then(|| {
            let status = self.check_user().err().unwrap_or_else(error::permission_denied);
            format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
        })
    }

    /// The name of the keyspace's user, while authentication is enabled.
    pub fn user_name(&self) -> Option<String> {
        self.with_rights(|rights| rights.user.clone().ok()).flatten()
    }

    /// While authentication is enabled, the caller has to be one of the keyspace's users.
    pub fn check_user(&self) -> Result<(), Status> {
        self.check_account(|_| true)
    }

    /// Requires the role `root`, and the node's role to read all keys.
    pub fn check_root(&self) -> Result<(), Status> {
        self.check_account(|user| user.has_role(ROOT))?;
        require(self.node_allows(Role::Read, NO_END, NO_END))
    }

    fn check_account(&self, test: fn(&User) -> bool) -> Result<(), Status> {
        let checked = self.with_rights(|rights| {
            let name = rights.user.as_ref().map_err(|refusal| refusal())?;
            require(rights.policy.accounts.user(name).is_some_and(test))
        });
        checked.unwrap_or(Ok(()))
    }

    pub fn check_all_keys(&self, role: Role) -> Result<(), Status> {
        require(self.allows_all_keys(role))
    }

    fn allows_all_keys(&self, role: Role) -> bool {
        self.allows(role, NO_END, NO_END)
    }

    /// As in etcd, any user of the keyspace may grant and renew leases.
    pub fn check_writer(&self) -> Result<(), Status> {
        require(self.caller.is_none_or(|caller| caller.may_write_in(&self.space.name)))
    }

    /// Checks both branches, since the outcome of a compare must not decide about a refusal.
    pub async fn check_txn(&self, txn: &TxnRequest) -> Result<(), Status> {
        if self.allows_all_keys(Role::Write) && self.allows_all_keys(Role::Read) {
            return Ok(());
        }
        let may_compare = |txn: &TxnRequest| {
            txn.compare.iter().all(|one| self.allows(Role::Read, &one.key, &one.range_end))
        };
        let may_write = |key: &[u8], end: &[u8], shows_previous: bool| {
            self.allows(Role::Write, key, end)
                && (!shows_previous || self.allows(Role::Read, key, end))
        };
        let mut leases = Vec::new();
        let is_refused = txn.any(&mut |operation| !match operation {
            Operation::Range(range) => self.allows(Role::Read, &range.key, &range.range_end),
            Operation::Put(put) => {
                leases.extend((put.lease != 0).then_some(put.lease));
                may_write(&put.key, &[], put.prev_kv)
            }
            Operation::Delete(delete) => may_write(&delete.key, &delete.range_end, delete.prev_kv),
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
        if self.allows_all_keys(Role::Write) {
            return Ok(());
        }
        self.check_writer()?;
        self.check_lease_keys(Role::Write, id).await
    }

    /// An id is enough to renew a lease, so the list requires access to the keys of all leases.
    pub async fn check_lease_list(&self) -> Result<(), Status> {
        require(self.node_allows(Role::Read, NO_END, NO_END))?;
        if !self.allows_all_keys(Role::Read) {
            for lease in lease::all_leases(self).await? {
                self.check_lease_keys(Role::Read, lease.id).await?;
            }
        }
        Ok(())
    }

    /// Its queries are unchecked, so that the plugin still tests the rights of a write that follows.
    async fn check_lease_keys(&self, role: Role, id: i64) -> Result<(), Status> {
        let store = self.unchecked();
        let Some((first, last)) = Box::pin(lease::lease_ends(&store, id)).await? else {
            return Ok(());
        };
        if self.allows(role, &first, &[&last[..], &[0]].concat()) {
            return Ok(());
        }
        let keys = Box::pin(lease::lease_keys(&store, id)).await?;
        require(keys.iter().all(|key| self.allows(role, key, &[])))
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
