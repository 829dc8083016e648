//! The runs, messages, transactions and backups that every record has since level 4.
//! Its runs and messages are those of `tests/fixtures/orders.rs` and `orders.ts`.

use std::{collections::BTreeSet, fs, time::Duration};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{MockEndpoint, Node, NodeOptions, wait_for};
use serde_json::{Value, json};

use super::{
    WITHIN,
    contents::{KEYS, assert_timers_fire, assert_values},
    keyspaces::post,
    messages::{outbox, wait_for_empty_outbox},
    recorded::{Record, run},
};

fn backup_format(record: &Record, backup: &str) -> Value {
    let manifest = record.text(&format!("{backup}/manifest.json"));
    serde_json::from_str::<Value>(&manifest).unwrap()["format"].take()
}

/// A node whose file of endpoints has none yet.
fn without_endpoints(record: &Record) -> NodeOptions {
    fs::write(record.path("endpoints.toml"), "[endpoints]\n").unwrap();
    NodeOptions::new().arg("--endpoints-file").arg(record.path("endpoints.toml"))
}

/// The notes of an order, sorted.
fn notes(node: &Node, plugin: &str, key: &str) -> Vec<String> {
    let history = post(node, &format!("{plugin}/objects/{key}/Order.history"), json!({}));
    let mut notes: Vec<String> = serde_json::from_value(history).unwrap();
    notes.sort();
    notes
}

fn checkout(node: &Node, plugin: &str, key: &str) -> Value {
    let path = format!("/ks/{plugin}/objects/{key}/workflows/checkout?type=Order");
    node.http().get(&path).unwrap().json()
}

fn assert_orders_wait(record: &Record, node: &Node) {
    for plugin in record.objects {
        for key in KEYS {
            assert_eq!(checkout(node, plugin, key)["status"], "running");
            assert_eq!(notes(node, plugin, key), ["began"]);
        }
        assert_eq!(outbox(node, plugin, "?state=waiting").len(), 2 * KEYS.len());
        assert_eq!(outbox(node, plugin, "?state=dead").len(), KEYS.len());
    }
}

/// Gives the orders all that they wait for, and checks that each of their messages takes effect once.
async fn assert_orders_finish(record: &Record, node: &Node, keys: &[&str]) {
    let payments = MockEndpoint::start(|_| Some(Response::new(201)));
    fs::copy(payments.file("payments", ""), record.path("endpoints.toml")).unwrap();
    assert_timers_fire(record, node).await;
    for plugin in record.objects {
        run(node, &format!("keyspace grant {plugin} --to default"));
        for key in keys {
            let ended = wait_for(format!("the run of {key} in {plugin}"), WITHIN, || {
                Some(checkout(node, plugin, key)).filter(|shown| shown["status"] != "running")
            });
            assert_eq!(ended["result"], "began and woke", "{ended}");
        }
        run(node, &format!("--keyspace {plugin} outbox retry --all"));
        wait_for_empty_outbox(node, plugin);
        for key in keys {
            let expected = ["began", "charged", "delayed", "shipped", "woke"];
            assert_eq!(notes(node, plugin, key), expected, "{key} in {plugin}");
        }
    }
    let orders = record.objects.len() * keys.len();
    assert_eq!(run(node, "get arrived"), format!("{orders}\n"));
    let requests = payments.requests();
    let calls = BTreeSet::from_iter(requests.iter().map(|call| call.header("idempotency-key")));
    assert_eq!(calls.len(), orders);
    for call in &requests {
        let key: &str = serde_json::from_slice(&call.body).unwrap();
        assert!(call.path == "/charges" && keys.contains(&key), "{call:?}");
    }
}

pub(super) async fn assert_folder_is_replayed(record: &Record) {
    let node = record.replay_with(without_endpoints(record), "", "data");
    run(&node, &format!("backup compare {}", record.path("data-backup")));
    record.assert_retries_are_answered(&node);
    assert_values(record, &node);
    assert_orders_wait(record, &node);
    assert_orders_finish(record, &node, &KEYS).await;
}

pub(super) async fn assert_backup_is_restored(record: &Record) {
    assert_eq!(backup_format(record, "data-backup/seats"), 4);
    let node = record.start(without_endpoints(record).shards(1), Duration::ZERO);
    run(&node, &format!("--timeout 5m restore {}", record.path("data-backup")));
    assert_values(record, &node);
    assert_orders_wait(record, &node);
    for plugin in record.objects {
        run(&node, &format!("keyspace grant {plugin} --endpoint payments"));
        post(&node, &format!("{plugin}/objects/new/Order.place"), json!({}));
        wait_for("the new run's sleep", WITHIN, || {
            checkout(&node, plugin, "new").to_string().find("sleep")
        });
    }
    assert_orders_finish(record, &node, &[KEYS[0], KEYS[1], "new"]).await;
}

pub(super) fn assert_encrypted_backup_is_restored(record: &Record) {
    assert_eq!(backup_format(record, "encrypted-backup"), 3);
    let node = record.start(NodeOptions::new().shards(1), Duration::ZERO);
    let [backup, identity] = ["encrypted-backup", "identity.txt"].map(|name| record.path(name));
    run(&node, &format!("restore {backup} --identity {identity}"));
    assert_eq!(run(&node, "scan  --output json"), record.text("pairs.json"));
}

pub(super) fn assert_held_transactions_end(record: &Record) {
    let hold = tempfile::NamedTempFile::new().unwrap();
    let failpoint = format!("recover=hold({})", hold.path().display());
    let node = record.replay_with(NodeOptions::new(), &failpoint, "locked");
    let locks = record.text("locks.txt").lines().count();
    wait_for("the recorded locks", WITHIN, || {
        (run(&node, "shard locks").lines().count() == locks).then_some(())
    });
    drop(hold);
    wait_for("their release", WITHIN, || run(&node, "shard locks").find("no slot is locked"));
    let pairs =
        KEYS.map(|key| [1, 2, 3, 4, 5].map(|n| format!("{key}/committed/{n}\tcommitted\n")));
    assert_eq!(run(&node, "scan "), pairs.as_flattened().concat());
}
