//! Responses that are read while they are sent.

use std::{
    net::SocketAddr,
    pin::pin,
    time::{Duration, Instant},
};

use bytes::Bytes;
use etcd_client::{
    DeleteOptions, GetOptions, KvClient, SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse,
};
use futures::future::join_all;
use h2::RecvStream;
use prost::Message;
use raft_kv_plugin_etcd::protocol::{KeyValue, RangeRequest};
use raft_kv_tests::{Metrics, Node, NodeOptions, generator, wait_for};
use rand::{RngExt, seq::IndexedRandom};
use serde_json::{Value, json};
use tokio::{net::TcpStream, time::timeout};
use tonic::Code;

use crate::support::*;

const LITTLE_MEMORY: &str = "[limits]\nanswer-bytes = 2097152\n";

fn node_with(settings: &str) -> Node {
    let node = bare_node(NodeOptions::new().config(settings));
    run(&node, "keyspace create one --plugin etcd");
    node
}

fn key(number: usize) -> String {
    format!("k{number:07}")
}

fn all() -> Option<GetOptions> {
    Some(GetOptions::new().with_prefix())
}

/// Writes `count` keys, whose values repeat the low byte of their number.
async fn fill(address: SocketAddr, count: usize, bytes: usize) -> KvClient {
    let mut kv = connect(address).await.kv_client().max_decoding_message_size(usize::MAX);
    for numbers in Vec::from_iter(0..count).chunks((1_200_000 / bytes).min(128)) {
        let puts = numbers.iter().map(|n| TxnOp::put(key(*n), vec![*n as u8; bytes], None));
        kv.txn(Txn::new().and_then(Vec::from_iter(puts))).await.unwrap();
    }
    kv
}

fn assert_filled(kvs: &[etcd_client::KeyValue], count: usize, bytes: usize) {
    assert_eq!(kvs.len(), count);
    for (n, kv) in kvs.iter().enumerate() {
        assert!(kv.key() == key(n).as_bytes() && kv.value() == vec![n as u8; bytes], "pair {n}");
    }
}

/// Begins to list all keys, on a connection that takes 64 KiB ahead of its reader.
async fn begin(address: SocketAddr, is_json: bool) -> RecvStream {
    let (mut sender, connection) =
        h2::client::handshake(TcpStream::connect(address).await.unwrap()).await.unwrap();
    tokio::spawn(connection);
    let range = RangeRequest { key: "k".into(), range_end: "l".into(), ..Default::default() };
    let (path, kind, body) = match is_json {
        true => ("v3/kv/range", "json", range_with(json!({})).to_string().into_bytes()),
        false => (
            "etcdserverpb.KV/Range",
            "grpc",
            [vec![0; 4], range.encode_length_delimited_to_vec()].concat(),
        ),
    };
    let request = hyper::Request::post(format!("http://{address}/{path}"));
    let request = request.header("content-type", format!("application/{kind}")).body(());
    let (response, mut sending) = sender.send_request(request.unwrap(), false).unwrap();
    sending.send_data(body.into(), true).unwrap();
    let response = timeout(PATIENCE, response).await.unwrap().unwrap();
    assert!(
        response.status() == 200 && !response.headers().contains_key("grpc-status"),
        "{response:?}"
    );
    response.into_body()
}

async fn read_rest(body: &mut RecvStream) -> Result<Bytes, h2::Error> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes.into())
}

fn range_with(mut options: Value) -> Value {
    (options["key"], options["range_end"]) = (base64("k").into(), base64("l").into());
    options
}

#[derive(Message)]
struct Listed {
    #[prost(message, repeated, tag = "2")]
    kvs: Vec<KeyValue>,
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_are_bounded_by_grpc_and_not_by_the_memory_for_answers() {
    let node = node_with(&format!("{LITTLE_MEMORY}long-reads = 2\n"));
    let mut kv = fill(etcd_address(&node), 50, 100_000).await;
    for listed in join_all((0..6).map(async |_| kv.clone().get("k", all()).await)).await {
        assert_filled(listed.unwrap().kvs(), 50, 100_000);
    }
    let delete = TxnOp::delete("k", Some(DeleteOptions::new().with_prefix().with_prev_key()));
    let txn = Txn::new().and_then([TxnOp::get("k", all()), delete, TxnOp::get("k", all())]);
    let responses = kv.txn(txn).await.unwrap().op_responses();
    let [TxnOpResponse::Get(before), TxnOpResponse::Delete(deleted), TxnOpResponse::Get(after)] =
        &responses[..]
    else {
        panic!("other operations have answered");
    };
    assert_filled(before.kvs(), 50, 100_000);
    assert_filled(deleted.prev_kvs(), 50, 100_000);
    assert_eq!((before.count(), deleted.deleted(), after.count()), (50, 50, 0));

    fill(etcd_address(&node), 17, 1_000_000).await;
    let (code, message) =
        refusal(kv.txn(Txn::new().and_then(vec![TxnOp::get("k", all()); 128])).await);
    assert_eq!(code, Code::ResourceExhausted);
    assert!(message.contains("2147483647 bytes"), "{message}");
}

/// Little fuel makes a query count at most 500 keys, so counting the rest for each page shows in the queries.
#[tokio::test(flavor = "multi_thread")]
async fn the_pages_of_a_list_have_exact_counts_and_do_not_count_the_rest_again() {
    const KEYS: usize = 8000;
    let (node, mut random) = (bare_node(NodeOptions::new()), generator());
    run(&node, "keyspace create one --plugin etcd --fuel 2000000");
    let mut kv = fill(etcd_address(&node), KEYS, 1000).await;
    let revision = kv.get("k", None).await.unwrap().header().unwrap().revision();
    // Later writes must not change the counts of the list's revision.
    kv.delete(key(KEYS - 1), None).await.unwrap();
    let queries = || Metrics::of(&node).sum("raftkv_plugin_queries_total", &[]);
    // With its values, a page of 200 pairs is a long response.
    for (limit, keys_only, is_pinned) in
        [(100_usize, true, true), (200, false, true), (100, true, false)]
    {
        let total = if is_pinned { KEYS } else { KEYS - 1 };
        let (mut first, mut start, mut pages) = (0_usize, "k".to_owned(), 0.0);
        let before = queries();
        while first < total {
            let options = GetOptions::new().with_range("l").with_limit(limit as i64);
            let options = options.with_revision(if is_pinned { revision } else { 0 });
            let options = if keys_only { options.with_keys_only() } else { options };
            let page = kv.get(start, Some(options)).await.unwrap();
            let keys = Vec::from_iter(page.kvs().iter().map(|kv| kv.key_str().unwrap().to_owned()));
            assert_eq!(keys, Vec::from_iter((first..total).take(limit).map(key)));
            assert_eq!(
                (page.count(), page.more()),
                ((total - first) as i64, total - first > limit)
            );
            let last = first + limit - 1;
            (first, start) = match random.random_range(0..3) {
                0 => (last + 1, key(last) + "\0"),
                1 => (last, key(last)),
                // Another node has served the pages between.
                _ => (last + limit, key(last + limit)),
            };
            pages += 1.0;
        }
        // Counting the rest would take 8 queries for the average page.
        let asked = queries() - before;
        assert!(!keys_only || asked < 20.0 + 4.0 * pages, "{asked} queries for {pages} pages");
    }
}

/// The plugin 0.1.0 has its responses built in memory. Little fuel gives the other one many pages.
#[test]
fn a_long_response_equals_one_that_is_built_whole() {
    let (node, mut random) = (bare_node(NodeOptions::new()), generator());
    run(&node, "keyspace create one --plugin etcd --fuel 2000000");
    raft_kv_tests::upload_released(&node, "etcd-0.1.0");
    run(&node, "keyspace create old --plugin etcd --version 0.1.0");
    let compare = |call: &str, request: Value| {
        let [long, whole] = ["one", "old"].map(|keyspace| {
            let (status, mut response) =
                post(node.address(), &format!("/ks/{keyspace}/v3/kv/{call}"), &[], &request);
            assert_eq!(status, 200, "{keyspace}: {request}: {response}");
            response["header"] = response["header"]["revision"].take();
            response
        });
        assert!(long == whole, "{request}");
    };
    let put = |n, value: String| json!({ "request_put": { "key": base64(key(n)), "value": base64(value), "prev_kv": true } });
    for batch in 0..130 {
        let first = if batch < 110 { batch * 20 } else { random.random_range(0..2000) };
        let mut value = || {
            String::from_iter(
                (0..5).map(|_| *["", "\0", "aaaaaa", "b"].choose(&mut random).unwrap()),
            )
        };
        compare(
            "txn",
            json!({ "success": Vec::from_iter((first..first + 20).map(|n| put(n, value()))) }),
        );
    }
    for (target, order) in (0..5).flat_map(|target| (0..3).map(move |order| (target, order))) {
        for limit in [0, if order == 0 { 1900 } else { 70 }] {
            let mut either = |number: i64| if random.random_bool(0.3) { number } else { 0 };
            let options = json!({
                "sort_target": target, "sort_order": order, "limit": limit, "revision": either(120),
                "keys_only": either(1) > 0, "min_mod_revision": either(60), "max_create_revision": either(90),
            });
            compare("range", range_with(options));
        }
    }
    let get = |options| json!({ "request_range": range_with(options) });
    let inner = json!({ "success": [put(7, "new".into()), get(json!({ "keys_only": true }))] });
    let operations = json!([
        get(json!({})), { "request_txn": inner }, { "request_txn": {} }, put(9999, "new".into()),
        get(json!({ "count_only": true })), get(json!({ "min_mod_revision": 999 })),
        { "request_delete_range": { "key": base64(key(8)) } },
    ]);
    compare("txn", json!({ "compare": [{ "key": base64(key(7)) }], "failure": operations }));
    compare("deleterange", range_with(json!({ "prev_kv": true })));
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_readers_take_only_their_keyspaces_turns() {
    let node = node_with(&format!("{LITTLE_MEMORY}[server]\nsilence-ms = 600000\n"));
    let mut kv = fill(etcd_address(&node), 4, 100_000).await;
    let mut stalled = join_all((0..64).map(|n| begin(etcd_address(&node), n == 0))).await;
    let is_free = || Metrics::of(&node).sum("raftkv_answer_bytes", &[]) == 0.0;
    wait_for("free memory for answers", PATIENCE, || is_free().then_some(()));
    assert_filled(kv.get(key(0), None).await.unwrap().kvs(), 1, 100_000);
    let waiting = tokio::spawn(async move { kv.get("k", all()).await });

    run(&node, "keyspace create two --plugin etcd");
    let call =
        |name, request| post(node.address(), &format!("/ks/two/v3/kv/{name}"), &[], &request).1;
    for n in 0..4 {
        call("put", json!({ "key": base64(key(n)), "value": base64(vec![0; 100_000]) }));
    }
    assert_eq!(call("range", range_with(json!({})))["kvs"][3]["key"], base64(key(3)));

    assert!(!waiting.is_finished());
    stalled.pop();
    assert_filled(timeout(PATIENCE, waiting).await.unwrap().unwrap().unwrap().kvs(), 4, 100_000);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_response_ends_with_an_error() {
    let node = node_with("[server]\nsilence-ms = 2000\n");
    fill(etcd_address(&node), 10, 100_000).await;
    let (mut grpc, mut json) =
        tokio::join!(begin(etcd_address(&node), false), begin(etcd_address(&node), true));
    let cuts = || Metrics::of(&node).sum("raftkv_bound_reached_total", &["bound=\"silence-ms\""]);
    wait_for("both cuts", PATIENCE, || (cuts() >= 2.0).then_some(()));
    assert!(read_rest(&mut json).await.is_err());
    assert!(read_rest(&mut grpc).await.unwrap().len() < 1_000_000);
    assert_eq!(grpc.trailers().await.unwrap().unwrap()["grpc-status"], "14");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_list_keeps_its_state_through_a_compaction() {
    let node = node_with("[server]\nsilence-ms = 600000\n");
    let mut kv = fill(etcd_address(&node), 30, 100_000).await;
    let mut client = connect(etcd_address(&node)).await;
    client.put("garbage", vec![0; 1_000_000], None).await.unwrap();
    for _ in 0..2 {
        client.put("garbage", "", None).await.unwrap();
    }
    let mut slow = begin(etcd_address(&node), false).await;
    kv.delete("k", Some(DeleteOptions::new().with_prefix())).await.unwrap();
    let revision = kv.put(key(29), "new", None).await.unwrap().header().unwrap().revision();
    kv.compact(revision, None).await.unwrap();
    let is_swept = || {
        let (_, status) = post(etcd_address(&node), "/v3/maintenance/status", &[], &json!({}));
        status["dbSizeInUse"].as_str().unwrap().parse::<u64>().unwrap() < 3_500_000
    };
    wait_for("the removal of older history", PATIENCE, || is_swept().then_some(()));
    let listed = Listed::decode(read_rest(&mut slow).await.unwrap().slice(5..)).unwrap();
    assert!(listed.kvs.iter().map(|kv| kv.value.to_vec()).eq((0..30).map(|n| vec![n; 100_000])));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "large: scripts/test-etcd.sh"]
async fn more_keys_than_a_response_remembers_are_listed_and_sorted() {
    let (node, count) = (node(), 90_000);
    let mut kv = fill(etcd_address(&node), count, 8).await;
    assert_filled(kv.get("k", all()).await.unwrap().kvs(), count, 8);
    let mut expected = Vec::from_iter(0..count);
    expected.sort_by_key(|n| !(*n as u8));
    let sorted = all().map(|all| all.with_sort(SortTarget::Value, SortOrder::Descend));
    for listed in join_all((0..3).map(async |_| kv.clone().get("k", sorted.clone()).await)).await {
        let listed = listed.unwrap();
        assert!(
            listed
                .kvs()
                .iter()
                .map(|kv| kv.key_str().unwrap())
                .eq(expected.iter().map(|n| key(*n)))
        );
    }
}

/// `RAFTKV_TEST_LIST_MB` sets the size.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "large: scripts/test-etcd.sh"]
async fn a_default_node_serves_large_lists_in_bounded_memory() {
    let megabytes: usize =
        std::env::var("RAFTKV_TEST_LIST_MB").map_or(200, |size| size.parse().unwrap());
    let (node, count) = (node(), megabytes * 10);
    let kv = fill(etcd_address(&node), count, 100_000).await;
    let list =
        async |_| assert_filled(kv.clone().get("k", all()).await.unwrap().kvs(), count, 100_000);
    // This fills the storage's cache too.
    let began = Instant::now();
    list(0).await;
    let (alone, before) = (began.elapsed(), node.resident_bytes());
    let (mut lists, mut growth) = (pin!(join_all((0..3).map(&list))), 0);
    while timeout(Duration::from_millis(20), &mut lists).await.is_err() {
        growth = growth.max(node.resident_bytes().saturating_sub(before));
    }
    println!(
        "{megabytes} MB: {alone:?}; three at once: {:?}, {growth} bytes more",
        began.elapsed() - alone
    );
    assert!(growth < 150_000_000);
}
