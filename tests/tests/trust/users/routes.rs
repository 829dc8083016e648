//! Every HTTP route and gRPC method that a node describes, and the minimum role that each requires.

use std::{collections::BTreeSet, process::Command};

use bytes::Bytes;
use http_body_util::Full;
use prost::Message;
use prost_types::FileDescriptorSet;
use raft_kv_proto::v1::{self, error_detail::Detail};
use raft_kv_tests::{ClusterOptions, Node, binary, grpc, wait_for};
use tonic::{Code, Status, body::Body, transport::Channel};
use tower::ServiceExt;

use super::{PATIENCE, Users, send};

const OPEN: [&str; 6] = [
    "GET /healthz",
    "GET /readyz",
    "GET /webhooks/{name}",
    "POST /webhooks/{name}",
    "/grpc.health.v1.Health/Check",
    "/grpc.health.v1.Health/Watch",
];
const ANY_USER: [&str; 6] = [
    "GET /slots",
    "GET /whoami",
    "GET /openapi.json",
    "/raftkv.v1.StateMachine/Routing",
    "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
];
/// Their keys are checked one by one, so `keys` has to try each of them.
pub(super) const KEYS: [&str; 48] = [
    "GET /kv",
    "GET /kv/{key}",
    "PUT /kv/{key}",
    "DELETE /kv/{key}",
    "POST /kv/{key}/increment",
    "POST /kv-atomic",
    "POST /transact",
    "POST /batch",
    "POST /apply/{key}",
    "POST /query/{key}",
    "GET /watch",
    "GET /objects",
    "GET /objects/{object}",
    "GET /objects/{object}/{method}",
    "POST /objects/{object}/{method}",
    "POST /live",
    "GET /workflows",
    "GET /objects/{object}/workflows/{run}",
    "DELETE /objects/{object}/workflows/{run}",
    "POST /objects/{object}/workflows/{run}/retry",
    "POST /workflows/retry",
    "/raftkv.v1.Transactions/Transact",
    "/raftkv.v1.Transactions/TransactExact",
    "/raftkv.v1.Live/Subscribe",
    "/raftkv.v1.Workflows/List",
    "/raftkv.v1.Workflows/Show",
    "/raftkv.v1.Workflows/Wait",
    "/raftkv.v1.Workflows/Cancel",
    "/raftkv.v1.Workflows/ShowFrom",
    "/raftkv.v1.Workflows/Retry",
    "/raftkv.v1.Workflows/RetryHeld",
    "/raftkv.v1.Objects/Call",
    "/raftkv.v1.Objects/List",
    "/raftkv.v1.Objects/Show",
    "/raftkv.v1.Objects/Describe",
    "/raftkv.v1.Kv/Put",
    "/raftkv.v1.Kv/Get",
    "/raftkv.v1.Kv/Delete",
    "/raftkv.v1.Kv/Increment",
    "/raftkv.v1.Kv/Atomic",
    "/raftkv.v1.Kv/Scan",
    "/raftkv.v1.Kv/Batch",
    "/raftkv.v1.Kv/Watch",
    "/raftkv.v1.StateMachine/Apply",
    "/raftkv.v1.StateMachine/Query",
    "/raftkv.v1.StateMachine/Pipeline",
    "/raftkv.v1.StateMachine/Wait",
    "/raftkv.v1.StateMachine/Watch",
];
const MONITOR: [&str; 31] = [
    "GET /status",
    "GET /metrics",
    "GET /admin/cluster",
    "GET /admin/activity",
    "GET /admin/outbox",
    "GET /admin/locks",
    "GET /admin/balancer",
    "GET /admin/level",
    "GET /admin/shard",
    "GET /admin/shard/{shard}",
    "GET /admin/keyspace",
    "GET /admin/keyspace/{name}",
    "GET /admin/keyspace/{name}/leader-zone",
    "GET /admin/keyspace/{name}/grants",
    "GET /admin/node",
    "GET /admin/node/{node}",
    "GET /admin/node/{node}/history",
    "GET /admin/operation",
    "GET /admin/operation/{id}",
    "GET /admin/plugin",
    "GET /admin/plugin/{name}",
    "/raftkv.v1.Admin/Status",
    "/raftkv.v1.Admin/Cluster",
    "/raftkv.v1.Admin/ListKeyspaces",
    "/raftkv.v1.Admin/Faults",
    "/raftkv.v1.Admin/GetLeaderZone",
    "/raftkv.v1.Admin/ListGrants",
    "/raftkv.v1.Admin/ListPlugins",
    "/raftkv.v1.Admin/Operation",
    "/raftkv.v1.Outbox/Backlogs",
    "/raftkv.v1.SlotLocks/List",
];
const BACKUP: [&str; 6] = [
    "/raftkv.v1.Cuts/TakeCut",
    "/raftkv.v1.Cuts/ReadShard",
    "/raftkv.v1.Cuts/Renew",
    "/raftkv.v1.Cuts/Release",
    "/raftkv.v1.Admin/ReadShard",
    "/raftkv.v1.Admin/DownloadPlugin",
];

/// The routes of the node's OpenAPI description, and the methods of its services for clients.
pub(crate) fn all_routes(node: &Node, token: &str) -> BTreeSet<String> {
    let mut routes = BTreeSet::new();
    let description = send(node, token, "GET /openapi.json", "").json();
    for (path, item) in description["paths"].as_object().unwrap() {
        let methods = item.as_object().unwrap().keys();
        routes.extend(methods.map(|method| format!("{} {path}", method.to_uppercase())));
    }
    for encoded in [
        v1::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ] {
        for file in FileDescriptorSet::decode(encoded).unwrap().file {
            for service in file.service.iter().filter(|service| service.name() != "Raft") {
                let prefix = format!("/{}.{}", file.package(), service.name());
                let methods = service.method.iter();
                routes.extend(methods.map(|method| format!("{prefix}/{}", method.name())));
            }
        }
    }
    routes
}

/// Sends an empty request. Returns 401 or 403 if it is refused as such, and otherwise 0.
async fn refusal(node: &Node, channel: &Channel, token: &str, route: &str) -> u16 {
    if !route.starts_with('/') {
        let answer = send(node, token, &route.replace(['{', '}'], ""), "");
        match answer.status {
            401 => assert_eq!(answer.header("www-authenticate"), Some("Bearer")),
            403 => assert_eq!(answer.error().0, "permission_denied"),
            _ => return 0,
        }
        return answer.status;
    }
    let mut request = hyper::Request::post(route).header("content-type", "application/grpc");
    if !token.is_empty() {
        request = request.header("authorization", format!("Bearer {token}"));
    }
    let request = request.body(Body::new(Full::new(Bytes::from_static(&[0; 5])))).unwrap();
    let answer = channel.clone().oneshot(request).await.unwrap();
    let status =
        Status::from_header_map(answer.headers()).filter(|status| status.code() != Code::Ok);
    match status.map(|status| (status.code(), grpc::detail(&status))) {
        Some((Code::Unauthenticated, Detail::Unauthenticated(_))) => 401,
        Some((Code::PermissionDenied, Detail::PermissionDenied(_))) => 403,
        _ => 0,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_needs_the_admin_role_unless_it_is_listed_here() {
    let users = Users::new();
    let callers = ["add idle", "add writer --write=", "add watcher --monitor", "add job --backup"];
    let [idle, writer, watcher, job] = callers.map(|words| users.edit(words));
    let node = users.node().start();
    let channel = node.channel().await;
    let routes = all_routes(&node, &users.root);
    for listed in [&OPEN[..], &ANY_USER, &KEYS, &MONITOR, &BACKUP].concat() {
        assert!(routes.contains(listed), "{listed} is not among {routes:#?}");
    }
    for route in routes.iter().map(String::as_str).chain(["GET /new", "/raftkv.v1.Kv/New"]) {
        let expected = match route {
            _ if OPEN.contains(&route) => [0; 6],
            _ if ANY_USER.contains(&route) => [401, 401, 0, 0, 0, 0],
            _ if KEYS.contains(&route) => [401, 401, 403, 0, 403, 403],
            _ if MONITOR.contains(&route) => [401, 401, 403, 403, 0, 0],
            _ if BACKUP.contains(&route) => [401, 401, 403, 403, 403, 0],
            _ => [401, 401, 403, 403, 403, 403],
        };
        let mut found = Vec::new();
        for token in ["", "rkv_wrong", &idle, &writer, &watcher, &job] {
            found.push(refusal(&node, &channel, token, route).await);
        }
        assert_eq!(found, expected, "{route}");
    }
    assert_eq!(send(&node, &users.root, "PUT /admin/balancer", r#"{"enabled":false}"#).status, 200);
    assert!(users.metric(&node, r#"raftkv_auth_refusals_total{reason="unauthenticated"}"#) > 100.0);
}

#[test]
fn a_node_that_waits_for_its_cluster_checks_credentials_too() {
    let users = Users::new();
    let mut cluster = ClusterOptions::new().node(users.node()).create();
    cluster.launch(0);
    let node = cluster.node(0);
    wait_for("the node to listen", PATIENCE, || node.is_listening().then_some(()));
    assert_eq!(send(node, "", "GET /healthz", "").status, 200);
    assert_eq!(send(node, "", "GET /console/", "").status, 200);
    assert_eq!(send(node, "", "GET /openapi.json", "").status, 401);
    assert_eq!(send(node, &users.root, "GET /openapi.json", "").status, 200);
}

#[test]
fn users_without_certificates_for_peers_get_a_warning_on_loopback_and_a_refusal_beyond() {
    let users = Users::new();
    let mut node = users.node().start();
    let warning = "any caller can pose as one";
    wait_for("the warning", PATIENCE, || node.stderr().contains(warning).then_some(()));
    node.kill();
    let mut program = Command::new(binary("raft-kv"));
    program.args(["--host", "0.0.0.0", "--port", "0", "--advertise", "192.0.2.1:5001"]);
    program.arg("--data-dir").arg(node.data_dir()).arg("--auth-file").arg(users.file());
    let ran = program.output().unwrap();
    let said = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.code() == Some(2) && said.contains("under [peers]"), "{said}");
}

#[test]
fn a_large_upload_that_is_refused_gets_its_answer() {
    let users = Users::new();
    let idle = users.edit("add idle");
    let node = users.node().start();
    let value = "v".repeat(8 << 20);
    for (token, status) in [("", 401), (idle.as_str(), 403)] {
        assert_eq!(send(&node, token, "PUT /kv/key", &value).status, status);
    }
}
