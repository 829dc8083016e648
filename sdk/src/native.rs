//! Runs a plugin natively on a custom host, to test it without a cluster or to measure the cost of
//! WebAssembly.

use std::cell::RefCell;

use crate::mail::{Message, status};
use crate::values;
use crate::{
    Context, Failure, Level, Migrate, Migration, Place, QueryContext, Response, ScanRange,
    StateMachine, Wake,
};

/// The fuel of one command in a new keyspace.
pub(crate) const DEFAULT_FUEL_LIMIT: u64 = 2_000_000_000;

/// The host of a native command: the ABI's imports as a trait.
///
/// The methods cannot fail, because a plugin could do nothing about it. A host whose storage fails
/// records the error, returns an arbitrary result, and discards the command's outcome afterwards.
pub trait Host {
    /// The running command's position in the log.
    fn place(&self) -> Place;

    /// The generation of the shard; 0 for a host that never loses writes.
    fn generation(&self) -> u64 {
        0
    }

    /// Random bytes, different for every command.
    fn seed(&self) -> [u8; 32];

    /// The routing key of the running command; empty in a migration.
    fn key(&self) -> &[u8];

    /// The name of the user who sent the running command. A host without users has none.
    fn caller(&self) -> Option<&str> {
        None
    }

    /// The plugin's configuration; empty if it has none.
    fn plugin_config(&self) -> &[u8] {
        &[]
    }

    /// Whether a routing key falls into the running command's slot. On a host with one slot, all do.
    fn is_in_slot(&self, _key: &[u8]) -> bool {
        true
    }

    /// Appends the value of `key` to `value` and says whether there is one.
    fn get(&mut self, key: &[u8], value: &mut Vec<u8>) -> bool;

    /// Whether `key` has a value.
    fn contains(&mut self, key: &[u8]) -> bool {
        self.get(key, &mut Vec::new())
    }

    /// Sets `key` to `value`.
    fn put(&mut self, key: &[u8], value: &[u8]);

    /// Removes `key`; nothing happens if it has no value.
    fn delete(&mut self, key: &[u8]);

    /// Opens a scan, which does not see later writes of the same command, and returns its handle.
    /// The range is never empty: `start < end`.
    fn scan_open(&mut self, range: &ScanRange<'_>) -> u32;

    /// Appends whole rows in the ABI's layout (see [`append_row`]), of at most `max_bytes` in all but
    /// at least one; none at the end of the scan.
    fn scan_next(&mut self, handle: u32, max_bytes: usize, rows: &mut Vec<u8>);

    /// Closes a scan.
    fn scan_close(&mut self, handle: u32);

    /// The shard's limit on the fuel of one command.
    fn fuel_limit(&self) -> u64 {
        DEFAULT_FUEL_LIMIT
    }

    /// Lowers the slot's wake time. A host that never calls [`wake`] ignores it.
    fn wake_at(&mut self, _time_ms: u64) {}

    /// Takes an event of the running command. A host without watchers ignores it.
    fn emit(&mut self, _topic: &[u8], _data: &[u8]) {}

    /// Takes a message of the running command, and gives the result of the ABI's `send`: 0 if it is sent.
    ///
    /// # Panics
    /// On a host without messages, which would lose it.
    fn send_message(&mut self, _message: &Message<'_>) -> u32 {
        panic!("this host does not deliver messages")
    }

    /// The same for the ABI's `send_for`. A host that is never restored can ignore the cause.
    fn send_message_for(&mut self, _cause: &[u8], message: &Message<'_>) -> u32 {
        self.send_message(message)
    }

    /// Whether the host runs the callback of this token as a part of the running command, for the first turn of a
    /// workflow run. Otherwise the command asks for that turn with a message.
    #[doc(hidden)]
    fn takes_first_turn(&mut self, _token: &[u8]) -> bool {
        false
    }

    /// The record of the ABI's `origin`, if the running command is a message or a callback.
    fn message_origin(&self) -> Option<&[u8]> {
        None
    }

    /// A line for the log of the node.
    fn log(&mut self, level: Level, message: &str);
}

/// Runs one command. The host must discard its writes if it fails.
pub fn apply<M: StateMachine>(host: &mut dyn Host, command: &[u8]) -> Result<Response, Failure> {
    M::apply(&Context::new(Backend::new(host), None), command)
}

/// Runs one wake, whose payload is empty, or the byte 1 after a failed one. The host clears the slot's
/// wake time first, and undoes that with the writes if the wake fails.
pub fn wake<M: Wake>(host: &mut dyn Host, payload: &[u8]) -> Result<(), Failure> {
    M::__dispatch(&Context::new(Backend::new(host), None), payload).map(drop)
}

/// Answers one query. It does not call [`Host::put`] or [`Host::delete`].
pub fn query<M: StateMachine>(host: &mut dyn Host, request: &[u8]) -> Result<Response, Failure> {
    M::query(&QueryContext::new(Backend::new(host), None), request)
}

/// Migrates one slot. The host must discard the writes if it fails.
pub fn migrate<M: Migrate>(
    host: &mut dyn Host,
    migration: &Migration<'_>,
) -> Result<Response, Failure> {
    M::migrate(&Context::new(Backend::new(host), None), migration)?;
    Ok(Response::empty())
}

/// Appends one row in the layout of [`Host::scan_next`]: `u32` key length, `u32` value length, both
/// little-endian, key, value.
pub fn append_row(rows: &mut Vec<u8>, key: &[u8], value: &[u8]) {
    rows.reserve(row_len(key, value));
    rows.extend_from_slice(&len_prefix(key));
    rows.extend_from_slice(&len_prefix(value));
    rows.extend_from_slice(key);
    rows.extend_from_slice(value);
}

/// Length of a row in the layout of [`Host::scan_next`].
#[must_use]
pub const fn row_len(key: &[u8], value: &[u8]) -> usize {
    8 + key.len() + value.len()
}

fn len_prefix(bytes: &[u8]) -> [u8; 4] {
    let len = u32::try_from(bytes.len()).expect("keys and values are far shorter than 4 GiB");
    len.to_le_bytes()
}

/// The host, as a context sees it. The cell lets a command write while it scans; no borrow outlives
/// the call it is made for.
pub(crate) struct Backend<'h>(RefCell<&'h mut dyn Host>);

impl<'h> Backend<'h> {
    pub(crate) fn new(host: &'h mut dyn Host) -> Self {
        Self(RefCell::new(host))
    }

    pub(crate) fn get(&self, key: &[u8], value: &mut Vec<u8>) -> bool {
        self.0.borrow_mut().get(key, value)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.0.borrow_mut().contains(key)
    }

    pub(crate) fn get_many<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, values: &mut Vec<u8>) {
        let mut host = self.0.borrow_mut();
        keys.for_each(|key| values::append(values, |value| host.get(key, value)));
    }

    pub(crate) fn put(&self, key: &[u8], value: &[u8]) {
        self.0.borrow_mut().put(key, value);
    }

    pub(crate) fn delete(&self, key: &[u8]) {
        self.0.borrow_mut().delete(key);
    }

    pub(crate) fn scan_open(&self, range: &ScanRange<'_>) -> u32 {
        self.0.borrow_mut().scan_open(range)
    }

    pub(crate) fn scan_next(&self, handle: u32, max_bytes: usize, rows: &mut Vec<u8>) {
        self.0.borrow_mut().scan_next(handle, max_bytes, rows);
    }

    pub(crate) fn scan_close(&self, handle: u32) {
        self.0.borrow_mut().scan_close(handle);
    }

    pub(crate) fn place(&self) -> Place {
        self.0.borrow().place()
    }

    pub(crate) fn generation(&self) -> u64 {
        self.0.borrow().generation()
    }

    pub(crate) fn seed(&self) -> [u8; 32] {
        self.0.borrow().seed()
    }

    pub(crate) fn key(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self.0.borrow().key());
    }

    pub(crate) fn caller(&self) -> Option<String> {
        self.0.borrow().caller().map(str::to_owned)
    }

    pub(crate) fn config(&self, config: &mut Vec<u8>) {
        config.extend_from_slice(self.0.borrow().plugin_config());
    }

    pub(crate) fn is_in_slot(&self, key: &[u8]) -> bool {
        self.0.borrow().is_in_slot(key)
    }

    pub(crate) fn fuel_limit(&self) -> u64 {
        self.0.borrow().fuel_limit()
    }

    pub(crate) fn wake_at(&self, time_ms: u64) {
        self.0.borrow_mut().wake_at(time_ms);
    }

    pub(crate) fn emit(&self, topic: &[u8], data: &[u8]) {
        self.0.borrow_mut().emit(topic, data);
    }

    pub(crate) fn send(&self, message: &Message<'_>) -> u32 {
        self.0.borrow_mut().send_message(message)
    }

    /// A test host knows a workflow's messages by their tokens. Only the request for a first turn has no key.
    pub(crate) fn send_for(&self, cause: &[u8], _flags: u32, message: &Message<'_>) -> u32 {
        let mut host = self.0.borrow_mut();
        if !message.key.is_empty() {
            return host.send_message_for(cause, message);
        }
        if host.takes_first_turn(message.token) { status::TURN_FOLLOWS } else { status::INVALID }
    }

    pub(crate) fn origin(&self, record: &mut Vec<u8>) -> bool {
        self.0
            .borrow()
            .message_origin()
            .inspect(|origin| record.extend_from_slice(origin))
            .is_some()
    }

    pub(crate) fn log(&self, level: Level, message: &str) {
        self.0.borrow_mut().log(level, message);
    }
}
