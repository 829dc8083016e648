//! Sorts changes with bounded memory, and lays them over sorted rows. Everything here blocks.
//!
//! Changes gather in memory, and go to a file as a *run* when that is full. Runs are numbered from 1, and the rows
//! below them count as run 0. A run is a file of rows whose values begin with a byte that tells a put from a delete.

use std::{cmp::Reverse, collections::BTreeMap, iter, mem};

use raft_kv_proto::{
    rows::{MAIL_MARK, rows_of, split_mail_mark},
    v1::RowChange,
};

use crate::{
    error::{Error, Result},
    files::RowReader,
    folder::Folder,
    manifest::FileSum,
    writer::PartWriter,
};

pub(super) const MEMORY_BYTES: usize = 128 << 20;
/// The memory of a change besides its key and value.
const CHANGE_BYTES: usize = 128;
/// This many runs of one level are merged into one of the next, which bounds the open files.
const MERGED_AT_ONCE: usize = 8;
const DELETE: u8 = 0;
const PUT: u8 = 1;

/// The place of a row, in the order of a backup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub slot: u32,
    pub is_mail: bool,
    pub bytes: Vec<u8>,
}

impl Key {
    /// The slot of its block.
    pub(super) fn marked_slot(&self) -> u32 {
        if self.is_mail { self.slot | MAIL_MARK } else { self.slot }
    }
}

pub(super) type Row = (Key, Vec<u8>);
/// Rows in order.
pub(super) type Rows<'a> = Box<dyn Iterator<Item = Result<Row>> + 'a>;
pub(super) type Sink<'a> = &'a mut dyn FnMut(&Key, &[u8]) -> Result<()>;

struct Run {
    number: u32,
    level: u32,
    file: FileSum,
}

pub(super) struct Sorter<'a> {
    folder: &'a Folder,
    /// Of the names of its runs.
    extension: &'static str,
    most_bytes: usize,
    /// The next run, the bytes that were added to it, and its number.
    memory: BTreeMap<Key, Vec<u8>>,
    bytes: usize,
    number: u32,
    /// The oldest first.
    runs: Vec<Run>,
    files: u32,
    /// The run in which a slot's plugin rows or mail rows were last cleared. Those in earlier runs do not count.
    cleared: BTreeMap<(u32, bool), u32>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(folder: &'a Folder, extension: &'static str, most_bytes: usize) -> Self {
        let (memory, runs, cleared) = Default::default();
        Sorter {
            folder,
            extension,
            most_bytes,
            memory,
            bytes: 0,
            number: 1,
            runs,
            files: 0,
            cleared,
        }
    }

    pub(super) fn push(&mut self, change: &RowChange) -> Result<()> {
        let (slot, is_mail) = (change.slot, change.is_mail);
        let Some(key) = &change.key else {
            let first = |slot, is_mail| Key { slot, is_mail, bytes: Vec::new() };
            let end = first(slot.saturating_add(u32::from(is_mail)), !is_mail);
            self.memory.extract_if(first(slot, is_mail)..end, |_, _| true).for_each(drop);
            self.cleared.insert((slot, is_mail), self.number);
            return Ok(());
        };
        let value = match &change.value {
            Some(value) => [&[PUT][..], &value[..]].concat(),
            None => vec![DELETE],
        };
        self.bytes += CHANGE_BYTES + key.len() + value.len();
        if let Some(old) = self.memory.insert(Key { slot, is_mail, bytes: key.to_vec() }, value) {
            self.bytes -= CHANGE_BYTES + key.len() + old.len();
        }
        if self.bytes >= self.most_bytes { self.spill() } else { Ok(()) }
    }

    /// Offers the rows that the changes make of these, in order, and removes the runs.
    pub(super) fn finish(mut self, rows: Rows<'a>, each: Sink<'_>) -> Result<()> {
        let as_put = |(key, value): Row| (key, [&[PUT][..], &value[..]].concat());
        let below: Rows<'a> = Box::new(rows.map(move |row| row.map(as_put)));
        let above: Rows<'a> = Box::new(mem::take(&mut self.memory).into_iter().map(Ok));
        let mut sources = vec![(0, below)];
        sources.extend(self.sources(&self.runs));
        sources.push((self.number, above));
        self.merge(sources, &mut |key, value| match value.split_first() {
            Some((&PUT, value)) => each(key, value),
            _ => Ok(()),
        })?;
        self.remove(&self.runs)
    }

    fn spill(&mut self) -> Result<()> {
        let rows: Rows<'a> = Box::new(mem::take(&mut self.memory).into_iter().map(Ok));
        self.add_run(vec![(self.number, rows)], 0)?;
        while let Some(first) = self.runs.len().checked_sub(MERGED_AT_ONCE)
            && self.runs[first..].iter().all(|run| run.level == self.runs[first].level)
        {
            let merged = self.runs.split_off(first);
            let sources = self.sources(&merged);
            self.add_run(sources, merged[0].level + 1)?;
            self.remove(&merged)?;
        }
        (self.bytes, self.number) = (0, self.number + 1);
        Ok(())
    }

    /// Writes the newest run. It has no row that was cleared so far, so it takes the newest number.
    fn add_run(&mut self, sources: Vec<(u32, Rows<'a>)>, level: u32) -> Result<()> {
        self.files += 1;
        let name = format!("sorted-{:05}.{}", self.files, self.extension);
        let mut writer = PartWriter::create(self.folder, &name)?;
        self.merge(sources, &mut |key, value| writer.push(key.marked_slot(), &key.bytes, value))?;
        self.runs.push(Run { number: self.number, level, file: writer.finish()?.0 });
        Ok(())
    }

    fn sources(&self, runs: &[Run]) -> Vec<(u32, Rows<'a>)> {
        runs.iter().map(|run| (run.number, rows_in(self.folder, &run.file))).collect()
    }

    fn remove(&self, runs: &[Run]) -> Result<()> {
        runs.iter().try_for_each(|run| self.folder.discard(&run.file.name))
    }

    /// Offers the newest value of each key in some runs, which come with their numbers, the oldest first.
    fn merge(&self, mut sources: Vec<(u32, Rows<'a>)>, each: Sink<'_>) -> Result<()> {
        let mut heads = BTreeMap::<(Key, Reverse<usize>), Vec<u8>>::new();
        let mut last = None::<Key>;
        for (place, (_, rows)) in sources.iter_mut().enumerate() {
            heads.extend(
                rows.next().transpose()?.map(|(key, value)| ((key, Reverse(place)), value)),
            );
        }
        while let Some(((key, Reverse(place)), value)) = heads.pop_first() {
            let (number, rows) = &mut sources[place];
            heads.extend(
                rows.next().transpose()?.map(|(key, value)| ((key, Reverse(place)), value)),
            );
            let is_cleared =
                self.cleared.get(&(key.slot, key.is_mail)).is_some_and(|at| *at > *number);
            if !is_cleared && last.as_ref() != Some(&key) {
                each(&key, &value)?;
            }
            last = Some(key);
        }
        Ok(())
    }
}

/// The rows of a file, which is opened for the first. Its checksum is checked after the last.
pub(super) fn rows_in<'a>(folder: &'a Folder, file: &FileSum) -> Rows<'a> {
    let (file, mut reader, mut ready) = (file.clone(), None, Vec::<Row>::new());
    let mut next = move || -> Result<Option<Row>> {
        while ready.is_empty() {
            let mut open = reader.take().map_or_else(|| RowReader::open(folder, &file), Ok)?;
            let Some((marked, block)) = open.next_block()? else { return Ok(None) };
            reader = Some(open);
            let malformed = || Error::damaged(&folder.path_of(&file.name), "has a malformed block");
            let (slot, is_mail) = split_mail_mark(marked);
            for (key, value) in rows_of(&block).ok_or_else(malformed)?.into_iter().rev() {
                ready.push((Key { slot, is_mail, bytes: key.to_vec() }, value.to_vec()));
            }
        }
        Ok(ready.pop())
    };
    Box::new(iter::from_fn(move || next().transpose()).fuse())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use raft_kv_proto::message;
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    use super::*;

    #[test]
    fn sorted_changes_have_the_effect_of_applying_them_in_order() {
        for (seed, most_bytes) in [(1, 1500), (2, 6000), (3, MEMORY_BYTES)] {
            let name = format!("raft-kv-sorting-{:x}", rand::random::<u64>());
            let folder = Folder::local(&std::env::temp_dir().join(name)).make().unwrap();
            let (mut rng, mut sorter) =
                (StdRng::seed_from_u64(seed), Sorter::new(&folder, "rows", most_bytes));
            let old = |slot| (Key { slot, is_mail: slot == 1, bytes: vec![7] }, b"old".to_vec());
            let mut wanted = BTreeMap::from_iter((0..5).map(old));
            let below = wanted.clone();
            for number in 0..1000_u32 {
                let (slot, is_mail): (u32, bool) = (rng.random_range(0..4), rng.random());
                let key = Key { slot, is_mail, bytes: vec![rng.random_range(0..40)] };
                let mut change = message!(RowChange { slot, is_mail });
                change.key = Some(Bytes::from(key.bytes.clone()));
                match rng.random_range(0..100) {
                    0 => {
                        change.key = None;
                        wanted.retain(|key, _| (key.slot, key.is_mail) != (slot, is_mail));
                    }
                    1..30 => drop(wanted.remove(&key)),
                    _ => {
                        let value = number.to_le_bytes()[..number as usize % 5].to_vec();
                        change.value = Some(Bytes::from(value.clone()));
                        wanted.insert(key, value);
                    }
                }
                sorter.push(&change).unwrap();
            }
            assert_eq!(sorter.files > 8, most_bytes < MEMORY_BYTES);
            let mut found = Vec::new();
            let mut each = |key: &Key, value: &[u8]| {
                found.push((key.clone(), value.to_vec()));
                Ok(())
            };
            sorter.finish(Box::new(below.into_iter().map(Ok)), &mut each).unwrap();
            assert_eq!(found, Vec::from_iter(wanted), "seed {seed}");
            assert!(folder.entries().unwrap().files.is_empty());
            folder.remove().unwrap();
        }
    }
}
