//! Rows before and after a migration, as text for a dry run.

use raft_kv_storage::{Overlay, ReadView, ShardDescriptor, StorageError};

/// Changed rows that are shown of one shard.
const MAX_SAMPLES: usize = 3;
/// Bytes that are shown of a key or a value.
const SHOWN_BYTES: usize = 96;

/// A row that a migration changes. Bytes outside printable ASCII are escaped, and `…` marks a cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowSample {
    /// The row's slot, counted from the first of its keyspace.
    pub slot: u32,
    /// Its key.
    pub key: String,
    /// Its value before; `None` if the row is new.
    pub before: Option<String>,
    /// Its value afterwards; `None` if the row is removed.
    pub after: Option<String>,
}

/// The first rows that differ between a view and the overlay over it; none only if no row does.
pub(super) fn samples(
    shard: &ShardDescriptor,
    view: &ReadView,
    migrated: &Overlay,
) -> Result<Vec<RowSample>, StorageError> {
    let mut stored = Overlay::new(view.clone());
    let mut samples = Vec::new();
    for slot in shard.slots.iter().flat_map(|range| range.slots()) {
        stored.begin(slot);
        let shown = shard.keyspace.relative(slot);
        for (key, after) in migrated.writes(slot) {
            samples.extend(stored.get(key, |before| sample(shown, key, before, after))?);
            if samples.len() == MAX_SAMPLES {
                return Ok(samples);
            }
        }
        stored.discard();
    }
    Ok(samples)
}

pub(super) fn sample(
    slot: u32,
    key: &[u8],
    before: Option<&[u8]>,
    after: Option<&[u8]>,
) -> Option<RowSample> {
    if before == after {
        return None;
    }
    let (old, new) = (before.unwrap_or_default(), after.unwrap_or_default());
    // Long values are shown around their first difference.
    let common = old.iter().zip(new).take_while(|(old, new)| old == new).count();
    let excess = old.len().max(new.len()).saturating_sub(SHOWN_BYTES);
    let start = common.saturating_sub(SHOWN_BYTES / 2).min(excess);
    let [before, after] = [before, after].map(|value| value.map(|value| excerpt(value, start)));
    Some(RowSample { slot, key: excerpt(key, 0), before, after })
}

pub(super) fn excerpt(bytes: &[u8], start: usize) -> String {
    let end = bytes.len().min(start + SHOWN_BYTES);
    let mark = |is_cut| if is_cut { "…" } else { "" };
    let escaped = |byte: &u8| match byte {
        b'"' | b'\'' => char::from(*byte).to_string(),
        _ => byte.escape_ascii().to_string(),
    };
    let text: String = bytes[start..end].iter().map(escaped).collect();
    format!("{}{text}{}", mark(start > 0), mark(end < bytes.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_shown_around_its_change() {
        let value = |middle| format!("{}{middle}{}", "a".repeat(500), "z".repeat(500));
        let (old, new) = (value("25"), value("2500"));
        let shown = sample(0, b"\"k\"\0", Some(old.as_bytes()), Some(new.as_bytes())).unwrap();
        assert_eq!(shown.key, r#""k"\x00"#);
        assert_eq!(shown.after.unwrap(), format!("…{}2500{}…", "a".repeat(46), "z".repeat(46)));
        assert_eq!(sample(0, b"k", Some(b"same"), Some(b"same")), None);
    }
}
