//! The request router: finds the shards of commands and queries for any plugin, and routes them again
//! when a shard has changed.
//!
//! It has no state of its own. The fronts' public constructors take a router, so it also
//! constructs the parts below it, and keeps their handles for the fronts. None of those parts knows it.

mod idempotency;
mod keyspace;
mod older_plugin;
mod retries;
mod slots;
mod state_machine;
pub(super) mod timers;

use std::sync::Arc;

use raft_kv_engine::Machine;

use super::{
    Admission, Couriers, Endpoints, LocalNode, MetaWatch, Routing, Transactions, gate::Gate,
    handles::Handles, meta_client::MetaClient, out_of_fuel::FuelAdviser, proposals::Proposals,
    reads::Reads, writes::Writes,
};

pub use state_machine::ShardRequests;

/// A node's request router. See the module.
pub struct RequestRouter {
    machine: Arc<Machine>,
    pub(super) meta: Arc<MetaWatch>,
    pub(super) routing: Arc<Routing>,
    pub(super) admission: Arc<Admission>,
    pub(super) gate: Arc<Gate>,
    pub proposals: Arc<Proposals>,
    pub(super) reads: Arc<Reads>,
    pub(super) meta_client: Arc<MetaClient>,
    pub(super) fuel: Arc<FuelAdviser>,
    pub(super) writes: Arc<Writes>,
    pub transactions: Arc<Transactions>,
    pub endpoints: Arc<Endpoints>,
    pub couriers: Arc<Couriers>,
}

impl RequestRouter {
    pub fn new(
        node: &LocalNode,
        meta: Arc<MetaWatch>,
        routing: Arc<Routing>,
        admission: Arc<Admission>,
    ) -> Self {
        let handles = Handles::new(node, meta, routing, admission);
        let endpoints = Arc::<Endpoints>::default();
        RequestRouter {
            machine: Arc::clone(&node.machine),
            writes: Arc::new(Writes::new(node, &handles)),
            transactions: Arc::new(Transactions::new(node, &handles)),
            couriers: Arc::new(Couriers::new(node, &handles, Arc::clone(&endpoints))),
            endpoints,
            meta: handles.meta,
            routing: handles.routing,
            admission: handles.admission,
            gate: handles.gate,
            proposals: handles.proposals,
            reads: handles.reads,
            meta_client: handles.meta_client,
            fuel: handles.fuel,
        }
    }

    /// The limits and budgets that requests are held to.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }
}
