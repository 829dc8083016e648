//! Gradual steps: the plugin sees only the new layout, and each row is converted exactly once.

use raft_kv_sdk::storage::{Counter, Map, Queue};
use raft_kv_sdk::testing::{KeySpace, TestHost};
use raft_kv_sdk::{
    Context, Failure, Layout, QueryContext, Random, Response, Row, StateMachine, Step, Timers,
    codes,
};

/// Stores a command under its routing key. Layout 2 has a `+` before each value.
struct Notes;

impl StateMachine for Notes {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        match command {
            b"delete" => context.delete(&context.key()),
            b"remind" => Self::set_timer(context, "remind", context.time_ms() + 1000)?,
            value => context.put(&context.key(), value),
        }
        Ok(Response::empty())
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        if request.is_empty() {
            let (key, value) = (context.key(), context.get(&context.key()));
            let many = context.get_many(&[&key[..], b""]);
            assert!(many.iter().eq([value.as_ref().map(|value| &value[..]), None]));
            assert!(!context.contains(b""));
            return Ok(value.unwrap_or_default().into());
        }
        let scan = if request == b"reverse" { context.scan().reverse() } else { context.scan() };
        let (mut rows, mut all) = (scan.rows(), Vec::new());
        while let Some(row) = rows.next_row() {
            all.extend([row.key, row.value].concat());
        }
        Ok(all.into())
    }
}

impl Timers for Notes {
    fn on_timer(context: &Context<'_>, _: &str) -> Result<(), Failure> {
        context.emit(b"", Self::query(context, b"")?.as_bytes());
        Ok(())
    }
}

fn up(row: Row<'_>) -> Result<Option<Vec<u8>>, Failure> {
    match row.value {
        b"bad" => Err(Failure::new(9, "it is bad")),
        value => Ok(Some([b"+", value].concat())),
    }
}

const PLUS: Step = Step::gradual(2, up, |row| Ok(Some(row.value[1..].to_vec())));
const NOTHING: Step = Step::new(3, |_| Ok(()), |_| Ok(()));
const TWO: Layout = Layout::new(2, &[PLUS]);
const THREE: Layout = Layout::new(3, &[PLUS, NOTHING]);

raft_kv_sdk::plugin!(Notes, wake, layout: TWO);

fn rows(count: u32, value: &[u8]) -> KeySpace {
    (0..count).map(|key| (format!("{:03}", key * 2).into_bytes(), value.to_vec())).collect()
}

fn converting(rows: KeySpace) -> TestHost<Notes> {
    let mut host = TestHost::new();
    *host.stored() = rows;
    host.migrate_layout(&TWO, 1, 2).unwrap();
    host
}

#[test]
fn random_calls_see_the_new_layout_and_a_rollback_is_exact_at_any_point() {
    for seed in 1..=40 {
        let mut random = Random::from_seed([seed; 32]);
        // Old and new values look alike, and a wake converts seven of them.
        let (mut host, mut model) =
            (converting(rows(20, &[b'+'; 20_000])), rows(20, &[b'+'; 20_001]));
        for step in 0..seed * 2 {
            let key = format!("{:03}", random.below(44)).into_bytes();
            host.set_key(&key);
            match random.below(8) {
                0 => host.wake().unwrap(),
                1 => {
                    host.apply(b"delete").unwrap();
                    model.remove(&key);
                }
                2..5 => {
                    host.apply(&[b'+', step]).unwrap();
                    model.insert(key.clone(), vec![b'+', step]);
                }
                _ => {}
            }
            assert!(host.query(b"") == Ok(model.get(&key).cloned().unwrap_or_default()), "{seed}");
            let mut all: Vec<_> =
                model.iter().map(|(key, value)| [&key[..], value].concat()).collect();
            assert!(host.query(b"forward") == Ok(all.concat()), "{seed}");
            all.reverse();
            assert!(host.query(b"reverse") == Ok(all.concat()), "{seed}");
        }
        if seed % 2 == 0 {
            host.migrate_layout(&TWO, 2, 1).unwrap();
            model.values_mut().for_each(|value| *value = value[1..].to_vec());
        }
        host.run_for_ms(0).unwrap();
        assert!(*host.stored() == model, "{seed}");
    }
}

#[test]
fn the_switch_converts_nothing_and_a_wake_a_bounded_part() {
    for (value_len, per_wake) in [(1, 1024), (20_000, 7)] {
        let mut host = converting(rows(1100, &vec![0; value_len]));
        for expected in [0, per_wake] {
            assert_eq!(host.stored().values().filter(|value| value[0] == b'+').count(), expected);
            host.wake().unwrap();
        }
    }
}

#[test]
fn versions_that_cannot_continue_a_conversion_are_refused() {
    let mut host = converting(rows(3, b"v"));
    for layout in [THREE, Layout::new(3, &[NOTHING])] {
        let failure = host.migrate_layout(&layout, 2, 3).unwrap_err();
        assert!(failure.message.starts_with("slot 0 is still being converted to layout 2"));
    }
    let other = const { Layout::new(1, &[]).takes_over(&[("notes", |_, _| Ok(()))]) };
    assert_eq!(host.take_over(&other, "notes", "2.0.0").unwrap_err().code, codes::CONVERTING);
    host.migrate_layout(&Layout::new(2, &[]), 2, 2).unwrap();
    assert_eq!(host.query(b"").unwrap_err().code, codes::CONVERTING);
    assert_eq!(host.apply(b"+").unwrap_err().code, codes::CONVERTING);
    host.migrate_layout(&TWO, 2, 2).unwrap();
    host.run_for_ms(0).unwrap();
    assert_eq!(host.migrate_layout(&THREE, 2, 3), Ok(()));
}

#[test]
fn a_gradual_step_before_another_runs_within_the_switch() {
    let mut host = TestHost::<Notes>::new();
    *host.stored() = rows(3, b"v");
    host.migrate_layout(&THREE, 1, 3).unwrap();
    assert_eq!(*host.stored(), rows(3, b"+v"));
}

#[test]
fn too_much_for_one_switch_is_refused_with_advice() {
    let mut host = TestHost::<Notes>::new();
    *host.stored() = rows(65, &vec![0; 1 << 20]);
    for (from, to, advice) in [(1, 3, "with layout 2 first"), (3, 1, "as a new layout")] {
        assert!(host.migrate_layout(&THREE, from, to).unwrap_err().message.contains(advice));
    }
}

#[test]
fn a_row_under_the_empty_key_refuses_the_switch() {
    let mut host = TestHost::<Notes>::new();
    host.stored().insert(Vec::new(), b"mine".to_vec());
    assert!(host.migrate_layout(&TWO, 1, 2).unwrap_err().message.contains("the empty key"));
}

#[test]
fn a_bad_row_stops_only_the_conversion_and_only_until_it_is_replaced() {
    let mut host = TestHost::<Notes>::new();
    *host.stored() = rows(50, b"v");
    for (key, command) in [("090", "remind"), ("040", "bad")] {
        host.set_key(key);
        host.apply(command.as_bytes()).unwrap();
    }
    host.migrate_layout(&TWO, 1, 2).unwrap();
    let failure = host.run_for_ms(30_000).unwrap_err();
    assert_eq!(failure.message, "the row \"040\" cannot be converted: it is bad");
    assert!(host.logs()[0].1.contains("after row \"038\""), "{:?}", host.logs());
    assert_eq!((&host.events()[0].data[..], host.events()[0].place.time_ms), (&b"+v"[..], 1000));
    host.apply(b"+v").unwrap();
    host.run_for_ms(10_000).unwrap();
    assert_eq!(host.wake_time_ms(), None);
    host.stored().retain(|key, _| !raft_kv_sdk::storage::is_timer_row(key));
    assert_eq!(*host.stored(), rows(50, b"+v"));
}

#[test]
#[should_panic(expected = "the row \"000\" cannot be converted")]
fn a_bad_row_is_never_shown_in_its_old_form() {
    converting(rows(1, b"bad")).query(b"forward").unwrap();
}

#[test]
fn a_collection_converts_only_its_own_values() {
    let row = |key| Row { key, value: &[0, 0, 0, 0, 0, 0, 0, 2] };
    let (double, four) = (|number: u64| Ok(number * 2), Ok(Some(4_u64.to_be_bytes().to_vec())));
    let map = Map::<u8, u64>::per_key("a");
    assert_eq!(map.convert(row(b"\x06key\0\x01\x01a\0\x01k"), double), four);
    assert_eq!(map.convert(row(b"\x06key\0\x01\x01ab\0\x01k"), double), Ok(None));
    assert_eq!(map.convert(row(b"\x01a\0\x01k"), double), Ok(None));
    assert_eq!(Counter::new("a").convert(row(b"\x02a\0\x01"), double), four);
    let queue = Queue::<u64>::new("a");
    assert_eq!(queue.convert(row(b"\x04a\0\x01\0\0\0\0\0\0\0\0"), double), four);
    assert_eq!(queue.convert(row(b"\x04a\0\x01"), double), Ok(None));
}

/// Its wakes always fail, and it sets their work aside for a second.
struct Failing;

impl StateMachine for Failing {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        Notes::apply(context, command)
    }

    fn query(context: &QueryContext<'_>, request: &[u8]) -> Result<Response, Failure> {
        Notes::query(context, request)
    }
}

impl raft_kv_sdk::Wake for Failing {
    fn wake(_: &Context<'_>) -> Result<(), Failure> {
        Err(Failure::new(9, "it fails"))
    }

    fn wake_after_failure(context: &Context<'_>) -> Result<(), Failure> {
        context.wake_at(context.time_ms() + 1000);
        Ok(())
    }
}

#[test]
fn a_conversion_passes_a_failing_handler_whose_retry_succeeds() {
    let mut host = TestHost::<Failing>::new();
    *host.stored() = rows(3000, b"v");
    host.migrate_layout(&TWO, 1, 2).unwrap();
    assert_eq!(host.run_for_ms(1000).unwrap_err().message, "it fails");
    assert!(*host.stored() == rows(3000, b"+v"));
}

#[test]
fn a_retreat_serves_the_new_layout_and_ends_in_a_switch_or_is_undone() {
    const TWICE: Layout =
        Layout::new(3, &[PLUS, Step::gradual(3, up, |row| Ok(Some(row.value[1..].to_vec())))]);
    for seed in 1..=60 {
        let mut random = Random::from_seed([seed; 32]);
        let (mut host, mut model) = (TestHost::<Notes>::new(), rows(20, &[b'+'; 20_001]));
        *host.stored() = rows(20, &[b'+'; 20_000]);
        host.migrate_layout(&TWICE, 2, 3).unwrap();
        let layouts = 1 + random.below(2) as u8;
        for step in 0..seed {
            let key = format!("{:03}", random.below(44)).into_bytes();
            host.set_key(&key);
            match random.below(8) {
                0 => host.advance_ms(60_000),
                1 | 2 => host.wake().unwrap(),
                3 | 4 => host.retreat(layouts).unwrap(),
                _ => {
                    host.apply(&[b'+', b'+', step]).unwrap();
                    model.insert(key, vec![b'+', b'+', step]);
                }
            }
            let all = model.iter().map(|(key, value)| [&key[..], value].concat());
            assert!(host.query(b"forward") == Ok(Vec::from_iter(all).concat()), "{seed}");
        }
        if seed % 2 == 0 {
            host.migrate_layout(&TWICE, 3, 3 - u32::from(layouts)).unwrap();
            model.values_mut().for_each(|value| *value = value[layouts.into()..].to_vec());
        }
        host.run_for_ms(60_000).unwrap();
        assert!(*host.stored() == model, "{seed}");
    }
}

#[test]
#[should_panic(expected = "which cannot hold this value")]
fn a_retreat_refuses_a_write_that_it_would_change() {
    let mut host = converting(rows(1, b"a"));
    host.retreat(1).unwrap();
    host.set_key("000");
    host.apply(b"without a plus").unwrap();
}
