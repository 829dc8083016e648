//! Single objects go back, while the others keep their later writes.

use raft_kv_client::{Before, Error, NewKeyspace, RaftKVClient};
use raft_kv_sdk::storage::KeyBytes;
use raft_kv_tests::{Node, NodeOptions, docs::bash};
use tokio::time::timeout;

use super::{mark, run, word_after};
use crate::support::OVER_WITHIN;

/// In the year 2286.
const FAR_MS: u64 = 10_000_000_000_000;

fn module(version: &str, total: &str) -> Vec<u8> {
    let text = include_str!("../../../fixtures/rows.wat");
    wat::parse_str(text.replace("VERSION", version).replace("TOTAL", total)).unwrap()
}

async fn start() -> (Node, RaftKVClient) {
    let node = NodeOptions::new().shards(2).plugin_module(module("0.1.0", "integer")).start();
    let client = node.client().await;
    mark(&client).await;
    (node, client)
}

fn time(node: &Node) -> String {
    run(node, "history mark", 0).split_whitespace().next().unwrap().to_owned()
}

fn fields(total: u32) -> String {
    format!(r#"{{"total":{total}}}"#)
}

async fn set(client: &RaftKVClient, key: &str, total: u32) {
    client.objects().call(key, "set", &fields(total)).await.unwrap();
}

async fn get(client: &RaftKVClient, key: &str) -> String {
    String::from_utf8(client.objects().query(key, "get", "{}").await.unwrap().into()).unwrap()
}

fn encoded(parts: impl KeyBytes) -> Vec<u8> {
    let mut bytes = Vec::new();
    parts.encode_key(&mut bytes);
    bytes
}

fn in_table(object: &str, table: &str, name: &str) -> Vec<u8> {
    encoded((6_u8, object, 1_u8, (table, name)))
}

/// The keys of a timer of the object `{s}a`, and of its item in the agenda.
fn timer(name: &str, time_ms: u64) -> [Vec<u8>; 2] {
    let id = ("{s}a", name);
    [encoded((1_u8, "raftkv:timers", id)), encoded((5_u8, "raftkv:timers", time_ms, id))]
}

/// Stores a row in the slot of the tag `{s}`.
async fn put(client: &RaftKVClient, key: &[u8], value: &[u8]) {
    client.apply("{s}", [&[b'p', key.len() as u8][..], key, value].concat()).await.unwrap();
}

async fn delete(client: &RaftKVClient, key: &[u8]) {
    client.apply("{s}", [&b"d"[..], key].concat()).await.unwrap();
}

async fn row(client: &RaftKVClient, key: &[u8]) -> Option<Vec<u8>> {
    let value = client.query("{s}", [&b"r"[..], key].concat()).await.unwrap();
    Some(value.to_vec()).filter(|value| value[..] != b"null"[..])
}

async fn set_timer(client: &RaftKVClient, name: &str, time_ms: u64) {
    let [key, item] = timer(name, time_ms);
    put(client, &key, &encoded((time_ms, 0_u64))).await;
    put(client, &item, b"").await;
}

async fn cancel_timer(client: &RaftKVClient, name: &str, time_ms: u64) {
    for key in timer(name, time_ms) {
        delete(client, &key).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objects_that_a_bad_version_has_damaged_go_back_and_the_others_keep_their_writes() {
    let (node, client) = start().await;
    for (version, total) in [("0.2.0", "integer"), ("0.3.0", "string")] {
        client.admin().upload(module(version, total)).await.unwrap();
    }
    for key in ["hurt", "spared", "idle"] {
        set(&client, key, 1).await;
    }
    let good = time(&node);
    run(&node, "plugin activate rows 0.2.0 --force --allow-breaking", 0);
    for key in ["hurt", "born"] {
        set(&client, key, 666).await;
    }
    let under_bad_version = time(&node);
    run(&node, "plugin rollback rows --allow-breaking", 0);
    set(&client, "spared", 2).await;

    let restore = format!("object restore hurt born idle --before {good}");
    let said = run(&node, &format!("{restore} --dry-run"), 0);
    assert!(said.contains("hurt: would be restored") && !said.contains("undo"), "{said}");
    assert_eq!(get(&client, "hurt").await, fields(666));

    let mut live = client.objects().subscribe("hurt", "get", "{}").await.unwrap();
    assert_eq!(live.next().await.unwrap(), fields(666));
    let mut watch = client.watch_topic("hurt").await.unwrap();
    let said = run(&node, &restore, 0);
    for line in ["hurt: restored", "born: deleted", "idle: unchanged", " -- hurt born\n"] {
        assert!(said.contains(line), "{said}");
    }
    for (key, state) in [("hurt", fields(1)), ("born", "null".to_owned()), ("spared", fields(2))] {
        assert_eq!(get(&client, key).await, state, "{key}");
    }
    assert_eq!(timeout(OVER_WITHIN, live.next()).await.unwrap().unwrap(), fields(1));
    let events = timeout(OVER_WITHIN, watch.next()).await.unwrap().unwrap();
    assert!(events[0].value.starts_with(br#"{"$restored":"#), "{events:?}");

    let undo = said.split_once("to undo this: raft-kv-client ").unwrap().1.lines().next().unwrap();
    assert_eq!(word_after(undo, "--keyspace "), "default");
    run(&node, undo, 0);
    assert_eq!([get(&client, "hurt").await, get(&client, "born").await], [666, 666].map(fields));

    // Another version's rows go back only if the present one reads them.
    run(&node, &format!("object restore spared --before {under_bad_version}"), 0);
    assert_eq!(get(&client, "spared").await, fields(1));
    run(&node, "plugin activate rows 0.3.0 --force --allow-breaking", 0);
    let said = run(&node, &format!("object restore hurt --before {good}"), 3);
    assert!(said.contains("rows 0.3.0 may not read"), "{said}");
    assert_eq!(get(&client, "hurt").await, fields(666));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_timers_and_ended_runs_go_back_together_and_the_slots_other_rows_stay() {
    let (node, client) = start().await;
    let journal = in_table("{s}a", "raftkv:workflows", "buy");
    let page = encoded((12_u8, "", 255_u64, 1_u8));
    let [old, new] = ["old", "new"].map(|name| in_table("{s}a", "items", name));
    set(&client, "{s}a", 1).await;
    put(&client, &old, b"1").await;
    put(&client, &journal, br#"{"summary":{"status":"done"},"pages":{"home":255}}"#).await;
    put(&client, &page, b"1").await;
    set_timer(&client, "early", 5).await;
    let good = time(&node);

    for key in [&old, &journal, &page] {
        delete(&client, key).await;
    }
    cancel_timer(&client, "early", 5).await;
    set_timer(&client, "late", FAR_MS).await;
    let beginning = encoded((5_u8, "raftkv:timers"));
    put(&client, &beginning, &encoded(FAR_MS)).await;
    // An object whose key begins alike, and one of an added type with the same key.
    let others = [in_table("{s}ab", "items", "new"), encoded((10_u8, "Stock", "{s}a", 1_u8))];
    for key in others.iter().chain([&new]) {
        put(&client, key, b"2").await;
    }

    let said = run(&node, &format!("object restore {{s}}a --before {good}"), 0);
    assert!(said.contains("overdue timers that fire at once: 1"), "{said}");
    let [early, late] = [timer("early", 5), timer("late", FAR_MS)];
    for key in [&old, &journal, &page].into_iter().chain(&early).chain(&others) {
        assert!(row(&client, key).await.is_some(), "{}", key.escape_ascii());
    }
    for key in late.iter().chain([&new]) {
        assert_eq!(row(&client, key).await, None, "{}", key.escape_ascii());
    }
    assert_eq!(row(&client, &beginning).await, Some(encoded((5_u64, "{s}a", "early"))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_cannot_go_back_whole_is_refused() {
    let (node, client) = start().await;
    let refused = |before: &str, words: &str| {
        let said = run(&node, &format!("object restore {{s}}a --before {before}"), 3);
        assert!(said.contains(words), "{said}");
    };
    set(&client, "{s}a", 1).await;
    set(&client, "b", 1).await;
    let good = time(&node);
    set(&client, "{s}a", 2).await;
    let running = br#"{"summary":{"status":"running"}}"#.to_vec();
    let large = Vec::from_iter((0..5).map(|part| in_table("{s}a", "parts", &part.to_string())));
    for (keys, value, words) in [
        (vec![in_table("{s}a", "raftkv:workflows", "buy")], running, "run under way"),
        (vec![in_table("{s}a", "raftkv:callbacks", "1")], b"paid {}".to_vec(), "awaits"),
        (vec![Vec::new()], b"raftkv:gradual\x01".to_vec(), "gradual step"),
        (large, vec![b'1'; 900 << 10], "over 4 MiB"),
    ] {
        for key in &keys {
            put(&client, key, &value).await;
        }
        refused(&good, words);
        let torn = time(&node);
        for key in &keys {
            delete(&client, key).await;
        }
        refused(&torn, "at that moment");
    }

    set_timer(&client, "raftkv:send:1", 5).await;
    let unsent = time(&node);
    cancel_timer(&client, "raftkv:send:1", 5).await;
    set(&client, "b", 2).await;
    let said = run(&node, &format!("object restore {{s}}a b --before {unsent}"), 3);
    assert!(said.contains("sent twice") && said.contains("1 of the 2 objects"), "{said}");
    assert_eq!(get(&client, "b").await, fields(1));

    client
        .admin()
        .create_keyspace(NewKeyspace::new("other").plugin("rows").slots(4))
        .await
        .unwrap();
    let admin = client.keyspace("other").admin();
    let foreign = admin.open_moment(None, Before::Now, drop).await.unwrap();
    let error = client.objects().restore("{s}a", &foreign).await.unwrap_err();
    assert!(matches!(error, Error::Conflict { .. }), "{error}");
    assert_eq!(get(&client, "{s}a").await, fields(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_changed_objects_go_back_through_xargs() {
    let (node, client) = start().await;
    let keys = ["-dash", "it's two words"];
    for key in keys {
        set(&client, key, 1).await;
    }
    let good = time(&node);
    for key in keys {
        set(&client, key, 666).await;
    }
    let pipe = r#"raft-kv-client history changes --after "$t" | xargs -r raft-kv-client object restore --before "$t" --"#;
    let ran = bash(node.address()).env("t", good).args(["-c", pipe]).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    for key in keys {
        assert_eq!(get(&client, key).await, fields(1), "{key}: {ran:?}");
    }
}
