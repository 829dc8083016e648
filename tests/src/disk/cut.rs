//! Builds the files that a power cut leaves.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    os::unix::fs::FileExt,
    path::Path,
};

use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

use super::records::{Names, Records, is_folder};

const SECTOR_BYTES: u64 = 512;

/// The part of the unsynced changes that a cut undoes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Everything,
    /// Names stay.
    Bytes,
    /// Half of the overwritten sectors. Names and lengths stay.
    Sectors,
    /// Half of the overwritten sectors, the changes of half of the folders, and the end of each append.
    Torn,
}

impl Loss {
    pub fn random(rng: &mut StdRng) -> Self {
        *[Self::Everything, Self::Everything, Self::Bytes, Self::Sectors, Self::Torn]
            .choose(rng)
            .unwrap()
    }
}

/// Counts of the changes that a cut has undone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lost {
    pub bytes: u64,
    pub names: usize,
}

pub(super) struct Cut<'a> {
    records: &'a Records,
    loss: Loss,
    rng: &'a mut StdRng,
    /// The folders as the programs left them.
    present: BTreeMap<String, Names>,
    /// A file with several names is reverted once.
    reverted: BTreeSet<String>,
    lost: Lost,
}

impl<'a> Cut<'a> {
    pub fn new(records: &'a Records, loss: Loss, rng: &'a mut StdRng) -> Self {
        let (present, reverted) = (BTreeMap::new(), BTreeSet::new());
        Cut { records, loss, rng, present, reverted, lost: Lost::default() }
    }

    /// Links the surviving files of `from` into the new folder `to`. A node would notice copies.
    pub fn rebuild(mut self, from: &Path, to: &Path) -> Lost {
        let root = self.records.survey(from, &mut self.present);
        self.place(&root, to);
        self.lost
    }

    fn place(&mut self, id: &str, path: &Path) {
        if is_folder(id) {
            fs::create_dir(path).unwrap();
            for (name, entry) in self.surviving_names(id) {
                self.place(&entry, &path.join(name));
            }
        } else {
            fs::hard_link(self.records.file(id), path).unwrap();
            if self.reverted.insert(id.to_owned()) {
                self.revert(id);
            }
        }
    }

    fn surviving_names(&mut self, id: &str) -> Names {
        let present = self.present.get(id).cloned().unwrap_or_default();
        let are_lost = match self.loss {
            Loss::Everything => true,
            Loss::Bytes | Loss::Sectors => false,
            Loss::Torn => self.rng.random(),
        };
        if !are_lost {
            return present;
        }
        let synced = self.records.names(id);
        let all: BTreeSet<&String> = present.keys().chain(synced.keys()).collect();
        self.lost.names +=
            all.into_iter().filter(|name| present.get(*name) != synced.get(*name)).count();
        synced
    }

    fn revert(&mut self, id: &str) {
        let file = File::options().write(true).open(self.records.file(id)).unwrap();
        let (present, synced) = (file.metadata().unwrap().len(), self.records.bytes(id));
        let (length, lost_share) = match self.loss {
            Loss::Everything | Loss::Bytes => (synced.length, 1.0),
            Loss::Sectors => (present, 0.5),
            Loss::Torn => (self.rng.random_range(synced.length.min(present)..=present), 0.5),
        };
        let mut is_lost = BTreeMap::new();
        for (mut offset, mut old) in synced.overwritten.into_iter().rev() {
            while !old.is_empty() {
                let room = (SECTOR_BYTES - offset % SECTOR_BYTES) as usize;
                let part = old.split_to(room.min(old.len()));
                let sector = is_lost.entry(offset / SECTOR_BYTES);
                if *sector.or_insert_with(|| self.rng.random_bool(lost_share)) {
                    file.write_all_at(&part, offset).unwrap();
                    self.lost.bytes += part.len() as u64;
                }
                offset += part.len() as u64;
            }
        }
        file.set_len(length).unwrap();
        self.lost.bytes += present.saturating_sub(length);
    }
}
