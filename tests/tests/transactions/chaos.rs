//! A bank and lists take transactions while nodes lose power, pause and are partitioned, shards
//! split, merge and move, and plugins are swapped and rolled back. No client may see an error.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts (10 unless set), but each kind of change and fault
//! happens at least once. `RAFTKV_TEST_SEED` makes the choices.

mod bank;
mod checker;
mod lists;

use std::{
    cell::Cell,
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures::future::{join_all, try_join_all};
use raft_kv_backup::Options;
use raft_kv_client::{NewKeyspace, RaftKVClient};
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions,
    chaos::{self, BRIEFLY, ENDS_WITHIN, FaultKind, Operator, inject_faults, renumbered},
    eventually, generator, sized, workspace,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tempfile::TempDir;
use tokio::time::sleep;

use bank::Bank;
use lists::Appends;

const NODES: usize = 4;
/// Of each keyspace, in a long run.
const BACKUPS: u32 = 50;

struct Work {
    bank: Bank,
    appends: Appends,
    /// Since the last fault, on the lists and on the bank.
    calls: [AtomicU32; 2],
    is_over: AtomicBool,
}

impl Work {
    async fn call(self: Arc<Self>, client: RaftKVClient, mut rng: StdRng) {
        let is_bank = client.keyspace_name() == Some("bank");
        while !self.is_over.load(Relaxed) {
            match is_bank {
                true => self.bank.call(&client, &mut rng).await,
                false => self.appends.call(&client, &mut rng).await,
            }
            self.calls[usize::from(is_bank)].fetch_add(1, Relaxed);
            // Most calls follow at once, and so race with the release of the last one's locks.
            if rng.random_bool(0.25) {
                sleep(Duration::from_millis(rng.random_range(0..sized(800, 80)))).await;
            }
        }
    }

    /// Injects faults, then ends the work, and gives their count. Each waits until calls flow again, so that it
    /// meets transactions under way.
    async fn disturb(&self, cluster: &mut Cluster, mut rng: StdRng, may_end: &Cell<bool>) -> usize {
        let mut plan = vec![
            (FaultKind::PowerCut, 0..500),
            (FaultKind::Partition, 1000..3000),
            (FaultKind::Blackout, 0..1),
            (FaultKind::Pause, BRIEFLY),
        ];
        plan.extend(chaos::partial_faults(&mut rng));
        let (mut count, calls_between_faults) = (0, sized(30, 100));
        while count < plan.len() || !may_end.get() {
            let fault = [plan[count % plan.len()].clone()];
            inject_faults(cluster, &fault, StdRng::from_rng(&mut rng), &Cell::new(true)).await;
            count += 1;
            self.calls.iter().for_each(|calls| calls.store(0, Relaxed));
            let healed = Instant::now();
            eventually("calls to flow again", ENDS_WITHIN, async || {
                self.calls
                    .iter()
                    .all(|calls| calls.load(Relaxed) >= calls_between_faults)
                    .then_some(())
            })
            .await;
            println!("  calls flow after {:?}", healed.elapsed());
        }
        self.is_over.store(true, Relaxed);
        count
    }

    /// Backs both keyspaces up again and again, and reads their copies on a spare node. Gives the count.
    async fn back_up(&self, client: &RaftKVClient, spare: &RaftKVClient, every: Duration) -> u32 {
        let mut count = 0;
        let mut restore = async |folder: TempDir| {
            count += 1;
            let copy = spare.keyspace(format!("copy{count}"));
            raft_kv_backup::restore(&copy, folder.path(), &Options::new()).await.unwrap();
            copy
        };
        let mut first_key = 0;
        while !self.is_over.load(Relaxed) {
            self.bank.audit(&restore(backup(&client.keyspace("bank")).await).await).await;
            let (start, window) = (self.appends.began.elapsed(), self.appends.window());
            let folder = backup(&client.keyspace("lists")).await;
            let (time, keys) =
                (start..self.appends.began.elapsed(), first_key..self.appends.window().end);
            self.appends.record_backup(&restore(folder).await, keys, time).await;
            first_key = window.start;
            sleep(every).await;
        }
        count
    }
}

async fn backup(client: &RaftKVClient) -> TempDir {
    let options = Options::new();
    // Faults can keep the shards from pausing together.
    eventually("a backup of one moment", ENDS_WITHIN, async || {
        let folder = tempfile::tempdir().unwrap();
        let made = raft_kv_backup::create(client, folder.path(), None, &options).await;
        made.inspect_err(|error| println!("  backup: {error}")).ok().map(|_| folder)
    })
    .await
}

async fn connect(endpoints: Vec<String>, direct: bool) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(endpoints).direct(direct);
    builder.request_timeout(ENDS_WITHIN).connect().await.unwrap()
}

async fn create_keyspaces(client: &RaftKVClient, rng: &mut StdRng) -> Vec<Operator> {
    let kv = fs::read(workspace().join("plugins/dist/kv.wasm")).unwrap();
    let lists = wat::parse_str(include_str!("../../fixtures/lists.wat")).unwrap();
    let (admin, mut operators) = (client.admin(), Vec::new());
    admin.set_balancer(false).await.unwrap();
    admin.upload(lists.clone()).await.unwrap();
    for (name, plugin, module) in [("bank", "kv", kv), ("lists", "lists", lists)] {
        admin
            .create_keyspace(NewKeyspace::new(name).plugin(plugin).slots(16).shards(3))
            .await
            .unwrap();
        let (newer, [_, version]) = renumbered(module);
        admin.upload(newer).await.unwrap();
        operators.push(Operator::new(
            &client.keyspace(name),
            (plugin, &version),
            StdRng::from_rng(rng),
        ));
    }
    operators
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn money_is_conserved_and_appends_are_strictly_serializable() {
    let mut rng = generator();
    let node = NodeOptions::new().default_plugin().shards(1);
    let spare_node = node.clone().start();
    let node = node.several_threads().power_cuts().arg("--replace-after").arg("600");
    let mut cluster = ClusterOptions::new().nodes(NODES).node(node).faulty().start();
    let (client, spare) = (connect(cluster.endpoints(), true).await, spare_node.client().await);
    let mut operators = create_keyspaces(&client, &mut rng).await;
    let bank = Bank::open(&client.keyspace("bank")).await;
    let work = Arc::new(Work {
        bank,
        appends: Appends::new(),
        calls: Default::default(),
        is_over: AtomicBool::new(false),
    });

    // A client of one node makes followers and nodes without a replica read and coordinate.
    let (mut clients, mut callers) = (vec![client.clone(); 2], Vec::new());
    for endpoint in cluster.endpoints() {
        clients.push(connect(vec![endpoint], false).await);
    }
    for client in clients.iter().flat_map(|one| ["bank", "lists"].map(|name| one.keyspace(name))) {
        callers.push(tokio::spawn(Arc::clone(&work).call(client, StdRng::from_rng(&mut rng))));
    }
    let (has_operated, duration) = (Cell::new(false), chaos::duration(10));
    let (faults, backups, ..) = tokio::join!(
        work.disturb(&mut cluster, rng, &has_operated),
        work.back_up(&client, &spare, (duration / BACKUPS).max(Duration::from_secs(2))),
        async {
            join_all(operators.iter_mut().map(|operator| operator.work_for(duration))).await;
            has_operated.set(true);
        },
        async { try_join_all(callers).await.unwrap() },
    );

    let bank = work.bank.check(&client.keyspace("bank")).await;
    let lists = work.appends.check(&client.keyspace("lists")).await;
    eventually("the last lock to go", ENDS_WITHIN, async || {
        let left = client.admin().slot_locks(None).await.unwrap();
        (left.locks.is_empty() && left.missing_nodes.is_empty()).then_some(())
    })
    .await;
    cluster.agreed_view();
    cluster.assert_replicas_identical().await;
    chaos::assert_no_replica_failed(&cluster);
    let changes = Vec::from_iter(operators.iter().map(|operator| &operator.done));
    println!(
        "in all: {faults} faults, {changes:?}, {backups} backups, {bank:?}, {lists} requests on lists"
    );
}
