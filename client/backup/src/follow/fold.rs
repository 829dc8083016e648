//! Folds a chain's links over its backup, into an ordinary backup of a later moment. Everything here blocks.
//!
//! That backup has the shards, plugins and settings of its moment. It has the moment's outcomes for retries, and earlier
//! ones of the chain, which a restore skips or forgets as expired or acknowledged.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    iter::{self, Peekable},
};

use raft_kv_proto::v1::{PluginInfo, ShardPosition};

use super::{
    chain::{Chain, Link},
    records::{RecordReader, State},
    sorting::{Key, MEMORY_BYTES, Row, Rows, Sorter, rows_in},
};
use crate::{
    create::{empty_manifest, part_of},
    cut::Consistency,
    error::{Error, Result},
    files,
    folder::Folder,
    manifest::{Digests, FileSum, KeyspaceSettings, Manifest, Module, Part},
    options::{Options, Stage},
    scope::unless_default,
    walk::slots_of,
    writer::PartWriter,
};

/// The extensions of a shard's two files.
const ROWS: &str = "rows";
const OUTCOMES: &str = "outcomes";
/// The outcomes' share of the memory for sorting.
const OUTCOME_BYTES: usize = MEMORY_BYTES / 8;

/// Writes the state after this many links into a new or empty folder.
pub(super) fn fold(
    chain: &Chain,
    links: usize,
    folder: &Folder,
    options: &Options,
) -> Result<Manifest> {
    let (base, backup) = Manifest::load(&chain.folder)?;
    if backup.id != chain.head.backup {
        return Err(Error::damaged(base.path(), "has another backup than its changes continue"));
    }
    let (links, folder) = (&chain.links[..links], folder.make()?);
    let Some(last) = links.last() else {
        backup.files().try_for_each(|file| folder.link_or_copy(&base, file))?;
        return backup.write(&folder);
    };
    let (State { mark, needs_users, needs_credentials }, _) = RecordReader::open(chain, last)?;
    let plugins = mark.shards.iter().filter_map(|shard| shard.plugin.clone());
    let wanted = BTreeMap::from_iter(plugins.map(|plugin| (plugin.sha256.clone(), plugin)));
    let mut modules = Modules { folder: &folder, wanted, written: Vec::new() };
    for module in &backup.plugins {
        modules.offer(&module.sha256, || files::read_whole(&base, &module.file))?;
    }
    let [rows, outcomes] = sort(chain, links, &mut modules, options)?;
    let feature_level = mark.shards.iter().map(|shard| shard.feature_level).max().unwrap_or(0);
    let mut kept = Parts::new(&folder, OUTCOMES, mark.shards.clone());
    let earlier = rows_of_backup(&base, &backup, |part| part.outcomes.as_ref());
    outcomes.finish(earlier, &mut |key, value| kept.push(key, value))?;
    kept.close_below(u32::MAX)?;
    let (mut parts, mut bytes) = (Parts::new(&folder, ROWS, mark.shards), 0_u64);
    rows.finish(rows_of_backup(&base, &backup, |part| Some(&part.file)), &mut |key, value| {
        parts.push(key, value)?;
        // About once for each MiB.
        let before = bytes;
        bytes += value.len() as u64;
        if bytes >> 20 != before >> 20 {
            options.report(Stage::Folding, bytes, (0, 0));
        }
        Ok(())
    })?;
    let (max_rate, max_bytes) = (mark.max_rate, mark.max_bytes);
    let manifest = Manifest {
        feature_level,
        created_unix_ms: mark.unix_ms,
        plugins: modules.written,
        parts: parts.finish(kept)?,
        keyspace: KeyspaceSettings { name: backup.keyspace.name.clone(), max_rate, max_bytes },
        events: unless_default(mark.events),
        consistency: Some(Consistency { one_moment: true, ..Consistency::default() }),
        needs_users,
        needs_credentials,
        origin: backup.origin,
        ..empty_manifest(backup.cluster_id.clone(), mark.slots)
    };
    manifest.write(&folder)
}

/// Reads the modules of some links, the changes of their rows, and those of their outcomes.
fn sort<'a>(
    chain: &Chain,
    links: &[Link],
    modules: &mut Modules<'a>,
    options: &Options,
) -> Result<[Sorter<'a>; 2]> {
    let mut rows = Sorter::new(modules.folder, ROWS, MEMORY_BYTES - OUTCOME_BYTES);
    let mut outcomes = Sorter::new(modules.folder, OUTCOMES, OUTCOME_BYTES);
    let (mut bytes, total) = (0, links.iter().map(|link| link.bytes).sum());
    for link in links {
        let (_, mut reader) = RecordReader::open(chain, link)?;
        while let Some(record) = reader.read()? {
            modules.offer(&record.sha256, || Ok(record.module.to_vec()))?;
            for change in &record.changes {
                let sorter = if change.is_outcome { &mut outcomes } else { &mut rows };
                sorter.push(change)?;
            }
        }
        bytes += link.bytes;
        options.report(Stage::Folding, bytes, (bytes, total));
    }
    Ok([rows, outcomes])
}

/// The modules of the new backup.
struct Modules<'a> {
    folder: &'a Folder,
    /// Those that it still lacks, by their hashes.
    wanted: BTreeMap<String, PluginInfo>,
    written: Vec<Module>,
}

impl Modules<'_> {
    fn offer(&mut self, sha256: &str, read: impl FnOnce() -> Result<Vec<u8>>) -> Result<()> {
        let Some(PluginInfo { name, version, sha256, .. }) = self.wanted.remove(sha256) else {
            return Ok(());
        };
        let file_name = format!("{sha256}.wasm");
        // Otherwise the manifest is refused for lack of the module.
        if files::is_plain_name(&file_name) {
            let file = files::write_whole(self.folder, &file_name, &read()?)?;
            self.written.push(Module { name, version, sha256, file });
        }
        Ok(())
    }
}

/// The rows in one file of each part, in the order of their slots. A file is open from its first slot to its last.
fn rows_of_backup<'a>(
    folder: &'a Folder,
    backup: &'a Manifest,
    file_of: fn(&Part) -> Option<&FileSum>,
) -> Rows<'a> {
    let mut ends = BTreeMap::<u32, (usize, &FileSum)>::new();
    let mut open = BTreeMap::<usize, Peekable<Rows<'a>>>::new();
    for (place, part) in backup.parts.iter().enumerate() {
        let Some(file) = file_of(part) else { continue };
        ends.extend(part.slots.iter().map(|[_, end]| (*end, (place, file))));
    }
    Box::new(iter::from_fn(move || {
        loop {
            let (&end, &(place, file)) = ends.first_key_value()?;
            let part = &backup.parts[place];
            let rows = open.entry(place).or_insert_with(|| rows_in(folder, file).peekable());
            let is_beyond = |row: &Result<Row>| matches!(row, Ok((key, _)) if key.slot >= end);
            if let Some(row) = rows.next_if(|row| !is_beyond(row)) {
                return Some(row);
            }
            if part.slots.iter().all(|[_, other]| *other <= end) {
                open.remove(&place);
            }
            ends.remove(&end);
        }
    }))
}

/// One file of each of the new backup's shards. They take rows in the order of their slots.
struct Parts<'a> {
    folder: &'a Folder,
    extension: &'static str,
    /// In the order of their lowest slots.
    shards: Vec<ShardPosition>,
    /// For each slot: the slot after its shard's last, and that shard's place.
    owners: BTreeMap<u32, (u32, usize)>,
    /// By those pairs.
    open: BTreeMap<(u32, usize), PartWriter>,
    written: BTreeMap<usize, (FileSum, Digests)>,
    with_messages: BTreeSet<usize>,
}

impl<'a> Parts<'a> {
    fn new(folder: &'a Folder, extension: &'static str, mut shards: Vec<ShardPosition>) -> Self {
        shards.sort_by_key(first_slot);
        let mut owners = BTreeMap::new();
        for (place, shard) in shards.iter().enumerate() {
            let end = shard.slots.last().map_or(0, |range| range.end);
            owners.extend(slots_of(shard).map(|slot| (slot, (end, place))));
        }
        let (open, written, with_messages) = Default::default();
        Parts { folder, extension, shards, owners, open, written, with_messages }
    }

    fn push(&mut self, key: &Key, value: &[u8]) -> Result<()> {
        self.close_below(key.slot)?;
        let Some(&(end, place)) = self.owners.get(&key.slot) else {
            let problem = format!("would have a row in slot {}, which has no shard", key.slot);
            return Err(Error::damaged(self.folder.path(), problem));
        };
        if key.is_mail {
            self.with_messages.insert(place);
        }
        let writer = match self.open.entry((end, place)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(create_part(self.folder, &self.shards[place], self.extension)?)
            }
        };
        writer.push(key.marked_slot(), &key.bytes, value)
    }

    /// Finishes the files of the shards whose slots are all below this one.
    fn close_below(&mut self, slot: u32) -> Result<()> {
        while let Some(entry) = self.open.first_entry().filter(|entry| entry.key().0 <= slot) {
            let ((_, place), writer) = entry.remove_entry();
            self.written.insert(place, writer.finish()?);
        }
        Ok(())
    }

    /// The parts with these rows, and with outcomes whose files are closed.
    fn finish(mut self, mut outcomes: Self) -> Result<Vec<Part>> {
        self.close_below(u32::MAX)?;
        let mut parts = Vec::new();
        for (place, shard) in self.shards.into_iter().enumerate() {
            let written = match self.written.remove(&place) {
                Some(written) => written,
                None => create_part(self.folder, &shard, self.extension)?.finish()?,
            };
            let slots = shard.slots.iter().map(|range| [range.start, range.end]).collect();
            let plugin = shard.plugin.clone().unwrap_or_default();
            let has_messages = self.with_messages.contains(&place);
            let outcomes = outcomes.written.remove(&place).map(|(file, _)| file);
            parts.push(Part { has_messages, outcomes, ..part_of(shard, plugin, slots, written) });
        }
        Ok(parts)
    }
}

fn first_slot(shard: &ShardPosition) -> u32 {
    shard.slots.first().map_or(0, |range| range.start)
}

fn create_part(folder: &Folder, shard: &ShardPosition, extension: &str) -> Result<PartWriter> {
    PartWriter::create(folder, &format!("slots-{:05}.{extension}", first_slot(shard)))
}
