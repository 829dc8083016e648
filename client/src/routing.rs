//! The routing table: slot to shard to leader, as the nodes report it.
//!
//! The table may be stale or missing. A node rejects a request for a key that it does not serve,
//! and the table is then corrected or refreshed. Without a table, any node forwards the request.
//!
//! Invariants:
//! - Only one refresh runs at a time; concurrent callers wait for it.
//! - An older table never replaces a newer one. Tables of other clusters or keyspaces are ignored.

use std::{
    num::NonZeroU32,
    sync::{
        Arc, PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
    time::{Duration, Instant, SystemTime},
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_proto::{
    keyspace::DEFAULT_KEYSPACE,
    slot_of,
    v1::{NotLeader, RoutingRequest, RoutingResponse},
};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::{
    channel::{Node, Pool},
    failure::{is_keyspace_missing, is_of_other_cluster},
    keyspace::Selection,
    rpc::{Heading, machine},
};

/// A table older than this is refreshed, to update the clock and to learn of new nodes and of
/// leader changes that caused no error.
const OLD_AGE: Duration = Duration::from_secs(20);
/// A table younger than this is not refreshed.
const SHORTEST_AGE: Duration = Duration::from_millis(10);
/// If a node has not answered within this, the next is asked as well.
const HEDGE_AFTER: Duration = Duration::from_millis(50);
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// More slots than any cluster has.
const MAX_SLOTS: u32 = 1 << 16;

/// A keyspace's routing table, kept up to date.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    keyspace: Arc<Selection>,
    table: RwLock<Table>,
    /// The table's number of slots, which writes read without its lock; 0 without a table.
    slots: AtomicU32,
    /// The highest feature level that a node has reported.
    level: AtomicU32,
    /// Held during a refresh.
    turn: tokio::sync::Mutex<()>,
    refreshes: AtomicU64,
    /// Whether a background refresh is running.
    in_background: AtomicBool,
}

#[derive(Debug, Default)]
struct Table {
    version: u64,
    /// For each slot the index of its shard, or [`NO_SHARD`]; empty without a table.
    shards_of_slots: Vec<u32>,
    shards: Vec<Shard>,
    /// The cluster's clock in milliseconds since 1970, and when it was read.
    clock: Option<(u64, Instant)>,
    /// When nodes were asked for the table last, whether or not they answered.
    asked_at: Option<Instant>,
}

const NO_SHARD: u32 = u32::MAX;

#[derive(Debug)]
struct Shard {
    name: String,
    leader: Option<Arc<Node>>,
    /// How far its session clock is ahead of the cluster's clock.
    session_ahead_ms: u64,
}

/// The result of looking up a key.
#[derive(Debug)]
pub(crate) struct Route {
    /// The node that leads the key's shard, if known.
    pub leader: Option<Arc<Node>>,
    /// Whether there is a table at all.
    pub is_known: bool,
    /// Whether it is time for a refresh.
    pub is_old: bool,
}

impl Routing {
    pub fn new(keyspace: Arc<Selection>) -> Self {
        Self { keyspace, ..Self::default() }
    }

    pub fn route(&self, key: &[u8], now: Instant) -> Route {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        Route {
            leader: table.shard_of(key).and_then(|index| table.shards[index].leader.clone()),
            is_known: !table.shards_of_slots.is_empty(),
            is_old: table.is_old(now),
        }
    }

    /// The keyspace's number of slots, if known.
    pub fn slots(&self) -> Option<NonZeroU32> {
        NonZeroU32::new(self.slots.load(Ordering::Relaxed))
    }

    /// The cluster has at least this feature level.
    pub fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// The cluster's clock, milliseconds since 1970: as far as known, else this
    /// machine's.
    pub fn unix_ms(&self, now: Instant) -> u64 {
        let clock = self.table.read().unwrap_or_else(PoisonError::into_inner).clock;
        let milliseconds = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        match clock {
            Some((unix_ms, at)) => {
                unix_ms.saturating_add(milliseconds(now.saturating_duration_since(at)))
            }
            None => {
                let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
                milliseconds(now.expect("the clock shows a time after 1970"))
            }
        }
    }

    /// The estimated session clock of a key's shard, by which the validity of writes is checked.
    pub fn session_time(&self, key: &[u8], now: Instant) -> u64 {
        let ahead_ms = self.table.read().unwrap_or_else(PoisonError::into_inner).ahead_ms(key);
        self.unix_ms(now).saturating_add(ahead_ms)
    }

    /// How far the session clock is ahead of the cluster's, for each of these keys.
    pub fn ahead_ms<'a>(&self, keys: impl Iterator<Item = &'a [u8]>) -> Vec<u64> {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        // A shard is rarely ahead, so the lookups can usually be skipped.
        let is_ahead = table.shards.iter().any(|shard| shard.session_ahead_ms != 0);
        keys.map(|key| if is_ahead { table.ahead_ms(key) } else { 0 }).collect()
    }

    /// Records that `asked` does not lead the shard of `key`, and returns the leader from its hint.
    pub fn heed(
        &self,
        pool: &Pool,
        key: &[u8],
        asked: &Node,
        hint: &NotLeader,
    ) -> Option<Arc<Node>> {
        let leader = pool.at(&hint.address);
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        let Some(index) = table.shard_of(key) else {
            return leader;
        };
        let shard = &mut table.shards[index];
        if leader.is_some() && shard.name == hint.shard {
            shard.leader.clone_from(&leader);
        } else if shard.leader.as_ref().is_some_and(|led| led.endpoint == asked.endpoint) {
            shard.leader = None;
        }
        leader
    }

    /// Whether it is time for a refresh.
    pub fn is_old(&self, now: Instant) -> bool {
        self.table.read().unwrap_or_else(PoisonError::into_inner).is_old(now)
    }

    /// Marks the table as stale, so that the next request triggers a refresh.
    pub fn outdate(&self) {
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        table.asked_at = None;
    }

    /// Fetches the table from any node that answers, or waits for a refresh in progress. The table
    /// is unchanged if no node answers.
    pub async fn refresh(&self, pool: &Pool) {
        let seen = self.refreshes.load(Ordering::Acquire);
        let _turn = self.turn.lock().await;
        if self.refreshes.load(Ordering::Acquire) != seen || self.is_young() {
            return;
        }
        let is_first_contact = !pool.cluster.is_known();
        let asked_first = match is_first_contact || !self.keyspace.is_ready() {
            true => pool.preferred_place(),
            false => usize::try_from(seen).unwrap_or_default(),
        };
        let heading = pool.heading(self.keyspace.clone());
        let answer = timeout(REFRESH_TIMEOUT, ask_any(pool, &heading, asked_first)).await;
        if let Ok(Some((node, table))) = answer {
            if is_first_contact {
                // An endpoint before it may take connections and never answer, as a tunnel does.
                pool.prefer(&node);
            }
            match table {
                Some(table) => self.adopt(pool, table),
                None if is_first_contact => meet_cluster(pool, node).await,
                None => {}
            }
        }
        self.table.write().unwrap_or_else(PoisonError::into_inner).asked_at = Some(Instant::now());
        self.refreshes.fetch_add(1, Ordering::Release);
    }

    /// Applies a routing response from a node of the client's cluster.
    pub fn adopt(&self, pool: &Pool, answer: RoutingResponse) {
        pool.learn(answer.nodes.iter().map(String::as_str));
        self.level.fetch_max(answer.feature_level, Ordering::Relaxed);
        let now = Instant::now();
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        if self.keyspace.meet(&answer) {
            table.learn(answer, now, |address| pool.at(address));
            table.asked_at = Some(now);
            self.slots.store(table.slots(), Ordering::Relaxed);
        }
    }

    /// Claims the background refresh; false if one is running. The caller must end it with
    /// [`Routing::end_background`].
    pub fn begin_background(&self) -> bool {
        !self.in_background.swap(true, Ordering::AcqRel)
    }

    /// See [`Routing::begin_background`].
    pub fn end_background(&self) {
        self.in_background.store(false, Ordering::Release);
    }

    fn is_young(&self) -> bool {
        let table = self.table.read().unwrap_or_else(PoisonError::into_inner);
        table.age(Instant::now()).is_some_and(|age| age < SHORTEST_AGE)
    }
}

impl Table {
    fn age(&self, now: Instant) -> Option<Duration> {
        self.asked_at.map(|at| now.saturating_duration_since(at))
    }

    fn is_old(&self, now: Instant) -> bool {
        self.age(now).is_none_or(|age| age >= OLD_AGE)
    }

    fn ahead_ms(&self, key: &[u8]) -> u64 {
        self.shard_of(key).map_or(0, |index| self.shards[index].session_ahead_ms)
    }

    fn slots(&self) -> u32 {
        u32::try_from(self.shards_of_slots.len()).expect("there are few slots")
    }

    /// Index of the shard that a key lives in.
    fn shard_of(&self, key: &[u8]) -> Option<usize> {
        let slots = self.slots();
        if slots == 0 {
            return None;
        }
        match self.shards_of_slots[slot_of(key, slots) as usize] {
            NO_SHARD => None,
            index => Some(index as usize),
        }
    }

    /// Applies a routing response, unless it is older. Known leaders that it omits are kept.
    fn learn(
        &mut self,
        answer: RoutingResponse,
        now: Instant,
        node_at: impl Fn(&str) -> Option<Arc<Node>>,
    ) {
        if answer.unix_ms != 0 {
            self.clock = Some((answer.unix_ms, now));
        }
        if answer.version < self.version || answer.slots == 0 || answer.slots > MAX_SLOTS {
            return;
        }
        let old = std::mem::take(&mut self.shards);
        self.shards_of_slots = vec![NO_SHARD; answer.slots as usize];
        for (index, route) in (0..).zip(answer.shards) {
            for range in &route.slots {
                let slots = range.start as usize..range.end as usize;
                if let Some(slots) = self.shards_of_slots.get_mut(slots) {
                    slots.fill(index);
                }
            }
            let before = || old.iter().find(|shard| shard.name == route.name)?.leader.clone();
            let leader = node_at(&route.address).or_else(before);
            let session_ahead_ms = route.session_ahead_ms;
            self.shards.push(Shard { name: route.name, leader, session_ahead_ms });
        }
        self.version = answer.version;
    }
}

/// A node, and its table if the keyspace exists.
type Answer = (Arc<Node>, Option<RoutingResponse>);

/// A hedged request for the table: asks the node at index `first`, and one more after each
/// `HEDGE_AFTER`, with nodes in backoff last. Returns the first answer and its node.
async fn ask_any(pool: &Pool, heading: &Heading, first: usize) -> Option<Answer> {
    let mut nodes = pool.all();
    let count = nodes.len();
    nodes.rotate_left(first % count);
    let now = Instant::now();
    nodes.sort_by_key(|node| node.health.rests(now));
    let mut nodes = nodes.into_iter();
    let mut asked = FuturesUnordered::new();
    asked.push(ask(nodes.next()?, heading));
    loop {
        tokio::select! {
            answer = asked.next() => match answer {
                Some(Ok(answer)) => return Some(answer),
                Some(Err(_)) => {}
                None => return None,
            },
            () = sleep(HEDGE_AFTER), if nodes.len() > 0 => {}
        }
        asked.extend(nodes.next().map(|node| ask(node, heading)));
    }
}

/// The table that a node gives, if it belongs to the client's cluster.
async fn ask(node: Arc<Node>, heading: &Heading) -> Result<Answer, Status> {
    let answer = machine(node.channel(heading.clone())).routing(RoutingRequest::default()).await;
    let is_foreign = match &answer {
        Ok(answer) => !heading.cluster.meet(&answer.get_ref().cluster_id),
        Err(status) => is_of_other_cluster(status),
    };
    if is_foreign {
        node.health.refused_as_foreign(Instant::now());
        return Err(Status::failed_precondition("the node belongs to another cluster"));
    }
    let answer = match answer {
        Ok(answer) => Some(answer.into_inner()),
        Err(status) if is_keyspace_missing(&status) => {
            heading.keyspace.note_missing();
            None
        }
        Err(status) => return Err(status),
    };
    node.health.reached();
    Ok((node, answer))
}

/// Learns the cluster's id and nodes from `default`, for a client whose own keyspace is missing.
async fn meet_cluster(pool: &Pool, node: Arc<Node>) {
    let heading = pool.heading(Arc::new(Selection::named(DEFAULT_KEYSPACE)));
    if let Ok(Ok((_, Some(table)))) = timeout(REFRESH_TIMEOUT, ask(node, &heading)).await {
        pool.learn(table.nodes.iter().map(String::as_str));
    }
}

/// Finds out whether a node that is out of reach answers by now.
pub(crate) async fn probe(node: Arc<Node>, heading: &Heading) {
    // The outcome is noted in the node's health.
    let _ = timeout(REFRESH_TIMEOUT, ask(node, heading)).await;
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::{
        message,
        v1::{ShardRoute, SlotRange},
    };

    use super::*;

    fn answer(version: u64, shards: &[(&str, u32, u32)]) -> RoutingResponse {
        let shards = shards.iter().map(|(name, start, end)| {
            message!(ShardRoute {
                name: (*name).into(),
                slots: vec![message!(SlotRange { start: *start, end: *end })],
            })
        });
        message!(RoutingResponse { version, slots: 8, shards: shards.collect() })
    }

    fn names(table: &Table) -> Vec<Option<&str>> {
        let name = |index: &u32| table.shards.get(*index as usize).map(|s| s.name.as_str());
        table.shards_of_slots.iter().map(name).collect()
    }

    #[test]
    fn each_slot_is_found_and_an_older_table_is_not_taken() {
        let (mut table, now) = (Table::default(), Instant::now());
        assert_eq!(table.shard_of(b"k"), None);
        table.learn(answer(2, &[("a", 0, 3), ("b", 4, 8)]), now, |_| None);
        let (a, b) = (Some("a"), Some("b"));
        assert_eq!(names(&table), [a, a, a, None, b, b, b, b]);
        table.learn(answer(1, &[("old", 0, 8)]), now, |_| None);
        assert_eq!(names(&table)[0], a);
        table.learn(answer(3, &[("a", 0, 8)]), now, |_| None);
        assert_eq!(names(&table), [a; 8]);
    }

    #[test]
    fn an_answer_that_makes_no_sense_does_no_harm() {
        let (mut table, now) = (Table::default(), Instant::now());
        table.learn(answer(1, &[("a", 4, 2), ("b", 7, 100), ("c", 0, 1)]), now, |_| None);
        assert_eq!(names(&table)[..2], [Some("c"), None]);
        table.learn(message!(RoutingResponse { slots: u32::MAX, ..answer(2, &[]) }), now, |_| None);
        table.learn(message!(RoutingResponse { slots: 0, ..answer(2, &[]) }), now, |_| None);
        assert_eq!(table.version, 1);
    }

    #[test]
    fn the_clock_goes_on_from_what_the_node_said() {
        let (routing, now) = (Routing::default(), Instant::now());
        assert!(routing.unix_ms(now) > 1_600_000_000_000);
        let said = message!(RoutingResponse { unix_ms: 5_000, ..answer(1, &[]) });
        routing.table.write().unwrap().learn(said, now, |_| None);
        assert_eq!(routing.unix_ms(now + Duration::from_millis(250)), 5_250);
    }
}
