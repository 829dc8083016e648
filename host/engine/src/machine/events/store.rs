//! The histories of all keyspaces under one budget, and the signals for their readers.

use std::{
    borrow::Cow,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RwLock};
use raft_kv_sandbox::{Event, Events};
use raft_kv_topology::{EventMode, KeyspaceId};
use raft_lite::GroupId;
use tokio::sync::watch;

use super::{EventPage, EventRead, Stretch, history::History, page::without_data};

/// The default of `event-bytes`.
pub const DEFAULT_EVENT_BYTES: usize = 64 << 20;
/// Eviction frees this fraction of the budget at once, because it searches all keyspaces.
const EVICTED_PART: usize = 1024;
/// A buffer is kept without a copy if at most this fraction of it is unused.
const UNUSED_PART: usize = 16;
const WATCHED_FOR: Duration = Duration::from_secs(5);

/// A node's recent events.
#[derive(Default)]
pub struct EventStore {
    kept: Mutex<Kept>,
    modes: RwLock<BTreeMap<KeyspaceId, EventMode>>,
    signals: RwLock<BTreeMap<GroupId, watch::Sender<()>>>,
    watched_until: RwLock<BTreeMap<GroupId, Instant>>,
}

struct Kept {
    histories: BTreeMap<KeyspaceId, History>,
    bytes: usize,
    budget: usize,
}

impl Default for Kept {
    fn default() -> Self {
        Kept { histories: BTreeMap::new(), bytes: 0, budget: DEFAULT_EVENT_BYTES }
    }
}

impl Kept {
    fn evict(&mut self) {
        while self.bytes > self.budget
            && let Some(largest) = self.histories.values_mut().max_by_key(|history| history.bytes())
        {
            self.bytes -= largest.evict(self.budget / EVICTED_PART + 1);
        }
    }
}

/// `shrink_to_fit` would not do: the allocator may keep the whole block.
pub(super) fn fitted(packed: Vec<u8>) -> Vec<u8> {
    let unused = packed.capacity() - packed.len();
    if unused <= packed.capacity() / UNUSED_PART { packed } else { packed.as_slice().to_vec() }
}

impl EventStore {
    /// Sets the memory for events. Beyond it, the keyspace that has most loses its oldest.
    pub fn set_budget(&self, bytes: usize) {
        let mut kept = self.kept.lock();
        kept.budget = bytes;
        kept.evict();
    }

    /// The memory in use.
    pub fn bytes(&self) -> usize {
        self.kept.lock().bytes
    }

    /// Sets the modes of all keyspaces. Those that were deleted or switched off lose their events.
    pub fn set_modes(&self, modes: BTreeMap<KeyspaceId, EventMode>) {
        let before = std::mem::replace(&mut *self.modes.write(), modes.clone());
        let has_ended = |id: &&KeyspaceId| modes.get(id).is_none_or(|mode| *mode == EventMode::Off);
        for id in before.keys().filter(has_ended) {
            let mut kept = self.kept.lock();
            kept.bytes -= kept.histories.remove(id).map_or(0, |history| history.bytes());
        }
    }

    /// How much of a keyspace's events is kept.
    pub fn mode(&self, keyspace: KeyspaceId) -> EventMode {
        self.modes.read().get(&keyspace).copied().unwrap_or_default()
    }

    /// Keeps all events of a stretch.
    pub fn record(&self, stretch: Stretch<'_>, events: &Events) {
        self.keep(stretch, Cow::Borrowed(events));
    }

    /// The same, but it may take the buffer over.
    pub fn keep(&self, mut stretch: Stretch<'_>, events: Cow<'_, Events>) {
        if let Some(events) = self.reduce(&mut stretch, events) {
            self.append(&stretch, events);
        }
    }

    /// As much of a stretch's events as its keyspace keeps; none if nothing of the stretch is kept.
    pub(super) fn reduce(
        &self,
        stretch: &mut Stretch<'_>,
        events: Cow<'_, Events>,
    ) -> Option<Events> {
        match self.mode(stretch.keyspace) {
            _ if stretch.from >= stretch.to => None,
            EventMode::Off => None,
            EventMode::Values => Some(events.into_owned()),
            EventMode::Keys => {
                stretch.has_data = false;
                let mut shortened = Events::default();
                events.iter().for_each(|event| shortened.push(without_data(event)));
                Some(shortened)
            }
        }
    }

    /// Keeps the result of [`EventStore::reduce`].
    pub(super) fn append(&self, stretch: &Stretch<'_>, events: Events) {
        let packed = events.into_bytes();
        let packed = (!packed.is_empty()).then(|| Arc::new(fitted(packed)));
        let mut kept = self.kept.lock();
        kept.bytes += kept.histories.entry(stretch.keyspace).or_default().append(stretch, packed);
        kept.evict();
    }

    /// The next page of a read; none if its position is lost, or was not reached yet.
    pub fn read(&self, read: &EventRead) -> Option<EventPage> {
        let (mut page, chunks) = self.kept.lock().histories.get(&read.keyspace)?.find(read)?;
        page.fill(chunks.iter().flat_map(|chunk| Event::all(chunk)), read);
        Some(page)
    }

    /// Follows the stretches that a group's replica records. A gap gives no signal.
    pub fn subscribe(&self, group: GroupId) -> watch::Receiver<()> {
        if let Some(signal) = self.signals.read().get(&group) {
            return signal.subscribe();
        }
        self.signals.write().entry(group).or_default().subscribe()
    }

    pub(super) fn signal(&self, group: GroupId) {
        if let Some(signal) = self.signals.read().get(&group) {
            signal.send_replace(());
        }
    }

    /// For five seconds, the group's replica announces commits at once if it leads, and else applies
    /// them at once.
    pub fn note_watched(&self, group: GroupId) {
        self.watched_until.write().insert(group, Instant::now() + WATCHED_FOR);
    }

    /// Whether [`EventStore::note_watched`] is in effect.
    pub fn is_watched(&self, group: GroupId) -> bool {
        self.watched_until.read().get(&group).is_some_and(|until| Instant::now() < *until)
    }

    /// Forgets the groups that nobody follows any more.
    pub fn sweep(&self) {
        let now = Instant::now();
        self.watched_until.write().retain(|_, until| now < *until);
        self.signals.write().retain(|_, signal| !signal.is_closed());
    }
}
