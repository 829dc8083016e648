use std::{ops::ControlFlow, sync::Arc};

use super::*;
use crate::{Overlay, OwnedSnapshot, ReadView, Slot, StorageOptions, WriteSet, data_key};

/// Too few for RocksDB's collector of deletions, and few enough for the write buffer.
const ROWS: u32 = 1000;

type Stays = fn(u32) -> bool;

/// A table in slot 1, beside rows that stay.
fn table(folder: &tempfile::TempDir, stays: Stays) -> Arc<Storage> {
    let storage = Storage::open(folder.path(), StorageOptions::default()).unwrap();
    let (mut puts, mut deletes) = (WriteSet::new(), WriteSet::new());
    for number in 0..ROWS {
        for slot in 0..3 {
            puts.put_row(Slot(slot), &number.to_be_bytes(), b"value");
        }
        if !stays(number) {
            deletes.delete(&data_key(Slot(1), &number.to_be_bytes()));
        }
    }
    storage.write(puts).unwrap();
    storage.write(deletes).unwrap();
    Arc::new(storage)
}

fn of_query(storage: Arc<Storage>) -> ReadView {
    ReadView::Snapshot(Arc::new(OwnedSnapshot::new(storage)))
}

/// The rows that a scan of the table takes, and the tombstones that it passes.
fn scan(view: ReadView, reverse: bool, limit: usize) -> (usize, u64) {
    let (mut overlay, mut rows) = (Overlay::new(view), 0);
    overlay.begin(Slot(1));
    overlay.scan_open(0, b"", None, reverse).unwrap();
    let mut take = |_: &[u8], _: &[u8]| {
        rows += 1;
        if rows < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    let ((), tombstones) = counted(|| overlay.scan_next(0, &mut take).unwrap());
    (rows, tombstones)
}

fn becomes_due<T>(storage: &Storage, scan: impl Fn() -> T) -> bool {
    (0..1200).map(|_| scan()).any(|_| storage.is_purge_due())
}

#[test]
fn the_tombstones_that_scans_keep_passing_are_purged() {
    let cases: [(&str, Stays, usize, usize); 4] = [
        ("ten rows", |number| (500..510).contains(&number), usize::MAX, 10),
        ("the first row", |number| (500..510).contains(&number), 1, 1),
        ("scattered rows", |number| number.is_multiple_of(10), usize::MAX, 100),
        ("no row", |_| false, usize::MAX, 0),
    ];
    for (name, stays, limit, rows) in cases {
        // Each pair of these choices occurs.
        for way in [0b000, 0b011, 0b101, 0b110] {
            let [reverse, is_flushed, is_command] = [1, 2, 4].map(|bit| way & bit != 0);
            let folder = tempfile::tempdir().unwrap();
            let storage = table(&folder, stays);
            if is_flushed {
                storage.flush().unwrap();
            }
            let view = if is_command { ReadView::Latest } else { of_query };
            let list = || scan(view(Arc::clone(&storage)), reverse, limit);
            assert!(list().1 >= 490 && !storage.is_purge_due(), "{name}, {way}");
            assert!(becomes_due(&storage, list), "{name}, {way}");
            storage.purge().unwrap();
            assert_eq!((list(), storage.is_purge_due()), ((rows, 0), false), "{name}, {way}");
        }
    }
}

#[test]
fn the_seeks_of_a_scan_over_many_slots_count_too() {
    let folder = tempfile::tempdir().unwrap();
    let storage = table(&folder, |number| number >= 100);
    storage.flush().unwrap();
    let seek = || OwnedSnapshot::new(Arc::clone(&storage)).first_keys(&[0, 1, 2].map(Slot), b"");
    assert!(becomes_due(&storage, seek));
    storage.purge().unwrap();
    assert_eq!(counted(seek).1, 0);
}

#[test]
fn no_purge_is_due_for_mostly_live_rows_or_under_a_pinned_snapshot() {
    let folder = tempfile::tempdir().unwrap();
    let storage = table(&folder, |number| number >= 100);
    let list = |limit| scan(of_query(Arc::clone(&storage)), false, limit);
    assert!(!becomes_due(&storage, || list(200)));
    let pinned = OwnedSnapshot::pinned(Arc::clone(&storage));
    assert!(!becomes_due(&storage, || list(1)));
    drop(pinned);
    assert!(storage.is_purge_due());
}

#[test]
fn the_costliest_range_stays_among_a_bounded_number() {
    let litter = Litter::default();
    litter.note([b"a", b"b"], 0, 100_000);
    for number in 0..10_000_u32 {
        litter.note([&number.to_be_bytes(), &(number + 1).to_be_bytes()], 0, FEW);
    }
    let ranges = &litter.0.lock().ranges;
    assert_eq!((ranges.len(), &ranges[0].start[..]), (MOST_RANGES, &b"a"[..]));
}
