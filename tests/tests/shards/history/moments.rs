//! Going back to a moment: by a time, and by the command that a deploy or a deletion prints.

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use raft_kv_backup::{Moment, Options};
use raft_kv_client::{Before, RaftKVClient};
use raft_kv_tests::{ClusterOptions, NodeOptions, eventually, wait_for};

use super::{backup_before, has_point, mark, open_shop, run, word_after};
use crate::support::{Data, OVER_WITHIN, SLOTS, three_nodes};

async fn newest_moment(client: &RaftKVClient) -> u64 {
    client.admin().history(None).await.unwrap().spans.last().unwrap().to_unix_ms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_gets_a_moment_unasked_and_a_time_without_one_is_refused() {
    let node = NodeOptions::new().shards(2).start();
    let client = node.client().await;
    let empty = mark(&client).await;
    client.put("key", "right").await.unwrap();
    let unasked = eventually("a moment with the write", OVER_WITHIN, async || {
        Some(newest_moment(&client).await).filter(|newest| *newest > empty)
    })
    .await;
    let listed = run(&node, "history list", 0);
    let printed = listed.lines().last().unwrap().split_whitespace().nth(1).unwrap();
    client.put("key", "wrong").await.unwrap();
    let earlier = backup_before(&client, unasked - 1).await.unwrap();
    assert_eq!((earlier.created_unix_ms, earlier.totals.rows), (empty, 0));

    let said = run(&node, &format!("backup create ~/right --before {printed}"), 0);
    assert_eq!(word_after(&said, "the state of "), printed);
    run(&node, "backup create ~/wrong --before now --base ~/right", 0);
    for (time, words) in [("1h", "the oldest moment is"), ("2999-01-01T00:00:00Z", "in the future")]
    {
        let said = run(&node, &format!("backup create ~/refused --before {time}"), 3);
        assert!(said.contains(words) && !node.folder().join("refused").exists(), "{said}");
    }
    for value in ["right", "wrong"] {
        run(&node, &format!("--keyspace {value} restore ~/{value}"), 0);
        assert_eq!(client.keyspace(value).get("key").await.unwrap().unwrap(), value);
    }
    assert!(run(&node, "backup create ~/part --before now", 2).contains("add --keyspace default"));
    assert!(run(&node, "status", 0).contains("history reaches back to"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_keyspace_gets_a_moment_unasked_over_slow_links() {
    let cluster = ClusterOptions::new().node(NodeOptions::new().shards(2)).proxies().start();
    cluster.stop_balancer();
    let client = cluster.client().await;
    mark(&client).await;
    for (one, other) in [(0, 1), (0, 2), (1, 2)] {
        for link in cluster.link(one, other) {
            link.slow(Duration::from_millis(15));
        }
    }
    // A keyspace that nobody writes to stands still without a pause.
    let write = async |number: u32| {
        for value in 0..u64::MAX {
            client.put(format!("key{number}"), value.to_string()).await.unwrap();
        }
    };
    let before = newest_moment(&client).await;
    let later = eventually("a later moment", OVER_WITHIN, async || {
        (newest_moment(&client).await > before).then_some(())
    });
    tokio::select! {
        _ = join_all((0..16).map(write)) => unreachable!("the writers do not end"),
        () = later => {}
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_and_a_deletion_are_undone_after_the_old_module_is_deleted_and_a_restart() {
    let mut node = NodeOptions::new().shards(1).start();
    let shop = open_shop(&node.client().await).await;
    mark(&shop).await;
    shop.apply("seat", "25").await.unwrap();
    let activated = run(&node, "--keyspace shop plugin activate prices 0.2.0", 0);
    let before_migration =
        word_after(&activated, "raft-kv-client --keyspace shop restore --before ");
    assert!(activated.contains(&format!("{before_migration} --replace\n")), "{activated}");
    run(&node, "--keyspace shop plugin activate prices 0.2.1", 0);
    run(&node, "plugin delete prices 0.1.0", 0);
    let deleted = run(&node, "keyspace delete shop --force", 0);
    let before_deletion =
        word_after(&deleted, "--keyspace shop restore --from-keyspace shop --before ");
    node.kill();
    node.restart();

    let listed = run(&node, "--keyspace shop history list", 0);
    let row = listed.lines().find(|row| row.contains(before_migration)).unwrap();
    for words in ["prices 0.1.0", "deleted keyspace", "just before an activation"] {
        assert!(row.contains(words), "{listed}");
    }
    for (name, time, price) in [("old", before_migration, "25"), ("new", before_deletion, "2500")] {
        run(&node, &format!("--keyspace shop backup create ~/{name} --before {time}"), 0);
        run(&node, &format!("--keyspace {name} restore ~/{name}"), 0);
        assert_eq!(node.client().await.keyspace(name).query("seat", "?").await.unwrap(), price);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_moment_outlives_the_node_that_has_rebuilt_it() {
    let (mut cluster, options) = (three_nodes(3), Options::new());
    let client = cluster.client().await;
    let data = Data::put(&client, "data/", 300).await;
    // Each node needs a point, and its replicas have to be at the moment's positions.
    for place in 0..3 {
        wait_for("a point", OVER_WITHIN, || has_point(cluster.node(place)).then_some(()));
    }
    cluster.assert_replicas_identical().await;
    let before = Before::UnixMs(mark(&client).await);
    for key in data.pairs.keys().take(50) {
        client.delete(key).await.unwrap();
    }
    // The first endpoint is asked, and it rebuilds its own replicas.
    let moment = Moment::open(&client, before, &options).await.unwrap();
    cluster.kill(0);

    let (mut rows, mut counts) = (moment.rows((0..SLOTS).step_by(2)), BTreeMap::<u32, u64>::new());
    while let Some(row) = rows.next().await.unwrap() {
        *counts.entry(row.slot).or_default() += 1;
    }
    drop(rows);
    let digests = moment.digests().await.unwrap();
    assert_eq!(digests.values().map(|digest| digest.rows).sum::<u64>(), 300);
    let even = digests.iter().filter(|(slot, _)| slot.is_multiple_of(2));
    assert_eq!(counts, BTreeMap::from_iter(even.map(|(slot, digest)| (*slot, digest.rows))));
    moment.close().await;
}

#[test]
fn a_node_without_history_says_so_and_still_deletes_a_keyspace() {
    let node = NodeOptions::new().shards(1).env("RAFT_KV_STORAGE_HISTORY_TIME", "0").start();
    run(&node, "put key value", 0);
    assert!(run(&node, "backup create ~/none --before now", 3).contains("keeps history"));
    assert_eq!(run(&node, "history list", 0), "keyspace default has no history\n");
    run(&node, "keyspace create other", 0);
    assert!(!run(&node, "keyspace delete other", 0).contains("restore"));
    assert!(!has_point(&node));
}
