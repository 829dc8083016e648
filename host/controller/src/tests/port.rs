//! The controller's calls to the cluster in memory, and the faults that a call can meet.
//!
//! A call takes one tick to arrive and one to return. It fails at once where the real port would search
//! for a leader first. The controller runs on no particular node: it outlives each of them.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft_kv_formats::peer::{Order, OrderResponse, order::Kind};
use raft_kv_topology::{
    ShardChange,
    meta::{Change, META_GROUP, MetaState},
    node_number,
};
use raft_lite::{Epoch, GroupId, NodeId, RequestError};

use super::{
    cluster::Cluster,
    executor::{Executor, TICK, until},
};
use crate::{ChangeOutcome, ClusterPort, ControlError, Event, Look, Runtime};

/// The delay of a call that meets [`Fault::Late`]: long enough for several further attempts.
const LATE_BY_MS: u64 = 500;
/// The absence of a node that meets [`Fault::NodeDead`]: longer than a shard may be frozen.
const DEAD_FOR_MS: u64 = 5000;

/// What happens to a call instead of simply being done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// It fails and has no effect.
    Refused,
    /// It takes effect, and fails with an unknown outcome.
    AnswerLost,
    /// It fails with an unknown outcome, and arrives later.
    Late,
    /// The groups that the called node leads get other leaders. A call for a leader fails.
    LeaderMoved,
    /// The called node dies before the call arrives, and returns later.
    NodeDead,
    /// It takes effect, and the controller is dropped before the answer. A new one starts.
    Restarted,
    /// It is done, and a new controller starts. The old one runs until it notices.
    Deposed,
    /// A user cancels all running operations just before it is done.
    Cancelled,
}

impl Fault {
    pub(super) const ALL: [Fault; 8] = [
        Fault::Refused,
        Fault::AnswerLost,
        Fault::Late,
        Fault::LeaderMoved,
        Fault::NodeDead,
        Fault::Restarted,
        Fault::Deposed,
        Fault::Cancelled,
    ];
}

#[derive(Clone, Copy, Debug)]
enum Target {
    Node(NodeId),
    LeaderOf(GroupId),
}

type Delayed = Box<dyn FnOnce(&mut Cluster) + Send>;

/// The cluster, and what stands between it and its controllers.
#[derive(Default)]
pub(super) struct World {
    pub(super) cluster: Cluster,
    /// The calls that have arrived, in words.
    pub(super) calls: Vec<String>,
    /// The faults that are still to come, by the place of their call in `calls`.
    pub(super) faults: BTreeMap<usize, Fault>,
    /// What is still to happen to the cluster, and at which of its times.
    pub(super) delayed: Vec<(u64, Delayed)>,
    /// The number of the controller that leads.
    pub(super) term: u64,
    /// All controllers are to be dropped before the next tick.
    pub(super) crashed: bool,
}

impl World {
    fn node(&self, target: Target) -> Result<String, RequestError> {
        match target {
            Target::LeaderOf(group) => self.cluster.leader(group),
            Target::Node(number) => {
                let node = self.cluster.meta.nodes.keys().find(|id| node_number(id) == number);
                node.cloned().ok_or_else(|| RequestError::Unavailable("no such node".to_owned()))
            }
        }
    }

    /// A call arrives. `effect` carries it out at the node that it is given.
    fn arrive<T: 'static>(
        &mut self,
        target: Target,
        what: &str,
        effect: impl FnOnce(&mut Cluster, &str) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let fault = self.faults.remove(&self.calls.len());
        self.calls.push(format!("{target:?}: {what}"));
        let node = self.node(target)?;
        let unavailable = || RequestError::Unavailable("a fault of the test".to_owned());
        let unknown = || RequestError::OutcomeUnknown("a fault of the test".to_owned());
        match fault {
            None => {}
            Some(Fault::Refused) => return Err(unavailable()),
            Some(Fault::AnswerLost) => return effect(&mut self.cluster, &node).and(Err(unknown())),
            Some(Fault::Late) => {
                self.delay(LATE_BY_MS, move |cluster| {
                    if !matches!(target, Target::LeaderOf(group) if cluster.leader(group).is_err())
                    {
                        // Nobody waits for the answer.
                        let _ = effect(cluster, &node);
                    }
                });
                return Err(unknown());
            }
            Some(Fault::LeaderMoved) => {
                let mut led: Vec<GroupId> = self.cluster.groups.keys().copied().collect();
                led.retain(|group| self.cluster.leader(*group).is_ok_and(|leader| leader == node));
                for group in led {
                    self.cluster.move_leader(group);
                }
                if matches!(target, Target::LeaderOf(_)) {
                    return Err(RequestError::NotLeader { leader: None });
                }
            }
            Some(Fault::NodeDead) => {
                self.cluster.dead.insert(node.clone());
                self.delay(DEAD_FOR_MS, move |cluster| {
                    cluster.dead.remove(&node);
                });
                return Err(unavailable());
            }
            Some(Fault::Restarted) => (self.term, self.crashed) = (self.term + 1, true),
            Some(Fault::Deposed) => self.term += 1,
            Some(Fault::Cancelled) => {
                let running = self.cluster.meta.operations.values().filter(|o| o.is_running());
                let ids: Vec<u64> = running.map(|operation| operation.id).collect();
                for id in ids {
                    self.cluster.tell_meta(Change::Cancel(id)).unwrap();
                }
            }
        }
        effect(&mut self.cluster, &node)
    }

    fn delay(&mut self, by_ms: u64, event: impl FnOnce(&mut Cluster) + Send + 'static) {
        self.delayed.push((self.cluster.now_ms + by_ms, Box::new(event)));
    }
}

/// One controller's way to the world.
pub(super) struct Port {
    pub(super) world: Arc<Mutex<World>>,
    pub(super) executor: Arc<Executor>,
    pub(super) term: u64,
}

impl Port {
    fn call<T: Send + 'static>(
        &self,
        target: Target,
        what: String,
        effect: impl FnOnce(&mut Cluster, &str) -> Result<T, RequestError> + Send + 'static,
    ) -> BoxFuture<'_, Result<T, RequestError>> {
        Box::pin(async move {
            self.travel().await;
            let answer = self.world.lock().arrive(target, &what, effect);
            self.travel().await;
            answer
        })
    }

    fn travel(&self) -> BoxFuture<'static, ()> {
        self.executor.sleep_until(self.executor.now() + TICK)
    }

    fn send(
        &self,
        target: Target,
        kind: Kind,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        let what = format!("{kind:?}");
        self.call(target, what, move |cluster, node| cluster.order(node, kind))
    }
}

impl ClusterPort for Port {
    fn state(&self) -> Arc<MetaState> {
        Arc::new(self.world.lock().cluster.meta.clone())
    }

    fn state_changed(&self) -> BoxFuture<'_, ()> {
        let version = self.world.lock().cluster.meta.version;
        until(move || self.world.lock().cluster.meta.version != version)
    }

    fn leads_meta(&self) -> bool {
        let world = self.world.lock();
        world.term == self.term && world.cluster.leader(META_GROUP).is_ok()
    }

    fn unix_ms(&self) -> u64 {
        self.world.lock().cluster.now_ms
    }

    fn is_reachable(&self, node: &str) -> bool {
        !self.world.lock().cluster.dead.contains(node)
    }

    fn tell_meta(&self, change: Change) -> BoxFuture<'_, Result<(), ControlError>> {
        let (target, what) = (Target::LeaderOf(META_GROUP), format!("{change:?}"));
        let told = self.call(target, what, move |cluster, _| Ok(cluster.tell_meta(change)));
        Box::pin(async move {
            let reply = told.await.map_err(ControlError::Unavailable)?;
            reply.map(drop).map_err(ControlError::from)
        })
    }

    fn order(
        &self,
        node: NodeId,
        order: Order,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        self.send(Target::Node(node), order.kind.unwrap())
    }

    fn order_leader(
        &self,
        group: GroupId,
        kind: Kind,
        _: Duration,
    ) -> BoxFuture<'_, Result<OrderResponse, RequestError>> {
        self.send(Target::LeaderOf(group), kind)
    }

    fn look(&self, group: GroupId, _: Duration) -> BoxFuture<'_, Result<Look, RequestError>> {
        self.call(Target::LeaderOf(group), "Look".to_owned(), move |cluster, node| {
            let look = cluster.report(group, node).and_then(Look::of);
            look.ok_or(RequestError::NotLeader { leader: None })
        })
    }

    fn change_shard<'a>(
        &'a self,
        group: GroupId,
        epoch: Epoch,
        change: &'a ShardChange,
        _: Duration,
    ) -> BoxFuture<'a, Result<ChangeOutcome, RequestError>> {
        let (what, change) = (format!("{change:?} at epoch {epoch}"), change.clone());
        let changed = self.call(Target::LeaderOf(group), what, move |cluster, _| {
            cluster.change(group, epoch, &change)
        });
        Box::pin(async move {
            match changed.await {
                // The group is gone.
                Err(RequestError::Refused(_)) => Ok(ChangeOutcome::StaleEpoch),
                outcome => outcome,
            }
        })
    }

    fn move_time_on(&self, group: GroupId) -> BoxFuture<'_, Result<(), ControlError>> {
        let (target, what) = (Target::LeaderOf(group), "an empty entry".to_owned());
        let moved = self.call(target, what, move |cluster, _| cluster.append(group));
        Box::pin(async move { moved.await.map(drop).map_err(ControlError::Unavailable) })
    }

    fn delete_plugin<'a>(
        &'a self,
        name: &'a str,
        version: &'a str,
    ) -> BoxFuture<'a, Result<(), ControlError>> {
        Box::pin(async move {
            let id = self.state().plugin_named(name, version)?.0;
            self.tell_meta(Change::DropPlugin(Bytes::copy_from_slice(&id))).await
        })
    }

    fn failpoint(&self, _: &'static str) -> BoxFuture<'_, ()> {
        until(|| true)
    }

    fn record(&self, _: Event<'_>) {}
}
