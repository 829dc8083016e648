//! The work of long reads, counted in queries of the plugin: pages over HTTP, and exports.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use raft_kv_client::{Operation, PutOptions, RaftKVClient};
use raft_kv_tests::{Metrics, Node, NodeOptions, cli, generator, workspace};
use rand::RngExt;

const KEYS: usize = 20_000;
const HOUR: Duration = Duration::from_secs(3600);

fn queries(node: &Node) -> f64 {
    Metrics::of(node).sum("raftkv_plugin_queries_total", &[])
}

fn key(number: usize) -> String {
    format!("k{number:05}")
}

async fn fill(client: &RaftKVClient, has_ttl: fn(usize) -> bool) {
    for numbers in Vec::from_iter(0..KEYS).chunks(1000) {
        let puts = numbers.iter().map(|&number| match has_ttl(number) {
            true => Operation::put_with(key(number), "old", PutOptions::new().ttl(HOUR)),
            false => Operation::put(key(number), "old"),
        });
        for result in client.batch(puts).await.unwrap() {
            result.unwrap();
        }
    }
}

/// A page's pairs, and its cursor or else an empty string.
fn page(node: &Node, limit: usize, cursor: &str) -> (Vec<(String, String)>, String) {
    let answer = node.http().get(&format!("/kv?prefix=k&limit={limit}&cursor={cursor}")).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    let page = answer.json();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let pairs = page["pairs"].as_array().unwrap().iter();
    (pairs.map(|pair| (text(&pair["key"]), text(&pair["value"]))).collect(), text(&page["cursor"]))
}

#[tokio::test]
async fn pages_share_their_chunks_and_still_show_each_earlier_write() {
    let (node, mut random) = (NodeOptions::new().shards(2).start(), generator());
    let client = node.client().await;
    let mut model = BTreeMap::from_iter((0..KEYS).map(|number| (key(number), "old".to_owned())));
    fill(&client, |_| false).await;

    // Pages that began anew would ask nearly every slot for a chunk: one query for every two keys.
    let (before, mut cursor, mut found) = (queries(&node), String::new(), 0);
    while found < KEYS {
        let pairs;
        (pairs, cursor) = page(&node, 500, &cursor);
        found += pairs.len();
    }
    let asked = queries(&node) - before;
    assert!(cursor.is_empty() && asked < (KEYS / 4) as f64, "{asked} queries, cursor {cursor}");

    let mut after = String::new();
    loop {
        let limit = random.random_range(1..1500_usize);
        let rest = model.iter().filter(|(key, _)| **key > after).take(limit);
        let expected = Vec::from_iter(rest.map(|(key, value)| (key.clone(), value.clone())));
        let (pairs, next) = page(&node, limit, &cursor);
        assert!(pairs == expected, "the page after {after:?} with the limit {limit}");
        if random.random_bool(0.2) {
            assert!(page(&node, limit, &cursor).0 == expected, "the repeated page after {after:?}");
        }
        let Some((last, _)) = pairs.last().filter(|_| !next.is_empty()) else {
            assert_eq!(
                pairs.last().map_or(&after, |(key, _)| key),
                model.keys().next_back().unwrap()
            );
            break;
        };
        (after, cursor) = (last.clone(), next);
        let following = model.keys().find(|key| **key > after).cloned();
        match (random.random_range(0..4), following) {
            (0, Some(key)) if Some(&key) != model.keys().next_back() => {
                client.delete(key.clone()).await.unwrap();
                model.remove(&key);
            }
            (1, Some(key)) => {
                client.put(key.clone(), "new").await.unwrap();
                model.insert(key, "new".to_owned());
            }
            _ => {}
        }
    }
}

#[tokio::test]
async fn an_export_has_the_deadlines_and_gets_keys_only_from_an_older_plugin() {
    let unix_ms = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let module = workspace().join("tests/fixtures/kv-0.5.0.wasm");
    let node = NodeOptions::new().shards(1).plugin(module).start();
    let began_ms = unix_ms();
    let has_ttl: fn(usize) -> bool = |number| number.is_multiple_of(3);
    fill(&node.client().await, has_ttl).await;
    let (hour_ms, margin_ms) = (HOUR.as_millis() as u64, 60_000);
    let deadlines = began_ms + hour_ms - margin_ms..unix_ms() + hour_ms + margin_ms;
    let export = || {
        let before = queries(&node);
        let lines = cli::run(&node.endpoint(), ["export", "k"]).json();
        assert_eq!(lines.len(), KEYS);
        for (number, line) in lines.iter().enumerate() {
            let deadline = line["expires_at_ms"].as_u64().map(|at| deadlines.contains(&at));
            assert_eq!(line["key"], key(number));
            assert_eq!(deadline, has_ttl(number).then_some(true), "{line}");
        }
        queries(&node) - before
    };
    assert!(export() >= KEYS as f64);
    let activate = format!("plugin activate kv {}", raft_kv_tests::shipped_version("kv"));
    let ran = cli::run(&node.endpoint(), activate.split(' '));
    assert_eq!(ran.code, 0, "{ran:?}");
    let asked = export();
    assert!(asked < (KEYS / 2) as f64, "{asked} queries");
}
