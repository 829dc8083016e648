//! The node's rules for a test's messages: the bounds of an outbox, and the attempts of requests. The test's side
//! keeps the order of the messages, and runs the mocks.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use raft_kv_sandbox::{Outgoing, SendGate};
use raft_kv_sdk::http::{
    Request, Response,
    calls::{Answer, EndpointSettings, Exchange, Step},
};
use raft_kv_service::calls::{gunzip, idempotency_key};
use raft_kv_topology::{
    mail::{ALLOWANCE, Destination, Head, Scope},
    slot_of,
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Ending, Letter, Result, mail::Hex};

/// Letters are named by their numbers.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Errand {
    /// Asks for a request's next step. An endpoint without a mock has no settings.
    Poll {
        number: u64,
        settings: Option<Settings>,
        hurried: bool,
        recalled: bool,
    },
    /// Gives the mock's response.
    Answer {
        number: u64,
        settings: Settings,
        response: MockResponse,
    },
    /// Takes a letter out of the outbox. A dead one can be sent again.
    End {
        number: u64,
        dead: bool,
    },
    Resend {
        number: u64,
    },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Settings {
    timeout: Option<u64>,
    #[serde(default)]
    retry_statuses: Vec<u16>,
    #[serde(default)]
    trust503: bool,
}

impl From<Settings> for EndpointSettings {
    fn from(given: Settings) -> Self {
        let mut settings = EndpointSettings::default();
        settings.timeout = given.timeout.map_or(settings.timeout, Duration::from_millis);
        (settings.retry_statuses, settings.trust_503) = (given.retry_statuses, given.trust503);
        settings
    }
}

#[derive(Deserialize)]
pub(super) struct MockResponse {
    status: u16,
    headers: Vec<(String, String)>,
    body: Hex,
    delay: u64,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// The counters of the senders that share a slot on any cluster.
    heads: Arc<BTreeMap<u32, Head>>,
    waiting: BTreeMap<u64, (Outgoing, Option<Exchange>)>,
    dead: BTreeMap<u64, Outgoing>,
    count: u64,
}

/// A message's head, destination and size.
fn place_of(sent: &Outgoing) -> (u32, Destination, u64) {
    let mut to = Destination::default();
    (to.scope, to.name) = (sent.kind as i32, sent.to.clone());
    let size = sent.key.len() + sent.payload.len() + sent.from.len() + sent.token.len();
    (slot_of(&sent.from, u32::MAX).0, to, size as u64)
}

impl Outbox {
    /// Refuses the messages of one command for which a node would have no room.
    pub(super) fn gate(&self) -> SendGate {
        let (heads, changed) = (Arc::clone(&self.heads), Mutex::new(BTreeMap::new()));
        SendGate::new(move |sent| {
            if sent.is_turn {
                return 0;
            }
            let ((slot, to, size), mut changed) = (place_of(sent), changed.lock());
            let head: &mut Head = changed
                .entry(slot)
                .or_insert_with(|| heads.get(&slot).cloned().unwrap_or_default());
            head.admit(&to, size, sent.hops, ALLOWANCE).map_or_else(|why| why as u32, |_| 0)
        })
    }

    pub(super) fn add(&mut self, sent: Outgoing) -> Result<Letter> {
        self.count += 1;
        self.insert(self.count, sent)
    }

    fn insert(&mut self, number: u64, sent: Outgoing) -> Result<Letter> {
        let is_request = sent.kind == Scope::Endpoint as u32;
        let request = is_request.then(|| Request::decode(&sent.key, &sent.payload)).transpose()?;
        let exchange = request.map(|request| {
            let drawn = sent.identity.as_ref().map_or(&sent.entropy[16..], |it| &it[..]);
            let key = |own| idempotency_key(own, drawn);
            Exchange::new(&sent.to, (request, sent.time_ms), sent.takes_response, key)
        });
        let (slot, to, size) = place_of(&sent);
        let head = Arc::make_mut(&mut self.heads).entry(slot).or_default();
        head.admit(&to, size, 0, (u64::MAX, u64::MAX))
            .map_err(|_| "its sender has messages waiting for 16 other destinations")?;
        let letter = Letter::of(number, &sent, exchange.as_ref().map(Exchange::request));
        self.waiting.insert(number, (sent, exchange));
        Ok(letter)
    }

    pub(super) fn end(&mut self, number: u64, is_dead: bool) {
        let waiting = self.waiting.remove(&number).map(|(sent, _)| sent);
        if let Some((slot, to, size)) = waiting.as_ref().map(place_of) {
            Arc::make_mut(&mut self.heads).entry(slot).or_default().release(&to, size);
        }
        let sent = waiting.or(self.dead.remove(&number));
        self.dead.extend(sent.filter(|_| is_dead).map(|sent| (number, sent)));
    }

    /// The answer is a `Step` of the kit's `letters.ts`, or null.
    pub(super) fn run(&mut self, errand: Errand, now_ms: u64) -> Result<Value> {
        match errand {
            Errand::Poll { number, settings, hurried, recalled } => {
                let exchange = self.exchange(number)?;
                if recalled {
                    exchange.recall();
                }
                let step = exchange.poll(settings.map(Into::into).as_ref(), now_ms, hurried);
                Ok(shown(step, exchange))
            }
            Errand::Answer { number, settings, response } => {
                let MockResponse { status, headers, body, delay } = response;
                let is_step = self.waiting.get(&number).is_some_and(|(sent, _)| sent.is_step);
                let (exchange, mut response) = (self.exchange(number)?, Response::new(status));
                (response.headers, response.body) = (headers, body.0.into());
                let mut answer = Answer::of_mock(&exchange.request().method, response, is_step);
                if exchange.decodes() {
                    answer.decode(gunzip);
                }
                let reply = (answer, Duration::from_millis(delay));
                let step = exchange.answer(reply, &settings.into(), now_ms);
                Ok(shown(step, exchange))
            }
            Errand::End { number, dead } => {
                self.end(number, dead);
                Ok(Value::Null)
            }
            Errand::Resend { number } => {
                let mut sent = self.dead.remove(&number).ok_or("there is no such dead letter")?;
                sent.time_ms = now_ms;
                self.insert(number, sent).map(|_| Value::Null)
            }
        }
    }

    fn exchange(&mut self, number: u64) -> Result<&mut Exchange> {
        let exchange = self.waiting.get_mut(&number).and_then(|(_, it)| it.as_mut());
        Ok(exchange.ok_or("there is no such request")?)
    }
}

fn shown(step: Step, exchange: &Exchange) -> Value {
    match step {
        Step::Ask => json!("ask"),
        Step::Wait(due_ms) => json!({ "dueMs": due_ms, "error": exchange.error() }),
        Step::End(end) => json!({ "ending": Ending::of_call(end) }),
    }
}
