//! Backups of shards that run other plugins than the key-value store.

use raft_kv_backup::{Options, create, restore};
use raft_kv_client::{Activation, Change};
use raft_kv_tests::NodeOptions;

use crate::{
    module::{Answer, Migrate, Version},
    support::keys,
};

#[tokio::test(flavor = "multi_thread")]
async fn each_slot_gets_its_plugin_and_its_limits_back_and_no_migrate_runs_over_the_rows() {
    // The second version traps if it is asked to carry a count over.
    let first = Version::new(1);
    let second = Version { migrate: Migrate::TrapsAbove(0), ..Version::new(2) };
    let old = NodeOptions::new().shards(4).plugin_module(first.module()).start();
    let (client, folder) = (old.client().await, tempfile::tempdir().unwrap());
    client.admin().upload(second.module()).await.unwrap();
    let activation =
        Activation::new("vers", second.text()).shards(["shard_3"]).limits(7_000_000, 0);
    client.admin().change(Change::ActivatePlugin(activation)).await.unwrap();
    let mut counted = Vec::new();
    for (key, times) in keys(40).into_iter().zip((1..=3).cycle()) {
        for _ in 1..times {
            client.apply(&key, "i").await.unwrap();
        }
        let answer = Answer::read(&client.apply(&key, "i").await.unwrap());
        counted.push((key, answer));
    }
    assert!([1, 2].iter().all(|number| counted.iter().any(|(_, seen)| seen.version == *number)));
    create(&client, folder.path(), None, &Options::new()).await.unwrap();

    let clashing = NodeOptions::new().plugin_module(Version { salt: 1, ..first }.module()).start();
    let refused = restore(&clashing.client().await, folder.path(), &Options::new()).await;
    let refused = refused.unwrap_err().to_string();
    assert!(refused.contains("another module as plugin vers 0.1.0"), "{refused}");

    // Its one shard of the key-value store has to be split twice.
    let new = NodeOptions::new().shards(1).default_plugin().start();
    let client = new.client().await;
    restore(&client, folder.path(), &Options::new()).await.unwrap();
    for (key, before) in counted {
        let after = Answer::read(&client.apply(&key, "i").await.unwrap());
        assert_eq!((after.version, after.count), (before.version, before.count + 1), "{key}");
        assert!(after.index > before.index, "{key}: {after:?} after {before:?}");
    }
    let plugins = client.admin().plugins().await.unwrap();
    let limited = plugins.iter().find(|plugin| plugin.name == "vers" && plugin.version == "0.2.0");
    let fuel: Vec<u64> = limited.unwrap().active.iter().map(|shard| shard.fuel).collect();
    assert_eq!(fuel, [7_000_000]);
}
