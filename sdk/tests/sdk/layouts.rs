//! Numbered layouts: which steps run, and in which order.

use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{Context, Failure, Layout, QueryContext, Response, StateMachine, Step, codes};

/// A query answers all that commands and steps have noted.
struct Notes;

fn note(context: &Context<'_>, text: &[u8]) -> Result<(), Failure> {
    context.put(b"notes", &[Notes::query(context, b"")?.as_bytes(), text].concat());
    Ok(())
}

impl StateMachine for Notes {
    fn apply(context: &Context<'_>, command: &[u8]) -> Result<Response, Failure> {
        note(context, command).map(|()| Response::empty())
    }

    fn query(context: &QueryContext<'_>, _: &[u8]) -> Result<Response, Failure> {
        Ok(context.get(b"notes").map_or_else(Response::empty, Response::from))
    }
}

const THREE: Step = Step::new(3, |context| note(context, b"+3"), |context| note(context, b"-3"));
const FOUR: Step = Step::new(4, |context| note(context, b"+4"), |context| note(context, b"-4"));
const LAYOUT: Layout = Layout::new(4, &[THREE, FOUR])
    .takes_over(&[("kv", |context, migration| note(context, migration.from_version.as_bytes()))]);

raft_kv_sdk::plugin!(Notes, name: "notes", layout: LAYOUT, instances: clean);

#[test]
fn exactly_the_steps_between_two_layouts_run_in_order() {
    for (from, to, ran) in [(2, 4, "+3+4"), (3, 4, "+4"), (4, 4, ""), (4, 3, "-4"), (4, 2, "-4-3")]
    {
        let mut host = TestHost::<Notes>::new();
        assert_eq!(host.migrate_layout(&LAYOUT, from, to), Ok(()));
        assert_eq!(host.query(b""), Ok(ran.into()), "{from} to {to}");
    }
}

#[test]
fn a_missing_step_fails_the_whole_migration() {
    let mut host = TestHost::<Notes>::new();
    for (from, to) in [(1, 4), (4, 1)] {
        let failure = host.migrate_layout(&LAYOUT, from, to).unwrap_err();
        assert!(failure.message.contains("between layouts 1 and 2"), "{failure}");
        assert!(host.stored().is_empty());
    }
}

#[test]
fn a_takeover_runs_its_own_conversion_and_no_step() {
    let mut host = TestHost::<Notes>::new();
    assert_eq!(host.take_over(&LAYOUT, "lock", "1.0.0").unwrap_err().code, codes::NO_MIGRATION);
    assert_eq!(host.take_over(&LAYOUT, "kv", "0.3.1"), Ok(()));
    assert_eq!(host.query(b""), Ok(b"0.3.1".to_vec()));
}

#[test]
fn steps_that_do_not_lead_to_the_layout_are_refused() {
    let wrong: [(u32, &[Step]); 4] =
        [(0, &[]), (3, &[THREE, FOUR]), (5, &[THREE, FOUR]), (4, &[FOUR, FOUR])];
    for (number, steps) in wrong {
        assert!(std::panic::catch_unwind(|| Layout::new(number, steps)).is_err(), "{number}");
    }
}
