//! Messages and grants in an upgraded cluster.

use raft_kv_tests::{Node, wait_for};
use serde_json::Value;

use super::{WITHIN, recorded::run};

fn relay() -> Vec<u8> {
    wat::parse_str(include_str!("../../../fixtures/relay.wat")).unwrap()
}

fn upload_relay(node: &Node) {
    let answer = node.http().request("POST", "/admin/plugin", &relay()).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// Creates the keyspace for [`assert_relayed`], with a shard for each node to lead.
pub(super) fn create_mail(node: &Node) {
    upload_relay(node);
    run(node, "keyspace create mail --plugin relay --shards 3");
}

/// Sends a message from each of several slots, and checks that each arrives once.
pub(super) fn assert_relayed(node: &Node) {
    let arrived = || run(node, "--keyspace mail call inbox ? --query").trim_end().len();
    let before = arrived();
    for key in 0..6 {
        let answer = node.http().request("POST", &format!("/ks/mail/apply/{key}"), b"-").unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    wait_for_empty_outbox(node, "mail");
    assert_eq!(arrived(), before + 6);
}

pub(super) fn wait_for_empty_outbox(node: &Node, keyspace: &str) {
    wait_for(format!("an empty outbox in {keyspace}"), WITHIN, || {
        outbox(node, keyspace, "").is_empty().then_some(())
    });
}

/// The keyspace's waiting messages and dead letters that match a query string.
pub(super) fn outbox(node: &Node, keyspace: &str, query: &str) -> Vec<Value> {
    let page = node.http().get(&format!("/ks/{keyspace}/outbox{query}")).unwrap().json();
    page["messages"].as_array().unwrap_or_else(|| panic!("{page}")).clone()
}

/// Sends messages within a new keyspace, and to `target`, which switches to their plugin.
pub(super) fn assert_delivered(node: &Node, target: &str) {
    upload_relay(node);
    run(node, "keyspace create relay --plugin relay --version 1.0.0 --shards 2");
    run(node, &format!("--keyspace {target} plugin activate relay 1.0.0 --force"));
    run(node, &format!("keyspace grant relay --to {target}"));
    for (from, to) in [("relay", "-"), ("relay", target), (target, "-")] {
        for key in ["a", "b", "c"] {
            let path = format!("/ks/{from}/apply/{key}");
            let answer = node.http().request("POST", &path, to.as_bytes()).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
    }
    for (keyspace, arrived) in [("relay", "xxx"), (target, "xxxxxx")] {
        wait_for(format!("the messages to {keyspace}"), WITHIN, || {
            let inbox = run(node, &format!("--keyspace {keyspace} call inbox ? --query"));
            (inbox.trim_end() == arrived).then_some(())
        });
    }
}
