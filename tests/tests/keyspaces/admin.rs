//! The admin calls for keyspaces, over HTTP and gRPC.

mod grants;
mod recovery;

use std::{fs, thread, time::Duration};

use raft_kv_proto::{message, v1};
use raft_kv_tests::{
    ClusterOptions, Node, NodeOptions, grpc, http::Response, shipped_version, wait_for, workspace,
};
use serde_json::{Value, json};
use tonic::{Code, Request};

const WITHIN: Duration = Duration::from_secs(60);
const CREATE: &str = "POST /admin/keyspace?timeout=2m";

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn send(node: &Node, call: &str, headers: &[(&str, &str)], body: &[u8]) -> Response {
    let (method, target) = call.split_once(' ').unwrap();
    node.http().request_with_headers(method, target, headers, body).unwrap()
}

/// The answer to a call that has to succeed.
#[track_caller]
fn ok(node: &Node, call: &str, body: impl ToString) -> Value {
    let answer = send(node, call, &[], body.to_string().as_bytes());
    assert_eq!(answer.status, 200, "{call}: {}", answer.text());
    answer.json()
}

#[track_caller]
fn refused(node: &Node, call: &str, body: impl ToString, (status, words): (u16, &str)) {
    let answer = send(node, call, &[], body.to_string().as_bytes());
    let text = answer.text();
    assert!(answer.status == status && text.contains(words), "{call}: {} {text}", answer.status);
}

/// One field of each item of a list.
fn column(list: &Value, field: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

fn plugin_names(node: &Node) -> Value {
    column(&ok(node, "GET /admin/plugin", "")["plugins"], "name")
}

fn shipped(name: &str) -> Vec<u8> {
    fs::read(workspace().join(format!("plugins/dist/{name}.wasm"))).unwrap()
}

fn upload(node: &Node, module: &[u8]) -> Value {
    let answer = send(node, "POST /admin/plugin?timeout=2m", &[], module);
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.json()["plugin"].clone()
}

#[test]
fn an_invalid_request_changes_nothing_and_a_valid_one_uploads_its_shipped_plugin() {
    let node = options().start();
    for (field, value, refusal) in [
        ("keyspace", json!("Jobs\n"), (400, "lower-case")),
        ("keyspace", json!("default"), (409, "default")),
        ("plugin", json!("locks"), (400, "etcd, kv, ledger, lock, queue")),
        ("version", json!("9.9.9"), (400, "one of 0.")),
        ("slots", json!(16_385), (400, "16384")),
        ("shards", json!(5), (400, "shards")),
        ("config", json!("c".repeat(4097)), (400, "4096")),
        ("fuel", json!(u64::MAX), (400, "fuel")),
        ("fuel", json!(1), (409, "fuel")),
        ("memory_bytes", json!(1), (409, "memory")),
        ("nodes", json!([]), (400, "unknown field")),
    ] {
        let mut body = json!({"keyspace": "jobs", "plugin": "lock", "slots": 4});
        body[field] = value;
        refused(&node, CREATE, body, refusal);
    }
    refused(&node, CREATE, json!({"keyspace": "jobs", "fuel": 1}), (409, "fuel"));
    refused(&node, "GET /admin/keyspace/jobs", "", (404, "jobs"));
    refused(&node, "DELETE /admin/keyspace/jobs", "", (404, "jobs"));
    refused(&node, "DELETE /admin/keyspace/default?force=true", "", (400, "default"));
    refused(&node, "POST /admin/keyspace/jobs/quota", json!({"max_rate": 1}), (404, "jobs"));
    refused(&node, "POST /admin/keyspace/default/quota", "{}", (400, "max_rate"));
    assert_eq!(plugin_names(&node), json!(["kv"]));
    assert_eq!(ok(&node, "GET /admin/operation", "")["operations"], json!([]));

    // A retry gets its first answer, and brings back neither the keyspace nor the module.
    let body = json!({"keyspace": "jobs", "plugin": "lock"}).to_string();
    let create = || send(&node, CREATE, &[("idempotency-key", "k")], body.as_bytes()).json();
    let first = create();
    assert_eq!((&first["state"], &first["warnings"]), (&json!("done"), &json!([])), "{first}");
    let plugin = ok(&node, "GET /admin/keyspace/jobs", "")["plugin"].clone();
    let version = plugin["version"].as_str().unwrap();
    let delete_plugin = format!("DELETE /admin/plugin/lock/{version}");
    refused(&node, &delete_plugin, "", (409, "jobs"));
    ok(&node, "DELETE /admin/keyspace/jobs", "");
    wait_for("the replica to go", WITHIN, || {
        (send(&node, &delete_plugin, &[], b"").status == 200).then_some(())
    });
    assert_eq!(create(), first);

    let activate = "POST /admin/plugin/lock/activate?timeout=2m";
    for dry_run in [false, true] {
        let body = json!({"version": version, "shards": ["none"], "dry_run": dry_run});
        refused(&node, activate, body, (404, "none"));
    }
    refused(&node, activate, json!({"version": version, "fuel": 1}), (409, "fuel"));
    assert_eq!(plugin_names(&node), json!(["kv"]));
    ok(&node, activate, json!({"version": version}));
    assert_eq!(ok(&node, "GET /admin/shard/shard_0", "")["plugin"], plugin);

    let created =
        ok(&node, CREATE, json!({"keyspace": "old", "plugin": "lock", "version": "0.1.0"}));
    assert!(created["warnings"][0].as_str().unwrap().ends_with(version), "{created}");
    assert_eq!(ok(&node, "GET /admin/keyspace/old", "")["plugin"], plugin);

    // An empty custom section makes another module of the same name and version.
    let own = upload(&node, &[&shipped("queue")[..], b"\0\x02\x01x"].concat());
    ok(&node, CREATE, json!({"keyspace": "jobs", "plugin": "queue"}));
    assert_eq!(ok(&node, "GET /admin/keyspace/jobs", "")["plugin"], own);
}

#[test]
fn changes_and_views_keep_to_their_keyspace() {
    let node = options().start();
    ok(&node, CREATE, json!({"keyspace": "a", "shards": 2, "config": "one", "max_rate": 9000}));
    ok(&node, "POST /admin/keyspace/a/quota", json!({"max_bytes": 1 << 30}));
    let show = || ok(&node, "GET /admin/keyspace/a", "");
    let shown = show();
    let fields = ["state", "slots", "shards", "config", "max_rate", "max_bytes"];
    assert_eq!(
        json!(fields.map(|field| &shown[field])),
        json!(["serving", 16, ["a.0", "a.1"], "one", 9000, 1 << 30])
    );
    let upper = json!([{"start": 8, "end": 16}]);
    let status = node.status();
    assert_eq!(column(&status["shards"], "keyspace"), json!([null, "a", "a"]));
    assert_eq!(status["shards"][2]["slots"], upper);
    let active = &ok(&node, "GET /admin/plugin/kv", "")["versions"][0]["active"];
    assert_eq!(column(active, "keyspace"), json!([null, "a", "a"]));

    let default_epoch = || ok(&node, "GET /admin/shard/shard_0", "")["epoch"].clone();
    let (before, version) = (default_epoch(), &shown["plugin"]["version"]);
    let activate = "POST /ks/a/admin/plugin/kv/activate";
    for dry_run in [false, true] {
        for (field, value) in [("shards", json!(["shard_0"])), ("canary", json!("shard_0"))] {
            let body = json!({"version": version, field: value, "dry_run": dry_run});
            refused(&node, activate, body, (409, "belongs to keyspace default"));
        }
    }
    let tried = ok(&node, activate, json!({"version": version, "config": "two", "dry_run": true}));
    assert_eq!(column(&tried["trials"], "shard_id"), json!(["a.0", "a.1"]));
    let body = json!({"version": version, "config": "two"}).to_string();
    let keyed = |call| send(&node, call, &[("idempotency-key", "k")], body.as_bytes()).status;
    assert_eq!((keyed(activate), keyed("POST /admin/plugin/kv/activate")), (200, 422));
    assert_eq!(show()["config"], "two");
    let ledger = "POST /ks/a/admin/plugin/ledger/activate";
    let version = shipped_version("ledger");
    let tried = ok(&node, ledger, json!({"version": version, "dry_run": true}));
    assert_eq!(column(&tried["trials"], "refusal"), json!([null, null]));
    ok(&node, ledger, json!({"version": version, "config": ""}));
    assert_eq!(show()["config"], "");
    refused(&node, "POST /admin/plugin/ledger/rollback", "{}", (409, "none of these shards"));
    ok(&node, "POST /ks/a/admin/plugin/ledger/rollback", "{}");
    assert_eq!(show()["config"], "two");

    ok(&node, "DELETE /admin/shard/a.1", "");
    assert_eq!(show()["unowned_slots"], upper);
    // An older client's backup of `default` relies on these two fields.
    let cluster = ok(&node, "GET /admin/cluster", "");
    assert_eq!(json!([cluster["slots"], cluster["unowned_slots"]]), json!([256, []]));
    ok(&node, "POST /ks/a/admin/shard", json!({"shard_id": "again"}));
    let again = ok(&node, "GET /admin/shard/again", "");
    assert_eq!((&again["keyspace"], &again["slots"]), (&json!("a"), &upper));
    assert_eq!(default_epoch(), before);

    ok(&node, "PUT /ks/a/kv/key", "v".repeat(1000));
    wait_for("the size", WITHIN, || (show()["bytes"].as_u64() > Some(1000)).then_some(()));
    refused(&node, "DELETE /admin/keyspace/a", "", (409, "force"));
    ok(&node, "DELETE /admin/keyspace/a?force=true", "");
    let listed = ok(&node, "GET /admin/keyspace", "");
    assert_eq!(column(&listed["keyspaces"], "keyspace"), json!(["default"]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn creations_race_on_all_nodes_and_a_retry_outlasts_its_defaults() {
    let mut cluster = ClusterOptions::new().node(options()).start();
    thread::scope(|scope| {
        for n in 0..24 {
            let node = cluster.node(n % 3);
            scope.spawn(move || {
                ok(node, CREATE, json!({"keyspace": format!("q{n}"), "plugin": "queue"}))
            });
        }
    });
    assert_eq!(plugin_names(cluster.node(0)), json!(["kv", "queue"]));
    let mut admin = grpc::admin(cluster.node(0).channel().await);
    let all = admin.list_keyspaces(v1::ListKeyspacesRequest::default()).await.unwrap().into_inner();
    assert_eq!(all.keyspaces.iter().filter(|one| one.state == "serving").count(), 25);

    // Only one node has the module when the creation begins.
    let creation = message!(v1::CreateKeyspaceRequest {
        keyspace: "locks".into(),
        plugin: "lock".into(),
        shards: 3,
        config: vec![0xff, 0].into(),
        request_id: 7,
        timeout_ms: 120_000,
    });
    let first = admin.create_keyspace(creation.clone()).await.unwrap().into_inner();
    assert_eq!(first.operation.as_ref().unwrap().state, "done");
    let quota = |max_rate, key: &str| {
        let keyspace = "locks".to_owned();
        let mut request =
            Request::new(message!(v1::SetKeyspaceQuotaRequest { keyspace, max_rate }));
        request.metadata_mut().insert("idempotency-key", key.parse().unwrap());
        request
    };
    let mut admin = grpc::admin(cluster.node(1).channel().await);
    for (max_rate, key) in [(5, "first"), (6, "second"), (5, "first")] {
        admin.set_keyspace_quota(quota(Some(max_rate), key)).await.unwrap();
    }
    let one = message!(v1::ListKeyspacesRequest { keyspace: "locks".into(), linearizable: true });
    let shown = admin.list_keyspaces(one).await.unwrap().into_inner().keyspaces.remove(0);
    assert_eq!((shown.max_rate, &shown.config), (6, &creation.config));

    let mut newer = shipped("lock");
    let at = newer.windows(10).rposition(|bytes| bytes == b"\nversion=0").unwrap();
    newer[at + 9] = b'9';
    assert!(!cluster.node(1).stderr().contains("gone or damaged"));
    let upload = message!(v1::UploadPluginRequest {
        module: newer.into(),
        timeout_ms: 120_000,
        request_id: 0
    });
    let newer = admin.upload_plugin(upload).await.unwrap().into_inner().plugin.unwrap();
    cluster.client().await.transfer_leader("meta", "node1").await.unwrap();
    cluster.kill(2);
    assert_eq!(admin.create_keyspace(creation.clone()).await.unwrap().into_inner(), first);
    let other = message!(v1::CreateKeyspaceRequest { keyspace: "other".into(), ..creation });
    assert_eq!(admin.create_keyspace(other).await.unwrap_err().code(), Code::InvalidArgument);
    let node = cluster.node(1);
    wait_for("node3 to be down", WITHIN, || {
        (node.status()["nodes"][2]["connected"] == false).then_some(())
    });
    ok(node, CREATE, json!({"keyspace": "other", "plugin": "lock"}));
    assert_eq!(ok(node, "GET /admin/keyspace/other", "")["plugin"]["sha256"], newer.sha256);
}
