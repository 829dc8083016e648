//! A queue whose producer is faster than its consumers, with poison messages.
//!
//! Each accepted message is acknowledged or becomes a dead letter, once, and no refused one appears.
//! Deliveries keep to the limit. The quota refuses only the producer, and bounds the queue.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
    time::Instant,
};

use raft_kv_client::{Error, RaftKVClient};
use serde_json::{Value, json};

use super::{Run, Situation, TIMEOUT, pause};

pub(super) const QUOTA_BYTES: u64 = 32 << 10;
const BODY_BYTES: usize = 1 << 10;
const SEND_EVERY_MS: u64 = 40;
/// The quota is soft. This allows for the sends of 20 s, in which sizes travel through faults.
const MAX_MESSAGES: u64 = QUOTA_BYTES / BODY_BYTES as u64 + 20_000 / SEND_EVERY_MS;
const MAX_DELIVERIES: u64 = 2;
const NAME: &str = "mail";

/// Messages go by the numbers in their bodies.
#[derive(Default)]
struct Record {
    accepted: BTreeSet<u64>,
    doubtful: BTreeSet<u64>,
    deliveries: BTreeSet<(u64, u64)>,
    ended: BTreeSet<u64>,
    acks: u64,
    is_full: bool,
    is_produced: bool,
    is_drained: bool,
}

struct Queue {
    client: RaftKVClient,
    run: Arc<Run>,
    record: Mutex<Record>,
}

fn number_of(message: &Value) -> u64 {
    message["body"].as_str().unwrap().trim().parse().unwrap()
}

impl Queue {
    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap()
    }

    async fn apply(&self, command: Value) -> Result<Value, Error> {
        let answer = self.client.apply(NAME, command.to_string()).await?;
        Ok(serde_json::from_slice(&answer).unwrap())
    }

    async fn query(&self, op: &str) -> Value {
        let answer = self.client.query(NAME, json!({"op": op}).to_string()).await;
        serde_json::from_slice(&answer.unwrap()).unwrap()
    }

    /// Ends with an accepted message, so the quota has to open again.
    async fn produce(&self) {
        let (mut number, mut acks_at_refusal) = (0, None);
        while !self.run.is_over() || acks_at_refusal.is_some() {
            number += 1;
            let began = Instant::now();
            let (acks, body) = (self.record().acks, format!("{number:BODY_BYTES$}"));
            match self.apply(json!({"op": "send", "body": body})).await {
                Ok(_) => {
                    self.record().accepted.insert(number);
                    acks_at_refusal = None;
                }
                Err(Error::QuotaExceeded { .. }) => {
                    self.run.note(Situation::SendRefused);
                    if acks_at_refusal.is_some_and(|before| before < acks) {
                        self.run.note(Situation::AckedWhileFull);
                    }
                    acks_at_refusal = Some(self.record().acks);
                }
                // The quota can refuse the retry of an attempt that got no answer. That ends it early.
                Err(error) if error.may_have_taken_effect() && began.elapsed() < TIMEOUT / 2 => {
                    self.record().doubtful.insert(number);
                }
                Err(error) => panic!("send: {error:?}"),
            }
            self.record().is_full = acks_at_refusal.is_some();
            pause(SEND_EVERY_MS).await;
        }
        self.record().is_produced = true;
    }

    async fn consume(&self) {
        while !self.record().is_drained {
            match self.apply(json!({"op": "receive", "visibility_ms": 1000, "max": 2})).await {
                Ok(answer) => {
                    for message in answer["messages"].as_array().unwrap() {
                        self.handle(message).await;
                    }
                }
                // These messages come back after their timeout.
                Err(Error::AnswerNotKept { .. }) => {}
                Err(error) => panic!("receive: {error:?}"),
            }
            let hurries = self.record().is_full || self.run.is_over();
            pause(if hurries { 20 } else { 500 }).await;
        }
    }

    /// Of ten messages, one always times out and one is always given back.
    async fn handle(&self, message: &Value) {
        let (number, delivery) = (number_of(message), message["delivery"].as_u64().unwrap());
        let is_new = self.record().deliveries.insert((number, delivery));
        assert!(is_new && delivery <= MAX_DELIVERIES, "delivery {delivery} of {number}");
        let id = &message["id"];
        let command = match number % 10 {
            1 => return,
            2 => json!({"op": "extend", "id": id, "delivery": delivery, "visibility_ms": 0}),
            _ => json!({"op": "ack", "id": id, "delivery": delivery}),
        };
        match self.apply(command.clone()).await {
            Ok(_) if command["op"] == "ack" => {
                self.end(number);
                self.record().acks += 1;
            }
            // A fault can outlast the timeout.
            Ok(_) | Err(Error::Plugin { code: 1 | 2, .. }) => {}
            Err(error) => panic!("{command}: {error:?}"),
        }
    }

    fn end(&self, number: u64) {
        assert!(self.record().ended.insert(number), "message {number} has ended twice");
    }

    /// Drops the dead letters and checks the size, until the queue is drained. Returns the largest size.
    async fn tend(&self) -> u64 {
        let mut largest = 0;
        while !self.record().is_drained {
            pause(200).await;
            let page = self.query("dead").await;
            for letter in page["dead"].as_array().unwrap() {
                assert_eq!(letter["deliveries"], MAX_DELIVERIES);
                self.end(number_of(letter));
                self.apply(json!({"op": "drop_dead", "id": letter["id"]})).await.unwrap();
                self.run.note(Situation::DeadLetter);
            }
            let is_produced = self.record().is_produced;
            let status = self.query("status").await;
            let size = status["messages"].as_u64().unwrap() + status["dead"].as_u64().unwrap_or(0);
            assert!(size <= MAX_MESSAGES, "{status}");
            largest = largest.max(size);
            self.record().is_drained = is_produced && size == 0;
        }
        largest
    }
}

pub(super) async fn work(client: RaftKVClient, run: Arc<Run>) {
    let queue = Queue { client, run, record: Mutex::default() };
    queue.apply(json!({"op": "configure", "max_deliveries": MAX_DELIVERIES})).await.unwrap();
    let (largest, ..) =
        tokio::join!(queue.tend(), queue.produce(), queue.consume(), queue.consume());
    let Record { accepted, doubtful, ended, .. } = queue.record.into_inner().unwrap();
    assert_eq!(&accepted - &ended, BTreeSet::new(), "these were lost");
    assert_eq!(
        &ended - &(&accepted | &doubtful),
        BTreeSet::new(),
        "these were refused, and yet delivered"
    );
    println!(
        "the queue accepted {} messages, left {} in doubt, and held at most {largest}",
        accepted.len(),
        doubtful.len()
    );
}
