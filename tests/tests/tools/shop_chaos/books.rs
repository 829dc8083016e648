//! The state of a shop and the requests that it made, and the rules that they obey once its outboxes are empty.

use std::{collections::BTreeMap, fmt};

use futures::{StreamExt, stream};
use raft_kv_client::RaftKVClient;
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    customers::{ARTICLES, CARTS, Line, Receipts},
    payments::{Charge, declines},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    New,
    Reserving,
    Charging,
    #[serde(alias = "shipped")]
    Paid,
    SoldOut,
    Declined,
    Unknown,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Order {
    pub status: Status,
    /// Only the shop with callbacks has it.
    #[serde(default)]
    pub waiting: i64,
    /// Only the workflow shop has it.
    #[serde(default)]
    pub history: Vec<String>,
    pub held: Vec<Line>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Stock {
    pub supplied: i64,
    pub available: i64,
}

#[derive(Clone)]
pub struct Books {
    pub stocks: BTreeMap<&'static str, Stock>,
    pub orders: BTreeMap<String, Order>,
    pub charges: Vec<Charge>,
}

async fn ask<T: DeserializeOwned>(shop: &RaftKVClient, key: &str, method: &str) -> T {
    serde_json::from_slice(&shop.objects().query(key, method, "{}").await.unwrap()).unwrap()
}

/// The first rule that does not hold.
fn require(rules: &[(bool, &str)], subject: impl fmt::Debug) -> Result<(), String> {
    rules
        .iter()
        .find(|rule| !rule.0)
        .map_or(Ok(()), |(_, broken)| Err(format!("{broken}: {subject:?}")))
}

impl Books {
    pub async fn read(shop: &RaftKVClient, charges: Vec<Charge>) -> Self {
        let (mut stocks, mut keys) = (BTreeMap::new(), Vec::new());
        for (sku, _) in ARTICLES {
            stocks.insert(sku, ask(shop, sku, "Stock.show").await);
        }
        for cart in CARTS {
            let placed: u64 = ask(shop, cart, "orders").await;
            keys.extend((1..=placed).map(|number| format!("{cart}-{number}")));
        }
        let read = async |key: String| (key.clone(), ask::<Order>(shop, &key, "Order.show").await);
        let orders = stream::iter(keys).map(read).buffer_unordered(16).collect().await;
        Books { stocks, orders, charges }
    }

    /// The shop must hold all of `least`, and nothing beyond `most`.
    pub fn check(&self, least: &Receipts, most: &Receipts) -> Result<(), String> {
        for key in least.orders.keys() {
            require(&[(self.orders.contains_key(key), "lost order")], key)?;
        }
        let (mut by_order, mut owners) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for charge in &self.charges {
            by_order.entry(&charge.order).or_default().push(charge);
            let owner = *owners.entry(&charge.key).or_insert(&charge.order);
            let is_known = self.orders.contains_key(&charge.order);
            require(
                &[(is_known, "charge without order"), (*owner == charge.order, "shared key")],
                charge,
            )?;
        }
        for (key, order) in &self.orders {
            let lines = most.orders.get(key).ok_or_else(|| format!("invented order: {key}"))?;
            order.check(key, lines, &by_order.remove(key).unwrap_or_default())?;
        }
        for (sku, stock) in &self.stocks {
            let held = self.orders.values().flat_map(|order| &order.held);
            let sold: i64 = held.filter(|line| line.sku == *sku).map(|line| line.count).sum();
            let rules = [
                (
                    (least.supplied[sku]..=most.supplied[sku]).contains(&stock.supplied),
                    "wrong supply",
                ),
                (stock.available >= 0 && sold + stock.available <= stock.supplied, "oversold"),
                (sold + stock.available >= stock.supplied, "lost items"),
            ];
            require(&rules, (sku, stock, sold))?;
        }
        Ok(())
    }
}

impl Order {
    fn check(&self, key: &str, lines: &[Line], charges: &[&Charge]) -> Result<(), String> {
        let prices = BTreeMap::from(ARTICLES);
        let amount: i64 = lines.iter().map(|line| line.count * prices[line.sku.as_str()]).sum();
        let expected = match (charges.is_empty(), declines(key)) {
            (true, _) => Status::SoldOut,
            (false, true) => Status::Declined,
            (false, false) => Status::Paid,
        };
        let mut held = self.held.clone();
        held.sort();
        let rules = [
            (self.waiting == 0, "not one callback for each line"),
            (self.status == expected, "wrong status"),
            (charges.iter().all(|charge| charge.key == charges[0].key), "two keys"),
            (charges.iter().all(|charge| charge.amount == amount), "wrong amount"),
            (
                charges.is_empty() || charges.iter().any(|charge| charge.is_decided),
                "ended by a failure",
            ),
            (if expected == Status::Paid { held == lines } else { held.is_empty() }, "wrong items"),
        ];
        require(&rules, (key, self, lines, charges))
    }
}

impl fmt::Display for Books {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut counts = BTreeMap::<Status, u32>::new();
        for order in self.orders.values() {
            *counts.entry(order.status).or_default() += 1;
        }
        write!(f, "orders {counts:?}, {} requests", self.charges.len())
    }
}
