//! Files and settings that differ between three nodes with TLS. Each node has its own copies.

mod entries;

use std::{collections::BTreeSet, path::PathBuf};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{MockEndpoint, web};
use serde_json::Value;

use super::*;

const CALLER: &str = include_str!("../../../fixtures/caller.wat");
const MIRROR: &str = include_str!("../../../fixtures/mirror.wat");
const ALL: [usize; 3] = [0, 1, 2];
const NO_LINES: [&str; 0] = [];

struct Trio {
    pki: Pki,
    cluster: Cluster,
    root: String,
}

impl Trio {
    /// Nodes that are not started yet. They have the user `root`, and neither endpoints nor a web file.
    fn new(node: NodeOptions) -> Self {
        let cluster = ClusterOptions::new().node(node.shards(1)).create();
        let mut trio = Trio { pki: Pki::new(), cluster, root: String::new() };
        trio.root = trio.user(0, "add root --admin");
        trio.copy_users(0);
        for place in ALL {
            let (users, ca) = (trio.file(place, "users.toml"), trio.file(place, "ca.crt"));
            fs::copy(trio.pki.file("ca.crt"), &ca).unwrap();
            let node = trio.cluster.node_mut(place);
            trio.pki.secure(node, &format!("node{}", place + 1));
            node.add_env("RAFT_KV_TLS_CLIENT_CA", ca.to_str().unwrap());
            node.add_env("RAFT_KV_PEERS_CA", ca.to_str().unwrap());
            node.add_env("RAFT_KV_AUTH_FILE", users.to_str().unwrap());
        }
        trio
    }

    fn running(module: &str) -> Self {
        Self::new(NodeOptions::new().plugin_module(wat::parse_str(module).unwrap()))
    }

    async fn start(mut self) -> Self {
        self.cluster.launch_all();
        for place in ALL {
            self.pki.wait_until_ready(self.cluster.node(place)).await;
        }
        self
    }

    fn file(&self, place: usize, name: &str) -> PathBuf {
        self.cluster.node(place).folder().join(name)
    }

    /// Puts a file into the data folders of these nodes.
    fn put(&self, places: &[usize], name: &str, text: &str) {
        for &place in places {
            let folder = self.cluster.node(place).data_dir().join("conf.d");
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join(name), text).unwrap();
        }
    }

    /// Edits one node's users, and returns the token if that makes one.
    fn user(&self, place: usize, words: &str) -> String {
        let file = self.file(place, "users.toml");
        let command = ["user", "--auth-file", file.to_str().unwrap()];
        let ran = cli::run("http://127.0.0.1:1", command.into_iter().chain(words.split(' ')));
        assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
        ran.text().trim().to_owned()
    }

    fn copy_users(&self, from: usize) {
        for to in ALL.into_iter().filter(|to| *to != from) {
            fs::copy(self.file(from, "users.toml"), self.file(to, "users.toml")).unwrap();
        }
    }

    /// The output of `raft-kv-client` as `root`, through node1.
    fn cli(&self, words: &str) -> String {
        let ca = self.pki.file("ca.crt");
        let options = ["--cacert", &ca, "--token", &self.root];
        let endpoint = format!("https://{}", self.cluster.node(0).address());
        let ran = cli::run(&endpoint, options.into_iter().chain(words.split(' ')));
        assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
        ran.text()
    }

    /// Sends `METHOD /path` over TLS. An empty token stands for none.
    async fn send(&self, place: usize, token: &str, route: &str, body: &str) -> (u16, String) {
        let connector = Connector::new(Some(self.pki.alice().for_http1()), SOON);
        let address = self.cluster.node(place).address().to_string();
        let mut stream = connector.stream(&address).await.unwrap();
        let mut head = format!("{route} HTTP/1.0\r\ncontent-length: {}\r\n", body.len());
        if !token.is_empty() {
            head += &format!("authorization: Bearer {token}\r\n");
        }
        stream.write_all(format!("{head}host: localhost\r\n\r\n{body}").as_bytes()).await.unwrap();
        stream.flush().await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
    }

    /// Waits until the three nodes answer a request with these statuses.
    async fn expect_statuses(&self, token: &str, route: &str, statuses: [u16; 3]) {
        for (place, status) in statuses.into_iter().enumerate() {
            eventually(&format!("{status} for {route} at {place}"), SOON, async || {
                (self.send(place, token, route, "").await.0 == status).then_some(())
            })
            .await;
        }
    }

    async fn view(&self, place: usize) -> Value {
        serde_json::from_str(&self.send(place, &self.root, "GET /admin/cluster", "").await.1)
            .unwrap()
    }

    /// Waits until node1 gives these differences over HTTP, and returns them.
    async fn expect(&self, messages: &[&str]) -> Vec<Value> {
        let mut last = Vec::new();
        eventually(&format!("{messages:?}"), SOON, async || {
            let found = differences(&self.view(0).await);
            if found != last {
                println!("{found:#?}");
                last.clone_from(&found);
            }
            found.iter().map(|one| &one["message"]).eq(messages.iter()).then_some(found)
        })
        .await
    }

    /// The same, and `status` and the metrics have them too. No secret is in any of these.
    async fn expect_everywhere(&self, messages: &[&str]) {
        let found = self.expect(messages).await;
        let json = || serde_json::from_str(&self.cli("--output json status")).unwrap();
        wait_for("the same over gRPC", SOON, || (differences(&json()) == found).then_some(()));
        let text = self.cli("status");
        messages.iter().for_each(|message| assert_says(&text, message));
        let series = BTreeSet::from_iter(found.iter().map(|one| {
            let (entry, node, count) = (&one["entry"], &one["node_id"], one["nodes"].as_array());
            format!("raftkv_differences{{entry={entry},node_id={node}}} {}", count.unwrap().len())
        }));
        let mut shown = eventually(&format!("{series:?}"), SOON, async || {
            let mut pages = String::new();
            for place in ALL {
                // It makes the node compare now, and saves the wait for its next round.
                self.view(place).await;
                pages += &self.send(place, &self.root, "GET /metrics", "").await.1;
            }
            let lines = pages.lines().filter(|line| line.starts_with("raftkv_differences{"));
            lines.eq(series.iter()).then(|| pages.clone())
        })
        .await;
        shown.extend(ALL.map(|place| self.cluster.node(place).stderr()));
        assert!(!format!("{shown}{text}{found:?}").contains("s3cr3t"));
    }

    /// Makes the plugin `caller` send this many requests to the endpoint `api`.
    async fn pay(&self, payments: usize) {
        let builder = RaftKVClient::builder().tls(self.pki.anonymous()).token(&self.root);
        let builder = builder.endpoints(format!("https://{}", self.cluster.node(0).address()));
        let client = builder.request_timeout(SOON).connect().await.unwrap();
        for payment in 0..payments {
            client.apply(payment.to_string(), "\x03\x06apiPOST /\n").await.unwrap();
        }
    }
}

fn differences(view: &Value) -> Vec<Value> {
    let faults = view["faults"].as_array().into_iter().flatten();
    faults.filter(|fault| fault["kind"] == "differs").cloned().collect()
}

fn service() -> (MockEndpoint, String) {
    let mock = MockEndpoint::start(|_| Some(Response::new(200)));
    let url = mock.url();
    (mock, format!("[endpoints.api]\nurl = '{url}'\nheaders = {{ Authorization = 's3cr3t' }}"))
}

fn wait_for_payments(service: &MockEndpoint, count: usize) {
    wait_for("the payments", SOON, || {
        let requests = service.requests();
        let keys = BTreeSet::from_iter(requests.iter().map(|one| one.header("idempotency-key")));
        (keys.len() == count).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_admin_who_was_removed_on_two_nodes_is_named_with_the_third() {
    let trio = Trio::new(NodeOptions::new().default_plugin());
    let leaver = trio.user(0, "add leaver --admin");
    trio.copy_users(0);
    let trio = trio.start().await;
    trio.user(0, "remove leaver");
    trio.user(1, "remove leaver");
    trio.expect_statuses(&leaver, "PUT /kv/a", [401, 401, 200]).await;
    trio.expect_everywhere(&["users.leaver is on node3, but not on node1 and node2"]).await;
    trio.user(2, "remove leaver");
    trio.expect_everywhere(&NO_LINES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_restarts_without_its_users_is_named() {
    let mut trio = Trio::new(NodeOptions::new().default_plugin()).start().await;
    trio.cluster.kill(2);
    trio.cluster.node_mut(2).remove_env("RAFT_KV_AUTH_FILE");
    trio.cluster.launch(2);
    trio.pki.wait_until_ready(trio.cluster.node(2)).await;
    trio.expect_statuses("", "PUT /kv/a", [401, 401, 200]).await;
    trio.expect_everywhere(&[
        "auth-file is missing on node3, but not on node1 and node2",
        "require-join-token on node3 differs from node1 and node2",
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_with_another_url_on_one_node_is_named() {
    let ((live, to_live), (sandbox, to_sandbox)) = (service(), service());
    let trio = Trio::running(CALLER).start().await;
    trio.put(&[0, 2], "endpoints.toml", &to_live);
    trio.put(&[1], "endpoints.toml", &to_sandbox);
    trio.expect_everywhere(&["endpoints.api on node2 differs from node1 and node3 in its url"])
        .await;
    trio.put(&[1], "endpoints.toml", &to_live);
    trio.expect(&NO_LINES).await;
    trio.cli("keyspace grant default --endpoint api");
    trio.pay(5).await;
    wait_for_payments(&live, 5);
    assert!(sandbox.requests().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_jwt_secret_needs_no_restart_and_one_that_differs_is_named() {
    const COUNT: &str = "GET /objects/hall/count";
    let (trio, file) = (Trio::running(MIRROR).start().await, web::WebFile::open_to("default", ""));
    let (text, next) = (fs::read_to_string(file.path()).unwrap(), web::SECRET.replace('-', "+"));
    let (old, new) = (web::token("ada", 600), web::sign(&next, &web::claims("ada", 600)));
    trio.put(&[0], "web.toml", &text.replace(web::SECRET, &next));
    trio.put(&[1, 2], "web.toml", &text);
    trio.expect_statuses(&old, COUNT, [401, 200, 200]).await;
    trio.expect_statuses(&new, COUNT, [200, 401, 401]).await;
    let entry = format!("keyspaces.default.issuers.{:?}", web::ISSUER);
    let message = format!("{entry} on node1 differs from node2 and node3 in its secret");
    trio.expect_everywhere(&[&message]).await;

    fs::remove_file(trio.cluster.node(0).data_dir().join("conf.d/web.toml")).unwrap();
    trio.expect_statuses(&new, COUNT, [401, 401, 401]).await;
    let missing = |entry: &str| format!("{entry} is missing on node1, but not on node2 and node3");
    trio.expect(&[&missing("keyspaces.default"), &missing(&entry)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_was_added_on_one_node_is_named_unless_that_is_down() {
    let mut trio = Trio::new(NodeOptions::new().default_plugin()).start().await;
    let shop = trio.user(1, "add shop --write=");
    trio.expect_statuses(&shop, "PUT /kv/a", [401, 200, 401]).await;
    // No request compares here, so the metric comes from the leader's own rounds.
    eventually("the metric", SOON, async || {
        let mut pages = String::new();
        for place in ALL {
            pages += &trio.send(place, &trio.root, "GET /metrics", "").await.1;
        }
        pages.contains(r#"raftkv_differences{entry="users.shop",node_id="node2"} 1"#).then_some(())
    })
    .await;
    trio.expect_everywhere(&["users.shop is on node2, but not on node1 and node3"]).await;
    trio.cluster.kill(1);
    trio.expect(&NO_LINES).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_first_endpoint_needs_no_restart_and_a_node_that_lacks_it_is_named() {
    let (trio, (live, file)) = (Trio::running(CALLER).start().await, service());
    trio.cli("keyspace grant default --endpoint api");
    trio.pay(5).await;
    trio.put(&[0, 1], "endpoints.toml", &file);
    trio.expect_everywhere(&["endpoints.api is missing on node3, but not on node1 and node2"])
        .await;
    trio.put(&[2], "endpoints.toml", &file);
    trio.expect(&NO_LINES).await;
    wait_for_payments(&live, 5);
}
