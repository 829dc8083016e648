//! An agenda returns the due items, and resumes where the last scan ended.

use raft_kv_sdk::storage::Agenda;
use raft_kv_sdk::testing::TestHost;
use raft_kv_sdk::{Context, Failure, Json, QueryContext, Typed, TypedMachine};
use serde::{Deserialize, Serialize};

const AGENDA: Agenda<String> = Agenda::new("a");

#[derive(Deserialize, Serialize)]
enum Do {
    Insert(u64, String),
    Remove(u64, String),
    Due(usize),
    Discard,
}

struct Diary;

type Host = TestHost<Typed<Diary>>;

impl TypedMachine for Diary {
    type Format = Json;
    type Command = Do;
    type Reply = Vec<(u64, String)>;
    type Query = ();
    type Answer = Option<(u64, String)>;

    fn apply(context: &Context<'_>, command: Do) -> Result<Vec<(u64, String)>, Failure> {
        match command {
            Do::Insert(time_ms, item) => AGENDA.insert(context, time_ms, &item)?,
            Do::Remove(time_ms, item) => AGENDA.remove(context, time_ms, &item)?,
            Do::Discard => _ = AGENDA.discard_if_empty(context)?,
            Do::Due(max) => return AGENDA.due(context, max),
        }
        Ok(Vec::new())
    }

    fn query(context: &QueryContext<'_>, (): ()) -> Result<Option<(u64, String)>, Failure> {
        AGENDA.first(context)
    }
}

/// The time at which the next scan begins.
fn beginning(host: &mut Host) -> u64 {
    let stored = host.stored().get(&b"\x05a\x00\x01"[..]);
    stored.map_or(0, |time| u64::from_be_bytes(time[..8].try_into().expect("a number")))
}

fn run(host: &mut Host, command: Do) -> Vec<(u64, String)> {
    host.send(&command).expect("it succeeds")
}

#[test]
fn what_is_due_comes_in_the_order_of_time_and_stays_until_removed() {
    let mut host = Host::new();
    let pair = |time_ms: u64| (time_ms, time_ms.to_string());
    for time_ms in [30, 10, 20, 500] {
        run(&mut host, Do::Insert(time_ms, time_ms.to_string()));
    }
    host.set_time_ms(25);
    assert_eq!(run(&mut host, Do::Due(9)), [pair(10), pair(20)]);
    assert_eq!(run(&mut host, Do::Due(1)), [pair(10)]);
    assert_eq!(beginning(&mut host), 10);
    for time_ms in [10, 20] {
        run(&mut host, Do::Remove(time_ms, time_ms.to_string()));
    }
    host.set_time_ms(400);
    assert_eq!(run(&mut host, Do::Due(9)), [pair(30)]);
    run(&mut host, Do::Remove(30, "30".into()));
    assert_eq!(run(&mut host, Do::Due(9)), []);
    assert_eq!(beginning(&mut host), 400, "there is nothing before");
    // Inserting an earlier item moves the beginning back.
    run(&mut host, Do::Insert(5, "5".into()));
    assert_eq!(host.ask(&()).expect("it succeeds"), Some(pair(5)));
    assert_eq!(run(&mut host, Do::Due(9)), [pair(5)]);
}

#[test]
fn whoever_takes_none_loses_none() {
    let mut host = Host::new();
    run(&mut host, Do::Insert(10, "10".into()));
    host.set_time_ms(1000);
    assert_eq!(run(&mut host, Do::Due(0)), []);
    assert_eq!(run(&mut host, Do::Due(1)), [(10, "10".to_owned())]);
}

/// In a real store, removals leave tombstones, which scans must skip until compaction.
#[test]
fn what_was_taken_is_behind_the_beginning_however_much_has_the_same_time() {
    let mut host = Host::new();
    for item in ["a", "b", "c"] {
        run(&mut host, Do::Insert(10, item.into()));
    }
    host.set_time_ms(1000);
    for item in ["a", "b"] {
        assert_eq!(run(&mut host, Do::Due(1)), [(10, item.to_owned())]);
        run(&mut host, Do::Remove(10, item.into()));
    }
    assert_eq!(run(&mut host, Do::Due(1)), [(10, "c".to_owned())]);
    let third = [&10_u64.to_be_bytes()[..], b"c\x00\x01"].concat();
    assert_eq!(host.stored().get(&b"\x05a\x00\x01"[..]), Some(&third));
    run(&mut host, Do::Insert(10, "a".into()));
    assert_eq!(run(&mut host, Do::Due(9)), [(10, "a".to_owned()), (10, "c".to_owned())]);
}

#[test]
fn an_agenda_that_is_discarded_leaves_no_row_once_it_is_empty() {
    let mut host = Host::new();
    host.set_time_ms(1000);
    for command in [Do::Insert(10, "a".into()), Do::Due(1), Do::Discard] {
        run(&mut host, command);
    }
    assert_eq!(beginning(&mut host), 10);
    run(&mut host, Do::Remove(10, "a".into()));
    run(&mut host, Do::Discard);
    assert!(host.stored().is_empty());
}
