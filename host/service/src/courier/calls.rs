//! Calls to endpoints. They have no order, so each leaves its channel for a task of its own, and one that keeps
//! failing delays no other. A call that waits has a [`Seat`] in memory, and nothing else.

use std::{
    convert::Infallible,
    future::pending,
    slice,
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

use raft_kv_engine::ShardReader;
use raft_kv_sdk::http::{
    Request, Response,
    calls::{Again, Attempts, KEY_LASTS_MS, LONGEST_PAUSE, MAX_RESPONSE_LEN, pause_after},
};
use raft_kv_topology::{
    mail::{
        FirstAttempt, Letter, MAX_ANSWER_BYTES, Order, Outcome, OutcomeKind, Settle,
        first_attempt_key, letter_key,
    },
    meta::Grantee,
};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{sleep, timeout},
};

use super::{
    Trouble,
    first_attempt::LONG_WAIT,
    plan::{ChannelId, Flight, spread},
    proposing::{Holds, Passage, Stage},
    shard::Courier,
};
use crate::endpoints::{Party, Room, Seat, Turn, calls::outcome_of};

/// The short answers that a keyspace's calls may keep for their callbacks. Beyond them no request begins.
pub(super) const UNSETTLED_BYTES: usize = 32 << 20;
/// The answers of up to 2 MiB that a node is receiving or settling for workflows' steps.
pub(super) const LONG_ANSWERS: usize = 32;

pub(super) struct Call {
    endpoint: String,
    pub(super) id: ChannelId,
    pub(super) number: u64,
    hops: u32,
    passage: Passage,
    party: Party,
    pub(super) attempts: Attempts,
    /// Whether an order that calls it untried was proposed, and may still be applied.
    pub(super) may_be_noted: AtomicBool,
    wake: Arc<Notify>,
    answered: Option<Box<Answered>>,
    seat: Seat,
}

/// What its shard has of a call.
pub(super) struct Stored {
    pub(super) letter: Letter,
    is_recalled: bool,
    /// No attempt began earlier. None if none has.
    pub(super) earliest_ms: Option<u64>,
}

/// An outcome that has yet to be settled.
struct Answered {
    settle: Settle,
    holds: Option<Box<Holds>>,
    _memory: [Option<OwnedSemaphorePermit>; 3],
}

/// Why a call waits.
enum Setback {
    /// It lacks a grant, or its endpoint.
    Closed(String),
    Failed(Again),
    Other(Trouble),
}

impl From<String> for Setback {
    fn from(error: String) -> Self {
        Setback::Other(Trouble::new(&error))
    }
}

impl Courier {
    /// Takes the first letters of a flight's channels out as calls.
    pub(super) async fn load_calls(&self, mut flight: Flight) -> Vec<Call> {
        let read = self.read_letters(&mut flight).await;
        let (name, mut calls) = (flight.to.name.clone(), Vec::new());
        let room = self.room_of(&name);
        for parcel in &mut flight.parcels {
            let seat = || room.enter(self.desk.keyspace, false);
            for (letter, seat) in parcel.letters.iter().zip(std::iter::from_fn(seat)) {
                calls.extend(self.call_of(&parcel.id, letter, seat, false));
                parcel.ended += 1;
            }
        }
        let is_full = calls.is_empty() && flight.parcels.iter().any(|it| !it.letters.is_empty());
        let result = read.and_then(|_| match is_full {
            true => self.check_open(&name).and(Err(format!(
                "the earlier calls to endpoint {name} have not ended, and fill its calls-in-memory"
            ))),
            false => Ok(()),
        });
        self.desk.plan.lock().land(flight, result);
        calls
    }

    pub(super) fn room_of(&self, endpoint: &str) -> Arc<Room> {
        self.node.endpoints.room(endpoint, self.is_open(endpoint))
    }

    /// None if the letter has a call already.
    pub(super) fn call_of(
        &self,
        id: &ChannelId,
        letter: &Letter,
        seat: Seat,
        was_tried: bool,
    ) -> Option<Call> {
        let wake =
            self.desk.plan.lock().calls.add((id.0, letter.number), letter.sent_ms, &letter.from)?;
        let request = Request::decode(&letter.key, &letter.payload);
        let terms = request.map(|mut it| it.take_terms(letter.sent_ms)).unwrap_or_default();
        let lineage = self.node.machine.shard(self.desk.group).map(|it| it.record().lineage);
        let restored = lineage.filter(|lineage| lineage.restored_from.is_some());
        let restored_ms = restored.map(|lineage| lineage.generation.founded_ms());
        // The history that was lost may have used the key.
        let may_be_repeat = (letter.has_cause || terms.key.is_some())
            && restored_ms.is_some_and(|it| letter.sent_ms < it + KEY_LASTS_MS);
        let mut attempts = Attempts::new(&terms, letter.sent_ms, letter.takes_response);
        attempts.is_inherited = was_tried || may_be_repeat || self.is_inherited(id, letter.number);
        Some(Call {
            endpoint: letter.to.name.clone(),
            id: id.clone(),
            number: letter.number,
            hops: letter.hops,
            passage: if letter.token.is_empty() { Passage::Free } else { Passage::Own },
            party: Party::of(self.desk.keyspace, letter, was_tried),
            attempts,
            may_be_noted: AtomicBool::new(false),
            wake,
            answered: None,
            seat,
        })
    }

    pub(super) fn is_inherited(&self, id: &ChannelId, number: u64) -> bool {
        let shard = self.node.machine.shard(self.desk.group);
        shard.is_none_or(|shard| shard.mailbox().is_inherited(id.0, number))
    }

    pub(super) fn is_open(&self, endpoint: &str) -> bool {
        self.node.endpoints.has(endpoint) && self.check_open(endpoint).is_ok()
    }

    fn check_open(&self, endpoint: &str) -> Result<(), String> {
        self.check_grant(&Grantee::Endpoint(endpoint.to_owned()), endpoint)?;
        self.node.endpoints.check(endpoint)
    }

    /// Tries until the call's letter is gone, or the call has to give up its seat.
    pub(super) async fn call(&self, mut call: Call) {
        let key = (call.id.0, call.number);
        while let Err(setback) = self.advance(&mut call).await {
            let is_timed = match setback {
                Setback::Closed(_) => call.attempts.has_deadline(),
                Setback::Failed(_) => true,
                Setback::Other(_) => false,
            };
            let left = call.attempts.time_left(self.node.raft.unix_ms()).filter(|_| is_timed);
            let (trouble, wait) = match setback {
                Setback::Closed(error) => {
                    Box::pin(self.note_untried(&call)).await;
                    self.desk.plan.lock().calls.note_closed(key, &call.endpoint, &error);
                    (None, LONGEST_PAUSE)
                }
                Setback::Failed(Again { wait, .. }) if !call.seat.is_kept() => {
                    return self.desk.plan.lock().calls.shelve(&call.id, call.number, wait);
                }
                Setback::Failed(Again { error, wait }) => (Some(Trouble::new(&error)), wait),
                Setback::Other(trouble) => (Some(trouble), Duration::ZERO),
            };
            let failures = trouble.map_or(0, |it| self.desk.plan.lock().calls.note(key, it));
            let wait = wait.max(spread(pause_after(failures)));
            if !self.rest(&mut call, left.map_or(wait, |left| left.min(wait))).await {
                break;
            }
        }
        self.desk.plan.lock().calls.remove(key);
    }

    /// Ends early when the call is woken. False if its letter is gone.
    async fn rest(&self, call: &mut Call, time: Duration) -> bool {
        let until = Instant::now() + time;
        loop {
            let part = until.saturating_duration_since(Instant::now()).min(LONGEST_PAUSE);
            let is_woken = timeout(part, call.wake.notified()).await.is_ok();
            let was_recalled = call.attempts.is_recalled;
            if let Ok(None) = Box::pin(self.letter_of(call)).await {
                return false;
            }
            if is_woken || call.attempts.is_recalled != was_recalled || Instant::now() >= until {
                return true;
            }
        }
    }

    /// Its steps are boxed, so that a call that waits is small.
    async fn advance(&self, call: &mut Call) -> Result<(), Setback> {
        while call.answered.is_none() {
            let turn = self.await_turn(call).await?;
            if !Box::pin(self.ask(call, turn)).await? {
                break;
            }
        }
        Box::pin(self.settle_call(call)).await
    }

    /// None once the call is out of time.
    async fn await_turn(&self, call: &Call) -> Result<Option<Box<Turn>>, Setback> {
        let (name, left) = (&call.endpoint, call.attempts.time_left(self.node.raft.unix_ms()));
        match self.check_open(name) {
            Err(error) if !(call.attempts.has_deadline() && left == Some(Duration::ZERO)) => {
                return Err(Setback::Closed(error));
            }
            _ if left == Some(Duration::ZERO) => return Ok(None),
            _ => {}
        }
        let turn = async {
            Box::pin(self.pace(&[call.hops])).await;
            let share = || self.share_of_rate(name);
            self.node.endpoints.turn(name, (call.party, &call.attempts), share).await.map(Box::new)
        };
        let noting = async {
            sleep(LONG_WAIT).await;
            Box::pin(self.note_untried(call)).await;
            pending::<Infallible>().await
        };
        tokio::select! {
            biased;
            turn = timeout(left.unwrap_or(Duration::MAX), turn) => {
                turn.ok().transpose().map_err(Setback::Closed)
            }
            never = noting => match never {},
        }
    }

    /// The part that this node leads of the shards that may call an endpoint.
    fn share_of_rate(&self, endpoint: &str) -> f64 {
        let (node, grantee) = (&self.node, Grantee::Endpoint(endpoint.to_owned()));
        let meta = Arc::clone(&node.meta.copy());
        let granted =
            meta.user_shards().filter(|it| node.routing.is_granted(it.keyspace.id, &grantee));
        let (led, all) = granted.fold((0, 0), |(led, all), shard| {
            (led + u32::from(node.raft.leads(shard.group)), all + 1_u32)
        });
        f64::from(led.max(1)) / f64::from(all.max(1))
    }

    /// Makes one request, or gives up. False if the call's letter is gone. The call also stays unanswered if it has
    /// no turn, and its stored first attempt leaves it time.
    async fn ask(&self, call: &mut Call, turn: Option<Box<Turn>>) -> Result<bool, Setback> {
        let Some(letter) = self.letter_of(call).await? else { return Ok(false) };
        let room = self.node.unsettled.of(self.desk.keyspace);
        let Ok(mut short) = room.try_acquire_many_owned(MAX_ANSWER_BYTES as u32) else {
            return Err("the answers of earlier calls wait for their callbacks".to_owned().into());
        };
        let clock = || self.node.raft.unix_ms();
        call.attempts.is_inherited |= self.is_inherited(&call.id, call.number);
        if call.attempts.time_left(clock()) != Some(Duration::ZERO) {
            if turn.is_none() {
                return Ok(true);
            }
            Box::pin(self.note_attempt(call, &letter)).await?;
        }
        let attempts = &mut call.attempts;
        let mut places = None;
        let mut outcome = match turn {
            Some(turn) if attempts.time_left(clock()) != Some(Duration::ZERO) => {
                self.check_open(&call.endpoint).map_err(Setback::Closed)?;
                let room = async { places = Some(self.places_for_long_answer().await) };
                turn.call(&letter, attempts, clock, room).await.map_err(Setback::Failed)?
            }
            _ => {
                let trouble = self.desk.plan.lock().trouble_of(call.id.0, &letter);
                outcome_of(attempts.expired(trouble.as_ref().map(|it| &*it.error)))
            }
        };
        if letter.is_step
            && (attempts.count() > 1 || !outcome.is_done())
            && let Some(trouble) = self.desk.plan.lock().trouble_of(call.id.0, &letter)
        {
            outcome = outcome.after(attempts.count() as u32, &trouble.error);
        }
        let places = places.filter(|_| size_of_outcome(&outcome) > MAX_RESPONSE_LEN);
        let [long, place] = places.unwrap_or_else(|| [fit(&mut outcome, &self.node.answers), None]);
        let short = short.split(size_of_outcome(&outcome).min(MAX_ANSWER_BYTES));
        call.answered = Settle::of(slice::from_ref(&letter), vec![outcome]).map(|mut settle| {
            // The stream would keep the memory of the whole row.
            settle.stream = letter.stream.to_vec().into();
            Box::new(Answered { settle, holds: None, _memory: [short, long, place] })
        });
        Ok(true)
    }

    /// The keyspace's place, and the node's.
    async fn places_for_long_answer(&self) -> [Option<OwnedSemaphorePermit>; 2] {
        let share = self.node.long_answer_shares.of(self.desk.keyspace).acquire_owned().await;
        [share.ok(), Arc::clone(&self.node.long_answers).acquire_owned().await.ok()]
    }

    async fn settle_call(&self, call: &mut Call) -> Result<(), Setback> {
        let Some(Answered { settle, holds, .. }) = call.answered.as_deref_mut() else {
            return Ok(());
        };
        // Only this leader knows that a call which it gave up had no effect: the next one may make an attempt.
        let is_refused = settle.settlements[0].outcome.kind() == OutcomeKind::Refused;
        let direct = is_refused && call.attempts.has_terms && !call.attempts.is_inherited;
        if direct && self.is_inherited(&call.id, call.number) {
            call.answered = None;
            return Err("its shard has changed its leader".to_owned().into());
        }
        (settle.finality, settle.was_held) = Stage::Settle.terms(holds.as_deref());
        let (route, orders) = (self.own_route()?, [(call.id.0, Order::Settle(settle.clone()))]);
        let answers = self.node.order_within_room(&route, &orders, call.passage, direct).await;
        let answer = answers.map_err(|error| error.to_string())?.pop();
        let answer = answer.unwrap_or_else(|| Ok(Default::default()));
        let (receipt, trouble) = Stage::Settle.read(answer, holds);
        if receipt.passed > 0 {
            self.charge(&[call.hops], receipt.fuel);
            return Ok(());
        }
        let held = holds.as_deref_mut().map(|holds| (holds, call.number));
        self.judge(held.into_iter().collect(), self.desk.keyspace).await;
        Err(Setback::Other(trouble.unwrap_or_else(|| Trouble::new(&"its shard is busy"))))
    }

    /// Also notes whether its run has recalled it, and when it was first attempted.
    async fn letter_of(&self, call: &mut Call) -> Result<Option<Letter>, String> {
        let Some(stored) = self.stored(call).await? else { return Ok(None) };
        if stored.is_recalled {
            call.attempts.recall();
        }
        call.attempts.inherited_ms = stored.earliest_ms;
        Ok(Some(stored.letter))
    }

    pub(super) async fn stored(&self, call: &Call) -> Result<Option<Stored>, String> {
        let (slot, key) = (call.id.0, letter_key(&call.id.1, call.number));
        let shard = self.node.machine.shard(self.desk.group);
        let generation = shard.ok_or("its shard has moved")?.record().lineage.generation.0;
        let read = move |reader: &ShardReader| {
            let Some(letter) = reader.mail_row::<Letter>(slot, &key)? else { return Ok(None) };
            let first = reader.mail_row(slot, &first_attempt_key(letter.number))?;
            let earliest_ms = FirstAttempt::earliest_ms(first, &letter, generation);
            Ok(Some(Stored {
                is_recalled: reader.is_recalled(slot, &letter)?,
                earliest_ms,
                letter,
            }))
        };
        self.node.read(self.desk.group, read).await
    }
}

fn size_of_outcome(outcome: &Outcome) -> usize {
    outcome.data.len() + outcome.response.len()
}

/// A long answer loses its contents if the node has no memory for it.
fn fit(outcome: &mut Outcome, memory: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    let bytes = Some(size_of_outcome(outcome)).filter(|bytes| *bytes > MAX_ANSWER_BYTES)?;
    let permit = Arc::clone(memory).try_acquire_many_owned(bytes as u32).ok();
    if permit.is_none() && outcome.is_done() {
        *outcome = Outcome::answer_not_kept();
    } else if permit.is_none() {
        let long =
            if outcome.response.is_empty() { &mut outcome.data } else { &mut outcome.response };
        let status = Response::decode(long).map_or(0, |response| response.status);
        *long = Response::new(status).encode().into();
    }
    permit
}
