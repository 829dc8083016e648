//! Spans of sampled requests, for OpenTelemetry. The node's program exports them.
//!
//! Invariants:
//! - until [`start`] no span exists, and asking for one costs a load and a branch;
//! - a span never waits: it is dropped and counted when the export queue is full;
//! - a span holds no key, value or error message. Its names and texts are the node's own.
//!
//! The current span belongs to the task that serves the request. Tasks that it spawns do not inherit it.

mod carried;
mod context;
mod state;

use std::{
    borrow::Cow,
    sync::{LazyLock, OnceLock},
    time::{Duration, Instant, SystemTime},
};

use prometheus::{IntCounter, register_int_counter_vec};
use tokio::sync::mpsc;

pub use carried::CallerTrace;
pub use context::{Parent, SpanContext, TRACEPARENT};
pub use state::TRACESTATE;

/// Finished spans that may wait for the exporter: about 4 MiB.
pub const QUEUE_SPANS: usize = 8192;

struct Tracer {
    queue: mpsc::Sender<Box<SpanData>>,
    sample_ratio: f64,
}

static TRACER: OnceLock<Tracer> = OnceLock::new();

tokio::task_local! {
    static CURRENT: SpanContext;
}

/// Span counters, by export result.
pub struct Counters {
    /// The collector accepted them.
    pub exported: IntCounter,
    /// The collector refused them, or did not answer.
    pub failed: IntCounter,
    /// The queue was full.
    pub dropped: IntCounter,
}

/// The counters. They appear in `/metrics` from the first call on.
pub fn counters() -> &'static Counters {
    static COUNTERS: LazyLock<Counters> = LazyLock::new(|| {
        let all = register_int_counter_vec!(
            "raftkv_trace_spans_total",
            "Spans of traces, by the result of their export",
            &["result"]
        )
        .expect("the name is valid and used once");
        let [exported, failed, dropped] =
            ["exported", "failed", "dropped"].map(|result| all.with_label_values(&[result]));
        Counters { exported, failed, dropped }
    });
    &COUNTERS
}

/// Turns tracing on for the life of the process, and gives the queue of finished spans. `sample_ratio`, from
/// 0 to 1, is the share of requests without a [`Parent`] that are traced. Only the first call counts.
pub fn start(sample_ratio: f64) -> mpsc::Receiver<Box<SpanData>> {
    let (queue, finished) = mpsc::channel(QUEUE_SPANS);
    TRACER.get_or_init(|| Tracer { queue, sample_ratio });
    finished
}

/// Whether the process traces.
#[inline]
pub fn is_on() -> bool {
    TRACER.get().is_some()
}

/// The span that this task runs [within](Span::around), if any.
#[inline]
pub fn current() -> Option<SpanContext> {
    TRACER.get()?;
    CURRENT.try_with(|context| *context).ok()
}

/// The role of a span between processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpanKind {
    /// It serves a request.
    Server,
    /// It waits for another node.
    Client,
    /// Neither.
    Internal,
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A count, an index or a code.
    Number(u64),
    /// A name.
    Text(String),
}

/// A finished span.
#[derive(Debug)]
pub struct SpanData {
    pub name: Cow<'static, str>,
    pub kind: SpanKind,
    /// Its trace and its own id.
    pub context: SpanContext,
    /// The id of its parent; none at the root of a trace.
    pub parent_id: Option<u64>,
    /// Its beginning, by the wall clock.
    pub start: SystemTime,
    /// Its length, by the monotonic clock.
    pub duration: Duration,
    pub attributes: Vec<(&'static str, Value)>,
    /// The kind of its failure, if it failed.
    pub error: Option<&'static str>,
    began: Instant,
}

/// A running span. One that is dropped without [`Span::end`] ends with the error `cancelled`.
#[derive(Debug)]
pub struct Span(Option<Box<SpanData>>);

impl Span {
    /// The span of a request, if it is sampled. A parent's decision wins over the ratio.
    #[inline]
    pub fn of_request(name: &'static str, parent: Parent) -> Option<Span> {
        let tracer = TRACER.get()?;
        let (trace_id, parent_id) = match parent {
            Parent::Sampled(parent) => (parent.trace_id, Some(parent.span_id)),
            Parent::None if rand::random::<f64>() < tracer.sample_ratio => {
                (rand::random_range(1..=u128::MAX), None)
            }
            Parent::None | Parent::NotSampled => return None,
        };
        Some(Span::begin(name, SpanKind::Server, trace_id, parent_id))
    }

    /// A span below `parent`.
    pub fn below(parent: SpanContext, name: &'static str, kind: SpanKind) -> Span {
        Span::begin(name, kind, parent.trace_id, Some(parent.span_id))
    }

    /// A span below the [`current`] one, if there is one.
    #[inline]
    pub fn below_current(name: &'static str, kind: SpanKind) -> Option<Span> {
        current().map(|parent| Span::below(parent, name, kind))
    }

    fn begin(name: &'static str, kind: SpanKind, trace_id: u128, parent_id: Option<u64>) -> Span {
        Span(Some(Box::new(SpanData {
            name: name.into(),
            kind,
            context: SpanContext { trace_id, span_id: rand::random_range(1..=u64::MAX) },
            parent_id,
            start: SystemTime::now(),
            duration: Duration::ZERO,
            attributes: Vec::new(),
            error: Some("cancelled"),
            began: Instant::now(),
        })))
    }

    fn data(&mut self) -> &mut SpanData {
        self.0.as_mut().expect("only `drop` takes the data")
    }

    /// Its trace and its own id.
    pub fn context(&self) -> SpanContext {
        self.0.as_ref().expect("only `drop` takes the data").context
    }

    /// Replaces its name.
    pub fn rename(&mut self, name: String) {
        self.data().name = name.into();
    }

    /// Adds a number.
    pub fn number(&mut self, name: &'static str, number: u64) {
        self.data().attributes.push((name, Value::Number(number)));
    }

    /// Adds a text. It must not come from a request.
    pub fn text(&mut self, name: &'static str, text: &str) {
        self.data().attributes.push((name, Value::Text(text.to_owned())));
    }

    /// Makes it the [`current`] span while `work` runs.
    pub fn around<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.context(), work)
    }

    /// Ends it, with the kind of its failure if it failed.
    pub fn end(mut self, error: Option<&'static str>) {
        self.data().error = error;
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        let (Some(mut data), Some(tracer)) = (self.0.take(), TRACER.get()) else { return };
        data.duration = data.began.elapsed();
        if tracer.queue.try_send(data).is_err() {
            counters().dropped.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One test, since the tracer belongs to the process.
    #[tokio::test]
    async fn spans_exist_only_once_tracing_is_on_and_a_full_queue_drops_them() {
        let parent = SpanContext { trace_id: 1, span_id: 2 };
        assert!(Span::of_request("put", Parent::Sampled(parent)).is_none());

        let mut finished = start(0.25);
        assert!(Span::of_request("put", Parent::NotSampled).is_none());
        let request = Span::of_request("put", Parent::Sampled(parent)).unwrap();
        let child = request.around(async { Span::below_current("propose", SpanKind::Internal) });
        drop(child.await);
        assert_eq!(current(), None);
        request.end(None);
        let (child, request) = (finished.try_recv().unwrap(), finished.try_recv().unwrap());
        assert_eq!((child.context.trace_id, child.error), (1, Some("cancelled")));
        assert_eq!(child.parent_id, Some(request.context.span_id));
        assert_eq!((request.parent_id, request.error), (Some(2), None));

        let sampled = (0..40_000).filter_map(|_| Span::of_request("put", Parent::None)).count();
        assert!((9_000..11_000).contains(&sampled), "{sampled}");
        assert_eq!(finished.len(), QUEUE_SPANS);
        assert_eq!(counters().dropped.get(), (sampled - QUEUE_SPANS) as u64);
    }
}
