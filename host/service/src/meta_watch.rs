//! The meta watch: owns this node's copy of the cluster's state.
//!
//! The copy only moves to newer versions. It comes from the node's own replica of meta, or from
//! another node, in deltas. The other parts read it and wait for it; none of them writes it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use parking_lot::Mutex;
use raft_kv_engine::Machine;
use raft_kv_peer::{Levels, Network};
use raft_kv_proto::{FeatureLevel, v1::MetaCopy};
use raft_kv_topology::{
    Zones,
    meta::{History, META_GROUP, MetaState},
};
use raft_lite::{MultiRaft, NodeId};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{LocalNode, enforcement::Enforcement, zone_store::ZoneStore};

/// Delay between attempts to follow another node.
const PAUSE: Duration = Duration::from_millis(100);
/// After this long without a message, another node is followed.
const SILENCE: Duration = Duration::from_secs(10);
/// The source is chosen again after this time: it may be partitioned from nodes with newer state,
/// or be following this node.
const FOLLOW_ONE_FOR: Duration = Duration::from_secs(20);

/// A node's copy of the cluster's state. See the module.
pub struct MetaWatch {
    raft: Arc<MultiRaft>,
    network: Arc<Network>,
    machine: Arc<Machine>,
    pub(super) levels: Arc<Levels>,
    pub(super) zone_store: Arc<ZoneStore>,
    pub(super) enforcement: Enforcement,
    /// The node has a replica of meta but no stored copy, and meta has not answered since startup.
    pub(super) has_lost_copy: AtomicBool,
    /// The cluster's own state, as far as this node knows.
    copy: watch::Sender<Arc<MetaState>>,
    /// Changes when this node's replica of meta begins or ceases to lead, halts, comes or goes.
    standing: watch::Sender<()>,
    /// Whether the copy has a level that this build serves at. Each request reads it.
    has_served_level: AtomicBool,
    /// Whether another node has sent an update since startup.
    was_told: AtomicBool,
    /// Recent copies, for deltas to other nodes. The initial copy is excluded, because it may have
    /// been derived from the node's settings.
    history: Mutex<History>,
    /// Whether a full copy is needed: at startup, and after a delta that did not apply.
    wants_whole: AtomicBool,
}

impl MetaWatch {
    pub fn new(node: &LocalNode, copy: MetaState, zone: Option<String>) -> Self {
        let standing = watch::Sender::new(());
        let sender = standing.clone();
        node.raft.observe(META_GROUP, move || sender.send_replace(()));
        MetaWatch {
            has_lost_copy: (copy.version == 0 && node.machine.shard(META_GROUP).is_some()).into(),
            has_served_level: (copy.level >= FeatureLevel::OLDEST).into(),
            raft: Arc::clone(&node.raft),
            network: Arc::clone(&node.network),
            machine: Arc::clone(&node.machine),
            levels: Arc::clone(&node.levels),
            copy: watch::Sender::new(Arc::new(copy)),
            standing,
            zone_store: Arc::new(ZoneStore::open(&node.info, zone)),
            enforcement: Enforcement::default(),
            was_told: AtomicBool::new(false),
            history: Mutex::default(),
            wants_whole: AtomicBool::new(true),
        }
    }

    /// The copy. It is locked until the reference is dropped.
    pub(super) fn copy(&self) -> watch::Ref<'_, Arc<MetaState>> {
        self.copy.borrow()
    }

    /// Whether the copy may lack changes of users that this node has confirmed: after a crash, its own replica
    /// can be behind the stored copy that it has lost.
    pub(super) fn may_predate_users(&self) -> bool {
        self.has_lost_copy.load(Ordering::Acquire)
    }

    /// The zones, as far as this node knows.
    pub(crate) fn zones(&self) -> Arc<Zones> {
        self.zone_store.get()
    }

    /// A lower bound of the cluster's feature level. All nodes can read this level's formats. It
    /// costs one atomic load.
    pub fn level(&self) -> FeatureLevel {
        self.levels.cluster()
    }

    pub(super) fn has_served_level(&self) -> bool {
        self.has_served_level.load(Ordering::Acquire)
    }

    /// Resolves once the copy has a level that this build serves at.
    pub async fn served_level_reached(&self) {
        let mut copies = self.copy.subscribe();
        // The sender is a field of `self`, so this cannot fail.
        _ = copies.wait_for(|copy| copy.level >= FeatureLevel::OLDEST).await;
    }

    /// The last copies.
    pub fn history(&self) -> History {
        self.history.lock().clone()
    }

    /// Replaces the copy if `state` is newer.
    fn take_copy(&self, state: Arc<MetaState>) {
        self.copy.send_if_modified(|copy| {
            let is_newer = state.version > copy.version;
            if is_newer {
                self.history.lock().push(Arc::clone(&state));
                self.wants_whole.store(false, Ordering::Relaxed);
                self.levels.note_cluster(state.level);
                self.has_served_level.store(state.level >= FeatureLevel::OLDEST, Ordering::Release);
                *copy = state;
            }
            is_newer
        });
    }

    /// Brings the copy up to the local meta replica now. `follow_meta` does so only when its task gets a turn.
    pub(super) fn catch_up_with_replica(&self) {
        let state = self.machine.meta().borrow().clone();
        if let Some(state) = state {
            self.take_copy(state);
        }
    }

    /// Keeps the copy up to date from the local meta replica, or from another node if there is no
    /// working local replica.
    pub async fn follow_meta(self: Arc<Self>) {
        let mut own = self.machine.meta();
        let mut standing = self.subscribe_to_standing();
        loop {
            let state = own.borrow_and_update().clone();
            let is_here =
                state.is_some() && !self.raft.is_halted(META_GROUP) && !self.network.is_down();
            if let Some(state) = state {
                self.take_copy(state);
            }
            tokio::select! {
                changed = own.changed() => if changed.is_err() { return },
                () = self.follow_another(), if !is_here => {}
                Ok(()) = standing.changed(), if is_here => {}
            }
        }
    }

    async fn follow_another(&self) {
        let copy = self.copy.borrow().clone();
        let meta = copy.shards.get(&META_GROUP);
        let members = meta.into_iter().flat_map(|meta| meta.nodes.keys().copied());
        let node = self.network.any_of(members).or_else(|| self.network.any_peer());
        if let Some(node) = node
            && let Ok(Err(error)) =
                timeout(FOLLOW_ONE_FOR, self.follow_node(node, copy.version)).await
        {
            tracing::debug!("cannot follow the cluster's state: {error}");
        }
        sleep(PAUSE).await;
    }

    async fn follow_node(
        &self,
        node: NodeId,
        version: u64,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let wants_whole = self.wants_whole.load(Ordering::Relaxed);
        let mut copies = self.network.watch_meta(node, version, wants_whole).await?;
        while let Some(MetaCopy { state, delta }) = timeout(SILENCE, copies.message()).await?? {
            // An empty update means no change.
            if !state.is_empty() {
                self.take_copy(Arc::new(MetaState::decode(&state)?));
            } else if !delta.is_empty() {
                let next = self.copy().with_delta(&delta);
                self.wants_whole.store(next.is_err(), Ordering::Relaxed);
                self.take_copy(Arc::new(next?));
            }
            self.was_told.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// The cluster's state as this node knows it, now and each time it changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<MetaState>> {
        self.copy.subscribe()
    }

    /// Tells when this node's replica of meta begins or ceases to lead, halts, comes or goes.
    pub(super) fn subscribe_to_standing(&self) -> watch::Receiver<()> {
        self.standing.subscribe()
    }

    /// This node has begun or ceased to count as down.
    pub(super) fn note_standing(&self) {
        self.standing.send_replace(());
    }

    /// Whether this node sees cluster changes directly: it has a meta replica that knows its
    /// leader.
    pub fn hears_of_changes(&self) -> bool {
        self.raft.leader(META_GROUP).is_some() && !self.network.is_down()
    }

    /// Whether this node has had a source of cluster changes since startup.
    pub(super) fn has_heard_of_changes(&self) -> bool {
        self.was_told.load(Ordering::Acquire) || self.hears_of_changes()
    }

    /// Waits up to two seconds for the copy to reach `version`.
    pub(super) async fn wait_for_copy(&self, version: u64) {
        let mut copy = self.copy.subscribe();
        let newer = copy.wait_for(|copy| copy.version >= version);
        // On a timeout, continue with the older copy.
        let _ = timeout(Duration::from_secs(2), newer).await;
    }
}
