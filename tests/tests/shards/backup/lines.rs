//! `export` and `import`.

use std::time::Duration;

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Node, NodeOptions, cli};

use super::fill;

async fn pairs(client: &RaftKVClient) -> Vec<(bytes::Bytes, bytes::Bytes)> {
    let pairs = client.scan("").collect().await.unwrap();
    pairs.into_iter().map(|pair| (pair.key, pair.value)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_bytes_and_ttls_move_to_a_cluster_with_another_number_of_slots() {
    let old = NodeOptions::new().shards(3).start();
    let new = NodeOptions::new().arg("--slots").arg("7").start();
    let (from, to, hour) = (old.client().await, new.client().await, Duration::from_secs(3600));
    fill(&from, 1536).await;
    from.put([0xff, 0, b'\n'], (0..=255).collect::<Vec<u8>>()).await.unwrap();
    from.put("text\n\"ü", "").await.unwrap();
    from.put_with_ttl("lease", "held", hour).await.unwrap();

    let exported = cli::run(&old.endpoint(), ["export"]);
    assert_eq!(exported.code, 0, "{}", exported.stderr);
    let imported = cli::run_with_stdin(&new.endpoint(), ["import"], &exported.stdout);
    assert_eq!(imported.text(), "keys imported: 1539\n", "{}", imported.stderr);
    assert!(pairs(&from).await == pairs(&to).await);
    let ttl = to.get_with_version("lease").await.unwrap().unwrap().ttl.unwrap();
    assert!(hour / 2 < ttl && ttl <= hour, "{ttl:?} are left");
    assert_eq!(to.get_with_version("text\n\"ü").await.unwrap().unwrap().ttl, None);
    let with_prefix = cli::run(&new.endpoint(), ["export", "text"]).text();
    assert_eq!(with_prefix, "{\"key\":\"text\\n\\\"ü\",\"value\":\"\"}\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_the_first_line_that_is_wrong_and_keeps_those_before_it() {
    let node = Node::start();
    let client = node.client().await;
    for (value, wrong) in [("1", r#"{"key":"b","val"#), ("2", r#"{"key":"","value":""}"#)] {
        let input = format!(
            "{{\"key\":\"a\",\"value\":\"0\"}}\n\n{{\"key\":\"a\",\"value\":\"{value}\"}}\n{wrong}"
        );
        let ran = cli::run_with_stdin(&node.endpoint(), ["import"], input.as_bytes());
        assert!(ran.stderr.starts_with("error: line 4: "), "{}", ran.stderr);
        assert_eq!(ran.code, 2);
        assert_eq!(client.get("a").await.unwrap().unwrap(), value);
    }
}
