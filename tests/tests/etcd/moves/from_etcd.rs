//! Imports from a real etcd.

use std::{net::SocketAddr, process::Command};

use raft_kv_tests::{Etcd, NodeOptions, ReservedPort, binary, etcdctl, generator, wait_for};
use rand::RngExt;
use serde_json::{Value, json};

use super::{check, import};
use crate::support::*;

/// An answer without the parts that differ between servers.
fn ask(address: SocketAddr, path: &str, body: &Value) -> Value {
    let (_, mut answer) = post(address, &format!("/v3/{path}"), &[], body);
    answer["header"] = answer["header"]["revision"].take();
    answer
}

fn random_write(random: &mut impl RngExt) -> (&'static str, Value) {
    let [key, other] = [(); 2].map(|()| base64([random.random_range(b'a'..b'm')]));
    let lease: i64 = random.random_range(1..4);
    let put = json!({ "key": key, "value": other, "lease": lease * random.random_range(0..2_i64) });
    match random.random_range(0..12) {
        0 => ("lease/revoke", json!({ "ID": lease })),
        1 | 2 => ("lease/grant", json!({ "ID": lease, "TTL": 3600 })),
        3 => ("kv/deleterange", json!({ "key": key, "range_end": other })),
        4 | 5 => (
            "kv/txn",
            json!({ "success": [{ "request_delete_range": { "key": other } }, { "request_put": put }] }),
        ),
        _ => ("kv/put", put),
    }
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn a_copy_answers_like_its_etcd_at_every_revision_and_after_further_writes() {
    let (etcd, node, mut random) = (Etcd::start(), bare_node(NodeOptions::new()), generator());
    check(import(&node, &format!("empty http://{}", etcd.address()), b""), 0, "revision  1,");
    for _ in 0..300 {
        let (path, body) = random_write(&mut random);
        ask(etcd.address(), path, &body);
    }
    stdout_of(&mut etcd.command(&["compaction", "--physical", "50"]));
    let ran = import(&node, &format!("one http://{}", etcd.address()), b"");
    assert_eq!((ran.code, &*ran.stderr), (0, ""));
    let compare = |path: &str, body: Value| {
        let [ours, theirs] =
            [etcd_address(&node), etcd.address()].map(|address| ask(address, path, &body));
        for field in ["header", "kvs", "deleted", "responses", "message"] {
            assert_eq!(ours[field], theirs[field], "{path} {body}");
        }
    };
    for _ in 0..100 {
        let (path, body) = random_write(&mut random);
        compare(path, body);
    }
    for revision in 0..400 {
        compare("kv/range", json!({ "key": "AA==", "range_end": "AA==", "revision": revision }));
    }

    // The files of both, and the node as a running etcd, have the same contents.
    let [ours, theirs] =
        [("ours", etcd_address(&node)), ("theirs", etcd.address())].map(|(name, address)| {
            let file = node.folder().join(name);
            stdout_of(etcdctl(address, &["snapshot", "save"]).arg(&file));
            run(&node, &format!("--keyspace {name} import {}", file.display()))
        });
    assert_eq!(ours, theirs);
    assert_eq!(ours, run(&node, &format!("--keyspace live import http://{}", etcd_address(&node))));
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn writes_that_the_copy_lacks_are_reported() {
    let (etcd, node) = (Etcd::start(), bare_node(NodeOptions::new()));
    let words = format!("one http://{} --output json", etcd.address());
    std::thread::scope(|scope| {
        let importer = scope.spawn(|| import(&node, &words, b""));
        while !importer.is_finished() {
            ask(etcd.address(), "kv/put", &json!({ "key": "AA==" }));
        }
        check(importer.join().unwrap(), 0, "the copy lacks those changes");
    });
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn an_etcd_with_tls_and_users_is_copied_with_its_users() {
    let (node, clients, peers) = (node(), ReservedPort::take(), ReservedPort::take());
    let folder = node.folder().display();
    for words in ["init", "node etcd 127.0.0.1", "client mover"] {
        let words = format!("certs {words} --dir {folder}");
        stdout_of(Command::new(binary("raft-kv-client")).args(words.split(' ')));
    }
    let (url, peers) =
        (format!("https://{}", clients.address()), format!("http://{}", peers.address()));
    let flags = format!(
        "--listen-client-urls={url} --advertise-client-urls={url} --listen-peer-urls={peers} \
         --initial-advertise-peer-urls={peers} --initial-cluster=default={peers} --bcrypt-cost=4 \
         --cert-file=etcd.crt --key-file=etcd.key --trusted-ca-file=ca.crt --client-cert-auth"
    );
    let _etcd =
        Background::start(Command::new("etcd").current_dir(node.folder()).args(flags.split(' ')));
    let tls =
        format!("--cacert={folder}/ca.crt --cert={folder}/mover.crt --key={folder}/mover.key");
    let theirs =
        |words: &str| etcdctl(&url, &Vec::from_iter(tls.split(' ').chain(words.split(' '))));
    wait_for("etcd", PATIENCE, || {
        theirs("put app/a 1").output().unwrap().status.success().then_some(())
    });
    for words in [
        "user add root:secret",
        "user add ann:hers",
        "role add app",
        "role grant-permission --prefix app read app/",
        "user grant-role ann app",
        "auth enable",
    ] {
        stdout_of(&mut theirs(words));
    }

    let words = format!("one {url} {}", tls.replace("--", "--etcd-"));
    check(
        import(&node, &format!("one {url} --etcd-cacert={folder}/ca.crt"), b""),
        3,
        "--etcd-cert",
    );
    for user in ["", " --etcd-user=ann:hers", " --etcd-user=root:wrong"] {
        check(import(&node, &format!("{words}{user}"), b""), 3, "the role root");
    }
    check(
        import(&node, &format!("{words} --etcd-user=root:secret"), b""),
        0,
        "2; authentication is on",
    );
    let ours = |words: &str| etcdctl(etcd_address(&node), &Vec::from_iter(words.split(' ')));
    assert_eq!(stdout_of(&mut ours("--user=ann:hers get app/a")), "app/a\n1\n");
    for words in ["get app/a", "--user=ann:hers put app/a 2"] {
        assert!(!ours(words).output().unwrap().status.success(), "{words}");
    }
}
