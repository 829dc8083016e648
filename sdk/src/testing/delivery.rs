//! Delivers a test host's messages to its own keys and to mocks, and runs their callbacks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::{replace, take};
use std::sync::{Mutex, PoisonError};

use super::{DeadLetter, Sent, TestHost, endpoints::Endpoint};
use crate::http::calls::failure_of;
use crate::mail::{Destination, MAX_ANSWER_LEN, MAX_STEP_ANSWER_LEN, Origin, Outcome, Sender};
use crate::{Failure, StateMachine, codes};

/// More handlers and callbacks than this in one delivery are taken for an endless exchange.
const MAX_STEPS: u32 = 200_000;

/// The mutex keeps a test host `Sync`.
type Mock = Mutex<Box<dyn FnMut(&Sent) -> Result<Vec<u8>, Failure> + Send>>;

#[derive(Default)]
pub(super) struct Mocks {
    keyspaces: BTreeMap<String, Mock>,
    pub(super) endpoints: BTreeMap<String, Endpoint>,
}

impl<M: StateMachine> TestHost<M> {
    /// Delivers the waiting messages, those that they cause, and their callbacks. A message to a keyspace
    /// or endpoint without a mock keeps waiting, as one without a grant does. A handler runs in its sender's slot.
    ///
    /// No time passes. A request that has failed is tried once more, unless its `Retry-After` forbids that.
    ///
    /// # Errors
    /// The failure of the first new dead letter, or of a workflow run that is newly held. The other messages are
    /// delivered even so.
    ///
    /// # Panics
    /// After 200,000 handlers and callbacks.
    pub fn deliver(&mut self) -> Result<(), Failure> {
        self.deliver_only(|_| true)
    }

    /// [Delivers](Self::deliver) only the messages that match, so that a test chooses the order of answers:
    /// `deliver_only(|sent| sent.key == b"jam")`. As on a node, no message overtakes another between the same keys.
    pub fn deliver_only(&mut self, matches: impl FnMut(&Sent) -> bool) -> Result<(), Failure> {
        self.deliver_some(matches, true)
    }

    /// Delivers what a node would have delivered by now.
    pub(super) fn deliver_due(&mut self) -> Result<(), Failure> {
        self.deliver_some(|_| true, false)
    }

    fn deliver_some(
        &mut self,
        mut matches: impl FnMut(&Sent) -> bool,
        is_hurried: bool,
    ) -> Result<(), Failure> {
        self.check_no_transaction();
        self.take_turns();
        let (mut steps, mut before) = (0, 0);
        let mut result = self.try_each(&mut matches, is_hurried, &mut steps);
        // A step may have recalled a request that was tried before it.
        while replace(&mut before, steps) < steps {
            result = result.and(self.try_each(&mut matches, false, &mut steps));
        }
        self.outbox.held.take().map_or(result, Err)
    }

    /// Tries each message once, also those that are sent meanwhile.
    fn try_each(
        &mut self,
        matches: &mut impl FnMut(&Sent) -> bool,
        is_hurried: bool,
        steps: &mut u32,
    ) -> Result<(), Failure> {
        let (mut held, mut passed_over, mut result) = (VecDeque::new(), BTreeSet::new(), Ok(()));
        while let Some(mut sent) = self.outbox.waiting.pop_front() {
            let pair = || (sent.to.clone(), sent.from.clone(), sent.key.clone());
            if !matches(&sent) || (!passed_over.is_empty() && passed_over.contains(&pair())) {
                passed_over.extend((!matches!(sent.to(), Destination::Endpoint(_))).then(pair));
                held.push_back(sent);
                continue;
            }
            if let Some(outcome) = sent.outcome.clone() {
                result = result.and(self.settle(sent, outcome));
            } else {
                sent.outcome = self.attempt(&mut sent, is_hurried);
                if sent.outcome.is_none() {
                    held.push_back(sent);
                    continue;
                }
                self.outbox.waiting.push_back(sent);
            }
            *steps += 1;
            assert!(*steps <= MAX_STEPS, "the handlers and callbacks keep sending messages");
        }
        self.outbox.waiting = held;
        result
    }

    /// Sets the mock of another keyspace. It may pass the message to another test host's
    /// [`receive`](Self::receive).
    pub fn on_keyspace(
        &mut self,
        name: &str,
        mock: impl FnMut(&Sent) -> Result<Vec<u8>, Failure> + Send + 'static,
    ) {
        self.mocks.keyspaces.insert(name.into(), Mutex::new(Box::new(mock)));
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
                message.call = Default::default();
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

    /// `None` if the message keeps waiting.
    fn attempt(&mut self, sent: &mut Sent, is_hurried: bool) -> Option<Outcome> {
        let result = match sent.to() {
            Destination::Own => {
                let origin = Origin::Message(Sender { keyspace: None, key: sent.from.clone() });
                self.apply_mail(sent.place.slot, &sent.key, origin.encode(None), &sent.payload)
            }
            Destination::Keyspace(name) => {
                let mock = self.mocks.keyspaces.get_mut(name)?;
                mock.get_mut().unwrap_or_else(PoisonError::into_inner)(sent)
            }
            Destination::Endpoint(_) => return self.call(sent, is_hurried),
        };
        Some(of_result(result, sent))
    }

    fn settle(&mut self, mut message: Sent, outcome: Outcome) -> Result<(), Failure> {
        message.outcome = Some(outcome.clone());
        let result = match message.token.is_empty() {
            true => failure_of(&outcome).map_or(Ok(()), Err),
            false => self.call_back(&message, outcome),
        };
        self.outbox.load(message.place.slot).remove(&message);
        result.inspect_err(|failure| {
            self.outbox.dead.push(DeadLetter { message, failure: failure.clone() })
        })
    }

    pub(super) fn call_back(&mut self, message: &Sent, outcome: Outcome) -> Result<(), Failure> {
        let origin = Origin::Callback { token: message.token.clone(), outcome };
        let origin = origin.encode(message.call.last_response.as_ref());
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
    let most = if sent.is_step() { MAX_STEP_ANSWER_LEN } else { MAX_ANSWER_LEN };
    match result {
        Ok(answer) => Outcome::Done((answer.len() <= most).then_some(answer)),
        Err(failure) => Outcome::Refused(failure.into()),
    }
}
