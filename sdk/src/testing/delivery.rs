//! Delivers a test host's messages to its own keys and to mocks, and runs their callbacks.

use std::collections::{BTreeMap, VecDeque};
use std::mem::{replace, take};
use std::sync::{Mutex, PoisonError};

use super::{DeadLetter, Sent, TestHost};
use crate::http::{Request, Response};
use crate::mail::{Destination, MAX_ANSWER_LEN, MAX_MESSAGE_LEN, Origin, Outcome, Sender};
use crate::{Failure, StateMachine, codes};

/// More handlers and callbacks than this in one delivery are taken for an endless exchange.
const MAX_STEPS: u32 = 200_000;

/// Makes an attempt at a time, and gives `None` if it is to be repeated. The mutex keeps a test host `Sync`.
type Mock = Mutex<Box<dyn FnMut(&mut Sent, u64) -> Option<Outcome> + Send>>;
pub(super) type Mocks = BTreeMap<(u32, String), Mock>;

impl<M: StateMachine> TestHost<M> {
    /// Delivers the waiting messages, those that they cause, and their callbacks. A message to a keyspace
    /// or endpoint without a mock keeps waiting, as one without a grant does. A handler runs in its sender's slot.
    ///
    /// # Errors
    /// The failure of the first new dead letter, or of a workflow run that is newly held. The other messages are
    /// delivered even so.
    ///
    /// # Panics
    /// After 200,000 handlers and callbacks.
    pub fn deliver(&mut self) -> Result<(), Failure> {
        self.check_no_transaction();
        self.take_turns();
        let (mut held, mut result, mut steps) = (VecDeque::new(), Ok(()), 0);
        while let Some(mut sent) = self.outbox.waiting.pop_front() {
            if let Some(outcome) = sent.outcome.clone() {
                result = result.and(self.settle(sent, outcome));
            } else {
                sent.outcome = self.attempt(&mut sent);
                if sent.outcome.is_none() {
                    held.push_back(sent);
                    continue;
                }
                self.outbox.waiting.push_back(sent);
            }
            steps += 1;
            assert!(steps <= MAX_STEPS, "the handlers and callbacks keep sending messages");
        }
        self.outbox.waiting = held;
        self.outbox.held.take().map_or(result, Err)
    }

    /// Sets the mock of an endpoint. Its requests have an `idempotency-key`. After a status that a node
    /// retries, each delivery tries once more, within the request's limits.
    pub fn on_http(
        &mut self,
        endpoint: &str,
        mut mock: impl FnMut(&Request) -> Response + Send + 'static,
    ) {
        self.mock(Destination::Endpoint(endpoint), move |sent, now_ms| {
            match Request::decode(&sent.key, &sent.payload) {
                Ok(mut request) => {
                    let mut terms = request.take_terms(sent.place.time_ms);
                    let key = terms.key.take().unwrap_or_else(|| format!("{:032x}", sent.number));
                    let ask = || mock(&request.with_header("idempotency-key", key));
                    sent.attempts.next(&terms, (sent.place.time_ms, now_ms), ask)
                }
                Err(problem) => {
                    let message = format!("invalid_request: {problem}");
                    Some(Outcome::Refused(Failure::new(codes::OBJECT + 400, message).into()))
                }
            }
        });
    }

    /// Sets the mock of another keyspace. It may pass the message to another test host's
    /// [`receive`](Self::receive).
    pub fn on_keyspace(
        &mut self,
        name: &str,
        mut mock: impl FnMut(&Sent) -> Result<Vec<u8>, Failure> + Send + 'static,
    ) {
        self.mock(Destination::Keyspace(name), move |sent, _| Some(of_result(mock(sent), sent)));
    }

    /// Applies a command to the [key in use](Self::set_key) as a message from the key `from` of a keyspace,
    /// or with `None` of its own.
    pub fn receive(
        &mut self,
        keyspace: Option<&str>,
        from: impl AsRef<[u8]>,
        command: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let sender = Sender { keyspace: keyspace.map(Into::into), key: from.as_ref().into() };
        self.apply_mail(self.slot, &self.key.clone(), Origin::Message(sender).encode(None), command)
    }

    /// The messages that wait, oldest first.
    #[must_use]
    pub fn outbox(&self) -> &VecDeque<Sent> {
        &self.outbox.waiting
    }

    /// The dead letters, oldest first.
    #[must_use]
    pub fn dead_letters(&self) -> &[DeadLetter] {
        &self.outbox.dead
    }

    /// Sends the dead letters again, or runs only the callback where that failed. Then it
    /// [delivers](Self::deliver). Like `outbox retry --all`, it sends none whose outcome is unknown.
    pub fn retry_dead_letters(&mut self) -> Result<(), Failure> {
        for DeadLetter { mut message, failure } in take(&mut self.outbox.dead) {
            if message.token.is_empty() {
                if let Some(Outcome::Unknown(_)) = message.outcome {
                    self.outbox.dead.push(DeadLetter { message, failure });
                    continue;
                }
                (message.outcome, message.place.time_ms) = (None, self.time_ms);
                message.attempts = Default::default();
            }
            self.outbox.push(message);
        }
        self.deliver()
    }

    /// Removes the dead letters, as an operator's `outbox drop --all` does.
    pub fn drop_dead_letters(&mut self) {
        for DeadLetter { message: Sent { place, from, token, .. }, .. } in
            take(&mut self.outbox.dead)
        {
            if !token.is_empty() {
                // A node ignores its failure too.
                let origin = Origin::Dropped { token }.encode(None);
                let _ = self.apply_mail(place.slot, &from, origin, &[]);
            }
        }
    }

    /// Ends the waiting messages as unknown, as an operator's `outbox drop` does.
    ///
    /// # Errors
    /// The failure of the first new dead letter.
    pub fn drop_waiting(&mut self) -> Result<(), Failure> {
        self.drop_where(|_| true)
    }

    pub(super) fn drop_where(&mut self, is_meant: impl Fn(&Sent) -> bool) -> Result<(), Failure> {
        let (dropped, kept) = take(&mut self.outbox.waiting).into_iter().partition(is_meant);
        self.outbox.waiting = kept;
        let mut result = Ok(());
        for sent in dropped {
            result =
                result.and(self.settle(sent, Outcome::Unknown("an operator dropped it".into())));
        }
        result
    }

    fn mock(
        &mut self,
        to: Destination<'_>,
        mock: impl FnMut(&mut Sent, u64) -> Option<Outcome> + Send + 'static,
    ) {
        let (kind, name) = to.parts();
        self.mocks.insert((kind, name.into()), Mutex::new(Box::new(mock)));
    }

    fn attempt(&mut self, sent: &mut Sent) -> Option<Outcome> {
        if sent.to() == Destination::Own {
            let origin = Origin::Message(Sender { keyspace: None, key: sent.from.clone() });
            let result =
                self.apply_mail(sent.place.slot, &sent.key, origin.encode(None), &sent.payload);
            return Some(of_result(result, sent));
        }
        #[cfg(feature = "objects")]
        if let Some(outcome) = self.recalled(sent) {
            return Some(outcome);
        }
        let mock = self.mocks.get_mut(&sent.to)?.get_mut().unwrap_or_else(PoisonError::into_inner);
        mock(sent, self.time_ms)
    }

    fn settle(&mut self, mut message: Sent, outcome: Outcome) -> Result<(), Failure> {
        self.outbox.load(message.place.slot).remove(&message);
        message.outcome = Some(outcome.clone());
        let result = match outcome {
            outcome if !message.token.is_empty() => self.call_back(&message, outcome),
            Outcome::Done(_) => Ok(()),
            Outcome::Refused(refused) => Err(refused.failure()),
            Outcome::Unknown(reason) => {
                Err(Failure::new(codes::OBJECT + 500, format!("outcome_unknown: {reason}")))
            }
        };
        result.inspect_err(|failure| {
            self.outbox.dead.push(DeadLetter { message, failure: failure.clone() })
        })
    }

    pub(super) fn call_back(&mut self, message: &Sent, outcome: Outcome) -> Result<(), Failure> {
        let origin = Origin::Callback { token: message.token.clone(), outcome };
        let origin = origin.encode(message.attempts.last.as_ref());
        let mut run = |command: &[u8]| {
            self.apply_mail(message.place.slot, &message.from, origin.clone(), command)
        };
        let response = match run(&[]) {
            Err(failure) if message.is_step() => {
                run(format!("$aside {}", failure.message).as_bytes()).map_err(|_| failure)
            }
            other => other,
        }?;
        if message.is_step() && !response.is_empty() {
            let cause = format!("held: {}", String::from_utf8_lossy(&response));
            self.outbox.held.get_or_insert(Failure::new(codes::OBJECT + 500, cause));
        }
        Ok(())
    }

    fn apply_mail(
        &mut self,
        slot: u32,
        key: &[u8],
        origin: Vec<u8>,
        command: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let in_use =
            (replace(&mut self.slot, slot), replace(&mut self.key, key.into()), self.caller.take());
        self.origin = Some(origin);
        let result = self.apply(command);
        (self.slot, self.key, self.caller) = in_use;
        result
    }
}

fn of_result(result: Result<Vec<u8>, Failure>, sent: &Sent) -> Outcome {
    let most = if sent.is_step() { MAX_MESSAGE_LEN } else { MAX_ANSWER_LEN };
    match result {
        Ok(answer) => Outcome::Done((answer.len() <= most).then_some(answer)),
        Err(failure) => Outcome::Refused(failure.into()),
    }
}
