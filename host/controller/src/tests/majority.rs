//! Uploads and switches while some nodes lack the module.

use bytes::Bytes;
use raft_kv_topology::meta::{
    Activation, AddPlugin, Change, HavePlugin, OperationId, Outcome, PluginDescription, PutPlugin,
    Request,
};

use super::harness::Harness;

fn module() -> Bytes {
    Bytes::from_static(&[2; 32])
}

/// Only `node1` has version 2.
fn uploaded(nodes: u64) -> Harness {
    let mut harness = Harness::new(nodes, 2);
    let (name, version) = ("kv".to_owned(), "2".to_owned());
    let description = PluginDescription { plugin: module(), name, version, ..Default::default() };
    let put = PutPlugin { description, node: "node1".to_owned(), folder: 1 };
    harness.cluster().tell_meta(Change::PutPlugin(put)).unwrap();
    harness
}

/// A node has the module, unless it gives a reason.
fn tell(harness: &mut Harness, number: u64, refusal: &str) {
    let (node, refusal) = (format!("node{number}"), refusal.to_owned());
    let have = HavePlugin { plugin: module(), node, folder: number, refusal };
    harness.cluster().tell_meta(Change::HavePlugin(have)).unwrap();
}

fn upload() -> Request {
    Request::AddPlugin(AddPlugin { plugin: "kv".into(), version: "2".into() })
}

fn activation() -> Request {
    let terms = Activation { plugin: "kv".into(), version: "2".into(), ..Activation::default() };
    Request::ActivatePlugin(terms)
}

/// Checks an operation four seconds later.
#[track_caller]
fn assert_soon(harness: &mut Harness, id: OperationId, outcome: Outcome, words: &str) {
    harness.run_for(4);
    let operation = &harness.cluster().meta.operations[&id];
    assert!(operation.outcome == outcome && operation.message.contains(words), "{operation:?}");
}

#[test]
fn a_node_is_waited_for_until_it_dies_or_fails_to_get_the_module() {
    for request in [upload, activation] {
        for words in ["node node3 is down", "node node3: no space"] {
            let mut harness = uploaded(3);
            tell(&mut harness, 2, "");
            let id = harness.begin(request());
            harness.run_for(30);
            assert_soon(&mut harness, id, Outcome::Running, "not there yet: node3");
            match words.split_once(": ") {
                Some((_, refusal)) => tell(&mut harness, 3, refusal),
                None => harness.cluster().dead = ["node3".to_owned()].into(),
            }
            assert_soon(&mut harness, id, Outcome::Done, words);
        }
    }
}

#[test]
fn a_copy_on_a_dead_node_makes_no_majority() {
    for request in [upload, activation] {
        let mut harness = uploaded(3);
        tell(&mut harness, 3, "");
        harness.cluster().dead.insert("node3".to_owned());
        let id = harness.begin(request());
        assert_soon(&mut harness, id, Outcome::Running, "not there yet: node2");
        tell(&mut harness, 2, "no space");
        assert_soon(&mut harness, id, Outcome::RolledBack, "no space; node node3 is down");
    }
}

#[test]
fn no_shard_switches_before_each_has_a_majority() {
    let mut harness = uploaded(5);
    harness.cluster().place("shard_1", &["node3", "node4", "node5"]);
    harness.cluster().dead = ["node4".to_owned(), "node5".to_owned()].into();
    tell(&mut harness, 2, "");
    tell(&mut harness, 3, "");
    let id = harness.begin(activation());
    assert_soon(&mut harness, id, Outcome::Running, "so no majority of the replicas of shard_1");
    assert!(harness.cluster().named("shard_0").switches.is_empty());
    harness.cluster().dead.remove("node4");
    tell(&mut harness, 4, "");
    assert_soon(&mut harness, id, Outcome::Done, "node node5 is down");
}
