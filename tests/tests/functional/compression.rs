//! A compressed gRPC call is served and bounded like a plain one, and long HTTP answers come in gzip.

use std::{
    fs,
    io::{Read, Write},
};

use bytes::Bytes;
use flate2::{
    Compression,
    read::GzDecoder,
    write::{GzEncoder, ZlibEncoder},
};
use http_body_util::{BodyExt, Full};
use prost::Message;
use raft_kv_proto::{
    message,
    v1::{GetRequest, PipelineRequest, PutRequest, pipeline_request::Request},
};
use raft_kv_tests::{Node, NodeOptions, cli, shared_node};
use tonic::{Code, Status, body::Body, codegen::http};
use tonic_health::pb::HealthCheckRequest;
use tower::ServiceExt;

const MIB: usize = 1 << 20;
const PUT: &str = "/raftkv.v1.Kv/Put";
const BATCH: &str = "/raftkv.v1.Kv/Batch";
const PIPELINE: &str = "/raftkv.v1.StateMachine/Pipeline";
const ADMIN: &str = "/raftkv.v1.Admin/ListKeyspaces";
const HEALTH: &str = "/grpc.health.v1.Health/Check";
const REFLECTION: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
const TYPED: &str = "/raftkv.ks.default.Till/Add";
const ETCD_PUT: &str = "/etcdserverpb.KV/Put";
const ETCD_WATCH: &str = "/etcdserverpb.Watch/Watch";
const PATHS: [&str; 9] =
    [PUT, BATCH, PIPELINE, ADMIN, HEALTH, REFLECTION, TYPED, ETCD_PUT, ETCD_WATCH];

fn node_with_etcd() -> Node {
    let node = NodeOptions::new().shards(1).start();
    let words = "--timeout=120s keyspace create one --plugin etcd";
    let ran = cli::run(&node.endpoint(), words.split(' '));
    assert_eq!(ran.code, 0, "{ran:?}");
    node
}

fn framed(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

fn gzip(plain: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

fn deflate(plain: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(plain).unwrap();
    encoder.finish().unwrap()
}

/// It is also a put of etcd's.
fn put(key: &'static str, value_bytes: usize) -> Vec<u8> {
    message!(PutRequest { key: key.into(), value: vec![b'v'; value_bytes].into() }).encode_to_vec()
}

struct Reply {
    status: (Code, String),
    headers: http::HeaderMap,
    body: Bytes,
}

async fn call(node: &Node, path: &str, encoding: &str, body: Vec<u8>) -> Reply {
    let request = http::Request::post(path)
        .header("content-type", "application/grpc")
        .header("grpc-encoding", encoding)
        .header("raftkv-keyspace", if path.starts_with("/etcd") { "one" } else { "default" })
        .body(Body::new(Full::new(Bytes::from(body))));
    let response = node.channel().await.oneshot(request.unwrap()).await.unwrap();
    let (head, body) = response.into_parts();
    let (status, body) = match Status::from_header_map(&head.headers) {
        Some(status) => (status, Bytes::new()),
        None => {
            let body = body.collect().await.unwrap();
            (Status::from_header_map(body.trailers().unwrap()).unwrap(), body.to_bytes())
        }
    };
    Reply { status: (status.code(), status.message().to_owned()), headers: head.headers, body }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_service_answers_a_compressed_message_like_the_plain_one_up_to_its_bounds() {
    let node = node_with_etcd();
    let get = message!(GetRequest { key: "short".into() });
    let piped = message!(PipelineRequest { tag: 7, request: Some(Request::Get(get.clone())) });
    let name = |bytes: usize| HealthCheckRequest { service: "n".repeat(bytes) }.encode_to_vec();
    for (path, message, code) in [
        (PUT, put("short", 100), Code::Ok),
        ("/raftkv.v1.Kv/Get", get.encode_to_vec(), Code::Ok),
        (PUT, put("long", 8 * MIB), Code::Ok),
        (PUT, put("long", 8 * MIB + 1), Code::InvalidArgument),
        // More empty operations than `message-items`.
        (BATCH, [10, 0].repeat(500_001), Code::InvalidArgument),
        (PIPELINE, piped.encode_to_vec(), Code::Ok),
        (ADMIN, Vec::new(), Code::Ok),
        (HEALTH, name(0), Code::Ok),
        // With its tag and length, it has 16 KiB.
        (HEALTH, name(16_381), Code::NotFound),
        (HEALTH, name(16_382), Code::InvalidArgument),
        // `list_services`.
        (REFLECTION, vec![0x3a, 0], Code::Ok),
        (TYPED, get.encode_to_vec(), Code::FailedPrecondition),
        (ETCD_PUT, put("k", MIB + MIB / 4), Code::Ok),
        (ETCD_PUT, put("k", MIB + MIB / 2), Code::InvalidArgument),
    ] {
        let plain = call(&node, path, "identity", framed(0, &message)).await;
        assert_eq!(plain.status.0, code, "{path}: {:?}", plain.status);
        for (encoding, sent) in [
            ("gzip", framed(0, &message)),
            ("gzip", framed(1, &gzip(&message))),
            ("deflate", framed(1, &deflate(&message))),
        ] {
            let reply = call(&node, path, encoding, sent).await;
            assert_eq!(reply.status, plain.status, "{path} {encoding}");
            assert_eq!(reply.headers["grpc-accept-encoding"], "identity,deflate,gzip", "{path}");
            if [PIPELINE, REFLECTION, "/raftkv.v1.Kv/Get"].contains(&path) {
                assert_eq!(reply.body, plain.body, "{path} {encoding}");
            }
        }
    }
    assert!(node.http().get("/kv/long").unwrap().body == vec![b'v'; 8 * MIB]);
}

fn peak_kibibytes(node: &Node) -> usize {
    let status = fs::read_to_string(format!("/proc/{}/status", node.process_id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_expands_to_256_mib_is_refused_without_its_memory() {
    let node = node_with_etcd();
    // Members of gzip can be joined.
    let member = gzip(&vec![0; MIB / 2]);
    let before = peak_kibibytes(&node);
    for path in PATHS {
        let announced = call(&node, path, "identity", vec![0, 16, 0, 0, 0]).await;
        assert_eq!(announced.status.0, Code::InvalidArgument, "{path}: {:?}", announced.status);
        let members = if path == HEALTH { 1 } else { 512 };
        let reply = call(&node, path, "gzip", framed(1, &member.repeat(members))).await;
        assert_eq!(reply.status, announced.status, "{path}");
    }
    let (_, of_stranger) = call(&node, HEALTH, "gzip", framed(1, &member.repeat(512))).await.status;
    assert!(of_stranger.contains("at most 1024 bytes"), "{of_stranger}");
    assert!(of_stranger.contains("(health-calls)"), "{of_stranger}");
    let grown = peak_kibibytes(&node).saturating_sub(before);
    assert!(grown < 64 << 10, "{grown} KiB");
}

#[tokio::test]
async fn unknown_encodings_and_damaged_messages_are_refused_and_write_nothing() {
    let node = shared_node();
    for path in PATHS {
        let reply = call(&node, path, "snappy", framed(0, b"")).await;
        assert_eq!(reply.status.0, Code::Unimplemented, "{path}: {:?}", reply.status);
        assert_eq!(reply.headers["grpc-accept-encoding"], "identity,deflate,gzip", "{path}");
    }
    let put = message!(PutRequest { key: "compression/damaged".into(), value: "v".into() });
    let piped = message!(PipelineRequest { request: Some(Request::Put(put.clone())) });
    for (path, message) in [(PUT, put.encode_to_vec()), (PIPELINE, piped.encode_to_vec())] {
        let sound = gzip(&message);
        let cut = &sound[..sound.len() - 1];
        for (encoding, sent) in [("gzip", cut), ("deflate", &sound[..]), ("identity", &sound[..])] {
            let reply = call(&node, path, encoding, framed(1, sent)).await;
            assert_eq!(reply.status.0, Code::Internal, "{path} {encoding}: {:?}", reply.status);
        }
    }
    assert_eq!(node.http().get("/kv/compression/damaged").unwrap().status, 404);
}

#[tokio::test]
async fn a_caller_is_charged_for_the_inflated_bytes() {
    let node = NodeOptions::new().shards(1).config("[caller-limits]\nbytes-per-second = 20000\n");
    let node = node.start();
    let reply = call(&node, PUT, "gzip", framed(1, &gzip(&put("k", 4 * MIB)))).await;
    assert_eq!(reply.status.0, Code::Ok, "{:?}", reply.status);
    let refused = node.http().get("/kv/other").unwrap();
    assert!(refused.text().contains("caller-bytes"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_long_text_is_sent_in_gzip_and_only_to_a_client_that_accepts_it() {
    // On a shared node, another test could have the thread that compresses.
    let node = NodeOptions::new().shards(1).start();
    let ask = |method: &str, target: &str, accepted: &str| {
        let headers = [("accept-encoding", accepted)];
        node.http().request_with_headers(method, target, &headers, b"").unwrap()
    };
    node.http().request("PUT", "/kv/long", &vec![b'v'; MIB]).unwrap();
    for target in ["/kv?prefix=long", "/openapi.json", "/metrics"] {
        let (plain, answer) = (ask("GET", target, "gzip;q=0"), ask("GET", target, "br, gzip"));
        assert_eq!(plain.header("content-encoding"), None, "{target}");
        assert_eq!(answer.header("content-encoding"), Some("gzip"), "{target}");
        assert_eq!(answer.header("vary"), Some("accept-encoding"), "{target}");
        assert_eq!(answer.header("content-type"), plain.header("content-type"), "{target}");
        let mut text = String::new();
        GzDecoder::new(&answer.body[..]).read_to_string(&mut text).unwrap();
        match target {
            "/metrics" => assert!(text.contains("\nraftkv_server_connections "), "{text}"),
            _ => assert!(text == plain.text(), "{target}"),
        }
    }
    for (method, target) in
        [("GET", "/kv/long"), ("GET", "/kv?prefix=x"), ("HEAD", "/openapi.json")]
    {
        let (plain, answer) = (ask(method, target, ""), ask(method, target, "gzip"));
        assert_eq!((answer.status, answer.header("content-encoding")), (200, None), "{target}");
        assert_eq!(answer.header("etag"), plain.header("etag"), "{target}");
        assert!(answer.body == plain.body, "{target}");
    }
    let watch = http::Request::get("/watch?prefix=long").header("accept-encoding", "gzip");
    let opened = node.channel().await.oneshot(watch.body(Body::empty()).unwrap()).await.unwrap();
    assert_eq!(opened.headers()["content-type"], "text/event-stream");
    assert_eq!(opened.headers().get("content-encoding"), None);
}
