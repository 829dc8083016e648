//! A node's records on the test hosts.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use raft_kv_sdk::object::workflow::Workflow;
use raft_kv_sdk::record::{Call, Ending, Entry, FaultKind, Outcome, Ranges, Record};
use raft_kv_sdk::testing::{KeySpace, Replayed};
use raft_kv_sdk::{object::Methods, prelude::*, testing::TestObjects};

#[object(name = "till", workflows = 2)]
pub struct Till {
    sum: u64,
    prices: Table<String, u64>,
}

#[methods]
impl Till {
    pub fn add(&mut self, cx: &Cx, name: String, price: u64) -> u64 {
        self.prices.insert(&name, price);
        self.sum += price;
        cx.timer(0_u64).after(Duration::from_secs(1)).close();
        self.sum
    }

    pub fn total(&self) -> u64 {
        self.prices.values().sum()
    }

    pub fn sum(&self) -> u64 {
        self.sum
    }

    pub fn audit(&mut self, cx: &Cx) {
        cx.start("audit").check(7);
    }

    #[timer]
    fn close(&mut self) {
        self.sum = 0;
    }

    #[workflow]
    async fn check(_wf: Workflow, sum: u64) -> Result<u64> {
        Ok(sum)
    }
}

#[object(name = "till", layout = 2, step(2, up = to_cents))]
pub struct InCents {
    sum: u64,
    prices: Table<String, u64>,
}

#[methods]
impl InCents {
    pub fn total(&self) -> (u64, u64) {
        (self.sum, self.prices.values().sum())
    }
}

fn to_cents(row: &mut StoredRow) -> Result {
    row.table("prices", |euros: u64| euros * 100)
}

/// The whole slot of a till with one price, and a call ten seconds later.
fn record(entry: Entry, input: &str, ending: Ending) -> Record {
    let mut tills = TestObjects::<Till>::new();
    tills.at("t").add("tea".into(), 3).unwrap();
    let (rows, time_ms): (KeySpace, _) = (tills.stored().clone(), tills.time_ms() + 10_000);
    let key = if entry == Entry::Wake { Vec::new() } else { b"t".to_vec() };
    let (input, seed) = (input.into(), [7; 32]);
    Record {
        fuel_limit: 100_000_000,
        known: Ranges::whole(),
        rows,
        call: Call {
            entry,
            slot: 5,
            slots: 16,
            index: 9,
            time_ms,
            seed,
            input,
            key,
            ..Call::default()
        },
        outcome: Outcome { ending, ..Outcome::default() },
        ..Record::default()
    }
}

fn replay<O: Methods>(objects: &mut TestObjects<O>, record: &Record) -> Replayed {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let name = format!("{}.record", COUNT.fetch_add(1, Ordering::Relaxed));
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR"))
        .join(format!("{}-{name}", std::process::id()));
    std::fs::write(&path, record.to_string()).unwrap();
    objects.replay(path)
}

fn panicked() -> Ending {
    Ending::Fault { kind: FaultKind::Panic, message: "index out of bounds".into() }
}

#[test]
fn a_mended_fault_passes_and_the_host_holds_its_state() {
    let (mut tills, add) = (TestObjects::<Till>::new(), r#"add {"name":"jam","price":4}"#);
    let mut record = record(Entry::Apply, add, panicked());
    let replayed = replay(&mut tills, &record);
    assert!(replayed.passes() && replayed.differences.faults, "{replayed}");
    assert_eq!(tills.at("t").total().unwrap(), 7);
    record.outcome = replayed.outcome;
    assert!(replay(&mut tills, &record).differences.is_empty());
    record.outcome.ending = Ending::Answer("8".into());
    let replayed = replay(&mut tills, &record);
    assert!(!replayed.passes() && replayed.differences.names() == ["answers"], "{replayed}");
}

#[test]
fn a_timer_is_replayed_at_its_recorded_time() {
    let mut tills = TestObjects::<Till>::new();
    assert!(replay(&mut tills, &record(Entry::Wake, "", panicked())).passes());
    assert_eq!(tills.at("t").sum().unwrap(), 0);
}

#[test]
fn a_first_turn_is_a_part_of_its_command() {
    let mut record = record(Entry::Apply, "audit {}", panicked());
    let mut tills = TestObjects::<Till>::new();
    assert_eq!(replay(&mut tills, &record).outcome.messages.len(), 1);
    record.call.turn_seed = Some([8; 32]);
    let mut tills = TestObjects::<Till>::new();
    let replayed = replay(&mut tills, &record);
    assert!(replayed.outcome.messages.is_empty(), "{replayed}");
    assert_eq!(tills.of::<Till>().run("t", "audit").unwrap()["result"], 7);
}

#[test]
fn rows_of_an_older_layout_are_migrated_first() {
    let mut record = record(Entry::Query, "total {}", Ending::Answer("[3,300]".into()));
    // A node records the object's tables and fields, and not the whole slot.
    record.known = Ranges::default();
    record.known.add(b"\x06t\0\x01\x01", Some(b"\x06t\0\x01\x02"));
    record.known.add_key(b"\x08t");
    record.rows.retain(|key, _| record.known.contains(key));
    let replayed = replay(&mut TestObjects::<InCents>::new(), &record);
    assert!(replayed.passes() && replayed.outcome.has_incomparable_writes, "{replayed}");
}

#[test]
#[should_panic(expected = "which is not in the record")]
fn a_key_outside_the_record_is_not_taken_for_absent() {
    let mut record = record(Entry::Query, "sum {}", panicked());
    (record.known, record.rows) = Default::default();
    replay(&mut TestObjects::<Till>::new(), &record);
}

#[test]
#[should_panic(expected = "beyond the rows in the record")]
fn a_scan_does_not_end_where_the_record_does() {
    let mut record = record(Entry::Query, "total {}", panicked());
    record.known = Ranges::default();
    // The key after each row is unknown.
    let mut start = Vec::new();
    for key in record.rows.keys() {
        record.known.add(&start, Some(&[&key[..], &[0]].concat()));
        start = [&key[..], &[0, 0]].concat();
    }
    record.known.add(&start, None);
    replay(&mut TestObjects::<Till>::new(), &record);
}
