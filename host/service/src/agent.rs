//! The node agent: owns this node's part in the control plane.
//!
//! It carries out orders, sends orders to other nodes, keeps the node's replicas in line with the cluster's
//! state, and runs the controller.
//!
//! `orders` dispatches each order to its subject: `replicas`, `members`, `plugins`, `outbox`, `cut` or
//! `inspect`. `control` runs the controller, and `health` judges the disks.

mod control;
mod cut;
mod health;
mod inspect;
mod members;
mod orders;
mod outbox;
mod plugins;
mod replicas;
mod revival;

use std::{collections::BTreeMap, sync::Arc};

use raft_kv_controller::BalancerConfig;
use raft_kv_engine::Machine;
use raft_kv_peer::Network;
use raft_lite::{GroupId, MultiRaft};
use tokio::sync::watch;

use super::{
    Couriers, Endpoints, LocalNode, NodeInfo, admission::Admission, gate::Gate,
    meta_client::MetaClient, meta_watch::MetaWatch, out_of_fuel::FuelAdviser, proposals::Proposals,
    reads::Reads, router::RequestRouter, routing::Routing, writes::Writes,
};
use crate::metrics::Metrics;

pub(super) use control::{reports_within, survey};
pub(super) use cut::LONGEST_PAUSE;
pub(super) use inspect::ask_all;
pub use inspect::{NodeHistory, NodeSample};
pub use members::{LevelKeeper, LevelView, keep_level};
pub use outbox::OutboxAction;
pub(super) use replicas::catch_up_everywhere;
pub use replicas::{COPY_FILE, transfer_leaderships};

/// A node's agent. See the module.
pub struct NodeAgent {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    metrics: Arc<Metrics>,
    info: NodeInfo,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    gate: Arc<Gate>,
    proposals: Arc<Proposals>,
    reads: Arc<Reads>,
    writes: Arc<Writes>,
    meta_client: Arc<MetaClient>,
    fuel: Arc<FuelAdviser>,
    endpoints: Arc<Endpoints>,
    couriers: Arc<Couriers>,
    balancer: BalancerConfig,
    /// Held while a group is created: an order may be retried before its first run has ended.
    founding: Arc<tokio::sync::Mutex<()>>,
    /// Whether the node was removed from the cluster.
    removed: watch::Sender<bool>,
    zones_heard: members::Heard,
    cuts: cut::Cuts,
    /// The number of held workflow runs in each shard that this node leads.
    held_runs: parking_lot::Mutex<BTreeMap<GroupId, u64>>,
    history: parking_lot::Mutex<inspect::Recorded>,
}

impl NodeAgent {
    /// An agent that reaches meta and the shards through this router.
    pub fn new(node: &LocalNode, router: Arc<RequestRouter>, balancer: BalancerConfig) -> Self {
        NodeAgent {
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            metrics: Arc::clone(&node.metrics),
            info: node.info.clone(),
            meta: Arc::clone(&router.meta),
            routing: Arc::clone(&router.routing),
            admission: Arc::clone(&router.admission),
            founding: Arc::default(),
            cuts: cut::Cuts::default(),
            held_runs: Default::default(),
            history: Default::default(),
            removed: watch::Sender::new(false),
            zones_heard: members::Heard::default(),
            gate: Arc::clone(&router.gate),
            proposals: Arc::clone(&router.proposals),
            reads: Arc::clone(&router.reads),
            writes: Arc::clone(&router.writes),
            meta_client: Arc::clone(&router.meta_client),
            fuel: Arc::clone(&router.fuel),
            endpoints: Arc::clone(&router.endpoints),
            couriers: Arc::clone(&router.couriers),
            balancer,
        }
    }

    /// Resolves when the node was removed from the cluster.
    pub fn removed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut removed = self.removed.subscribe();
        async move {
            if removed.wait_for(|removed| *removed).await.is_err() {
                std::future::pending().await
            }
        }
    }
}
