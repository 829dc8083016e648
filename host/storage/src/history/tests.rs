//! Rebuilt states against a model, damaged journals, retention and purges.

use std::{collections::BTreeMap, fs, ops::ControlFlow, time::Duration};

use raft_kv_topology::{KeyspaceId, Slot};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;

use super::*;
use crate::{Storage, WriteSet, data_key};

const WANTED: SlotRange = SlotRange { start: Slot(2), end: Slot(6) };
const MIB: u64 = 1 << 20;
/// A disk whose allowance is 10 MiB.
const TERMS: HistoryTerms = HistoryTerms {
    time: Duration::from_secs(3600),
    unix_ms: 1000,
    purges: 0,
    disk_bytes: 100 * MIB,
    free_bytes: 90 * MIB,
    reserve_bytes: 16 * MIB,
};

type Rows = BTreeMap<(u32, Vec<u8>), Vec<u8>>;

fn open(folder: &TempDir) -> Storage {
    Storage::open(folder.path(), StorageOptions::default()).unwrap()
}

fn with_point() -> (TempDir, Storage) {
    let folder = TempDir::new().unwrap();
    let storage = open(&folder);
    storage.take_point(TERMS.unix_ms).unwrap();
    (folder, storage)
}

fn rows_in(storage: &Storage) -> Rows {
    let mut rows = Rows::new();
    for slot in WANTED.slots() {
        let note = |key: &[u8], value: &[u8]| {
            rows.insert((slot.0, key.to_vec()), value.to_vec());
            Ok::<(), StorageError>(())
        };
        storage.plugin_rows(slot, note).unwrap();
    }
    rows
}

fn rebuilt(storage: &Storage, place: &JournalPlace) -> Result<Rows, StorageError> {
    storage.history().settle();
    let scratch = storage.rebuild(place.point..place.offset, WANTED, &Arc::default())?;
    Ok(rows_in(&scratch))
}

/// Makes one write of any kind, inside and outside the wanted slots.
fn write_any(storage: &Storage, rng: &mut StdRng) {
    let mut writes = WriteSet::new();
    for _ in 0..rng.random_range(1..5_u32) {
        let (slot, key) = (Slot(rng.random_range(0..8)), [rng.random_range(0..6_u8)]);
        let (byte, small) = (rng.random::<u8>(), rng.random_range(0..300_usize));
        match rng.random_range(0..40_u32) {
            0 => writes.delete_rows(slot),
            1 => storage.wipe(&[SlotRange { start: slot, end: Slot(slot.0 + 3) }]).unwrap(),
            2 => writes.put_row(slot, &key, &vec![byte; 40_000]),
            3..10 => writes.delete(&data_key(slot, &key)),
            _ => writes.put_row(slot, &key, &vec![byte; small]),
        }
    }
    storage.write(writes).unwrap();
}

/// Puts values that do not compress, one MiB for each number.
fn put_large(storage: &Storage, numbers: std::ops::Range<u8>) {
    for number in numbers {
        let (mut writes, mut value) = (WriteSet::new(), vec![0; MIB as usize]);
        rand::fill(&mut value[..]);
        writes.put_row(WANTED.start, &[number], &value);
        storage.write(writes).unwrap();
    }
    storage.history().settle();
}

#[test]
fn each_place_is_rebuilt_as_it_was_across_points_compactions_and_restarts() {
    for seed in 0..3 {
        let ((folder, mut storage), mut rng) = (with_point(), StdRng::seed_from_u64(seed));
        let mut noted = Vec::new();
        for round in 0..12 {
            std::thread::scope(|scope| {
                // Writes go on while a point is taken, and so do marks.
                if round % 3 == 1 {
                    scope.spawn(|| storage.take_point(TERMS.unix_ms).unwrap());
                }
                (0..rng.random_range(1..60_u32)).for_each(|_| write_any(&storage, &mut rng));
                noted.push((storage.history().place().unwrap(), rows_in(&storage)));
            });
            if round % 4 == 2 {
                storage.db.compact_range(None::<&[u8]>, None::<&[u8]>);
            }
            if round == 6 {
                storage.history().settle();
                drop(storage);
                storage = open(&folder);
                write_any(&storage, &mut rng);
                assert_eq!(storage.history().place().unwrap_err(), HistoryLack::Point);
                storage.take_point(TERMS.unix_ms).unwrap();
            }
        }
        for (number, (place, rows)) in noted.iter().enumerate() {
            assert!(rebuilt(&storage, place).unwrap() == *rows, "seed {seed}, mark {number}");
        }
    }
}

#[test]
fn a_journal_that_is_cut_or_damaged_gives_the_right_state_or_a_named_gap() {
    let ((_folder, storage), mut rng) = (with_point(), StdRng::seed_from_u64(7));
    let mut noted = Vec::new();
    for _ in 0..2 {
        (0..10).for_each(|_| write_any(&storage, &mut rng));
        noted.push((storage.history().place().unwrap(), rows_in(&storage)));
    }
    storage.history().settle();
    let file = storage.history().points().unwrap().all()[0].journal();
    let whole = fs::read(&file).unwrap();
    // The header of the first write, the last byte, and any others.
    let drawn = Vec::from_iter((0..12).map(|_| rng.random_range(0..whole.len())));
    for at in [13, 21, 24, 25, whole.len() - 1].into_iter().chain(drawn) {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << rng.random_range(0..8_u32);
        for damaged in [&flipped[..], &whole[..at]] {
            fs::write(&file, damaged).unwrap();
            for (place, rows) in &noted {
                let is_harmed = (at as u64) < place.offset - place.point;
                match rebuilt(&storage, place) {
                    Ok(found) => assert!(!is_harmed && found == *rows, "byte {at}"),
                    Err(error) => assert!(is_harmed && error.to_string().contains("has a gap")),
                }
            }
        }
    }
}

#[test]
fn a_full_buffer_makes_a_gap_and_fails_no_write() {
    let folder = TempDir::new().unwrap();
    let options = StorageOptions { memtable_bytes: 2 << 20, ..StorageOptions::default() };
    let storage = Storage::open(folder.path(), options).unwrap();
    // Nothing drains the buffer.
    storage.history.status.lock().has_thread = true;
    storage.take_point(TERMS.unix_ms).unwrap();
    let before = storage.history().place().unwrap();
    for number in 0..12 {
        let mut writes = WriteSet::new();
        writes.put_row(WANTED.start, &[number], &vec![number; MIB as usize]);
        storage.write(writes).unwrap();
    }
    assert!(matches!(storage.history().place(), Err(HistoryLack::Failure(_))));
    storage.take_point(TERMS.unix_ms).unwrap();
    let after = storage.history().place().unwrap();
    assert!(!storage.history().is_unbroken_since(&before));
    assert_eq!(rebuilt(&storage, &before).unwrap().len(), 0);
    assert_eq!(rebuilt(&storage, &after).unwrap().len(), 12);
    assert!(storage.rebuild(before.point..after.offset, WANTED, &Arc::default()).is_err());
}

#[test]
fn marks_are_read_by_name_and_id_in_pages_and_go_with_their_point() {
    let (_folder, storage) = with_point();
    let history = storage.history();
    for (name, id, content) in [("a", 1, "1"), ("a", 1, "2"), ("ab", 2, "x"), ("a", 3, "3")] {
        let (keyspace, content) = (KeyspaceId(id), content.as_bytes());
        let mark = NewMark { keyspace, name, content, is_durable: false };
        history.add_mark(&history.place().unwrap(), &mark).unwrap();
        if content == b"1" {
            storage.take_point(TERMS.unix_ms + 500).unwrap();
        }
    }
    history.settle();
    let read = |only: Option<u64>| {
        let (mut found, mut next) = (Vec::new(), Some(MarkCursor::default()));
        while let Some(from) = next {
            let mut one = |mark: &[u8]| {
                found.extend_from_slice(mark);
                ControlFlow::Break(())
            };
            next = history.read_marks(("a", only.map(KeyspaceId)), from, &mut one).unwrap();
        }
        String::from_utf8(found).unwrap()
    };
    assert_eq!([None, Some(1), Some(2)].map(read), ["123", "12", ""]);
    let later = HistoryTerms { unix_ms: TERMS.unix_ms + 3_600_000, ..TERMS };
    assert!(storage.trim_history(&later).unwrap(), "the newest point is old too");
    assert_eq!(read(None), "23");
}

#[test]
fn history_keeps_to_its_allowance_and_yields_to_a_filling_disk() {
    let (_folder, storage) = with_point();
    let bytes = || storage.history().spare().bytes();
    for round in 0..5 {
        put_large(&storage, 3 * round..3 * round + 3);
        storage.take_point(TERMS.unix_ms).unwrap();
        storage.trim_history(&TERMS).unwrap();
        assert!((3 * MIB..=10 * MIB).contains(&bytes()), "{} in round {round}", bytes());
    }
    let (held, terms) = (bytes(), HistoryTerms { free_bytes: 31 * MIB, ..TERMS });
    storage.trim_history(&terms).unwrap();
    assert!(bytes() <= held - MIB && storage.history().place().is_ok());
    assert!(!storage.trim_history(&HistoryTerms { free_bytes: 16 * MIB, ..TERMS }).unwrap());
    assert_eq!((bytes(), storage.history().place().unwrap_err()), (0, HistoryLack::Room));
}

#[test]
fn the_compaction_after_a_mass_delete_leaves_the_history_that_undoes_it() {
    let folder = TempDir::new().unwrap();
    let options = StorageOptions { blob_bytes: Some(1 << 30), ..StorageOptions::default() };
    let storage = Storage::open(folder.path(), options).unwrap();
    put_large(&storage, 0..15);
    storage.take_point(TERMS.unix_ms).unwrap();
    let (place, rows) = (storage.history().place().unwrap(), rows_in(&storage));
    storage.trim_history(&TERMS).unwrap();
    assert!(storage.history().spare().bytes() < MIB, "the database still has those files");
    let mut writes = WriteSet::new();
    (0..6_u8).for_each(|number| writes.delete(&data_key(WANTED.start, &[number])));
    storage.write(writes).unwrap();
    storage.sweep();
    storage.delete_replaced_files().unwrap();
    let began = Instant::now();
    while storage.history().spare().bytes() < 15 * MIB {
        assert!(began.elapsed() < Duration::from_secs(30), "the old files are not counted");
        storage.trim_history(&TERMS).unwrap();
    }
    assert!(rebuilt(&storage, &place).unwrap() == rows);
}

#[test]
fn the_point_after_a_purge_links_no_deleted_value() {
    let (folder, storage) = with_point();
    let secrets = [100, 20_000].map(|bytes| {
        let mut value = vec![0_u8; bytes];
        rand::fill(&mut value[..]);
        value
    });
    let (mut puts, mut deletes) = (WriteSet::new(), WriteSet::new());
    for (number, secret) in (100_u8..).zip(&secrets) {
        puts.put_row(WANTED.start, &[number], secret);
        deletes.delete(&data_key(WANTED.start, &[number]));
    }
    storage.write(puts).unwrap();
    // It shares a blob file with the large secret.
    put_large(&storage, 0..1);
    storage.take_point(TERMS.unix_ms).unwrap();
    storage.write(deletes).unwrap();

    let (history, terms) = (storage.history(), HistoryTerms { purges: 1, ..TERMS });
    assert!(!storage.trim_history(&terms).unwrap());
    assert_eq!((history.place().unwrap_err(), history.scrub_due()), (HistoryLack::Purge, None));
    history.note_caught_up(1);
    let (began, mut scrub) = (Instant::now(), Scrub::default());
    while history.scrub_due().is_some() {
        assert!(began.elapsed() < Duration::from_secs(60), "{:?}", history.purge_progress());
        storage.scrub(&mut scrub, &|_| Some(1 << 30));
    }
    assert!(storage.trim_history(&terms).unwrap());
    storage.take_point(TERMS.unix_ms).unwrap();
    let points = history.points().unwrap();
    let [point] = points.all() else { panic!("the old points are kept") };
    for entry in fs::read_dir(point.database()).unwrap() {
        let path = entry.unwrap().path();
        let is_secret = |part: &[u8]| secrets.iter().any(|secret| *part == secret[40..72]);
        assert!(!fs::read(&path).unwrap().windows(32).any(is_secret), "{}", path.display());
    }
    drop(points);
    assert_eq!(rebuilt(&storage, &history.place().unwrap()).unwrap().len(), 1);
    drop(storage);
    assert_eq!(open(&folder).history().purge_progress().0, 1);
}

#[test]
fn history_that_cannot_be_removed_neither_grows_nor_counts_as_free() {
    let (_folder, storage) = with_point();
    put_large(&storage, 0..1);
    storage.take_point(TERMS.unix_ms).unwrap();
    storage.trim_history(&TERMS).unwrap();
    let history = storage.history();
    assert!(history.spare().bytes() >= MIB);
    let marks = history.points().unwrap().all()[0].folder.join(points::MARKS);
    fs::remove_dir(&marks).unwrap();
    fs::write(&marks, "no folder").unwrap();
    storage.trim_history(&HistoryTerms { time: Duration::ZERO, ..TERMS }).unwrap_err();
    assert_eq!(history.spare().bytes(), 0);
    assert!(matches!(history.place(), Err(HistoryLack::Failure(_))));
}
