//! The overlay against a plain map.

use std::{collections::BTreeMap, sync::Arc};

use rand::{RngExt, SeedableRng, rngs::SmallRng};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::*;
use crate::{OwnedSnapshot, Storage, StorageOptions};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

struct Fixture {
    storage: Arc<Storage>,
    overlay: Overlay,
    _folder: tempfile::TempDir,
}

fn fixture() -> Fixture {
    let folder = tempfile::tempdir().unwrap();
    let storage = Arc::new(Storage::open(folder.path(), StorageOptions::default()).unwrap());
    let overlay = Overlay::new(ReadView::Latest(Arc::clone(&storage)));
    Fixture { storage, overlay, _folder: folder }
}

impl Fixture {
    fn write(&mut self) {
        let mut writes = WriteSet::new();
        self.overlay.drain_into(&mut writes);
        self.storage.write(writes).unwrap();
    }

    fn get(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        self.overlay.get(key, |value| value.map(<[u8]>::to_vec)).unwrap()
    }

    fn scan(&mut self, start: &[u8], end: Option<&[u8]>, reverse: bool) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.overlay.scan_open(0, start, end, reverse).unwrap();
        let mut rows = Vec::new();
        self.overlay
            .scan_next(0, &mut |key, value| {
                rows.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })
            .unwrap();
        self.overlay.scan_close(0);
        rows
    }

    /// Takes up to `most` further rows of an open scan.
    fn take(&mut self, id: u8, most: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        let mut take = |key: &[u8], value: &[u8]| {
            if rows.len() == most {
                return ControlFlow::Break(());
            }
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        };
        self.overlay.scan_next(id, &mut take).unwrap();
        rows
    }

    /// Seals a command that puts or deletes these keys of slot 1.
    fn seal_all(&mut self, keys: impl IntoIterator<Item = u16>, value: Option<&[u8]>) {
        self.overlay.begin(Slot(1));
        for key in keys {
            self.overlay.write(&key.to_be_bytes(), value.map(Shared::from));
        }
        self.overlay.seal();
    }
}

fn model_scan(
    model: &Model,
    start: &[u8],
    end: Option<&[u8]>,
    reverse: bool,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    let inside = |key: &[u8]| key >= start && end.is_none_or(|end| key < end);
    let mut rows: Vec<_> =
        model.iter().filter(|(k, _)| inside(k)).map(|(k, v)| (k.clone(), v.clone())).collect();
    if reverse {
        rows.reverse();
    }
    rows
}

#[test]
fn it_reads_like_a_map_through_seals_discards_and_writes() {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut fixture = fixture();
    let mut committed = Model::new();
    for _ in 0..400 {
        let mut running = committed.clone();
        fixture.overlay.begin(Slot(3));
        for _ in 0..rng.random_range(1..6) {
            let key = vec![rng.random_range(0..20_u8); rng.random_range(1..3)];
            if rng.random_bool(0.6) {
                let value = vec![rng.random::<u8>(); rng.random_range(0..5)];
                fixture.overlay.put(&key, &value);
                running.insert(key.clone(), value);
            } else {
                fixture.overlay.delete(&key);
                running.remove(&key);
            }
            assert_eq!(fixture.get(&key), running.get(&key).cloned());
            let (start, end) = (vec![rng.random_range(0..20_u8)], vec![rng.random_range(0..20_u8)]);
            let end = rng.random_bool(0.7).then_some(end.as_slice());
            let reverse = rng.random_bool(0.5);
            assert_eq!(
                fixture.scan(&start, end, reverse),
                model_scan(&running, &start, end, reverse)
            );
        }
        if rng.random_bool(0.7) {
            fixture.overlay.seal();
            committed = running;
        } else {
            fixture.overlay.discard();
        }
        if rng.random_bool(0.2) {
            fixture.write();
        }
    }
}

#[test]
fn slots_do_not_see_each_other() {
    let mut fixture = fixture();
    for (slot, value) in [(1, b"one"), (2, b"two")] {
        fixture.overlay.begin(Slot(slot));
        fixture.overlay.put(b"\xff\xff", value);
        fixture.overlay.put(b"", value);
        fixture.overlay.seal();
    }
    fixture.write();
    fixture.overlay.begin(Slot(1));
    assert_eq!(fixture.get(b"").as_deref(), Some(&b"one"[..]));
    assert_eq!(fixture.scan(b"", None, false).len(), 2);
    assert_eq!(fixture.scan(b"", None, true)[0], (b"\xff\xff".to_vec(), b"one".to_vec()));
    fixture.overlay.begin(Slot(0));
    assert_eq!(fixture.scan(b"", None, false), vec![]);
}

#[test]
fn a_scan_does_not_see_writes_made_after_it_was_opened() {
    let mut fixture = fixture();
    fixture.overlay.begin(Slot(1));
    fixture.overlay.put(b"a", b"1");
    fixture.overlay.scan_open(5, b"", None, false).unwrap();
    fixture.overlay.put(b"b", b"2");
    let mut keys = Vec::new();
    let mut row = |key: &[u8], _: &[u8]| {
        keys.push(key.to_vec());
        ControlFlow::Continue(())
    };
    fixture.overlay.scan_next(5, &mut row).unwrap();
    assert_eq!(keys, [b"a".to_vec()]);
}

#[test]
fn a_row_that_was_left_comes_again() {
    let mut fixture = fixture();
    fixture.overlay.begin(Slot(1));
    fixture.overlay.put(b"a", b"1");
    fixture.overlay.scan_open(0, b"", None, false).unwrap();
    fixture.overlay.scan_next(0, &mut |_, _| ControlFlow::Break(())).unwrap();
    let mut seen = 0;
    fixture
        .overlay
        .scan_next(0, &mut |_, _| {
            seen += 1;
            ControlFlow::Continue(())
        })
        .unwrap();
    assert_eq!(seen, 1);
}

#[test]
fn a_snapshot_does_not_move() {
    let mut fixture = fixture();
    fixture.overlay.begin(Slot(1));
    fixture.overlay.put(b"a", b"old");
    fixture.overlay.seal();
    fixture.write();
    let snapshot = Arc::new(OwnedSnapshot::new(Arc::clone(&fixture.storage)));
    fixture.overlay.begin(Slot(1));
    fixture.overlay.put(b"a", b"new");
    fixture.overlay.seal();
    fixture.write();
    let mut then = Overlay::new(ReadView::Snapshot(snapshot));
    then.begin(Slot(1));
    assert_eq!(then.get(b"a", |v| v.map(<[u8]>::to_vec)).unwrap().unwrap(), b"old");
    assert_eq!(fixture.get(b"a").unwrap(), b"new");
}

#[test]
fn the_hash_of_a_write_set_tells_what_was_written() {
    let mut fixture = fixture();
    let mut hash_of = |writes: &[(&[u8], Option<&[u8]>)]| {
        fixture.overlay.begin(Slot(1));
        for (key, value) in writes {
            match value {
                Some(value) => fixture.overlay.put(key, value),
                None => fixture.overlay.delete(key),
            }
        }
        fixture.overlay.seal();
        fixture.overlay.take_write_hashes()[0]
    };
    let put = hash_of(&[(b"a", Some(b"1"))]);
    assert_eq!(put, hash_of(&[(b"a", Some(b"2")), (b"a", Some(b"1"))]));
    assert_ne!(put, hash_of(&[(b"a", Some(b"2"))]));
    assert_ne!(put, hash_of(&[(b"b", Some(b"1"))]));
    assert_ne!(put, hash_of(&[(b"a", None)]));
    assert_ne!(put, hash_of(&[]));
}

#[test]
fn many_scans_of_a_commands_large_writes_hold_them_once() {
    let mut fixture = fixture();
    fixture.overlay.begin(Slot(1));
    fixture.overlay.put(b"large", &vec![7; 1 << 20]);
    for id in 0..16 {
        assert_eq!(fixture.overlay.scan_open(id, b"", None, id % 2 == 0).unwrap(), 1);
    }
    let (key, value) = fixture.overlay.command.first_key_value().unwrap();
    assert_eq!((Arc::strong_count(key), Arc::strong_count(value.as_ref().unwrap())), (17, 17));
    // Open scans do not see later writes.
    fixture.overlay.put(b"large", b"");
    for id in 0..16 {
        let mut seen = Vec::new();
        let mut take = |key: &[u8], value: &[u8]| {
            seen.push((key.to_vec(), value.len()));
            ControlFlow::Continue(())
        };
        fixture.overlay.scan_next(id, &mut take).unwrap();
        assert_eq!(seen, [(b"large".to_vec(), 1 << 20)]);
    }
}

#[test]
fn a_scan_that_has_ended_does_not_repeat_the_rows_of_earlier_commands() {
    let mut fixture = fixture();
    fixture.seal_all([1, 2], Some(b"v".as_slice()));
    for reverse in [false, true] {
        fixture.overlay.begin(Slot(1));
        fixture.overlay.scan_open(0, b"", None, reverse).unwrap();
        assert_eq!(fixture.take(0, 10).len(), 2);
        assert_eq!(fixture.take(0, 10), vec![]);
    }
}

/// One of some thousand keys, half of which are the least key above another.
fn nth_key(n: u16) -> Vec<u8> {
    let mut key = (n / 2).to_be_bytes().to_vec();
    key.resize(2 + usize::from(n % 2), 0);
    key
}

/// Puts a few keys, or deletes a run that is often long enough to be remembered.
fn write_at_random(overlay: &mut Overlay, model: &mut Model, rng: &mut SmallRng) {
    let first = rng.random_range(0..2_000_u16);
    if rng.random_bool(0.3) {
        for key in (first..first + rng.random_range(1..500_u16)).map(nth_key) {
            overlay.delete(&key);
            model.remove(&key);
        }
    } else {
        for key in (first..first + rng.random_range(1..4_u16)).map(nth_key) {
            let value = vec![rng.random::<u8>()];
            overlay.put(&key, &value);
            model.insert(key, value);
        }
    }
}

#[test]
fn scans_over_long_runs_of_tombstones_read_like_a_map() {
    for seed in 0..8 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut fixture = fixture();
        let mut committed = Model::new();
        for _ in 0..300 {
            let mut running = committed.clone();
            fixture.overlay.begin(Slot(3));
            // The rows that each open scan has yet to give. Scans and writes take turns.
            let mut expected = Vec::new();
            for id in 0..4 {
                let start = nth_key(rng.random_range(0..1_500));
                let end = nth_key(rng.random_range(500..2_500));
                let end = rng.random_bool(0.7).then_some(end.as_slice());
                let reverse = rng.random_bool(0.5);
                fixture.overlay.scan_open(id, &start, end, reverse).unwrap();
                expected.push(model_scan(&running, &start, end, reverse).into_iter());
                if rng.random_bool(0.5) {
                    write_at_random(&mut fixture.overlay, &mut running, &mut rng);
                }
                for (id, rows) in (0..).zip(&mut expected) {
                    let most = rng.random_range(0..12_usize);
                    let rows: Vec<_> = rows.take(most).collect();
                    assert_eq!(fixture.take(id, most), rows, "seed {seed}");
                }
            }
            if rng.random_bool(0.7) {
                fixture.overlay.seal();
                committed = running;
            } else {
                fixture.overlay.discard();
            }
            if rng.random_bool(0.04) {
                fixture.write();
            }
        }
    }
}

#[test]
fn a_batch_walks_a_run_of_tombstones_once_however_many_scans_cross_it() {
    const RUN: u16 = 20_000;
    for (are_stored, reverse) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut fixture = fixture();
        fixture.seal_all(0..=RUN + 1, Some(b"v".as_slice()));
        fixture.write();
        fixture.seal_all(1..=RUN, None);
        if are_stored {
            fixture.write();
        }
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut counters = PerfContext::default();
        counters.reset();
        for round in 0..20_u16 {
            // A failed command, and then a put into the run.
            fixture.overlay.begin(Slot(1));
            assert_eq!(fixture.scan(b"", None, reverse).len(), 2 + usize::from(round));
            fixture.overlay.discard();
            fixture.seal_all([(round + 1) * 900], Some(b"v".as_slice()));
        }
        let steps = counters.metric(PerfMetric::NextOnMemtableCount)
            + counters.metric(PerfMetric::PrevOnMemtableCount);
        // A stored tombstone lies over the row that it deletes.
        let walk = u64::from(RUN) * if are_stored { 2 } else { 1 };
        assert!((walk / 2..2 * walk).contains(&steps), "{steps} steps, {walk} for one walk");
    }
}

#[test]
fn a_get_passes_a_memtable_without_its_key_but_sees_the_ranges_deleted_there() {
    let mut fixture = fixture();
    fixture.seal_all([1], Some(b"flushed".as_slice()));
    fixture.write();
    fixture.storage.flush().unwrap();
    fixture.seal_all([2], Some(b"new".as_slice()));
    fixture.write();
    fixture.storage.spill().unwrap();
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    assert_eq!(fixture.get(&[0, 1]), Some(b"flushed".to_vec()));
    assert_eq!(fixture.get(&[0, 2]), Some(b"new".to_vec()));
    assert_eq!(counters.metric(PerfMetric::BloomMemtableMissCount), 1);
    fixture.storage.wipe(&[SlotRange { start: Slot(1), end: Slot(2) }]).unwrap();
    assert_eq!((fixture.get(&[0, 1]), fixture.get(&[0, 2])), (None, None));
}

#[test]
fn a_reset_overlay_keeps_nothing_of_its_last_batch() {
    let mut fixture = fixture();
    fixture.seal_all([1], Some(b"stored".as_slice()));
    fixture.write();
    fixture.seal_all([2], Some(b"sealed".as_slice()));
    fixture.overlay.begin(Slot(1));
    fixture.overlay.put(&[0, 3], b"running");
    fixture.overlay.scan_open(7, &[], None, false).unwrap();
    assert_eq!(fixture.take(7, 1).len(), 1);
    assert_eq!(fixture.overlay.write_hashes().len(), 2);

    fixture.overlay.reset();
    assert!(fixture.overlay.scans.is_empty() && fixture.overlay.command.is_empty());
    assert!(fixture.overlay.write_hashes().is_empty());
    assert_eq!(fixture.overlay.scan_time(), Duration::ZERO);
    fixture.overlay.begin(Slot(1));
    assert_eq!(fixture.scan(&[], None, false), [(vec![0, 1], b"stored".to_vec())]);
}

#[test]
fn a_rollback_brings_back_earlier_writes_and_rows_that_a_scan_has_found_deleted() {
    let mut fixture = fixture();
    fixture.seal_all(0..300, Some(b"stored"));
    fixture.write();
    fixture.seal_all([0], None);
    fixture.seal_all([200], Some(b"earlier"));
    let before = fixture.scan(b"", None, false);
    fixture.overlay.savepoint();
    fixture.seal_all([200, 400], Some(b"later"));
    fixture.seal_all(0..300, None);
    let after = fixture.scan(b"", None, false);
    assert_eq!((before.len(), after.len()), (299, 1));
    let mut undone = Vec::new();
    fixture
        .overlay
        .roll_back(|_, key, value| undone.push((key.to_vec(), value.map(<[u8]>::to_vec))));
    assert_eq!(fixture.scan(b"", None, false), before);
    fixture.write();
    let writes = undone.iter().map(|(key, value)| (&key[..], value.as_deref()));
    fixture.overlay.redo(Slot(1), writes).unwrap();
    assert_eq!(fixture.scan(b"", None, false), after);
}
