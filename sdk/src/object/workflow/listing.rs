//! Runs as methods and operators see them: `cx.run`, and the queries `$run` and `$runs`.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use super::entry::{Ending, Entry, Kind};
use super::journal::{Journal, Problem, Status, Summary};
use super::questions::find;
use super::store::{RunId, SUMMARIES, parse, summary_key};
use crate::mail::Outcome;
use crate::object::inspect::{PAGE_BYTES, respond};
use crate::object::rows::Address;
use crate::object::{MessageCx, call, json, web};
use crate::storage::{Key, KeyBytes};
use crate::timers::Scope;
use crate::{Failure, MAX_KEY_LEN, QueryContext, Response, codes, http};

/// `$run` shows this much of each step's outcome.
const SHOWN_BYTES: usize = 2048;
/// A response's headers and that part of its body lie within this. A copy of all would take too much fuel.
const DECODED_BYTES: usize = 64 << 10;
/// `$run` shows this many steps.
const SHOWN_STEPS: usize = 200;
const HELD: &str = "held";
/// The errors of a run whose text no visitor gets: that of the status 500, and JavaScript's own exceptions.
const FAULTS: [&str; 10] = [
    HELD,
    "internal",
    "error",
    "aggregate_error",
    "internal_error",
    "range_error",
    "reference_error",
    "syntax_error",
    "type_error",
    "urierror",
];

/// The state of a run, from [`MessageCx::run`].
#[derive(Clone, Debug, Serialize)]
pub struct Run {
    status: Status,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Problem>,
}

impl Run {
    fn of(journal: &Journal) -> Self {
        let Summary { status, error, .. } = with_error(journal.summary.clone());
        let result = journal.result.clone().or_else(|| (status == Status::Done).then(Box::default));
        Self { status, result, error }
    }

    /// Whether it is running, or how it has ended.
    #[must_use]
    pub fn status(&self) -> Status {
        self.status
    }

    /// Its result, once it is done. A cancelled run has one if its function returned.
    ///
    /// # Errors
    /// If the result is not of this type.
    pub fn result<T: serde::de::DeserializeOwned>(&self) -> crate::object::Result<Option<T>> {
        Ok(self.result.as_ref().map(|result| parse(result.get().as_bytes())).transpose()?)
    }

    /// The name and the message of the error that ended it. A held run has the error `held`.
    #[must_use]
    pub fn error(&self) -> Option<(&str, &str)> {
        self.error.as_ref().map(|Problem { name, message }| (&**name, &**message))
    }
}

impl MessageCx {
    /// The object's run or question of this name, if it is running or ended in the last 7 days.
    #[must_use]
    pub fn run(&self, name: &str) -> Option<Run> {
        call::with(|call| call.check(state(name)))?
    }
}

/// A run of the running call's object.
pub fn state(name: &str) -> Result<Option<Run>, Failure> {
    let journal = call::with(|call| find(call.reader, RunId { object: call.object, name }))?;
    let mut run = journal.as_ref().map(Run::of);
    if let Some(Run { error: Some(error), .. }) = &mut run
        && web::has_visitor()
        && FAULTS.contains(&&*error.name)
    {
        if error.name == HELD { "the run is held" } else { "the run failed" }
            .clone_into(&mut error.message);
    }
    Ok(run)
}

/// The summary in a stored journal.
pub(crate) fn summary(journal: &[u8]) -> Result<impl Serialize, Failure> {
    Ok(with_error(Journal::read(journal)?.summary))
}

fn with_error(mut summary: Summary) -> Summary {
    let held = summary.held.take().or(summary.held_child.take());
    let held = held.map(|message| Problem { name: HELD.to_owned(), message });
    Summary { error: summary.error.or(held), ..summary }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Request {
    key: String,
    name: String,
    prefix: String,
    after: Option<(String, String)>,
    limit: usize,
    status: Option<Selected>,
    from: Option<usize>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Selected {
    Held,
    #[serde(untagged)]
    Status(Status),
}

impl Request {
    fn parse(text: &[u8]) -> Result<Self, Failure> {
        serde_json::from_slice(text).map_err(|error| json::invalid(error.to_string()))
    }
}

#[derive(Serialize)]
struct Listed {
    key: String,
    name: String,
    #[serde(flatten)]
    summary: Summary,
}

/// Gives a run that is held, or whose timer is failing, the error `held`.
fn with_hold(
    context: &QueryContext<'_>,
    run: RunId<'_>,
    mut summary: Summary,
) -> Result<Summary, Failure> {
    if summary.status == Status::Running && summary.held.is_none() {
        let history = run.object.scope.history(context, &(run.object.key.into(), run.timer()))?;
        summary.held = history.map(|(_, _, message)| message);
    }
    Ok(with_error(summary))
}

/// The slot's first runs. `next` is the last one that was examined, if there may be more.
pub(crate) fn list(
    scope: &'static Scope,
    context: &QueryContext<'_>,
    request: &[u8],
) -> Result<Response, Failure> {
    #[derive(Default, Serialize)]
    struct Page {
        runs: Vec<Listed>,
        next: Option<(String, String)>,
    }
    let Request { prefix, after, limit, status, .. } = Request::parse(request)?;
    let (mut start, (key, name)) = (Vec::new(), after.unwrap_or_default());
    (SUMMARIES, scope.name, prefix).encode_key(&mut start);
    // Without the two bytes that end a string, it begins all longer keys.
    start.truncate(MAX_KEY_LEN.min(start.len() - 2));
    let mut after = summary_key(Address { scope, key: &key }, &name);
    after.truncate(MAX_KEY_LEN);
    let mut rows = context.scan().prefix(&start).after(&after).expect_rows(limit).rows();
    let (mut page, mut bytes) = (Page::default(), 0);
    while page.next.is_none()
        && let Some(row) = rows.next_row()
    {
        let (_, _, key, name) = <(u8, String, String, String)>::decode_key(&mut &*row.key)
            .ok_or_else(|| Failure::new(codes::UNREADABLE, "a run's key cannot be read"))?;
        let summary: Summary = parse(row.value)?;
        let run = RunId { object: Address { scope, key: &key }, name: &name };
        let (wanted, needs_error) = match status {
            Some(Selected::Held) => (Status::Running, true),
            Some(Selected::Status(status)) => (status, false),
            None => (summary.status, false),
        };
        if summary.status == wanted {
            let summary = with_hold(context, run, summary)?;
            if (!needs_error || summary.error.is_some()) && context.contains(&run.row()?) {
                page.runs.push(Listed { key: key.clone(), name: name.clone(), summary });
            }
        }
        bytes += row.key.len() + row.value.len();
        page.next = (page.runs.len() >= limit || bytes >= PAGE_BYTES).then_some((key, name));
    }
    respond(&page)
}

/// One run with a page of its steps: by default the last.
pub(crate) fn show(
    scope: &'static Scope,
    context: &QueryContext<'_>,
    request: &[u8],
) -> Result<Response, Failure> {
    #[derive(Serialize)]
    struct Shown {
        #[serde(flatten)]
        run: Listed,
        arguments: Box<RawValue>,
        #[serde(skip_serializing_if = "Option::is_none")]
        result: Option<Box<RawValue>>,
        steps: Vec<Value>,
        #[serde(skip_serializing_if = "Option::is_none")]
        step_count: Option<usize>,
        #[serde(skip_serializing_if = "Option::is_none")]
        first_step: Option<usize>,
    }
    let Request { key, name, from, .. } = Request::parse(request)?;
    let run = RunId { object: Address { scope, key: &key }, name: &name };
    let journal = find(context, run)?.ok_or_else(|| run.unknown())?;
    let (summary, count) =
        (with_hold(context, run, journal.summary.clone())?, journal.step_count());
    let first = from.unwrap_or(count.saturating_sub(SHOWN_STEPS)).min(count);
    let entries = (first..count.min(first + SHOWN_STEPS))
        .map(|number| journal.whole_entry(run.reader(context), number));
    let steps = entries.map(|entry| Ok(step(entry?, summary.ended_ms)));
    let is_paged = first > 0 || count > SHOWN_STEPS;
    respond(&Shown {
        result: Run::of(&journal).result,
        steps: steps.collect::<Result<_, Failure>>()?,
        step_count: is_paged.then_some(count),
        first_step: is_paged.then_some(first),
        run: Listed { key, name, summary },
        arguments: journal.arguments,
    })
}

fn step(mut entry: Entry, run_ended_ms: Option<u64>) -> Value {
    if entry.is_pending() && entry.is_wait() {
        entry.end = run_ended_ms.map(|ended_ms| (ended_ms, Ending::Cancelled));
    }
    let is_pending = entry.is_pending();
    let Entry { kind, target, method, started_ms, due_ms, end, is_child, tried, .. } = entry;
    let ((ended_ms, ending), (attempts, last_error)) = (end.unzip(), tried.unzip());
    let decode = |data: &[u8]| http::Response::decode(&data[..data.len().min(DECODED_BYTES)]);
    let data = |data: &[u8]| match (kind == Kind::Http).then(|| decode(data)) {
        Some(Ok(response)) => json!({ "status": response.status, "body": excerpt(&response.body) }),
        _ => excerpt(data),
    };
    let (status, outcome) = match ending.map(Ending::into_outcome) {
        None => (if is_pending { "waiting" } else { "done" }, None),
        Some(None) => ("cancelled", None),
        Some(Some(Outcome::Done(answer))) => ("done", answer.as_deref().map(data)),
        Some(Some(Outcome::Refused(refused))) => ("refused", Some(data(&refused.data))),
        Some(Some(Outcome::Unknown(reason))) => ("unknown", Some(reason.into())),
    };
    let mut step = json!({
        "kind": kind,
        "target": target,
        "method": method,
        "status": status,
        "started_ms": started_ms,
        "ended_ms": ended_ms,
        "due_ms": due_ms,
        "outcome": outcome,
        "child": is_child.then_some(true),
        "attempts": attempts,
        "last_error": last_error,
    });
    if let Value::Object(members) = &mut step {
        members.retain(|_, value| !value.is_null());
    }
    step
}

/// Short JSON as it is, and anything else as text.
fn excerpt(data: &[u8]) -> Value {
    if data.len() > SHOWN_BYTES {
        return format!("{}…", String::from_utf8_lossy(&data[..SHOWN_BYTES])).into();
    }
    serde_json::from_slice(data).unwrap_or_else(|_| String::from_utf8_lossy(data).into())
}
