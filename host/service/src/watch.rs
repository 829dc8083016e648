//! Watches: the events of some topics, in order for each slot and once, through any node.
//!
//! A [`Watcher`] is a cursor, and reads pages from the node's event store, its history or other nodes. Once it
//! has caught up, it parks in its keyspace's hub. One feed for each watched range of slots reads all new
//! events, and wakes only the watchers whose topics occur.

mod cursor;
mod feed;
mod hub;
mod sources;
mod supervise;
mod token;
mod watcher;

use std::{
    collections::BTreeMap,
    ops::RangeInclusive,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use raft_kv_engine::EventFilter;
use raft_kv_proto::{
    object::{TYPE_MARK, typed_key},
    routing_key,
    v1::{ReadEventsRequest, ReadEventsResponse},
};
use raft_kv_storage::{Slot, SlotRange};
use raft_kv_topology::{EventMode, Keyspace};
use raft_kv_users::Role;
use tokio::sync::Notify;

use super::{
    Admission, CallOptions, Caller, KeyspaceId, KeyspaceRoute, LocalNode, MetaWatch, RequestRouter,
    Routing, ServiceError, admission::check_length,
};
use cursor::{Cursor, overlap};
use hub::Hub;
use sources::{Sources, shard_ranges};
pub(crate) use token::Issuer;

pub use raft_kv_plugin_kv::protocol::EventKind;
pub use watcher::{WatchBatch, WatchEvent, Watcher};

/// The time between progress marks, unless a request names one.
pub const DEFAULT_PROGRESS: Duration = Duration::from_secs(5);
const PROGRESS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);
/// A new watch asks this many leaders at once.
const CONCURRENT_HEADS: usize = 32;

/// The events that a client wants.
#[derive(Clone, Debug, Default)]
pub struct WatchRequest {
    /// A key or topic.
    pub topic: Bytes,
    /// Whether `topic` is a prefix.
    pub is_prefix: bool,
    /// Limits a watch of topics to this key's slot, unless it is empty.
    pub routing_key: Bytes,
    /// The token to resume after; empty to begin now.
    pub token: String,
    /// Whether it resumes even if a shard has no leader. A browser gives up after a refusal.
    pub is_from_browser: bool,
    /// Whether values or data are left out.
    pub omits_data: bool,
    /// Limits a watch of keys to these kinds, unless it is empty.
    pub kinds: Vec<EventKind>,
    /// The longest time between two batches.
    pub progress: Option<Duration>,
}

/// A checked [`WatchRequest`].
struct Selection {
    keyspace: KeyspaceId,
    caller: Option<Caller>,
    slots: SlotRange,
    filter: EventFilter,
    with_data: bool,
    /// The wanted kinds in a watch of keys; none in a watch of topics.
    kinds: Option<Vec<EventKind>>,
    progress: Duration,
    /// In a watch of objects, the bytes of a topic before the key: 0 for the main type.
    type_bytes: Option<usize>,
}

impl Selection {
    /// The topic as the client gets it; none if it belongs to another object type.
    fn shown<'a>(&self, topic: &'a [u8]) -> Option<&'a [u8]> {
        match self.type_bytes {
            Some(0) if topic.starts_with(&[TYPE_MARK]) => None,
            bytes => topic.get(bytes.unwrap_or(0)..),
        }
    }
}

/// The watches of a node.
pub struct WatchFront {
    sources: Arc<Sources>,
    routing: Arc<Routing>,
    admission: Arc<Admission>,
    meta: Arc<MetaWatch>,
    issuer: Issuer,
    /// The hubs of the keyspaces that have watchers.
    hubs: Mutex<BTreeMap<KeyspaceId, Arc<Hub>>>,
    /// Notified when the watched slots change.
    demand: Notify,
    events_sent: AtomicU64,
    compactions: AtomicU64,
}

impl WatchFront {
    /// Its watchers get events while [`WatchFront::run`] runs.
    pub fn new(
        router: Arc<RequestRouter>,
        node: &LocalNode,
        routing: Arc<Routing>,
        admission: Arc<Admission>,
        meta: Arc<MetaWatch>,
    ) -> Arc<Self> {
        let reads = Arc::clone(&router.reads);
        Arc::new(WatchFront {
            sources: Arc::new(Sources::new(node, reads, Arc::clone(&routing), Arc::clone(&meta))),
            routing,
            admission,
            meta,
            issuer: Issuer::new(&node.info.cluster_id),
            hubs: Mutex::default(),
            demand: Notify::new(),
            events_sent: AtomicU64::new(0),
            compactions: AtomicU64::new(0),
        })
    }

    /// Watches keys of the key-value store.
    pub async fn watch_keys(
        self: &Arc<Self>,
        request: WatchRequest,
        options: CallOptions,
    ) -> Result<Watcher, ServiceError> {
        let selection = self.admission.admitted(self.select(&request, true, options))?;
        Box::pin(self.watch(request, selection, options)).await
    }

    /// Watches the events of any plugin.
    pub async fn watch_topics(
        self: &Arc<Self>,
        request: WatchRequest,
        options: CallOptions,
    ) -> Result<Watcher, ServiceError> {
        let selection = self.admission.admitted(self.select(&request, false, options))?;
        Box::pin(self.watch(request, selection, options)).await
    }

    /// Watches the events of an added object type, or else of the main one. The topics are the objects' keys.
    pub async fn watch_objects(
        self: &Arc<Self>,
        added: Option<&str>,
        request: WatchRequest,
        options: CallOptions,
    ) -> Result<Watcher, ServiceError> {
        let mut selection = self.admission.admitted(self.select(&request, false, options))?;
        if let Some(name) = added {
            selection.filter.topic = typed_key(name, &request.topic);
        }
        selection.type_bytes = Some(selection.filter.topic.len() - request.topic.len());
        Box::pin(self.watch(request, selection, options)).await
    }

    /// Answers another node's read of events.
    pub async fn serve_peer(&self, request: ReadEventsRequest) -> ReadEventsResponse {
        self.sources.serve(request).await
    }

    /// The open watches.
    pub fn watchers(&self) -> u64 {
        self.hubs.lock().values().map(|hub| hub.watchers()).sum()
    }

    /// The events given to watchers since the node started.
    pub fn events_sent(&self) -> u64 {
        self.events_sent.load(Relaxed)
    }

    /// The watches that ended with `compacted` since the node started.
    pub fn compactions(&self) -> u64 {
        self.compactions.load(Relaxed)
    }

    async fn watch(
        self: &Arc<Self>,
        request: WatchRequest,
        selection: Selection,
        options: CallOptions,
    ) -> Result<Watcher, ServiceError> {
        let deadline = self.admission.deadline(options);
        let cursor = match request.token.trim() {
            "" => self.present(&selection, true, deadline).await?,
            token => {
                let cursor = self.issuer.read(token, selection.keyspace, selection.slots)?;
                // Otherwise each retry during an outage would get progress marks.
                if !request.is_from_browser {
                    self.present(&selection, false, deadline).await?;
                }
                cursor
            }
        };
        Ok(Watcher::new(Arc::clone(self), selection, cursor))
    }

    fn select(
        &self,
        request: &WatchRequest,
        is_kv: bool,
        options: CallOptions,
    ) -> Result<Selection, ServiceError> {
        let progress = request.progress.unwrap_or(DEFAULT_PROGRESS);
        if !PROGRESS.contains(&progress) {
            let message =
                format!("the progress interval is {progress:?}: it has to be 100ms to 60s");
            return Err(ServiceError::invalid("progress", "100ms to 60s", &message));
        }
        if !is_kv && !request.kinds.is_empty() {
            let message = "only a watch of keys has kinds: leave them out for topics";
            return Err(ServiceError::invalid("kinds", "none for topics", message));
        }
        let table = self.routing.table();
        let space = table.keyspace(options.keyspace)?;
        let all = [EventKind::Put, EventKind::Delete, EventKind::Expire].into_iter();
        let kinds = all.filter(|kind| request.kinds.is_empty() || request.kinds.contains(kind));
        let selection = Selection {
            keyspace: options.keyspace,
            caller: options.caller,
            slots: self.slots_of(request, is_kv, space.keyspace)?,
            // A copy, which does not hold the request's buffer.
            filter: EventFilter {
                topic: Bytes::copy_from_slice(&request.topic),
                is_prefix: request.is_prefix,
            },
            with_data: !request.omits_data,
            kinds: is_kv.then(|| kinds.collect()),
            progress,
            type_bytes: None,
        };
        self.authorize(&selection)?;
        if is_kv {
            for range in shard_ranges(&table, options.keyspace, selection.slots) {
                table.holder(options.keyspace, range.start)?.check_is_kv()?;
            }
        }
        space.admit(Instant::now)?;
        Ok(selection)
    }

    /// The slots in which a request's events can happen.
    fn slots_of(
        &self,
        request: &WatchRequest,
        is_kv: bool,
        keyspace: Keyspace,
    ) -> Result<SlotRange, ServiceError> {
        let WatchRequest { topic, is_prefix, routing_key: key, .. } = request;
        let field = if is_kv { "key" } else { "topic" };
        check_length(field, topic.len(), self.admission.limits.key_bytes, Bound::KeyBytes)?;
        if topic.is_empty() && !is_prefix {
            let message =
                format!("the {field} is empty: name one, or watch the empty prefix for all");
            return Err(ServiceError::invalid(field, "at least 1 byte", &message));
        }
        if is_kv && !key.is_empty() {
            let message = "only a watch of topics has a routing key: leave it out for keys";
            return Err(ServiceError::invalid("routing_key", "none for keys", message));
        }
        let has_tag = routing_key(topic).len() < topic.len();
        let key = if is_kv && (has_tag || !is_prefix) { topic } else { key };
        if key.is_empty() {
            return Ok(keyspace.range());
        }
        self.admission.check_key(key)?;
        let start = keyspace.slot_of(key);
        Ok(SlotRange { start, end: Slot(start.0 + 1) })
    }

    /// Checks that the keyspace still exists, that the caller may read the events, and that they are kept.
    fn authorize(&self, selection: &Selection) -> Result<(), ServiceError> {
        let table = self.routing.table();
        let KeyspaceRoute { name, .. } = &**table.keyspace(selection.keyspace)?;
        let EventFilter { topic, is_prefix } = &selection.filter;
        match selection.caller {
            None => {}
            Some(caller) if selection.kinds.is_none() => caller.check_opaque(name, Role::Read)?,
            Some(caller) if *is_prefix => caller.check_scan(name, topic)?,
            Some(caller) => caller.check_key(name, Role::Read, topic)?,
        }
        let problem = match self.sources.store().mode(selection.keyspace) {
            EventMode::Off => "keeps no events:",
            EventMode::Keys if selection.with_data => {
                "keeps events without values: watch keys only, or"
            }
            EventMode::Keys | EventMode::Values => return Ok(()),
        };
        Err(ServiceError::NoEvents(format!(
            "keyspace {name} {problem} run `raft-kv-client keyspace quota {name} --events values`"
        )))
    }

    /// A cursor after all acknowledged writes, and before all that begin later.
    async fn present(
        &self,
        selection: &Selection,
        is_new: bool,
        deadline: Instant,
    ) -> Result<Cursor, ServiceError> {
        let Selection { keyspace, slots, .. } = *selection;
        let mut cursor = Cursor::default();
        // It repeats only if a shard is split meanwhile.
        while let Some(left) = cursor.first_gap(slots) {
            let ranges = shard_ranges(&self.routing.table(), keyspace, left);
            let ranges: Vec<SlotRange> =
                ranges.into_iter().filter_map(|range| overlap(range, left)).collect();
            let asked = stream::iter(ranges)
                .map(|range| self.sources.confirm(keyspace, range, is_new, deadline));
            let mut heads = asked.buffer_unordered(CONCURRENT_HEADS);
            while let Some((range, head)) = heads.next().await.transpose()? {
                if is_new && !head.emits {
                    return Err(self.silent_plugin(keyspace, range.start));
                }
                cursor.raise(range, head.position);
            }
        }
        Ok(cursor)
    }

    fn silent_plugin(&self, keyspace: KeyspaceId, slot: Slot) -> ServiceError {
        let table = self.routing.table();
        let name = table.keyspace(keyspace).map(|space| &*space.name).unwrap_or_default();
        let remedy = match table.holder(keyspace, slot) {
            Ok(route) if route.is_etcd() => "use etcd's API, as with `etcdctl watch`".to_owned(),
            Ok(route) if &*route.plugin == "kv" => {
                format!("activate a version that does, with {}", crate::upgrade_command("kv", name))
            }
            _ => "use a waiting query, or activate a version of the same plugin that emits them"
                .to_owned(),
        };
        ServiceError::NoEvents(format!(
            "the plugin of shard {} emits no events: {remedy}",
            self.sources.shard_name(keyspace, slot)
        ))
    }
}
