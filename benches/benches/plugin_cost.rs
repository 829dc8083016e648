//! Compares a plugin with the same state machine compiled natively, on the same storage. The runs
//! are interleaved in one process, so background load affects both. Each row of the table shows
//! medians of CPU time, and the median of the rounds' ratios.
//!
//! The fourth figure is the ratio in a second comparison, in which the node's own path runs the native
//! code. Its distance from 1 is the node's cost; its distance from the plugin's ratio is WebAssembly's.
//! The last one is the plugin's time in a third comparison, with each call starting from the clean image.
//!
//! An argument (`put`, `read` or `cluster`) chooses a part of the table.

use std::hint::black_box;

use raft_kv_benches::{
    Fixture, GROUP, NativeMachine, PutLog, Replicas, Row, apply, assert_equal_to_native, compare,
    get_request, process_seconds, scan_request, seconds,
};
use raft_kv_engine::{Freshness, Query, QueryReply};
use raft_lite::StateMachine;

// The node's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const ROUNDS: usize = 101;
/// Rounds for the slower benchmarks.
const FEW_ROUNDS: usize = 15;
const HEAD: &str = "| 256-byte values | plugin | native | ratio | ratio without WebAssembly | plugin, from a clean image |\n|---|---|---|---|---|---|\n";
const NOTES: &str = "\
CPU time of one operation, on the node's storage. Every row leaves out the network, gRPC and the router.
Only the rows of three nodes have Raft and its log; they add up all three, and leave out the wait for fsync.
docs/plugin-cost.md explains the columns. For your own plugin: raft-kv-plugin bench --native";

fn puts(fixture: fn() -> Fixture, batch: usize, commands: usize) -> Row {
    let (plugin, native) = (fixture(), NativeMachine::new());
    let run = |machine: &dyn StateMachine, log: &mut PutLog| {
        let entries: Vec<_> = (0..commands / batch).map(|_| log.entry(batch)).collect();
        seconds(|| entries.iter().for_each(|entry| apply(machine, entry)))
    };
    let (mut one, mut other) = (PutLog::new(KEYS, VALUE_BYTES), PutLog::new(KEYS, VALUE_BYTES));
    let what = match batch {
        1 => "put, one command a batch".to_owned(),
        _ => format!("put, batches of {batch}"),
    };
    compare(
        &what,
        (ROUNDS, commands),
        || run(&*plugin.machine, &mut one),
        || run(&native, &mut other),
    )
}

/// Gets, singly and as the client library sends them, and scans of thirty rows. Native gets are always single.
fn reads(fixture: fn() -> Fixture) -> [Row; 3] {
    let (plugin, native) = (fixture(), NativeMachine::new());
    let mut log = PutLog::new(KEYS, VALUE_BYTES);
    for _ in 0..400 {
        let entry = log.entry(64);
        apply(&*plugin.machine, &entry);
        apply(&native, &entry);
    }
    let keys: Vec<Vec<u8>> = (0..5_000).map(|_| log.next_key()).collect();
    let ask = |slot, request| {
        black_box(plugin.query(slot, request));
    };
    let native_gets = || {
        seconds(|| {
            for (slot, request) in keys.iter().map(|key| get_request(key)) {
                black_box(native.get(slot, &request));
            }
        })
    };
    let get = compare(
        "get",
        (ROUNDS, keys.len()),
        || seconds(|| keys.iter().map(|key| get_request(key)).for_each(|(s, r)| ask(s, r))),
        native_gets,
    );
    let ask_at_once = |keys: &[Vec<u8>]| {
        let query = |(slot, request)| Query { slot, request, key: None, caller: None };
        let queries = Vec::from_iter(keys.iter().map(|key| query(get_request(key))));
        let reader = plugin.machine.reader(GROUP, Freshness::Latest).expect("the shard is here");
        let replies = reader.query(&queries, true).expect("it runs").replies;
        assert!(replies.iter().all(|reply| matches!(reply, QueryReply::Done(Ok(_)))));
        assert_eq!(replies.len(), keys.len());
    };
    let batched = compare(
        "get, batches of 64",
        (ROUNDS, keys.len()),
        || seconds(|| keys.chunks(64).for_each(ask_at_once)),
        native_gets,
    );
    let scans: Vec<_> = keys.iter().take(500).map(|key| scan_request(key, 30)).collect();
    let scan = compare(
        "scan of 30 rows",
        (ROUNDS, scans.len()),
        || seconds(|| scans.iter().cloned().for_each(|(slot, request)| ask(slot, request))),
        || {
            seconds(|| {
                for (slot, request) in &scans {
                    black_box(native.query(*slot, request));
                }
            })
        },
    );
    [get, batched, scan]
}

/// Puts through three replicas in one process: Raft, its log with fsync, and the state machine, but no network.
fn replicated(fixture: fn() -> Fixture, at_once: u64, commands: u64) -> Row {
    let plugins: Vec<Fixture> = (0..3).map(|_| fixture()).collect();
    let plugin = Replicas::of(|node| plugins[node].machine.clone() as _);
    let native = Replicas::of(|_| std::sync::Arc::new(NativeMachine::new()) as _);
    let run = |replicas: &Replicas, log: &mut PutLog| {
        let puts: Vec<_> = (0..commands).map(|_| log.command()).collect();
        process_seconds(|| replicas.propose_each(puts, at_once))
    };
    let (mut one, mut other) = (PutLog::new(KEYS, VALUE_BYTES), PutLog::new(KEYS, VALUE_BYTES));
    let callers = if at_once == 1 { "caller" } else { "callers" };
    compare(
        &format!("put on three nodes, {at_once} {callers}"),
        (FEW_ROUNDS, commands as usize),
        || run(&plugin, &mut one),
        || run(&native, &mut other),
    )
}

/// The rows of one part of the table, or of all.
fn measure(fixture: fn() -> Fixture, part: Option<&str>) -> Vec<Row> {
    let is_chosen = |name: &str| part.is_none_or(|part| part == name);
    let mut rows = Vec::new();
    if is_chosen("read") {
        rows.extend(reads(fixture));
    }
    if is_chosen("put") {
        rows.splice(..0, [puts(fixture, 64, 64 * 100), puts(fixture, 1, 2_000)]);
    }
    if is_chosen("cluster") {
        rows.extend([replicated(fixture, 1, 300), replicated(fixture, 100, 5_000)]);
    }
    rows
}

fn table(rows: &[Row], without_webassembly: &[Row], clean: &[Row]) -> String {
    let mut text = HEAD.to_owned();
    let others = without_webassembly.iter().zip(clean);
    for (Row { what, plugin, native, ratio }, (without, clean)) in rows.iter().zip(others) {
        let time = |nanos: f64| format!("{:.2} µs", nanos / 1e3);
        text.push_str(&format!(
            "| {what} | {} | {} | {ratio:.2} | {:.2} | {} |\n",
            time(*plugin),
            time(*native),
            without.ratio,
            time(clean.plugin)
        ));
    }
    text
}

fn main() {
    // `cargo test` also runs this binary, and needs no measurements.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let part = std::env::args().skip(1).find(|argument| !argument.starts_with('-'));
    let fixtures = [Fixture::new, Fixture::without_webassembly, Fixture::with_clean_images];
    fixtures.iter().for_each(|fixture| assert_equal_to_native(&fixture()));
    eprintln!("kv gives the same answers and state as a plugin and natively; measuring");
    let [rows, without, clean] = fixtures.map(|fixture| measure(fixture, part.as_deref()));
    let table = table(&rows, &without, &clean);
    println!("{table}\n{NOTES}");
}
