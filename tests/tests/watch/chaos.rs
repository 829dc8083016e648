//! Fifty watchers, while nodes lose power, pause and are partitioned, shards split, merge and move, and the
//! plugin is swapped. Each has to see exactly the events of the acknowledged writes. Every shard lacks a
//! replica on one of the four nodes, and the watchers use all nodes in turn.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts (8 unless set), but each kind of change and fault
//! happens at least once. `RAFTKV_TEST_SEED` makes the choices.

mod checker;
mod forgeries;
mod losses;
mod operator;
mod streams;
mod watchers;
mod writers;

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use raft_kv_client::{EventKind, RaftKVClient};
use raft_kv_tests::{
    ClusterOptions, NodeOptions,
    chaos::{self, BRIEFLY, ENDS_WITHIN, FaultKind, assert_no_replica_failed, inject_faults},
    generator,
};
use rand::{SeedableRng, rngs::StdRng};

use checker::Checker;
use operator::Operator;
use watchers::{Record, Watchers};
use writers::Writers;

const NODES: usize = 4;
const REPLICAS: usize = 3;
const SLOTS: u32 = 8;
/// A run of this length also has outages after which nodes give their watches up.
const LONG_RUN: Duration = Duration::from_secs(60);
const LONG_OUTAGE_MS: std::ops::Range<u64> = 6_000..13_000;

#[derive(Clone, Debug)]
struct Event {
    kind: EventKind,
    key: String,
    value: String,
    version: u64,
}

fn slot_of(key: &str) -> u32 {
    raft_kv_proto::slot_of(key.as_bytes(), SLOTS)
}

fn summary(records: &[Record]) -> String {
    let events = || records.iter().flat_map(Record::events);
    let [puts, deletes, expiries] = [EventKind::Put, EventKind::Delete, EventKind::Expire]
        .map(|kind| events().filter(|event| event.kind == kind).count());
    let resumes: u64 = records.iter().map(|record| record.resumes).sum();
    assert!(resumes > 0, "no watch was resumed");
    let compacted = records.iter().filter(|record| record.compacted.is_some()).count();
    format!(
        "saw {puts} puts, {deletes} deletes and {expiries} expiries; {resumes} reconnects, {compacted} compacted"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_watchers_see_exactly_the_committed_events() {
    let duration = chaos::duration(8);
    let mut rng = generator();
    let node = NodeOptions::new().default_plugin().shards(2).arg("--slots").arg(SLOTS.to_string());
    let mut cluster = ClusterOptions::new()
        .nodes(NODES)
        .node(node.several_threads().power_cuts())
        .faulty()
        .start();
    // The operator has to know of every move.
    cluster.stop_balancer();
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
    let client = builder.request_timeout(ENDS_WITHIN).connect().await.unwrap();
    let mut operator = Operator::new(client.admin(), StdRng::from_rng(&mut rng)).await;
    let mut watchers = Watchers::start(&cluster, duration, &mut rng).await;
    let writers = Writers::start(&client, &mut rng);

    let kinds = [FaultKind::PowerCut, FaultKind::Pause, FaultKind::Partition];
    let mut plan = kinds.map(|kind| (kind, BRIEFLY)).to_vec();
    if duration >= LONG_RUN {
        plan = kinds
            .into_iter()
            .flat_map(|kind| [plan.clone(), vec![(kind, LONG_OUTAGE_MS)]].concat())
            .collect();
    }
    plan.extend(chaos::partial_faults(&mut rng));
    let is_over = Cell::new(false);
    let end = Instant::now() + duration;
    let changes = async {
        while Instant::now() < end || !operator.has_done_all() {
            assert!(end.elapsed() < ENDS_WITHIN, "only these succeeded: {:?}", operator.done);
            operator.step().await;
            watchers.assert_running();
        }
        is_over.set(true);
    };
    let (faults, ()) = tokio::join!(inject_faults(&mut cluster, &plan, rng, &is_over), changes);

    operator.losses.add_faults(&faults);
    let checker = Checker { journals: writers.finish().await, losses: operator.losses };
    let records = watchers.finish(&checker).await;
    forgeries::assert_all_are_noticed(&checker, &records);
    cluster.agreed_view();
    cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&cluster);
    let writes: usize = checker.journals.iter().map(|journal| journal.writes.len()).sum();
    let (faults, changes, seen) = (faults.len(), operator.done, summary(&records));
    println!("in all: {faults} faults, {changes:?}, {writes} writes; the watchers {seen}");
}
