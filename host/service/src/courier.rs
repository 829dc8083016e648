//! Carries messages from outboxes to their targets, and their outcomes back.
//!
//! Each replica has a task, which sleeps while its outboxes are empty, and works while it leads. It keeps nothing
//! that a message depends on: any order may be lost or repeated, and two couriers may work at once.

mod calls;
mod first_attempt;
mod flight;
mod plan;
mod proposing;
mod roster;
mod shard;
mod shares;
mod sweep;
mod turns;

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    panic::resume_unwind,
    sync::{Arc, LazyLock, atomic::Ordering::Relaxed},
};

use parking_lot::Mutex;
use raft_kv_engine::{Freshness, Machine, QueryError, ShardReader};
use raft_kv_storage::Slot;
use raft_kv_topology::{mail::Letter, meta::META_GROUP};
use raft_lite::{GroupId, MultiRaft};
use tokio::{
    sync::Semaphore,
    task::{JoinError, JoinSet, spawn_blocking},
};

use super::{
    Admission, Endpoints, KeyspaceId, LocalNode, MetaWatch, Routing, handles::Handles,
    meta_client::MetaClient, proposals::Proposals, wakes::WakeBudget, writes::Writes,
};
use shard::{Courier, Desk};
use shares::Shares;

/// The memory for the messages that a node has under way to shards. The long answers that it keeps for
/// retries may take as much again.
const MEMORY_BYTES: usize = 32 << 20;
/// The threads that read outboxes at once.
const READERS: usize = 4;

/// What a node's couriers share. See the module.
pub struct Couriers {
    raft: Arc<MultiRaft>,
    machine: Arc<Machine>,
    meta: Arc<MetaWatch>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    proposals: Arc<Proposals>,
    writes: Writes,
    meta_client: Arc<MetaClient>,
    endpoints: Arc<Endpoints>,
    desks: Mutex<BTreeMap<GroupId, Arc<Desk>>>,
    memory: Arc<Semaphore>,
    /// A keyspace gets a quarter of `memory`, so that its unavailable shards stall no other.
    memory_shares: Shares<KeyspaceId>,
    answers: Arc<Semaphore>,
    readers: Semaphore,
    budget: WakeBudget,
    credits: proposing::Credits,
    unsettled: Shares<KeyspaceId>,
    long_answers: Arc<Semaphore>,
    long_answer_shares: Shares<KeyspaceId>,
    /// Bounds the concurrent batches that run workflows' code. One keyspace may use half of the permits.
    turns: Arc<Semaphore>,
    turn_shares: Shares<KeyspaceId>,
}

/// Why a message waits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Trouble {
    /// It may quote the plugin.
    pub error: String,
    /// The failed attempts in a row under this leader.
    pub attempts: u32,
    is_hold: bool,
    lacks_room: bool,
}

impl Trouble {
    fn new(error: &impl ToString) -> Self {
        Trouble { error: error.to_string(), attempts: 1, is_hold: false, lacks_room: false }
    }

    fn after(self, earlier: Option<&Trouble>) -> Self {
        Trouble { attempts: earlier.map_or(1, |it| it.attempts.saturating_add(1)), ..self }
    }

    /// The error without any of the keyspace's data.
    fn summary(&self) -> String {
        match self.is_hold {
            true => "a message or a callback fails, and waits until an activation ends".into(),
            false => self.error.clone(),
        }
    }
}

/// The outboxes of one shard.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backlog {
    pub group: GroupId,
    pub keyspace: KeyspaceId,
    pub waiting: u64,
    pub dead: u64,
    /// When the oldest waiting message was sent.
    pub oldest_ms: Option<u64>,
    /// The reasons for which messages wait.
    pub troubles: BTreeSet<String>,
}

impl Couriers {
    pub(super) fn new(node: &LocalNode, handles: &Handles, endpoints: Arc<Endpoints>) -> Self {
        let turns = node.machine.residents().most_active();
        Couriers {
            turns: Arc::new(Semaphore::new(turns)),
            turn_shares: Shares::new(turns.div_ceil(2)),
            raft: Arc::clone(&node.raft),
            machine: Arc::clone(&node.machine),
            meta: Arc::clone(&handles.meta),
            routing: Arc::clone(&handles.routing),
            admission: Arc::clone(&handles.admission),
            proposals: Arc::clone(&handles.proposals),
            writes: Writes::new(node, handles),
            meta_client: Arc::clone(&handles.meta_client),
            endpoints,
            desks: Mutex::default(),
            memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
            memory_shares: Shares::new(MEMORY_BYTES / 4),
            answers: Arc::new(Semaphore::new(MEMORY_BYTES)),
            readers: Semaphore::new(READERS),
            budget: WakeBudget::default(),
            credits: proposing::Credits::default(),
            unsettled: Shares::new(calls::UNSETTLED_BYTES),
            long_answers: Arc::new(Semaphore::new(calls::LONG_ANSWERS)),
            long_answer_shares: Shares::new(calls::LONG_ANSWERS / 2),
        }
    }

    /// Carries the messages of the shards that this node leads, until it is dropped.
    pub async fn keep_carrying(self: Arc<Self>) {
        LazyLock::force(&proposing::COUNTERS);
        let Couriers { machine, desks, .. } = &*self;
        let (mut changes, mut tasks) = (machine.changes(), JoinSet::new());
        let (changed, mut vacated) = (machine.replica_changes(), None::<GroupId>);
        loop {
            for shard in changed.take(vacated.take()) {
                let group = shard.record().group;
                if group != META_GROUP
                    && let Entry::Vacant(vacant) = desks.lock().entry(group)
                {
                    let desk = Arc::clone(vacant.insert(Arc::new(Desk::of(shard.record()))));
                    tasks.spawn(Courier { node: Arc::clone(&self), desk }.run());
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                Some(ended) = tasks.join_next() => match joined(ended) {
                    Some(group) => {
                        desks.lock().remove(&group);
                        vacated = Some(group);
                    }
                    None => return,
                },
            }
        }
    }

    /// Why a letter of a shard that this node leads has not ended yet, if an attempt has failed or none is made.
    pub fn trouble(&self, group: GroupId, slot: Slot, letter: &Letter) -> Option<Trouble> {
        if let Some(notice) = self.pause_notice(group) {
            return Some(Trouble { attempts: 0, ..Trouble::new(&notice) });
        }
        let desk = self.desks.lock().get(&group).cloned()?;
        desk.plan.lock().trouble_of(slot, letter)
    }

    fn pause_notice(&self, group: GroupId) -> Option<String> {
        let table = self.routing.table();
        table.pause_notice(table.group(group).filter(|route| route.is_paused)?.keyspace)
    }

    /// Ends the back-offs of a shard's letters.
    pub fn hurry(&self, group: GroupId) {
        self.change_plan(group, |plan| {
            plan.hurry();
            plan.calls.hurry(None);
        });
    }

    /// Ends the back-offs of some calls, by slot and number, and optionally those of all of a shard's channels.
    pub(super) fn hurry_some(&self, group: GroupId, calls: &[(Slot, u64)], channels: bool) {
        self.change_plan(group, |plan| {
            plan.calls.hurry(Some(calls));
            if channels {
                plan.hurry();
            }
        });
    }

    fn change_plan(&self, group: GroupId, change: impl FnOnce(&mut plan::Plan)) {
        let desk = self.desks.lock().get(&group).cloned();
        if let Some((desk, shard)) = desk.zip(self.machine.shard(group)) {
            change(&mut desk.plan.lock());
            shard.mailbox().notify();
        }
    }

    /// The backlogs of the shards that this node leads and that have ever sent a message.
    pub fn backlogs(&self) -> Vec<Backlog> {
        let is_wanted =
            |desk: &&Arc<Desk>| desk.has_sent.load(Relaxed) && self.raft.leads(desk.group);
        let desks: Vec<_> = self.desks.lock().values().filter(is_wanted).cloned().collect();
        let backlog = |desk: Arc<Desk>| {
            let Desk { group, keyspace, .. } = *desk;
            let reader = self.machine.reader(group, Freshness::Any).ok()?;
            let (waiting, dead) = desk.count(&reader).ok()?;
            let (oldest_ms, troubles) = match self.pause_notice(group) {
                _ if waiting == 0 => Default::default(),
                Some(notice) => (None, BTreeSet::from([notice])),
                None => desk.plan.lock().survey(),
            };
            Some(Backlog { group, keyspace, waiting, dead, oldest_ms, troubles })
        };
        desks.into_iter().filter_map(backlog).collect()
    }

    /// Reads the present state of a shard on a thread that may wait for the disk.
    async fn read<T: Send + 'static>(
        &self,
        group: GroupId,
        read: impl FnOnce(&ShardReader) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, String> {
        let (_turn, machine) = (self.readers.acquire().await, Arc::clone(&self.machine));
        let read = move || read(&machine.reader(group, Freshness::Latest)?);
        let result = joined(spawn_blocking(read).await).ok_or("the node stops")?;
        result.map_err(|error| format!("its outbox cannot be read: {error}"))
    }
}

/// Passes a panic on. None if the runtime shuts down.
fn joined<T>(ended: Result<T, JoinError>) -> Option<T> {
    match ended.map_err(JoinError::try_into_panic) {
        Ok(result) => Some(result),
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => None,
    }
}
