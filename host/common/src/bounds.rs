//! The node's named resource limits. A bound's name appears in its errors, labels its metric, and
//! has a row in `docs/bounds.md`.

use std::sync::LazyLock;

use prometheus::{IntCounter, IntCounterVec, Opts};

/// The counter of how often each bound was reached.
pub const METRIC: &str = "raftkv_bound_reached_total";

/// A limit on the resources that requests, clients and plugins can use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Answers that wait to be sent.
    AnswerBytes,
    /// One request, or the answers to it.
    RequestBytes,
    /// The responses and writes of one log entry.
    EntryOutput,
    /// The cost of the commands of one log entry.
    EntryCost,
    /// Items in the lists of one gRPC message.
    MessageItems,
    /// Results that a session has not acknowledged, in one slot.
    SessionResults,
    /// A plugin's lines in the node's log.
    PluginLog,
    /// Connections of clients.
    MaxConnections,
    /// Requests at once.
    MaxRequests,
    /// Watches and waiting queries at once.
    MaxWatches,
    /// Long messages of watches that wait to be sent.
    WatchBytes,
    /// Checks or watches of gRPC's health service at once.
    HealthCalls,
    /// TLS handshakes under way.
    TlsHandshakes,
    /// Bytes of partly received requests.
    MaxIncomingBytes,
    /// Pipelines whose reading is paused.
    MaxPausedPipelines,
    /// Bytes of requests in progress.
    NodeRequestBytes,
    /// The process's real memory, beyond which large work is refused.
    NodeMemoryBytes,
    /// Modules that wait to be compiled.
    Uploads,
    /// The time that one query spends in scans.
    ScanTime,
    /// Reads on threads of their own.
    LongReads,
    /// Commands that are not answered yet.
    ProposalBytes,
    /// The time for one request.
    RequestTimeout,
    /// The time for which a client may neither send nor read.
    Silence,
    /// A key.
    KeyBytes,
    /// A value, or a command that carries one.
    ValueBytes,
    /// Operations of one batch.
    BatchOperations,
    /// Pairs of one page over HTTP.
    ScanPairs,
    /// An answer that is kept for a retry.
    KeptAnswer,
    /// A plugin's module.
    ModuleBytes,
    /// Processor time for heavy requests while light ones are served.
    HeavyCpu,
    /// Memory of the process that compiles a module.
    CompileMemoryBytes,
    /// Its processor time.
    CompileCpuSeconds,
    /// One caller's requests a second.
    CallerRequests,
    /// One caller's bytes a second.
    CallerBytes,
    /// One caller's connections.
    CallerConnections,
    /// One caller's requests and streams at once.
    CallerStreams,
    /// Callers that are tracked individually.
    TrackedCallers,
    /// Outcomes of admin requests that are kept for retries.
    AdminReceipts,
}

impl Bound {
    pub const ALL: [Bound; 38] = [
        Bound::AnswerBytes,
        Bound::RequestBytes,
        Bound::EntryOutput,
        Bound::EntryCost,
        Bound::MessageItems,
        Bound::SessionResults,
        Bound::PluginLog,
        Bound::MaxConnections,
        Bound::MaxRequests,
        Bound::MaxWatches,
        Bound::WatchBytes,
        Bound::TlsHandshakes,
        Bound::HealthCalls,
        Bound::MaxIncomingBytes,
        Bound::MaxPausedPipelines,
        Bound::NodeRequestBytes,
        Bound::NodeMemoryBytes,
        Bound::Uploads,
        Bound::ScanTime,
        Bound::LongReads,
        Bound::ProposalBytes,
        Bound::RequestTimeout,
        Bound::Silence,
        Bound::KeyBytes,
        Bound::ValueBytes,
        Bound::BatchOperations,
        Bound::ScanPairs,
        Bound::KeptAnswer,
        Bound::ModuleBytes,
        Bound::HeavyCpu,
        Bound::CompileMemoryBytes,
        Bound::CompileCpuSeconds,
        Bound::CallerRequests,
        Bound::CallerBytes,
        Bound::CallerConnections,
        Bound::CallerStreams,
        Bound::TrackedCallers,
        Bound::AdminReceipts,
    ];

    /// The name used in errors, metrics and docs.
    pub fn name(self) -> &'static str {
        match self {
            Bound::AnswerBytes => "answer-bytes",
            Bound::RequestBytes => "request-bytes",
            Bound::EntryOutput => "entry-output",
            Bound::EntryCost => "entry-cost",
            Bound::MessageItems => "message-items",
            Bound::SessionResults => "session-results",
            Bound::PluginLog => "plugin-log",
            Bound::MaxConnections => "max-connections",
            Bound::MaxRequests => "max-requests",
            Bound::MaxWatches => "max-watches",
            Bound::WatchBytes => "watch-bytes",
            Bound::TlsHandshakes => "tls-handshakes",
            Bound::HealthCalls => "health-calls",
            Bound::MaxIncomingBytes => "max-incoming-bytes",
            Bound::MaxPausedPipelines => "max-paused-pipelines",
            Bound::NodeRequestBytes => "node-request-bytes",
            Bound::NodeMemoryBytes => "node-memory-bytes",
            Bound::Uploads => "uploads",
            Bound::ScanTime => "scan-time-ms",
            Bound::LongReads => "long-reads",
            Bound::ProposalBytes => "proposal-bytes",
            Bound::RequestTimeout => "request-timeout-ms",
            Bound::Silence => "silence-ms",
            Bound::KeyBytes => "key-bytes",
            Bound::ValueBytes => "value-bytes",
            Bound::BatchOperations => "batch-operations",
            Bound::ScanPairs => "scan-pairs",
            Bound::AdminReceipts => "admin-receipts",
            Bound::KeptAnswer => "kept-answer",
            Bound::ModuleBytes => "module-bytes",
            Bound::HeavyCpu => "heavy-cpu-percent",
            Bound::CompileMemoryBytes => "compile-memory-bytes",
            Bound::CompileCpuSeconds => "compile-cpu-seconds",
            Bound::CallerRequests => "caller-requests",
            Bound::CallerBytes => "caller-bytes",
            Bound::CallerConnections => "caller-connections",
            Bound::CallerStreams => "caller-streams",
            Bound::TrackedCallers => "tracked-callers",
        }
    }

    /// Counts that it was reached.
    pub fn reached(self) {
        COUNTS.with_label_values(&[self.name()]).inc();
    }

    /// Counts that it was reached, and adds its name to the message of an error.
    pub fn refusal(self, message: &str) -> String {
        self.reached();
        format!("{message} ({})", self.name())
    }
}

/// The refusals for the bound `queue-delay`. The health checks read this count too.
pub static OVERLOAD_REFUSALS: LazyLock<IntCounter> =
    LazyLock::new(|| COUNTS.with_label_values(&["queue-delay"]));

static COUNTS: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let options = Opts::new(METRIC, "How often something was refused or cut, by the bound's name");
    let counts = IntCounterVec::new(options, &["bound"]).expect("the name is valid");
    // The bounds work without the metric.
    if let Err(error) = prometheus::register(Box::new(counts.clone())) {
        tracing::warn!("cannot show {METRIC}: {error}");
    }
    counts
});
