//! The example shop sells while nodes crash, lose power and are partitioned, shards split, merge and move, its
//! plugin is swapped and rolled back, and the payment service fails. No customer may see an error, all outboxes
//! must drain, and the books must be right, also those of a backup from the middle of the run.
//!
//! `RAFTKV_TEST_CHAOS` is how many seconds it lasts (8 unless set), but each kind of change and fault
//! happens at least once. `RAFTKV_TEST_SEED` makes the choices.

mod books;
mod customers;
mod forgeries;
mod operator;
mod payments;

use std::{
    cell::Cell,
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use raft_kv_backup::Options;
use raft_kv_client::{Grantee, RaftKVClient};
use raft_kv_tests::{
    ClusterOptions, NodeOptions,
    chaos::{self, BRIEFLY, ENDS_WITHIN, FaultKind, assert_no_replica_failed, inject_faults},
    eventually, generator,
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::sleep;

use books::{Books, Status};
use customers::{Customers, Receipts};
use operator::Operator;
use payments::Payments;

const NODES: usize = 4;

/// The customers' receipts before a backup, and the orders whose charge had been sent before it.
struct Backup {
    before: Receipts,
    charged: BTreeSet<String>,
    /// One whose charge is certainly in the backup's outbox.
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
        let charged = payments.charges().into_iter().map(|charge| charge.order).collect();
        let options = Options::new().require_one_moment(true);
        // Faults can keep the shards from pausing together.
        eventually("a backup of one moment", ENDS_WITHIN, async || {
            let _ = std::fs::remove_dir_all(folder);
            let made = raft_kv_backup::create(shop, folder, None, &options).await;
            made.inspect_err(|error| println!("  backup: {error}")).ok()
        })
        .await;
        payments.end_stall();
        println!("Backup after {} orders", before.orders.len());
        Backup { before, charged, stalled }
    }

    /// Restores it into a new keyspace, and lets that finish its orders.
    async fn restore(&self, client: &RaftKVClient, folder: &Path, payments: &Payments) -> Books {
        let (copy, mut charges) = (client.keyspace("copy"), payments.charges());
        let earlier = charges.len();
        raft_kv_backup::restore(&copy, folder, &Options::new()).await.unwrap();
        let restored = Books::read(&copy, Vec::new()).await.orders;
        assert_eq!(restored[&self.stalled].status, Status::Charging);
        assert_eq!(payments.charges().len(), earlier, "the copy called without a grant");
        client.admin().grant("copy", Grantee::endpoint("payments")).await.unwrap();
        drain(&copy).await;
        // A charge that was sent after the backup gets a new key in the copy.
        charges.retain(|charge| {
            let status = restored.get(&charge.order).map(|order| order.status);
            self.charged.contains(&charge.order)
                || matches!(status, Some(Status::Paid | Status::Declined))
        });
        charges.extend(payments.charges().split_off(earlier));
        Books::read(&copy, charges).await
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs other tools: make test-tools"]
async fn no_item_is_oversold_and_each_order_is_charged_under_one_key() {
    let mut seeds = generator();
    let mut rng = || StdRng::from_rng(&mut seeds);
    let payments = Payments::start(rng());
    let node = NodeOptions::new().default_plugin().shards(1).several_threads().power_cuts();
    let node = node.arg("--replace-after").arg("600").arg("--endpoints-file").arg(payments.file());
    let mut cluster = ClusterOptions::new().nodes(NODES).node(node).proxies().start();
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
    let client = builder.request_timeout(Duration::from_secs(60)).connect().await.unwrap();
    let mut operator = Operator::open_shop(&cluster, &client, rng()).await;
    let shop = client.keyspace("shop");
    let customers = Customers::start(&shop, rng()).await;
    let backups = tempfile::tempdir().unwrap();
    let folder = backups.path().join("middle");

    let (is_over, duration) = (Cell::new(false), chaos::duration(8));
    let plan = [
        (FaultKind::Kill, BRIEFLY),
        (FaultKind::Partition, 1000..3000),
        (FaultKind::PowerCut, 0..500),
        (FaultKind::Blackout, 0..1),
    ];
    let (faults, (), backup) = tokio::join!(
        inject_faults(&mut cluster, &plan, rng(), &is_over),
        async {
            operator.work_for(duration).await;
            is_over.set(true);
        },
        async {
            sleep(duration / 2).await;
            Backup::take(&shop, &folder, &customers, &payments).await
        },
    );
    let receipts = customers.finish().await;
    payments.heal();
    drain(&shop).await;

    let books = Books::read(&shop, payments.charges()).await;
    books.check(&receipts, &receipts).unwrap();
    forgeries::assert_all_are_noticed(&books, &receipts);
    let restored = backup.restore(&client, &folder, &payments).await;
    restored.check(&backup.before, &receipts).unwrap();
    cluster.agreed_view();
    cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&cluster);
    println!("in all: {} faults, {:?}, {books}; restored: {restored}", faults.len(), operator.done);
}
