//! Turns the nodes' notes into moments, and chooses among them by time.
//!
//! A *moment* is a mark whose notes have all slots. It stands for the times after it until a write that it lacks is
//! [`MOST_MISSED_MS`] old. Later notes tell when that write was; if they do not, it was just after the mark. The
//! times from then to the next moment are a *gap*.

use std::{cmp::Reverse, collections::BTreeMap};

use raft_kv_proto::{
    message,
    v1::{self, HistoryMark},
};
use raft_kv_storage::{flattened, normalized};
use raft_kv_text::rfc3339_millis;

use crate::agent::ranges_in;

/// A moment for a time lacks no write that is older by more than this.
const MOST_MISSED_MS: u64 = 10_000;
/// The marks after a moment in which its next change is looked for.
const MOST_LOOKED_AT: usize = 64;

pub(super) struct Timeline {
    /// The notes of each mark, in the order of their times. None is empty.
    marks: Vec<Vec<HistoryMark>>,
    /// The places in `marks` that are moments.
    moments: Vec<usize>,
    pub(super) missing_nodes: Vec<String>,
}

impl Timeline {
    pub(super) fn new(mut notes: Vec<HistoryMark>, missing_nodes: Vec<String>) -> Self {
        notes.sort_by_key(|note| (note.unix_ms, note.id));
        let mut marks = Vec::<Vec<HistoryMark>>::new();
        for note in notes {
            match marks.last_mut() {
                Some(last) if last[0].id == note.id => last.push(note),
                _ => marks.push(vec![note]),
            }
        }
        let moments = (0..marks.len()).filter(|place| has_all_slots(&marks[*place])).collect();
        Timeline { marks, moments, missing_nodes }
    }

    /// Whether a time is too long after the newest moment to be judged without a new one.
    pub(super) fn ends_before(&self, unix_ms: u64) -> bool {
        self.moments.last().is_some_and(|last| !self.stands_for(*last, unix_ms))
    }

    /// A note of the moment for a time.
    ///
    /// # Errors
    /// The rest of a sentence about the keyspace, which names the nearest moments.
    pub(super) fn moment_for(&self, unix_ms: u64) -> Result<&HistoryMark, String> {
        let count = self.moments.partition_point(|place| self.time_of(*place) <= unix_ms);
        let (before, after) = (self.moments[..count].last(), self.moments.get(count));
        let shown = |place: &usize| rfc3339_millis(self.time_of(*place));
        let time = rfc3339_millis(unix_ms);
        let problem = match (before, after.map(shown)) {
            (Some(place), _) if self.stands_for(*place, unix_ms) => {
                return Ok(&self.marks[*place][0]);
            }
            (Some(before), Some(after)) => format!(
                "has a gap in its history at {time}: the nearest moments are {} and {after}",
                shown(before)
            ),
            (Some(before), None) => {
                format!("has no history as late as {time}: the newest moment is {}", shown(before))
            }
            (None, Some(after)) => {
                format!("has no history as early as {time}: the oldest moment is {after}")
            }
            (None, None) => {
                "has no history: it is new, history was purged, or the nodes keep none \
                             (`raft-kv-client status`)"
                    .to_owned()
            }
        };
        Err(match self.missing_nodes.join(", ") {
            missing if missing.is_empty() => problem,
            missing => format!("{problem}; nodes that did not answer may have more: {missing}"),
        })
    }

    /// The runs of moments without a gap, an operation or a change of plugins.
    pub(super) fn spans(&self) -> Vec<v1::HistorySpan> {
        let (mut spans, mut last) = (Vec::<v1::HistorySpan>::new(), None);
        for &place in &self.moments {
            let (note, plugins) = (&self.marks[place][0], plugins_in(&self.marks[place]));
            let before = last.replace(place).filter(|it| !self.stands_for(*it, note.unix_ms - 1));
            if let (Some(span), Some(before)) = (spans.last_mut(), before) {
                span.gap_from_unix_ms = self.next_change_ms(before) + MOST_MISSED_MS;
            }
            let goes_on = spans.last().is_some_and(|span| {
                (span.keyspace_id, span.gap_from_unix_ms) == (note.keyspace, 0)
                    && span.before_operation.is_empty()
                    && span.plugins == plugins
            });
            if !goes_on {
                let (from_unix_ms, keyspace_id) = (note.unix_ms, note.keyspace);
                spans.push(message!(v1::HistorySpan { from_unix_ms, keyspace_id, plugins }));
            }
            let span = spans.last_mut().expect("one goes on or was added");
            span.to_unix_ms = note.unix_ms;
            span.moments += 1;
            span.before_operation.clone_from(&note.before_operation);
        }
        spans
    }

    fn time_of(&self, place: usize) -> u64 {
        self.marks[place][0].unix_ms
    }

    fn stands_for(&self, place: usize, unix_ms: u64) -> bool {
        unix_ms <= self.time_of(place) + MOST_MISSED_MS
            || unix_ms <= self.next_change_ms(place) + MOST_MISSED_MS
    }

    /// The time until which a moment's keyspace is known not to have changed.
    fn next_change_ms(&self, place: usize) -> u64 {
        let HistoryMark { keyspace, unix_ms, .. } = self.marks[place][0];
        let later = self.marks[place + 1..].iter().take(MOST_LOOKED_AT).flatten();
        let mut quiet = Vec::from_iter(
            later.filter(|it| it.keyspace == keyspace && it.quiet_from_ms <= unix_ms),
        );
        quiet.sort_by_key(|note| Reverse(note.quiet_until_ms));
        let enough = (0..quiet.len()).find(|last| has_all_slots(quiet[..=*last].iter().copied()));
        enough.map_or(unix_ms, |last| quiet[last].quiet_until_ms.max(unix_ms))
    }
}

/// Whether some notes of one keyspace together have all of its slots.
pub(super) fn has_all_slots<'a>(notes: impl IntoIterator<Item = &'a HistoryMark>) -> bool {
    let (mut ranges, mut slots) = (Vec::new(), 0);
    for note in notes {
        ranges.extend(ranges_in(&note.slot_bounds));
        slots = note.slots;
    }
    flattened(&normalized(ranges)) == [0, slots]
}

/// The plugins of some notes, each once.
pub(super) fn plugins_in<'a>(
    notes: impl IntoIterator<Item = &'a HistoryMark>,
) -> Vec<v1::PluginInfo> {
    let plugins = notes.into_iter().flat_map(|note| &note.plugins);
    let plugins = BTreeMap::from_iter(plugins.map(|marked| (&marked.plugin[..], marked)));
    let info = |marked: &v1::MarkedPlugin| {
        let (name, version) = (marked.name.clone(), marked.version.clone());
        message!(v1::PluginInfo { name, version, sha256: hex::encode(&marked.plugin) })
    };
    plugins.into_values().map(info).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A note of some of four slots. Its times are in seconds.
    fn note(time: u64, slot_bounds: [u32; 2], [from, until]: [u64; 2]) -> HistoryMark {
        HistoryMark {
            id: time,
            unix_ms: time * 1000,
            slots: 4,
            slot_bounds: slot_bounds.into(),
            quiet_from_ms: from * 1000,
            quiet_until_ms: until * 1000,
            ..HistoryMark::default()
        }
    }

    #[test]
    fn a_moment_stands_for_idle_times_and_for_no_gap() {
        let notes = vec![
            note(100, [0, 4], [0, 0]),
            // One half was idle until 500, and the other until 300.
            note(505, [0, 2], [100, 500]),
            note(505, [2, 4], [100, 300]),
            // The other half of this mark is on a node that does not answer.
            note(600, [0, 2], [505, 595]),
            note(700, [0, 4], [600, 700]),
            note(800, [0, 4], [700, 795]),
        ];
        let timeline = Timeline::new(notes, vec!["node3".to_owned()]);
        let chosen = |time: u64| timeline.moment_for(time * 1000).map(|moment| moment.id);
        for (time, moment) in [(100, 100), (310, 100), (515, 505), (799, 700), (810, 800)] {
            assert_eq!(chosen(time), Ok(moment), "at {time}");
        }
        for (time, words) in [
            (99, "the oldest moment is 1970-01-01T00:01:40.000Z"),
            (311, "are 1970-01-01T00:01:40.000Z and 1970-01-01T00:08:25.000Z"),
            (600, "may have more: node3"),
            (811, "the newest moment is 1970-01-01T00:13:20.000Z"),
        ] {
            assert!(chosen(time).unwrap_err().contains(words), "{:?}", chosen(time));
        }
        let spans = timeline.spans();
        let spans = spans.iter().map(|span| (span.moments, span.gap_from_unix_ms / 1000));
        assert_eq!(Vec::from_iter(spans), [(1, 310), (1, 515), (2, 0)]);
        assert_eq!([810_000, 810_001].map(|time| timeline.ends_before(time)), [false, true]);
    }
}
