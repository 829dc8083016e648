//! The task of one replica: it waits for letters and for the lead, and then keeps flights and calls under way.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_common::beat::next_beat;
use raft_kv_engine::{QueryError, Shard, ShardReader};
use raft_kv_storage::{ShardDescriptor, Slot};
use raft_kv_topology::mail::{Channel, Destination, Scope, split_letter_key};
use raft_lite::GroupId;
use tokio::{
    task::JoinSet,
    time::{sleep, sleep_until},
};

use super::{
    Couriers,
    calls::Call,
    joined,
    plan::{ChannelId, Plan},
};
use crate::KeyspaceId;

/// How often a replica with letters checks whether it leads.
const POLL: Duration = Duration::from_millis(100);
/// A follower counts its letters again after this many of those.
const POLLS: usize = 10;

/// The part of a courier that its flights and the node's views see.
pub(super) struct Desk {
    pub(super) group: GroupId,
    pub(super) keyspace: KeyspaceId,
    pub(super) has_sent: AtomicBool,
    /// Empty unless the replica leads.
    pub(super) plan: Mutex<Plan>,
}

impl Desk {
    pub(super) fn of(shard: &ShardDescriptor) -> Self {
        let (has_sent, plan) = Default::default();
        Desk { group: shard.group, keyspace: shard.keyspace.id, has_sent, plan }
    }

    /// The waiting and the dead letters.
    pub(super) fn count(&self, reader: &ShardReader) -> Result<(u64, u64), QueryError> {
        slots_of(reader).try_fold((0, 0), |(waiting, dead), slot| {
            let head = reader.mail_head(slot)?;
            self.has_sent.fetch_or(head.last > 0, Relaxed);
            Ok((waiting + head.waiting(), dead + head.dead))
        })
    }
}

fn slots_of(reader: &ShardReader) -> impl Iterator<Item = Slot> {
    reader.shard().slots.iter().flat_map(|range| range.slots())
}

fn channels_of(reader: &ShardReader) -> Result<Vec<(ChannelId, Channel)>, QueryError> {
    let mut found = Vec::new();
    for slot in slots_of(reader) {
        found.extend(reader.channels(slot)?.into_iter().map(|(id, it)| ((slot, id.into()), it)));
    }
    Ok(found)
}

#[derive(Clone)]
pub(super) struct Courier {
    pub(super) node: Arc<Couriers>,
    pub(super) desk: Arc<Desk>,
}

impl Courier {
    /// Returns its group once the replica is gone.
    pub(super) async fn run(self) -> GroupId {
        let (node, group) = (&self.node, self.desk.group);
        while let Some(shard) = node.machine.shard(group) {
            // Boxed, so that the task of an idle shard is small.
            if shard.record().is_frozen() || !Box::pin(self.serve(&shard)).await {
                shard.mailbox().changed().await;
            }
        }
        group
    }

    /// False if no letter waits, or the shard is paused.
    async fn serve(&self, shard: &Shard) -> bool {
        let (node, group, desk) = (&self.node, self.desk.group, Arc::clone(&self.desk));
        if shard.record().is_paused && desk.has_sent.load(Relaxed) {
            return false;
        }
        let counted = node.read(group, move |reader| desk.count(reader)).await;
        if shard.record().is_paused || matches!(counted, Ok((0, _))) {
            return false;
        }
        for _ in 0..POLLS {
            if node.raft.leads_settled(group) && node.routing.leads(group) {
                let mut tasks = JoinSet::new();
                let result = self.lead(shard, &mut tasks).await;
                tasks.shutdown().await;
                *self.desk.plan.lock() = Plan::failed(result.as_ref().err());
                if result.is_err() {
                    sleep(POLL).await;
                }
                break;
            }
            next_beat(POLL).await;
        }
        true
    }

    /// Works until the replica loses the lead, or may have missed a letter.
    async fn lead(&self, shard: &Shard, tasks: &mut JoinSet<Vec<Call>>) -> Result<(), String> {
        let subscription = shard.mailbox().subscribe();
        let found = self.node.read(self.desk.group, channels_of).await?;
        self.desk.has_sent.fetch_or(!found.is_empty(), Relaxed);
        *self.desk.plan.lock() = Plan::of(found);
        let mut poll = Instant::now();
        while let Some(letters) = subscription.take().filter(|_| self.still_leads(shard)) {
            let due = self.dispatch(&letters, shard.applied().time_ms, tasks);
            if Instant::now() >= poll {
                poll = Instant::now() + POLL;
                self.tend_calls(tasks);
            }
            let is_idle =
                due.is_none() && tasks.is_empty() && !self.desk.plan.lock().calls.has_shelves();
            tokio::select! {
                () = shard.mailbox().changed() => {}
                () = sleep_until(due.map_or(poll, |due| due.min(poll)).into()), if !is_idle => {}
                Some(ended) = tasks.join_next() => {
                    for call in joined(ended).unwrap_or_default() {
                        let courier = self.clone();
                        tasks.spawn(async move { courier.call(call).await; Vec::new() });
                    }
                }
            }
        }
        Ok(())
    }

    /// Wakes the calls whose endpoint has opened, and reads shelved ones again.
    fn tend_calls(&self, tasks: &mut JoinSet<Vec<Call>>) {
        let calls = &mut self.desk.plan.lock().calls;
        calls.wake_opened(|endpoint| self.is_open(endpoint));
        for (id, range) in calls.sweeps(Instant::now()) {
            let courier = self.clone();
            tasks.spawn(async move { courier.sweep(id, range).await });
        }
    }

    fn still_leads(&self, before: &Shard) -> bool {
        let (node, group) = (&self.node, self.desk.group);
        node.routing.leads(group)
            && node.machine.shard(group).is_some_and(|now| {
                Arc::ptr_eq(now.mailbox(), before.mailbox())
                    && now.record().lineage.generation == before.record().lineage.generation
                    && !now.record().is_frozen()
                    && !now.record().is_paused
            })
    }

    /// Takes new letters and starts what is due. Gives the time at which more is.
    fn dispatch(
        &self,
        letters: &[(Slot, Vec<u8>)],
        time_ms: u64,
        tasks: &mut JoinSet<Vec<Call>>,
    ) -> Option<Instant> {
        let (mut plan, now) = (self.desk.plan.lock(), Instant::now());
        for (slot, key) in letters {
            if let Some((channel, number)) = split_letter_key(key) {
                self.desk.has_sent.store(true, Relaxed);
                plan.note_sent((*slot, channel.into()), number, time_ms);
            }
        }
        let table = self.node.routing.table();
        let shard_of = |to: &Destination, slot: u32| {
            let id = self.keyspace_of(to)?;
            let keyspace = table.keyspace(id).ok()?.keyspace;
            Some(table.holder(id, keyspace.absolute(slot % keyspace.slots)?).ok()?.group)
        };
        for flight in plan.flights(now, shard_of) {
            let courier = self.clone();
            match flight.to.scope() {
                Scope::Endpoint => tasks.spawn(async move { courier.load_calls(flight).await }),
                _ => tasks.spawn(async move {
                    courier.fly(flight).await;
                    Vec::new()
                }),
            };
        }
        let releases = plan.releases(now);
        if !releases.is_empty() {
            let courier = self.clone();
            tasks.spawn(async move {
                courier.release(releases).await;
                Vec::new()
            });
        }
        plan.due()
    }

    pub(super) fn keyspace_of(&self, to: &Destination) -> Option<KeyspaceId> {
        match to.scope() {
            Scope::Own => Some(self.desk.keyspace),
            Scope::Keyspace => self.node.routing.keyspace_named(&to.name),
            _ => None,
        }
    }
}
