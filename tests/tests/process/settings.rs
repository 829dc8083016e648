//! Settings from the environment, `--print-config`, and the addresses that a node will not publish.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    process::Command,
    time::Duration,
};

use raft_kv_tests::{Node, NodeOptions, binary};
use tempfile::TempDir;

const SOON: Duration = Duration::from_secs(60);

#[track_caller]
fn assert_refused(node: &mut Node, words: &str) {
    node.launch();
    assert_eq!(node.wait_until_ended(SOON).code(), Some(2), "{}", node.stderr());
    assert!(node.stderr().contains(words), "{}", node.stderr());
}

#[test]
fn print_config_names_the_source_of_each_value_and_starts_nothing() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("node.toml");
    fs::write(&file, "node-id = \"file\"\nport = 3\n[server]\nsilence-ms = 60000\n").unwrap();
    let mut program = Command::new(binary("raft-kv"));
    program.current_dir(folder.path()).args(["--print-config", "--node-id", "flag"]);
    program.env("RAFT_KV_CONFIG", &file).env("RAFT_KV_NODE_ID", "variable");
    let output = program.env("RAFT_KV_PORT", "2").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).unwrap();
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for line in [
        "node-id = \"flag\" # flag --node-id",
        "port = 2 # environment RAFT_KV_PORT",
        "silence = \"1m\" # file",
        "host = \"127.0.0.1\" # default",
    ] {
        assert!(words.contains(line), "{line} is not in {text}");
    }
    assert!(!folder.path().join("data").exists());
}

#[test]
fn a_node_that_listens_everywhere_needs_advertise_and_tls_or_insecure() {
    let mut node = NodeOptions::new().create();
    let local = node.address();
    let everywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, local.port()));
    node.set_address(everywhere);
    assert_refused(&mut node, "--advertise");
    assert!(!node.data_dir().exists());

    node.add_env("RAFT_KV_ADVERTISE", "kv.example:5001");
    assert_refused(&mut node, "--insecure");
    assert!(!node.data_dir().exists());

    node.add_env("RAFT_KV_INSECURE", "true");
    node.launch();
    node.set_address(local);
    node.wait_until_ready();
    assert_eq!(node.status()["address"], "kv.example:5001");
}

#[test]
fn beyond_loopback_a_foreign_host_is_refused_for_pages_and_with_allowed_hosts_for_all() {
    let mut node =
        NodeOptions::new().arg("--advertise").arg("kv.example:5001").arg("--insecure").create();
    let local = node.address();
    for (allowed, status_of_program) in [("", 200), ("lb.example,other.example", 403)] {
        node.add_env("RAFT_KV_ALLOWED_HOSTS", allowed);
        node.set_address(SocketAddr::from((Ipv4Addr::UNSPECIFIED, local.port())));
        node.launch();
        node.set_address(local);
        node.wait_until_ready();
        let status = |host: &str, is_page: bool| {
            let origin = format!("http://{host}");
            let mut headers = vec![("host", host)];
            headers.extend(is_page.then_some(("origin", origin.as_str())));
            node.http().request_with_headers("GET", "/status", &headers, b"").unwrap().status
        };
        assert_eq!(status("evil.example:5001", true), 403);
        assert_eq!(status("evil.example:5001", false), status_of_program);
        assert_eq!(status("kv.example:5001", true), 200);
        assert_eq!(status("lb.example", false), 200);
        node.kill();
    }
}

#[test]
fn a_node_on_loopback_cannot_join_a_node_that_is_not() {
    let mut far = NodeOptions::new().arg("--join").arg("192.0.2.1:5001").create();
    assert_refused(&mut far, "other machines cannot reach");

    let first = NodeOptions::new().arg("--advertise").arg("kv.example:5001").start();
    let options = NodeOptions::new().arg("--node-id").arg("node2").arg("--join");
    assert_refused(&mut options.arg(first.endpoint()).create(), "loopback");
}

#[test]
fn a_list_that_contradicts_the_listen_address_is_refused() {
    let mut node = NodeOptions::new().arg("--cluster").arg("node1=127.0.0.1:1").create();
    assert_refused(&mut node, "add --advertise");
}

#[test]
fn node_add_refuses_an_address_that_cannot_be_the_new_nodes() {
    let node = Node::start();
    let alias = format!("localhost:{}", node.address().port());
    for (address, status) in [
        ("0.0.0.0:1", 400),
        ("127.0.0.1:0", 400),
        ("http://127.0.0.1:1", 400),
        ("::1:1", 400),
        ("[fe80::1%lo]:1", 400),
        (alias.as_str(), 409),
    ] {
        let body = format!(r#"{{"node_id": "node9", "address": "{address}"}}"#);
        let answer = node.http().request("POST", "/admin/node", body.as_bytes()).unwrap();
        assert_eq!(answer.status, status, "{address}: {}", answer.text());
    }
}
