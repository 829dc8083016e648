//! The options of the client library.

use std::time::Duration;

use raft_kv_client::{Error, Operation, RaftKVClient};
use raft_kv_tests::shared_node;

#[tokio::test]
async fn timeouts_of_any_length_work() {
    let node = shared_node();
    for timeout in [Duration::from_secs(3600), Duration::MAX] {
        let builder = RaftKVClient::builder().endpoints(node.endpoint());
        let builder = builder.request_timeout(timeout).connect_timeout(timeout);
        let client = builder.connect().await.unwrap();
        client.put("library/timeout/1", "v").await.unwrap();
        client.put("library/timeout/2", vec![0; 1 << 20]).await.unwrap();
        let results = client.batch([Operation::put("library/timeout/3", "v")]).await.unwrap();
        assert!(results[0].is_ok(), "{results:?}");
        assert_eq!(client.scan("library/timeout/").collect().await.unwrap().len(), 3);
        // No operation runs under this id, so the wait ends at once.
        let waited = client.admin().timeout(timeout).wait(0).await;
        assert!(matches!(waited, Ok(_) | Err(Error::NotFound { .. })), "{waited:?}");
    }
}
