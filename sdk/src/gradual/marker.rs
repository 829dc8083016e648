//! The row that records an unfinished conversion. Later versions of a plugin read it, so its encoding
//! never changes: the magic bytes, and then the fields in order, each encoded as a key.
//!
//! During a [`Retreat`] the first field is 0, which modules that know no retreat refuse, and more fields
//! follow. The host reads that 0 and the last byte.

use super::{ROWS_PER_WAKE, retreat::Retreat};
use crate::storage::{Key, KeyBytes};
use crate::{Buffer, Context, Failure, Layout, QueryContext, Row, codes};

/// Distinguishes a marker from a plugin's own row under the same key.
const MAGIC: &[u8] = b"raftkv:gradual\x01";

pub(crate) struct Marker {
    /// The new layout.
    pub(crate) layout: u32,
    /// Precedes the values that the new version has written within the range.
    pub(super) tag: [u8; 16],
    /// The range still to convert begins after this key.
    pub(super) cursor: Vec<u8>,
    /// It ends with the slot's last key at the switch, so appended rows cannot prolong it.
    last: Vec<u8>,
    /// Falls to 1 after a failure, and doubles with each success.
    pub(super) batch_rows: u32,
    pub(super) resume_ms: u64,
    pub(super) is_plugins_turn: bool,
    pub(super) retreat: Option<Retreat>,
}

impl Marker {
    /// No routing key is empty, so a client cannot reach it in a plugin that stores under those.
    pub(super) const KEY: &[u8] = b"";

    pub(super) fn new(layout: u32, seed: &[u8; 32], last: &[u8]) -> Self {
        Self {
            layout,
            tag: std::array::from_fn(|at| seed[at]),
            cursor: Self::KEY.to_vec(),
            last: last.to_vec(),
            batch_rows: ROWS_PER_WAKE,
            resume_ms: 0,
            is_plugins_turn: false,
            retreat: None,
        }
    }

    pub(crate) fn load(context: &QueryContext<'_>) -> Option<Self> {
        let stored = context.get(Self::KEY)?;
        let fields = &mut stored.strip_prefix(MAGIC)?;
        let (mut layout, tag, cursor, last) = Key::decode_key(fields)?;
        let (batch_rows, resume_ms, is_plugins_turn) = Key::decode_key(fields)?;
        let mut retreat = None;
        if layout == 0_u32 {
            let (own, to, first) = Key::decode_key(fields)?;
            (layout, retreat) = (own, Some(Retreat { to, first }));
        }
        Some(Self { layout, tag, cursor, last, batch_rows, resume_ms, is_plugins_turn, retreat })
    }

    pub(super) fn store(&self, context: &Context<'_>) {
        let mut stored = Buffer::from(MAGIC);
        let layout = if self.retreat.is_some() { 0 } else { self.layout };
        (layout, self.tag, &self.cursor, &self.last).encode_key(&mut stored);
        (self.batch_rows, self.resume_ms, self.is_plugins_turn).encode_key(&mut stored);
        if let Some(Retreat { to, first }) = &self.retreat {
            (self.layout, to, first, first.is_empty()).encode_key(&mut stored);
        }
        context.put(Self::KEY, &stored);
    }

    /// Whether a key is in the range still to convert.
    pub(super) fn covers(&self, key: &[u8]) -> bool {
        self.cursor.as_slice() < key && key <= self.last.as_slice()
    }

    /// A stored row's value without the tag, if it is in the new layout.
    pub(super) fn new_value<'a>(&self, row: Row<'a>) -> Option<&'a [u8]> {
        if self.covers(row.key) { row.value.strip_prefix(&self.tag) } else { Some(row.value) }
    }

    /// The layout of a key that a retreat has reached.
    pub(super) fn retreated_to(&self, key: &[u8]) -> Option<u32> {
        self.retreat
            .as_ref()
            .filter(|retreat| retreat.first.as_slice() <= key)
            .map(|retreat| retreat.to)
    }

    /// A stored row's value in the new layout; `None` if that is the stored value.
    pub(super) fn upgraded(
        &self,
        layout: &Layout,
        row: Row<'_>,
    ) -> Result<Option<Vec<u8>>, Failure> {
        self.converted(layout, row, self.layout)
    }

    /// The same for any layout.
    pub(super) fn converted(
        &self,
        layout: &Layout,
        row: Row<'_>,
        to: u32,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let (from, value) = match (self.retreated_to(row.key), self.new_value(row)) {
            (Some(older), _) => (older, row.value),
            (None, Some(value)) => (self.layout, value),
            (None, None) => (self.layout - 1, row.value),
        };
        let untagged = || (value.len() < row.value.len()).then(|| value.to_vec());
        Ok(layout.convert(Row { value, ..row }, from, to)?.or_else(untagged))
    }

    pub(super) fn progress(&self, context: &QueryContext<'_>) -> String {
        if let Some(Retreat { to, .. }) = self.retreat {
            return format!("slot {} has an unfinished rollback to layout {to}", context.slot());
        }
        let (slot, cursor) =
            (context.slot(), self.cursor[..self.cursor.len().min(96)].escape_ascii());
        format!(
            "slot {slot} is still being converted to layout {}, after row \"{cursor}\"",
            self.layout
        )
    }

    pub(crate) fn refusal(&self, context: &QueryContext<'_>, advice: &str) -> Failure {
        Failure::new(codes::CONVERTING, format!("{}: {advice}", self.progress(context)))
    }
}
