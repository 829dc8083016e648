//! Short times in which a keyspace begins no transaction across shards, or takes no write at all.
//!
//! A lull takes the steps *Drain*, *Pause* and *Release* of a backup's cut. It only helps reads succeed: they check their
//! snapshots themselves, so a node that misses a step costs an attempt at most.
//!
//! The reads that wait on a node share its next lull. The node then rests for longer than the lull took, in proportion to
//! the number of nodes, so that transactions get their turn however many reads there are.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    mem,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{
    FutureExt,
    future::{BoxFuture, Shared, join_all, ready},
};
use parking_lot::Mutex;
use raft_kv_proto::v1::{CutOrder, cut_order::Step};
use raft_lite::{NodeId, Transport};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::Agreement;
use crate::{KeyspaceId, agent::Cuts, part::part};

/// A lull goes on without the nodes that take longer for a step.
const STEP_WITHIN: Duration = Duration::from_millis(500);
/// The time that its reads have.
const LONGEST_LULL: Duration = Duration::from_secs(1);
/// All that a tenant may pause a keyspace for in 10 s.
const LONGEST_PAUSE_MS: u32 = 500;
/// It leaves a read several lulls within the default `request-timeout`.
const LONGEST_REST: Duration = Duration::from_secs(2);

/// A read's share in a lull, which ends when all are dropped.
pub(super) struct Lull(mpsc::Sender<()>);

impl Lull {
    pub(super) fn is_over(&self) -> bool {
        self.0.is_closed()
    }
}

type Waiter = (Agreement, oneshot::Sender<Lull>);
/// The nodes of a lull, each with the end of the last step that it was sent.
type Nodes = BTreeMap<NodeId, Shared<BoxFuture<'static, ()>>>;

part! {
    /// The lulls that this node asks for.
    pub(super) struct Lulls {
        uses network, info, routing;
        takes cuts: Arc<Cuts>;
        owns
            /// A keyspace has an entry for as long as it has a task.
            waiting: Mutex<BTreeMap<KeyspaceId, Vec<Waiter>>>;
    }
}

impl Lulls {
    /// Resolves when the keyspace's next lull has begun.
    pub(super) fn next(
        self: &Arc<Self>,
        keyspace: KeyspaceId,
        agreement: Agreement,
    ) -> oneshot::Receiver<Lull> {
        let (sender, receiver) = oneshot::channel();
        match self.waiting.lock().entry(keyspace) {
            Entry::Occupied(waiters) => waiters.into_mut().push((agreement, sender)),
            Entry::Vacant(place) => {
                place.insert(vec![(agreement, sender)]);
                tokio::spawn(Arc::clone(self).serve(keyspace));
            }
        }
        receiver
    }

    async fn serve(self: Arc<Self>, keyspace: KeyspaceId) {
        while self.is_wanted(keyspace) {
            let (began, mut nodes) = (Instant::now(), self.nodes_of(keyspace));
            let order = CutOrder {
                cut: rand::random::<u64>().max(1),
                keyspaces: vec![keyspace.0],
                max_pause_ms: LONGEST_PAUSE_MS,
                ..CutOrder::default()
            };
            self.step(&mut nodes, &order, Step::Drain).await;
            let waiters = self.waiting.lock().get_mut(&keyspace).map(mem::take).unwrap_or_default();
            if waiters.iter().any(|(agreement, _)| *agreement == Agreement::AllWrites) {
                self.step(&mut nodes, &order, Step::Pause).await;
            }
            let (share, mut shares) = mpsc::channel(1);
            for (_, waiter) in waiters {
                // The read may have given up.
                drop(waiter.send(Lull(share.clone())));
            }
            drop(share);
            _ = timeout(LONGEST_LULL, shares.recv()).await;
            drop(shares);
            self.step(&mut nodes, &order, Step::Release).await;
            // Any node may ask for lulls, also one that has no replica of the keyspace.
            let askers = self.routing.node_addresses().len() as u32;
            sleep((began.elapsed() * (askers + 1)).min(LONGEST_REST)).await;
        }
    }

    /// Removes the keyspace's entry if no read waits.
    fn is_wanted(&self, keyspace: KeyspaceId) -> bool {
        let mut waiting = self.waiting.lock();
        let mut waiters = waiting.remove(&keyspace).unwrap_or_default();
        waiters.retain(|(_, waiter)| !waiter.is_closed());
        let is_wanted = !waiters.is_empty();
        waiting.extend(is_wanted.then_some((keyspace, waiters)));
        is_wanted
    }

    fn nodes_of(&self, keyspace: KeyspaceId) -> Nodes {
        let table = self.routing.table();
        let routes = table.shards().iter().filter(|route| route.keyspace == keyspace);
        let mut nodes = BTreeSet::from_iter(routes.flat_map(|route| route.nodes.iter().copied()));
        nodes.retain(|node| *node == self.info.number || self.network.is_connected(*node));
        nodes.into_iter().map(|node| (node, ready(()).boxed().shared())).collect()
    }

    /// A slow node still gets its steps in order: a release that came first would leave it drained.
    async fn step(self: &Arc<Self>, nodes: &mut Nodes, order: &CutOrder, step: Step) {
        for (&node, last) in &mut *nodes {
            // Any reader can ask for a pause, so it is charged as a tenant's.
            let is_tenant = step == Step::Pause;
            let order = CutOrder { step: step.into(), is_tenant, ..order.clone() };
            let (lulls, before) = (Arc::clone(self), last.clone());
            let task = tokio::spawn(async move {
                before.await;
                match node == lulls.info.number {
                    true => drop(lulls.cuts.cut_here(order).await),
                    false => drop(lulls.network.call(node, order).await),
                }
            });
            *last = task.map(drop).boxed().shared();
        }
        _ = timeout(STEP_WITHIN, join_all(Vec::from_iter(nodes.values().cloned()))).await;
    }
}
