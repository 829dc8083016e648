//! A bound on the work in progress of all tenants, which none of them can fill alone.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering},
    },
};

use parking_lot::Mutex;

use crate::{runtime::Fill, types::Tenant};

/// A limit on the bytes, or the number, of requests that were accepted and not yet answered.
///
/// The default tenant may take all of it until another tenant has asked. From then on a tenant may
/// hold as much as it leaves free, so at most half, unless it holds a single request.
#[derive(Debug)]
pub struct Budget {
    used: AtomicUsize,
    limit: usize,
    shares: OnceLock<Mutex<Shares>>,
}

/// The amounts of all tenants but the default one, which holds the rest of what is used.
#[derive(Debug, Default)]
struct Shares {
    held: BTreeMap<Tenant, usize>,
    sum: usize,
}

impl Budget {
    /// An unused budget.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Budget { used: AtomicUsize::new(0), limit, shares: OnceLock::new() })
    }

    /// [`Budget::take_for`] the default tenant.
    pub fn take(self: &Arc<Self>, amount: usize) -> Option<Permit> {
        self.take_for(Tenant::DEFAULT, amount)
    }

    /// Takes `amount` out of the budget; `None` if that much is not left for this tenant. An unused
    /// budget admits any one request.
    pub fn take_for(self: &Arc<Self>, tenant: Tenant, amount: usize) -> Option<Permit> {
        let permit = || Permit { budget: Arc::clone(self), tenant, amount };
        let fits = |used| used == 0 || used + amount <= self.limit;
        if tenant == Tenant::DEFAULT && self.shares.get().is_none() {
            let (before, permit) = (self.used.fetch_add(amount, Ordering::Relaxed), permit());
            return fits(before).then_some(permit);
        }
        let mut shares = self.shares.get_or_init(Mutex::default).lock();
        let used = self.used.load(Ordering::Relaxed);
        let held = match tenant {
            Tenant::DEFAULT => used - shares.sum,
            _ => shares.held.get(&tenant).copied().unwrap_or(0),
        };
        if !fits(used) || (held > 0 && held + amount > self.limit - used - amount) {
            return None;
        }
        self.used.fetch_add(amount, Ordering::Relaxed);
        if tenant != Tenant::DEFAULT {
            shares.held.insert(tenant, held + amount);
            shares.sum += amount;
        }
        Some(permit())
    }

    /// How much all tenants hold.
    pub fn fill(&self) -> Fill {
        Fill { used: self.used.load(Ordering::Relaxed), limit: self.limit }
    }
}

/// A share of a [`Budget`], given back when dropped.
#[derive(Debug)]
pub struct Permit {
    budget: Arc<Budget>,
    tenant: Tenant,
    amount: usize,
}

impl Drop for Permit {
    fn drop(&mut self) {
        // The sum falls first, so that it never exceeds what is used.
        if self.tenant != Tenant::DEFAULT
            && let Some(shares) = self.budget.shares.get()
        {
            let mut shares = shares.lock();
            shares.sum -= self.amount;
            match shares.held.get_mut(&self.tenant) {
                Some(held) if *held > self.amount => *held -= self.amount,
                _ => drop(shares.held.remove(&self.tenant)),
            }
        }
        self.budget.used.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_refuses_what_exceeds_it_and_gets_back_what_was_taken() {
        let budget = Budget::new(10);
        let first = budget.take(8).unwrap();
        assert!(budget.take(3).is_none());
        let second = budget.take(2).unwrap();
        drop(first);
        drop(second);
        assert!(budget.take(10).is_some());
    }

    #[test]
    fn a_request_larger_than_the_whole_budget_gets_through_alone() {
        let budget = Budget::new(10);
        let large = budget.take(100).unwrap();
        assert!(budget.take(1).is_none());
        drop(large);
        assert!(budget.take(1).is_some());
    }

    #[test]
    fn each_of_several_tenants_leaves_as_much_as_it_holds() {
        let budget = Budget::new(64);
        let all =
            |tenant| Vec::from_iter(std::iter::from_fn(|| budget.take_for(Tenant(tenant), 1)));
        assert_eq!(all(0).len(), 64);
        assert_eq!([1, 0, 2].map(all).map(|held| held.len()), [32, 16, 8]);
        assert_eq!([0, 2, 1].map(all).map(|held| held.len()), [32, 16, 8]);
        let _half = all(0);
        assert!(budget.take_for(Tenant(1), 33).is_none());
        assert!(budget.take_for(Tenant(1), 32).is_some(), "a single request may take the rest");
        assert!(budget.shares.get().unwrap().lock().held.is_empty());
    }
}
