//! The request router: carries commands and queries for any plugin to their shards' leaders, and
//! the answers back. It owns the retries.

mod admin_call;
mod authorize;
mod for_plugin;
mod gate;
mod idempotency;
mod idle_time;
mod keyspace;
mod meta;
mod older_plugin;
mod out_of_fuel;
mod propose;
mod read;
mod recall;
mod retries;
mod room;
mod slot_changes;
mod slots;
mod state_machine;
pub(super) mod timers;
mod together;
mod transact;

use std::sync::Arc;

use raft_lite::MultiRaft;
use tokio::sync::Mutex;

use super::{
    Couriers, Endpoints, LocalNode, NodeInfo, admission::Admission, meta_watch::MetaWatch,
    routing::Routing,
};
use crate::{machine::Machine, network::Network};

pub(super) use admin_call::{AdminCall, Claim};
pub(super) use gate::LOCKED;
pub(super) use idle_time::MovedOn;
pub(super) use propose::{LocalProposer, backoff};
pub use state_machine::{Request, RequestKind, RequestTerms, ShardRequests};
pub use together::propose_together;
pub use transact::{TransactionCall, TransactionError, Transactions};

/// A node's request router. See the module.
pub struct RequestRouter {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    info: NodeInfo,
    couriers: Couriers,
    gate: Arc<gate::Gate>,
    transactions: Transactions,
    question: Mutex<keyspace::Question>,
    endpoints: Arc<Endpoints>,
    pub(super) meta: Arc<MetaWatch>,
    pub(super) routing: Arc<Routing>,
    pub(super) admission: Arc<Admission>,
}

impl RequestRouter {
    pub fn new(
        node: &LocalNode,
        meta: Arc<MetaWatch>,
        routing: Arc<Routing>,
        admission: Arc<Admission>,
    ) -> Self {
        RequestRouter {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            info: node.info.clone(),
            couriers: Couriers::new(node),
            gate: gate::Gate::install(node),
            transactions: Transactions::new(),
            question: Mutex::default(),
            endpoints: Arc::default(),
            meta,
            routing,
            admission,
        }
    }

    /// The HTTP services that plugins can call.
    pub fn endpoints(&self) -> &Arc<Endpoints> {
        &self.endpoints
    }

    /// The carriers of this node's messages.
    pub fn couriers(&self) -> &Couriers {
        &self.couriers
    }

    /// What its transactions share.
    pub fn transactions(&self) -> &Transactions {
        &self.transactions
    }

    /// The limits and budgets that requests are held to.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }
}
