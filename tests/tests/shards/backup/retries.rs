//! A write that is retried across a restore takes effect once.

use raft_kv_backup::Stage;
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Node, NodeOptions, cli};
use serde_json::json;

use super::Watched;

/// Stores the values that the writes return.
pub(crate) async fn put_long_values(client: &RaftKVClient) {
    client.put("{1}long", "v".repeat(1000)).await.unwrap();
    client.put("{2}longer", "v".repeat(20_000)).await.unwrap();
}

/// Sends each kind of write that has an id, and returns the answers.
pub(crate) fn write(node: &Node, keyspace: &str) -> Vec<(u16, String)> {
    let add = |key| json!({ "increment": { "key": key, "by": 100 } });
    let across = json!({ "operations": (["a", "b", "c", "d"].map(add)) });
    // An outcome is stored in its session's row, beside it, or not at all, by its length.
    let with_get = |key, value| json!({ "operations": [add(key), { "get": { "key": value } }] });
    let requests = [
        ("kv/key/increment?by=100", String::new()),
        ("kv/session/increment?by=100&once=7.1.0", String::new()),
        ("kv-atomic", across.to_string()),
        ("kv-atomic", with_get("{1}apart", "{1}long").to_string()),
        ("kv-atomic", with_get("{2}unkept", "{2}longer").to_string()),
    ];
    let send = |(path, body): (&str, String)| {
        let (target, id) = (format!("/ks/{keyspace}/{path}"), [("idempotency-key", "once")]);
        let answer = node.http().request_with_headers("POST", &target, &id, body.as_bytes());
        answer.map(|answer| (answer.status, answer.text())).unwrap()
    };
    requests.map(send).into()
}

pub(crate) async fn counts(node: &Node, keyspace: &str) -> Vec<Option<String>> {
    let (client, mut counts) = (node.client().await.keyspace(keyspace), Vec::new());
    for key in ["key", "session", "a", "d", "{1}apart", "{2}unkept"] {
        let value = client.get(key).await.unwrap();
        counts.push(value.map(|value| String::from_utf8_lossy(&value).into_owned()));
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_gets_its_first_answer_if_the_backup_has_its_effect_and_runs_if_the_restore_was_aborted()
 {
    let [old, new] = [2, 3].map(|shards| NodeOptions::new().shards(shards).start());
    let (client, folder) = (old.client().await, old.folder().join("backup"));
    let run = |node: &Node, words: &str| {
        let words = words.replace('~', folder.to_str().unwrap());
        let ran = cli::run(&node.endpoint(), words.split(' '));
        assert_eq!(ran.code, 0, "{words}: {ran:?}");
    };
    put_long_values(&client).await;
    write(&old, "default");
    let (answers, once) = (write(&old, "default"), vec![Some("100".to_owned()); 6]);
    assert!(answers[..4].iter().all(|(status, _)| *status == 200), "{answers:?}");
    run(&old, "backup create ~");

    run(&new, "restore ~");
    run(&old, "--keyspace copy restore ~");
    for (node, keyspace) in [(&new, "default"), (&old, "copy")] {
        assert_eq!(write(node, keyspace)[..4], answers[..4], "{keyspace}");
        assert_eq!(counts(node, keyspace).await, once, "{keyspace}");
    }

    let (aborted, watched) = (client.keyspace("aborted"), Watched::new(0));
    let restore = raft_kv_backup::restore(&aborted, &folder, &watched.options);
    watched.run_until(restore, Stage::Opening, 0).await;
    run(&old, "--keyspace aborted restore --abort");
    write(&old, "aborted");
    assert_eq!(counts(&old, "aborted").await, once);
}
