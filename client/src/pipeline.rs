//! One node's stream: requests of many tasks go over it, and their answers come
//! back in any order.
//!
//! A request is put into the stream's queue at once. Whatever is in the queue when
//! the connection can take more goes out in one frame, so the more there is to
//! do, the less each request costs, and a lone request waits for nothing.
//!
//! Invariants:
//! - The queue is bounded: when it is full, callers wait for room until the time
//!   their attempt has.
//! - A place among those who wait is given back when the answer comes, when the
//!   attempt's time is over, when the caller's future is dropped, and when the
//!   stream breaks. An answer that comes later finds nobody and is dropped.
//! - When a stream ends, all who wait learn it at once, for an answer or for room; the
//!   next request makes a new stream.
//! - A request is in doubt after a break only if the connection took it from the queue.
//! - There is no timer for each request: while any wait, the stream's task looks
//!   through them every few milliseconds.
//! - A node that is slow is waited for: it has the requests, and to ask anybody else would only give
//!   the cluster more to do. One that does not even say that it is there has lost them.

mod sending;
mod streams;

use std::{
    convert::Infallible,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use raft_kv_proto::v1::{
    OperationError, PipelineRequest, state_machine_client::StateMachineClient,
};
use tokio::{
    sync::{Notify, mpsc, oneshot},
    time::sleep,
};
use tonic::{Code, Status};

use crate::{
    failure::{is_caller_limit, is_denial, is_keyspace_missing, is_of_other_cluster},
    health::Health,
    request::Reply,
    rpc::{Connection, is_there, machine, set_direct},
};

use sending::Sending;
pub(crate) use streams::Pipeline;

/// Requests that may wait for the connection, before callers wait for room.
const QUEUED_REQUESTS: usize = 4096;
/// How often those who wait are looked through, and after how many times with
/// none of them no more.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_SWEEPS: u32 = 200;
/// A node that says nothing for half the time of an attempt, within these bounds, is asked whether it
/// is there.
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
    /// The time of the attempt is over.
    Late,
}

impl Lost {
    /// The stream ended before the connection took the request.
    fn not_sent(reason: &str) -> Self {
        Self::Unreachable(Arc::new(Status::unavailable(reason)))
    }
}

/// The task of a stream, to its end.
async fn run(
    channel: Connection,
    direct: bool,
    queue: mpsc::Receiver<PipelineRequest>,
    waiting: Arc<Waiting>,
    health: Arc<Health>,
) {
    // However the task ends, nobody waits any longer.
    let end = End(&waiting);
    let why = tokio::select! {
        biased;
        why = exchange(machine(channel.clone()), direct, queue, &waiting, &health) => why,
        () = silence(&channel, &waiting) => {
            health.silent(Instant::now());
            Lost::Late
        }
        never = sweep(&waiting) => match never {},
    };
    waiting.close(&why);
    drop(end);
}

/// Sends what is in the queue and hands out the answers, until the stream ends.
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
        // A node that has no place for a connection looked at nothing that came on it.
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

/// What an answer without a result is taken for.
fn nothing() -> Reply {
    let message = "an answer with nothing".to_owned();
    Reply::Error(OperationError { code: Code::Internal.into(), message, detail: None })
}

/// Ends attempts whose time is over; rests while nobody waits.
async fn sweep(waiting: &Waiting) -> Infallible {
    loop {
        waiting.someone.notified().await;
        while !waiting.may_rest() {
            sleep(SWEEP_INTERVAL).await;
            if waiting.sweep(Instant::now()) {
                waiting.quiet.notify_one();
            }
        }
    }
}

/// Ends when the node says nothing at all any more, though somebody waits.
async fn silence(channel: &Connection, waiting: &Waiting) {
    loop {
        waiting.quiet.notified().await;
        let asked = Instant::now();
        let is_there = is_there(channel.clone()).await;
        if !waiting.found_out(is_there, asked) {
            return;
        }
    }
}

/// Closes the stream for those who wait, if its task is dropped.
struct End<'a>(&'a Waiting);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.close(&Lost::Broken("its task was ended".into()));
    }
}

/// A caller's place among those who wait; given back when it is dropped.
struct Place<'a> {
    waiting: &'a Waiting,
    tag: Option<u64>,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Some(tag) = self.tag {
            // It is nobody's answer any more.
            drop(self.waiting.lock().take(tag));
        }
    }
}

/// Those who wait for an answer.
#[derive(Debug, Default)]
struct Waiting {
    places: Mutex<Places>,
    /// Told when someone waits again after a time in which nobody did.
    someone: Notify,
    /// Told when the node has said nothing for a while, though someone waits.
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
    /// Whether sweeps go on, and how many since someone waited.
    swept: bool,
    idle_sweeps: u32,
    /// Whether an answer came since the last sweep, and when one came last.
    heard: bool,
    last_heard: Option<Instant>,
    /// Whether the node is just asked if it is there.
    is_asked: bool,
}

/// A place that is used again and again: by how many callers before, and by whom.
#[derive(Debug, Default)]
struct PlaceOf {
    round: u32,
    waiter: Option<Waiter>,
}

#[derive(Debug)]
struct Waiter {
    answer: oneshot::Sender<Result<Reply, Lost>>,
    since: Instant,
    by: Instant,
    is_sent: bool,
}

impl Waiting {
    fn lock(&self) -> MutexGuard<'_, Places> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a place; `None` if the stream has ended.
    fn enter(
        &self,
        since: Instant,
        by: Instant,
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

    /// Marks a request as sent. False once the stream has ended: its caller was told that it was not.
    fn release(&self, tag: u64) -> bool {
        let mut places = self.lock();
        if let Some(waiter) = places.find(tag).and_then(|place| place.waiter.as_mut()) {
            waiter.is_sent = true;
        }
        !places.closed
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

    /// Whether nobody waits any more, so that the sweeps may stop until someone
    /// does.
    fn may_rest(&self) -> bool {
        let mut places = self.lock();
        if places.idle_sweeps >= IDLE_SWEEPS {
            places.idle_sweeps = 0;
            places.swept = false;
        }
        !places.swept
    }

    /// The node was asked at a time whether it is there, and said so or not. Tells whether it is.
    fn found_out(&self, said_so: bool, asked: Instant) -> bool {
        let mut places = self.lock();
        places.is_asked = false;
        places.heard |= said_so;
        places.heard || places.last_heard.is_some_and(|heard| heard > asked)
    }

    /// Ends the attempts whose time is over. Tells whether it is time to ask the node if it is there.
    fn sweep(&self, now: Instant) -> bool {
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
            let patience = (waiter.by.saturating_duration_since(waiter.since) / 2)
                .clamp(SHORTEST_SILENCE, LONGEST_SILENCE);
            now.saturating_duration_since(heard) >= patience
        };
        let mut quiet = false;
        for index in 0..places.all.len() {
            let Some(waiter) = &places.all[index].waiter else { continue };
            quiet |= is_quiet(waiter);
            if waiter.by > now {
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
    /// Gives the waiter a place; its tag names the place and the round.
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

    /// The place of a tag, unless it was given back.
    fn find(&mut self, tag: u64) -> Option<&mut PlaceOf> {
        self.all.get_mut(tag as u32 as usize).filter(|p| u64::from(p.round) == tag >> 32)
    }

    /// The one who waits under a tag, if still there.
    fn take(&mut self, tag: u64) -> Option<Waiter> {
        let waiter = self.find(tag)?.waiter.take()?;
        self.leave(tag as u32 as usize);
        Some(waiter)
    }

    /// Frees a place whose waiter was taken out of it.
    fn leave(&mut self, index: usize) {
        let place = &mut self.all[index];
        place.round = place.round.wrapping_add(1);
        self.taken -= 1;
        self.free.push(index as u32);
    }
}

#[cfg(test)]
mod tests;
