//! Every HTTP route and gRPC method that a node describes, and the minimum role that each requires.

mod expected;

use std::{collections::BTreeSet, process::Command};

use bytes::Bytes;
use http_body_util::Full;
use prost::Message;
use prost_types::{FileDescriptorProto, FileDescriptorSet};
use raft_kv_proto::v1::{self, error_detail::Detail};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, binary, grpc, wait_for};
use tonic::{Code, Status, body::Body, transport::Channel};
use tonic_reflection::pb::v1::{
    ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
    server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
};
use tower::ServiceExt;

use super::{
    PATIENCE, Users,
    keys::denied_routes,
    replicated::{require, run},
    send, signed,
};
pub(super) use expected::KEYS;
use expected::{ADMIN, ANY_USER, BACKUP, INSPECTIONS, MONITOR, OPEN, WRITES};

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
        routes.extend(FileDescriptorSet::decode(encoded).unwrap().file.iter().flat_map(methods_of));
    }
    routes
}

/// The protocol between nodes is left out: it goes by certificates, and `tls::strangers` tests it.
fn methods_of(file: &FileDescriptorProto) -> impl Iterator<Item = String> {
    file.service.iter().filter(|service| service.name() != "Raft").flat_map(|service| {
        let prefix = format!("/{}.{}", file.package(), service.name());
        service.method.iter().map(move |method| format!("{prefix}/{}", method.name()))
    })
}

/// The methods that the node's gRPC reflection describes.
async fn reflected_methods(channel: &Channel, token: &str) -> BTreeSet<String> {
    let reflect = async |request| {
        let request =
            ServerReflectionRequest { host: String::new(), message_request: Some(request) };
        let mut client = ServerReflectionClient::new(channel.clone());
        let answers = client.server_reflection_info(signed(token, tokio_stream::once(request)));
        answers.await.unwrap().into_inner().message().await.unwrap().unwrap().message_response
    };
    let listed = reflect(MessageRequest::ListServices(String::new())).await;
    let Some(MessageResponse::ListServicesResponse(listed)) = listed else { panic!("{listed:?}") };
    let mut methods = BTreeSet::new();
    for service in listed.service {
        let files = reflect(MessageRequest::FileContainingSymbol(service.name)).await;
        let Some(MessageResponse::FileDescriptorResponse(files)) = files else {
            panic!("{files:?}")
        };
        for file in files.file_descriptor_proto {
            methods.extend(methods_of(&FileDescriptorProto::decode(&file[..]).unwrap()));
        }
    }
    methods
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

#[tokio::test(flavor = "multi_thread")]
async fn every_route_decides_as_listed_on_no_token_an_expired_a_revoked_a_readers_and_a_tenants() {
    let node = NodeOptions::new().default_plugin().shards(1).start();
    let root = require(&node);
    run(&node, &root, "keyspace create other");
    let [expired, revoked, reader, tenant] = [
        "expired --admin --expires 1ms",
        "revoked --admin",
        "reader --read=",
        "tenant --keyspace other --admin",
    ]
    .map(|user| run(&node, &root, &format!("user add {user}")));
    run(&node, &root, "user rotate revoked");
    wait_for("the expiry", PATIENCE, || {
        send(&node, &expired, "GET /whoami", "").text().find("has expired")
    });

    let channel = node.channel().await;
    let mut routes = all_routes(&node, &root);
    routes.extend(reflected_methods(&channel, &root).await);
    let listed = [&OPEN[..], &ANY_USER, &KEYS, &MONITOR, &BACKUP, ADMIN].concat();
    let unlisted = Vec::from_iter(routes.iter().filter(|route| !listed.contains(&route.as_str())));
    assert!(unlisted.is_empty(), "routes/expected.rs lacks {unlisted:#?}");
    assert_eq!(listed.len(), routes.len(), "a route is listed twice, or no longer exists");
    for route in listed {
        // All requests are for `default`. The tenant may see the cluster's status, but nothing in that keyspace.
        let expected = match route {
            _ if OPEN.contains(&route) => [0; 5],
            _ if ANY_USER.contains(&route) => [401, 401, 401, 0, 0],
            _ if KEYS.contains(&route) => [401, 401, 401, 0, 403],
            _ if MONITOR.contains(&route) => [401, 401, 401, 403, 0],
            _ => [401, 401, 401, 403, 403],
        };
        for (token, expected) in
            ["", &expired, &revoked, &reader, &tenant].into_iter().zip(expected)
        {
            // The next test sends the reader complete writes.
            if token != reader || !WRITES.contains(&route) {
                assert_eq!(
                    refusal(&node, &channel, token, route).await,
                    expected,
                    "{route} {token}"
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_is_denied_exactly_the_routes_that_write_or_inspect() {
    let objects = include_str!("../../../fixtures/mirror.wat").replace("purge", "method");
    let objects = NodeOptions::new().plugin_module(wat::parse_str(objects).unwrap());
    let mut denied = BTreeSet::new();
    for options in [NodeOptions::new().default_plugin(), objects] {
        let node = options.shards(1).start();
        let reader = run(&node, &require(&node), "user add reader --read=");
        denied.extend(denied_routes(&node, &reader, false).await);
    }
    assert_eq!(denied, BTreeSet::from_iter([WRITES, INSPECTIONS].concat()));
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
