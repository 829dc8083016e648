//! Results as text.

pub mod cluster;
pub mod history;
pub mod keyspace;
pub mod outbox;
pub mod plugin;
pub mod slot_locks;
mod table;
pub mod top;
mod zones;

use std::fmt::Write;

use raft_kv_client::{ClockStatus, ShardStatus, SlotRange, StatusResponse};
use raft_kv_text::{build, escape};

use table::fields;
pub use table::{Layout, table};

/// The columns of the table of shards.
const COLUMNS: [&str; 8] =
    ["SHARD", "SLOTS", "LEADER", "ROLE", "TERM", "COMMIT", "APPLIED", "PLUGIN"];

/// Reads [`escape_bytes`](raft_kv_text::escape_bytes); `None` if a backslash begins no escape.
pub fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut parts = text.split('\\');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    while let Some(part) = parts.next() {
        let rest = match part.as_bytes() {
            // An empty part lies between the two characters of an escaped backslash.
            [] => {
                bytes.push(b'\\');
                parts.next()?.as_bytes()
            }
            [b't', rest @ ..] => push(&mut bytes, b'\t', rest),
            [b'r', rest @ ..] => push(&mut bytes, b'\r', rest),
            [b'n', rest @ ..] => push(&mut bytes, b'\n', rest),
            [b'x', high, low, rest @ ..] => {
                bytes.extend(hex::decode([*high, *low]).ok()?);
                rest
            }
            _ => return None,
        };
        bytes.extend_from_slice(rest);
    }
    Some(bytes)
}

fn push<'a>(bytes: &mut Vec<u8>, byte: u8, rest: &'a [u8]) -> &'a [u8] {
    bytes.push(byte);
    rest
}

/// A line on the development builds among these nodes and their versions; empty if there is none.
pub fn builds<'a>(nodes: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let notice = build::notice(&build::in_development(nodes));
    notice.map(|notice| format!("note: {}\n", escape(&notice))).unwrap_or_default()
}

/// A node's own status: a few fields and a table of its shards.
pub fn status(status: &StatusResponse) -> String {
    let mut rows = vec![
        ["node", &status.node_id].map(str::to_owned),
        ["cluster", &status.cluster_id].map(str::to_owned),
        ["address", &status.address].map(str::to_owned),
        ["version", &status.version].map(str::to_owned),
        ["feature level".to_owned(), status.feature_level.to_string()],
        ["uptime".to_owned(), time(status.uptime_seconds)],
        ["slots".to_owned(), status.slots.to_string()],
        ["disk".to_owned(), size(status.disk_usage_bytes)],
        ["clock".to_owned(), clock(status.clock)],
        ["boot clock".to_owned(), boot_clock(status.clock)],
    ];
    rows.retain(|[_, value]| !value.is_empty());
    let mut text = fields(&rows) + &builds([(&*status.node_id, &*status.version)]);

    let mut rows = vec![COLUMNS.map(str::to_owned)];
    rows.extend(status.shards.iter().map(shard_row));
    text.push('\n');
    text.push_str(&table(&rows));

    for shard in status.shards.iter().filter(|shard| !shard.reason.is_empty()) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{} is not serving: {}", shard.name, escape(&shard.reason));
    }
    for shard in status.shards.iter().filter(|shard| shard.lag_ms > 0) {
        let lag = time(shard.lag_ms.div_ceil(1000));
        let _ = writeln!(text, "{} lags by {lag}, so its leader answers its reads", shard.name);
    }
    for shard in status.shards.iter().filter(|shard| shard.time_ahead_ms > 0) {
        let ahead = time(shard.time_ahead_ms.div_ceil(1000));
        let _ = writeln!(
            text,
            "{0}'s time is {ahead} ahead and runs at half speed until the clocks catch up; \
             `shard set-time {0}` resets it",
            shard.name
        );
    }
    for shard in status.shards.iter().filter(|shard| shard.time_behind_ms > 0) {
        let behind = time(shard.time_behind_ms.div_ceil(1000));
        let _ = writeln!(
            text,
            "{0}'s time is {behind} behind and runs a tenth faster until it catches up; \
             `shard set-time {0}` resets it, which shortens every TTL by that much",
            shard.name
        );
    }
    text
}

/// A warning about a node's clock skew; empty if the clock is fine.
fn clock(clock: Option<ClockStatus>) -> String {
    let Some(ClockStatus { ahead_ms, is_off: true, .. }) = clock else { return String::new() };
    let which = if ahead_ms > 0 { "ahead of" } else { "behind" };
    let by = time(ahead_ms.unsigned_abs().div_ceil(1000));
    format!("{by} {which} most nodes' clocks, and ignored: correct this node's clock")
}

/// A warning about a slow boot clock; empty if the clock is fine.
fn boot_clock(clock: Option<ClockStatus>) -> String {
    match clock {
        Some(ClockStatus { is_slow: true, .. }) => {
            "slower than on other nodes, so each read is confirmed by a quorum".to_owned()
        }
        _ => String::new(),
    }
}

fn shard_row(shard: &ShardStatus) -> [String; COLUMNS.len()] {
    let plugin = shard.plugin.as_ref();
    let plugin = plugin.map(|plugin| format!("{} {}", plugin.name, plugin.version));
    [
        shard.name.clone(),
        or_dash(slots(&shard.slots)),
        or_dash(shard.leader.clone()),
        or_dash(shard.role.clone()),
        shard.term.to_string(),
        shard.commit_index.to_string(),
        shard.applied_index.to_string(),
        or_dash(plugin.unwrap_or_default()),
    ]
}

/// Ranges of slots, each by its first and last one.
fn slots(slots: &[SlotRange]) -> String {
    let ranges = slots.iter().map(|range| {
        let last = range.end.saturating_sub(1);
        match range.start == last {
            true => last.to_string(),
            false => format!("{}-{last}", range.start),
        }
    });
    ranges.collect::<Vec<_>>().join(",")
}

pub fn on_or_off(on: bool) -> &'static str {
    if on { "on" } else { "off" }
}

fn or_dash(text: String) -> String {
    match text.is_empty() {
        true => "-".to_owned(),
        false => text,
    }
}

/// A number of bytes in the largest binary unit that leaves it above 1.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    let mut scaled = bytes as f64;
    let mut unit = "B";
    for larger in UNITS {
        if scaled < 1024.0 {
            break;
        }
        scaled /= 1024.0;
        unit = larger;
    }
    match unit {
        "B" => format!("{bytes} B"),
        _ => format!("{scaled:.1} {unit}"),
    }
}

/// A number of seconds in its two largest units.
fn time(seconds: u64) -> String {
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, _) => format!("{minutes} min {} s", seconds % 60),
        (0, _, _) => format!("{hours} h {} min", minutes % 60),
        _ => format!("{days} d {} h", hours % 24),
    }
}

/// Joins at most `limit` names, and counts the rest.
pub fn first_names(names: &[String], limit: usize) -> String {
    match names.split_at(names.len().min(limit)) {
        (shown, []) => shown.join(", "),
        (shown, rest) => format!("{} and {} more", shown.join(", "), rest.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_escaped_reads_back_and_other_escapes_do_not() {
        let all: Vec<u8> = (0..=u8::MAX).collect();
        for bytes in [&b""[..], b"\\", b"\\\\x41", b"a\tb\nc\\x00", "\u{85}\u{fc}".as_bytes(), &all]
        {
            assert_eq!(unescape(&raft_kv_text::escape_bytes(bytes)).as_deref(), Some(bytes));
        }
        assert_eq!(unescape("a\\x20b\\x5C").as_deref(), Some(&b"a b\\"[..]));
        for text in ["\\", "a\\", "\\a", "\\x", "\\x4", "\\xg0", "\\\\\\"] {
            assert_eq!(unescape(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_and_times_are_short() {
        assert_eq!(time(59), "59 s");
        assert_eq!(time(125), "2 min 5 s");
        assert_eq!(time(7260), "2 h 1 min");
        assert_eq!(time(90000), "1 d 1 h");
        assert_eq!(size(0), "0 B");
        assert_eq!(size(1023), "1023 B");
        assert_eq!(size(1536), "1.5 KiB");
        assert_eq!(size(3 << 40), "3.0 TiB");
    }
}
