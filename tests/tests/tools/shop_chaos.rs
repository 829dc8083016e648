//! Each example shop sells while nodes crash, lose power and are partitioned, shards split, merge and move, its
//! plugin is swapped and rolled back, and the payment service fails. No customer may see an error, all outboxes
//! must drain, and the books must be right, also those of a backup from the middle of the run.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts (8 unless set), but each kind of change and fault
//! happens at least once. `RAFTKV_TEST_SEED` makes the choices. With `RAFTKV_TEST_CHECKOUTS`, the workflow
//! shop goes on until it has that many orders. It also gets a version with a bug, which is rolled back.

mod bad_deploy;
mod books;
mod carrier;
mod customers;
mod forgeries;
mod operator;
mod outside;
mod payments;
mod runs;

use std::{
    cell::Cell,
    path::Path,
    time::{Duration, Instant},
};

use raft_kv_backup::Options;
use raft_kv_client::{Grantee, RaftKVClient};
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions,
    chaos::{
        self, BRIEFLY, ENDS_WITHIN, FaultKind, Operator, assert_no_replica_failed, inject_faults,
    },
    eventually, generator,
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use books::{Books, Status};
use carrier::Carrier;
use customers::{Customers, Receipts};
use payments::{Charge, Payments};

const NODES: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Callbacks,
    Workflow,
}

/// The customers' receipts before a backup.
struct Backup {
    before: Receipts,
    /// An order whose charge is certainly in the backup's outbox.
    stalled: String,
}

impl Backup {
    async fn take(
        shop: &RaftKVClient,
        folder: &Path,
        customers: &Customers,
        payments: &Payments,
    ) -> Self {
        let stalled = payments.stall_next_order().await;
        let before = customers.receipts();
        let options = Options::new();
        // Faults can keep the shards from pausing together.
        eventually("a backup of one moment", ENDS_WITHIN, async || {
            let _ = std::fs::remove_dir_all(folder);
            let made = raft_kv_backup::create(shop, folder, None, &options).await;
            made.inspect_err(|error| println!("  backup: {error}")).ok()
        })
        .await;
        payments.end_stall();
        println!("Backup after {} orders", before.orders.len());
        Backup { before, stalled }
    }

    /// Restores it into a new keyspace, and lets that finish its orders.
    async fn restore(
        &self,
        (cluster, client): (&Cluster, &RaftKVClient),
        kind: Kind,
        folder: &Path,
        payments: &Payments,
    ) -> Books {
        let (copy, earlier) = (client.keyspace("copy"), payments.charges().len());
        raft_kv_backup::restore(&copy, folder, &Options::new()).await.unwrap();
        let restored = Books::read(&copy, Vec::new()).await.orders;
        assert_eq!(restored[&self.stalled].status, Status::Charging);
        assert_eq!(payments.charges().len(), earlier, "the copy called without a grant");
        client.admin().grant("copy", Grantee::endpoint("payments")).await.unwrap();
        drain(&copy).await;
        let charges = || {
            let mut charges = payments.charges();
            let of_copy = charges.split_off(earlier);
            // An order that had not reserved its items may fare otherwise in the copy.
            charges.retain(|charge| {
                let status = restored.get(&charge.order).map(|order| order.status);
                matches!(status, Some(Status::Charging | Status::Paid | Status::Declined))
                    || of_copy.iter().any(|later| later.order == charge.order)
            });
            [charges, of_copy].concat()
        };
        if kind == Kind::Workflow {
            finish_runs(cluster, Carrier::new(cluster, "copy"), charges).await;
            drain(&copy).await;
        }
        Books::read(&copy, charges()).await
    }
}

/// Waits until no message waits and none is dead.
async fn drain(shop: &RaftKVClient) {
    /// A listing is not one moment, and can miss a message that passes from slot to slot. An order has four hops.
    const EMPTY_LISTINGS: u32 = 5;
    let (began, mut empty) = (Instant::now(), 0);
    while empty < EMPTY_LISTINGS {
        let page = shop.outbox(raft_kv_proto::v1::OutboxRequest::default()).await.unwrap();
        empty = if page.messages.is_empty() && page.cursor.is_empty() { empty + 1 } else { 0 };
        assert!(began.elapsed() < ENDS_WITHIN, "the outboxes do not drain: {page:#?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Ships the paid orders until no run is left.
async fn finish_runs(cluster: &Cluster, mut carrier: Carrier, charges: impl Fn() -> Vec<Charge>) {
    let began = Instant::now();
    loop {
        carrier.report_paid(charges()).await;
        let running = runs::orders_with(cluster, carrier.keyspace, "running");
        if running.is_empty() {
            return;
        }
        assert!(began.elapsed() < ENDS_WITHIN, "these runs do not end: {running:?}");
    }
}

/// Before the last fifth of the checkouts, awaits `bad_deploy` and upgrades to a changed workflow. Waits for
/// those checkouts, and gives an order whose run waited for its charge throughout the upgrade.
async fn patch_under_load(
    operator: &mut Operator,
    customers: &Customers,
    payments: &Payments,
    bad_deploy: impl Future<Output = ()>,
) -> String {
    let wanted: usize =
        std::env::var("RAFTKV_TEST_CHECKOUTS").map_or(100, |text| text.parse().unwrap());
    let pass = async |count| {
        eventually("more orders", ENDS_WITHIN, async || (customers.orders() > count).then_some(()))
            .await;
    };
    while customers.orders() < wanted - wanted / 5 {
        let count = customers.orders();
        println!("{count} of {wanted} checkouts");
        operator.work_for(Duration::from_secs(5)).await;
        pass(count).await;
    }
    bad_deploy.await;
    let stalled = payments.stall_next_order().await;
    operator::patch(&operator.admin).await;
    payments.end_stall();
    let end = wanted.max(customers.orders() + 20);
    while customers.orders() < end {
        pass(customers.orders()).await;
    }
    stalled
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs other tools: make test-tools"]
async fn no_item_is_oversold_and_each_order_is_charged_under_one_key() {
    sell(Kind::Callbacks).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs other tools: make test-tools"]
async fn each_checkout_workflow_finishes_once_and_undoes_its_steps_if_it_fails() {
    sell(Kind::Workflow).await;
}

async fn sell(kind: Kind) {
    let mut seeds = generator();
    let mut rng = || StdRng::from_rng(&mut seeds);
    let payments = Payments::start(rng());
    let node = NodeOptions::new().default_plugin().shards(1).several_threads().power_cuts();
    let node = node.arg("--replace-after").arg("600").arg("--endpoints-file").arg(payments.file());
    let files = tempfile::tempdir().unwrap();
    let node = node.arg("--web-file").arg(carrier::web_file(files.path()));
    let mut cluster = ClusterOptions::new().nodes(NODES).node(node).proxies().start();
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
    let client = builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap();
    let mut operator = operator::open_shop(&client, kind, rng()).await;
    let shop = client.keyspace("shop");
    let customers = Customers::start(&shop, rng()).await;
    let mut carrier = Carrier::new(&cluster, "shop");
    let folder = files.path().join("middle");
    let nodes = Vec::from_iter((0..NODES).map(|place| cluster.node(place).address()));
    let bad_deploy = bad_deploy::deploy_and_roll_back(shop.admin(), nodes, rng());

    let (is_over, duration) = (Cell::new(false), chaos::duration(8));
    let plan = [
        (FaultKind::Kill, BRIEFLY),
        (FaultKind::Partition, 1000..3000),
        (FaultKind::PowerCut, 0..500),
        (FaultKind::Blackout, 0..1),
    ];
    let (faults, (backup, old_order), ()) = tokio::join!(
        inject_faults(&mut cluster, &plan, rng(), &is_over),
        async {
            let work = async {
                operator.work_for(duration).await;
                is_over.set(kind == Kind::Callbacks);
            };
            let ((), backup) = tokio::join!(work, async {
                sleep(duration / 2).await;
                Backup::take(&shop, &folder, &customers, &payments).await
            });
            let old_order = match kind {
                Kind::Workflow => {
                    Some(patch_under_load(&mut operator, &customers, &payments, bad_deploy).await)
                }
                Kind::Callbacks => None,
            };
            is_over.set(true);
            (backup, old_order)
        },
        async {
            while kind == Kind::Workflow && !is_over.get() {
                carrier.report_paid(payments.charges()).await;
            }
        },
    );
    let receipts = customers.finish().await;
    payments.heal();
    drain(&shop).await;
    if kind == Kind::Workflow {
        finish_runs(&cluster, carrier, || payments.charges()).await;
        drain(&shop).await;
    }

    let books = Books::read(&shop, payments.charges()).await;
    books.check(&receipts, &receipts).unwrap();
    forgeries::assert_all_are_noticed(&books, &receipts);
    let restored = backup.restore((&cluster, &client), kind, &folder, &payments).await;
    restored.check(&backup.before, &receipts).unwrap();
    if let Some(old_order) = old_order {
        runs::assert_each_finished_once(&cluster, "shop", &books);
        runs::assert_each_finished_once(&cluster, "copy", &restored);
        assert!(!runs::is_patched(&cluster, &old_order));
        assert!(books.orders.keys().any(|order| runs::is_patched(&cluster, order)));
    }
    cluster.agreed_view();
    cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&cluster);
    println!("in all: {} faults, {:?}, {books}; restored: {restored}", faults.len(), operator.done);
}
