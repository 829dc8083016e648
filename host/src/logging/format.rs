//! The format of log lines: text for people, or one JSON object a line for log collectors.

use std::{
    fmt,
    io::{self, IsTerminal},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use clap::ValueEnum;
use raft_kv_text::{escape_json, escape_lines};
use serde::Serialize;
use serde_json::{Map, Value};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{
    EnvFilter,
    field::RecordFields,
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{DefaultFields, Writer},
        time::{FormatTime, SystemTime},
    },
    layer::SubscriberExt,
    registry::LookupSpan,
    reload,
    util::SubscriberInitExt,
};

use super::{LogFilter, LogWriter, levels};

/// Whether lines that bypass `tracing` have to be JSON.
static IS_JSON: AtomicBool = AtomicBool::new(false);

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Sends the events that pass `filter` to stderr from now on.
///
/// # Panics
/// If it is called a second time.
pub fn subscribe(filter: &LogFilter, format: LogFormat) {
    let filter = filter.as_str();
    IS_JSON.store(format == LogFormat::Json, Relaxed);
    let (layer, handle) = reload::Layer::new(EnvFilter::builder().parse_lossy(filter));
    let filtered = tracing_subscriber::registry().with(layer);
    let lines = tracing_subscriber::fmt::layer().with_writer(|| LogWriter);
    match format {
        LogFormat::Text => {
            let lines = lines.fmt_fields(EscapedFields).with_ansi(io::stderr().is_terminal());
            filtered.with(lines).init();
        }
        LogFormat::Json => filtered.with(lines.event_format(JsonEvents)).init(),
    }
    levels::install(filter, move |filter| {
        handle.reload(filter).expect("the subscriber lives as long as the process");
    });
}

/// A whole line, in the chosen format, for a message that no filter may suppress.
pub(super) fn unfiltered_line(level: Level, message: &str) -> String {
    if !IS_JSON.load(Relaxed) {
        return format!("{}\n", as_one_entry(message));
    }
    let mut line = JsonLine::new(level, "raft_kv");
    message.clone_into(&mut line.message);
    line.encode()
}

/// Writes an event's message and fields as text. Those of clients and plugins may have any characters.
#[derive(Debug)]
pub struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&as_one_entry(&text))
    }
}

/// Escapes a text, and indents its further lines so that they cannot pass for entries of their own.
fn as_one_entry(text: &str) -> String {
    escape_lines(text).replace('\n', "\n    ")
}

struct JsonEvents;

impl<S, N> FormatEvent<S, N> for JsonEvents
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = JsonLine::new(*event.metadata().level(), event.metadata().target());
        event.record(&mut line);
        writer.write_str(&line.encode())
    }
}

#[derive(Serialize)]
struct JsonLine {
    timestamp: String,
    level: &'static str,
    target: String,
    message: String,
    #[serde(skip_serializing_if = "Map::is_empty")]
    fields: Map<String, Value>,
}

impl JsonLine {
    fn new(level: Level, target: &str) -> Self {
        let mut timestamp = String::new();
        // Writing to a string cannot fail.
        let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
        let (level, target) = (level.as_str(), target.to_owned());
        JsonLine { timestamp, level, target, message: String::new(), fields: Map::new() }
    }

    fn add(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(message)) => self.message = message,
            // Libraries that use the crate `log` have their origin in fields.
            ("log.target", Value::String(target)) => self.target = target,
            (name, _) if name.starts_with("log.") => {}
            (name, value) => {
                self.fields.insert(name.to_owned(), value);
            }
        }
    }

    fn encode(&self) -> String {
        let json = serde_json::to_string(self).expect("all keys are strings");
        format!("{}\n", escape_json(&json))
    }
}

impl Visit for JsonLine {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }
}
