//! `raft-kv recover` of shards that run other plugins than the key-value store.

use std::fs;

use raft_kv_client::{Activation, Change};
use raft_kv_tests::{ClusterOptions, NodeOptions, cli};

use crate::{
    module::{Answer, Version},
    support::keys,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_applies_the_log_with_the_shards_plugins_and_keeps_them_active() {
    let node = NodeOptions::new().shards(2).plugin_module(Version::new(1).module());
    let mut cluster = ClusterOptions::new().nodes(2).node(node).start();
    cluster.stop_balancer();
    let (client, second) = (cluster.client().await, Version::new(2));
    for key in keys(20) {
        client.apply(&key, "i").await.unwrap();
    }
    client.admin().upload(second.module()).await.unwrap();
    let activation = Activation::new("vers", second.text()).shards(["shard_1"]);
    client.admin().change(Change::ActivatePlugin(activation)).await.unwrap();
    let mut counted = Vec::new();
    for key in keys(20) {
        counted.push((Answer::read(&client.apply(&key, "i").await.unwrap()), key));
    }
    assert!([1, 2].iter().all(|number| counted.iter().any(|(seen, _)| seen.version == *number)));
    cluster.kill(0);
    cluster.kill(1);

    let without_modules = cluster.node(1).data_dir();
    fs::remove_dir_all(without_modules.join("plugins")).unwrap();
    let refused = cli::offline("recover", without_modules, &["--confirm"]);
    assert!(refused.code == 2 && refused.stderr.contains("--force"), "{refused:?}");

    let recovered = cli::offline("recover", cluster.node(0).data_dir(), &["--confirm"]);
    assert_eq!(recovered.code, 0, "{recovered:?}");
    cluster.node_mut(0).restart();
    let client = cluster.node(0).client().await;
    for (before, key) in counted {
        let after = Answer::read(&client.apply(&key, "i").await.unwrap());
        assert_eq!((after.version, after.count), (before.version, 3), "{key}");
        assert!(after.index > before.index, "{key}: {after:?} after {before:?}");
    }
}
