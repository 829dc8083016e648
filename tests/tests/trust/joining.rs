//! Join tokens.

use std::{fs, time::Duration};

use raft_kv_proto::v1::{self, raft_client::RaftClient};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, cli, wait_for};

const PATIENCE: Duration = Duration::from_secs(30);

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().arg("--require-join-token")
}

/// A node that is to join, not started yet.
fn joiner(id: &str, through: &Node, token: &str) -> Node {
    let options = options().arg("--node-id").arg(id).env("RAFT_KV_JOIN_TOKEN", token);
    options.arg("--join").arg(through.address().to_string()).create()
}

/// The output of a node that is refused.
#[track_caller]
fn refusal(mut node: Node) -> String {
    node.launch();
    assert_eq!(node.wait_until_ended(PATIENCE).code(), Some(2));
    node.stderr()
}

fn token_for(id: &str, at: &Node) -> String {
    let ran = cli::run(&at.endpoint(), ["node", "token", id]);
    assert_eq!(ran.code, 0, "{}", ran.stderr);
    ran.text().trim().to_owned()
}

fn members(node: &Node) -> usize {
    node.http().get("/admin/node").unwrap().json()["nodes"].as_array().unwrap().len()
}

#[test]
fn a_token_admits_one_node_once() {
    let mut first = options().shards(1).start();
    assert!(refusal(joiner("node2", &first, "")).contains("node2 requires a join token"));
    let token = token_for("node2", &first);
    assert!(refusal(joiner("node3", &first, &token)).contains("is not known"));
    assert_eq!(members(&first), 1);

    first.kill();
    first.restart();
    let mut second = joiner("node2", &first, &token);
    second.restart();
    assert_eq!(members(&first), 2);
    second.kill();
    assert!(refusal(joiner("node2", &first, &token)).contains("was already used"));
    second.restart();

    let copy =
        fs::read_dir(first.data_dir()).unwrap().flat_map(|file| fs::read(file.unwrap().path()));
    let stored = String::from_utf8_lossy(&copy.collect::<Vec<_>>().concat()).into_owned();
    assert!(stored.contains("node2"), "the copy of meta was not found");
    assert!(![stored, first.stderr(), second.stderr()].concat().contains(&token));
}

#[tokio::test]
async fn a_join_can_be_repeated_until_its_token_expires() {
    let node = options().shards(1).start();
    let make = |valid_for: &str| {
        let target = format!("/admin/node/node2/token?valid_for={valid_for}");
        node.http().request("POST", &target, b"").unwrap()
    };
    let mut raft = RaftClient::new(node.channel().await);
    let mut join = async |token: &serde_json::Value, folder| {
        let from = v1::Member { node_id: "node2".into(), address: "127.0.0.1:1".into(), folder };
        let request = v1::JoinRequest {
            newest_level: raft_kv_proto::FeatureLevel::NEWEST.to_wire(),
            protocol: 12,
            from: Some(from),
            election_timeout_ms: 500,
            token: token["token"].as_str().unwrap().to_owned(),
            ..Default::default()
        };
        raft.join(request).await.map_err(|status| status.message().to_owned())
    };
    for (valid_for, words) in [("8d", "at most 7d"), ("0s", "at least 1ms"), ("soon", "valid_for")]
    {
        assert!(make(valid_for).error().1.contains(words), "{valid_for}");
    }
    let brief = make("1ms").json();
    let made = std::time::Instant::now();
    wait_for("the token to expire", PATIENCE, || (made.elapsed().as_millis() > 5).then_some(()));
    assert!(join(&brief, 1).await.unwrap_err().contains("has expired"));

    let token = make("1h").json();
    assert_eq!(token["replaces_member"], false);
    let first = join(&token, 1).await.unwrap().into_inner();
    assert_eq!(join(&token, 1).await.unwrap().into_inner().fresh_from, first.fresh_from);
    assert!(join(&token, 2).await.unwrap_err().contains("was already used"));
}

#[test]
fn the_id_of_a_node_that_is_down_is_taken_over_only_with_a_token() {
    let mut cluster = ClusterOptions::new().node(options().shards(1)).start();
    cluster.kill(2);
    assert!(refusal(joiner("node3", cluster.node(0), "")).contains("requires a join token"));

    // With --cluster and an empty folder it comes back as a member.
    fs::remove_dir_all(cluster.node(2).data_dir()).unwrap();
    cluster.launch(2);
    wait_for("the node to say what it lacks", PATIENCE, || {
        let mut http = raft_kv_tests::http::Connection::open(cluster.node(2).address()).ok()?;
        let first = "node3 is new, and is refused: node node3 requires a join token";
        http.get("/readyz").ok()?.text().contains(first).then_some(())
    });
    cluster.kill(2);

    let ran = cli::run(&cluster.node(1).endpoint(), ["node", "token", "node3"]);
    assert!(ran.stderr.contains("node3 is a member"), "{ran:?}");
    cluster.node_mut(2).add_env("RAFT_KV_JOIN_TOKEN", ran.text());
    cluster.launch(2);
    cluster.wait_until_ready();
}
