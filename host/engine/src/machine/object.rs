//! Puts one object back to its rows at a moment of history, as a [step](super::steps). No plugin runs.
//!
//! A node reads the earlier rows ([`ShardReader::past_object`](super::ShardReader::past_object)), and an
//! [`ObjectRestore`] carries them in the log. Each replica reads the present rows, and writes the difference.
//!
//! *Invariant:* every refusal comes before the first write. It is a number, because outcomes are in the state hash.

mod state;

use bytes::Bytes;
use prost::{Enumeration, Message};
use raft_kv_sandbox::Event;
use raft_kv_storage::{Overlay, Slot, StorageError};
use raft_kv_topology::{
    KeyspaceId,
    mail::{HEAD_KEY, Head, Letter, OUTBOX},
};
use raft_lite::{Command, CommandOutcome, Rejection};

use self::state::Rows;
pub use self::state::{MAX_OBJECT_BYTES, PastObject, StoredRow};
use super::{
    activation::sdk_rows::ObjectKeys,
    steps::{AnyError, Steps},
};

/// A longer outbox is not searched for an object's letters.
const MAX_OUTBOX_BYTES: u64 = 32 << 20;
/// A letter counts this much more than its size.
const LETTER_OVERHEAD_BYTES: u64 = 256;

/// The payload of a command with [`OBJECT_PROTOCOL`](raft_kv_topology::OBJECT_PROTOCOL).
#[derive(Clone, PartialEq, Message)]
pub struct ObjectRestore {
    /// The slots of a deleted keyspace are reused.
    #[prost(uint64, tag = "1")]
    pub keyspace: u64,
    /// The module that the proposer has found able to read the rows.
    #[prost(bytes = "vec", tag = "2")]
    pub plugin: Vec<u8>,
    /// The object's type; empty for the main one.
    #[prost(string, tag = "3")]
    pub added: String,
    #[prost(string, tag = "4")]
    pub key: String,
    /// Those of a [`PastObject`].
    #[prost(message, repeated, tag = "5")]
    pub rows: Vec<StoredRow>,
    /// The time of the moment, for watchers.
    #[prost(uint64, tag = "6")]
    pub moment_unix_ms: u64,
    #[prost(bool, tag = "7")]
    pub is_dry_run: bool,
}

/// The answer to an [`ObjectRestore`].
#[derive(Clone, PartialEq, Message)]
pub struct ObjectReceipt {
    #[prost(enumeration = "Obstacle", optional, tag = "1")]
    pub obstacle: Option<i32>,
    /// Whether the rows differed.
    #[prost(bool, tag = "2")]
    pub is_changed: bool,
    /// Whether the object existed at the moment.
    #[prost(bool, tag = "3")]
    pub existed: bool,
    /// The restored timers of methods that are due already.
    #[prost(uint32, tag = "4")]
    pub overdue_timers: u32,
}

/// Why an object cannot go back, or go back to a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum Obstacle {
    OtherPlugin = 0,
    Migration = 1,
    TooLarge = 2,
    Run = 3,
    Callback = 4,
    WaitingMessage = 5,
    LongOutbox = 6,
    /// A delayed message of the moment may have been sent since.
    SentMessage = 7,
    PartlyDeleted = 8,
    Locked = 9,
}

/// Ends the work on an object.
enum Stop {
    Refused(Obstacle),
    Failed(StorageError),
}

impl From<StorageError> for Stop {
    fn from(error: StorageError) -> Self {
        Stop::Failed(error)
    }
}

fn refuse_if(condition: bool, obstacle: Obstacle) -> Result<(), Stop> {
    if condition { Err(Stop::Refused(obstacle)) } else { Ok(()) }
}

impl ObjectRestore {
    /// The order in a command, at a shard of `keyspace` that has checked the slot.
    pub(super) fn of_command(command: &Command, keyspace: KeyspaceId) -> Result<Self, Rejection> {
        let order = Self::decode(command.payload.clone()).map_err(|_| Rejection::OtherProtocol)?;
        if order.keyspace == keyspace.0 { Ok(order) } else { Err(Rejection::SlotNotOwned) }
    }

    fn keys(&self) -> ObjectKeys<'_> {
        ObjectKeys { added: &self.added, key: &self.key }
    }
}

impl Steps<'_> {
    /// Applies an order, whose outcome is its receipt.
    pub(super) fn apply_object(
        &mut self,
        slot: Slot,
        order: &ObjectRestore,
    ) -> Result<CommandOutcome, AnyError> {
        self.overlay().begin(slot);
        let receipt = match self.restore_object(slot, order) {
            Ok(receipt) => receipt,
            Err(Stop::Refused(obstacle)) => {
                // Its reads may have been as long as those of a restore.
                self.bytes += MAX_OBJECT_BYTES;
                ObjectReceipt { obstacle: Some(obstacle as i32), ..ObjectReceipt::default() }
            }
            Err(Stop::Failed(error)) => return Err(error.into()),
        };
        self.overlay().seal();
        // An earlier order may have begun to measure, and the next must not count this one.
        self.overlay().take_changes();
        Ok(CommandOutcome::Applied(receipt.encode_to_vec().into()))
    }

    fn restore_object(&mut self, slot: Slot, order: &ObjectRestore) -> Result<ObjectReceipt, Stop> {
        let (keys, now_ms) = (order.keys(), self.batch.state.time_ms);
        refuse_if(order.plugin[..] != self.shard.record.plugin[..], Obstacle::OtherPlugin)?;
        let present = state::read(self.overlay(), keys)?;
        let past =
            Rows::from_iter(order.rows.iter().map(|row| (row.key.clone(), row.value.clone())));
        self.bytes += present.iter().chain(&past).map(state::size_of_row).sum::<usize>();
        self.check_outbox(keys)?;
        let existed = past.contains_key(&keys.fields());
        let mut receipt = ObjectReceipt { existed, ..ObjectReceipt::default() };
        if past == present {
            return Ok(receipt);
        }
        receipt.is_changed = true;
        for (key, value) in &past {
            let Some(timer) = keys.timer(key, value) else { continue };
            let is_due = timer.time_ms <= now_ms;
            let may_have_fired = (is_due || timer.is_retry) && !present.contains_key(key);
            refuse_if(timer.is_delayed_message() && may_have_fired, Obstacle::SentMessage)?;
            receipt.overdue_timers += u32::from(is_due && timer.is_of_method());
        }
        if !order.is_dry_run {
            replace_rows(self.overlay(), keys, [present, past], now_ms)?;
            self.tell_watchers(slot, order);
        }
        Ok(receipt)
    }

    /// Refuses an object whose letter waits: it would be sent for a write that is undone.
    fn check_outbox(&mut self, keys: ObjectKeys<'_>) -> Result<(), Stop> {
        let head = self.overlay().mail_row(HEAD_KEY)?.unwrap_or_default();
        let lanes = Head::decode(head).unwrap_or_default().lanes;
        let sizes = lanes.iter().map(|lane| lane.bytes + lane.letters * LETTER_OVERHEAD_BYTES);
        let bytes: u64 = sizes.sum();
        if bytes == 0 {
            return Ok(());
        }
        refuse_if(bytes > MAX_OUTBOX_BYTES, Obstacle::LongOutbox)?;
        self.bytes += bytes as usize;
        let is_own = |row: &[u8]| {
            let letter = Letter::decode(Bytes::copy_from_slice(row));
            letter.is_ok_and(|letter| letter.from[..] == *keys.key.as_bytes())
        };
        refuse_if(self.overlay().has_mail_row(OUTBOX, is_own)?, Obstacle::WaitingMessage)
    }

    fn tell_watchers(&mut self, slot: Slot, order: &ObjectRestore) {
        let data = format!(r#"{{"$restored":{{"unix_ms":{}}}}}"#, order.moment_unix_ms);
        let index = self.shard.record.shown_index(self.batch.state.applied.index);
        let (position, topic) = (self.position() as u32, order.keys().topic());
        let event = Event { index, position, slot: slot.0, topic: &topic, data: data.as_bytes() };
        self.produced.events.push(event);
        self.positions += 1;
    }
}

/// Writes the difference, and keeps the rows that the slot's objects share in line with it.
fn replace_rows(
    overlay: &mut Overlay,
    keys: ObjectKeys<'_>,
    [mut present, mut past]: [Rows; 2],
    now_ms: u64,
) -> Result<(), StorageError> {
    // The sweep that builds new indexes may have passed the object since the moment.
    if past.contains_key(&keys.fields()) && overlay.get(&keys.index_sweep(), |row| row.is_some())? {
        let (key, value) = keys.index_timer(now_ms);
        past.entry(key).or_insert(value);
    }
    add_agenda_items(&mut present, keys);
    let earliest = add_agenda_items(&mut past, keys);
    for key in present.keys().filter(|key| !past.contains_key(*key)) {
        overlay.delete(key);
    }
    for (key, value) in past.iter().filter(|(key, value)| present.get(*key) != Some(*value)) {
        overlay.put(key, value);
    }
    let Some((time_ms, item)) = earliest else { return Ok(()) };
    let agenda = keys.agenda();
    let place = &item[agenda.len()..];
    if overlay.get(&agenda, |beginning| beginning.is_some_and(|beginning| place < beginning))? {
        overlay.put(&agenda, place);
    }
    // An overdue timer keeps its time, and so its order among the others. That may be before the frontier.
    overlay.delete(&keys.frontier());
    overlay.wake_at(time_ms)
}

/// Adds the agenda's item of each timer. Returns the time and the key of the earliest.
fn add_agenda_items(rows: &mut Rows, keys: ObjectKeys<'_>) -> Option<(u64, Vec<u8>)> {
    let timers = rows.iter().filter_map(|(key, value)| keys.timer(key, value));
    let items = Vec::from_iter(timers.map(|timer| (timer.time_ms, timer.item)));
    rows.extend(items.iter().map(|(_, item)| (item.clone(), Vec::new())));
    items.into_iter().min()
}
