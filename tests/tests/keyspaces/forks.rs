//! A plugin's manifest declares its protocol and slots, so a fork under another name works like the original.

use std::{fs, process::Command};

use raft_kv_tests::{Node, binary, cli, workspace};
use serde_json::json;

use crate::requests::{assert_error, ok, options, send};

/// Uploads a shipped module with other lines in its manifest.
fn upload_fork(node: &Node, original: &str, name: &str, lines: &[&str]) -> cli::Ran {
    let file = node.folder().join(format!("{name}.wasm"));
    fs::copy(workspace().join(format!("plugins/dist/{original}.wasm")), &file).unwrap();
    let mut tool = Command::new(binary("raft-kv-plugin"));
    let ran =
        tool.arg("manifest").arg(&file).arg(format!("name={name}")).args(lines).output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    cli::run(&node.endpoint(), ["plugin", "upload", file.to_str().unwrap()])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_fork_has_the_api_and_the_slots_that_it_declares() {
    let port = raft_kv_tests::ReservedPort::take();
    let node = options().arg(format!("--etcd-ports=my-etcd={}", port.address().port())).start();
    for (original, name, lines, slots, put_status) in [
        ("kv", "my-kv", &[][..], 16, 200),
        ("etcd", "my-etcd", &[], 1, 409),
        ("kv", "bytes", &["protocol=", "slots=3"], 3, 409),
    ] {
        assert_eq!(upload_fork(&node, original, name, lines).code, 0);
        ok(&node, "POST /admin/keyspace", &json!({"keyspace": name, "plugin": name}).to_string());
        assert_eq!(ok(&node, &format!("GET /admin/keyspace/{name}"), "").json()["slots"], slots);
        assert_error(&send(&node, &format!("PUT /ks/{name}/kv/k"), &[], "v"), put_status, "");
    }
    assert_eq!(ok(&node, "GET /ks/my-kv/kv/k", "").text(), "v");
    assert_eq!(ok(&node, "GET /ks/my-kv/kv", "").json()["pairs"][0]["key"], "k");
    let mut etcd = etcd_client::Client::connect([port.address().to_string()], None).await.unwrap();
    etcd.put("k", "v", None).await.unwrap();
    assert_eq!(etcd.get("k", None).await.unwrap().kvs()[0].value(), b"v");
}

#[test]
fn the_originals_have_the_api_and_the_slots_of_their_forks() {
    let node = options().start();
    for (plugin, slots) in [("kv", 16), ("etcd", 1)] {
        ok(
            &node,
            "POST /admin/keyspace",
            &json!({"keyspace": plugin, "plugin": plugin}).to_string(),
        );
        assert_eq!(ok(&node, &format!("GET /admin/keyspace/{plugin}"), "").json()["slots"], slots);
    }
    ok(&node, "PUT /ks/kv/kv/k", "v");
}
