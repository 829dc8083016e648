//! The shop sells beside 10,000 calls that keep failing, through a payment service that limits its rate, stores
//! its errors, hangs and loses answers. In the middle it is put back to an earlier backup.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_backup::Options;
use raft_kv_client::{Grantee, NewKeyspace, RaftKVClient};
use raft_kv_sdk::http::{Request, Response};
use raft_kv_tests::{
    ClusterOptions, MockEndpoint, NodeOptions,
    chaos::{self, ENDS_WITHIN},
    cli, eventually, generator, shop_module,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::Value;
use tokio::time::sleep;

use super::customers::CARTS;

const FAILING: u64 = 10_000;
const STUCK: &str = r#"
  flood(cx: Cx): void {
    for (let n = 0; n < 50; n++) cx.to(Cart, `stuck-${cx.key}-${n}`).stick();
  }
  stick(cx: Cx): void {
    cx.http("payments").post("/charges", { order: cx.key, amount: 1 });
  }
  orders(): Int"#;

struct Service {
    rng: StdRng,
    began: Instant,
    /// The status that it has stored under each key.
    stored: BTreeMap<String, u16>,
    /// Each order's keys.
    keys: BTreeMap<String, BTreeSet<String>>,
    placed: BTreeMap<String, Instant>,
    /// From a checkout to its first attempt.
    waits: Vec<Duration>,
    requests: u64,
}

impl Service {
    /// The response, if there is one, and whether it comes too late.
    fn take(&mut self, request: &Request) -> (Option<Response>, bool) {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let (order, key) =
            (body["order"].as_str().unwrap(), request.header("idempotency-key").unwrap());
        self.keys.entry(order.into()).or_default().insert(key.into());
        self.waits.extend(self.placed.remove(order).map(|placed| placed.elapsed()));
        self.requests += 1;
        let luck = self.rng.random_range(0..50);
        if self.began.elapsed().as_secs() % 10 == 9 {
            return (Some(Response::new(429).with_header("retry-after", "1")), false);
        } else if order.starts_with("stuck") {
            return (Some(Response::new(503)), luck == 0);
        }
        let is_repeat = self.stored.contains_key(key);
        let status = *self.stored.entry(key.into()).or_insert(if luck == 0 { 500 } else { 200 });
        let response =
            Response::new(status).with_header("idempotent-replayed", is_repeat.to_string());
        ((luck != 1).then(|| response.with_body("{}")), luck == 2)
    }
}

/// The status with which an order ends.
async fn end_of(shop: &RaftKVClient, order: &str) -> String {
    // An order from the backup has its turn among the first attempts of all restored calls.
    eventually(order, 3 * ENDS_WITHIN, async || {
        let shown = shop.objects().query(order, "Order.show", "{}").await.unwrap();
        let shown: Value = serde_json::from_slice(&shown).unwrap();
        let status = shown["status"].as_str().unwrap();
        (!["new", "reserving", "charging"].contains(&status)).then(|| status.to_owned())
    })
    .await
}

/// Each cart buys until the time is over, at least once, and waits for each order's end.
async fn sell(shop: &RaftKVClient, service: &Mutex<Service>, time: Duration) {
    let (began, carts) = (Instant::now(), shop.objects());
    let buy = async |cart: &str| {
        loop {
            carts.call(cart, "add", r#"{"sku":"tea","count":1}"#).await.unwrap();
            let placed: u64 =
                serde_json::from_slice(&carts.query(cart, "orders", "{}").await.unwrap()).unwrap();
            let order = format!("{cart}-{}", placed + 1);
            service.lock().unwrap().placed.insert(order.clone(), Instant::now());
            carts.call(cart, "checkout", "{}").await.unwrap();
            end_of(shop, &order).await;
            if began.elapsed() >= time {
                return;
            }
            sleep(Duration::from_millis(100)).await;
        }
    };
    join_all(CARTS.map(buy)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs other tools: make test-tools"]
async fn orders_are_charged_under_one_key_beside_ten_thousand_failing_calls_and_through_a_restore()
{
    let (rng, began) = (StdRng::from_rng(&mut generator()), Instant::now());
    let (stored, keys, placed, waits, requests) = Default::default();
    let service =
        Arc::new(Mutex::new(Service { rng, began, stored, keys, placed, waits, requests }));
    let shared = Arc::clone(&service);
    let payments = MockEndpoint::start(move |request| {
        let (response, is_late) = shared.lock().unwrap().take(request);
        thread::sleep(Duration::from_secs(if is_late { 3 } else { 0 }));
        response
    });
    let file = payments.file("payments", "timeout = '2s'\nrate = '400/s'");
    let node = NodeOptions::new().shards(1).several_threads().arg("--endpoints-file").arg(file);
    let cluster = ClusterOptions::new().node(node).start();
    let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
    let builder = builder.request_timeout(Duration::from_secs(60));
    let client = builder.clone().connect().await.unwrap();
    let (admin, shop) = (client.admin(), client.keyspace("shop"));
    let module =
        shop_module("shop-ts", "0.9.0", |source| source.replace("\n  orders(): Int", STUCK));
    admin.upload(fs::read(module).unwrap()).await.unwrap();
    admin
        .create_keyspace(NewKeyspace::new("shop").plugin("shop").slots(8).shards(3))
        .await
        .unwrap();
    admin.grant("shop", Grantee::endpoint("payments")).await.unwrap();
    shop.objects().of_type("Stock").call("tea", "supply", r#"{"count":1000000}"#).await.unwrap();
    let memory = || Vec::from_iter((0..3).map(|node| cluster.node(node).resident_bytes() >> 20));
    let waiting =
        async || client.backlogs().await.unwrap().keyspaces.first().map_or(0, |it| it.waiting);
    sell(&shop, &service, Duration::ZERO).await;
    println!("MiB without failing calls: {:?}", memory());
    for key in 0..FAILING / 50 {
        shop.objects().call(&key.to_string(), "flood", "{}").await.unwrap();
    }
    eventually("the failing calls", ENDS_WITHIN, async || {
        (waiting().await == FAILING).then_some(())
    })
    .await;

    let (part, folder) = (chaos::duration(12) / 4, tempfile::tempdir().unwrap());
    let (backup, options) = (folder.path().join("shop"), Options::new());
    sell(&shop, &service, part).await;
    let (made, ()) = tokio::join!(
        raft_kv_backup::create(&shop, &backup, None, &options),
        sell(&shop, &service, part)
    );
    made.unwrap();
    println!("MiB before the restore: {:?}", memory());
    let deleted = cli::run(&cluster.node(0).endpoint(), ["keyspace", "delete", "shop", "--force"]);
    assert_eq!(deleted.code, 0, "{}", deleted.stderr);
    let shop = builder.connect().await.unwrap().keyspace("shop");
    raft_kv_backup::restore(&shop, &backup, &Options::new()).await.unwrap();
    admin.grant("shop", Grantee::endpoint("payments")).await.unwrap();
    // The backup may hold a cart just before its checkout. With a further item, that would be another order.
    for cart in CARTS {
        if let Err(refusal) = shop.objects().call(cart, "checkout", "{}").await {
            assert!(refusal.to_string().contains("the cart is empty"), "{refusal}");
        }
    }
    sell(&shop, &service, 2 * part).await;
    println!("MiB at the end: {:?}", memory());

    let mut ends = BTreeMap::<String, u32>::new();
    for cart in CARTS {
        let placed = shop.objects().query(cart, "orders", "{}").await.unwrap();
        for order in
            (1..=serde_json::from_slice::<u64>(&placed).unwrap()).map(|it| format!("{cart}-{it}"))
        {
            let end = end_of(&shop, &order).await;
            let stored = service.lock().unwrap().stored[&format!("charge-{order}-100")];
            assert_eq!(end, if stored == 200 { "paid" } else { "unknown" }, "{order}");
            *ends.entry(end).or_default() += 1;
        }
    }
    assert_eq!(waiting().await, FAILING);
    let Service { keys, waits, requests, .. } = &mut *service.lock().unwrap();
    assert_eq!(keys.iter().find(|(_, keys)| keys.len() > 1), None);
    waits.sort();
    let waits = [50, 99, 100].map(|percent| waits[(waits.len() - 1) * percent / 100]);
    println!(
        "{ends:?}, {requests} requests; until the first attempt, p50, p99 and longest: {waits:?}"
    );
}
