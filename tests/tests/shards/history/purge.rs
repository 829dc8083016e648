//! A purge erases deleted data from every node's history and database.

use std::fs;

use raft_kv_tests::{Node, cli, eventually, files::files_below, wait_for};

use super::{backup_before, has_point, mark};
use crate::support::{OVER_WITHIN, said, three_nodes};

/// No part of it repeats, so compression leaves it as it is.
const SECRET: &str = "q7Zp2LxW9vKd4RbN8sHf3TgY6mJc1EuA";

/// Whether a file of the database or of history has the secret. The Raft log drops it in its own time.
fn has_secret(node: &Node) -> bool {
    let state = node.data_dir().join("state");
    [state.join("history"), state].iter().any(|folder| {
        files_below(folder).into_iter().any(|file| {
            let bytes = fs::read(folder.join(file)).unwrap();
            bytes.windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes())
        })
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_purge_no_node_has_a_deleted_value_not_even_one_that_missed_the_delete() {
    let mut cluster = three_nodes(2);
    let client = cluster.client().await;
    for place in 0..3 {
        wait_for("a point", OVER_WITHIN, || has_point(cluster.node(place)).then_some(()));
    }
    client.put("secret", SECRET).await.unwrap();
    client.put("other", "stays").await.unwrap();
    cluster.assert_replicas_identical().await;
    let before = mark(&client).await;
    cluster.node_mut(2).stop();
    assert!(has_secret(cluster.node(2)));
    client.delete("secret").await.unwrap();
    assert_eq!(backup_before(&client, before).await.unwrap().totals.rows, 2);

    let run = |line: &str| cli::run(&cluster.node(0).endpoint(), line.split(' '));
    for line in ["history purge", "--keyspace default history purge --force"] {
        assert_eq!(run(line).code, 2, "{line}");
    }
    let purged = run("history purge --force");
    assert!(purged.code == 3 && purged.stderr.contains("the disks of node3 "), "{purged:?}");
    assert_eq!(purged.text().matches("finished").count(), 2, "{purged:?}");

    cluster.restart(2);
    let refusal = backup_before(&client, before).await.unwrap_err().to_string();
    assert!(refusal.contains("has no history"), "{refusal}");
    eventually("the end of the purge", OVER_WITHIN, async || {
        let nodes = client.admin().purge_history(Some(1)).await.ok()?.nodes;
        nodes.iter().all(|node| node.is_finished).then_some(())
    })
    .await;
    assert_eq!(backup_before(&client, mark(&client).await).await.unwrap().totals.rows, 1);
    assert!(said(&cluster, "history list").contains("MOMENTS"));
    for place in 0..3 {
        wait_for("a new point", OVER_WITHIN, || has_point(cluster.node(place)).then_some(()));
        cluster.node_mut(place).stop();
        assert!(!has_secret(cluster.node(place)), "node{} has the secret", place + 1);
    }
}
