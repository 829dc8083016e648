//! Reads all rows of one object, by the same rules at a moment of history and now.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

use prost::Message;
use raft_kv_storage::{Overlay, Slot, StorageError};
use raft_kv_topology::transaction::LOCK_KEY;

use super::{Obstacle, Stop, refuse_if};
use crate::machine::{
    ShardReader,
    activation::sdk_rows::{MARKER_KEY, ObjectKeys, end_of},
};

/// The most bytes of an object's rows, at the moment and now. They fit one log entry.
pub const MAX_OBJECT_BYTES: usize = 4 << 20;
/// A row counts this much more than its key and value.
const ROW_OVERHEAD_BYTES: usize = 64;

/// Values by their stored keys.
pub(super) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A row of a plugin.
#[derive(Clone, PartialEq, Message)]
pub struct StoredRow {
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// An object at a moment of history. It has no rows if it did not exist.
#[derive(Clone, PartialEq, Message)]
pub struct PastObject {
    /// Why no object can go back to this state.
    #[prost(enumeration = "Obstacle", optional, tag = "1")]
    pub obstacle: Option<i32>,
    #[prost(message, repeated, tag = "2")]
    pub rows: Vec<StoredRow>,
}

impl ShardReader {
    /// An object in this state. `added` is its type, or empty for the main one.
    pub fn past_object(
        &self,
        slot: Slot,
        added: &str,
        key: &str,
    ) -> Result<PastObject, StorageError> {
        match self.whole_object(slot, ObjectKeys { added, key }) {
            Ok(rows) => {
                let rows = rows.into_iter().map(|(key, value)| StoredRow { key, value });
                Ok(PastObject { obstacle: None, rows: rows.collect() })
            }
            Err(Stop::Refused(obstacle)) => {
                Ok(PastObject { obstacle: Some(obstacle as i32), rows: Vec::new() })
            }
            Err(Stop::Failed(error)) => Err(error),
        }
    }

    fn whole_object(&self, slot: Slot, keys: ObjectKeys<'_>) -> Result<Rows, Stop> {
        refuse_if(self.view.transaction_row(slot, LOCK_KEY)?.is_some(), Obstacle::Locked)?;
        let mut overlay = Overlay::new(self.view.clone());
        overlay.begin(slot);
        let rows = read(&mut overlay, keys)?;
        refuse_if(keys.is_partly_deleted(&rows), Obstacle::PartlyDeleted)?;
        Ok(rows)
    }
}

/// An object's rows in the overlay's slot, without its items in the agenda. Refuses one with work under way.
pub(super) fn read(overlay: &mut Overlay, keys: ObjectKeys<'_>) -> Result<Rows, Stop> {
    refuse_if(overlay.get(MARKER_KEY, |marker| marker.is_some())?, Obstacle::Migration)?;
    let mut found = Found::default();
    let fields = keys.fields();
    found.add_range(overlay, &fields, &[fields.as_slice(), b"\0"].concat())?;
    for prefix in keys.ranges() {
        found.add_range(overlay, &prefix, &end_of(&prefix))?;
    }
    let pages = found.rows.iter().filter_map(|(key, value)| keys.pages(key, value));
    let pages = BTreeSet::from_iter(pages);
    for prefix in pages {
        found.add_range(overlay, &prefix, &end_of(&prefix))?;
    }
    refuse_if(keys.has_running_run(&found.rows), Obstacle::Run)?;
    let callbacks = keys.callbacks();
    refuse_if(found.rows.keys().any(|key| key.starts_with(&callbacks)), Obstacle::Callback)?;
    Ok(found.rows)
}

pub(super) fn size_of_row((key, value): (&Vec<u8>, &Vec<u8>)) -> usize {
    key.len() + value.len() + ROW_OVERHEAD_BYTES
}

#[derive(Default)]
struct Found {
    rows: Rows,
    bytes: usize,
}

impl Found {
    fn add_range(&mut self, overlay: &mut Overlay, start: &[u8], end: &[u8]) -> Result<(), Stop> {
        overlay.scan_open(0, start, Some(end), false)?;
        overlay.scan_next(0, &mut |key, value| {
            let (key, value) = (key.to_vec(), value.to_vec());
            self.bytes += size_of_row((&key, &value));
            self.rows.insert(key, value);
            match self.bytes > MAX_OBJECT_BYTES {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        overlay.scan_close(0);
        refuse_if(self.bytes > MAX_OBJECT_BYTES, Obstacle::TooLarge)
    }
}
