//! The sandbox's central property: results and writes depend neither on the batching nor on an
//! instance's history.

use super::support::*;
use crate::{Call, Executor, FailureKind, Limits, MAX_WRITES, PluginModule, PluginResult, Reuse};

/// One kind of command a row: the payload's first byte, and what it does. The key is the payload's
/// second byte, the value the rest. `$count`, `$cap`, `$evil`, `$leave` and `$ready` are statics.
const COMMANDS: &[(char, &str)] = &[
    ('p', "(call $store_it) (call $respond (i32.const 4096) (local.get $n))"),
    ('d', "(call $delete (i32.const 4097) (i32.const 1))"),
    ('g', "(call $fetch_it)"),
    ('s', "(call $scan_all)"),
    (
        'c',
        "(drop (call $context (i32.const 0) (i32.const 64))) (call $respond (i32.const 0) (i32.const 64))",
    ),
    // Failures of each kind, after a write.
    ('f', "(call $store_it) (call $fail (i32.const 3) (i32.const 4096) (local.get $n))"),
    ('a', "(call $store_it) (call $abort (i32.const 4096) (local.get $n))"),
    ('t', "(call $store_it) unreachable"),
    ('l', "(call $store_it) (loop $l (br $l))"),
    ('r', "(call $store_it) (drop (call $deep (i32.const 1)))"),
    ('b', "(call $store_it) (loop $l (drop (memory.grow (i32.const 1))) (br $l))"),
    ('w', "(call $store_it) (call $respond (i32.const -1) (i32.const 2))"),
    ('v', "(call $store_it) (loop $l (call $open) (br $l))"),
    // Traps after it responded, but before it pulls: still its own fault.
    ('q', "(call $store_it) (call $respond (i32.const 4096) (local.get $n)) unreachable"),
    // Poisons the code that runs once the batch is over.
    ('o', "(call $store_it) (global.set $evil (i32.const 1))"),
    // Returns from `apply` instead of pulling on.
    ('x', "(call $store_it) (global.set $leave (i32.const 1))"),
    // Leaks memory and tells whether it got any.
    (
        'm',
        "(call $store_it)
         (call $respond (i32.const 0) (i32.eq (memory.grow (i32.const 3)) (i32.const -1)))",
    ),
    // Takes longer with each command that the instance ran.
    ('z', "(call $store_it) (call $spin (i32.mul (global.get $count) (i32.const 2000)))"),
    // Setup runs once per instance. The second command runs out of fuel if it has to do the setup,
    // but not otherwise.
    ('j', "(call $set_up)"),
    ('i', "(call $set_up) (call $store_it) (call $spin (i32.const 45000))"),
    // More than half of the fuel, more than half of the memory.
    ('h', "(call $store_it) (call $spin (i32.const 45000))"),
    ('n', "(call $store_it) (drop (memory.grow (i32.const 20)))"),
];

const HELPERS: &str = r#"
  (memory (export "memory") 1)
  (global $count (mut i32) (i32.const 0))
  (global $cap (mut i32) (i32.const 8))
  (global $evil (mut i32) (i32.const 0))
  (global $leave (mut i32) (i32.const 0))
  (global $ready (mut i32) (i32.const 0))
  (global $n (mut i32) (i32.const 0))
  (func $store_it
    (call $put (i32.const 4097) (i32.const 1) (i32.const 4098) (i32.sub (global.get $n) (i32.const 2))))
  (func $fetch_it (local $size i64)
    (local.set $size (call $get (i32.const 4097) (i32.const 1) (i32.const 8192) (i32.const 1000)))
    (if (i64.ge_s (local.get $size) (i64.const 0))
      (then (call $respond (i32.const 8192) (i32.wrap_i64 (local.get $size))))))
  (func $open
    (drop (call $scan_open (i32.const 0) (i32.const 0) (i32.const 0) (i32.const -1) (i32.const 0))))
  (func $scan_all (local $at i32) (local $size i32)
    (call $open)
    (local.set $at (i32.const 8192))
    (loop $more
      (local.set $size (i32.wrap_i64 (call $scan_next (i32.const 0) (local.get $at) (i32.const 600))))
      (local.set $at (i32.add (local.get $at) (local.get $size)))
      (br_if $more (local.get $size)))
    (call $respond (i32.const 8192) (i32.sub (local.get $at) (i32.const 8192))))
  (func $deep (param i32) (result i32) (i32.add (i32.const 1) (call $deep (local.get 0))))
  (func $spin (param $i i32)
    (loop $l
      (br_if $l (i32.gt_s (local.tee $i (i32.sub (local.get $i) (i32.const 1))) (i32.const 0)))))
  (func $set_up
    (if (global.get $ready) (then return))
    (global.set $ready (i32.const 1))
    (call $spin (i32.const 25000)))
  (func $run (local $n i64)
    (loop $pull
      (local.set $n (call $next_command (i32.const 4096) (global.get $cap)))
      (if (i64.lt_s (local.get $n) (i64.const 0))
        (then (if (global.get $evil) (then unreachable)) return))
      (if (i64.gt_u (local.get $n) (i64.extend_i32_u (global.get $cap)))
        (then (global.set $cap (i32.wrap_i64 (local.get $n))) (br $pull)))
      (global.set $n (i32.wrap_i64 (local.get $n)))
      (global.set $count (i32.add (global.get $count) (i32.const 1)))
      (call $command (global.get $n))
      (if (global.get $leave) (then (global.set $leave (i32.const 0)) return))
      (br $pull)))
  (export "apply" (func $run))
  (export "query" (func $run))
"#;

fn nasty() -> PluginModule {
    let arms: String = COMMANDS
        .iter()
        .map(|(op, body)| {
            let op = u32::from(*op);
            format!("(if (i32.eq (local.get $op) (i32.const {op})) (then {body} return))")
        })
        .collect();
    module(&format!(
        "{HELPERS} (func $command (param $n i32) (local $op i32)
           (local.set $op (i32.load8_u (i32.const 4096))) {arms})"
    ))
}

/// SplitMix64: small, and the same for ever.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((z ^ (z >> 31)) % bound as u64) as usize
    }

    fn payload(&mut self) -> Vec<u8> {
        // Half of the commands are harmless, so that instances get old.
        let kinds = if self.below(2) == 0 { 5 } else { COMMANDS.len() };
        let op = COMMANDS[self.below(kinds)].0 as u8;
        let key = b'a' + self.below(6) as u8;
        let mut payload = vec![op, key];
        payload.resize(2 + self.below(60), b'0' + self.below(10) as u8);
        payload.resize(payload.len().max(2), 0);
        payload
    }
}

fn small_limits() -> Limits {
    Limits { fuel_per_command: 400_000, memory_bytes: 32 << 16, ..Limits::default() }
}

/// Applies `payloads` in batches of the sizes that `cut` gives.
fn run(
    executor: &mut Executor,
    module: &PluginModule,
    payloads: &[Vec<u8>],
    mut cut: impl FnMut() -> usize,
) -> (Vec<PluginResult>, TestStorage) {
    let mut storage = TestStorage::default();
    let mut results = Vec::new();
    let mut rest = payloads;
    while !rest.is_empty() {
        let (batch, after) = rest.split_at(cut().clamp(1, rest.len()));
        let calls = batch.iter().map(call).collect();
        let outcome = executor.apply(module, &small_limits(), calls, Box::new(storage)).unwrap();
        results.extend(outcome.results);
        storage = TestStorage::back(outcome.storage);
        rest = after;
    }
    (results, storage)
}

#[test]
fn results_and_writes_do_not_depend_on_batching() {
    let module = nasty();
    let mut alone = Executor::new(engine(), Reuse::Never).unwrap();
    // This one's instances live on from one round to the next.
    let mut kept = executor();
    for seed in 0..60 {
        let mut random = Random(seed);
        let payloads: Vec<_> = (0..60).map(|_| random.payload()).collect();
        let expected = run(&mut alone, &module, &payloads, || 1);
        for max_batch in [1, 3, 10, 100] {
            let mut cuts = Random(seed ^ 0xdead_beef);
            let found = run(&mut kept, &module, &payloads, || 1 + cuts.below(max_batch));
            for (position, (found, expected)) in found.0.iter().zip(&expected.0).enumerate() {
                let payload = String::from_utf8_lossy(&payloads[position]);
                assert_eq!(
                    found, expected,
                    "seed {seed}, batches to {max_batch}, command {payload}"
                );
            }
            assert_eq!(found, expected, "seed {seed}, batches to {max_batch}");
        }
    }
}

#[test]
fn each_kind_of_command_comes_to_what_it_should() {
    use FailureKind::*;
    let module = nasty();
    let mut executor = executor();
    for (op, _) in COMMANDS {
        let payloads = [format!("{op}k").into_bytes()];
        let (results, _) = run(&mut executor, &module, &payloads, || 1);
        let kind = results[0].as_ref().err().map(|failure| failure.kind);
        let expected = match op {
            'f' => Some(Failed),
            'a' => Some(Panic),
            't' | 'q' => Some(Trap),
            'l' | 'i' => Some(OutOfFuel),
            'r' => Some(CallDepth),
            'b' => Some(MemoryLimit),
            'w' | 'v' => Some(BadCall),
            _ => None,
        };
        assert_eq!(kind, expected, "command {op}");
    }
}

#[test]
fn a_batch_ends_with_the_entry_whose_output_is_much() {
    // Each writes or answers one MiB.
    let module = each_with(
        r#"(memory (export "memory") 17)"#,
        "(if (i32.load8_u (i32.const 4096))
           (then (call $put (i32.const 4096) (i32.const 1) (i32.const 8192) (i32.const 1048576)))
           (else (call $respond (i32.const 8192) (i32.const 1048576))))",
    );
    let run = |entries: &[usize]| {
        let calls = (0..).zip(entries).flat_map(|(index, count)| {
            (0..*count).map(move |n| Call { index, ..call([(n % 2) as u8]) })
        });
        let storage = Box::new(TestStorage::default());
        let outcome = executor().apply(&module, &Limits::default(), calls.collect(), storage);
        outcome.unwrap().results.len()
    };
    // One entry has at most 16 of them, and those behind it wait for another batch.
    assert_eq!(run(&[20, 1]), 16);
    assert_eq!(run(&[16, 1]), 16);
    assert_eq!(run(&[15, 1, 1]), 16);
    // An entry that was begun goes on to its own limit.
    assert_eq!(run(&[10, 10, 1]), 20);
    assert_eq!(run(&[10, 20, 1]), 26);
}

/// How many commands run, of entries with these numbers of commands.
fn commands_run(
    module: &PluginModule,
    reuse: Reuse,
    entries: &[usize],
    storage: TestStorage,
) -> usize {
    let entry = |(index, count): (u64, &usize)| vec![Call { index, ..call("k") }; *count];
    let calls = (0..).zip(entries).flat_map(entry).collect();
    let mut executor = Executor::new(engine(), reuse).unwrap();
    executor.apply(module, &Limits::default(), calls, Box::new(storage)).unwrap().results.len()
}

#[test]
fn endless_commands_fill_their_entry_and_endless_queries_end_their_batch() {
    let module = each("(loop $l (br $l))");
    for reuse in [Reuse::Keep, Reuse::Never] {
        assert_eq!(commands_run(&module, reuse, &[9], TestStorage::default()), 2);
        // An entry is not charged for the one before it.
        assert_eq!(commands_run(&module, reuse, &[1, 9], TestStorage::default()), 3);
    }
    let (calls, storage) = (vec![call(""); 9], Box::new(TestStorage::default()));
    let outcome = executor().query(&module, &Limits::default(), None, calls, storage).unwrap();
    assert_eq!(outcome.results.len(), 2);
}

#[test]
fn large_reads_fill_their_entry_whatever_buffer_an_instance_has() {
    // An instance's first read finds its buffer too small, and is repeated.
    let get =
        "(drop (call $get (i32.const 4096) (i32.const 1) (i32.const 8192) (global.get $cap)))";
    let module = each_with(
        r#"(memory (export "memory") 129) (global $cap (mut i32) (i32.const 0))"#,
        &format!(
            "(if (i32.eqz (global.get $cap)) (then {get} (global.set $cap (i32.const 8000000))))
             {get} (call $fail (i32.const 1) (i32.const 0) (i32.const 0))"
        ),
    );
    let value = vec![7_u8; 8_000_000];
    for reuse in [Reuse::Keep, Reuse::Never] {
        let storage = TestStorage::with(&[(b"k".as_slice(), value.as_slice())]);
        assert_eq!(commands_run(&module, reuse, &[100], storage), 25);
    }
}

#[test]
fn reads_that_only_a_new_instance_repeats_do_not_change_the_cost_of_an_entry() {
    let buffer = "(i32.const 8192) (i32.const 8000004)";
    let get = format!("(drop (call $get (i32.const 4096) (i32.const 1) {buffer}))");
    let fields = r#"(memory (export "memory") 129) (global $warm (mut i32) (i32.const 0))"#;
    let warming = format!(
        "(if (i32.eqz (global.get $warm))
           (then (i32.store (i32.const 4092) (i32.const 1))
                 (drop (call $get_many (i32.const 4092) (i32.const 5) {buffer}))
                 {get} (global.set $warm (i32.const 1))))
         {get}"
    );
    let value = vec![7_u8; 8_000_000];
    let run = |body: &str, reuse: Reuse| {
        let storage = TestStorage::with(&[(b"k".as_slice(), value.as_slice())]);
        commands_run(&each_with(fields, body), reuse, &[100], storage)
    };
    assert_eq!([run(&warming, Reuse::Keep), run(&warming, Reuse::Never)], [25, 25]);
    assert_eq!(run(&get.repeat(40), Reuse::Keep), 5, "many repetitions are not free");
}

/// A loop that runs `write` `times` times.
fn repeated(write: &str, times: usize) -> String {
    format!(
        "(loop $l {write}
           (br_if $l (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 1)))
                               (i32.const {times}))))"
    )
}

const TINY_PUT: &str = "(call $put (i32.const 0) (i32.const 3) (i32.const 0) (i32.const 0))";
const TINY_DELETE: &str = "(call $delete (i32.const 0) (i32.const 3))";

#[test]
fn tiny_writes_fill_their_entry_and_their_batch_by_their_number() {
    for write in [TINY_PUT, TINY_DELETE] {
        // 990,000 bytes a command, of which 30,000 are keys.
        let module = each(&repeated(write, 10_000));
        for entries in [&[40_usize][..], &[1; 40][..]] {
            assert_eq!(commands_run(&module, Reuse::Keep, entries, TestStorage::default()), 17);
        }
    }
}

#[test]
fn the_writes_of_a_command_and_of_migrate_are_bounded_whatever_their_fuel() {
    let limits = Limits { fuel_per_command: 4_000_000_000, ..Limits::default() };
    let fields = r#"(memory (export "memory") 1) (export "migrate" (func $run))"#;
    for (writes, expected) in [(MAX_WRITES, None), (MAX_WRITES + 1, Some(FailureKind::MemoryLimit))]
    {
        let module = each_with(fields, &repeated(TINY_PUT, writes));
        let storage = || Box::new(TestStorage::default());
        let applied = executor().apply(&module, &limits, vec![call("")], storage()).unwrap();
        let migrated = executor()
            .migrate(&module, &limits, limits.fuel_per_command, call(""), storage())
            .unwrap();
        for outcome in [applied, migrated] {
            assert_eq!(outcome.results[0].as_ref().err().map(|failure| failure.kind), expected);
        }
    }
}
