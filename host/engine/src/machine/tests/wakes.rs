//! Wake times, and the commands that wake a plugin.

use raft_kv_topology::wake_command;

use super::{keys::switched_to, *};

/// A command's byte is a wake time, and 13 fails after it is set. A wake fails unless it is a retry.
pub(super) const SETS_WAKES: &str = r#"(module
    (@custom "raftkv" "name=waking\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "wake_at" (func $wake_at (param i64)))
    (import "raftkv_v1" "is_wake" (func $is_wake (result i32)))
    (memory (export "memory") 1)
    (func (export "apply") (export "query") (local $length i64)
        (loop $again
            (local.set $length (call $next (i32.const 0) (i32.const 4096)))
            (if (i64.lt_s (local.get $length) (i64.const 0)) (then (return)))
            (if (i64.eqz (local.get $length)) (then unreachable))
            (br_if $again (call $is_wake))
            (call $wake_at (i64.load8_u (i32.const 0)))
            (br_if $again (i32.ne (i32.load8_u (i32.const 0)) (i32.const 13)))
            unreachable)))"#;

pub(super) fn set(slot: u32, time_ms: u8) -> Command {
    Command { slot, payload: vec![time_ms].into(), ..Command::default() }
}

/// The times and slots of the wakes to come.
pub(super) fn queued(fixture: &Fixture) -> Vec<(u64, u32)> {
    let shard = fixture.machine.shard(GROUP).unwrap();
    if shard.wake_times().earliest(1).is_none() {
        fixture.machine.load_wake_times(&shard).unwrap();
    }
    let wakes = shard.wake_times().earliest(usize::MAX).unwrap();
    wakes.iter().map(|wake| (wake.time_ms, wake.slot.0)).collect()
}

#[test]
fn wake_times_and_the_state_hash_do_not_depend_on_batching() {
    let wake = |slot| wake_command(Slot(slot), true);
    let entries = |last_ms| {
        let commands =
            [set(1, 50), set(1, 60), set(2, 40), set(2, 13), set(3, 20), wake(3), wake(3)];
        let commands =
            commands.into_iter().chain([set(4, 20), wake(4), set(4, 90), set(4, last_ms)]);
        (7..)
            .zip(commands)
            .map(|(index, command)| entry(index, 2, vec![command]))
            .collect::<Vec<_>>()
    };
    let [together, apart, other] = [SETS_WAKES; 3].map(switched_to);
    // This one follows the batches, and the first is loaded after them.
    assert_eq!(queued(&apart), []);
    let outcomes: Vec<_> = entries(80).into_iter().flat_map(|one| apart.apply(vec![one])).collect();
    assert_eq!(together.apply(entries(80)), outcomes);
    assert_eq!(together.state(), apart.state());
    for fixture in [&together, &apart] {
        assert_eq!(queued(fixture), [(40, 2), (50, 1), (80, 4)]);
    }
    other.apply(entries(81));
    assert_ne!(other.state().state_hash, together.state().state_hash);
    let shard = other.machine.shard(GROUP).unwrap();
    assert_eq!(raft_kv_topology::Surroundings::is_empty(&*other.machine, shard.record()), Ok(true));
}

#[test]
fn a_failed_wake_stays_stored_backs_off_and_is_a_fault_but_no_command_of_the_canary() {
    let fixture = switched_to(SETS_WAKES);
    fixture.apply(vec![entry(7, 2, vec![set(1, 50)])]);
    assert_eq!(queued(&fixture), [(50, 1)]);
    let backoffs = [0, 100, 200, 400, 800, 1600, 3200, 6400, 12_800, 25_600, 30_000, 30_000];
    for (index, backoff_ms) in (8..).zip(backoffs) {
        fixture.apply(vec![entry(index, 1000, vec![wake_command(Slot(1), false)])]);
        assert_eq!(queued(&fixture), [(1000 + backoff_ms, 1)]);
    }
    assert_eq!(fixture.machine.shard(GROUP).unwrap().wake_times().oldest_ms(), Some(50));
    assert_eq!(fixture.machine.storage().wake_time(Slot(1)).unwrap(), Some(50));
    fixture.apply(vec![entry(20, 1000, vec![wake_command(Slot(1), true), set(2, 0)])]);
    assert_eq!(queued(&fixture), [(1000, 2)], "a time in the past does not jump the queue");
    let tally = fixture.machine.shard(GROUP).unwrap().tally();
    assert_eq!((tally.commands(), tally.faults()), (2, 12));
    assert!(tally.first_fault().starts_with("in a wake: "));
    assert!(tally.last_wake_fault_at().is_some());
}

#[test]
fn only_a_module_that_takes_wakes_gets_them_and_its_activation_arms_the_slots_with_data() {
    let fixture = fixture();
    let activate = |index, epoch, module| {
        let plugin = fixture.machine.plugins().add(module, Path::new("a test")).unwrap();
        let (allowance, config) = Default::default();
        let change =
            ShardChange::Activate { plugin, allowance, force: false, config, restores: None };
        let (kind, structural) = (EntryKind::Structural as i32, change.encode());
        let outcomes =
            fixture.apply(vec![Entry { kind, structural, epoch, ..entry(index, 1, Vec::new()) }]);
        assert!(matches!(outcomes[..], [CommandOutcome::Applied(_)]), "{outcomes:?}");
    };
    fixture.apply(vec![entry(6, 1, vec![put(3, "a", "1"), put(7, "b", "2")])]);
    activate(7, 1, KV_WITHOUT_TIMERS);
    assert_eq!(queued(&fixture), []);
    let outcomes = fixture.apply(vec![entry(8, 1, vec![wake_command(Slot(3), false)])]);
    assert_eq!(outcomes, [CommandOutcome::Rejected(Rejection::OtherProtocol)]);
    activate(9, 2, DEFAULT_PLUGIN);
    assert_eq!(queued(&fixture), [(0, 3), (0, 7)]);
}

#[test]
fn a_wake_that_runs_out_of_fuel_is_a_fault_only_if_it_is_a_retry() {
    let spins = "(loop $spin (br_if $spin (call $is_wake))) (if (i64.eqz";
    let fixture = switched_to(&SETS_WAKES.replace("(if (i64.eqz", spins));
    for (index, is_retry, faults) in [(7, false, 0), (8, true, 1)] {
        let outcomes = fixture.apply(vec![entry(index, 2, vec![wake_command(Slot(1), is_retry)])]);
        assert!(matches!(outcomes[..], [CommandOutcome::Failed(_)]), "{outcomes:?}");
        assert_eq!(fixture.machine.shard(GROUP).unwrap().tally().faults(), faults);
    }
}
