//! One node's stream: requests of many tasks go over it, and their answers come
//! back in any order.
//!
//! A request is queued immediately. When the connection is ready, all queued requests go out in one
//! frame. So the cost per request falls with load, and a lone request is not delayed.
//!
//! Invariants:
//! - The queue is bounded: when it is full, callers wait until their attempt's deadline.
//! - A waiter's entry is freed when the answer arrives, the attempt times out, the caller's future
//!   is dropped, or the stream breaks. A later answer is discarded.
//! - When a stream ends, all callers that wait for an answer or for queue space are notified at
//!   once. The next request opens a new stream.
//! - A request is in doubt after a break only if the connection took it from the queue.
//! - A request whose caller has left the queue is not sent.
//! - Requests have no timers of their own: while any are pending, the stream's task checks their
//!   deadlines every few milliseconds.
//! - A slow node is waited for, because retrying elsewhere would only add load. The requests count
//!   as lost if the node also fails a liveness probe.
//! - An attempt outlasts its timeout while a transfer arrives steadily: that may be its answer.

mod backlog;
mod sending;
mod streams;

use std::{
    convert::Infallible,
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use raft_kv_proto::{
    message,
    v1::{OperationError, PipelineRequest, state_machine_client::StateMachineClient},
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::sleep,
};
use tonic::{Code, Status};

use crate::{
    channel::{CurrentLink, Link},
    failure::{is_caller_limit, is_denial, is_keyspace_missing, is_of_other_cluster},
    health::Health,
    request::Reply,
    rpc::{Connection, Heading, machine, set_direct},
};

use backlog::Backlog;
use sending::Sending;
pub(crate) use streams::Pipeline;

/// The length of a stream's request queue. Callers wait when it is full.
const QUEUED_REQUESTS: usize = 4096;
/// The interval between deadline sweeps, and the number of idle sweeps after which they stop.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_SWEEPS: u32 = 200;
/// A node is probed once it has been silent for half an attempt's timeout, clamped to these bounds.
const SHORTEST_SILENCE: Duration = Duration::from_millis(100);
const LONGEST_SILENCE: Duration = Duration::from_millis(500);

/// Why a request got no answer.
#[derive(Clone, Debug)]
pub(crate) enum Lost {
    /// There is no connection, or the stream ended first: it was not sent.
    Unreachable(Arc<Status>),
    /// The node belongs to another cluster: it did nothing.
    OtherCluster(Arc<Status>),
    /// The node does not accept the user or the keyspace: it did nothing.
    Denied(Arc<Status>),
    /// The stream ended, and it may have been sent.
    Broken(Arc<str>),
    /// Other keyspaces use all streams to the node: it was not sent.
    NoStream,
    /// The attempt timed out.
    Late,
}

impl Lost {
    /// The stream ended before the connection took the request.
    fn not_sent(reason: &str) -> Self {
        Self::Unreachable(Arc::new(Status::unavailable(reason)))
    }
}

/// Drives a stream until it ends.
async fn run(
    (link, current): (Arc<Link>, Arc<CurrentLink>),
    heading: Heading,
    direct: bool,
    queue: mpsc::Receiver<PipelineRequest>,
    waiting: Arc<Waiting>,
    health: Arc<Health>,
) {
    // Fails all waiters, however the task ends.
    let end = End(&waiting);
    let client = machine(heading.clone().over(&link.channel));
    let why = tokio::select! {
        biased;
        why = exchange(client, direct, queue, &waiting, &health) => why,
        () = silence(&waiting, || current.is_worth_waiting(&link, &health, &heading)) => {
            health.silent(Instant::now());
            Lost::Late
        }
        never = sweep(&link, &waiting) => match never {},
    };
    waiting.close(&why);
    drop(end);
}

/// Sends queued requests and dispatches the answers, until the stream ends.
async fn exchange(
    mut client: StateMachineClient<Connection>,
    direct: bool,
    queue: mpsc::Receiver<PipelineRequest>,
    waiting: &Arc<Waiting>,
    health: &Health,
) -> Lost {
    let (_sending, requests) = Sending::begin(queue, waiting.clone());
    let mut request = tonic::Request::new(requests);
    if direct {
        set_direct(request.metadata_mut());
    }
    let mut answers = match client.pipeline(request).await {
        Ok(answers) => answers.into_inner(),
        Err(status) if is_caller_limit(&status) => return Lost::Unreachable(Arc::new(status)),
        // A node that rejects a connection at its limit has processed none of its requests.
        Err(status)
            if raft_kv_proto::never_connected(&status)
                || status.code() == Code::ResourceExhausted =>
        {
            health.unreachable(Instant::now());
            return Lost::Unreachable(Arc::new(status));
        }
        Err(status) if is_of_other_cluster(&status) => {
            health.refused_as_foreign(Instant::now());
            return Lost::OtherCluster(Arc::new(status));
        }
        Err(status) if is_denial(&status) || is_keyspace_missing(&status) => {
            return Lost::Denied(Arc::new(status));
        }
        Err(status) => return Lost::Broken(status.message().into()),
    };
    loop {
        match answers.message().await {
            Ok(Some(answer)) => {
                health.heard();
                waiting.answer(answer.tag, answer.result.unwrap_or_else(nothing));
            }
            Ok(None) => return Lost::Broken("the node ended the stream".into()),
            Err(status) if is_denial(&status) => return Lost::Denied(Arc::new(status)),
            Err(status) => return Lost::Broken(status.message().into()),
        }
    }
}

/// The error for an answer without a result.
fn nothing() -> Reply {
    let message = "an answer with nothing".to_owned();
    Reply::Error(message!(OperationError { code: Code::Internal.into(), message, detail: None }))
}

/// Times out overdue attempts. Sleeps while there are no waiters.
async fn sweep(link: &Link, waiting: &Waiting) -> Infallible {
    loop {
        waiting.someone.notified().await;
        while !waiting.may_rest() {
            sleep(SWEEP_INTERVAL).await;
            if waiting.sweep(Instant::now(), link.traffic.is_steady()) {
                waiting.quiet.notify_one();
            }
        }
    }
}

/// Resolves when a silent node with pending requests fails a liveness probe.
async fn silence<F: Future<Output = bool>>(waiting: &Waiting, probe: impl Fn() -> F) {
    loop {
        waiting.quiet.notified().await;
        let asked = Instant::now();
        let is_there = probe().await;
        if !waiting.found_out(is_there, asked) {
            return;
        }
    }
}

/// Fails all waiters if the stream's task is dropped.
struct End<'a>(&'a Waiting);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.close(&Lost::Broken("its task was ended".into()));
    }
}

/// A caller's entry in the waiter table, freed on drop.
struct Place<'a> {
    waiting: &'a Waiting,
    tag: Option<u64>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(tag) = self.tag {
            // The caller is gone, so a late answer will be discarded.
            let mut places = self.waiting.lock();
            if let Some(waiter) = places.take(tag).filter(|waiter| waiter.is_sent) {
                places.backlog.note_cancellation(tag, waiter.by.start);
            }
        }
    }
}

/// The table of callers that wait for an answer.
#[derive(Debug, Default)]
struct Waiting {
    places: Mutex<Places>,
    /// Notified when a waiter arrives while the sweeps are stopped.
    someone: Notify,
    /// Notified when the node has been silent for a while with requests pending.
    quiet: Notify,
}

#[derive(Debug, Default)]
struct Places {
    closed: bool,
    all: Vec<PlaceOf>,
    free: Vec<u32>,
    taken: usize,
    /// Answers since the last frame of requests began.
    answered: usize,
    /// Whether sweeps are running, and how many in a row found no waiter.
    swept: bool,
    idle_sweeps: u32,
    /// Whether an answer came since the last sweep, and when one came last.
    heard: bool,
    last_heard: Option<Instant>,
    /// Whether a liveness probe is in flight.
    is_asked: bool,
    backlog: Backlog,
}

/// A reusable entry of the waiter table. `round` is its generation.
#[derive(Debug, Default)]
struct PlaceOf {
    round: u32,
    waiter: Option<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    answer: oneshot::Sender<Result<Reply, Lost>>,
    since: Instant,
    /// From the attempt's timeout to the request's.
    by: Range<Instant>,
    is_sent: bool,
}

impl Waiting {
    fn lock(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a waiter; `None` if the stream has ended.
    fn enter(
        &self,
        since: Instant,
        by: Range<Instant>,
    ) -> Option<(u64, oneshot::Receiver<Result<Reply, Lost>>)> {
        let (answer, receiver) = oneshot::channel();
        let mut places = self.lock();
        if places.closed {
            return None;
        }
        let tag = places.put(Waiter { answer, since, by, is_sent: false });
        if !std::mem::replace(&mut places.swept, true) {
            self.someone.notify_one();
        }
        Some((tag, receiver))
    }

    /// Marks a request as sent. Returns false if it was cancelled or is refused, or the stream has ended.
    fn release(&self, tag: u64) -> bool {
        let mut places = self.lock();
        let Some(waiter) = places.find(tag).and_then(|place| place.waiter.as_mut()) else {
            return false;
        };
        waiter.is_sent = true;
        let deadline = waiter.by.end;
        if places.backlog.admits(deadline) {
            return true;
        }
        if let Some(waiter) = places.take(tag) {
            // If the caller is gone it needs no answer.
            let _ = waiter.answer.send(Ok(backlog::refusal()));
        }
        false
    }

    /// Whether several callers wait, or several were answered since this was last asked.
    fn is_shared(&self) -> bool {
        let mut places = self.lock();
        std::mem::take(&mut places.answered) > 1 || places.taken > 1
    }

    fn answer(&self, tag: u64, reply: Reply) {
        let mut places = self.lock();
        places.heard = true;
        places.answered += 1;
        let waiter = places.take(tag);
        places.backlog.note_answer(tag, waiter.is_some());
        drop(places);
        if let Some(waiter) = waiter {
            // If the caller is gone it needs no answer.
            let _ = waiter.answer.send(Ok(reply));
        }
    }

    fn close(&self, why: &Lost) {
        let mut places = self.lock();
        places.closed = true;
        for waiter in places.all.iter_mut().filter_map(|place| place.waiter.take()) {
            let why = match why {
                Lost::Broken(reason) if !waiter.is_sent => Lost::not_sent(reason),
                _ => why.clone(),
            };
            let _ = waiter.answer.send(Err(why));
        }
    }

    /// Whether the stream has been idle long enough to stop the sweeps until the next waiter.
    fn may_rest(&self) -> bool {
        let mut places = self.lock();
        if places.idle_sweeps >= IDLE_SWEEPS {
            places.idle_sweeps = 0;
            places.swept = false;
        }
        !places.swept
    }

    /// Records the result of a probe that was sent at `asked`. Returns whether the node is alive,
    /// which any answer since then also proves.
    fn found_out(&self, said_so: bool, asked: Instant) -> bool {
        let mut places = self.lock();
        places.is_asked = false;
        places.heard |= said_so;
        places.heard || places.last_heard.is_some_and(|heard| heard > asked)
    }

    /// Times out overdue attempts. Returns whether a liveness probe is due.
    fn sweep(&self, now: Instant, is_receiving: bool) -> bool {
        let mut places = self.lock();
        if std::mem::take(&mut places.heard) {
            places.last_heard = Some(now);
        }
        if places.taken == 0 {
            places.idle_sweeps += 1;
            return false;
        }
        places.idle_sweeps = 0;
        let last_heard = places.last_heard;
        let is_quiet = |waiter: &Waiter| {
            let heard = last_heard.map_or(waiter.since, |heard| heard.max(waiter.since));
            let patience = (waiter.by.start.saturating_duration_since(waiter.since) / 2)
                .clamp(SHORTEST_SILENCE, LONGEST_SILENCE);
            now.saturating_duration_since(heard) >= patience
        };
        let mut quiet = false;
        for index in 0..places.all.len() {
            let Some(waiter) = &places.all[index].waiter else { continue };
            quiet |= is_quiet(waiter);
            if waiter.by.start > now || (is_receiving && waiter.by.end > now) {
                continue;
            }
            if let Some(waiter) = places.all[index].waiter.take() {
                let _ = waiter.answer.send(Err(Lost::Late));
            }
            places.leave(index);
        }
        quiet && !std::mem::replace(&mut places.is_asked, true)
    }
}

impl Places {
    /// Inserts a waiter. The returned tag encodes the entry's index and generation.
    fn put(&mut self, waiter: Waiter) -> u64 {
        let index = self.free.pop().unwrap_or_else(|| {
            self.all.push(PlaceOf::default());
            u32::try_from(self.all.len() - 1).expect("fewer than 2^32 callers fit in memory")
        });
        self.taken += 1;
        let place = &mut self.all[index as usize];
        place.waiter = Some(waiter);
        u64::from(place.round) << 32 | u64::from(index)
    }

    /// The entry of a tag, unless it was freed.
    fn find(&mut self, tag: u64) -> Option<&mut PlaceOf> {
        self.all.get_mut(tag as u32 as usize).filter(|p| u64::from(p.round) == tag >> 32)
    }

    /// Removes and returns the waiter of a tag, if it is still waiting.
    fn take(&mut self, tag: u64) -> Option<Waiter> {
        let waiter = self.find(tag)?.waiter.take()?;
        self.leave(tag as u32 as usize);
        Some(waiter)
    }

    /// Frees an entry whose waiter was removed.
    fn leave(&mut self, index: usize) {
        let place = &mut self.all[index];
        place.round = place.round.wrapping_add(1);
        self.taken -= 1;
        self.free.push(index as u32);
    }
}

#[cfg(test)]
mod tests;
