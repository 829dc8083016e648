//! The task that repeats one query for all its subscribers on this node.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::OptionFuture;
use parking_lot::Mutex;
use raft_kv_pacing::Backoff;
use raft_lite::Permit;
use serde::de::IgnoredAny;
use tokio::{
    sync::watch,
    task::AbortHandle,
    time::{Instant, sleep},
};
use xxhash_rust::xxh3::xxh3_128;

use super::{
    LiveFront, MAX_LIVE_RESULT_BYTES,
    allowance::Allowance,
    pace::{Pace, SHORTEST_INTERVAL},
    reserve,
};
use crate::{
    CallOptions, Caller, Consistency, KeyspaceId, MethodCall, ServiceError, Visitor, WriteOptions,
};

/// A query runs this often without a change, since its result may depend on the time.
const REFRESH: Duration = Duration::from_secs(30);
/// A failure that may pass is retried for this long before subscribers learn of it.
const PATIENCE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// Room for a result of this length is reserved with its query, so long results cannot displace it.
const SHORT_RESULT_BYTES: usize = 2048;
/// The memory of an evaluation besides its subject and result, roughly.
const OVERHEAD_BYTES: usize = 2048;

/// A query and its caller.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Subject {
    pub(super) keyspace: KeyspaceId,
    pub(super) caller: Option<Caller>,
    pub(super) visitor: Option<Visitor>,
    pub(super) key: String,
    pub(super) method: String,
    pub(super) arguments: String,
}

impl Subject {
    /// The memory of its evaluation, without a long result.
    pub(super) fn bytes(&self) -> usize {
        self.key.len()
            + self.method.len()
            + self.arguments.len()
            + SHORT_RESULT_BYTES
            + OVERHEAD_BYTES
    }

    fn options(&self) -> CallOptions {
        CallOptions { keyspace: self.keyspace, caller: self.caller, ..CallOptions::default() }
    }
}

/// The result or the error of a live query.
#[non_exhaustive]
pub struct LiveOutcome {
    /// A hash, which is the same on every node.
    pub tag: String,
    /// JSON without line breaks.
    pub result: Result<String, ServiceError>,
    _room: Vec<Permit>,
}

impl LiveOutcome {
    fn failed(error: ServiceError) -> Self {
        let tag = format!("!{}", tag_of(error.to_string().as_bytes()));
        LiveOutcome { tag, result: Err(error), _room: Vec::new() }
    }
}

pub(super) type Evaluations = Mutex<HashMap<Arc<Subject>, Weak<Evaluation>>>;
type Latest = Option<Arc<LiveOutcome>>;

/// The subscribers of an evaluation.
#[derive(Default)]
struct Joined {
    /// Includes those that have left.
    count: u64,
    /// The end users among the present ones, by their numbers.
    users: BTreeMap<u64, Arc<Allowance>>,
}

impl Joined {
    fn add(&mut self, allowance: Option<&Arc<Allowance>>) {
        self.count += 1;
        self.users.extend(allowance.map(|own| (self.count, Arc::clone(own))));
    }

    /// The end user, if there is exactly one.
    fn sole(&self) -> Option<Arc<Allowance>> {
        let first = self.users.values().next()?;
        self.users.values().all(|other| Arc::ptr_eq(first, other)).then(|| Arc::clone(first))
    }

    /// Charges a result to the first end user that has room for it.
    fn reserve(&self, bytes: usize) -> Result<Option<Permit>, ServiceError> {
        let mut tries = self.users.values().map(|user| user.reserve(bytes));
        tries
            .next()
            .map(|first| first.or_else(|error| tries.find_map(Result::ok).ok_or(error)))
            .transpose()
    }
}

/// One subscriber of an evaluation.
pub(super) struct Subscriber {
    pub(super) evaluation: Arc<Evaluation>,
    pub(super) number: u64,
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        self.evaluation.joined.send_if_modified(|joined| {
            joined.users.remove(&self.number);
            false
        });
    }
}

/// The subscribers' handle of a task, which ends with the last of them.
pub(super) struct Evaluation {
    pub(super) front: Arc<LiveFront>,
    pub(super) subject: Arc<Subject>,
    joined: watch::Sender<Joined>,
    /// Their count when the latest outcome began to be read.
    pub(super) served: watch::Receiver<u64>,
    pub(super) latest: watch::Receiver<Latest>,
    task: AbortHandle,
    _room: Permit,
}

impl Evaluation {
    /// Subscribes to a subject's evaluation, which is begun if there is none.
    pub(super) fn join(
        front: &Arc<LiveFront>,
        subject: Subject,
        allowance: Option<&Arc<Allowance>>,
    ) -> Result<Subscriber, ServiceError> {
        let mut all = front.evaluations.lock();
        let Some(running) = all.get(&subject).and_then(Weak::upgrade) else {
            let begun = Arc::new(Self::begin(front, Arc::new(subject), allowance)?);
            all.insert(Arc::clone(&begun.subject), Arc::downgrade(&begun));
            return Ok(Subscriber { evaluation: begun, number: 1 });
        };
        running.joined.send_modify(|joined| joined.add(allowance));
        let number = running.joined.borrow().count;
        Ok(Subscriber { evaluation: running, number })
    }

    fn begin(
        front: &Arc<LiveFront>,
        subject: Arc<Subject>,
        allowance: Option<&Arc<Allowance>>,
    ) -> Result<Self, ServiceError> {
        let _room = reserve(&front.query_room, subject.options(), subject.bytes())?;
        let joined = watch::Sender::new(Joined::default());
        joined.send_modify(|joined| joined.add(allowance));
        let task = Task {
            front: Arc::clone(front),
            subject: Arc::clone(&subject),
            pace: front.paces.of(subject.keyspace),
            joined: joined.subscribe(),
            served: watch::Sender::new(0),
            latest: watch::Sender::new(None),
        };
        let (served, latest) = (task.served.subscribe(), task.latest.subscribe());
        let task = tokio::spawn(task.run()).abort_handle();
        Ok(Evaluation { front: Arc::clone(front), subject, joined, served, latest, task, _room })
    }
}

impl Drop for Evaluation {
    fn drop(&mut self) {
        self.task.abort();
        let mut all = self.front.evaluations.lock();
        // A new evaluation may have taken the entry.
        if all.get(&self.subject).is_some_and(|entry| entry.strong_count() == 0) {
            all.remove(&self.subject);
        }
    }
}

struct Task {
    front: Arc<LiveFront>,
    subject: Arc<Subject>,
    pace: Pace,
    joined: watch::Receiver<Joined>,
    served: watch::Sender<u64>,
    latest: watch::Sender<Latest>,
}

impl Task {
    async fn run(mut self) {
        // The slot's last change before the latest outcome was read.
        let mut changed = None;
        let (mut pauses, mut failing_since) =
            (Backoff::new(SHORTEST_INTERVAL, LONGEST_PAUSE), None);
        loop {
            let start = Instant::now();
            let found = self.next_change(changed).await;
            let joined = self.joined.borrow_and_update().count;
            changed = found.as_ref().ok().copied();
            let (start, outcome) = match found {
                Ok(_) => (Instant::now(), self.evaluate().await),
                Err(error) => (start, Err(error)),
            };
            match outcome {
                Err(error) if changed.is_none() || may_pass(&error) => {
                    changed = None;
                    if !may_pass(&error) || failing_since.get_or_insert(start).elapsed() >= PATIENCE
                    {
                        failing_since = None;
                        self.publish(Arc::new(LiveOutcome::failed(error)), joined);
                    }
                    pauses.wait().await;
                }
                outcome => {
                    failing_since = None;
                    pauses.reset();
                    let failed = |error| Arc::new(LiveOutcome::failed(error));
                    self.publish(outcome.unwrap_or_else(failed), joined);
                    sleep(start.elapsed().clamp(SHORTEST_INTERVAL, LONGEST_PAUSE)).await;
                }
            }
        }
    }

    /// Waits for a reason to run the query, and gives the slot's last known change.
    async fn next_change(&mut self, after: Option<u64>) -> Result<u64, ServiceError> {
        let (key, options) = (self.subject.key.as_bytes(), self.subject.options());
        let change = self.front.waits.last_change(key, after, options);
        let Some(after) = after else { return change.await };
        tokio::select! {
            changed = change => changed,
            _ = self.joined.changed() => Ok(after),
            () = sleep(REFRESH) => Ok(after),
        }
    }

    async fn evaluate(&self) -> Result<Arc<LiveOutcome>, ServiceError> {
        let Subject { visitor, key, method, arguments, .. } = &*self.subject;
        let query = || async move {
            let call = MethodCall {
                key: key.as_bytes(),
                method,
                arguments: arguments.as_bytes(),
                consistency: Consistency::Linearizable,
                only_reads: true,
            };
            let options = WriteOptions { call: self.subject.options(), once: None };
            self.keep(&self.front.objects.call_as(visitor.as_ref(), call, options).await?)
        };
        let sole = self.joined.borrow().sole();
        let _turn = OptionFuture::from(sole.as_ref().map(|sole| sole.turns.acquire())).await;
        self.pace.run(self.front.max_rate(self.subject.keyspace), query).await
    }

    fn keep(&self, result: &[u8]) -> Result<Arc<LiveOutcome>, ServiceError> {
        let bytes = result.len();
        if bytes > MAX_LIVE_RESULT_BYTES {
            let limit = format!("at most {MAX_LIVE_RESULT_BYTES} bytes");
            let message = format!(
                "the result has {bytes} bytes, and a live query may have {limit}: return a page of it"
            );
            return Err(ServiceError::invalid("result", &limit, &message));
        }
        let tag = tag_of(result);
        if let Some(same) = self.latest.borrow().clone().filter(|latest| latest.tag == tag) {
            return Ok(same);
        }
        let mut room = Vec::new();
        if bytes > SHORT_RESULT_BYTES {
            room.extend(self.joined.borrow().reserve(bytes)?);
            room.push(reserve(&self.front.result_room, self.subject.options(), bytes)?);
        }
        Ok(Arc::new(LiveOutcome { tag, result: Ok(one_line(result)?), _room: room }))
    }

    fn publish(&self, outcome: Arc<LiveOutcome>, joined: u64) {
        self.latest.send_if_modified(|latest| {
            let is_new = latest.as_ref().is_none_or(|latest| latest.tag != outcome.tag);
            *latest = Some(outcome);
            is_new
        });
        self.served.send_replace(joined);
    }
}

fn tag_of(bytes: &[u8]) -> String {
    format!("{:032x}", xxh3_128(bytes))
}

/// A result is embedded in a message, so a plugin's bytes must not add members or lines to that.
fn one_line(result: &[u8]) -> Result<String, ServiceError> {
    let text = str::from_utf8(result).ok();
    let json = text.filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok());
    let malformed = || ServiceError::Internal("the plugin's result is not JSON".to_owned());
    Ok(json.ok_or_else(malformed)?.replace(['\r', '\n'], " "))
}

pub(super) fn is_unavailable(error: &ServiceError) -> bool {
    error.is_passing()
        || matches!(
            error,
            ServiceError::NotLeader { .. }
                | ServiceError::ShardUnavailable { .. }
                | ServiceError::OutcomeUnknown { .. }
        )
}

fn may_pass(error: &ServiceError) -> bool {
    is_unavailable(error)
        || matches!(
            error,
            ServiceError::ResourceExhausted { .. } | ServiceError::CallerLimit { .. }
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_can_forge_no_member_and_no_line() {
        assert_eq!(one_line(b"[1,\r\n\"a\\n\"]").unwrap(), r#"[1,  "a\n"]"#);
        for forged in [&b"1,\"id\":\"2\""[..], b"\"\n\nevent: end\"", b"\"\xff\"", b""] {
            assert!(one_line(forged).is_err(), "{forged:?}");
        }
    }
}
