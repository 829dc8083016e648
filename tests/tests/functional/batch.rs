//! Many operations in one call.

use raft_kv_client::{Error, Operation, Outcome, Version};
use raft_kv_proto::{
    message,
    v1::{self, BatchRequest, operation::Operation as Wire, operation_result},
};
use raft_kv_tests::{Node, NodeOptions, grpc, shared_node};
use tonic::Code;

/// Two values of this size do not fit into one log entry.
const LARGE_BYTES: usize = 600 << 10;

fn value_of(outcome: &Result<Outcome, Error>) -> Option<&[u8]> {
    match outcome {
        Ok(Outcome::Get(found)) => found.as_ref().map(|found| &found.value[..]),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn operations_on_one_key_take_effect_in_the_order_given() {
    let node = shared_node();
    let client = node.client().await;
    let key = "batch/order";
    let results = client
        .batch([
            Operation::get(key),
            Operation::put(key, "1"),
            Operation::get(key),
            Operation::put(key, "2"),
            Operation::put(key, "3"),
            Operation::get(key),
            Operation::delete(key),
            Operation::get(key),
            Operation::delete(key),
            Operation::put(key, "4"),
        ])
        .await
        .unwrap();
    assert_eq!(value_of(&results[0]), None);
    assert_eq!(value_of(&results[2]), Some(&b"1"[..]));
    assert_eq!(value_of(&results[5]), Some(&b"3"[..]));
    assert!(matches!(results[6], Ok(Outcome::Delete(true))));
    assert_eq!(value_of(&results[7]), None);
    assert!(matches!(results[8], Ok(Outcome::Delete(false))));
    let put = |result: &Result<Outcome, Error>| match result {
        Ok(Outcome::Put(version)) => *version,
        other => panic!("{other:?}"),
    };
    let versions: Vec<Version> = [1, 3, 4, 9].map(|place| put(&results[place])).into();
    assert!(versions.is_sorted_by(|a, b| a < b), "{versions:?}");
    assert_eq!(client.get(key).await.unwrap().as_deref(), Some(&b"4"[..]));
}

#[tokio::test]
async fn each_operation_has_a_status_of_its_own() {
    let node = shared_node();
    let client = node.client().await;
    let results = client
        .batch([
            Operation::put("batch/own/1", "v"),
            Operation::put("", "v"),
            Operation::compare_and_put("batch/own/2", 77, "v"),
            Operation::put("batch/own/3", vec![0; 9 << 20]),
            Operation::get(vec![b'k'; 70 << 10]),
            Operation::compare_and_put("batch/own/1", Version::ABSENT, "no"),
            Operation::get("batch/own/1"),
            Operation::delete("batch/own/2"),
        ])
        .await
        .unwrap();
    assert!(matches!(results[0], Ok(Outcome::Put(_))), "{:?}", results[0]);
    let refused = |place: usize, expected: &str| match &results[place] {
        Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, expected),
        other => panic!("operation {place}: {other:?}"),
    };
    refused(1, "key");
    refused(3, "value");
    refused(4, "key");
    for place in [2, 5] {
        let mismatch = matches!(results[place], Err(Error::VersionMismatch { .. }));
        assert!(mismatch, "operation {place}: {:?}", results[place]);
    }
    assert_eq!(value_of(&results[6]), Some(&b"v"[..]));
    assert!(matches!(results[7], Ok(Outcome::Delete(false))));
}

#[tokio::test]
async fn ten_thousand_operations_go_in_one_call() {
    let node = shared_node();
    let client = node.client().await;
    let key = |n: u32| format!("batch/many/{n}");
    let puts = (0..10_000).map(|n| Operation::put(key(n), n.to_string()));
    let results = client.batch(puts).await.unwrap();
    assert_eq!(results.len(), 10_000);
    for result in results {
        assert!(matches!(result, Ok(Outcome::Put(_))), "{result:?}");
    }
    let gets = (0..10_000).map(|n| Operation::get(key(n)));
    for (n, result) in client.batch(gets).await.unwrap().iter().enumerate() {
        assert_eq!(value_of(result), Some(n.to_string().as_bytes()));
    }
}

#[tokio::test]
async fn an_empty_batch_has_no_results() {
    let node = shared_node();
    assert!(node.client().await.batch([]).await.unwrap().is_empty());
}

#[tokio::test]
async fn an_operation_that_asks_for_nothing_is_refused() {
    let node = shared_node();
    let mut kv = grpc::kv(node.channel().await);
    let nothing = message!(v1::Operation { operation: None });
    let request = message!(BatchRequest { operations: vec![nothing] });
    let code = match kv.batch(request).await {
        Err(status) => status.code(),
        Ok(response) => match &response.into_inner().results[..] {
            [
                v1::OperationResult {
                    result: Some(operation_result::Result::Error(error)), ..
                },
            ] => Code::from(error.code),
            other => panic!("{other:?}"),
        },
    };
    assert_eq!(code, Code::InvalidArgument);
}

#[tokio::test]
async fn no_operation_overtakes_a_write_of_its_key_that_may_be_sent_again() {
    let node = shared_node();
    let (key, other) = ("batch/overtaken", "batch/not overtaken");
    let put =
        |key: &'static str, once| Wire::Put(message!(v1::PutRequest { key: key.into(), once }));
    // A client sends an expired write again with a later time.
    let expired =
        message!(v1::Once { session: 7014, sequence: 1, not_after_ms: 1, acked_below: 1 });
    let get = Wire::Get(message!(v1::GetRequest { key: key.into() }));
    let operations = [put(key, Some(expired)), get, put(key, None), put(other, None)];
    let operations =
        operations.map(|wire| message!(v1::Operation { operation: Some(wire) })).into();
    let answer = grpc::kv(node.channel().await).batch(message!(BatchRequest { operations })).await;
    let results = answer.unwrap().into_inner().results;
    let has_failed = |result: &v1::OperationResult| {
        matches!(result.result, Some(operation_result::Result::Error(_)))
    };
    let failed: Vec<bool> = results.iter().map(has_failed).collect();
    assert_eq!(failed, [true, true, true, false], "{results:?}");
    assert_eq!(node.client().await.get(key).await.unwrap(), None);
}

/// A node that refuses the entries which contain `no room`, as if its disk were full just then.
fn node_with_a_briefly_full_disk() -> Node {
    NodeOptions::new().shards(1).env("RAFTKV_FAILPOINTS", "disk-full=refuse(no room)").start()
}

/// Whether each operation was refused for lack of room. Any other error fails the test.
fn refusals(results: Vec<Result<Outcome, Error>>) -> Vec<bool> {
    let is_refused = |result: Result<Outcome, Error>| match result {
        Ok(_) => false,
        Err(Error::ResourceExhausted { .. }) => true,
        Err(error) => panic!("{error}"),
    };
    results.into_iter().map(is_refused).collect()
}

// Otherwise a batch that is sent again would run the first put after the second.
#[tokio::test]
async fn no_put_in_a_later_entry_overtakes_one_that_a_full_disk_refused() {
    let node = node_with_a_briefly_full_disk();
    let client = node.client().await;
    let results = client.batch([
        Operation::delete("before"),
        Operation::put("k", "no room"),
        Operation::put("padding", vec![0; LARGE_BYTES]),
        Operation::put("k", vec![0; LARGE_BYTES]),
        Operation::delete("after"),
    ]);
    assert_eq!(refusals(results.await.unwrap()), [false, true, true, true, false]);
    assert_eq!(client.get("k").await.unwrap(), None);
}

#[tokio::test]
async fn no_put_behind_a_read_overtakes_one_that_a_full_disk_refused() {
    let node = node_with_a_briefly_full_disk();
    let client = node.client().await;
    let results = client.batch([
        Operation::put("k", "no room"),
        Operation::put("other", "v"),
        Operation::get("other"),
        Operation::put("k", "second"),
        Operation::get("k"),
    ]);
    assert_eq!(refusals(results.await.unwrap()), [true, true, false, true, false]);
    assert_eq!(client.get("k").await.unwrap(), None);
}

#[tokio::test]
async fn no_put_in_a_later_entry_overtakes_an_expired_one() {
    let node = shared_node();
    let key = "batch/large and overtaken";
    let put = |once| {
        let value = vec![0; LARGE_BYTES].into();
        let put = message!(v1::PutRequest { key: key.into(), value, once });
        message!(v1::Operation { operation: Some(Wire::Put(put)) })
    };
    let expired =
        message!(v1::Once { session: 7015, sequence: 1, not_after_ms: 1, acked_below: 1 });
    let request = message!(BatchRequest { operations: vec![put(Some(expired)), put(None)] });
    grpc::kv(node.channel().await).batch(request).await.unwrap();
    assert!(node.client().await.get(key).await.unwrap().is_none());
}
