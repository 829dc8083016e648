//! Kept faults, recordings and shadow trials.

use std::{thread, time::Instant};

use raft_kv_sandbox::{Invocation, MemoryStorage};
use raft_kv_sdk::record::{Outcome, Record};

use super::{keys::switched_to, *};

const ADD: u8 = 0;
const TRAP: u8 = 1;
const REFUSE: u8 = 2;

/// A payload is an operation and a key. It answers with the key's count. A command then adds one, and `ADD` keeps that.
const COUNTER: &str = r#"(module
  (@custom "raftkv" "name=counter\nversion=1.0.0\nabi=1\n")
  (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
  (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
  (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
  (import "raftkv_v1" "emit" (func $emit (param i32 i32 i32 i32)))
  (memory (export "memory") 17)
  (func $pull (result i32) (i64.ge_s (call $next (i32.const 64) (i32.const 1048576)) (i64.const 0)))
  (func $run (param $writes i32)
    (loop $again
      (if (i32.eqz (call $pull)) (then (return)))
      (i32.store (i32.const 0) (i32.const 0))
      (drop (call $get (i32.const 65) (i32.const 1) (i32.const 0) (i32.const 4)))
      (call $respond (i32.const 0) (i32.const 4))
      (if (local.get $writes) (then
        (call $emit (i32.const 65) (i32.const 1) (i32.const 0) (i32.const 4))
        (i32.store (i32.const 8) (i32.add (i32.load (i32.const 0)) (;step;) (i32.const 1)))
        (call $put (i32.const 65) (i32.const 1) (i32.const 8) (i32.const 4))))
      (if (i32.eq (i32.load8_u (i32.const 64)) (;trap;) (i32.const 1)) (then unreachable))
      (if (i32.eq (i32.load8_u (i32.const 64)) (i32.const 2))
        (then (call $fail (i32.const 7) (i32.const 0) (i32.const 0))))
      (br $again)))
  (func (export "apply") (call $run (i32.const 1)))
  (func (export "query") (call $run (i32.const 0))) (;more;))"#;

fn reusing(module: &str) -> String {
    module.replace("abi=1", r"abi=1\ninstances=reuse")
}

fn next_version(module: &str) -> String {
    module.replace("version=1.0.0", "version=1.1.0")
}

/// The next version, with layout 2 and this body of `migrate`.
fn migrating(body: &str) -> String {
    let migrate = format!(r#"(func (export "migrate") (drop (call $pull)) {body})"#);
    next_version(COUNTER).replace("abi=1", r"abi=1.1\nlayout=2").replace("(;more;)", &migrate)
}

fn command(operation: u8, slot: u32, key: u8) -> Command {
    Command { slot, payload: vec![operation, key].into(), ..Command::default() }
}

fn until<T>(mut found: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(found) = found() {
            return found;
        }
        assert!(Instant::now() < deadline, "the reruns did not finish");
        thread::yield_now();
    }
}

fn lease(id: u64, purpose: SamplingPurpose) -> SamplingLease {
    SamplingLease { keyspace: 0, id, purpose, groups: [GROUP].into(), is_closing: false }
}

fn record_of(call: &KeptCall) -> Record {
    Record::parse(call.record.as_ref().unwrap().as_bytes()).unwrap()
}

impl Fixture {
    fn running(&self) -> PluginId {
        self.machine.shard(GROUP).unwrap().record().plugin
    }

    fn add_module(&self, module: &str) -> PluginId {
        self.machine.plugins().add(&wat::parse_str(module).unwrap(), Path::new("a test")).unwrap()
    }

    fn shadow(&self, id: u64, plugin: PluginId) -> SamplingLease {
        let candidate =
            Candidate { plugin, allowance: None, config: None, running: self.running() };
        let lease = lease(id, SamplingPurpose::Shadow(candidate));
        self.machine.sample(lease.clone()).unwrap();
        lease
    }

    fn report(&self, lease: &SamplingLease) -> SamplingReport {
        let closing = SamplingLease { is_closing: true, ..lease.clone() };
        until(|| Some(self.machine.sample(closing.clone()).unwrap()).filter(|it| it.pending == 0))
    }

    fn await_faults(&self, count: usize) -> Vec<Arc<KeptCall>> {
        until(|| Some(self.machine.faults(0)).filter(|faults| faults.len() >= count))
    }

    fn replay(&self, plugin: &PluginId, record: &Record) -> Outcome {
        let (module, mut rows) = (self.machine.plugin(plugin).unwrap(), MemoryStorage::default());
        for (key, value) in &record.rows {
            rows.insert(record.call.slot, key, value);
        }
        let (invocation, limits) = (Invocation::from_record(&record.call), Limits::default());
        let executors = &self.machine.long_readers;
        let rerun = executors.run(|it| it.rerun(&module, &limits, &invocation, Box::new(rows)));
        rerun.unwrap().outcome
    }
}

fn random_entries(mut seed: u64) -> Vec<Entry> {
    let mut below = move |bound: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    };
    let mut commands = || {
        let count = 1 + below(6);
        let mut one = || command(below(8).saturating_sub(5) as u8, below(2) as u32, below(3) as u8);
        Vec::from_iter((0..count).map(|_| one()))
    };
    (7..31).map(|index| entry(index, index, commands())).collect()
}

#[test]
fn sampling_changes_nothing_and_a_version_bump_never_differs_and_each_record_replays() {
    for seed in 0..4 {
        let module = if seed % 2 == 0 { COUNTER.to_owned() } else { reusing(COUNTER) };
        let (plain, armed) = (switched_to(&module), switched_to(&module));
        let trial = armed.shadow(1, armed.add_module(&next_version(&module)));
        let recording = lease(2, SamplingPurpose::Recording { key: "a".into(), slot: Slot(1) });
        armed.machine.sample(recording.clone()).unwrap();
        let (entries, mut outcomes) = (random_entries(seed), Vec::new());
        for batch in entries.chunks(3) {
            outcomes.extend(armed.apply(batch.to_vec()));
        }
        let (tried, recorded) = (armed.report(&trial), armed.report(&recording));
        assert_eq!(outcomes, plain.apply(entries), "seed {seed}");
        assert_eq!(armed.state(), plain.state(), "seed {seed}");
        let checksum =
            |of: &Fixture| of.machine.reader(GROUP, Freshness::Any).unwrap().checksum().unwrap();
        assert_eq!(checksum(&armed), checksum(&plain), "seed {seed}");

        let counts = &tried.methods["(command)"];
        let (seen, compared) = (outcomes.len() as u64, counts.compared);
        assert_eq!(
            *counts,
            MethodCounts { seen, compared, ..MethodCounts::default() },
            "seed {seed}"
        );
        assert!(compared >= 16 && tried.calls.is_empty() && !recorded.calls.is_empty());
        assert!(recorded.calls.iter().all(|call| record_of(call).call.slot == 1));
        for call in recorded.calls.iter().chain(&armed.await_faults(1)) {
            let record = record_of(call);
            assert_eq!(armed.replay(&armed.running(), &record), record.outcome, "seed {seed}");
        }
    }
}

#[test]
fn a_fault_is_kept_with_its_batchs_earlier_writes_until_its_keyspace_is_gone() {
    let fixture = switched_to(&reusing(COUNTER));
    let commands = [ADD, REFUSE, ADD, TRAP, ADD].map(|operation| command(operation, 1, b'a'));
    fixture.apply(vec![entry(7, 2, commands.to_vec())]);
    let request = vec![TRAP, b'a'].into();
    let query = Query { slot: Slot(1), request, key: None, caller: None };
    LatestRead::run(&fixture.machine, GROUP, Freshness::Latest, query).unwrap().unwrap();
    let mut faults = fixture.await_faults(2);
    faults.sort_by_key(|fault| fault.method.clone());
    let seen = faults.iter().map(|fault| {
        (
            fault.method.as_str(),
            fault.place,
            fault.summary.as_str(),
            record_of(fault).rows[&b"a"[..]][0],
        )
    });
    let expected = [
        ("(command)", Some((7, 3)), "trap: unreachable", 2),
        ("(query)", None, "trap: unreachable", 3),
    ];
    assert_eq!(Vec::from_iter(seen), expected);
    assert_eq!(record_of(&faults[0]).call.slots, 10);
    assert!(fixture.machine.faults(1).is_empty());
    fixture.machine.destroy_replica(GROUP, ReplicaId(1)).unwrap();
    assert!(fixture.machine.faults(0).is_empty());
}

#[test]
fn a_storm_of_faults_leaves_room_for_another_method_and_a_large_call_is_listed_with_the_reason() {
    let fixture = switched_to(COUNTER);
    let request = vec![TRAP; 600_000].into();
    let query = Query { slot: Slot(1), request, key: None, caller: None };
    fixture.apply(vec![entry(7, 2, vec![command(TRAP, 1, 0); 500])]);
    fixture.machine.reader(GROUP, Freshness::Latest).unwrap().query(&[query], false).unwrap();
    fixture.apply(vec![entry(8, 2, vec![command(TRAP, 1, 0); 500])]);
    let rare = |fault: &Arc<KeptCall>| fault.method == "(query)";
    let faults = until(|| Some(fixture.await_faults(16)).filter(|all| all.iter().any(rare)));
    assert_eq!(faults.len(), 16);
    let large = faults.into_iter().find(rare).unwrap();
    assert!(
        large.record.as_ref().is_err_and(|reason| reason.contains("1 MiB")),
        "{}",
        large.summary
    );
}

#[test]
fn trials_at_once_count_each_kind_of_difference_and_their_examples_replay() {
    let fixture = switched_to(COUNTER);
    let changed =
        |from: &str, to: &str| fixture.add_module(&next_version(COUNTER).replace(from, to));
    let candidates = [
        changed("(;step;) (i32.const 1)", "(i32.const 2)"),
        changed("(call $respond (i32.const 0) (i32.const 4))", ""),
        changed("(call $emit (i32.const 65) (i32.const 1) (i32.const 0) (i32.const 4))", ""),
        changed("(;trap;) (i32.const 1)", "(i32.const 0)"),
    ];
    let trials =
        Vec::from_iter((0..).zip(candidates).map(|(id, plugin)| fixture.shadow(id, plugin)));
    let one_more = SamplingLease { id: 9, ..trials[0].clone() };
    assert!(matches!(fixture.machine.sample(one_more), Err(SamplingError::TooMany)));
    let other = SamplingLease { id: 1, ..trials[0].clone() };
    assert!(matches!(fixture.machine.sample(other), Err(SamplingError::OtherPurpose)));
    fixture.apply(vec![entry(7, 2, vec![command(ADD, 1, 0); 5])]);
    let all = || MethodCounts { seen: 5, compared: 5, differing: 5, ..MethodCounts::default() };
    let expected = [
        MethodCounts { writes: 5, ..all() },
        MethodCounts { answers: 5, ..all() },
        MethodCounts { events: 5, ..all() },
        MethodCounts { faults: 5, ..all() },
    ];
    for ((trial, plugin), expected) in trials.iter().zip(candidates).zip(expected) {
        let report = fixture.report(trial);
        assert_eq!((&report.methods["(command)"], report.calls.len()), (&expected, 3));
        assert_eq!(fixture.report(trial).methods, report.methods, "a poll can be repeated");
        let example = record_of(&report.calls[2]);
        assert_eq!(fixture.replay(&fixture.running(), &example), example.outcome);
        assert!(!fixture.replay(&plugin, &example).differences(&example.outcome).is_empty());
        fixture.machine.end_sampling(0, trial.id);
    }
    assert!(fixture.machine.faults(0).is_empty(), "the keyspace lists a candidate's fault");
}

#[test]
fn each_later_kind_of_difference_gets_one_example() {
    let fixture = switched_to(COUNTER);
    // It adds 2, and traps at `REFUSE` instead of `TRAP`.
    let candidate = next_version(COUNTER)
        .replace("(;step;) (i32.const 1)", "(i32.const 2)")
        .replace("(;trap;) (i32.const 1)", "(i32.const 2)");
    let trial = fixture.shadow(1, fixture.add_module(&candidate));
    let operations = [ADD, ADD, ADD, ADD, TRAP, TRAP, REFUSE, REFUSE, ADD];
    fixture.apply(vec![entry(7, 2, operations.map(|it| command(it, 1, b'a')).to_vec())]);
    let report = fixture.report(&trial);
    let headings = report.calls.iter().map(|call| call.summary.lines().next().unwrap());
    let (writes, mended) =
        ("differs in writes", "differs in answers: only the running version faults");
    assert_eq!(Vec::from_iter(headings), [writes, writes, writes, mended, "differs in faults"]);
}

#[test]
fn a_mended_fault_differs_in_its_answer_and_no_record_has_a_row_that_was_not_read() {
    let fixture = switched_to(COUNTER);
    let mended = next_version(COUNTER).replace("(;trap;) (i32.const 1)", "(i32.const 9)");
    let trial = fixture.shadow(1, fixture.add_module(&mended));
    let commands = vec![command(ADD, 1, b'a'), command(ADD, 1, b'b'), command(TRAP, 1, b'a')];
    fixture.apply(vec![entry(7, 2, commands)]);
    let report = fixture.report(&trial);
    let all = MethodCounts { seen: 3, compared: 3, ..MethodCounts::default() };
    let expected = MethodCounts { differing: 1, answers: 1, mended: 1, ..all };
    assert_eq!(report.methods["(command)"], expected);
    for call in [&report.calls[0], &fixture.await_faults(1)[0]] {
        assert_eq!(Vec::from_iter(record_of(call).rows.into_keys()), [b"a"]);
    }
}

#[test]
fn a_candidate_with_a_new_layout_gets_migrated_rows_and_a_failed_migration_is_its_fault() {
    let fixture = switched_to(COUNTER);
    fixture.apply(vec![entry(7, 2, vec![command(ADD, 1, b'a'), command(ADD, 1, b'b')])]);
    let resets_a = "(i32.store8 (i32.const 0) (i32.const 97))
        (call $put (i32.const 0) (i32.const 1) (i32.const 8) (i32.const 4))";
    let [resetting, failing] = [(1, resets_a), (2, "unreachable")]
        .map(|(id, body)| fixture.shadow(id, fixture.add_module(&migrating(body))));
    fixture.apply(vec![entry(8, 3, vec![command(ADD, 1, b'a'), command(ADD, 1, b'b')])]);
    let both =
        || MethodCounts { seen: 2, compared: 2, writes_not_compared: 2, ..MethodCounts::default() };
    let report = fixture.report(&resetting);
    assert_eq!(
        report.methods["(command)"],
        MethodCounts { differing: 1, answers: 1, events: 1, ..both() }
    );
    let example = record_of(&report.calls[0]);
    assert!(example.plugin.layout == 2 && example.outcome.has_incomparable_writes);
    let rows = Vec::from_iter(example.rows);
    assert_eq!(rows, [(b"a".to_vec(), vec![0_u8; 4])], "it has the migrated row only");
    let report = fixture.report(&failing);
    assert_eq!(report.methods["(command)"], MethodCounts { differing: 2, faults: 2, ..both() });
    assert!(report.calls[0].summary.contains("migration"), "{}", report.calls[0].summary);
}

#[test]
fn a_trial_reports_leftover_memory_and_another_version_and_samples_only_its_groups() {
    let forgetful = reusing(COUNTER).replace("(i32.store (i32.const 0) (i32.const 0))", "");
    let fixture = switched_to(&forgetful);
    let itself = fixture.shadow(1, fixture.running());
    let unled = SamplingLease { id: 2, groups: [].into(), ..itself.clone() };
    let stale =
        Candidate { plugin: fixture.running(), allowance: None, config: None, running: [7; 32] };
    let stale = lease(3, SamplingPurpose::Shadow(stale));
    for lease in [&unled, &stale] {
        fixture.machine.sample(lease.clone()).unwrap();
    }
    // The last call finds no row, and answers with the count that the second has read.
    fixture.apply(vec![entry(7, 2, [0, 0, 1].map(|key| command(ADD, 1, key)).to_vec())]);
    let counts = |lease| fixture.report(lease).methods.remove("(command)");
    let seen = || MethodCounts { seen: 3, ..MethodCounts::default() };
    assert_eq!(counts(&itself), Some(MethodCounts { compared: 2, not_deterministic: 1, ..seen() }));
    assert_eq!(counts(&unled), None);
    let not_compared = [(NotCompared::OtherVersion, 3)].into();
    assert_eq!(counts(&stale), Some(MethodCounts { not_compared, ..seen() }));
}
