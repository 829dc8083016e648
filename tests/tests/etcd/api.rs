//! Ports, the gateway, long responses and quotas.

use etcd_client::{
    AlarmAction, AlarmType, Compare, CompareOp, DeleteOptions, GetOptions, SortOrder, SortTarget,
    Txn, TxnOp, TxnOpResponse,
};
use raft_kv_tests::{NodeOptions, eventually, grpc, http::Connection};
use serde_json::json;
use tonic::Code;
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_bound_port_serves_grpc_health_for_the_empty_name() {
    let node = bare_node(NodeOptions::new());
    let channel = grpc::connect(format!("http://{}", etcd_address(&node))).await;
    let mut health = HealthClient::new(channel);
    let mut watch = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    eventually("the health service to follow the node", PATIENCE, async || {
        (watch.message().await.unwrap().unwrap().status() == ServingStatus::Serving).then_some(())
    })
    .await;
    let answer = health.check(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(answer.status(), ServingStatus::Serving);
    let of_main_port = HealthCheckRequest { service: "raftkv.v1.Kv".to_owned() };
    assert_eq!(health.check(of_main_port).await.unwrap_err().code(), Code::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_is_chosen_by_its_port_its_header_or_its_path() {
    let node = bare_node(NodeOptions::new());
    let (main, bound) = (node.address(), etcd_address(&node));
    let (pair, key) =
        (json!({ "key": base64("k"), "value": base64("v") }), json!({ "key": base64("k") }));
    let (status, unknown) = post(bound, "/v3/kv/put", &[], &pair);
    assert!(
        status == 412 && unknown["message"].to_string().contains("no keyspace one"),
        "{unknown}"
    );
    run(&node, "keyspace create one --plugin etcd");
    run(&node, "keyspace create two --plugin etcd");
    assert_eq!(node.http().get("/admin/keyspace/one").unwrap().json()["slots"], 1);

    assert_eq!(post(bound, "/v3/kv/put", &[], &pair).1["header"]["revision"], "2");
    let stored = json!([{
        "key": "aw==", "value": "dg==", "create_revision": "2", "mod_revision": "2", "version": "1",
    }]);
    assert_eq!(post(main, "/ks/one/v3/kv/range", &[], &key).1["kvs"], stored);
    assert_eq!(post(main, "/v3/kv/range", &[("raftkv-keyspace", "one")], &key).1["kvs"], stored);
    assert_eq!(post(main, "/ks/two/v3/kv/range", &[], &key).1["kvs"], json!(null));
    assert_eq!(post(bound, "/ks/two/v3/kv/range", &[], &key).0, 400);
    let (_, of_default) = post(main, "/v3/kv/put", &[], &pair);
    assert!(of_default["message"].to_string().contains("--plugin etcd"), "{of_default}");

    let urls = |at, path| post(at, path, &[], &json!({})).1["members"][0]["clientURLs"].take();
    assert_eq!(urls(bound, "/v3/cluster/member/list"), json!([format!("http://{bound}")]));
    assert_eq!(
        urls(main, "/ks/two/v3/cluster/member/list"),
        json!([format!("http://{main}/ks/two")])
    );
    let get = |path| Connection::open(bound).unwrap().get(path).unwrap();
    assert_eq!(get("/version").json(), json!({ "etcdserver": "3.5.33", "etcdcluster": "3.5.0" }));
    assert_eq!(get("/health").json(), json!({ "health": "true" }));
    assert_eq!(
        [get("/status").status, get("/kv/k").status, get("/v3/kv/range").status],
        [404, 404, 405]
    );
    assert_eq!(post(bound, "/v3/cluster/member/add", &[], &json!({})).0, 501);
    let misspelt = json!({ "new": 1, "compare": [{ "key": "aw==", "result": "not_equal" }] });
    assert_eq!(post(bound, "/v3/kv/txn", &[], &misspelt).0, 400);
    let mut client = connect(bound).await;
    let Err(etcd_client::Error::GRpcStatus(refused)) = client.member_remove(1).await else {
        panic!("it was not refused")
    };
    assert_eq!((refused.code(), refused.metadata().get("date")), (Code::Unimplemented, None));
    let too_large = (Code::InvalidArgument, "etcdserver: request is too large".to_owned());
    assert_eq!(refusal(client.put("k", vec![0; 3 << 19], None).await), too_large);
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_above_a_plugins_limits_are_joined_from_pages() {
    let node = node();
    let mut kv =
        connect(etcd_address(&node)).await.kv_client().max_decoding_message_size(usize::MAX);
    let value = |number: u8| vec![number; 1 << 20];
    for number in 0..18 {
        kv.put([b'k', number], value(number), None).await.unwrap();
    }
    let all = GetOptions::new().with_prefix();
    let newest = all.clone().with_sort(SortTarget::Mod, SortOrder::Descend).with_limit(2);
    let found = kv.get("k", Some(newest)).await.unwrap();
    assert_eq!((found.count(), found.more()), (18, true));
    assert!(found.kvs().iter().map(|kv| kv.value()).eq([&value(17), &value(16)]));

    // A failed update of Kubernetes.
    let update = Txn::new().when([Compare::mod_revision([b'k', 3], CompareOp::Equal, 1)]);
    let update =
        update.and_then([TxnOp::put("k", "", None)]).or_else([TxnOp::get([b'k', 3], None)]);
    let responses = kv.txn(update).await.unwrap().op_responses();
    assert!(
        matches!(&responses[..], [TxnOpResponse::Get(got)] if got.kvs()[0].value() == value(3))
    );

    let deleted =
        kv.delete("k", Some(DeleteOptions::new().with_prefix().with_prev_key())).await.unwrap();
    assert!(deleted.prev_kvs().iter().map(|kv| kv.value().to_vec()).eq((0..18).map(value)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_keyspace_takes_deletes_and_compactions_and_then_puts_again() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    client.put("large", vec![7; 1 << 20], None).await.unwrap();
    run(&node, "keyspace quota one --max-bytes 500KiB");
    let full =
        eventually("the quota", PATIENCE, async || client.put("k", "", None).await.err()).await;
    assert_eq!(refusal::<()>(Err(full)).1, "etcdserver: mvcc: database space exceeded");
    let alarms = client.alarm(AlarmAction::Get, AlarmType::None, None).await.unwrap();
    assert_eq!(alarms.alarms()[0].alarm(), AlarmType::Nospace);
    client.lease_keep_alive(lease).await.unwrap();
    client.txn(Txn::new().and_then([TxnOp::delete("large", None)])).await.unwrap();
    let marked = client.put("compact_rev_key", "4", None).await.unwrap();
    client.compact(marked.header().unwrap().revision(), None).await.unwrap();
    eventually("room", PATIENCE, async || {
        tokio::time::sleep(PATIENCE / 1000).await;
        client.put("k", "", None).await.ok()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renewals_pass_the_rate_quota() {
    let node = node();
    let mut client = connect(etcd_address(&node)).await;
    let lease = client.lease_grant(3600, None).await.unwrap().id();
    run(&node, "keyspace quota one --max-rate 1");
    eventually("the quota", PATIENCE, async || client.get("k", None).await.err()).await;
    for _ in 0..20 {
        client.lease_keep_alive(lease).await.unwrap();
    }
    client.lease_revoke(lease).await.unwrap();
}
