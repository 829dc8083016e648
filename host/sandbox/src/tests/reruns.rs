//! The tap, and reruns of the calls that it shows.

use std::any::Any;

use raft_kv_sdk::record::Ranges;

use super::support::*;
use crate::{Call, Invocation, MemoryStorage, PluginModule, PluginResult, Rerun, Tap, TappedCall};

/// A payload is an operation and a key. 0 adds one to the key's row. 1 does so and traps, 2 refuses. 3 and 4 answer
/// with the first rows of a scan from the key, forwards and backwards. 5 deletes the row.
const BODY: &str = "
  (local.set $i (i32.load8_u (i32.const 4096)))
  (if (i32.eq (local.get $i) (i32.const 5))
    (then (call $delete (i32.const 4097) (i32.const 1)) (return)))
  (if (i32.ge_u (local.get $i) (i32.const 3)) (then
    (local.set $n (call $scan_open (i32.const 4097) (i32.const 1) (i32.const 0) (i32.const -1)
      (i32.sub (local.get $i) (i32.const 3))))
    (local.set $size (call $scan_next (local.get $n) (i32.const 8192) (i32.const 30)))
    (if (i64.gt_s (local.get $size) (i64.const 0))
      (then (call $respond (i32.const 8192) (i32.wrap_i64 (local.get $size)))))
    (return)))
  (i32.store (i32.const 0) (i32.const 0))
  (drop (call $get (i32.const 4097) (i32.const 1) (i32.const 0) (i32.const 4)))
  (i32.store (i32.const 0) (i32.add (i32.load (i32.const 0)) (i32.const 1)))
  (call $put (i32.const 4097) (i32.const 1) (i32.const 0) (i32.const 4))
  (call $emit (i32.const 4097) (i32.const 1) (i32.const 0) (i32.const 4))
  (call $respond (i32.const 0) (i32.const 4))
  (if (i32.eq (local.get $i) (i32.const 1)) (then unreachable))
  (if (i32.eq (local.get $i) (i32.const 2))
    (then (call $fail (i32.const 7) (i32.const 0) (i32.const 0))))";

/// Keeps each call that it sees, with the rows before it and its digest.
#[derive(Default)]
struct Keeper {
    is_armed: bool,
    /// Set if it only counts.
    counted: Option<u64>,
    /// The entries into an instance whose calls it has counted.
    entries: u64,
    before: Option<MemoryStorage>,
    kept: Vec<(Invocation, MemoryStorage, u64)>,
}

fn rows_of(call: &TappedCall<'_>) -> MemoryStorage {
    let storage: &dyn Any = call.storage();
    storage.downcast_ref::<MemoryStorage>().unwrap().clone()
}

impl Tap for Keeper {
    fn is_armed(&mut self) -> bool {
        self.is_armed
    }

    fn only_counts(&mut self, _: &TappedCall<'_>) -> bool {
        self.counted.is_some()
    }

    fn count(&mut self, _: &TappedCall<'_>, calls: u64) {
        self.counted = self.counted.map(|earlier| earlier + calls);
        self.entries += 1;
    }

    fn before(&mut self, call: &TappedCall<'_>) {
        self.before = Some(rows_of(call));
    }

    fn after(&mut self, call: &TappedCall<'_>) {
        let rows = self.before.take().unwrap_or_else(|| rows_of(call));
        self.kept.push((call.invocation(), rows, call.digest().unwrap()));
    }
}

fn calls(mut seed: u64) -> Vec<Call> {
    let mut below = |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    };
    let mut next = || call([below(10).saturating_sub(4) as u8, below(12) as u8]);
    (0..80).map(|position| Call { position, ..next() }).collect()
}

fn modules() -> [PluginModule; 2] {
    let fields = pulling(r#"(memory (export "memory") 1)"#, BODY);
    [module(&fields), clean_module(&fields)]
}

/// The results, the packed events and the storage.
fn run(
    module: &PluginModule,
    seed: u64,
    tap: Option<&mut Keeper>,
) -> (Vec<PluginResult>, Vec<u8>, MemoryStorage) {
    let mut executor = executor();
    let tapped = match tap {
        Some(tap) => executor.tapped(tap),
        None => executor.untapped(),
    };
    let storage = Box::new(MemoryStorage::default());
    let (ran, _) =
        tapped.apply_traced(module, &limits(), (calls(seed), Vec::new()), storage).unwrap();
    (ran.results, ran.events.into_bytes(), MemoryStorage::back(ran.storage).unwrap())
}

fn rerun(module: &PluginModule, invocation: &Invocation, rows: MemoryStorage) -> Rerun {
    executor().rerun(module, &limits(), invocation, Box::new(rows)).unwrap()
}

/// The rows within `reads`, and other rows under all other keys.
fn garbled(rows: &MemoryStorage, reads: &Ranges) -> MemoryStorage {
    let mut garbled = rows.clone();
    for key in (0..=12u8).map(|key| [key]).filter(|key| !reads.contains(key)) {
        garbled.insert(SLOT, &key, b"????");
    }
    garbled
}

#[test]
fn an_armed_tap_changes_no_result_and_each_call_repeats_on_the_rows_that_it_has_read() {
    for module in modules() {
        for seed in 0..4 {
            let mut tap = Keeper { is_armed: true, ..Keeper::default() };
            assert_eq!(run(&module, seed, Some(&mut tap)), run(&module, seed, None), "seed {seed}");
            assert_eq!(tap.kept.len(), 80);
            for (invocation, rows, digest) in tap.kept {
                let first = rerun(&module, &invocation, rows.clone());
                assert_eq!(first.digest, digest, "seed {seed}: {invocation:?}");
                let recorded = Invocation::from_record(&invocation.to_record());
                let second = rerun(&module, &recorded, garbled(&rows, &first.reads));
                assert_eq!(second.outcome, first.outcome, "seed {seed}: {invocation:?}");
            }
        }
    }
}

#[test]
fn a_tap_that_only_counts_gets_all_calls_and_the_traps_and_leaves_the_batch_whole() {
    let traps = calls(1).iter().filter(|call| call.payload[0] == 1).count();
    for module in modules() {
        let mut tap = Keeper { is_armed: true, counted: Some(0), ..Keeper::default() };
        assert_eq!(run(&module, 1, Some(&mut tap)), run(&module, 1, None));
        assert_eq!((tap.counted, tap.kept.len()), (Some(80), traps));
        assert_eq!(tap.entries < 80, module.reuses_instances());
    }
}

#[test]
fn an_unarmed_tap_sees_the_traps_with_the_rows_before_them_and_no_refusal() {
    for module in modules() {
        let mut tap = Keeper::default();
        assert_eq!(run(&module, 1, Some(&mut tap)), run(&module, 1, None));
        let traps = calls(1).into_iter().filter(|call| call.payload[0] == 1);
        let traps = Vec::from_iter(traps.map(|call| call.position));
        assert!(!traps.is_empty());
        assert_eq!(Vec::from_iter(tap.kept.iter().map(|kept| kept.0.call.position)), traps);
        for (invocation, rows, digest) in tap.kept {
            assert_eq!(rerun(&module, &invocation, rows).digest, digest);
        }
    }
}
