//! Clients say so if their endpoints lead to two clusters, or to two copies of one.

use std::time::Duration;

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Node, NodeOptions, cli, files::copy_folder, wait_for};
use tokio::{sync::mpsc, time::timeout};

const PATIENCE: Duration = Duration::from_secs(60);

fn both(one: &Node, other: &Node) -> String {
    format!("{},{}", one.endpoint(), other.endpoint())
}

/// The warning that `status` gives as text and as JSON.
fn warning_of_status(endpoints: &str) -> Option<String> {
    let text = cli::run(endpoints, ["status", "--timeout", "60s"]);
    let json = cli::run(endpoints, ["status", "--timeout", "60s", "--output", "json"]);
    assert_eq!((text.code, json.code), (0, 0), "{text:?} {json:?}");
    let warning = json.json()[0]["mixed_endpoints"].as_str().map(str::to_owned);
    assert_eq!(text.stderr.matches("the endpoints lead to").count(), warning.iter().count());
    warning
}

async fn warning_of_library(endpoints: &str) -> String {
    let (sender, mut warnings) = mpsc::unbounded_channel();
    let builder =
        RaftKVClient::builder().on_warning(move |text| drop(sender.send(text.to_owned())));
    let _client = builder.endpoints(endpoints).connect().await.unwrap();
    timeout(PATIENCE, warnings.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_cluster_and_its_restored_copy_are_named_in_either_order() {
    let [one, other] = [(); 2].map(|()| NodeOptions::new().shards(1).start());
    let backup = one.folder().join("backup");
    let backup = backup.to_str().unwrap();
    assert_eq!(cli::run(&one.endpoint(), ["backup", "create", backup]).code, 0);
    assert_eq!(cli::run(&other.endpoint(), ["restore", backup]).code, 0);
    let ids = [&one, &other].map(|node| node.status()["cluster_id"].as_str().unwrap().to_owned());
    for endpoints in [both(&one, &other), both(&other, &one)] {
        for warning in
            [warning_of_status(&endpoints).unwrap(), warning_of_library(&endpoints).await]
        {
            assert!(warning.contains("different clusters"), "{warning}");
            assert!(ids.iter().all(|id| warning.contains(id)), "{warning}");
        }
    }
    // The command runs until the warning is in the file, so a slow endpoint does not matter.
    let script = r#""$0" watch key --endpoints "$1" 2> "$2" & until grep -q 'different clusters' "$2"; do
        kill -0 $! || exit 1; sleep 0.05; done; kill $!"#;
    let mut watch = std::process::Command::new("timeout");
    watch.args(["60", "sh", "-c", script]).arg(raft_kv_tests::binary("raft-kv-client"));
    watch.arg(both(&one, &other)).arg(one.folder().join("warnings"));
    assert!(watch.status().unwrap().success());
}

#[tokio::test]
async fn a_client_does_not_fail_over_to_a_cluster_that_was_down_at_first() {
    let [mut one, mut other] = [(); 2].map(|()| NodeOptions::new().shards(1).start());
    let ids = [&one, &other].map(|node| node.status()["cluster_id"].as_str().unwrap().to_owned());
    other.stop();
    let (sender, mut warnings) = mpsc::unbounded_channel();
    let builder =
        RaftKVClient::builder().on_warning(move |text| drop(sender.send(text.to_owned())));
    let builder = builder.endpoints(both(&one, &other)).request_timeout(Duration::from_secs(3));
    let client = builder.compare_timeout(PATIENCE).connect().await.unwrap();
    client.current_keyspace().await.unwrap();
    other.restart();
    one.stop();
    client.put("key", "value").await.unwrap_err();
    assert_eq!(other.client().await.get("key").await.unwrap(), None);
    let warning = timeout(PATIENCE, warnings.recv()).await.unwrap().unwrap();
    assert!(ids.iter().all(|id| warning.contains(id)), "{warning}");
}

#[tokio::test]
async fn a_cluster_from_copied_folders_is_told_from_its_original() {
    let mut original = NodeOptions::new().shards(1).start();
    original.stop();
    let copied = |name: &str| {
        let folder = original.folder().join(name);
        copy_folder(original.data_dir(), &folder);
        NodeOptions::new().shards(1).data_dir(folder)
    };
    let elsewhere = copied("elsewhere");
    // As in a second set of containers, whose nodes have the same names.
    let twin = copied("twin").arg("--advertise").arg(original.address().to_string());
    original.restart();
    let copy = elsewhere.start();
    let endpoints = both(&original, &copy);
    for warning in [warning_of_status(&endpoints).unwrap(), warning_of_library(&endpoints).await] {
        assert!(warning.contains("two copies of cluster"), "{warning}");
    }

    let alias = format!("{},localhost:{}", original.endpoint(), original.address().port());
    assert_eq!(warning_of_status(&alias), None, "one node under two names");

    let is_old = || (original.status()["uptime_seconds"].as_u64()? >= 5).then_some(());
    wait_for("the original to be older than its twin", PATIENCE, is_old);
    let twin = twin.start();
    let warning = warning_of_status(&both(&original, &twin)).unwrap();
    assert!(warning.contains("each run a node node1"), "{warning}");
}
