//! Counts the keys or objects that differ between two moments, as `history changes` lists them.
//!
//! Only slots with different digests are read, some at a time. A key or object is in one slot, so the counts of those
//! slots are final. Nothing goes to the disk: names that do not fit the memory are left to another pass over the slots.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use bytes::Bytes;
use raft_kv_backup::stored::{Change, Layout, Note, States, Unreadable};
use raft_kv_proto::{
    rows::{rows_of, split_mail_mark},
    v1::{ReadShardResponse, ShardContent},
};
use raft_kv_service::{OpenMoment, ServiceError};

const MOST_LISTED: usize = 20;
/// Slots are read together until they have this many rows.
const ROWS_AT_ONCE: u64 = 50_000;
const MOST_HELD_BYTES: usize = 32 << 20;
/// The memory of a name besides its bytes.
const NAME_OVERHEAD: usize = 160;

/// A key, and its object's added type if it has one.
type Name = (Vec<u8>, String);

/// The changes that were found so far.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) layout: Option<Layout>,
    /// In the order of [`Change`].
    pub(super) counts: [u64; 3],
    /// Those with the lowest names.
    pub(super) first: BTreeMap<Name, Change>,
}

/// Why a comparison has ended early.
#[derive(Debug, thiserror::Error)]
pub(super) enum Stop {
    #[error(transparent)]
    Failed(#[from] ServiceError),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

/// The states of the names from `floor` on, and below `ceiling`.
#[derive(Default)]
struct Pass {
    floor: Name,
    /// It falls whenever the names take more than `most_bytes`.
    ceiling: Option<Name>,
    states: BTreeMap<Name, States>,
    bytes: usize,
    most_bytes: usize,
}

impl Pass {
    fn add(&mut self, name: Name, note: Note) {
        if name < self.floor || self.ceiling.as_ref().is_some_and(|ceiling| name >= *ceiling) {
            return;
        }
        let size = |name: &Name| NAME_OVERHEAD + name.0.len() + name.1.len();
        if !self.states.contains_key(&name) {
            self.bytes += size(&name);
        }
        self.states.entry(name).or_default().add(note);
        while self.bytes > self.most_bytes
            && self.states.len() > 1
            && let Some((last, _)) = self.states.pop_last()
        {
            self.bytes -= size(&last);
            self.ceiling = Some(last);
        }
    }
}

impl Tally {
    /// Compares the earlier moment with the later one. If it is cancelled, the counts are lower bounds.
    pub(super) async fn compare(&mut self, moments: &mut [OpenMoment; 2]) -> Result<(), Stop> {
        let layout = layout_of(moments).await?;
        self.layout = Some(layout);
        for slots in differing(moments).await? {
            let mut next = Some(Name::default());
            while let Some(floor) = next {
                let mut pass = Pass { floor, most_bytes: MOST_HELD_BYTES, ..Pass::default() };
                read_into(&mut pass, moments, &slots, layout).await?;
                next = self.count(pass);
            }
        }
        Ok(())
    }

    /// Returns the floor of the next pass, if one is needed.
    fn count(&mut self, pass: Pass) -> Option<Name> {
        for (name, states) in pass.states {
            let Some(change) = states.change() else { continue };
            self.counts[change as usize] += 1;
            self.first.insert(name, change);
            if self.first.len() > MOST_LISTED {
                self.first.pop_last();
            }
        }
        pass.ceiling
    }
}

async fn layout_of(moments: &[OpenMoment; 2]) -> Result<Layout, Stop> {
    let mut plugins = Vec::new();
    for moment in moments {
        for plugin in &moment.info().plugins {
            let module = match Layout::of_name(&plugin.name) {
                Some(_) => Bytes::new(),
                None => moment.module(&plugin.sha256).await?,
            };
            plugins.push((plugin.name.clone(), module));
        }
    }
    Ok(Layout::of_all(&plugins)?.0)
}

/// The slots whose digests differ, in the groups that are read together.
async fn differing(moments: &mut [OpenMoment; 2]) -> Result<Vec<BTreeSet<u32>>, Stop> {
    let slots = moments[0].info().slots;
    let mut digests = BTreeMap::<u32, [(u64, u64); 2]>::new();
    for (side, moment) in moments.iter_mut().enumerate() {
        let take = |response: ReadShardResponse| -> Result<(), Stop> {
            if let Some(digest) = &response.digest {
                let (slot, _) = split_mail_mark(response.slot);
                digests.entry(slot).or_default()[side] = (digest.rows, digest.hash);
            }
            Ok(())
        };
        moment.read(BTreeSet::from_iter(0..slots), ShardContent::Digests, take).await?;
    }
    let (mut groups, mut group, mut rows) = (Vec::new(), BTreeSet::new(), 0);
    for (slot, [earlier, later]) in digests {
        if earlier != later {
            group.insert(slot);
            rows += earlier.0.max(later.0);
        }
        if rows >= ROWS_AT_ONCE {
            groups.push(mem::take(&mut group));
            rows = 0;
        }
    }
    groups.push(group);
    Ok(groups)
}

async fn read_into(
    pass: &mut Pass,
    moments: &mut [OpenMoment; 2],
    slots: &BTreeSet<u32>,
    layout: Layout,
) -> Result<(), Stop> {
    let later_ms = moments[1].info().unix_ms;
    for (side, moment) in moments.iter_mut().enumerate() {
        let unix_ms = moment.info().unix_ms;
        let take = |block: ReadShardResponse| -> Result<(), Stop> {
            let (_, is_mail) = split_mail_mark(block.slot);
            if is_mail {
                return Ok(());
            }
            let malformed = || ServiceError::Internal("a block of rows is malformed".to_owned());
            for (key, value) in rows_of(&block.rows).ok_or_else(malformed)? {
                if let Some(part) = layout.part_of(key, value, unix_ms)? {
                    let note = part.note(key, side as u8, later_ms);
                    pass.add((part.key, part.added_type), note);
                }
            }
            Ok(())
        };
        moment.read(slots.clone(), ShardContent::Rows, take).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_counted_once_however_few_names_fit_a_pass() {
        // By its remainder, a key is the same, created, changed or deleted.
        let hash = |key: u8, side: u8| match (key % 4, side) {
            (1, 0) | (3, 1) => None,
            (2, 1) => Some(2_u8),
            _ => Some(1),
        };
        for most_bytes in [0, 7 * NAME_OVERHEAD, MOST_HELD_BYTES] {
            let (mut tally, mut next) = (Tally::default(), Some(Name::default()));
            while let Some(floor) = next {
                let mut pass = Pass { floor, most_bytes, ..Pass::default() };
                for side in 0..2 {
                    for key in (0..=u8::MAX).map(|number| number.wrapping_mul(37 + 2 * side)) {
                        let Some(hash) = hash(key, side) else { continue };
                        let note = [side, 1, 0, hash, 0, 0, 0, 0, 0, 0, 0];
                        pass.add((vec![key], String::new()), note);
                        assert!(pass.bytes <= most_bytes.max(NAME_OVERHEAD + 1));
                    }
                }
                next = tally.count(pass);
            }
            assert_eq!(tally.counts, [64; 3]);
            let lowest = (0_u8..).filter(|key| !key.is_multiple_of(4)).take(MOST_LISTED);
            assert!(tally.first.keys().map(|name| name.0[0]).eq(lowest));
        }
    }
}
