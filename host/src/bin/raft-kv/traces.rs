//! Exports spans to an OpenTelemetry collector, over OTLP/gRPC.
//!
//! One task takes them from their bounded queue. No request waits for it, and the node's stop waits only
//! briefly. A batch that fails is counted and not sent again.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use opentelemetry_proto::tonic::{
    collector::trace::v1::{ExportTraceServiceRequest, trace_service_client::TraceServiceClient},
    common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value},
    resource::v1::Resource,
    trace::v1::{self as otlp, ResourceSpans, ScopeSpans, status::StatusCode},
};
use raft_kv_common::trace::{self, SpanData, SpanKind, Value};
use raft_kv_proto::message;
use raft_kv_tls::{ClientTls, Connector};
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle,
    time::{sleep, timeout},
};
use tonic::transport::{Channel, Endpoint};

/// Spans in one export, at most: the default of OpenTelemetry's SDKs.
const BATCH_SPANS: usize = 512;
/// After a batch that was not full, spans gather for this long.
const GATHER_TIME: Duration = Duration::from_millis(100);
/// The time for one export, with connecting.
const EXPORT_TIME: Duration = Duration::from_secs(5);
/// The time for the last spans when the node stops.
const FLUSH_TIME: Duration = Duration::from_millis(500);
/// The W3C flag `sampled`.
const SAMPLED: u32 = 1;

/// The settings of a node that traces.
#[derive(Debug)]
pub struct TraceSettings {
    /// The collector's URL, for messages.
    pub url: String,
    /// The collector, with the scheme `http` also if there is TLS.
    pub endpoint: Endpoint,
    /// None for plain text.
    pub tls: Option<ClientTls>,
    /// The share of requests without a `traceparent` that are traced, from 0 to 1.
    pub sample_ratio: f64,
}

/// The running export.
pub struct Export {
    stop: oneshot::Sender<()>,
    task: JoinHandle<()>,
}

impl Export {
    /// Turns tracing on, if there are settings. Must precede the node's start.
    pub fn start(settings: Option<TraceSettings>, node_id: &str) -> Option<Export> {
        // The metric exists either way.
        trace::counters();
        let TraceSettings { url, endpoint, tls, sample_ratio } = settings?;
        let text = |text: &str| Value::Text(text.to_owned());
        let attributes = vec![
            attribute("service.name", text("raft-kv")),
            attribute("service.version", text(raft_kv_text::build::VERSION)),
            attribute("service.instance.id", text(node_id)),
        ];
        let collector = Collector {
            address: url,
            client: TraceServiceClient::new(
                Connector::new(tls, EXPORT_TIME).lazy_channel(endpoint),
            ),
            resource: Resource { attributes, ..Resource::default() },
            is_failing: false,
        };
        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(collector.feed(trace::start(sample_ratio), stopped));
        Some(Export { stop, task })
    }

    /// Exports the spans that wait, if the collector takes them within [`FLUSH_TIME`].
    pub async fn finish(self) {
        let Export { stop, mut task } = self;
        drop(stop);
        if timeout(FLUSH_TIME, &mut task).await.is_err() {
            task.abort();
        }
    }
}

struct Collector {
    address: String,
    client: TraceServiceClient<Channel>,
    resource: Resource,
    /// The last export failed. Only changes of this are logged.
    is_failing: bool,
}

impl Collector {
    async fn feed(
        mut self,
        mut queue: mpsc::Receiver<Box<SpanData>>,
        mut stopped: oneshot::Receiver<()>,
    ) {
        let mut batch = Vec::new();
        loop {
            let count = tokio::select! {
                biased;
                _ = &mut stopped => break,
                count = queue.recv_many(&mut batch, BATCH_SPANS) => count,
            };
            self.export(batch.drain(..).map(|span| to_otlp(*span)).collect()).await;
            if count < BATCH_SPANS {
                sleep(GATHER_TIME).await;
            }
        }
        queue.close();
        while queue.recv_many(&mut batch, BATCH_SPANS).await > 0 {
            self.export(batch.drain(..).map(|span| to_otlp(*span)).collect()).await;
        }
    }

    async fn export(&mut self, spans: Vec<otlp::Span>) {
        let count = spans.len() as u64;
        let scope = InstrumentationScope { name: "raft-kv".to_owned(), ..Default::default() };
        let resource_spans = vec![ResourceSpans {
            resource: Some(self.resource.clone()),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        }];
        let exporting = self.client.export(ExportTraceServiceRequest { resource_spans });
        let (failed, reason) = match timeout(EXPORT_TIME, exporting).await {
            Ok(Ok(response)) => {
                let partial = response.into_inner().partial_success.unwrap_or_default();
                let rejected = u64::try_from(partial.rejected_spans).unwrap_or(0);
                (rejected.min(count), partial.error_message)
            }
            Ok(Err(status)) => (count, status.message().to_owned()),
            Err(_) => (count, "it does not answer".to_owned()),
        };
        trace::counters().exported.inc_by(count - failed);
        trace::counters().failed.inc_by(failed);
        let address = &self.address;
        match (self.is_failing, failed > 0) {
            (false, true) => tracing::warn!(
                "cannot export spans to {address}: {reason}; they are lost until the collector \
                 takes them again (traces.endpoint)"
            ),
            (true, false) => tracing::info!("spans are exported to {address} again"),
            _ => {}
        }
        self.is_failing = failed > 0;
    }
}

fn to_otlp(span: SpanData) -> otlp::Span {
    let SpanData { name, kind, context, parent_id, start, duration, attributes, error, .. } = span;
    let error_type = error.map(|error| ("error.type", Value::Text(error.to_owned())));
    let attributes = attributes.into_iter().chain(error_type);
    let kind = match kind {
        SpanKind::Server => otlp::span::SpanKind::Server,
        SpanKind::Client => otlp::span::SpanKind::Client,
        SpanKind::Internal => otlp::span::SpanKind::Internal,
    };
    let failure =
        |error: &str| otlp::Status { message: error.to_owned(), code: StatusCode::Error as i32 };
    otlp::Span {
        trace_id: context.trace_id.to_be_bytes().to_vec(),
        span_id: context.span_id.to_be_bytes().to_vec(),
        parent_span_id: parent_id.map_or_else(Vec::new, |id| id.to_be_bytes().to_vec()),
        flags: SAMPLED,
        name: name.into_owned(),
        kind: kind as i32,
        start_time_unix_nano: unix_nanos(start),
        end_time_unix_nano: unix_nanos(start + duration),
        attributes: attributes.map(|(name, value)| attribute(name, value)).collect(),
        status: error.map(failure),
        ..otlp::Span::default()
    }
}

fn attribute(name: &str, value: Value) -> KeyValue {
    let value = match value {
        Value::Number(number) => any_value::Value::IntValue(number.try_into().unwrap_or(i64::MAX)),
        Value::Text(text) => any_value::Value::StringValue(text),
    };
    let value = Some(AnyValue { value: Some(value) });
    message!(KeyValue { key: name.to_owned(), value })
}

fn unix_nanos(time: SystemTime) -> u64 {
    time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
}
