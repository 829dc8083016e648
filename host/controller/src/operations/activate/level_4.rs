//! The findings of an activation that began below feature level 5. It has no report, so they are part of
//! its texts, as release 0.2.0 writes and reads them.

use raft_kv_topology::{LOSS, Slot, SlotRange, meta::Switch, normalized, overlap};

use super::remarks::{BREAKS, DIFFERS, SEPARATOR, SHARD, STAYS};

/// It ends a switch's warning, before the slots in which the activation loses values. The list of breaks
/// may be cut, and shards may be split after their check.
const LOSSY_SLOTS: &str = " | slots that lose values:";
/// The last range covers any further ones, so an undo may report too many shards, but never too few.
const MAX_LOSSY_RANGES: usize = 512;

/// It begins the warning of a switch from the start of its retreat until it takes effect.
const RETREATS: &str = "rows are converted back in the background; ";

pub(super) fn retreats(switch: &Switch) -> bool {
    switch.warning.as_ref().is_some_and(|warning| warning.starts_with(RETREATS))
}

pub(super) fn set_retreats(switch: &mut Switch, retreats: bool) {
    let rest = switch.warning.as_deref().unwrap_or_default().trim_start_matches(RETREATS);
    let warning = [if retreats { RETREATS } else { "" }, rest].concat();
    switch.warning = Some(warning).filter(|warning| !warning.is_empty());
}

/// The end of the first switch's warning.
pub(super) fn lossy_slots(lossy: Vec<SlotRange>) -> String {
    let mut lossy = normalized(lossy);
    if lossy.len() > MAX_LOSSY_RANGES {
        lossy[MAX_LOSSY_RANGES - 1].end = lossy[lossy.len() - 1].end;
        lossy.truncate(MAX_LOSSY_RANGES);
    }
    let mut slots =
        Vec::from_iter(lossy.iter().map(|range| format!("{}..{}", range.start.0, range.end.0)));
    if !slots.is_empty() {
        slots.insert(0, LOSSY_SLOTS.to_owned());
    }
    slots.join(" ")
}

/// A switch's warning, if it has the activation's breaks.
pub(super) fn with_breaks(switch: &Switch) -> Option<&str> {
    switch.warning.as_deref().filter(|warning| warning.contains(BREAKS))
}

/// The part of a switch's warning that is for people.
pub fn shown(warning: &str) -> &str {
    warning.rsplit_once(LOSSY_SLOTS).map_or(warning, |(shown, _)| shown)
}

/// The break by which a shard loses values, according to a switch's warning.
pub(super) fn loss_in(warning: &str, shard: &str, slots: &[SlotRange]) -> Option<String> {
    let (shown, lossy) = warning.rsplit_once(LOSSY_SLOTS)?;
    let range = |text: &str| {
        let (start, end) = text.split_once("..")?;
        Some(SlotRange { start: Slot(start.parse().ok()?), end: Slot(end.parse().ok()?) })
    };
    let is_own = |line: &String| {
        line.starts_with(LOSS)
            && [':', ','].iter().any(|end| line.contains(&format!(" in {shard}{end}")))
    };
    overlap(&Vec::from_iter(lossy.split(' ').filter_map(range)), slots)
        .then(|| breaks_in(shown).into_iter().find(is_own).unwrap_or_else(|| LOSS.to_owned()))
}

/// The breaks that an activation's message warns of.
pub fn breaks_in(message: &str) -> Vec<String> {
    let list = message.split_once(BREAKS).map(|(_, list)| list.split(SEPARATOR).map(str::to_owned));
    list.into_iter().flatten().collect()
}

/// The shards that an activation's undo did not restore, according to its message.
pub fn partly_undone_in(message: &str) -> Vec<String> {
    let shard = |remark: &str| {
        let (name, rest) = remark.split_at(remark.find(' ')?);
        (rest.starts_with(STAYS) || rest.starts_with(DIFFERS)).then(|| name.to_owned())
    };
    let mut shards = Vec::from_iter(message.split(SHARD).skip(1).filter_map(shard));
    shards.dedup();
    shards
}
