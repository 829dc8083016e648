//! One end user's share of a keyspace's live queries, so that it cannot crowd out the others.

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use raft_lite::{Budget, Permit};
use tokio::sync::Semaphore;

use crate::{EndUser, KeyspaceId, ServiceError};

const TURNS: usize = 2;
const BYTES: usize = 4 << 20;

type Owner = (KeyspaceId, [u8; 32]);

#[derive(Default)]
pub(super) struct Allowances(Mutex<HashMap<Owner, Weak<Allowance>>>);

pub(super) struct Allowance {
    /// A query needs one of these before it queues for a turn of the keyspace.
    pub(super) turns: Semaphore,
    room: Arc<Budget>,
}

impl Allowances {
    pub(super) fn of(&self, keyspace: KeyspaceId, user: &EndUser) -> Arc<Allowance> {
        let (mut all, owner) = (self.0.lock(), (keyspace, user.identity()));
        if let Some(known) = all.get(&owner).and_then(Weak::upgrade) {
            return known;
        }
        if all.len() == all.capacity() {
            all.retain(|_, allowance| allowance.strong_count() > 0);
        }
        let new = Arc::new(Allowance { turns: Semaphore::new(TURNS), room: Budget::new(BYTES) });
        all.insert(owner, Arc::downgrade(&new));
        new
    }
}

impl Allowance {
    pub(super) fn reserve(&self, bytes: usize) -> Result<Permit, ServiceError> {
        self.room.take(bytes).ok_or_else(|| {
            ServiceError::exhausted(format!(
                "one end user's live queries and their results may take {BYTES} bytes"
            ))
        })
    }
}
