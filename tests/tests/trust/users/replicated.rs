//! How each node enforces the cluster's users. The tests here have three nodes with TLS.

mod starts;
mod streams;

use std::fs;

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Cluster, ClusterOptions, Node, NodeOptions, cli, eventually};
use raft_kv_tls::Connector;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{PATIENCE, Users};
use crate::tls::Pki;

const ALL: [usize; 3] = [0, 1, 2];

/// Runs the command line in plain text, and returns its output: the token, if it makes one.
pub(super) fn run(node: &Node, token: &str, line: &str) -> String {
    let options = ["--timeout", "60s", "--no-direct", "--token", token];
    let ran = cli::run(&node.endpoint(), options.into_iter().chain(line.split(' ')));
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.text().trim().to_owned()
}

/// Adds the admin `root`, requires authentication, and returns the admin's token.
pub(super) fn require(node: &Node) -> String {
    let root = run(node, "", "user add root --admin");
    run(node, &root, "auth on");
    root
}

/// A cluster that has imported the file of `users`, and requires authentication. Each node has its own copy
/// of the file, and verifies clients' certificates.
struct Secured {
    pki: Pki,
    cluster: Cluster,
    root: String,
}

impl Secured {
    async fn start(users: &Users) -> Self {
        let node = NodeOptions::new().default_plugin().shards(1);
        let (pki, mut cluster) = (Pki::new(), ClusterOptions::new().node(node).proxies().create());
        for place in ALL {
            let node = cluster.node_mut(place);
            let file = node.folder().join("users.toml");
            fs::copy(users.file(), &file).unwrap();
            node.add_env("RAFT_KV_AUTH_FILE", file.to_str().unwrap());
            pki.secure(node, &format!("node{}", place + 1));
        }
        cluster.launch_all();
        let secured = Secured { pki, cluster, root: users.root.clone() };
        for place in ALL {
            secured.pki.wait_until_ready(secured.cluster.node(place)).await;
        }
        secured.ok(0, &format!("user import {}", users.file().display()));
        secured.ok(0, "auth on");
        secured
    }

    fn run(&self, place: usize, line: &str) -> cli::Ran {
        let (ca, _) = self.pki.pair("ca");
        let options = ["--timeout", "60s", "--no-direct", "--cacert", &ca, "--token", &self.root];
        let endpoint = format!("https://{}", self.cluster.node(place).address());
        cli::run(&endpoint, options.into_iter().chain(line.split(' ')))
    }

    fn ok(&self, place: usize, line: &str) -> String {
        let ran = self.run(place, line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.text().trim().to_owned()
    }

    /// The status and body of `METHOD /path`; none if the node does not answer. An empty token stands for none.
    async fn try_send(&self, place: usize, token: &str, route: &str) -> Option<(u16, String)> {
        let connector = Connector::new(Some(self.pki.anonymous().for_http1()), PATIENCE);
        let address = self.cluster.node(place).address().to_string();
        let mut stream = connector.stream(&address).await.ok()?;
        let bearer = format!("authorization: Bearer {token}\r\n");
        let bearer = if token.is_empty() { "" } else { &bearer };
        let head =
            format!("{route} HTTP/1.0\r\nhost: localhost\r\n{bearer}content-length: 0\r\n\r\n");
        stream.write_all(head.as_bytes()).await.ok()?;
        stream.flush().await.ok()?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.ok()?;
        let (head, body) = answer.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    }

    async fn send(&self, place: usize, token: &str, route: &str) -> (u16, String) {
        self.try_send(place, token, route).await.expect("the node answers")
    }

    async fn wait_for_status(&self, place: usize, token: &str, route: &str, status: u16) -> String {
        eventually(format!("{status} for {route}"), PATIENCE, async || {
            let (found, body) = self.try_send(place, token, route).await?;
            (found == status).then_some(body)
        })
        .await
    }

    async fn client(&self, place: usize, token: &str) -> RaftKVClient {
        let endpoint = format!("https://{}", self.cluster.node(place).address());
        let builder = RaftKVClient::builder().endpoints(endpoint).tls(self.pki.anonymous());
        builder.request_timeout(PATIENCE).token(token).connect().await.unwrap()
    }

    /// Adds a user to one node's file.
    fn add_to_file(&self, place: usize, words: &str) -> String {
        let file = self.cluster.node(place).folder().join("users.toml");
        let command = ["user", "--auth-file", file.to_str().unwrap(), "add"];
        let ran = cli::run("http://127.0.0.1:1", command.into_iter().chain(words.split(' ')));
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.text().trim().to_owned()
    }

    /// Asks a node that is starting, until it is ready. It must serve no stranger or revoked user, and must
    /// not tell `root` that its token is wrong.
    async fn watch_start(&self, place: usize, revoked: &str) {
        eventually("the node to be ready", PATIENCE, async || {
            let is_ready = self.try_send(place, "", "GET /readyz").await?.0 == 200;
            for route in ["GET /status", "GET /kv/key?stale=true", "PUT /kv/intruder"] {
                for token in ["", revoked] {
                    let (status, body) = self.try_send(place, token, route).await?;
                    assert!(
                        status == 401 || (status == 503 && !is_ready),
                        "{route}: {status} {body}"
                    );
                }
            }
            let (status, body) = self.try_send(place, &self.root, "GET /status").await?;
            assert!(status == 200 || (status == 503 && !is_ready), "{status} {body}");
            is_ready.then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_admin_is_refused_everywhere_though_the_files_still_have_it() {
    let users = Users::new();
    let [boss, clerk] = ["boss", "clerk"].map(|name| users.edit(&format!("add {name} --admin")));
    let secured = Secured::start(&users).await;
    let open = secured.client(2, &boss).await;
    open.put("key", "1").await.unwrap();

    secured.ok(0, "user remove boss");
    for place in ALL {
        for route in ["PUT /kv/key", "GET /kv/key", "DELETE /admin/keyspace/shop"] {
            let (status, body) = secured.send(place, &boss, route).await;
            assert!(status == 401 && body.contains(&format!("node{}", place + 1)), "{body}");
        }
    }
    let refused = open.put("key", "2").await.unwrap_err();
    assert!(matches!(refused, raft_kv_client::Error::Unauthenticated { .. }), "{refused:?}");
    assert!(secured.cluster.node(2).stderr().contains("can be deleted: boss, clerk, root"));
    let (_, metrics) = secured.send(2, &secured.root, "GET /metrics").await;
    for series in ["raftkv_auth_required 1\n", "raftkv_auth_ignored_users 3\n"] {
        assert!(metrics.contains(series), "{series}");
    }
    // A new user of that name does not bring the old token back.
    secured.ok(1, "user add boss --admin");
    assert_eq!(secured.send(2, &boss, "GET /whoami").await.0, 401);

    secured.cluster.isolate(2);
    secured.wait_for_status(0, &clerk, "GET /admin/auth", 200).await;
    let removed = secured.run(0, "user remove clerk");
    assert!(removed.code == 3 && removed.stderr.contains("node3"), "{removed:?}");
    assert_eq!(secured.send(2, &clerk, "GET /whoami").await.0, 200);
    secured.cluster.heal();
    secured.wait_for_status(2, &clerk, "GET /whoami", 401).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_its_file_serves_no_stranger_after_a_restart_a_wipe_or_a_join() {
    let users = Users::new();
    let boss = users.edit("add boss --admin");
    let mut secured = Secured::start(&users).await;
    secured.ok(0, "put key secret");
    secured.ok(0, "user remove boss");

    // Alone, the node has only its own disk to go by.
    ALL.into_iter().for_each(|place| secured.cluster.kill(place));
    secured.cluster.node_mut(2).remove_env("RAFT_KV_AUTH_FILE");
    secured.cluster.restart(2);
    let first = async || secured.try_send(2, "", "GET /status").await;
    assert_eq!(eventually("an answer", PATIENCE, first).await.0, 401);
    // It may have missed a removal.
    let (status, body) = secured.send(2, &secured.root, "GET /kv/key?stale=true").await;
    assert!(status == 503 && body.contains("max-age"), "{body}");
    secured.cluster.launch_all();
    secured.wait_for_status(2, &secured.root, "GET /admin/auth", 200).await;
    for place in ALL {
        secured.wait_for_status(place, &secured.root, "GET /whoami", 200).await;
    }
    secured.ok(0, "auth max-age off");
    ALL.into_iter().for_each(|place| secured.cluster.kill(place));
    secured.cluster.restart(2);
    secured.wait_for_status(2, &secured.root, "GET /status", 200).await;
    // It may have missed a new token, so its refusal of an unknown one is not final.
    let (status, body) = secured.send(2, &boss, "GET /status").await;
    assert!(status == 503 && body.contains("does not know this credential"), "{body}");
    secured.cluster.launch_all();
    secured.wait_for_status(2, &boss, "GET /status", 401).await;
    assert_eq!(secured.wait_for_status(2, &secured.root, "GET /kv/key", 200).await, "secret");

    secured.cluster.kill(2);
    fs::remove_dir_all(secured.cluster.node(2).data_dir()).unwrap();
    secured.cluster.launch(2);
    secured.watch_start(2, &boss).await;

    let joined = secured.cluster.join_with(0, |node| secured.pki.secure(node, "node4"));
    secured.watch_start(joined, &boss).await;
    assert_eq!(secured.wait_for_status(joined, &secured.root, "GET /kv/key", 200).await, "secret");
    assert_eq!(secured.send(0, &secured.root, "GET /kv/intruder").await.0, 404);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_user_works_everywhere_at_once_and_one_in_a_single_file_is_told_the_node() {
    let secured = Secured::start(&Users::new()).await;
    let shop = secured.ok(0, "user add shop --write orders/ --expires 1h");
    for place in ALL {
        let client = secured.client(place, &shop).await;
        client.put(format!("orders/{place}"), "tea").await.unwrap();
        assert_eq!(secured.send(place, &shop, "PUT /kv/prices/tea").await.0, 403);
        let me: Value = secured.send(place, &shop, "GET /whoami").await.1.parse().unwrap();
        let node = format!("node{}", place + 1);
        assert_eq!([&me["user"], &me["source"], &me["node"]], ["shop", "cluster", &node]);
        assert!(me["expires_unix_ms"].is_u64(), "{me}");
    }
    let local = secured.add_to_file(0, "local --write=");
    let me = secured.wait_for_status(0, &local, "GET /whoami", 200).await;
    assert!(me.contains(r#""source":"file""#), "{me}");
    let (status, body) = secured.send(1, &local, "GET /whoami").await;
    assert!(status == 401 && body.contains("not valid on node node2"), "{body}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_whose_copy_is_too_old_serves_only_the_users_of_its_file() {
    let users = Users::new();
    let shop = users.edit("add shop --read=");
    let mut secured = Secured::start(&users).await;
    let rescue = secured.add_to_file(2, "rescue --admin");
    secured.wait_for_status(2, &rescue, "GET /whoami", 200).await;
    secured.ok(0, "auth max-age 2s");

    secured.cluster.isolate(2);
    let refusal = secured.wait_for_status(2, &shop, "GET /whoami", 503).await;
    assert!(refusal.contains("node node3") && refusal.contains("max-age"), "{refusal}");
    assert_eq!(secured.send(2, "", "GET /readyz").await.0, 503);
    assert_eq!(secured.send(2, "", "GET /whoami").await.0, 401);
    assert_eq!(secured.send(2, &rescue, "GET /status").await.0, 200);

    // A restart does not make the copy younger.
    secured.cluster.kill(2);
    secured.cluster.restart(2);
    let first = async || secured.try_send(2, &shop, "GET /whoami").await;
    assert_eq!(eventually("an answer", PATIENCE, first).await.0, 503);
    secured.cluster.heal();
    secured.wait_for_status(2, &shop, "GET /whoami", 200).await;
}
