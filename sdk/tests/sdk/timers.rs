//! Wakes, named timers and events in the test host.

use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{
    Context, Event, Failure, Json, MAX_TOPIC_LEN, QueryContext, Response, StateMachine, Timers,
    Typed, TypedMachine, Wake, codes,
};
use serde::{Deserialize, Serialize};

/// A command sets a timer, or cancels it if it has no time. A timer's name says what its handler does.
struct Alarms;
type Host = TestHost<Typed<Alarms>>;

#[derive(Deserialize, Serialize)]
struct Rang(String);

impl Event for Rang {
    type Format = Json;
}

impl TypedMachine for Alarms {
    type Format = Json;
    type Command = (String, Option<u64>);
    type Reply = bool;
    type Query = String;
    type Answer = Option<u64>;

    fn apply(context: &Context<'_>, (name, time_ms): Self::Command) -> Result<bool, Failure> {
        match time_ms {
            Some(time_ms) => Self::set_timer(context, &name, time_ms).map(|()| true),
            None => Self::cancel_timer(context, &name),
        }
    }

    fn query(context: &QueryContext<'_>, name: String) -> Result<Option<u64>, Failure> {
        Self::timer(context, &name)
    }
}

impl Timers for Alarms {
    const TIMERS_PER_WAKE: u8 = 32;

    fn on_timer(context: &Context<'_>, name: &str) -> Result<(), Failure> {
        assert_eq!(context.caller(), None);
        context.emit_event(context.key(), &Rang(name.to_owned()))?;
        match name {
            "fail" if context.config().is_empty() => Err(Failure::new(7, "broken")),
            "meddle" => {
                Self::cancel_timer(context, "x")?;
                Self::set_timer(context, "y", 50)
            }
            "repeat" => Self::set_timer(context, name, context.time_ms() + 40),
            "spin" => Self::set_timer(context, name, 0),
            _ => Ok(()),
        }
    }
}

raft_kv_sdk::plugin!(Typed<Alarms>, wake, name: "alarms", instances: clean);

fn set(host: &mut Host, key: &str, name: &str, time_ms: u64) {
    host.set_key(key);
    assert_eq!(host.send(&(name.to_owned(), Some(time_ms))), Ok(true));
}

fn rang(host: &mut Host) -> Vec<String> {
    let events = host.take_events().into_iter();
    events
        .map(|event| {
            format!(
                "{}/{}@{}",
                event.topic.escape_ascii(),
                event.decode::<Rang>().0,
                event.place.time_ms
            )
        })
        .collect()
}

#[test]
fn timers_are_set_moved_and_cancelled_for_each_key_and_fire_once() {
    let mut host = Host::new();
    host.set_caller(Some("alice"));
    for (key, time_ms) in [("a", 10), ("b", 90), ("a", 30), ("b", 20), ("c", 5)] {
        set(&mut host, key, "t", time_ms);
    }
    assert_eq!(host.ask(&"t".to_owned()), Ok(Some(5)));
    assert_eq!(host.send(&("t".to_owned(), None)), Ok(true));
    assert_eq!(host.send(&("t".to_owned(), None)), Ok(false));
    host.set_slot(1);
    set(&mut host, "d", "t", 25);
    host.set_slot(0);
    host.run_for_ms(19).unwrap();
    host.wake().unwrap();
    assert_eq!((host.events().len(), host.wake_time_ms()), (0, Some(20)));
    host.run_for_ms(100).unwrap();
    host.wake().unwrap();
    assert_eq!(rang(&mut host), ["b/t@20", "d/t@25", "a/t@30"]);
    assert_eq!((host.time_ms(), host.wake_time_ms()), (119, None));
    assert_eq!(host.stored().len(), 1, "only the agenda's beginning is left");
}

#[test]
fn a_handler_changes_its_own_timer_and_others_of_its_batch() {
    let mut host = Host::new();
    for name in ["meddle", "repeat", "x", "y"] {
        set(&mut host, "a", name, 10);
    }
    host.run_for_ms(60).unwrap();
    assert_eq!(rang(&mut host), ["a/meddle@10", "a/repeat@10", "a/repeat@50", "a/y@50"]);
}

#[test]
fn a_wake_is_bounded_and_timers_set_in_the_past_go_to_the_back() {
    let mut host = Host::new();
    (0..32).for_each(|key| set(&mut host, &key.to_string(), "spin", 1));
    set(&mut host, "z", "t", 2);
    host.set_time_ms(3);
    host.wake().unwrap();
    assert_eq!((rang(&mut host).len(), host.wake_time_ms()), (32, Some(2)));
    host.wake().unwrap();
    assert_eq!(rang(&mut host)[0], "z/t@3");
}

#[test]
fn a_failing_timer_is_retried_with_backoff_and_blocks_no_other() {
    let mut host = Host::new();
    for (key, name) in [("a", "t"), ("c", "t"), ("b\n", "fail")] {
        set(&mut host, key, name, 0);
    }
    let failure = Failure::new(7, r#"timer "fail" of key "b\n": broken"#);
    assert_eq!(host.run_for_ms(3_600_000), Err(failure));
    assert_eq!(rang(&mut host), ["a/t@100", "c/t@200"]);
    let delays: Vec<_> =
        host.logs().iter().filter_map(|(_, line)| line.rsplit(' ').nth(1)).take(12).collect();
    assert_eq!(delays.join(" "), "1 2 4 8 16 32 64 128 256 512 600 600");
    host.set_config("mended");
    host.run_for_ms(600_000).unwrap();
    assert_eq!((rang(&mut host).len(), host.stored().len()), (1, 1));
}

#[test]
fn timers_survive_a_restore_of_the_rows_and_a_clock_that_went_back() {
    let (mut host, mut restored) = (Host::new(), Host::new());
    set(&mut host, "a", "t", 9000);
    host.set_time_ms(5000);
    host.wake().unwrap();
    restored.stored().clone_from(host.stored());
    restored.wake().unwrap();
    set(&mut restored, "b", "t", 10);
    restored.run_for_ms(9000).unwrap();
    assert_eq!(rang(&mut restored), ["b/t@10", "a/t@9000"]);
}

#[test]
fn a_key_and_name_have_the_documented_room() {
    let mut host = Host::new();
    set(&mut host, &"k".repeat(65_536), "abc", 1);
    assert_eq!(host.send(&("abcd".to_owned(), Some(1))).unwrap_err().code, codes::TOO_LONG);
    host.run_for_ms(1).unwrap();
    assert_eq!(host.events().len(), 1);
}

/// A command is a topic, and its first byte a wake time. Every wake asks for another at once.
struct Restless;

impl StateMachine for Restless {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        context.wake_at(command[0].into());
        context.emit(b"raw", b"");
        context.emit_event(command, &Rang(String::new())).map(|()| Response::empty())
    }

    fn query(context: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
        Ok(context.fuel_limit().to_string().into())
    }
}

impl Wake for Restless {
    fn wake(context: &Context<'_>) -> Result<(), Failure> {
        assert!(context.key().is_empty());
        context.wake_at(context.time_ms());
        Ok(())
    }
}

#[test]
fn the_wake_time_only_falls_and_a_failed_command_leaves_no_wake_or_event() {
    let mut host = TestHost::<Restless>::new();
    host.apply_entry(&[[9], [5], [7]]);
    assert_eq!(host.apply(&vec![1; MAX_TOPIC_LEN + 1]).unwrap_err().code, codes::TOO_LONG);
    assert_eq!((host.wake_time_ms(), host.events().len()), (Some(5), 6));
}

#[test]
fn the_plugin_is_told_the_fuel_limit() {
    let mut host = TestHost::<Restless>::new();
    assert_eq!(host.query(b""), Ok("2000000000".into()));
    host.set_fuel_limit(5);
    assert_eq!(host.query(b""), Ok("5".into()));
}

#[test]
#[should_panic(expected = "slot 0 keeps asking for a wake at 5 ms")]
fn endless_wakes_end_the_test() {
    let mut host = TestHost::<Restless>::new();
    host.apply(&[5]).unwrap();
    host.run_for_ms(5).unwrap();
}
