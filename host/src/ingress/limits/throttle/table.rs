//! The accounts by their callers. Their number is bounded.

use std::{
    collections::HashMap,
    hash::Hash,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use raft_kv_service::ServiceError;

use super::{
    CallerLimits, Charge, Quota,
    account::{ANY_ADDRESS, ANY_USER, Account},
};

/// Addresses that have an account of their own at once, and as many users: four times the default of
/// `max-connections`.
pub const TRACKED_CALLERS: usize = 65_536;
/// Minimum interval between sweeps of a full table for unused accounts.
const SWEEP_EVERY: Duration = Duration::from_secs(1);

/// All accounts of a node. Users have a table apart, so that a flood of addresses cannot displace them.
pub(super) struct Accounts {
    /// The users with limits of their own. They are never forgotten.
    named: HashMap<String, Arc<Account>>,
    users: Mutex<Table<&'static str>>,
    addresses: Mutex<Table<IpAddr>>,
}

struct Table<K> {
    accounts: HashMap<K, Arc<Account>>,
    capacity: usize,
    label: &'static str,
    quota: Quota,
    /// Shared by the callers that arrive while the table is full.
    overflow: Arc<Account>,
    next_sweep: Instant,
}

impl Accounts {
    pub(super) fn new(limits: &CallerLimits, capacity: usize) -> Self {
        let now = Instant::now();
        let named = |(name, quota): (&String, &Quota)| {
            (name.clone(), Account::new(format!("user {name}"), name, *quota, now))
        };
        Accounts {
            named: limits.users.iter().map(named).collect(),
            users: Mutex::new(Table::new(capacity, ANY_USER, limits.default, now)),
            addresses: Mutex::new(Table::new(capacity, ANY_ADDRESS, limits.default, now)),
        }
    }

    pub(super) fn of_user(&self, name: &'static str, now: Instant) -> Arc<Account> {
        match self.named.get(name) {
            Some(account) => Arc::clone(account),
            None => self.users.lock().account(name, || format!("user {name}"), now),
        }
    }

    /// An IPv6 address counts by its /64, because one machine can have all of it.
    pub(super) fn of_address(&self, address: IpAddr, now: Instant) -> Arc<Account> {
        let (network, suffix) = match address.to_canonical() {
            IpAddr::V6(address) => {
                (IpAddr::V6(Ipv6Addr::from_bits((address.to_bits() >> 64) << 64)), "/64")
            }
            address => (address, ""),
        };
        self.addresses.lock().account(network, || format!("address {network}{suffix}"), now)
    }
}

/// The accounts of one keyspace's end users, by their identities.
pub(in crate::ingress) struct EndUsers(Mutex<Table<[u8; 32]>>);

impl EndUsers {
    pub(in crate::ingress) fn new(quota: Quota) -> Self {
        EndUsers(Mutex::new(Table::new(TRACKED_CALLERS, "(end user)", quota, Instant::now())))
    }

    pub(in crate::ingress) fn admit(
        &self,
        identity: [u8; 32],
    ) -> Result<(Arc<Account>, Charge), ServiceError> {
        let now = Instant::now();
        let account = self.0.lock().account(identity, || "this end user".to_owned(), now);
        let stream = account.open_stream()?;
        account.admit(0, now)?;
        Ok((account, Charge::Caller(stream, None)))
    }
}

impl<K: Eq + Hash> Table<K> {
    fn new(capacity: usize, label: &'static str, quota: Quota, now: Instant) -> Self {
        let name = "the account that callers beyond tracked-callers share".to_owned();
        let overflow = Account::new(name, label, quota, now);
        Table { accounts: HashMap::new(), capacity, label, quota, overflow, next_sweep: now }
    }

    fn account(&mut self, key: K, name: impl FnOnce() -> String, now: Instant) -> Arc<Account> {
        if let Some(account) = self.accounts.get(&key) {
            return Arc::clone(account);
        }
        if self.accounts.len() >= self.capacity && now >= self.next_sweep {
            self.next_sweep = now + SWEEP_EVERY;
            // A debt is kept, or a caller could shed it by closing its connections.
            self.accounts
                .retain(|_, account| Arc::strong_count(account) > 1 || !account.is_unused(now));
        }
        if self.accounts.len() >= self.capacity {
            Bound::TrackedCallers.reached();
            return Arc::clone(&self.overflow);
        }
        let account = Account::new(name(), self.label, self.quota, now);
        self.accounts.insert(key, Arc::clone(&account));
        account
    }
}
