//! The HTTP services that plugins can call, by the names that this node's operator gave them.
//!
//! A [`Turn`] makes one attempt. Its rules are the SDK's `http::calls`. Grants, back-off and the outcome's delivery are
//! the courier's.
//!
//! *Architecture invariant:* no error, metric or log line of the node has an endpoint's headers.

mod answer;
mod counters;
mod endpoint;
mod pace;
mod places;
mod record;
mod room;
mod trace;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use raft_kv_sdk::http::{
    Request,
    calls::{Again, Attempts, End},
};
use raft_kv_topology::mail::{Letter, Outcome};
use tokio::time::{self, sleep_until};
use xxhash_rust::xxh3::xxh3_64;

use super::{Entries, KeyspaceId};
pub use endpoint::Endpoint;
use pace::Pace;
use places::{LineId, Place, Places, Reserve, Ticket};
use record::Record;
pub(super) use room::{Room, Seat};

/// The parts of a call that need the node's libraries, and that the TypeScript test kit runs too.
pub mod calls {
    pub use super::answer::{gunzip, outcome_of};
    pub use super::endpoint::idempotency_key;
}

/// The most calls that a node makes at once.
const MAX_CALLS: usize = 256;
/// Of those, the ones that a keyspace with a hanging endpoint leaves to others.
const RESERVED_CALLS: usize = 32;
/// The calls in memory that wait for a grant or for their endpoint's definition.
const CLOSED_CALLS: usize = 8192;
/// A keyspace's first attempts queue in this many lines.
const LINES: u64 = 16;
/// And its retries in this many, so that a call that has failed once does not queue behind those that keep failing.
const RETRY_LINES: u8 = 4;
/// The failing endpoints that a node names.
const MAX_NAMED: usize = 16;
/// A call that waits for its rate notices a new one after this time.
const RATE_CHECK: Duration = Duration::from_secs(1);

/// A node's endpoints. By default it has none.
pub struct Endpoints {
    by_name: Mutex<BTreeMap<String, Entry>>,
    hashed: Mutex<Arc<Entries>>,
    places: Arc<Places>,
    closed: Arc<Room>,
}

#[derive(Clone)]
struct Entry {
    endpoint: Arc<Endpoint>,
    /// It outlasts a reload, so that running calls still count.
    load: Arc<Load>,
}

struct Load {
    room: Arc<Room>,
    places: Arc<Places>,
    /// Its one place is that of the call that begins next, if the endpoint has a rate.
    gate: Arc<Places>,
    pace: Pace,
    record: Record,
}

impl Default for Load {
    fn default() -> Self {
        let (room, places, pace, record) = Default::default();
        Load { room, places, gate: Arc::new(Places::new(1, Reserve::default())), pace, record }
    }
}

/// The parts of a call by which it takes turns with others.
#[derive(Clone, Copy)]
pub(super) struct Party {
    keyspace: KeyspaceId,
    /// That of its next attempt if it has not failed in memory. First attempts go by the method and the path's
    /// first segment, since such calls fail together.
    line: LineId,
    sender: u64,
}

impl Party {
    pub(super) fn of(keyspace: KeyspaceId, letter: &Letter, was_tried: bool) -> Self {
        let route = letter.key.split(|byte| b"/?".contains(byte)).take(2);
        let route = Vec::from_iter(route.chain([letter.to.name.as_bytes()])).concat();
        let line = match was_tried {
            true => LineId::Retry(RETRY_LINES),
            false => LineId::First((xxh3_64(&route) % LINES) as u8),
        };
        Party { keyspace, line, sender: xxh3_64(&letter.from) }
    }
}

impl Default for Endpoints {
    fn default() -> Self {
        counters::register();
        let places = Arc::new(Places::new(MAX_CALLS, Reserve::ForKeyspaces(RESERVED_CALLS)));
        let closed = Arc::<Room>::default();
        closed.resize(CLOSED_CALLS);
        Self { by_name: Mutex::default(), hashed: Mutex::default(), places, closed }
    }
}

impl Endpoints {
    /// Puts these in force. Running attempts end under their old settings.
    pub fn replace(&self, endpoints: Vec<Endpoint>) {
        let hashed = Arc::new(endpoints.iter().map(Endpoint::entry).collect());
        let mut by_name = self.by_name.lock();
        *self.hashed.lock() = hashed;
        let mut old = std::mem::take(&mut *by_name);
        for endpoint in endpoints {
            let load = old.remove(&endpoint.name).map(|old| old.load).unwrap_or_default();
            load.places.resize(endpoint.concurrency);
            load.room.resize(endpoint.calls_in_memory);
            counters::add(&endpoint.name);
            by_name.insert(endpoint.name.clone(), Entry { endpoint: Arc::new(endpoint), load });
        }
        counters::STALE.set(0);
    }

    /// Reports that newer settings were refused, until the next [`replace`](Self::replace).
    pub fn mark_stale(&self) {
        counters::STALE.set(1);
    }

    /// Those in force, as nodes compare them.
    #[doc(hidden)]
    pub fn entries(&self) -> Arc<Entries> {
        Arc::clone(&self.hashed.lock())
    }

    /// The first few endpoints whose calls keep failing.
    pub(crate) fn failing(&self) -> Vec<String> {
        let (by_name, now) = (self.by_name.lock(), Instant::now());
        let failing = by_name.iter().filter(|(_, entry)| entry.load.record.is_failing(now));
        failing.map(|(name, _)| name.clone()).take(MAX_NAMED).collect()
    }

    /// Whether this node has an endpoint of this name.
    pub fn has(&self, name: &str) -> bool {
        self.by_name.lock().contains_key(name)
    }

    /// The same as an error, which is counted.
    pub(super) fn check(&self, name: &str) -> Result<(), String> {
        self.entry(name).map(drop)
    }

    /// The room of an endpoint's calls. Those that cannot be made share one.
    pub(super) fn room(&self, name: &str, is_granted: bool) -> Arc<Room> {
        let by_name = self.by_name.lock();
        let entry = by_name.get(name).filter(|_| is_granted);
        Arc::clone(entry.map_or(&self.closed, |entry| &entry.load.room))
    }

    /// Waits until the endpoint, its rate and the node allow a call. `share` gives this node's part of the rate.
    pub(super) async fn turn(
        &self,
        name: &str,
        (Party { keyspace, line, sender }, attempts): (Party, &Attempts),
        share: impl Fn() -> f64,
    ) -> Result<Turn, String> {
        let Entry { endpoint, load } = self.entry(name)?;
        let line = match (line, attempts.count().min(RETRY_LINES.into())) {
            (LineId::First(_), failures @ 1..) => LineId::Retry(failures as u8),
            _ => line,
        };
        let is_new = line < LineId::Retry(RETRY_LINES);
        let new_until = is_new.then(|| Instant::now() + 2 * endpoint.settings.timeout);
        let ticket = Ticket { keyspace, line, sender, new_until };
        drop(endpoint);
        // In this order, the calls that wait for a slow endpoint hold up no other endpoint.
        let at_endpoint = Arc::clone(&load.places).take(ticket).await;
        let mut start = None;
        if self.entry(name)?.endpoint.interval.is_some() {
            let at_gate = Arc::clone(&load.gate).take(ticket).await;
            let due = loop {
                let interval = self.entry(name)?.endpoint.interval.unwrap_or_default();
                let (due, now) = (load.pace.next(interval, &share), Instant::now());
                if due <= now {
                    break due;
                }
                sleep_until(due.min(now + RATE_CHECK).into()).await;
            };
            start = Some((at_gate, due));
        }
        let at_node = Arc::clone(&self.places).take(ticket).await;
        // A reload may have changed or removed it meanwhile.
        let endpoint = self.entry(name)?.endpoint;
        Ok(Turn { endpoint, load, start, _at_node: at_node, at_endpoint })
    }

    fn entry(&self, name: &str) -> Result<Entry, String> {
        self.by_name.lock().get(name).cloned().ok_or_else(|| {
            counters::count_missing();
            format!(
                "the shard's leader has no endpoint {name}: add it to the --endpoints-file of \
                 every node"
            )
        })
    }
}

/// The right to one attempt. One that is not used costs none of the rate.
pub(super) struct Turn {
    endpoint: Arc<Endpoint>,
    load: Arc<Load>,
    start: Option<(Place, Instant)>,
    _at_node: Place,
    at_endpoint: Place,
}

impl Turn {
    /// `clock` gives the Unix time in milliseconds. `room` is awaited before a step's answer gets long.
    pub(super) async fn call(
        mut self,
        letter: &Letter,
        attempts: &mut Attempts,
        clock: impl Fn() -> u64,
        room: impl Future<Output = ()>,
    ) -> Result<Outcome, Again> {
        let result = self.attempt(letter, attempts, &clock, room).await;
        self.load.record.note(result.is_err(), Instant::now());
        let result = result.or_else(|again| {
            let Endpoint { name, settings, .. } = &*self.endpoint;
            self.at_endpoint.failing_until = Some(Instant::now() + 2 * settings.timeout);
            attempts.after_failure(name, again, clock())
        });
        let result = result.map(answer::outcome_of);
        counters::count(&self.endpoint.name, result.as_ref().ok());
        result
    }

    async fn attempt(
        &mut self,
        letter: &Letter,
        attempts: &mut Attempts,
        clock: impl Fn() -> u64,
        room: impl Future<Output = ()>,
    ) -> Result<End, Again> {
        let endpoint = &*self.endpoint;
        let request = Request::decode(&letter.key, &letter.payload);
        let (mut request, decodes) = match request.and_then(|it| endpoint.request(it, letter)) {
            Ok(request) => request,
            Err(reason) => return Ok(End::invalid(&reason)),
        };
        if let Some((_at_gate, due)) = self.start.take() {
            self.load.pace.begin(due);
        }
        attempts.begin(clock());
        let timeout = request.timeout().copied().unwrap_or(endpoint.settings.timeout);
        let client =
            endpoint.client().map_err(|error| attempts.note_silence(error, false, clock()))?;
        let span = trace::begin(&letter.trace, &endpoint.name, request.headers_mut());
        let answer = async {
            let (response, room) = (client.execute(request).await?, letter.is_step.then_some(room));
            answer::read(response, endpoint, decodes, room).await
        };
        // The request's own time-out comes first, but is not noticed while the answer waits for room.
        let answer = time::timeout(timeout + Duration::from_secs(1), answer).await;
        trace::end(span, answer.iter().flatten().next().map(|answer| answer.status()));
        let Ok(answer) = answer else {
            let error = "other long answers have left no memory for its answer".to_owned();
            return Err(attempts.note_silence(error, true, clock()));
        };
        match answer {
            Ok(answer) => attempts.judge(&answer, &endpoint.settings, clock()),
            Err(error) if error.is_timeout() => {
                Err(attempts.note_timeout(timeout, !error.is_connect(), clock()))
            }
            Err(error) => {
                let may_have_arrived = !error.is_connect();
                Err(attempts.note_silence(endpoint::explain(error), may_have_arrived, clock()))
            }
        }
    }
}
