//! A caller's trace goes on to the endpoints that its command calls.

use raft_kv_proto::{message, v1::ApplyRequest};
use raft_kv_sdk::http;
use raft_kv_tests::{MockEndpoint, cli, wait_for};
use serde_json::json;

use super::*;

const CALLER: &str = include_str!("../../../fixtures/caller.wat");
const WITHIN: Duration = Duration::from_secs(60);
const GRANT: &str = "keyspace grant shop --endpoint api";

fn api() -> MockEndpoint {
    MockEndpoint::start(|_| Some(http::Response::new(201)))
}

fn with_endpoint(options: NodeOptions, api: &MockEndpoint) -> NodeOptions {
    options.arg("--endpoints-file").arg(api.file("api", ""))
}

fn run(node: &Node, words: &str) -> cli::Ran {
    let ran = cli::run(&node.endpoint(), words.split(' '));
    assert_eq!(ran.code, 0, "{words}: {}", ran.stderr);
    ran
}

fn create_shop(node: &Node) {
    let module = node.folder().join("caller.wasm");
    fs::write(&module, wat::parse_str(CALLER).unwrap()).unwrap();
    run(node, &format!("plugin upload {}", module.display()));
    run(node, "keyspace create shop --plugin caller");
}

/// The command that makes a request.
fn command(request: &http::Request) -> String {
    let (line, payload) = request.encode();
    String::from_utf8([&[3, line.len() as u8], &b"api"[..], &line, &payload].concat()).unwrap()
}

fn calling(path: &str) -> String {
    command(&http::Request::new("POST", path))
}

fn post(node: &Node, target: &str, headers: &[(&str, &str)], body: &str) {
    let target = format!("/ks/shop/{target}");
    let answer = node.http().request_with_headers("POST", &target, headers, body.as_bytes());
    let answer = answer.unwrap();
    assert_eq!(answer.status, 200, "{target}: {}", answer.text());
}

/// Waits for a request, and gives the values of its trace's headers.
fn trace_at(api: &MockEndpoint, path: &str) -> Vec<String> {
    let request = wait_for(path, WITHIN, || api.requests().into_iter().find(|it| it.path == path));
    let of_trace = request.headers.into_iter().filter(|(name, _)| name.starts_with("trace"));
    of_trace.map(|(_, value)| value).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_trace_reaches_an_endpoint_from_each_api_without_a_collector() {
    let api = api();
    let cluster =
        ClusterOptions::new().node(with_endpoint(NodeOptions::new().shards(1), &api)).start();
    create_shop(cluster.node(0));
    run(cluster.node(0), GRANT);
    let node = cluster.node((cluster.leader_of("shop.0").await + 1) % 3);
    let (parent, unsampled) = (traceparent(1, 1), traceparent(2, 0));
    let traced = [("traceparent", &*parent), ("tracestate", "a=1"), ("tracestate", "b=2")];

    post(node, "apply/k", &traced, &calling("/http"));
    let batched = calling("/batch");
    post(node, "batch", &traced, &format!("POST /apply/k {}\n{batched}", batched.len()));
    let calls = json!({"calls": [{"key": "k", "command": calling("/transact")}]});
    post(node, "transact", &traced, &calls.to_string());
    for path in ["/http", "/batch", "/transact"] {
        assert_eq!(trace_at(&api, path), [&*parent, "a=1,b=2"], "{path}");
    }

    fn in_shop<T>(message: T) -> Request<T> {
        let mut request = in_trace(1, message);
        request.metadata_mut().insert("raftkv-keyspace", "shop".parse().unwrap());
        request
    }
    let apply = |path| {
        message!(ApplyRequest { key: "k".into(), command: calling(path).into(), once: None })
    };
    let mut machine = grpc::state_machine(node.channel().await);
    machine.apply(in_shop(apply("/grpc"))).await.unwrap();
    let request = Some(pipeline_request::Request::Apply(apply("/pipeline")));
    let requests =
        tokio_stream::iter([message!(PipelineRequest { tag: 1, timeout_ms: 0, request })]);
    machine.pipeline(in_shop(requests)).await.unwrap().into_inner().message().await.unwrap();
    for path in ["/grpc", "/pipeline"] {
        assert_eq!(trace_at(&api, path), [&*parent], "{path}");
    }

    let own = http::Request::new("POST", "/own").with_header("traceparent", "mine");
    post(node, "apply/k", &traced, &command(&own));
    post(node, "apply/k", &[("traceparent", &unsampled)], &calling("/unsampled"));
    post(node, "apply/k", &[("traceparent", "nonsense")], &calling("/invalid"));
    post(node, "apply/k", &[], &calling("/none"));
    let long = |key: &str| format!("{key}={}", "v".repeat(250));
    let (first, second) = (format!("a=1,\t{},,NOT A MEMBER", long("b")), long("c") + " , d=4,a=5");
    let untidy = [("traceparent", &*parent), ("tracestate", &*first), ("tracestate", &*second)];
    post(node, "apply/k", &untidy, &calling("/untidy"));
    post(node, "apply/k", &[traced[0], ("tracestate", "NOT A LIST")], &calling("/text"));
    post(node, "apply/k", &traced[1..], &calling("/orphan"));
    assert_eq!(trace_at(&api, "/untidy"), [parent.clone(), format!("a=1,{},d=4", long("b"))]);
    assert_eq!(trace_at(&api, "/text"), [&*parent]);
    assert_eq!(trace_at(&api, "/orphan"), [""; 0]);
    assert_eq!(trace_at(&api, "/own"), ["mine"]);
    assert_eq!(trace_at(&api, "/unsampled"), [unsampled]);
    assert_eq!([trace_at(&api, "/invalid"), trace_at(&api, "/none")].concat(), [""; 0]);
    cluster.assert_replicas_identical().await;
}

#[test]
fn a_trace_changes_no_retry_or_size_and_survives_a_backup() {
    let api = api();
    let node = with_endpoint(NodeOptions::new().shards(1), &api).start();
    create_shop(&node);
    for trace in [1, 2] {
        let headers = [("idempotency-key", "once"), ("traceparent", &traceparent(trace, 1))];
        post(&node, "apply/k", &headers, &calling("/first"));
    }
    post(&node, "apply/k", &[], &calling("/other"));
    let waiting = run(&node, "--keyspace shop --output json outbox list").json();
    assert_eq!(waiting.len(), 2, "{waiting:?}");
    assert!(waiting[0]["bytes"].is_u64(), "{waiting:?}");
    assert_eq!(waiting[0]["bytes"], waiting[1]["bytes"]);

    let backup = node.folder().join("backup").display().to_string();
    run(&node, &format!("--keyspace shop backup create {backup}"));
    run(&node, "keyspace delete shop --force");
    run(&node, &format!("restore {backup}"));
    run(&node, GRANT);
    assert_eq!(trace_at(&api, "/first"), [traceparent(1, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_attempt_is_a_span_below_the_request() {
    let (collector, address) = Collector::start().await;
    let statuses = Mutex::new(vec![201, 503]);
    let api = MockEndpoint::start(move |_| statuses.lock().unwrap().pop().map(http::Response::new));
    let node = with_endpoint(tracing_to(address, "0"), &api).start();
    create_shop(&node);
    run(&node, GRANT);
    post(&node, "apply/k", &[("traceparent", &traceparent(1, 1))], &calling("/secret"));

    let (_, request) = collector.span(1, "POST /apply/{key}").await;
    collector.span(1, "call endpoint").await;
    let all = collector.all();
    let attempts = all.iter().map(|(_, span)| span).filter(|span| span.name == "call endpoint");
    let mut statuses = Vec::new();
    for (span, arrived) in attempts.zip(api.requests()) {
        let id = u64::from_be_bytes(span.span_id[..].try_into().unwrap());
        assert_eq!(arrived.header("traceparent"), Some(&*format!("00-{:032x}-{id:016x}-01", 1)));
        assert_eq!(span.parent_span_id, request.span_id);
        assert_eq!(attribute(&span.attributes, "raftkv.endpoint"), "api");
        statuses.push(attribute(&span.attributes, "http.response.status_code"));
    }
    assert_eq!(statuses, ["503", "201"]);
    assert!(!format!("{all:?}").contains("secret"), "{all:?}");
}
