//! Users, their home keyspaces and their prefixes.

use etcd_client::{Client, ConnectOptions, DeleteOptions, GetOptions, PutOptions, WatchOptions};
use raft_kv_tests::{NodeOptions, cli};
use serde_json::json;
use tonic::Code;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn tenants_share_a_port_and_each_user_stays_within_its_roles() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.toml").display().to_string();
    let user = |words: &str| {
        let ran = cli::run("127.0.0.1:1", format!("user {words} --auth-file {file}").split(' '));
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        ran.text().trim().to_owned()
    };
    let root = user("add root --admin");
    let owner = user("add owner --keyspace one --write= --home one");
    let app = user("add app --keyspace one --write app/ --read shared/ --home one");
    let reader = user("add reader --keyspace one --read= --home one");
    let other = user("add other --keyspace two --write= --home two");
    let node = bare_node(NodeOptions::new().arg("--auth-file").arg(&file));
    for name in ["one", "two"] {
        run(&node, &format!("--token {root} keyspace create {name} --plugin etcd"));
    }
    let log_in = async |name: &str, token: &str| {
        let options = ConnectOptions::new().with_user(name, token);
        Client::connect([node.address().to_string()], Some(options)).await
    };
    assert!(refusal(log_in("owner", &app).await).1.contains("invalid user ID or password"));
    let range = json!({ "key": base64("k") });
    let message = |headers: &[_]| {
        post(etcd_address(&node), "/v3/kv/range", headers, &range).1["message"].take()
    };
    assert_eq!(message(&[]), "etcdserver: user name is empty");
    assert_eq!(message(&[("authorization", "wrong")]), "etcdserver: invalid auth token");
    assert_eq!(message(&[("authorization", &other)]), "etcdserver: permission denied");
    assert_eq!(message(&[("authorization", &owner)]), json!(null));

    let mut owner = log_in("owner", &owner).await.unwrap();
    let [mut app, mut reader, mut other] =
        [log_in("app", &app).await, log_in("reader", &reader).await, log_in("other", &other).await]
            .map(Result::unwrap);
    let lease = owner.lease_grant(3600, None).await.unwrap().id();
    let leased = || Some(PutOptions::new().with_lease(lease));
    owner.put("secret", "", leased()).await.unwrap();
    let all = other.get("", Some(GetOptions::new().with_all_keys())).await.unwrap();
    assert_eq!((all.count(), all.header().unwrap().revision()), (0, 1));
    assert_eq!(refusal(other.lease_revoke(lease).await).0, Code::NotFound);

    let own = app.lease_grant(3600, None).await.unwrap().id();
    app.put("app/1", "", Some(PutOptions::new().with_lease(own))).await.unwrap();
    assert_eq!(app.get("app/", Some(GetOptions::new().with_prefix())).await.unwrap().count(), 1);
    app.get("shared/1", None).await.unwrap();
    app.lease_revoke(own).await.unwrap();
    let peek = etcd_client::Compare::value("secret", etcd_client::CompareOp::Equal, "");
    let nested = etcd_client::TxnOp::txn(etcd_client::Txn::new().when([peek]));
    let with_keys = etcd_client::LeaseTimeToLiveOptions::new().with_keys();
    for refused in [
        refusal(app.get("app", Some(GetOptions::new().with_prefix())).await),
        refusal(app.put("shared/1", "", None).await),
        refusal(app.put("app/2", "", leased()).await),
        refusal(app.delete("app/", Some(DeleteOptions::new().with_from_key())).await),
        refusal(app.txn(etcd_client::Txn::new().or_else([nested])).await),
        refusal(app.lease_revoke(lease).await),
        refusal(app.lease_time_to_live(lease, Some(with_keys)).await),
        refusal(app.leases().await),
        refusal(app.compact(2, None).await),
        refusal(reader.lease_grant(5, None).await),
        refusal(reader.delete("secret", None).await),
    ] {
        assert_eq!(refused, (Code::PermissionDenied, "etcdserver: permission denied".to_owned()));
    }

    let mut stream = app.watch("shared/", Some(WatchOptions::new().with_prefix())).await.unwrap();
    assert!(!next(&mut stream).await.canceled());
    stream.watch("secret", None).await.unwrap();
    assert!(next(&mut stream).await.cancel_reason().ends_with("permission denied"));
    user("revoke app --keyspace one --read shared/");
    raft_kv_tests::eventually("the reload", PATIENCE, async || {
        app.get("shared/1", None).await.err()
    })
    .await;
    owner.put("shared/1", "", None).await.unwrap();
    let ended = next(&mut stream).await;
    assert!(ended.canceled() && ended.events().is_empty(), "{ended:?}");
}
