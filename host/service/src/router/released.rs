//! The released functions that reach another part through a router. Each only delegates.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_storage::Slot;
use raft_lite::GroupId;

use super::RequestRouter;
use crate::{Couriers, Endpoints, TransactionCall, TransactionError, Transactions, WriteOptions};

impl RequestRouter {
    /// The HTTP services that plugins can call.
    pub fn endpoints(&self) -> &Arc<Endpoints> {
        &self.endpoints
    }

    /// The carriers of this node's messages.
    pub fn couriers(&self) -> &Couriers {
        &self.couriers
    }

    /// The coordinator of this node's transactions.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// Runs calls of one keyspace together or not at all, and gives their answers.
    #[allow(
        clippy::result_large_err,
        reason = "a transaction has one result, which is seldom moved"
    )]
    pub async fn transact(
        self: &Arc<Self>,
        calls: Vec<TransactionCall>,
        options: WriteOptions,
    ) -> Result<Vec<Bytes>, TransactionError> {
        self.transactions.transact(calls, options).await
    }

    /// The number of proposals that wait for a slot here.
    pub fn waiting_at(&self, group: GroupId, slot: Slot) -> usize {
        self.gate.waiting_at(group, slot)
    }
}

impl Couriers {
    /// Carries the messages of the shards that this node leads, until it is dropped.
    pub async fn run(router: Arc<RequestRouter>) {
        Arc::clone(&router.couriers).keep_carrying().await;
    }
}

impl Transactions {
    /// Recovers transactions until it is dropped.
    pub async fn recover(router: Arc<RequestRouter>) {
        Arc::clone(&router.transactions).keep_recovering().await;
    }
}

/// Runs `poll`, and then makes the proposals of the router's futures that it polled, in their order. They
/// wait for it, so it must not run queries.
pub fn propose_together<T>(router: &RequestRouter, poll: impl FnOnce() -> T) -> T {
    router.proposals.together(poll)
}
