//! Five plugins side by side, while nodes crash, pause and lose power, shards split, merge and move, plugins are
//! swapped, and a keyspace is deleted and created in the same slots. No client of a lasting keyspace may see an
//! error, each plugin's invariants must hold, and nothing may reach another keyspace.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts (10 unless set), but each kind of change and fault
//! happens at least once. `RAFTKV_TEST_SEED` makes the choices.

mod callers;
#[allow(dead_code, reason = "only the well-behaved versions are used here")]
#[path = "../swaps/module.rs"]
mod counter;
mod transient;

use std::{
    cell::Cell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_client::{Activation, Change, NewKeyspace, OperationState, RaftKVClient};
use raft_kv_tests::{
    ClusterOptions, Load, LoadOptions, NodeOptions,
    chaos::{
        self, BRIEFLY, ENDS_WITHIN, FaultKind, Reshape, assert_no_replica_failed, inject_faults,
        is_done,
    },
    eventually, generator,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::time::sleep;

use callers::Callers;
use counter::Version;
use transient::Transient;

const NODES: usize = 4;
/// Of every keyspace, so that a key has the same relative slot in all of them.
const SLOTS: u32 = 8;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The lasting keyspaces and their plugins. Those that share a plugin get the same keys.
const KEYSPACES: [(&str, &str); 7] = [
    ("default", "kv"),
    ("cache", "kv"),
    ("locks", "lock"),
    ("jobs", "queue"),
    ("bank", "ledger"),
    ("swapped", "vers"),
    ("unswapped", "vers"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Reshape(Reshape),
    Swap,
    Configure,
    Recreate,
}

const STEPS: [Step; 6] = [
    Step::Reshape(Reshape::Split),
    Step::Reshape(Reshape::Merge),
    Step::Reshape(Reshape::Move),
    Step::Swap,
    Step::Configure,
    Step::Recreate,
];

/// No node listens during a blackout.
async fn connect(endpoints: &[String]) -> RaftKVClient {
    eventually("a node to listen", ENDS_WITHIN, async || {
        let builder = RaftKVClient::builder().endpoints(endpoints);
        match builder.request_timeout(REQUEST_TIMEOUT).connect().await {
            Err(raft_kv_client::Error::Connect { .. }) => None,
            connected => Some(connected.unwrap()),
        }
    })
    .await
}

struct Operator {
    rng: StdRng,
    client: RaftKVClient,
    transient: Transient,
    done: BTreeMap<Step, u32>,
}

impl Operator {
    async fn take(&mut self, step: Step) {
        let (keyspace, _) = *KEYSPACES.choose(&mut self.rng).unwrap();
        let admin = self.client.admin();
        let is_done = match step {
            Step::Reshape(kind) => {
                let mut shards = admin.cluster().await.unwrap().shards;
                shards.retain(|shard| shard.keyspace == keyspace);
                let Some(change) = kind.choose(&shards, NODES, &mut self.rng) else { return };
                println!("{change:?}");
                is_done(admin.change(change).await)
            }
            Step::Swap => {
                let swaps = self.done.get(&step).unwrap_or(&0);
                let version = Version::new(2 - (swaps % 2) as u8).text();
                println!("Swap to {version}");
                let change = Change::ActivatePlugin(Activation::new("vers", version));
                is_done(self.client.keyspace("swapped").admin().change(change).await)
            }
            Step::Configure if keyspace == "swapped" => return,
            Step::Configure => {
                println!("Configure {keyspace}");
                let config = self.rng.random::<u64>().to_string();
                is_done(admin.configure_keyspace(keyspace, config).await)
            }
            Step::Recreate => {
                self.transient.recreate(&admin).await;
                true
            }
        };
        if is_done {
            *self.done.entry(step).or_default() += 1;
        }
    }
}

/// Waits for all operations, and checks that each slot of each keyspace has one owner.
async fn settle(client: &RaftKVClient) {
    client.admin().set_balancer(false).await.unwrap();
    let state = eventually("all operations to end", ENDS_WITHIN, async || {
        let state = client.admin().cluster().await.unwrap();
        let runs = state.operations.iter().any(|one| one.state == OperationState::Running);
        let serves = state.shards.iter().all(|shard| shard.state == "serving");
        (!state.balancer && !runs && serves).then_some(state)
    })
    .await;
    let mut owned = BTreeMap::<&str, Vec<u32>>::new();
    for shard in &state.shards {
        let slots = owned.entry(&shard.keyspace).or_default();
        slots.extend(shard.slots.iter().flat_map(|range| range.start..range.end));
        slots.sort_unstable();
    }
    assert_eq!(owned, BTreeMap::from(KEYSPACES.map(|(name, _)| (name, (0..SLOTS).collect()))));
}

async fn create_keyspaces(client: &RaftKVClient) {
    let admin = client.admin();
    admin.upload(Version::new(1).module()).await.unwrap();
    let creations = KEYSPACES[1..].iter().map(|(name, plugin)| {
        let keyspace = NewKeyspace::new(*name).plugin(*plugin).slots(SLOTS).shards(2);
        admin.create_keyspace(keyspace)
    });
    futures::future::try_join_all(creations).await.unwrap();
    admin.upload(Version::new(2).module()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_plugins_keep_their_invariants_and_nothing_crosses_keyspaces() {
    let mut rng = generator();
    let node = NodeOptions::new().default_plugin().shards(2).arg("--slots").arg(SLOTS.to_string());
    let node = node.arg("--replace-after").arg("600").several_threads().power_cuts();
    let mut cluster = ClusterOptions::new().nodes(NODES).node(node).faulty().start();
    let client = connect(&cluster.endpoints()).await;
    create_keyspaces(&client).await;
    let transient = Transient::start(cluster.endpoints(), &client.admin()).await;
    let options =
        LoadOptions { writers: 1, counters: 2, errors_allowed: false, ..LoadOptions::default() };
    let stores = ["default", "cache"].map(|name| client.keyspace(name));
    let mut loads = stores.each_ref().map(|store| Load::start_on(store, options));
    let mut callers = Callers::start(&client);

    let is_over = Cell::new(false);
    let mut plan = vec![
        (FaultKind::Kill, BRIEFLY),
        (FaultKind::Blackout, 0..1),
        (FaultKind::Pause, BRIEFLY),
        (FaultKind::PowerCut, 0..500),
    ];
    plan.extend(chaos::partial_faults(&mut rng));
    let faults = inject_faults(&mut cluster, &plan, StdRng::from_rng(&mut rng), &is_over);
    let mut operator = Operator { rng, client: client.clone(), transient, done: BTreeMap::new() };
    let end = Instant::now() + chaos::duration(10);
    let changes = async {
        while Instant::now() < end || operator.done.len() < STEPS.len() {
            assert!(end.elapsed() < ENDS_WITHIN, "only these succeeded: {:?}", operator.done);
            let step = *STEPS.choose(&mut operator.rng).unwrap();
            if operator.done.len() == STEPS.len() || !operator.done.contains_key(&step) {
                operator.take(step).await;
                callers.check();
                sleep(Duration::from_millis(operator.rng.random_range(0..200))).await;
            }
        }
        is_over.set(true);
    };
    let (faults, ()) = tokio::join!(faults, changes);

    operator.transient.finish(&client.admin()).await;
    let rounds = callers.finish().await;
    for (load, store) in loads.iter_mut().zip(&stores) {
        load.wait_for_acknowledged(1).await;
        load.stop().await;
        load.check(store).await;
        assert!(store.scan(transient::PREFIX).collect().await.unwrap().is_empty());
    }
    settle(&client).await;
    cluster.agreed_view();
    cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&cluster);
    let writes = loads.map(|load| load.tally().acknowledged);
    let faults = faults.len();
    println!("in all: {faults} faults, {:?}, writes {writes:?}, rounds {rounds:?}", operator.done);
}
