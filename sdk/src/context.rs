//! The context of a command or query: its storage, and its position in the log.
//!
//! [`QueryContext`] is the read half; [`Context`] derefs to it and adds writing. So a function that
//! takes a `&QueryContext` serves commands and queries alike, and a query that writes does not
//! compile. Both are handles: their methods take `&self`, so that a command can write while it scans.
//!
//! The backend handles the calls: the ABI's imports in WebAssembly, a
//! [`native::Host`](crate::native::Host) elsewhere.

use std::cell::{Cell, OnceCell};
use std::ops::Deref;

use crate::gradual::View;
#[cfg(target_arch = "wasm32")]
pub(crate) use crate::imports::Backend;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::native::Backend;
use crate::{Buffer, Random, Scan, Values, values};

/// A command's position in its shard's log, the same on every replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// Index of the entry in its shard's log; in a query, of the last entry applied.
    pub log_index: u64,
    /// Replicated time in milliseconds since 1970-01-01 UTC. It goes back only when an operator sets
    /// the shard's time: use `saturating_sub` for the time since a stored one.
    pub time_ms: u64,
    /// The slot the command runs in, counted from 0 in its keyspace.
    pub slot: u32,
    /// Position of the command among those of its entry, from 0.
    pub position: u32,
}

/// The severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Level {
    /// Something is broken.
    Error = 0,
    /// Something is unexpected.
    Warn = 1,
    /// Routine information.
    Info = 2,
    /// For the plugin's author.
    Debug = 3,
}

/// The read half of a [`Context`]: all that a query has. Writing with it does not compile:
///
/// ```compile_fail
/// fn answer(context: &raft_kv_sdk::QueryContext<'_>) {
///     context.put(b"key", b"value");
/// }
/// ```
pub struct QueryContext<'h> {
    backend: Backend<'h>,
    /// Fetched when first asked for, unless it came with the command.
    place: OnceCell<Place>,
    /// Replaces the routing key within [`with_key`](Self::with_key).
    other_key: Cell<Option<Buffer>>,
    /// How many generators [`random`](Self::random) has made.
    generators: Cell<u32>,
    /// Set while a gradual step converts the slot.
    view: Option<Box<dyn View + Send>>,
    /// The number of the plugin's layout.
    #[cfg(feature = "objects")]
    pub(crate) layout: u32,
}

impl<'h> QueryContext<'h> {
    pub(crate) fn new(backend: Backend<'h>, place: Option<Place>) -> Self {
        Self {
            backend,
            place: place.map_or_else(OnceCell::new, OnceCell::from),
            other_key: Cell::new(None),
            generators: Cell::new(0),
            view: None,
            #[cfg(feature = "objects")]
            layout: 1,
        }
    }

    pub(crate) const fn backend(&self) -> &Backend<'h> {
        &self.backend
    }

    #[cfg(feature = "objects")]
    pub(crate) fn view(&self) -> Option<&(dyn View + Send)> {
        self.view.as_deref()
    }

    pub(crate) fn scan_next(&self, handle: u32, max_bytes: usize, rows: &mut Vec<u8>) {
        match &self.view {
            None => self.backend.scan_next(handle, max_bytes, rows),
            Some(view) => view.scan_next(&self.backend, handle, rows),
        }
    }

    /// The routing key that the client sent with the command or query, whole, with its `{tag}` if it
    /// has one. It is empty in a migration and in a [`Wake`](crate::Wake), which cover all keys of a slot.
    ///
    /// Many routing keys share a slot and its storage. Store under this key, or use the `per_key`
    /// collections of [`storage`](crate::storage), to keep their data apart.
    ///
    /// Only the commands of a plugin that calls this carry their keys in the log.
    #[must_use]
    pub fn key(&self) -> Buffer {
        let mut key = Buffer::new();
        let other = self.other_key.take();
        match &other {
            Some(other) => key.extend_from_slice(other),
            None => self.backend.key(&mut key),
        }
        self.other_key.set(other);
        key
    }

    /// Runs `work` as if the routing key were `key`: to migrate `per_key` collections, or to reach
    /// those of another key with the same `{tag}`. The slot stays the same, so `key` has to fall into it.
    /// A plugin that calls this requires a cluster at feature level 3.
    ///
    /// # Panics
    /// If `key` is outside the slot, where its own commands would never see the writes. A migration may
    /// still visit every key of [`routing_keys`](crate::storage::routing_keys).
    #[track_caller]
    pub fn with_key<R>(&self, key: &[u8], work: impl FnOnce() -> R) -> R {
        assert!(
            self.is_in_slot(key) || (self.key().is_empty() && crate::storage::has_rows(self, key)),
            "with_key: the key \"{}\" is outside this command's slot; give both keys the same {{tag}}",
            key.escape_ascii()
        );
        self.with_own_key(key, work)
    }

    /// The same for a key that is known to be in the slot.
    pub(crate) fn with_own_key<R>(&self, key: &[u8], work: impl FnOnce() -> R) -> R {
        let before = self.other_key.replace(Some(key.into()));
        let result = work();
        self.other_key.set(before);
        result
    }

    /// Whether a routing key falls into this command's slot, as all with the same `{tag}` do. Check a
    /// client's key with this before [`with_key`](Self::with_key). It requires feature level 3 too.
    #[must_use]
    pub fn is_in_slot(&self, key: &[u8]) -> bool {
        key.len() <= crate::MAX_KEY_LEN && self.backend.is_in_slot(key)
    }

    /// The name of the user who sent the command or query: 1 to 64 ASCII characters, the same on every
    /// replica. The node takes it from the user's token or certificate, so a client cannot choose it.
    ///
    /// `None` must get the least rights. It stands for a node without users, a migration, a timer,
    /// a message, a callback, and a scan of the `Kv` service.
    ///
    /// Only the commands of a plugin that calls this carry their callers in the log. Such a plugin
    /// requires a cluster at feature level 2.
    #[must_use]
    pub fn caller(&self) -> Option<String> {
        self.backend.caller()
    }

    /// The configuration that the plugin was activated with: at most
    /// [`MAX_CONFIG_LEN`](crate::MAX_CONFIG_LEN) bytes in a format of the plugin's choice, empty if none
    /// was given. It changes at one log index on all replicas, and the host does not validate it.
    ///
    /// A plugin that calls this requires a cluster at feature level 3.
    #[must_use]
    pub fn config(&self) -> Buffer {
        let mut config = Buffer::new();
        self.backend.config(&mut config);
        config
    }

    /// The shard's limit on the fuel of one command, by which a wake can size its work. A plugin that
    /// calls this requires a cluster at feature level 3.
    #[must_use]
    pub fn fuel_limit(&self) -> u64 {
        self.backend.fuel_limit()
    }

    /// The value of `key`, if it has one.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Buffer> {
        let mut value = Buffer::new();
        self.get_into(key, &mut value).then_some(value)
    }

    /// Appends the value of `key` to `buffer` and says whether there is one.
    #[inline]
    pub fn get_into(&self, key: &[u8], buffer: &mut Buffer) -> bool {
        match &self.view {
            None => self.backend.get(key, buffer),
            Some(view) => view.get(&self.backend, key, buffer),
        }
    }

    /// Whether `key` has a value. Cheaper than [`get`](Self::get): the value is not copied.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        let is_marker = key.is_empty() && self.view.is_some();
        !is_marker && self.backend.contains(key)
    }

    /// The values of many keys, in the order asked, with one call of the host.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Values {
        let mut found = Buffer::new();
        let keys = keys.iter().map(AsRef::as_ref);
        match &self.view {
            None => self.backend.get_many(keys, &mut found),
            Some(view) => keys.for_each(|key| {
                values::append(&mut found, |value| view.get(&self.backend, key, value));
            }),
        }
        Values::new(found)
    }

    /// A scan over the slot's keys in byte order, to be narrowed and then opened with
    /// [`rows`](Scan::rows).
    pub fn scan(&self) -> Scan<'_, 'h> {
        Scan::new(self)
    }

    /// Index of the command's entry in its shard's log; in a query, of the last entry applied.
    #[must_use]
    #[inline]
    pub fn log_index(&self) -> u64 {
        self.place().log_index
    }

    /// Replicated time in milliseconds since 1970-01-01 UTC: the same on every replica, going back
    /// only when an operator sets it; in a query, that of the last entry applied.
    #[must_use]
    #[inline]
    pub fn time_ms(&self) -> u64 {
        self.place().time_ms
    }

    /// The slot whose keys this command sees, counted from 0 in its keyspace.
    #[must_use]
    #[inline]
    pub fn slot(&self) -> u32 {
        self.place().slot
    }

    /// Position of the command among those of its entry, from 0.
    #[must_use]
    #[inline]
    pub fn position(&self) -> u32 {
        self.place().position
    }

    /// The generation of the shard's data: 0 in a new cluster, and another number after each restore,
    /// rebuild or recovery. Acknowledged writes may be lost then, so put it into cursors and tokens that
    /// must not outlive such a loss. A merge with a shard of a later generation changes it too.
    ///
    /// It stays 0 below feature level 3.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.backend.generation()
    }

    /// Random bytes, the same on every replica and different for every command. From feature level 3
    /// on a caller cannot predict them. A query gets no entropy: its seed is fixed.
    #[must_use]
    pub fn seed(&self) -> [u8; 32] {
        self.backend.seed()
    }

    /// Random numbers from the [`seed`](Self::seed), the same on every replica. Each call gives
    /// a generator with other numbers.
    ///
    /// # Panics
    /// In a query, which would get the same numbers each time.
    #[must_use]
    #[track_caller]
    pub fn random(&self) -> Random {
        let seed = self.seed();
        assert!(seed != crate::random::NO_SEED, "{}", crate::random::NO_ENTROPY);
        Random::from_seed(seed).stream(self.next_generator())
    }

    pub(crate) fn next_generator(&self) -> u32 {
        self.generators.replace(self.generators.get().wrapping_add(1))
    }

    /// Writes a line to the node's log. Each replica writes its own; it is not part of the result.
    pub fn log(&self, level: Level, message: &str) {
        self.backend.log(level, message);
    }

    #[inline]
    fn place(&self) -> &Place {
        self.place.get_or_init(|| self.backend.place())
    }
}

/// The context of a command: everything that a query can do, plus writes.
///
/// A command sees its own writes and those of all commands before it.
pub struct Context<'h>(QueryContext<'h>);

impl<'h> Context<'h> {
    pub(crate) fn new(backend: Backend<'h>, place: Option<Place>) -> Self {
        Self(QueryContext::new(backend, place))
    }

    #[cfg(feature = "objects")]
    pub(crate) fn set_layout(&mut self, number: u32) {
        self.0.layout = number;
    }

    pub(crate) fn set_view(&mut self, view: impl View + Send + 'static) {
        self.0.view = Some(Box::new(view));
    }

    /// Sets `key` to `value`.
    ///
    /// A key longer than [`MAX_KEY_LEN`](crate::MAX_KEY_LEN) or a value longer than
    /// [`MAX_VALUE_LEN`](crate::MAX_VALUE_LEN) ends the command as a `bad call`.
    #[inline]
    pub fn put(&self, key: &[u8], value: &[u8]) {
        match &self.view {
            None => self.backend.put(key, value),
            Some(view) => view.write(&self.backend, key, Some(value)),
        }
    }

    /// Removes `key`; nothing happens if it has no value.
    #[inline]
    pub fn delete(&self, key: &[u8]) {
        match &self.view {
            None => self.backend.delete(key),
            Some(view) => view.write(&self.backend, key, None),
        }
    }

    /// Asks for a [wake](crate::Wake) of the slot at this replicated time, unless an earlier one is
    /// pending: a slot has one wake time. [`Timers`](crate::Timers) multiplex it.
    ///
    /// A node refuses a module that calls this without `plugin!(Machine, wake)`.
    #[inline]
    pub fn wake_at(&self, time_ms: u64) {
        self.backend.wake_at(time_ms);
    }

    /// Sends an event to the watchers of a topic, if the command succeeds. A migration's events are
    /// dropped. A plugin that calls this requires a cluster at feature level 3.
    ///
    /// The command ends as a `bad call` if the topic exceeds [`MAX_TOPIC_LEN`](crate::MAX_TOPIC_LEN) or
    /// the data [`MAX_VALUE_LEN`](crate::MAX_VALUE_LEN). It also fails if all its events exceed
    /// [`MAX_EMITTED_LEN`](crate::MAX_EMITTED_LEN).
    #[inline]
    pub fn emit(&self, topic: &[u8], data: &[u8]) {
        self.backend.emit(topic, data);
    }
}

impl<'h> Deref for Context<'h> {
    type Target = QueryContext<'h>;

    fn deref(&self) -> &QueryContext<'h> {
        &self.0
    }
}
