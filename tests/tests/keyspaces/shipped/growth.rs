//! The work of one caller among 10 and among 1,000 items or waiters. `--nocapture` shows the figures.

use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::{Value, json};

use super::{HOUR_MS, Plugin};

const SIZES: [u64; 2] = [10, 1000];

/// The fuel of each operation, first for the small size and then for the large one.
#[derive(Default)]
struct Costs(Vec<(String, f64)>);

impl Costs {
    async fn of<T>(&mut self, plugin: &Plugin, name: &str, call: impl Future<Output = T>) -> T {
        let before = plugin.metric("fuel", &[]);
        let result = call.await;
        self.0.push((name.into(), plugin.metric("fuel", &[]) - before));
        result
    }

    async fn apply(&mut self, plugin: &Plugin, command: Value) -> Value {
        self.of(plugin, &command["op"].to_string(), plugin.apply(command)).await
    }

    fn assert_growth_below(&self, factor: f64) {
        let (small, large) = self.0.split_at(self.0.len() / 2);
        for ((name, small), (_, large)) in small.iter().zip(large) {
            println!("{name}: {small} and {large}");
            assert!(*large < small * factor, "{:?}", self.0);
        }
    }
}

/// No metric has the fuel of queries, so they get a limit that a look at each item would exceed.
fn lower_fuel(plugin: &Plugin, name: &str) {
    plugin.run(&format!(
        "plugin activate {name} {} --fuel 50000",
        raft_kv_tests::shipped_version(name)
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_grows_only_by_the_depth_of_its_heap() {
    let (mut queue, mut costs) = (Plugin::start("queue").await, Costs::default());
    let send = json!({"op": "send", "body": "hello"});
    for size in SIZES {
        queue.key = format!("{size:04}");
        queue.apply_all((0..size).map(|_| send.clone())).await;
        costs.apply(&queue, send.clone()).await;
        let reply = costs.apply(&queue, json!({"op": "receive", "visibility_ms": HOUR_MS})).await;
        let id = &reply["messages"][0]["id"];
        costs
            .apply(
                &queue,
                json!({"op": "extend", "id": id, "delivery": 1, "visibility_ms": HOUR_MS}),
            )
            .await;
        costs.apply(&queue, json!({"op": "ack", "id": id, "delivery": 1})).await;
    }
    costs.assert_growth_below(2.0);
    lower_fuel(&queue, "queue");
    queue.query(json!({"op": "status"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_costs_the_same_among_many() {
    let (locks, mut costs) = (Plugin::start("lock").await, Costs::default());
    let acquire =
        |lock: &str| json!({"op": "acquire", "lock": lock, "owner": "ann", "ttl_ms": HOUR_MS});
    for size in SIZES {
        locks.apply_all((0..size).map(|n| acquire(&format!("{size} {n}")))).await;
        let token = &costs.apply(&locks, acquire("door")).await["token"];
        costs
            .apply(
                &locks,
                json!({"op": "renew", "lock": "door", "token": token, "ttl_ms": HOUR_MS}),
            )
            .await;
        costs.apply(&locks, json!({"op": "release", "lock": "door", "token": token})).await;
    }
    costs.assert_growth_below(1.2);
    lower_fuel(&locks, "lock");
    locks.query(json!({"op": "holder", "lock": "10 0"})).await;
    locks.query(json!({"op": "held", "limit": 1})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_costs_the_same_among_many() {
    let (ledger, mut costs) = (Plugin::start("ledger").await, Costs::default());
    let open = |account: &str| json!({"op": "open", "account": account, "deposit": 5});
    for size in SIZES {
        ledger.apply_all((0..size).map(|n| open(&format!("{size} {n}")))).await;
        let id = format!("{size:04}");
        costs.apply(&ledger, open(&id)).await;
        costs
            .apply(
                &ledger,
                json!({"op": "transfer", "id": id, "from": id, "to": "10 0", "amount": 1}),
            )
            .await;
    }
    costs.assert_growth_below(1.2);
    lower_fuel(&ledger, "ledger");
    ledger.query(json!({"op": "balance", "account": "10 0"})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_costs_the_same_among_many() {
    let (kv, mut costs) = (Plugin::start("kv").await, Costs::default());
    let (client, ttl) = (&kv.client, Duration::from_millis(HOUR_MS));
    for size in SIZES {
        let all =
            (0..size).fold(client.atomic(), |all, n| all.put_with_ttl(n.to_string(), "v", ttl));
        all.send().await.unwrap();
        costs.of(&kv, "put with a TTL", client.put_with_ttl("key", "1", ttl)).await.unwrap();
        costs.of(&kv, "increment", client.increment("key", 1)).await.unwrap();
        costs.of(&kv, "delete", client.delete("key")).await.unwrap();
    }
    costs.assert_growth_below(1.2);
    lower_fuel(&kv, "kv");
    client.get("1").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_does_not_cost_a_call_of_every_waiter() {
    contend([10, 150]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a measurement for docs/benchmarks.md"]
async fn a_thousand_waiters_get_a_lock() {
    contend(SIZES).await;
}

async fn contend(sizes: [u64; 2]) {
    let locks = Plugin::start("lock").await;
    let calls = || locks.metric("commands", &[]) + locks.metric("queries", &[]);
    let clients = join_all((0..10).map(async |_| locks.node.client().await.keyspace("it"))).await;
    for size in sizes {
        let (before, start) = (calls(), Instant::now());
        // The waiters that find the lock free race for it, so the mean of a few varies twofold.
        let rounds = 100_u64.div_ceil(size);
        for _ in 0..rounds {
            let waiters = clients.iter().cycle().take(size as usize);
            join_all(
                waiters.map(async |one| one.lock("door").await.unwrap().release().await.unwrap()),
            )
            .await;
        }
        let each = (calls() - before) / (rounds * size) as f64;
        let seconds = start.elapsed().as_secs_f64() / rounds as f64;
        println!("{size} waiters: {each} calls each in {seconds} s");
        // A waiter also renews its wait every 10 to 15 s.
        assert!(each < 9.0 + seconds / 5.0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn other_locks_of_the_slot_do_not_cost_a_query_of_every_waiter() {
    let locks = Plugin::start("lock").await;
    let acquire =
        |lock: &str| json!({"op": "acquire", "lock": lock, "owner": "ann", "ttl_ms": HOUR_MS});
    let token = &locks.apply(acquire("door")).await["token"];
    let waiters =
        (0..100).map(async |_| locks.client.lock("door").await.unwrap().release().await.unwrap());
    let others = async {
        let (before, start) = (locks.metric("queries", &[]), Instant::now());
        for number in 0..30 {
            locks.apply(acquire(&number.to_string())).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let queries = locks.metric("queries", &[]) - before;
        // A few for each write, and one of each waiter for every 30 s.
        let most = 3 * 30 + 100 * (1 + start.elapsed().as_secs() / 30);
        assert!(queries <= most as f64, "{queries}");
        locks.apply(json!({"op": "release", "lock": "door", "token": token})).await;
    };
    tokio::join!(join_all(waiters), others);
}
