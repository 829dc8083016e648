//! Customers who order more than is supplied, and keep a record of all that was acknowledged.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raft_kv_client::RaftKVClient;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::{task::JoinSet, time::sleep};

pub const CARTS: [&str; 4] = ["ada", "bob", "cleo", "dan"];
/// With their prices.
pub const ARTICLES: [(&str, i64); 4] = [("tea", 3), ("cup", 50), ("pot", 700), ("urn", 11_000)];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Line {
    pub sku: String,
    pub count: i64,
}

#[derive(Clone, Default)]
pub struct Receipts {
    /// The lines are sorted.
    pub orders: BTreeMap<String, Vec<Line>>,
    pub supplied: BTreeMap<&'static str, i64>,
}

struct Shared {
    shop: RaftKVClient,
    receipts: Mutex<Receipts>,
    is_over: AtomicBool,
}

impl Shared {
    async fn supply(&self, (sku, price): (&'static str, i64), count: i64) {
        let arguments = json!({"count": count, "price": price}).to_string();
        self.shop.objects().of_type("Stock").call(sku, "supply", &arguments).await.unwrap();
        *self.receipts.lock().unwrap().supplied.entry(sku).or_default() += count;
    }

    async fn buy(self: Arc<Self>, cart: &str, mut rng: StdRng) {
        let carts = self.shop.objects();
        while !self.is_over.load(Ordering::Relaxed) {
            let mut lines = Vec::new();
            for _ in 0..rng.random_range(1..=3) {
                let sku = ARTICLES.choose(&mut rng).unwrap().0.to_owned();
                let line = Line { sku, count: rng.random_range(1..=3) };
                carts.call(cart, "add", &json!(line).to_string()).await.unwrap();
                lines.push(line);
            }
            lines.sort();
            let order = carts.call(cart, "checkout", "{}").await.unwrap();
            let order: String = serde_json::from_slice(&order).unwrap();
            let earlier = self.receipts.lock().unwrap().orders.insert(order.clone(), lines);
            assert_eq!(earlier, None, "{order} was placed twice");
            if rng.random_bool(0.3) {
                self.supply(*ARTICLES.choose(&mut rng).unwrap(), 8).await;
            }
            sleep(Duration::from_millis(rng.random_range(0..100))).await;
        }
    }
}

pub struct Customers {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Customers {
    pub async fn start(shop: &RaftKVClient, mut rng: StdRng) -> Self {
        let (receipts, is_over) = Default::default();
        let shared = Arc::new(Shared { shop: shop.clone(), receipts, is_over });
        for article in ARTICLES {
            shared.supply(article, 10).await;
        }
        let buy = |cart| shared.clone().buy(cart, StdRng::from_rng(&mut rng));
        let tasks = CARTS.into_iter().map(buy).collect();
        Customers { shared, tasks }
    }

    pub fn receipts(&self) -> Receipts {
        self.shared.receipts.lock().unwrap().clone()
    }

    pub fn orders(&self) -> usize {
        self.shared.receipts.lock().unwrap().orders.len()
    }

    pub async fn finish(mut self) -> Receipts {
        self.shared.is_over.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.tasks).join_all().await;
        self.receipts()
    }
}
