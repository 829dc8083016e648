//! The result and the output of one action of a test.

use raft_kv_proto::object::ObjectError;
use raft_kv_sandbox::{FailureKind, LogLine, PluginFailure, PluginResult};
use raft_kv_topology::fuel_advice::{self, ANY_ACTIVATION};
use serde::Serialize;
use serde_json::{Value, json};

use super::{Ending, Letter, mail::Hex};

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    answer: Option<String>,
    pub(super) failure: Option<Value>,
    /// The functions at a method's fault.
    pub(super) backtrace: Vec<String>,
    /// Why an activation did not take place.
    pub(super) refusal: Option<String>,
    pub(super) breaks: Vec<String>,
    /// Types, keys, and events as JSON.
    events: Vec<(String, String, String)>,
    pub(super) sent: Vec<Letter>,
    /// The result of a handler or a callback.
    pub(super) ending: Option<Ending>,
    /// Why runs are newly held.
    pub(super) held: Vec<String>,
    /// The tokens of the requests that their runs have stopped.
    pub(super) recalled: Vec<Hex>,
    /// The time of the next timer.
    pub(super) wake_ms: Option<u64>,
    logs: Vec<Value>,
    pub(super) warnings: Vec<String>,
    pub(super) time_ms: u64,
    /// The sequence number of the last log line that a rerun has written again.
    #[serde(skip)]
    pub(super) repeated_until: u64,
}

impl Report {
    pub(super) fn answer(&mut self, result: PluginResult) {
        match result {
            Ok(answer) => self.answer = Some(text(&answer)),
            Err(failure) => self.fail("", &failure),
        }
    }

    /// The first failure counts. `context` precedes its message.
    pub(super) fn fail(&mut self, context: &str, failure: &PluginFailure) {
        let is_named = |error: &ObjectError<'_>| !error.name.contains(' ');
        let (code, status, message) = match ObjectError::of(failure.code, &failure.message)
            .filter(is_named)
        {
            Some(error) => (error.name, error.status, error.message),
            None if failure.kind == FailureKind::Failed => ("plugin_error", 409, &*failure.message),
            None => ("plugin_error", 500, &*failure.message),
        };
        let fault = (failure.kind != FailureKind::Failed)
            .then(|| failure.kind.to_string().replace(' ', "_"));
        let mut message = format!("{context}{message}");
        fuel_advice::add(&mut message, None, || ANY_ACTIVATION.to_owned());
        self.failure.get_or_insert_with(
            || json!({ "code": code, "status": status, "message": message, "fault": fault }),
        );
    }

    pub(super) fn emit(&mut self, topic: &[u8], data: &[u8]) {
        let added = topic.strip_prefix(b"\xff").map(text);
        let (of, key) = match added.as_ref().and_then(|topic| topic.split_once('/')) {
            Some((of, key)) => (of.to_owned(), key.to_owned()),
            None => (String::new(), text(topic)),
        };
        self.events.push((of, key, text(data)));
    }

    /// Drops the events and messages of a call that was undone.
    pub(super) fn withdraw(&mut self) {
        self.events.clear();
        self.sent.clear();
    }

    pub(super) fn warn_of_fuel(&mut self, what: &str, limit: u64) {
        self.warnings.push(format!(
            "{what} used more than half of its fuel ({limit}), and may fail with more data: handle \
             fewer rows in one call, or activate the plugin with a higher --fuel"
        ));
    }

    pub(super) fn log(&mut self, lines: Vec<LogLine>) {
        for line in lines.into_iter().filter(|line| line.sequence > self.repeated_until) {
            let level = ["error", "warn", "info", "debug"][line.level.min(3) as usize];
            self.logs.push(json!({ "level": level, "text": line.text }));
        }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
