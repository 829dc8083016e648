//! Nodes export the spans of requests to an OTLP collector, and never wait for it.

mod outside;

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    path::Path,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{
        ExportTraceServiceRequest, ExportTraceServiceResponse,
        trace_service_server::{TraceService, TraceServiceServer},
    },
    common::v1::{KeyValue, any_value::Value},
    trace::v1::Span,
};
use raft_kv_proto::{
    message,
    v1::{PipelineRequest, PutRequest, pipeline_request},
};
use raft_kv_tests::{ClusterOptions, Metrics, Node, NodeOptions, ReservedPort, eventually, grpc};
use raft_kv_tls::{Authority, Certificates, Files, Validity, accept};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
};
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

const EXPORTED_WITHIN: Duration = Duration::from_secs(30);
/// The client's span in every `traceparent`.
const CLIENT_SPAN: u64 = 0x00f0_67aa_0ba9_02b7;
const SPANS: &str = "raftkv_trace_spans_total";

/// Keeps each span with the id of its node.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Vec<(String, Span)>>>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        for of_node in request.into_inner().resource_spans {
            let node = attribute(&of_node.resource.unwrap().attributes, "service.instance.id");
            let spans = of_node.scope_spans.into_iter().flat_map(|scope| scope.spans);
            self.0.lock().unwrap().extend(spans.map(|span| (node.clone(), span)));
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

impl Collector {
    async fn start() -> (Collector, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        (Collector::serve(listener), address)
    }

    fn serve(listener: TcpListener) -> Collector {
        let collector = Collector::default();
        let server = Server::builder().add_service(TraceServiceServer::new(collector.clone()));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        collector
    }

    fn all(&self) -> Vec<(String, Span)> {
        self.0.lock().unwrap().clone()
    }

    /// Waits for a span of a trace that has not failed; gives its node too.
    async fn span(&self, trace: u128, name: &str) -> (String, Span) {
        let is_it = |(_, span): &(String, Span)| {
            span.trace_id == trace.to_be_bytes() && span.name == name && span.status.is_none()
        };
        let what = format!("the span {name} of trace {trace}");
        eventually(what, EXPORTED_WITHIN, async || self.all().into_iter().find(is_it)).await
    }
}

fn attribute(attributes: &[KeyValue], key: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == key);
    match found.and_then(|attribute| attribute.value.clone()?.value) {
        Some(Value::StringValue(text)) => text,
        Some(Value::IntValue(number)) => number.to_string(),
        other => panic!("{key} is {other:?}"),
    }
}

fn tracing_to(collector: SocketAddr, ratio: &str) -> NodeOptions {
    let settings = format!("[traces]\nendpoint = \"http://{collector}\"\nsample-ratio = {ratio}\n");
    NodeOptions::new().shards(1).config(&settings)
}

fn traceparent(trace: u128, flags: u8) -> String {
    format!("00-{trace:032x}-{CLIENT_SPAN:016x}-{flags:02x}")
}

fn in_trace<T>(trace: u128, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("traceparent", traceparent(trace, 1).parse().unwrap());
    request
}

fn put_over_http(node: &Node, headers: &[(&str, &str)]) {
    let answer = node.http().request_with_headers("PUT", "/kv/secret", headers, b"secret").unwrap();
    assert!(answer.status < 300, "{}", answer.text());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_is_traced_from_each_api_through_forwarding_to_its_apply() {
    let (collector, address) = Collector::start().await;
    let cluster = ClusterOptions::new().node(tracing_to(address, "0")).start();
    cluster.stop_balancer();
    let leader = cluster.leader_of("shard_0").await;
    let follower = (leader + 1) % 3;
    let gateway = cluster.node(follower);
    let put = message!(PutRequest { key: "secret".into(), value: "secret".into() });
    put_over_http(gateway, &[("traceparent", &traceparent(1, 1))]);
    grpc::kv(gateway.channel().await).put(in_trace(2, put.clone())).await.unwrap();
    let request = Some(pipeline_request::Request::Put(put));
    let requests =
        tokio_stream::iter([message!(PipelineRequest { tag: 1, timeout_ms: 0, request })]);
    let mut machine = grpc::state_machine(gateway.channel().await);
    let mut answers = machine.pipeline(in_trace(3, requests)).await.unwrap().into_inner();
    answers.message().await.unwrap().unwrap();

    let names = ["PUT /kv/{key}", "raftkv.v1.Kv/Put", "raftkv.v1.StateMachine/Pipeline"];
    let mut indexes = BTreeSet::new();
    for (trace, name) in (1..).zip(names) {
        let (asked, request) = collector.span(trace, name).await;
        let (_, forward) = collector.span(trace, "forward").await;
        let (led, propose) = collector.span(trace, "propose").await;
        let (_, apply) = collector.span(trace, "apply").await;
        assert_eq!(cluster.place_of(&asked), Some(follower));
        assert_eq!(cluster.place_of(&led), Some(leader));
        assert_eq!(attribute(&forward.attributes, "raftkv.to"), led);
        assert_eq!(request.parent_span_id, CLIENT_SPAN.to_be_bytes());
        assert_eq!(forward.parent_span_id, request.span_id);
        assert_eq!([&propose.parent_span_id, &apply.parent_span_id], [&forward.span_id; 2]);
        let starts = [&request, &forward, &propose, &apply].map(|span| span.start_time_unix_nano);
        assert!(starts.is_sorted() && apply.start_time_unix_nano < request.end_time_unix_nano);
        indexes.insert(attribute(&apply.attributes, "raftkv.log_index"));
    }
    assert_eq!(indexes.len(), 3);

    let header = traceparent(4, 1);
    let headers = [("traceparent", header.as_str())];
    gateway.http().request_with_headers("GET", "/kv/secret", &headers, b"").unwrap();
    let (_, get) = collector.span(4, "GET /kv/{key}").await;
    assert_eq!(attribute(&get.attributes, "http.response.status_code"), "200");
    assert_eq!(collector.span(4, "read index").await.1.parent_span_id, get.span_id);
    let all = collector.all();
    assert!(!format!("{all:?}").contains("secret"), "{all:?}");
    let traces: BTreeSet<_> = all.iter().map(|(_, span)| &span.trace_id).collect();
    assert_eq!(traces.len(), 4, "requests without a traceparent are not sampled at ratio 0");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ratio_samples_only_requests_without_a_parent_and_a_stop_exports_the_rest() {
    let (collector, address) = Collector::start().await;
    let mut node = tracing_to(address, "1.0").start();
    put_over_http(&node, &[("traceparent", &traceparent(1, 0))]);
    put_over_http(&node, &[]);
    put_over_http(&node, &[("traceparent", "nonsense")]);
    node.stop();
    let all = collector.all();
    let named = |name: &str| -> Vec<&Span> {
        all.iter().map(|(_, span)| span).filter(|span| span.name == name).collect()
    };
    let (requests, applies) = (named("PUT /kv/{key}"), named("apply"));
    assert_eq!((requests.len(), applies.len()), (2, 2), "{all:?}");
    for (request, apply) in requests.into_iter().zip(applies) {
        assert!(request.parent_span_id.is_empty());
        assert_eq!((&apply.trace_id, &apply.parent_span_id), (&request.trace_id, &request.span_id));
    }
    assert!(named("GET /readyz").is_empty(), "probes are not traced");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collector_that_never_answers_delays_neither_requests_nor_the_stop() {
    // The kernel accepts connections, and nothing reads from them.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut node = tracing_to(silent.local_addr().unwrap(), "1").start();
    let mut connection = node.http();
    eventually("the queue to overflow", 2 * EXPORTED_WITHIN, async || {
        for _ in 0..1000 {
            assert_eq!(connection.get("/kv/none").unwrap().status, 404);
        }
        (Metrics::of(&node).sum(SPANS, &["result=\"dropped\""]) > 0.0).then_some(())
    })
    .await;
    drop(connection);
    put_over_http(&node, &[]);
    let began = Instant::now();
    node.stop();
    // The spans that wait would take 16 exports of 5 s.
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collector_that_is_down_is_reported_and_used_once_it_is_up() {
    let port = ReservedPort::take();
    let node = tracing_to(port.address(), "0").start();
    put_over_http(&node, &[("traceparent", &traceparent(1, 1))]);
    eventually("a failed export", EXPORTED_WITHIN, async || {
        let is_counted = Metrics::of(&node).sum(SPANS, &["result=\"failed\""]) >= 3.0;
        (is_counted && node.stderr().contains("cannot export spans to")).then_some(())
    })
    .await;
    let collector = Collector::serve(TcpListener::bind(port.address()).await.unwrap());
    put_over_http(&node, &[("traceparent", &traceparent(2, 1))]);
    collector.span(2, "apply").await;
}

/// Puts TLS in front of a collector. Writes its CA into `folder` as `ca.crt`, and another as `other.crt`.
async fn behind_tls(collector: SocketAddr, folder: &Path) -> SocketAddr {
    let validity = Validity::lasting(Duration::from_secs(86_400));
    let (authority, ca) = Authority::create(validity).unwrap();
    let own = authority.node("collector", &[], validity).unwrap();
    let write = |name: &str, text: &str| {
        fs::write(folder.join(name), text).unwrap();
        folder.join(name)
    };
    write("ca.crt", &ca.certificate);
    write("other.crt", &Authority::create(validity).unwrap().1.certificate);
    let (certificate, key) = (write("own.crt", &own.certificate), write("own.key", &own.key));
    let certificates = Certificates::for_clients(Files { certificate, key, ca: None }).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut accepted) = accept(stream, Some(&certificates), None).await {
                let mut plain = TcpStream::connect(collector).await.unwrap();
                tokio::spawn(
                    async move { copy_bidirectional(&mut accepted.stream, &mut plain).await },
                );
            }
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spans_go_over_tls_only_to_a_collector_of_the_trusted_ca() {
    let folder = tempfile::tempdir().unwrap();
    let (collector, plain) = Collector::start().await;
    let address = behind_tls(plain, folder.path()).await;
    let trusting = |ca: &str| {
        NodeOptions::new()
            .shards(1)
            .env("RAFT_KV_TRACES_ENDPOINT", format!("https://{address}"))
            .env("RAFT_KV_TRACES_CA", folder.path().join(ca).to_str().unwrap())
            .start()
    };
    let refusing = trusting("other.crt");
    put_over_http(&refusing, &[("traceparent", &traceparent(1, 1))]);
    eventually("the refused certificate in the log", EXPORTED_WITHIN, async || {
        refusing.stderr().contains("is not signed by a trusted CA").then_some(())
    })
    .await;
    assert!(collector.all().is_empty());

    let node = trusting("ca.crt");
    put_over_http(&node, &[("traceparent", &traceparent(2, 1))]);
    collector.span(2, "apply").await;
}
