//! Versions that nothing uses keep only their module's file.

use std::time::Duration;

use raft_kv_backup::{Options, create};
use raft_kv_tests::{Cluster, Metrics, files, wait_for};
use serde_json::json;

use crate::{
    module::{Answer, Version},
    support::{activate, activated, active_as, three_nodes, upload},
};

const WITHIN: Duration = Duration::from_secs(40);
const LAST: u8 = 6;

/// The versions of which a node has a file of this kind.
fn versions(cluster: &Cluster, place: usize, extension: &str) -> Vec<u8> {
    let folder = cluster.node(place).data_dir().join("plugins");
    let file = |number| folder.join(files::sha256(&Version::new(number).module()));
    (1..=LAST).filter(|number| file(*number).with_extension(extension).exists()).collect()
}

fn wait_until_idle(cluster: &Cluster, place: usize) {
    wait_for("all modules, and only the latest compiled", WITHIN, || {
        let has_all = versions(cluster, place, "wasm").len() == usize::from(LAST);
        (has_all && versions(cluster, place, "compiled") == [4, 5, 6]).then_some(())
    });
}

/// Increments the count, and gives it with the version that ran.
async fn count(cluster: &Cluster) -> (u64, u8) {
    let answer = Answer::read(&cluster.node(0).client().await.apply("a", "i").await.unwrap());
    (answer.count, answer.version)
}

async fn deploy_all(cluster: &Cluster) {
    for version in (2..=LAST).map(Version::new) {
        count(cluster).await;
        upload(cluster, 0, &version);
        activated(cluster, 0, &version);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_versions_are_released_and_compiled_again_before_a_switch() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    deploy_all(&cluster).await;
    for place in 0..3 {
        wait_until_idle(&cluster, place);
        let metrics = Metrics::of(cluster.node(place));
        let is_shown = |number| metrics.text().contains(&format!("vers\",version=\"0.{number}.0"));
        assert_eq!([1, 3, 5, 6].map(is_shown), [false, false, true, true]);
    }
    let listed = cluster.request(0, "GET", "/admin/plugin", "").json();
    assert!(listed["plugins"][0]["manifest"].is_object(), "{listed}");

    cluster.node_mut(2).stop();
    cluster.restart(2);
    let fourth = cluster.join(0);
    cluster.wait_until_ready();
    wait_until_idle(&cluster, fourth);
    let compilations = |place| cluster.node(place).stderr().matches("compiled plugin vers").count();
    assert_eq!([2, fourth].map(compilations), [0, 3]);
    for place in [2, fourth] {
        wait_for("the manifests of idle versions", WITHIN, || {
            let own = cluster.request(place, "GET", "/admin/plugin", "").json();
            (own["plugins"][0]["manifest"] == listed["plugins"][0]["manifest"]).then_some(())
        });
    }

    cluster.wait_for_connections();
    let tried = activate(&cluster, fourth, &Version::new(1), &json!({"dry_run": true}));
    assert_eq!(tried.json()["trials"][0]["slots"], 1, "{}", tried.text());
    for place in 0..3 {
        assert_eq!(versions(&cluster, place, "compiled"), [1, 4, 5, 6], "followers too");
    }
    activated(&cluster, 0, &Version::new(2));
    assert_eq!(count(&cluster).await, (6, 2));
    activated(&cluster, 0, &Version::new(3));
    active_as(&cluster, 0, 3);
    let back = cluster.request(0, "POST", "/admin/plugin/vers/rollback?timeout=60", "{}");
    assert_eq!(back.json()["state"], "done", "{}", back.text());
    assert_eq!(count(&cluster).await, (7, 2));
    let (client, folder) = (cluster.node(fourth).client().await, tempfile::tempdir().unwrap());
    create(&client, folder.path(), None, &Options::new()).await.unwrap();
    cluster.assert_replicas_identical().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_node_replays_its_log_with_versions_that_are_idle_elsewhere() {
    let mut cluster = three_nodes(&Version::new(1), 1);
    cluster.node_mut(2).stop();
    deploy_all(&cluster).await;
    (0..2).for_each(|place| wait_until_idle(&cluster, place));
    cluster.restart(2);
    cluster.wait_until_ready();
    cluster.assert_replicas_identical().await;
    let log = cluster.node(2).stderr();
    assert!(log.contains("runs vers 0.3.0 instead of vers 0.2.0"), "{log}");
}
