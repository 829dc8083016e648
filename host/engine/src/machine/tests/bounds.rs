//! Entries that exceed a batch's memory bounds.

use raft_kv_sandbox::MAX_OUTPUT_BYTES;

use super::*;

const MIB: usize = 1 << 20;

/// An entry of `count` puts of one MiB each.
fn large(index: u64, count: usize) -> Entry {
    puts(index, count, MIB)
}

fn puts(index: u64, count: usize, value_bytes: usize) -> Entry {
    let value = "v".repeat(value_bytes);
    entry(index, index, (0..count).map(|n| put(1, &format!("{index} {n}"), &value)).collect())
}

#[test]
fn what_an_entry_comes_to_is_bounded_however_entries_are_batched() {
    assert_entries_are_bounded(KV_WITHOUT_TIMERS, MIB);
    // A value is written and emitted, so it counts twice.
    assert_entries_are_bounded(DEFAULT_PLUGIN, MIB / 2);
}

fn assert_entries_are_bounded(module: &[u8], value_bytes: usize) {
    const FITTING: usize = MAX_OUTPUT_BYTES / MIB;
    let large = |index, count| puts(index, count, value_bytes);
    let entries = || {
        let small = |index| entry(index, index, vec![put(2, "small", &index.to_string())]);
        // Two that fit alone but not together; one that does not fit; and those around it.
        vec![small(6), large(7, 10), large(8, 10), small(9), large(10, FITTING + 4), small(11)]
    };
    let together = fixture_running(module);
    let outcomes = together.apply(entries());
    let apart = fixture_running(module);
    let outcomes_apart: Vec<_> =
        entries().into_iter().flat_map(|entry| apart.apply(vec![entry])).collect();
    assert!(outcomes == outcomes_apart, "outcomes depend on the batch");
    assert_eq!(together.state(), apart.state());

    let full = CommandOutcome::Rejected(Rejection::EntryFull);
    let rejected: Vec<_> = (0..).zip(&outcomes).filter(|(_, outcome)| **outcome == full).collect();
    // 22 commands precede those of the full entry.
    assert_eq!(rejected.iter().map(|(place, _)| *place).collect::<Vec<_>>(), [38, 39, 40, 41]);
    assert!(together.get(1, &format!("10 {}", FITTING - 1)).is_some());
    assert_eq!(together.get(1, &format!("10 {FITTING}")), None);
    assert_eq!(together.get(2, "small").unwrap(), "11");
}

#[test]
fn a_batch_stops_where_much_is_held() {
    let fixture = fixture();
    let batch = [GroupEntries { group: GROUP, entries: vec![large(6, 17), large(7, 1)] }];
    let mut effects = Effects::default();
    fixture.machine.apply(&batch, &mut effects).unwrap();
    assert_eq!(effects.stopped, Some(raft_lite::Stopped { group: 0, entries: 1 }));
    assert_eq!(effects.outcomes.len(), 17);
    assert_eq!(fixture.state().applied.index, Index(6));
}

#[test]
fn expired_sessions_are_swept_as_fast_as_they_are_created_however_entries_are_batched() {
    const EACH: u64 = 50;
    // Sessions live for ten entries. Their ids ascend in slot 1, descend in 2 and are scattered in 3.
    let commands = |index: u64| -> Vec<Command> {
        let ids = |n: u64| [(1, n), (2, u64::MAX - n), (3, n.wrapping_mul(0x9e37_79b9_7f4a_7c15))];
        let command = |(slot, session): (u32, u64)| Command {
            session,
            sequence: 1,
            not_after_ms: index + 9,
            ..put(slot, "a", "x")
        };
        (index * EACH..(index + 1) * EACH).flat_map(ids).map(command).collect()
    };
    let entries: Vec<_> = (6..106).map(|index| entry(index, index, commands(index))).collect();
    let run = |batch: usize, is_cached: bool| {
        let fixture = fixture();
        for part in entries.chunks(batch) {
            fixture.apply(part.to_vec());
            if !is_cached {
                let shard = fixture.machine.shard(GROUP).unwrap();
                *shard.sessions.lock() = Sessions::default();
            }
        }
        let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
        reader.checksum().unwrap()
    };
    let alone = run(1, true);
    let (rows, live) = (alone.2, 3 * 10 * EACH);
    assert!((live..2 * live).contains(&rows), "{rows} rows for {live} live sessions");
    assert_eq!(run(7, false), alone);
    assert_eq!(run(100, true), alone);
}
