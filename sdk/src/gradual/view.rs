//! Storage as a plugin sees it during a conversion: all in the new layout, and without the marker.

use super::{Marker, retreat};
use crate::context::Backend;
use crate::scan::ROW_HEADER;
use crate::{Buffer, Layout, Row};

/// Stands between a context and its backend. It is a trait so that modules without a layout do not
/// contain its code.
pub(crate) trait View {
    #[cfg(feature = "objects")]
    fn is_retreating(&self) -> bool;

    fn get(&self, backend: &Backend<'_>, key: &[u8], value: &mut Vec<u8>) -> bool;

    /// Puts a value, or deletes the key.
    fn write(&self, backend: &Backend<'_>, key: &[u8], value: Option<&[u8]>);

    /// Reads a scan's next row into an empty buffer. Reading ahead could fail on a row that the plugin
    /// never takes.
    fn scan_next(&self, backend: &Backend<'_>, handle: u32, row: &mut Vec<u8>);
}

/// An unfinished conversion, with its steps.
pub(crate) struct Converting {
    pub(crate) marker: Marker,
    pub(crate) layout: Layout,
}

impl Converting {
    /// Reads cannot return a failure, so a row that cannot be converted ends the command.
    fn upgraded(&self, row: Row<'_>) -> Option<Vec<u8>> {
        self.marker.upgraded(&self.layout, row).unwrap_or_else(|failure| panic!("{failure}"))
    }
}

impl View for Converting {
    #[cfg(feature = "objects")]
    fn is_retreating(&self) -> bool {
        self.marker.retreat.is_some()
    }

    fn get(&self, backend: &Backend<'_>, key: &[u8], value: &mut Vec<u8>) -> bool {
        let start = value.len();
        if key == Marker::KEY || !backend.get(key, value) {
            return false;
        }
        if let Some(upgraded) = self.upgraded(Row { key, value: &value[start..] }) {
            value.truncate(start);
            value.extend_from_slice(&upgraded);
        }
        true
    }

    fn write(&self, backend: &Backend<'_>, key: &[u8], value: Option<&[u8]>) {
        assert!(key != Marker::KEY, "the empty key cannot be written during a gradual step");
        if let Some((value, to)) = value.zip(self.marker.retreated_to(key)) {
            let older = retreat::written(&self.layout, Row { key, value }, to);
            return backend.put(key, &older.unwrap_or_else(|failure| panic!("{failure}")));
        }
        match value {
            Some(value) if self.marker.covers(key) => {
                let mut tagged = Buffer::from(&self.marker.tag[..]);
                tagged.extend_from_slice(value);
                backend.put(key, &tagged);
            }
            Some(value) => backend.put(key, value),
            None => backend.delete(key),
        }
    }

    fn scan_next(&self, backend: &Backend<'_>, handle: u32, row: &mut Vec<u8>) {
        let key_len = loop {
            backend.scan_next(handle, 1, row);
            match row.first_chunk().map(|len| u32::from_le_bytes(*len) as usize) {
                None => return,
                // The marker.
                Some(0) => row.clear(),
                Some(len) => break len,
            }
        };
        let (key, value) = row[ROW_HEADER..].split_at(key_len);
        if let Some(upgraded) = self.upgraded(Row { key, value }) {
            row[4..ROW_HEADER].copy_from_slice(&(upgraded.len() as u32).to_le_bytes());
            row.truncate(ROW_HEADER + key_len);
            row.extend_from_slice(&upgraded);
        }
    }
}
