//! Failing timers, a queue at its quota and contended locks, while nodes lose power, pause and are partitioned,
//! and shards split and merge. Each workload's module names its invariants.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts (8 unless set), but each kind of change, fault and
//! [`Situation`] happens at least once. `RAFTKV_TEST_SEED` makes the choices.

mod locks;
mod queue;
mod timers;

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use raft_kv_client::{NewKeyspace, RaftKVClient};
use raft_kv_tests::{
    ClusterOptions, NodeOptions,
    chaos::{
        self, BRIEFLY, ENDS_WITHIN, FaultKind, Reshape, assert_no_replica_failed, inject_faults,
        is_done,
    },
    generator,
};
use rand::{SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{task::JoinSet, time::sleep};

use crate::fixture;

const NODES: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Names, plugins and byte quotas.
const KEYSPACES: [(&str, &str, u64); 3] =
    [("timers", "reminders", 0), ("jobs", "queue", queue::QUOTA_BYTES), ("locks", "lock", 0)];

/// A run proves nothing without each of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    Reshaped(Reshape),
    TimerFailed,
    TimerFired,
    SendRefused,
    AckedWhileFull,
    DeadLetter,
    LockContended,
    LeaseExpired,
}

/// With a split and a merge.
const SITUATIONS: usize = 9;

#[derive(Default)]
struct Run {
    seen: Mutex<BTreeMap<Situation, u64>>,
    is_over: AtomicBool,
}

impl Run {
    fn note(&self, situation: Situation) {
        *self.seen.lock().unwrap().entry(situation).or_default() += 1;
    }

    fn seen(&self) -> BTreeMap<Situation, u64> {
        self.seen.lock().unwrap().clone()
    }

    fn is_over(&self) -> bool {
        self.is_over.load(SeqCst)
    }
}

async fn pause(millis: u64) {
    sleep(Duration::from_millis(millis)).await;
}

async fn reshape(client: RaftKVClient, run: Arc<Run>, mut rng: StdRng) {
    let admin = client.admin();
    while !run.is_over() {
        let (keyspace, ..) = *KEYSPACES.choose(&mut rng).unwrap();
        for kind in [Reshape::Split, Reshape::Merge] {
            let mut shards = admin.cluster().await.unwrap().shards;
            shards.retain(|shard| shard.keyspace == keyspace);
            let Some(change) = kind.choose(&shards, NODES, &mut rng) else { continue };
            println!("{change:?}");
            if is_done(admin.change(change).await) {
                run.note(Situation::Reshaped(kind));
            }
            pause(500).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
async fn failing_timers_a_full_queue_and_contended_locks_keep_their_invariants() {
    let module = fixture::build("reminders", "1.0.0", include_str!("../../fixtures/reminders.rs"));
    let mut rng = generator();
    let node = NodeOptions::new().default_plugin().shards(1).arg("--replace-after").arg("600");
    let mut cluster = ClusterOptions::new().nodes(NODES).node(node.power_cuts()).proxies().start();
    cluster.stop_balancer();
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
    let client = builder.request_timeout(TIMEOUT).connect().await.unwrap();
    let admin = client.admin();
    admin.upload(module.unwrap()).await.unwrap();
    let creations = KEYSPACES.map(|(name, plugin, bytes)| {
        admin.create_keyspace(
            NewKeyspace::new(name).plugin(plugin).slots(4).shards(1).max_bytes(bytes),
        )
    });
    futures::future::try_join_all(creations).await.unwrap();

    let (run, mut tasks) = (Arc::new(Run::default()), JoinSet::new());
    let endpoint = cluster.node(0).endpoint();
    tasks.spawn(timers::work(client.keyspace("timers"), Arc::clone(&run), endpoint));
    tasks.spawn(queue::work(client.keyspace("jobs"), Arc::clone(&run)));
    tasks.spawn(locks::work(client.keyspace("locks"), Arc::clone(&run)));
    tasks.spawn(reshape(client.clone(), Arc::clone(&run), StdRng::from_rng(&mut rng)));

    let (end, is_enough) = (Instant::now() + chaos::duration(8), Cell::new(false));
    let plan =
        [FaultKind::PowerCut, FaultKind::Pause, FaultKind::Partition].map(|kind| (kind, BRIEFLY));
    let supervise = async {
        while Instant::now() < end || run.seen().len() < SITUATIONS {
            assert!(end.elapsed() < ENDS_WITHIN, "only these occurred: {:?}", run.seen());
            let ended = tasks.try_join_next();
            assert!(ended.is_none(), "{ended:?}");
            pause(100).await;
        }
        is_enough.set(true);
    };
    let (faults, ()) = tokio::join!(inject_faults(&mut cluster, &plan, rng, &is_enough), supervise);
    run.is_over.store(true, SeqCst);
    tokio::time::timeout(2 * ENDS_WITHIN, tasks.join_all()).await.expect("the workloads end");
    cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&cluster);
    println!("in all: {} faults, {:?}", faults.len(), run.seen());
}
