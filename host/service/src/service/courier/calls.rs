//! Calls to endpoints. They have no order, so each leaves its channel for a task of its own, and one that keeps
//! failing delays no other.

use std::{
    slice,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_sdk::http::Response;
use raft_kv_topology::mail::{Letter, MAX_ANSWER_BYTES, Order, Outcome, Settle, letter_key};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use super::{
    Trouble,
    plan::{ChannelId, Flight, pause},
    proposing::{Holds, Passage, Stage},
    shard::Courier,
};
use crate::meta::Grantee;

/// The calls of a keyspace to an endpoint that a node makes or retries. Later ones wait in their outboxes.
pub(super) const PLACES: usize = 1024;
const PLACE_PATIENCE: Duration = Duration::from_secs(1);
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
/// A call that fails at this age ends as unknown.
const GIVE_UP_MS: u64 = 24 * 3600 * 1000;

pub(super) struct Call {
    endpoint: String,
    id: ChannelId,
    number: u64,
    hops: u32,
    passage: Passage,
    first_tried: Option<Instant>,
    /// Once the endpoint has answered.
    settle: Option<Settle>,
    memory: Option<OwnedSemaphorePermit>,
    holds: Option<Box<Holds>>,
    _place: Option<OwnedSemaphorePermit>,
}

impl Courier {
    /// Takes the first letters of a flight's channels out as calls.
    pub(super) async fn load_calls(&self, mut flight: Flight) -> Vec<Call> {
        let places = self.take_places(&flight).await;
        // Without places, reading still tells the letters' age and whether they were dropped.
        flight.most_letters = places.as_ref().map_or(flight.most_letters, |it| it.num_permits());
        let read = self.read_letters(&mut flight).await;
        let (mut plan, mut calls) = (self.desk.plan.lock(), Vec::new());
        let result = read.and(places).map(|mut places| {
            for parcel in &mut flight.parcels {
                parcel.ended = parcel.letters.len();
                for letter in &parcel.letters {
                    plan.calls.insert((parcel.id.0, letter.number), (letter.sent_ms, None));
                    calls.push(Call::of(parcel.id.clone(), letter, places.split(1)));
                }
            }
        });
        plan.land(flight, result);
        calls
    }

    /// At least one.
    async fn take_places(&self, flight: &Flight) -> Result<OwnedSemaphorePermit, String> {
        let name = &flight.to.name;
        self.check_grant(&Grantee::Endpoint(name.clone()), name)?;
        let places = self.node.places.of((self.desk.keyspace, name.clone()));
        let Ok(Ok(mut taken)) = timeout(PLACE_PATIENCE, Arc::clone(&places).acquire_owned()).await
        else {
            return Err(format!("{PLACES} earlier calls to endpoint {name} have not ended"));
        };
        let more = places.available_permits().min(flight.most_letters - 1);
        if let Ok(more) = places.try_acquire_many_owned(more as u32) {
            taken.merge(more);
        }
        Ok(taken)
    }

    /// Tries until the call's letter is gone.
    pub(super) async fn call(&self, mut call: Call) {
        let (key, mut last) = ((call.id.0, call.number), None);
        // Boxed, so that a call in its pause is small.
        while let Err(trouble) = Box::pin(self.attempt(&mut call)).await {
            let trouble = trouble.after(last.as_ref());
            let pause = pause(trouble.attempts, SHORTEST_PAUSE, LONGEST_PAUSE);
            last = Some(trouble);
            self.desk.plan.lock().calls.entry(key).and_modify(|(_, it)| it.clone_from(&last));
            _ = timeout(pause, self.desk.hurried.notified()).await;
            if let Ok(None) = Box::pin(self.letter_of(&call)).await {
                break;
            }
        }
        self.desk.plan.lock().calls.remove(&key);
    }

    async fn attempt(&self, call: &mut Call) -> Result<(), Trouble> {
        let plain = |error: String| Trouble::new(&error);
        let settle = match call.settle.take() {
            Some(settle) => Some(settle),
            None => self.ask(call).await.map_err(plain)?,
        };
        let Some(mut settle) = settle else { return Ok(()) };
        call.keep(settle.clone(), &self.node.answers);
        (settle.finality, settle.was_held) = Stage::Settle.terms(call.holds.as_deref());
        let (route, orders) =
            (self.own_route().map_err(plain)?, [(call.id.0, Order::Settle(settle))]);
        let answer = self.propose(&route, &orders, call.passage).await.map_err(plain)?.pop();
        let answer = answer.unwrap_or_else(|| Ok(Default::default()));
        let (receipt, trouble) = Stage::Settle.read(answer, &mut call.holds);
        if receipt.passed > 0 {
            self.charge(&[call.hops], receipt.fuel);
            return Ok(());
        }
        let held = call.holds.as_deref_mut().map(|holds| (holds, call.number));
        self.judge(held.into_iter().collect(), self.desk.keyspace).await;
        Err(trouble.unwrap_or_else(|| Trouble::new(&"its shard is busy")))
    }

    /// One request. None if the letter is gone.
    async fn ask(&self, call: &mut Call) -> Result<Option<Settle>, String> {
        self.pace(&[call.hops]).await;
        let turn = self.node.endpoints.turn(self.desk.keyspace, &call.endpoint).await?;
        self.check_grant(&Grantee::Endpoint(call.endpoint.clone()), &call.endpoint)?;
        let Some(letter) = self.letter_of(call).await? else { return Ok(None) };
        let trying_for = call.first_tried.get_or_insert_with(Instant::now).elapsed();
        let age_ms = self.node.raft.unix_ms().saturating_sub(letter.sent_ms);
        let shard = self.node.machine.shard(self.desk.group);
        let is_inherited =
            shard.is_none_or(|shard| shard.mailbox().is_inherited(call.id.0, call.number));
        let outcome = match turn.call(&letter, trying_for, is_inherited).await {
            Ok(outcome) => outcome,
            // A call that has only waited, for a grant or in a backup, still gets some attempts.
            Err(error) if age_ms < GIVE_UP_MS || trying_for < 10 * LONGEST_PAUSE => {
                return Err(error);
            }
            Err(error) => Outcome::unknown(format!("no answer within 24 hours: {error}")),
        };
        let mut settle = Settle::of(slice::from_ref(&letter), vec![outcome]);
        // The stream would keep the memory of the whole row.
        settle.iter_mut().for_each(|settle| settle.stream = letter.stream.to_vec().into());
        Ok(settle)
    }

    async fn letter_of(&self, call: &Call) -> Result<Option<Letter>, String> {
        let (slot, key) = (call.id.0, letter_key(&call.id.1, call.number));
        self.node.read(self.desk.group, move |reader| reader.mail_row(slot, &key)).await
    }
}

impl Call {
    /// Keeps the outcome for a retry. A long answer loses its contents if the node has no memory for it.
    fn keep(&mut self, mut settle: Settle, memory: &Arc<Semaphore>) {
        let outcome = &mut settle.settlements[0].outcome;
        if outcome.data.len() > MAX_ANSWER_BYTES && self.memory.is_none() {
            match Arc::clone(memory).try_acquire_many_owned(outcome.data.len() as u32) {
                Ok(permit) => self.memory = Some(permit),
                Err(_) if outcome.is_done() => *outcome = Outcome::answer_not_kept(),
                Err(_) => outcome.data = Response::new(outcome.code as u16).encode().into(),
            }
        }
        self.settle = Some(settle);
    }

    fn of(id: ChannelId, letter: &Letter, place: Option<OwnedSemaphorePermit>) -> Self {
        Call {
            endpoint: letter.to.name.clone(),
            id,
            number: letter.number,
            hops: letter.hops,
            passage: if letter.token.is_empty() { Passage::Free } else { Passage::Own },
            first_tried: None,
            settle: None,
            memory: None,
            holds: None,
            _place: place,
        }
    }
}
