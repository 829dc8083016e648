//! Nodes with the keyspace `one` on a port of its own, and programs that use it.

use std::{
    fs::{self, File},
    net::SocketAddr,
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Child, Command},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use etcd_client::{Client, Error, WatchResponse, WatchStream};
use raft_kv_tests::{Cluster, ClusterOptions, Node, NodeOptions, Signal, cli, http, wait_for};
use rustix::process::{Pid, kill_process_group};
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::time::timeout;
use tonic::Code;

pub const PATIENCE: Duration = Duration::from_secs(120);

/// The port of `one`. Members have theirs at one distance from the main port, which is reserved.
pub fn etcd_address(node: &Node) -> SocketAddr {
    SocketAddr::new(node.address().ip(), node.address().port() - 10_000)
}

/// Adds the port of `one`, and further entries of `--etcd-ports`.
pub fn add_ports(node: &mut Node, further: &str) {
    node.add_argument(format!("--etcd-ports=one={},{further}", etcd_address(node).port()));
}

/// A node that has the port, and not yet the keyspace.
pub fn bare_node(options: NodeOptions) -> Node {
    let mut node = options.shards(1).create();
    add_ports(&mut node, "");
    node.restart();
    node
}

pub fn node() -> Node {
    let node = bare_node(NodeOptions::new());
    run(&node, "keyspace create one --plugin etcd");
    node
}

/// Three nodes. `further` gives each its other ports.
pub fn cluster(further: impl Fn(usize) -> String) -> Cluster {
    let mut cluster = ClusterOptions::new().node(NodeOptions::new().shards(1)).create();
    (0..cluster.size()).for_each(|place| add_ports(cluster.node_mut(place), &further(place)));
    cluster.launch_all();
    cluster.wait_until_ready();
    cluster.stop_balancer();
    run(cluster.node(0), "keyspace create one --plugin etcd");
    cluster
}

/// Runs `raft-kv-client`, which has to succeed.
pub fn run(node: &Node, words: &str) -> String {
    let ran = cli::run(&node.endpoint(), ["--timeout=120s"].into_iter().chain(words.split(' ')));
    assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
    ran.text()
}

pub async fn connect(address: SocketAddr) -> Client {
    Client::connect([address.to_string()], None).await.unwrap()
}

pub async fn next(stream: &mut WatchStream) -> WatchResponse {
    timeout(PATIENCE, stream.message()).await.expect("a response in time").unwrap().unwrap()
}

/// The code and the message of a call that has to fail.
pub fn refusal<T>(result: Result<T, Error>) -> (Code, String) {
    match result {
        Err(Error::GRpcStatus(status)) => (status.code(), status.message().to_owned()),
        Err(other) => panic!("not a status: {other}"),
        Ok(_) => panic!("it succeeded"),
    }
}

pub fn base64(bytes: impl AsRef<[u8]>) -> String {
    BASE64_STANDARD.encode(bytes)
}

/// Calls the JSON gateway.
pub fn post(
    address: SocketAddr,
    path: &str,
    headers: &[(&str, &str)],
    body: &Value,
) -> (u16, Value) {
    let mut connection = http::Connection::open(address).unwrap();
    let answer =
        connection.request_with_headers("POST", path, headers, body.to_string().as_bytes());
    let answer = answer.unwrap();
    (answer.status, answer.json())
}

/// The stdout of a command that has to succeed.
pub fn stdout_of(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    assert!(output.status.success(), "{command:?}: {}\n{stdout}{stderr}", output.status);
    stdout
}

/// The folder in which `scripts/test-etcd.sh` has installed the Python packages.
pub fn clients_folder() -> PathBuf {
    std::env::var_os("RAFTKV_TEST_ETCD_CLIENTS").expect("scripts/test-etcd.sh sets it").into()
}

/// A program that runs until this is dropped. Its last output is shown if the test fails.
pub struct Background {
    process: Child,
    output: NamedTempFile,
}

impl Background {
    pub fn start(command: &mut Command) -> Self {
        let output = NamedTempFile::new().unwrap();
        let file = || File::options().append(true).open(&output).unwrap();
        let process = command.stdout(file()).stderr(file()).process_group(0).spawn();
        Background {
            process: process.unwrap_or_else(|error| panic!("{command:?}: {error}")),
            output,
        }
    }

    pub fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.output).unwrap()).into_owned()
    }

    pub fn wait_for(&self, text: &str) {
        wait_for(format!("the output {text:?}"), PATIENCE, || {
            self.output().contains(text).then_some(())
        });
    }

    pub fn has_ended(&mut self) -> bool {
        self.process.try_wait().unwrap().is_some()
    }

    pub fn signal(&mut self, signal: Signal) {
        if !self.has_ended() {
            kill_process_group(Pid::from_child(&self.process), signal).unwrap();
        }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.process.wait();
        if std::thread::panicking() {
            let output = self.output();
            let lines: Vec<&str> = output.lines().collect();
            lines[lines.len().saturating_sub(20)..]
                .iter()
                .for_each(|line| eprintln!("{line:.400}"));
        }
    }
}
