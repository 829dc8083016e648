//! The writers, whose journals are the truth. Each owns the keys of one prefix in one slot, and waits for
//! each answer. No write may fail, so a journal holds exactly the committed changes, in their order.

use std::{
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use raft_kv_client::{AtomicOutcome, EventKind, Operation, Outcome, PutOptions, RaftKVClient};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{task::JoinSet, time::sleep};

use super::{SLOTS, slot_of};

/// Each has a writer in every slot.
pub const FAMILIES: [&str; 2] = ["a/", "b/"];
/// The keys that a writer changes again and again. One begins with another, which a key's watch must ignore.
pub const NAMES: [&str; 3] = ["k", "k1", "k2"];

/// An acknowledged change of a key.
#[derive(Debug)]
pub struct Write {
    pub kind: EventKind,
    pub key: String,
    pub value: String,
    /// The answer to a delete has none.
    pub version: Option<u64>,
    /// Such a key is never written again, so it expires once.
    pub has_ttl: bool,
    /// From the request to its answer.
    pub time: Range<Instant>,
}

pub struct Journal {
    pub prefix: String,
    pub writes: Vec<Write>,
}

/// The prefix of a writer's keys.
pub fn prefix(family: &str, slot: u32) -> String {
    let mut prefixes = (0..u32::MAX).map(|tag| format!("{family}{{{tag}}}/"));
    prefixes.find(|prefix| slot_of(prefix) == slot).unwrap()
}

pub struct Writers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Journal>,
}

impl Writers {
    pub fn start(client: &RaftKVClient, rng: &mut StdRng) -> Self {
        let mut writers = Self { stop: Arc::default(), tasks: JoinSet::new() };
        for family in FAMILIES {
            for slot in 0..SLOTS {
                let journal = Journal { prefix: prefix(family, slot), writes: Vec::new() };
                let writer = Writer { client: client.clone(), rng: StdRng::from_rng(rng), journal };
                writers.tasks.spawn(writer.run(Arc::clone(&writers.stop)));
            }
        }
        writers
    }

    pub async fn finish(self) -> Vec<Journal> {
        self.stop.store(true, SeqCst);
        self.tasks.join_all().await
    }
}

struct Writer {
    client: RaftKVClient,
    rng: StdRng,
    journal: Journal,
}

impl Writer {
    /// Ends with a put of each key: a watcher that has seen it has also seen any surplus event before it.
    async fn run(mut self, stop: Arc<AtomicBool>) -> Journal {
        let keys = NAMES.map(|name| format!("{}{name}", self.journal.prefix));
        while !stop.load(SeqCst) {
            let mut chosen = keys.to_vec();
            chosen.retain(|_| self.rng.random());
            match self.rng.random_range(0..8) {
                0 => self.fail(&keys[0]).await,
                1 => {
                    let key = format!("{}ttl{}", self.journal.prefix, self.journal.writes.len());
                    let ttl = Duration::from_millis(self.rng.random_range(1..2000));
                    self.put(key, Some(ttl)).await;
                }
                _ if chosen.is_empty() => self.put(keys[0].clone(), None).await,
                _ => self.change(chosen).await,
            }
            if self.rng.random_bool(0.3) {
                sleep(Duration::from_millis(self.rng.random_range(0..800))).await;
            }
        }
        for key in keys {
            self.put(key, None).await;
        }
        self.journal
    }

    async fn put(&mut self, key: String, ttl: Option<Duration>) {
        let (sent, value) = (Instant::now(), self.journal.writes.len().to_string());
        let options = ttl.map_or(PutOptions::new(), |ttl| PutOptions::new().ttl(ttl));
        let version = Some(self.client.put_with(&key, &value, options).await.unwrap().0);
        let (has_ttl, time) = (ttl.is_some(), sent..Instant::now());
        self.journal.writes.push(Write {
            kind: EventKind::Put,
            key,
            value,
            version,
            has_ttl,
            time,
        });
    }

    /// Puts, deletes or increments each key; several of them atomically.
    async fn change(&mut self, keys: Vec<String>) {
        let (sent, value) = (Instant::now(), self.journal.writes.len().to_string());
        let choose = |key: &String| match self.rng.random_range(0..3) {
            0 => Operation::put(key, &value),
            1 => Operation::delete(key),
            _ => Operation::increment(key, 1),
        };
        let operations = keys.iter().map(choose).collect();
        let outcomes = self.send(operations).await;
        let time = sent..Instant::now();
        for (key, outcome) in keys.into_iter().zip(outcomes) {
            let (kind, value, version) = match outcome {
                Outcome::Put(version) => (EventKind::Put, value.clone(), Some(version.0)),
                Outcome::Increment(sum, version) => {
                    (EventKind::Put, sum.to_string(), Some(version.0))
                }
                Outcome::Delete(true) => (EventKind::Delete, String::new(), None),
                Outcome::Delete(false) | Outcome::Get(_) => continue,
            };
            let time = time.clone();
            self.journal.writes.push(Write { kind, key, value, version, has_ttl: false, time });
        }
    }

    async fn send(&self, operations: Vec<Operation>) -> Vec<Outcome> {
        if operations.len() == 1 {
            return vec![self.client.batch(operations).await.unwrap().remove(0).unwrap()];
        }
        let atomic =
            operations.into_iter().fold(self.client.atomic(), raft_kv_client::Atomic::then);
        match atomic.send().await.unwrap() {
            AtomicOutcome::Held(outcomes) => outcomes,
            failed => panic!("{failed:?} without a condition"),
        }
    }

    /// Sends a command that fails after a put, and so has no event.
    async fn fail(&self, key: &str) {
        let answer = self.client.atomic().put(key, "no number").increment(key, 1).send().await;
        assert!(matches!(answer, Err(raft_kv_client::Error::Plugin { .. })), "{answer:?}");
    }
}
