//! The node agent: this node's part in the control plane.
//!
//! The [`Dispatcher`] hands each order to the part for its subject, in `replicas`, `members`, `plugins`,
//! `outbox`, `cut` or `inspect`. `Orders` sends orders to any node, including this one, so the parts that send
//! orders are constructed after those that carry them out.

mod control;
mod cut;
mod dispatch;
mod health;
mod inspect;
mod members;
mod orders;
mod outbox;
mod plugins;
mod replicas;

use std::sync::Arc;

use raft_kv_controller::BalancerConfig;

use super::{LocalNode, Moments, ObjectFront, RequestRouter};
use inspect::{Inspector, Recorder};
use outbox::OutboxSearch;
use plugins::Trials;
use replicas::{Founder, Replicas};

pub use control::Control;
pub(super) use cut::{Cuts, LONGEST_PAUSE, ranges_in, shard_position};
pub use dispatch::Dispatcher;
pub use health::Health;
#[cfg(test)]
pub(super) use inspect::NumberedCall;
pub use inspect::{History, NodeHistory, NodeSample};
pub(super) use inspect::{Locks, NodeRecords, oldest_locks};
pub use members::{LevelKeeper, LevelView, ZoneKeeper};
pub(super) use orders::Orders;
pub(super) use outbox::Backlogs;
pub use outbox::{HeldRuns, OutboxAction, OutboxFront, RunFront};
pub(super) use plugins::check_plugin_deletion;
pub(super) use replicas::catch_up_everywhere;
pub use replicas::{COPY_FILE, Leaderships, MergeEnder, Reconciler, TableKeeper};

/// The parts of a node's agent. None of them knows this type.
pub struct NodeAgent {
    pub dispatcher: Arc<Dispatcher>,
    pub control: Arc<Control>,
    pub table: Arc<TableKeeper>,
    pub reconciler: Arc<Reconciler>,
    pub merges: Arc<MergeEnder>,
    pub leaderships: Arc<Leaderships>,
    pub health: Arc<Health>,
    pub history: Arc<History>,
    pub level: Arc<LevelKeeper>,
    pub zones: Arc<ZoneKeeper>,
    pub outbox: Arc<OutboxFront>,
    pub runs: Arc<RunFront>,
    pub held_runs: Arc<HeldRuns>,
    pub(super) orders: Arc<Orders>,
    pub(super) cuts: Arc<Cuts>,
    pub(super) locks: Arc<Locks>,
    pub(super) backlogs: Arc<Backlogs>,
}

impl NodeAgent {
    /// An agent that reaches meta and the shards through this router.
    pub fn new(
        node: &LocalNode,
        router: &RequestRouter,
        (objects, moments): (&Arc<ObjectFront>, &Moments),
        balancer: BalancerConfig,
    ) -> Self {
        let layers = (node, router);
        let leaderships = Leaderships::new(layers);
        let zones = ZoneKeeper::new(layers);
        let cuts = Arc::clone(&moments.cuts);
        let history = History::new(layers);
        let locks = Locks::new(layers);
        let held_runs = HeldRuns::new(layers, objects);
        let backlogs = Backlogs::new(layers, &held_runs);
        let dispatcher = Dispatcher::new(
            layers,
            &Replicas::new(layers),
            &Founder::new(layers),
            &leaderships,
            &Trials::new(layers, &leaderships),
            &zones,
            &cuts,
            &Inspector::new(layers, &leaderships),
            &Recorder::new(layers),
            &history,
            &locks,
            &OutboxSearch::new(layers),
            &backlogs,
            objects,
        );
        let orders = Orders::new(layers, &dispatcher);
        let outbox = OutboxFront::new(layers, &orders);
        NodeAgent {
            control: Control::new(layers, &orders, &balancer),
            table: TableKeeper::new(layers),
            reconciler: Reconciler::new(layers),
            merges: MergeEnder::new(layers, &orders),
            health: Health::new(layers, &leaderships),
            level: LevelKeeper::new(layers, &orders),
            runs: RunFront::new(layers, objects, &outbox),
            dispatcher,
            leaderships,
            history,
            zones,
            outbox,
            held_runs,
            orders,
            cuts,
            locks,
            backlogs,
        }
    }
}
