//! Uploads that fail or are abandoned.

use std::{fs, path::Path, time::Duration};

use raft_kv_tests::{
    ClusterOptions, Node, NodeOptions, Proxy, cli, files, http::RawConnection, wait_for,
};

use crate::{module::Version, support::send};

const SOON: Duration = Duration::from_secs(60);

/// The modules and compiled artifacts in a node's folder.
fn stored(node: &Node) -> Vec<String> {
    let folder = node.data_dir().join("plugins");
    let names = fs::read_dir(folder).unwrap().map(|file| file.unwrap().file_name());
    let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
    names.sort();
    names
}

fn post(module: &[u8]) -> Vec<u8> {
    let length = module.len();
    let head = format!(
        "POST /admin/plugin HTTP/1.1\r\nhost: localhost\r\ncontent-length: {length}\r\n\r\n"
    );
    [head.as_bytes(), module].concat()
}

/// A module that compiles slowly, because each square root gets a NaN check. 40 functions take
/// about a second of processor time on a fast machine.
pub fn slow(version: usize, functions: usize) -> Vec<u8> {
    let body = format!("(local.get 0) {} (local.set 0)", "f64.sqrt ".repeat(10_000));
    let functions = format!("(func (param f64) {body})").repeat(functions);
    let manifest = format!(r#"(@custom "raftkv" "name=slow\nversion={version}.0.0\nabi=1\n")"#);
    let rest = r#"(memory (export "memory") 1) (func (export "apply")) (func (export "query"))"#;
    // A node compiles the same code only once.
    let mark = format!("(global i32 (i32.const {version}))");
    wat::parse_str(format!("(module {manifest} {rest} {mark} {functions})")).unwrap()
}

#[test]
fn uploads_that_are_given_up_hold_up_no_other_and_leave_nothing() {
    let node = NodeOptions::new()
        .compiling_itself()
        .shards(1)
        .plugin_module(Version::new(1).module())
        .start();
    let before = stored(&node);
    for version in 0..4 {
        // Before connecting, since the node closes a connection that stays silent.
        let request = post(&slow(version, 40));
        let mut connection = node.raw_http();
        connection.send(&request).unwrap();
        // It is on its way, or waits for its turn.
        let begun = || (stored(&node).len() > before.len()).then_some(());
        wait_for("the first one to be stored", SOON, begun);
    }
    let answer = node.http().request("POST", "/admin/plugin", &Version::new(2).module()).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    let said = node.stderr();
    assert!(!said.contains("compiled plugin slow"), "{said}");
    assert_eq!(stored(&node).len(), before.len() + 2, "{:?}", stored(&node));
}

#[test]
fn an_upload_that_is_given_up_takes_nothing_from_the_next_one_of_the_same_module() {
    let node = NodeOptions::new()
        .compiling_itself()
        .shards(1)
        .plugin_module(Version::new(1).module())
        .start();
    let before = stored(&node).len();
    for version in 1..4 {
        let module = slow(version, 10);
        let mut connection = node.raw_http();
        connection.send(&post(&module)).unwrap();
        let count = before + 2 * (version - 1);
        wait_for("it to be stored", SOON, || (stored(&node).len() > count).then_some(()));
        drop(connection);
        let answer = node.http().request("POST", "/admin/plugin", &module).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
        assert_eq!(stored(&node).len(), count + 2, "{:?}", stored(&node));
    }
}

#[test]
fn an_upload_ends_behind_a_proxy_that_cuts_each_attempt_before_the_module_is_compiled() {
    let node = NodeOptions::new().compiling_itself().shards(1);
    let node = node.plugin_module(Version::new(1).module()).start();
    let (proxy, file) = (Proxy::before(node.address()), node.folder().join("slow.wasm"));
    proxy.limit(Duration::from_millis(700), u32::MAX);
    fs::write(&file, slow(1, 60)).unwrap();
    let words = ["--no-direct", "--timeout", "60s", "plugin", "upload", file.to_str().unwrap()];
    let ran = cli::run(&proxy.address().to_string(), words);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_eq!(node.stderr().matches("compiled plugin slow").count(), 1);
}

#[test]
fn a_module_that_the_cluster_refuses_leaves_nothing() {
    let node = NodeOptions::new().shards(1).plugin_module(Version::new(1).module()).start();
    let before = stored(&node);
    for salt in 1..4 {
        let same_name = Version { salt, ..Version::new(1) }.module();
        let answer = node.http().request("POST", "/admin/plugin", &same_name).unwrap();
        assert_eq!(answer.status, 409, "{}", answer.text());
        assert_eq!(stored(&node), before);
    }
}

#[test]
fn modules_that_nobody_needs_go_after_a_start() {
    let mut node = NodeOptions::new().shards(1).plugin_module(Version::new(1).module()).start();
    let before = stored(&node);
    node.stop();
    let module = Version::new(7).module();
    let left_behind = format!("plugins/{}.wasm", files::sha256(&module));
    let left_behind = node.data_dir().join(Path::new(&left_behind));
    fs::write(&left_behind, &module).unwrap();
    node.restart();
    wait_for("it to go", SOON, || (!left_behind.exists()).then_some(()));
    assert_eq!(stored(&node), before);
}

#[test]
fn uploads_that_never_reach_meta_do_not_accumulate_and_are_removed() {
    let node = NodeOptions::new().shards(1).plugin_module(Version::new(1).module());
    let node = node.config("[limits]\nrequest-timeout-ms = 1000\n");
    let mut cluster = ClusterOptions::new().nodes(2).node(node).start();
    let before = stored(cluster.node(0));
    // After its restart the first node does not lead meta, so no entry can commit later.
    cluster.kill(1);
    cluster.kill(0);
    cluster.restart(0);
    wait_for("the node to listen", SOON, || cluster.node(0).is_listening().then_some(()));
    for number in [2, 3] {
        let answer = send(&cluster, 0, &Version::new(number).module());
        assert_ne!(answer.status, 200, "{}", answer.text());
        assert_eq!(stored(cluster.node(0)).len(), before.len() + 2, "{}", answer.text());
    }
    cluster.restart(1);
    wait_for("the module to go", SOON, || (stored(cluster.node(0)) == before).then_some(()));
}

/// Begins an upload that takes long, and lasts as long as the connection.
fn begin_slow_upload(node: &Node) -> RawConnection {
    let before = stored(node).len();
    let request = post(&slow(0, 40));
    let mut connection = node.raw_http();
    connection.send(&request).unwrap();
    wait_for("it to be stored", SOON, || (stored(node).len() > before).then_some(()));
    connection
}

#[test]
fn an_upload_is_refused_while_all_places_are_taken() {
    let node =
        NodeOptions::new().compiling_itself().shards(1).plugin_module(Version::new(1).module());
    let node = node.config("[limits]\nuploads = 1\n").start();
    let upload = || node.http().request("POST", "/admin/plugin", &Version::new(2).module());
    let first = begin_slow_upload(&node);
    let answer = upload().unwrap();
    assert_eq!(answer.status, 429, "{}", answer.text());
    assert!(answer.text().contains("too many modules wait"), "{}", answer.text());
    drop(first);
    wait_for("the place to be free", SOON, || (upload().unwrap().status == 200).then_some(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_one_thread_serves_reads_during_a_compilation() {
    let node =
        NodeOptions::new().compiling_itself().shards(1).plugin_module(Version::new(1).module());
    let node = node.config("[server]\nthreads = 1\n").start();
    let client = node.client().await;
    let before = stored(&node).len();
    let _compiled = begin_slow_upload(&node);
    // A second upload waits for its turn.
    let mut waiting = node.raw_http();
    waiting.send(&post(&Version::new(2).module())).unwrap();
    for _ in 0..20 {
        client.query("a", "?").await.unwrap();
    }
    assert_eq!(stored(&node).len(), before + 1, "the compilation is over: {:?}", stored(&node));
}
