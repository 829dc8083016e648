//! A reset that skips protected pages leaves the same state as a new instance, and costs what calls touch.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::support::*;
use crate::image::{BLOCK_BYTES, Image};
use crate::instance::Instance;
use crate::protection::MAX_RUNS;
use crate::state::{Entry, Job};
use crate::{Executor, Limits, PluginModule, Reuse};

/// The steps of a command, in which `AT` and `LEN` stand for their arguments.
const STEPS: [&str; 18] = [
    "(i32.store8 AT (i32.const 1))",
    "(memory.fill AT (i32.const 2) LEN)",
    "(i32.store8 AT (i32.load8_u AT))",
    "(i64.store offset=3 AT (i64.const -1))",
    "(v128.store AT (v128.const i64x2 -1 -2))",
    "(v128.store32_lane 1 AT (v128.const i64x2 -1 -2))",
    "(memory.copy AT (i32.const 4096) LEN)",
    "(memory.init $text AT (i32.const 0) (i32.const 16))",
    "(drop (call $context AT (i32.const 64)))",
    "(drop (call $get (i32.const 0) (i32.const 0) AT LEN))",
    "(drop (call $scan_next (call $scan_open (i32.const 0) (i32.const 0) (i32.const 0) (i32.const -1)
       (i32.const 0)) AT LEN))",
    "(global.set $g (i32.add (global.get $g) AT))",
    "(call $respond AT LEN)",
    "(i64.store (i32.sub (i32.shl (memory.size) (i32.const 16)) (i32.const 4)) (i64.const -1))",
    "(call $descend LEN)",
    "(call $abort AT (i32.const 8))",
    "(loop $l (memory.fill AT (i32.const 3) (i32.const 5000)) (br $l))",
    "(i32.store (i32.sub (i32.shl (memory.grow (i32.const 1)) (i32.const 16)) (i32.const 2)) AT)",
];
const STORE: usize = 0;
const FILL: usize = 1;
const STORE_THE_SAME: usize = 2;
const DESCEND: usize = 14;
const GROW: usize = 17;
const INITIALISER: &str = r#"(func (export "_initialize")
    (memory.fill (i32.const 70000) (i32.const 9) (i32.const 90000)))"#;

/// A step's number, `AT` and `LEN`.
type Step = [usize; 3];

fn writer(memory_bytes: usize, more: &str) -> PluginModule {
    let field = |offset| format!("(i32.load offset={} (local.get $i))", 4096 + offset);
    let steps = STEPS.iter().enumerate().map(|(number, step)| {
        let step = step.replace("AT", &field(4)).replace("LEN", &field(8));
        format!("(if (i32.eq {} (i32.const {number})) (then {step}))", field(0))
    });
    let body = format!(
        "(loop $next {} (br_if $next
           (i32.lt_u (local.tee $i (i32.add (local.get $i) (i32.const 12))) (local.get $n))))",
        steps.collect::<String>()
    );
    let fields = format!(
        r#"(memory (export "memory") {}) (global $g (mut i32) (i32.const 0)) {more}
        (data $text "0123456789abcdef") (data (i32.const 60000) "{}")
        (func $descend (param i32) (if (i32.eqz (local.get 0)) (then unreachable))
          (call $descend (i32.sub (local.get 0) (i32.const 1))))"#,
        memory_bytes >> 16,
        "data".repeat(10_000)
    );
    clean_module(&pulling(&fields, &body))
}

fn payload(steps: &[Step]) -> Vec<u8> {
    steps.as_flattened().iter().flat_map(|number| (*number as u32).to_le_bytes()).collect()
}

fn storage() -> Box<TestStorage> {
    Box::new(TestStorage::with(&[(b"", &[7; 9_000])]))
}

/// Commands of the first `kinds` of steps, mostly at the borders of pages.
fn random_commands(memory_bytes: usize, kinds: usize) -> impl Iterator<Item = Vec<Step>> {
    let seed = std::env::var("RAFTKV_TEST_SEED").unwrap_or_default();
    println!("RAFTKV_TEST_SEED={seed}");
    let mut draws = 0;
    let mut below = move |bound: usize| {
        draws += 1;
        xxh3_64_with_seed(seed.as_bytes(), draws) as usize % bound
    };
    std::iter::repeat_with(move || {
        let steps = (0..=below(3)).map(|_| {
            let pages = if below(4) == 0 { memory_bytes / BLOCK_BYTES - 2 } else { 24 };
            let longest = if below(50) == 0 { 500_000 } else { 12_000 };
            [below(kinds), (3 + below(pages)) * BLOCK_BYTES - below(20), below(longest)]
        });
        steps.collect()
    })
}

/// One instance that is reset after each command.
struct Kept<'a> {
    instance: Instance,
    image: &'a Image,
}

impl Kept<'_> {
    fn new(module: &PluginModule, limits: Limits) -> Kept<'_> {
        let image = module.origin().unwrap().image(&limits).unwrap();
        Kept { instance: Instance::alone(module, limits).unwrap(), image }
    }

    /// Returns the pages that the reset visited.
    fn run(&mut self, steps: &[Step]) -> usize {
        let mut job = Job::new(Entry::Apply, vec![call(payload(steps))], storage());
        self.instance.visit(&mut job).unwrap();
        self.instance.restore(self.image).unwrap() / BLOCK_BYTES
    }

    #[track_caller]
    fn settle(&mut self, steps: &[Step], most_pages: usize) {
        assert!((0..1_000).any(|_| self.run(steps) <= most_pages), "{} pages", self.run(steps));
    }

    fn is_clean(&mut self) -> bool {
        self.instance.image() == *self.image
    }
}

#[test]
fn all_memory_and_globals_equal_the_image_after_any_command() {
    for more in ["", INITIALISER] {
        let module = writer(2 << 20, more);
        let mut kept = Kept::new(&module, limits());
        let mut partial = 0;
        for (number, steps) in random_commands(2 << 20, GROW).take(600).enumerate() {
            partial += usize::from(kept.run(&steps) < 512);
            assert!(kept.is_clean(), "command {number}: {steps:?}");
        }
        assert!(partial > 300, "only {partial} resets skipped pages");
    }
}

/// Growth drops a protected instance, whose place in the pool goes to the next new one.
#[test]
fn results_and_costs_are_those_of_new_instances() {
    let module = writer(1 << 20, "");
    let mut executors = [executor(), Executor::new(engine(), Reuse::Never).unwrap()];
    for (number, mut steps) in random_commands(1 << 20, GROW).take(1_000).enumerate() {
        if number % 150 == 149 {
            steps.insert(0, [GROW, 0x0101_0101, 0]);
        }
        let [reset, new] = executors.each_mut().map(|executor| {
            let call = call(payload(&steps));
            let (outcome, cost) = executor.apply_one(&module, &limits(), call, storage()).unwrap();
            (outcome.results, outcome.fuel - outcome.trap_fuel, cost)
        });
        assert!(reset == new, "command {number}: {steps:?}");
    }
}

#[test]
fn a_reset_visits_the_pages_in_use_at_any_size_of_memory() {
    let small = [[STORE, 500_000, 0], [STORE_THE_SAME, 600_000, 0]];
    for (bytes, more) in [(1 << 20, ""), (16 << 20, ""), (32 << 20, INITIALISER)] {
        let module = writer(bytes, more);
        let mut kept = Kept::new(&module, Limits::default());
        kept.settle(&small, 3);
        assert!(kept.run(&[[FILL, 8192, bytes - 8192]]) >= bytes / BLOCK_BYTES - 2);
        assert!(kept.is_clean());
        kept.settle(&small, 60);
    }
}

#[test]
fn scattered_writes_get_a_full_reset_instead_of_more_mappings() {
    let module = writer(2 << 20, "");
    let mut kept = Kept::new(&module, limits());
    let steps: Vec<_> = (0..MAX_RUNS).map(|run| [STORE, (3 + 2 * run) * BLOCK_BYTES, 0]).collect();
    assert!((0..50).all(|_| kept.run(&steps) == 512));
    kept.settle(&steps[..1], 2);
    assert_eq!(steps.iter().map(|step| kept.run(&[*step])).max(), Some(512));
    assert!(kept.is_clean());
}

#[test]
fn a_trap_keeps_the_instance_and_its_cost_leaves_out_the_reset() {
    let (module, mut executor) = (writer(8 << 20, ""), executor());
    let outcomes = [900, 900, 1 << 30, 900].map(|depth| {
        let call = call(payload(&[[DESCEND, 0, depth]]));
        let (outcome, cost) =
            executor.apply_one(&module, &Limits::default(), call, storage()).unwrap();
        assert_eq!(outcome.memory_bytes, 8 << 20);
        (outcome.results[0].clone().unwrap_err(), cost)
    });
    assert_eq!(outcomes[2].0.kind, crate::FailureKind::CallDepth);
    assert_eq!([&outcomes[1], &outcomes[3]], [&outcomes[0]; 2]);
}
