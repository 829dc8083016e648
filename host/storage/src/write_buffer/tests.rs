//! The buffer over the database against a plain map, and what reaches the database.

use std::{
    collections::BTreeMap,
    fs,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use raft_lite::{GroupId, Index, LogPosition, Term};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use super::*;
use crate::{
    ApplyState, Overlay, OwnedSnapshot, ReadView, ScanBounds, Slot, Storage, StorageOptions,
    WriteSet, data_key, keys,
};

const SLOT: Slot = Slot(1);
const GROUP: GroupId = GroupId(1);
/// The buffer then holds 64 rows, or 16 KiB.
const MEMTABLE_BYTES: usize = 256 << 10;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn open(folder: &Path) -> Arc<Storage> {
    let options = StorageOptions { memtable_bytes: MEMTABLE_BYTES, ..StorageOptions::default() };
    Arc::new(Storage::open(folder, options).unwrap())
}

fn state(index: u64) -> ApplyState {
    let applied = LogPosition { index: Index(index), term: Term(6) };
    ApplyState { applied, time_ms: 1, state_hash: 2 }
}

/// Writes a row and the apply state, as the entry with this index does.
fn apply(storage: &Storage, index: u64, key: &[u8], value: &[u8]) {
    let mut writes = WriteSet::new();
    writes.put_row(SLOT, key, value);
    writes.put_apply_state(GROUP, &state(index));
    storage.write(writes).unwrap();
}

fn snapshot(storage: &Arc<Storage>) -> ReadView {
    ReadView::Snapshot(Arc::new(OwnedSnapshot::new(Arc::clone(storage))))
}

fn scan(view: &ReadView, bounds: &ScanBounds) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    let mut take = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    view.scan(bounds, &mut take).unwrap();
    rows
}

/// A stored key, mostly in the sessions' space, where deletes are buffered too. Some keys are prefixes of
/// others, and some differ only behind their heads.
fn random_key(rng: &mut SmallRng) -> Vec<u8> {
    let mut key = data_key(SLOT, &vec![0; [0, 12, 20][rng.random_range(0..3)]]);
    key[2] += u8::from(rng.random_ratio(9, 10));
    key.extend((0..rng.random_range(0..=3)).map(|_| [0, 1, 255][rng.random_range(0..3)]));
    key
}

fn write_at_random(storage: &Storage, model: &mut Model, rng: &mut SmallRng) {
    let mut writes = WriteSet::new();
    // One batch in twenty has more rows than the buffer.
    let is_large = rng.random_ratio(1, 20);
    for _ in 0..if is_large { 100 } else { rng.random_range(0..6) } {
        let key = random_key(rng);
        // Only its size makes a large batch bypass the buffer.
        match rng.random_range(if is_large { 100 } else { 0 }..300) {
            0 => {
                writes.delete_rows(SLOT);
                model.retain(|key, _| !keys::is_data(key));
            }
            1..100 => {
                writes.delete(&key);
                model.remove(&key);
            }
            _ => {
                let value = vec![rng.random(); [0, 1, 600][rng.random_range(0..3)]];
                writes.put(&key, &value);
                model.insert(key, value);
            }
        }
    }
    storage.write(writes).unwrap();
}

fn check_at_random(view: &ReadView, model: &Model, rng: &mut SmallRng) {
    let key = random_key(rng);
    assert_eq!(
        view.get(&key, |value| value.map(<[u8]>::to_vec)).unwrap().as_ref(),
        model.get(&key)
    );
    if rng.random_ratio(1, 8) {
        let (one, other) = (random_key(rng), random_key(rng));
        let (start, end) = if one < other { (one, other) } else { (other, one) };
        let bounds = ScanBounds { start, end, reverse: rng.random() };
        let rows = model.range(bounds.start.clone()..bounds.end.clone());
        let mut rows: Vec<_> = rows.map(|(key, value)| (key.clone(), value.clone())).collect();
        if bounds.reverse {
            rows.reverse();
        }
        assert_eq!(scan(view, &bounds), rows, "{bounds:?}");
    }
}

#[test]
fn the_latest_state_and_every_snapshot_read_like_a_map() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let (mut model, mut rng) = (Model::new(), SmallRng::seed_from_u64(1));
    let mut older = [(); 3].map(|()| (snapshot(&storage), Model::new()));
    for _ in 0..10_000 {
        write_at_random(&storage, &mut model, &mut rng);
        if rng.random_ratio(1, 10) {
            older[rng.random_range(0..3)] = (snapshot(&storage), model.clone());
        }
        for (view, model) in &older {
            check_at_random(view, model, &mut rng);
        }
        if rng.random_ratio(1, 3) {
            check_at_random(&ReadView::Latest(Arc::clone(&storage)), &model, &mut rng);
        }
    }
}

#[test]
fn a_row_that_is_written_many_times_reaches_the_database_once() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    (1..=100).for_each(|index| apply(&storage, index, b"hot", b"value"));
    assert_eq!(storage.db.latest_sequence_number(), 0);
    storage.flush().unwrap();
    assert_eq!(storage.db.latest_sequence_number(), 2);
    assert_eq!(storage.persisted_apply_state(GROUP).unwrap(), state(100));
}

#[test]
fn the_database_alone_has_exactly_the_rows_of_its_applied_position() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let mut rng = SmallRng::seed_from_u64(2);
    let mut lags = Vec::new();
    for index in 1..=1000_u64 {
        // The longest value bypasses the buffer.
        let len = if rng.random_ratio(1, 100) { 20_000 } else { rng.random_range(0..500) };
        apply(&storage, index, &index.to_be_bytes(), &vec![7; len]);
        // As RocksDB may do at any moment.
        if rng.random_ratio(1, 50) {
            storage.db.flush().unwrap();
            let persisted = storage.persisted_apply_state(GROUP).unwrap();
            let last = if persisted == ApplyState::INITIAL { 0 } else { persisted.applied.index.0 };
            let is_stored =
                |n: &u64| storage.db.get(data_key(SLOT, &n.to_be_bytes())).unwrap().is_some();
            assert!((1..=index).filter(is_stored).eq(1..=last));
            lags.push(index - last);
        }
    }
    assert!((1..64).contains(lags.iter().max().unwrap()), "{lags:?}");
}

#[test]
fn buffered_rows_survive_an_orderly_close_and_a_read_only_database_takes_none() {
    let folder = tempfile::tempdir().unwrap();
    apply(&open(folder.path()), 9, b"key", b"value");
    let storage = Storage::open_read_only(folder.path()).unwrap();
    assert_eq!(storage.apply_state(GROUP).unwrap(), state(9));
    let mut writes = WriteSet::new();
    writes.put_apply_state(GROUP, &state(10));
    assert!(storage.write(writes).is_err());
}

#[test]
fn a_flush_that_is_only_started_covers_the_buffered_rows() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    apply(&storage, 9, b"key", b"value");
    storage.start_flush().unwrap();
    let began = Instant::now();
    while storage.persisted_apply_state(GROUP).unwrap() != state(9) {
        assert!(began.elapsed() < Duration::from_secs(30), "the rows are not flushed");
        thread::yield_now();
    }
}

#[test]
fn a_hasty_scan_gives_up_at_a_long_run_of_tombstones_whose_last_deletes_were_few() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(folder.path(), StorageOptions::default()).unwrap());
    let write = |is_chosen: fn(u16) -> bool, change: fn(&mut WriteSet, &[u8])| {
        let mut writes = WriteSet::new();
        for number in (0..20_000).filter(|number| is_chosen(*number)) {
            change(&mut writes, &data_key(SLOT, &number.to_be_bytes()));
        }
        storage.write(writes).unwrap();
    };
    write(|_| true, |writes, key| writes.put(key, b""));
    write(|number| number % 500 != 0, WriteSet::delete);
    write(|number| number % 500 == 0, WriteSet::delete);
    let view = ReadView::Hasty(Arc::new(OwnedSnapshot::new(storage)));
    let scanned = view.scan(&ScanBounds::whole_slot(SLOT), &mut |_, _| ControlFlow::Continue(()));
    assert!(scanned.unwrap_err().is_incomplete());
}

#[test]
fn a_commands_scan_spills_when_it_is_opened() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    apply(&storage, 9, b"key", b"value");
    let mut overlay = Overlay::new(ReadView::Latest(Arc::clone(&storage)));
    overlay.begin(SLOT);
    overlay.scan_open(0, b"", None, false).unwrap();
    assert_eq!(storage.db.latest_sequence_number(), 2);

    // This scan must not spill another applier's concurrent writes.
    let mut writes = WriteSet::new();
    writes.put_row(Slot(SLOT.0 + 1), b"key", b"value");
    storage.write(writes).unwrap();
    let mut rows = 0;
    let mut count = |_: &[u8], _: &[u8]| {
        rows += 1;
        ControlFlow::Continue(())
    };
    overlay.scan_next(0, &mut count).unwrap();
    assert_eq!((rows, storage.db.latest_sequence_number()), (1, 2));
}

#[test]
fn rows_stay_buffered_when_a_spill_fails() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    let storage = Storage::open_read_only(folder.path()).unwrap();
    let buffer = WriteBuffer::new(2 * BYTES_PER_ROW);
    let write = |key: &[u8]| {
        let mut batch = Batch::default();
        batch.push(key, Some(b"value"));
        buffer.write(&storage.db, batch, |_| {}).is_ok()
    };
    assert_eq!([b"a", b"b", b"c"].map(|key| write(key)), [true, true, false]);
    let has = |key: &[u8]| buffer.read(|rows| rows.get(key).is_some());
    assert_eq!([b"a", b"b", b"c"].map(|key| has(key)), [true, true, false]);
}

#[test]
fn a_query_scans_buffered_rows_while_a_writer_has_its_turn() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    apply(&storage, 9, b"key", b"value");
    let _turn = storage.buffer.writing.lock();
    let (reader, (sender, rows)) = (Arc::clone(&storage), mpsc::channel());
    thread::spawn(move || sender.send(scan(&snapshot(&reader), &ScanBounds::whole_slot(SLOT))));
    assert_eq!(rows.recv_timeout(Duration::from_secs(30)).unwrap().len(), 1);
}

#[test]
fn sessions_are_listed_from_the_buffer_and_the_database_without_a_spill() {
    let folder = tempfile::tempdir().unwrap();
    let storage = open(folder.path());
    let (mut model, mut rng) = (BTreeMap::new(), SmallRng::seed_from_u64(3));
    let random_session = |rng: &mut SmallRng| {
        let id = if rng.random_ratio(1, 20) { u64::MAX } else { rng.random_range(0..40) };
        (Slot(rng.random_range(0..3)), id)
    };
    for number in 0..2000_u32 {
        let (mut writes, session) = (WriteSet::new(), random_session(&mut rng));
        if rng.random_ratio(1, 3) {
            writes.delete_session(session);
            model.remove(&session);
        } else {
            writes.put_session(session, &number.to_be_bytes());
            model.insert(session, number.to_be_bytes().to_vec());
        }
        // The rows on both sides of a slot's sessions.
        writes.put_row(session.0, b"key", b"value");
        writes.put_outcome(session, 0, b"outcome");
        storage.write(writes).unwrap();

        let (from, written) = (random_session(&mut rng), storage.db.latest_sequence_number());
        let mut listed = Vec::new();
        let mut take = |id, row: &[u8]| {
            listed.push(((from.0, id), row.to_vec()));
            ControlFlow::Continue(())
        };
        storage.sessions(from, &mut take).unwrap();
        let rows = model.range(from..=(from.0, u64::MAX));
        assert_eq!(listed, rows.map(|(key, row)| (*key, row.clone())).collect::<Vec<_>>());
        // Nor may the next write spill because of it.
        storage.write(WriteSet::new()).unwrap();
        assert_eq!(storage.db.latest_sequence_number(), written);
    }
    assert!(storage.db.latest_sequence_number() > 0, "some rows were in the database");
}

#[test]
fn a_batch_that_outgrows_the_largest_buffer_keeps_the_order_of_its_rows() {
    let folder = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(folder.path(), StorageOptions::default()).unwrap());
    apply(&storage, 9, b"buffered", b"old");
    let (mut writes, large) = (WriteSet::new(), vec![7; MOST_BYTES]);
    let rows: [(&[u8], &[u8]); 5] =
        [(b"a", b"1"), (b"buffered", b"new"), (b"a", b"2"), (b"large", &large), (b"z", b"3")];
    rows.iter().for_each(|(key, value)| writes.put_row(SLOT, key, value));
    storage.write(writes).unwrap();
    for (key, value) in &rows[1..] {
        assert_eq!(storage.db.get(data_key(SLOT, key)).unwrap().as_deref(), Some(*value));
    }
}

/// RocksDB ignores a value that it does not know.
#[test]
fn the_database_has_taken_the_hint_for_sorted_inserts() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    let paths = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let is_options =
        |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("OPTIONS");
    let options = fs::read_to_string(paths.filter(is_options).max().unwrap()).unwrap();
    assert!(options.contains("memtable_insert_with_hint_prefix_extractor=rocksdb.FixedPrefix.0"));
}
