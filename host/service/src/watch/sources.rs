//! Reads of events and heads, from this node and from other nodes.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_engine::{
    EventFilter, EventHead, EventPage, EventRead, EventStore, Machine, Position, StoredRead,
};
use raft_kv_pacing::Backoff;
use raft_kv_peer::Network;
use raft_kv_proto::v1::{self, EventPosition, ReadEventsRequest, ReadEventsResponse};
use raft_kv_sandbox::Events;
use raft_kv_storage::{MAX_SLOTS, Slot, SlotRange, node_number};
use raft_lite::{GroupId, NodeId};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{sleep, timeout, timeout_at},
};

use super::cursor::overlap;
use crate::{
    CallOptions, Consistency, KeyspaceId, LocalNode, MetaWatch, Routing, RoutingTable,
    ServiceError, reads::Reads, routing::ShardRoute,
};

const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// A page can have 12 MiB.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A call is given up this soon after the link to its node has failed.
const LINK_INTERVAL: Duration = Duration::from_millis(250);
const LONGEST_WAIT: Duration = Duration::from_secs(2);
/// How long a search waits for replicas that are unreachable or behind.
const SEARCH_TIME: Duration = Duration::from_secs(10);
/// Minimum rounds of a search, in case this node itself was stalled.
const SEARCH_ROUNDS: u32 = 4;
/// Searches that wait for pages at once. This bounds their memory.
const CONCURRENT_SEARCHES: usize = 16;
/// Reads of this node's journal at once, each on a blocking thread.
const CONCURRENT_STORED_READS: usize = 2;
/// If a read of the journal takes longer, with its wait for a turn, the node counts as unreachable.
const STORED_READ_TIME: Duration = Duration::from_secs(5);

/// A node's answer to a read. Without a page, a head above the read's position means that its events are lost there.
#[derive(Default)]
pub(super) struct Found {
    /// Taken before the page. None if no replica there serves the slots, or the node did not answer.
    pub(super) head: Option<EventHead>,
    pub(super) page: Option<EventPage>,
    /// The node has yet to search some of its history, so the events may not be lost.
    is_searching: bool,
}

/// The answers to one round of a search, in which no node had the page.
#[derive(Default)]
struct Misses {
    /// The replicas that have lost it.
    lost: usize,
    has_silent_node: bool,
    is_searching: bool,
}

impl Found {
    fn has_passed(&self, position: Position) -> bool {
        self.head.is_some_and(|head| head.position > position)
    }

    fn from_wire(response: ReadEventsResponse, asked: SlotRange) -> Option<Self> {
        let ReadEventsResponse { head, emits, page, is_searching } = response;
        let head = (head > 0).then(|| EventHead { position: Position::before_entry(head), emits });
        let Some(page) = page else { return Some(Found { head, page: None, is_searching }) };
        let EventPosition { index, place } = page.to?;
        let page = EventPage {
            slots: overlap(SlotRange { end: Slot(page.end_slot), ..asked }, asked)?,
            to: Position { index, place },
            is_kv: page.is_kv,
            events: Events::parse(page.events.into())?,
        };
        Some(Found { head, page: Some(page), is_searching })
    }

    fn into_wire(self) -> ReadEventsResponse {
        ReadEventsResponse {
            head: self.head.map_or(0, |head| head.position.index),
            emits: self.head.is_some_and(|head| head.emits),
            is_searching: self.is_searching,
            page: self.page.map(|page| v1::EventPage {
                end_slot: page.slots.end.0,
                to: Some(EventPosition { index: page.to.index, place: page.to.place }),
                is_kv: page.is_kv,
                events: page.events.into_bytes().into(),
            }),
        }
    }
}

/// The ranges of shards that overlap `slots`, whole and in order, and the runs of unowned slots between them.
pub(super) fn shard_ranges(
    table: &RoutingTable,
    keyspace: KeyspaceId,
    slots: SlotRange,
) -> Vec<SlotRange> {
    let owned = |slot| {
        table.holder(keyspace, slot).ok()?.slots.iter().copied().find(|own| own.contains(slot))
    };
    let (mut ranges, mut left) = (Vec::new(), slots);
    while left.start < left.end {
        let range = owned(left.start).unwrap_or_else(|| SlotRange {
            end: left.slots().find(|slot| owned(*slot).is_some()).unwrap_or(left.end),
            ..left
        });
        left.start = range.end;
        ranges.push(range);
    }
    ranges
}

fn pauses() -> Backoff {
    Backoff::new(Duration::from_millis(2), Duration::from_millis(200))
}

pub(super) struct Sources {
    machine: Arc<Machine>,
    network: Arc<Network>,
    reads: Arc<Reads>,
    routing: Arc<Routing>,
    meta: Arc<MetaWatch>,
    here: NodeId,
    searches: Semaphore,
    stored_reads: Arc<Semaphore>,
}

impl Sources {
    pub(super) fn new(
        node: &LocalNode,
        reads: Arc<Reads>,
        routing: Arc<Routing>,
        meta: Arc<MetaWatch>,
    ) -> Self {
        let (machine, network) = (Arc::clone(&node.machine), Arc::clone(&node.network));
        let searches = Semaphore::new(CONCURRENT_SEARCHES);
        let (here, stored_reads) =
            (node.info.number, Semaphore::new(CONCURRENT_STORED_READS).into());
        Sources { machine, network, reads, routing, meta, here, searches, stored_reads }
    }

    pub(super) fn store(&self) -> &EventStore {
        self.machine.events()
    }

    /// The shard that owns the first of these slots, and as many of them as it owns in a row.
    pub(super) fn owner(
        &self,
        keyspace: KeyspaceId,
        slots: SlotRange,
    ) -> Result<(Arc<ShardRoute>, SlotRange), ServiceError> {
        let table = self.routing.table();
        table.keyspace(keyspace)?;
        let route = table.owner(keyspace, slots.start)?;
        let owned = route.slots.iter().find_map(|own| overlap(*own, slots));
        Ok((Arc::clone(route), owned.expect("it owns the first slot")))
    }

    pub(super) fn shard_name(&self, keyspace: KeyspaceId, slot: Slot) -> String {
        self.routing
            .table()
            .holder(keyspace, slot)
            .map(|route| route.name.to_string())
            .unwrap_or_default()
    }

    /// Another node with a replica: the leader, if it is known.
    pub(super) fn other_replica(&self, route: &ShardRoute) -> Option<NodeId> {
        let leader = self.routing.leader_of(route).filter(|leader| *leader != self.here);
        leader.or_else(|| self.network.any_of(route.nodes.iter().copied()))
    }

    pub(super) fn head_here(&self, group: GroupId, slots: SlotRange) -> Option<EventHead> {
        self.machine.event_head(group, slots).filter(|_| self.routing.has_replica(group))
    }

    /// Reads from this node's memory. If its replica has not passed the position, it waits for up to `wait`.
    pub(super) async fn read_here(
        &self,
        group: GroupId,
        read: &EventRead,
        wait: Duration,
    ) -> Found {
        let look = || Found {
            head: self.head_here(group, read.slots),
            page: self.store().read(read),
            is_searching: false,
        };
        let mut signal = self.store().subscribe(group);
        let found = look();
        if wait.is_zero()
            || found.page.is_some()
            || found.head.is_none()
            || found.has_passed(read.from)
        {
            return found;
        }
        drop(timeout(wait, signal.changed()).await);
        look()
    }

    /// Reads from this node's memory, or else from its history. Another node may know of more `purges` than this one.
    async fn search_here(&self, group: GroupId, read: &EventRead, purges: u64) -> Found {
        let found = self.read_here(group, read, Duration::ZERO).await;
        if found.page.is_some() || (found.head.is_some() && !found.has_passed(read.from)) {
            return found;
        }
        let purges = purges.max(self.purges());
        let reading = async {
            let turn = Arc::clone(&self.stored_reads).acquire_owned().await;
            let (machine, read) = (Arc::clone(&self.machine), read.clone());
            let read_stored = move || {
                let _turn = turn;
                machine.read_stored_events(&read, purges)
            };
            spawn_blocking(read_stored).await
        };
        match timeout(STORED_READ_TIME, reading).await {
            Ok(Ok(StoredRead::Page(page))) => Found { page: Some(page), ..found },
            Ok(Ok(StoredRead::Missing)) => found,
            Ok(Ok(StoredRead::Unfinished)) => Found { is_searching: true, ..found },
            Ok(Err(_)) | Err(_) => Found::default(),
        }
    }

    fn purges(&self) -> u64 {
        self.meta.copy().history_purges
    }

    /// [`Sources::read_here`] on any node, or without a wait [`Sources::search_here`]. None if it does not answer.
    pub(super) async fn read_at(
        &self,
        node: NodeId,
        group: GroupId,
        read: &EventRead,
        wait: Duration,
    ) -> Option<Found> {
        if node == self.here {
            return Some(self.answer(group, read, wait, 0).await);
        }
        let request = ReadEventsRequest {
            keyspace: read.keyspace.0,
            group: group.0,
            from: Some(EventPosition { index: read.from.index, place: read.from.place }),
            topic: read.filter.topic.clone(),
            is_prefix: read.filter.is_prefix,
            with_data: read.with_data,
            wait_ms: wait.as_millis() as u32,
            purges: self.purges(),
            ..ReadEventsRequest::default()
        };
        self.ask(node, read.slots, request).await
    }

    /// Only feeds wait, and they want new events alone.
    async fn answer(&self, group: GroupId, read: &EventRead, wait: Duration, purges: u64) -> Found {
        match wait.is_zero() {
            true => self.search_here(group, read, purges).await,
            false => self.read_here(group, read, wait).await,
        }
    }

    async fn ask(
        &self,
        node: NodeId,
        slots: SlotRange,
        request: ReadEventsRequest,
    ) -> Option<Found> {
        let limit = if request.from.is_some() { PAGE_TIMEOUT } else { HEAD_TIMEOUT };
        let request =
            ReadEventsRequest { start_slot: slots.start.0, end_slot: slots.end.0, ..request };
        let link_is_down = async {
            while self.network.any_of([node].into_iter()).is_some() {
                sleep(LINK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = link_is_down => None,
            response = timeout(limit, self.network.read_events(node, request)) => Found::from_wire(response.ok()?.ok()?, slots),
        }
    }

    pub(super) async fn serve(&self, request: ReadEventsRequest) -> ReadEventsResponse {
        let slots = SlotRange { start: Slot(request.start_slot), end: Slot(request.end_slot) };
        let Ok(route) = self.routing.route_of(GroupId(request.group)) else {
            return Found::default().into_wire();
        };
        let Some(EventPosition { index, place }) = request.from else {
            self.store().note_watched(route.group);
            let head = self.confirm_here(&route, slots, request.wait_ms > 0).await;
            return Found { head, ..Found::default() }.into_wire();
        };
        let read = EventRead {
            keyspace: KeyspaceId(request.keyspace),
            slots,
            from: Position { index, place },
            filter: EventFilter { topic: request.topic, is_prefix: request.is_prefix },
            with_data: request.with_data,
        };
        let wait = Duration::from_millis(request.wait_ms.into()).min(LONGEST_WAIT);
        self.answer(route.group, &read, wait, request.purges).await.into_wire()
    }

    /// The head of this node's replica, if it can confirm that it leads.
    async fn confirm_here(
        &self,
        route: &ShardRoute,
        slots: SlotRange,
        past_locks: bool,
    ) -> Option<EventHead> {
        let deadline = Some(Instant::now() + HEAD_TIMEOUT);
        let options = CallOptions { direct: true, deadline, ..CallOptions::default() };
        let awaited =
            Vec::from_iter(slots.slots().take(if past_locks { MAX_SLOTS as usize } else { 0 }));
        // A frozen shard is refused too: its merge's target may have taken writes already.
        self.reads
            .reader_of_slots(route, &awaited, Consistency::Linearizable, options)
            .await
            .ok()?;
        self.head_here(route.group, slots)
    }

    async fn confirm_once(
        &self,
        route: &ShardRoute,
        slots: SlotRange,
        past_locks: bool,
    ) -> Option<EventHead> {
        if self.routing.leader_of(route) == Some(self.here) {
            return self.confirm_here(route, slots, past_locks).await;
        }
        self.store().note_watched(route.group);
        let node = self.other_replica(route)?;
        let (group, wait_ms) = (route.group.0, past_locks.into());
        let request = ReadEventsRequest { group, wait_ms, ..ReadEventsRequest::default() };
        let head = self.ask(node, slots, request).await.and_then(|found| found.head);
        route.hint.store(head.map_or(0, |_| node.0), Relaxed);
        head
    }

    /// The leader's head for the first of these slots, which is above all acknowledged writes. That includes
    /// transactions only with `past_locks`, which waits for the slots' present locks.
    pub(super) async fn confirm(
        &self,
        keyspace: KeyspaceId,
        slots: SlotRange,
        past_locks: bool,
        deadline: Instant,
    ) -> Result<(SlotRange, EventHead), ServiceError> {
        let mut pauses = pauses();
        loop {
            let (route, slots) = self.owner(keyspace, slots)?;
            let confirming = Box::pin(self.confirm_once(&route, slots, past_locks));
            if let Ok(Some(head)) = timeout_at(deadline.into(), confirming).await {
                return Ok((slots, head));
            }
            if Instant::now() >= deadline {
                return Err(self.unavailable(
                    &route,
                    "this node cannot reach its leader, or it is frozen or locked",
                ));
            }
            pauses.wait().await;
        }
    }

    /// Asks the nodes for a page that this node's memory lacks.
    pub(super) async fn search(
        self: Arc<Self>,
        mut read: EventRead,
    ) -> Result<EventPage, ServiceError> {
        let (mut began, mut pauses, mut rounds) = (Instant::now(), pauses(), 0);
        loop {
            let route;
            (route, read.slots) = self.owner(read.keyspace, read.slots)?;
            // In a task, because a client that does not read would otherwise keep its permit.
            let mut round = tokio::task::JoinSet::new();
            round.spawn(Arc::clone(&self).ask_all(Arc::clone(&route), read.clone()));
            let Misses { lost, has_silent_node, is_searching } = match round.join_next().await {
                Some(Ok(Ok(page))) => return Ok(page),
                Some(Ok(Err(misses))) => misses,
                _ => Misses::default(),
            };
            if is_searching {
                // Each such round has summarized a further part of a journal, so they end.
                began = Instant::now();
                continue;
            }
            rounds += 1;
            let is_over = rounds >= SEARCH_ROUNDS && began.elapsed() >= SEARCH_TIME;
            let is_certain = lost == route.nodes.len() && !has_silent_node;
            if is_certain || (is_over && 2 * lost > route.nodes.len()) {
                return Err(ServiceError::Compacted { shard: route.name.to_string() });
            }
            if is_over {
                return Err(self.unavailable(&route, "too few of its replicas answer this node"));
            }
            pauses.wait().await;
        }
    }

    /// The first page that a node gives. The replica here is asked first, then the other replicas, and then the
    /// remaining nodes, whose history may have the events of a replica that has moved.
    async fn ask_all(
        self: Arc<Self>,
        route: Arc<ShardRoute>,
        read: EventRead,
    ) -> Result<EventPage, Misses> {
        let _permit = self.searches.acquire().await;
        let (own, replicas): (Vec<NodeId>, Vec<NodeId>) =
            route.nodes.iter().copied().partition(|node| *node == self.here);
        let (mut misses, others) = (Misses::default(), self.nodes_beside(&route));
        for (nodes, are_replicas) in [(own, true), (replicas, true), (others, false)] {
            let mut answers = FuturesUnordered::new();
            for node in nodes {
                answers.push(self.read_at(node, route.group, &read, Duration::ZERO));
            }
            while let Some(answer) = answers.next().await {
                match answer {
                    Some(Found { page: Some(page), .. }) => return Ok(page),
                    Some(Found { is_searching: true, .. }) => misses.is_searching = true,
                    Some(found) => {
                        misses.lost += usize::from(are_replicas && found.has_passed(read.from));
                    }
                    None => misses.has_silent_node = true,
                }
            }
        }
        Err(misses)
    }

    /// The nodes without a replica of a shard.
    fn nodes_beside(&self, route: &ShardRoute) -> Vec<NodeId> {
        let copy = self.meta.copy();
        let started = copy.nodes.iter().filter(|(_, node)| node.folder.is_some());
        started.map(|(id, _)| node_number(id)).filter(|node| !route.nodes.contains(node)).collect()
    }

    fn unavailable(&self, route: &ShardRoute, problem: &str) -> ServiceError {
        let missing = self.routing.lost_majority(route.group);
        let reason = format!("{problem}{missing}; resume the watch on another node");
        ServiceError::ShardUnavailable { shard: route.name.to_string(), reason }
    }
}
