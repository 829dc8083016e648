//! The watchers. Each records its responses, and resumes on the next node after an error and at random times.

use std::{
    net::SocketAddr,
    ops::Range,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures::StreamExt;
use raft_kv_tests::{Cluster, chaos::ENDS_WITHIN, eventually};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    Event, NODES, SLOTS,
    checker::{Checker, Finding},
    streams::{End, Subject, Transport},
    writers::{FAMILIES, NAMES, prefix},
};

const WATCHERS: usize = 50;
/// Every seventh watcher stays away between its connections, so that its token can outlive the events.
const ABSENT_ONE_IN: usize = 7;
const LONGEST_CONNECTION: Duration = Duration::from_secs(40);
const LONGEST_ABSENCE: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// One watch with all its connections. After `compacted` the watcher begins another.
#[derive(Clone)]
pub struct Record {
    pub subject: Subject,
    /// From the request without a token to its first response.
    pub opening: Range<Instant>,
    pub responses: Vec<Vec<Event>>,
    /// Without those that the client library makes by itself.
    pub resumes: u64,
    pub compacted: Option<Instant>,
}

impl Record {
    pub fn events(&self) -> impl Iterator<Item = &Event> {
        self.responses.iter().flatten()
    }
}

type Records = Arc<Mutex<Vec<Record>>>;

pub struct Watchers {
    records: Vec<Records>,
    tasks: JoinSet<()>,
}

impl Watchers {
    /// Returns once all watches have begun. `duration` is that of the run.
    pub async fn start(cluster: &Cluster, duration: Duration, rng: &mut StdRng) -> Self {
        let mut all = Self { records: Vec::new(), tasks: JoinSet::new() };
        for number in 0..WATCHERS {
            let watcher = Watcher {
                subject: subject(number, rng),
                nodes: (0..NODES)
                    .map(|turn| cluster.node((number + turn) % NODES).address())
                    .collect(),
                token: String::new(),
                records: Records::default(),
            };
            all.records.push(Arc::clone(&watcher.records));
            let connection = duration.min(LONGEST_CONNECTION);
            let absence = if number % ABSENT_ONE_IN == 0 {
                (duration / 3).min(LONGEST_ABSENCE)
            } else {
                Duration::ZERO
            };
            all.tasks.spawn(watcher.run(connection, absence, StdRng::from_rng(rng)));
        }
        eventually("all watches to begin", ENDS_WITHIN, async || {
            all.assert_running();
            all.records.iter().all(|records| !records.lock().unwrap().is_empty()).then_some(())
        })
        .await;
        all
    }

    pub fn assert_running(&mut self) {
        let ended = self.tasks.try_join_next();
        assert!(ended.is_none(), "{ended:?}");
    }

    /// Waits until the checker accepts all records, and returns them.
    pub async fn finish(mut self, checker: &Checker) -> Vec<Record> {
        let deadline = Instant::now() + ENDS_WITHIN;
        let is_complete = |record: &Record| match checker.check(record) {
            Ok(()) => true,
            Err(Finding::Behind(_)) if Instant::now() < deadline => false,
            Err(Finding::Behind(text) | Finding::Wrong(text)) => {
                panic!("{:?}: {text}", record.subject)
            }
        };
        let mut accepted = Vec::new();
        while let Some(records) = self.records.last() {
            let records = records.lock().unwrap().clone();
            if records.iter().all(is_complete) {
                accepted.extend(records);
                self.records.pop();
            } else {
                sleep(RETRY_AFTER).await;
            }
            self.assert_running();
        }
        accepted
    }
}

/// Every 18 watchers have all combinations of transport, extent, and keys or topics.
fn subject(number: usize, rng: &mut StdRng) -> Subject {
    let family = *FAMILIES.choose(rng).unwrap();
    let (name, is_prefix) = match number / 3 % 3 {
        0 => (String::new(), true),
        1 => (family.to_owned(), true),
        _ => (prefix(family, rng.random_range(0..SLOTS)) + NAMES[0], false),
    };
    let transport = [Transport::Library, Transport::Grpc, Transport::Sse][number % 3];
    let is_topic = number / 9 % 2 == 1;
    Subject { transport, name, is_prefix, is_topic, omits_values: !is_topic && number >= 36 }
}

struct Watcher {
    subject: Subject,
    /// The next node to use is first.
    nodes: Vec<SocketAddr>,
    token: String,
    records: Records,
}

impl Watcher {
    /// Connections and the absences between them last a random time, up to the given ones.
    async fn run(mut self, connection: Duration, absence: Duration, mut rng: StdRng) {
        loop {
            let length = connection.mul_f64(rng.random::<f64>().powi(2));
            match timeout(length, self.follow()).await {
                Ok(Err(End::Compacted)) => {
                    println!("compacted: {:?} at {}", self.subject, self.token);
                    assert!(!self.token.is_empty(), "a new watch was compacted");
                    self.records.lock().unwrap().last_mut().unwrap().compacted =
                        Some(Instant::now());
                    self.token.clear();
                }
                Ok(Err(End::Interrupted)) => sleep(RETRY_AFTER).await,
                Ok(Ok(())) => panic!("{:?} ended without an error", self.subject),
                Err(_) => sleep(absence.mul_f64(rng.random())).await,
            }
            self.nodes.rotate_left(1);
        }
    }

    async fn follow(&mut self) -> Result<(), End> {
        let asked = Instant::now();
        let mut responses = self.subject.open(&self.nodes, &self.token).await?;
        let mut is_resumed = !self.token.is_empty();
        while let Some(response) = responses.next().await {
            let (events, token) = response?;
            assert!(!token.is_empty(), "{:?} got no token", self.subject);
            let mut records = self.records.lock().unwrap();
            if self.token.is_empty() {
                records.push(Record {
                    subject: self.subject.clone(),
                    opening: asked..Instant::now(),
                    responses: Vec::new(),
                    resumes: 0,
                    compacted: None,
                });
            }
            let record = records.last_mut().unwrap();
            record.resumes += u64::from(std::mem::take(&mut is_resumed));
            record.responses.push(events);
            self.token = token;
        }
        Ok(())
    }
}
