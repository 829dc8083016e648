//! The runner of a test host. It takes the turns that workflow runs ask for after each command, and replays a run
//! afresh at its turns 2, 4, 8 and so on and at its end, to find code that a failover would stop.

use std::mem::{replace, take};
use std::sync::atomic::{AtomicU64, Ordering};

use super::{Sent, TestHost};
use crate::mail::{Outcome, Refused};
use crate::object::workflow::runs::{TURN, Token};
use crate::object::workflow::store::recall_key;
use crate::object::workflow::turns::{CHECK, DECIDED, ENDS, FAULT, GO_ON, MARK, MORE};
use crate::{StateMachine, codes};

/// More turns than this in a row are taken for an endless loop.
const MAX_TURNS: u32 = 1_000_000;

impl Sent {
    pub(super) fn is_step(&self) -> bool {
        Token::decode(&self.token).is_some()
    }

    pub(super) fn is_turn(&self) -> bool {
        Token::decode(&self.token).is_some_and(|token| token.step == TURN)
    }
}

impl<M: StateMachine> TestHost<M> {
    pub(super) fn take_turns(&mut self) {
        if self.transaction.is_some() || replace(&mut self.outbox.is_in_turn, true) {
            return;
        }
        let mut turns = 0;
        while let Some(sent) = self.outbox.turns.pop_front() {
            turns += 1;
            assert!(turns <= MAX_TURNS, "a workflow keeps asking for turns");
            if let Some(outcome) = self.take_turn(&sent) {
                // As on a node, the run's timer asks again.
                _ = self.call_back(&sent, outcome);
            }
        }
        self.outbox.is_in_turn = false;
    }

    fn take_turn(&mut self, sent: &Sent) -> Option<Outcome> {
        let count = self.outbox.turn_counts.entry(sent.payload.clone()).or_default();
        *count += 1;
        let (count, mut answer) = (*count, self.ask_runner(sent, b'n'));
        if let [DECIDED, bits, ..] = answer[..]
            && count > 1
            && (bits & ENDS != 0 || count.is_power_of_two())
            && let checked @ [FAULT, ..] = &self.ask_runner(sent, CHECK)[..]
        {
            // Its next turn is checked too.
            self.outbox.turn_counts.insert(sent.payload.clone(), 1);
            answer = checked.into();
        }
        match &answer[..] {
            [DECIDED, _, decision @ ..] => Some(Outcome::Done(Some(decision.into()))),
            [FAULT, cause @ ..] => {
                Some(Outcome::Refused(Refused { code: codes::OBJECT + 500, data: cause.into() }))
            }
            _ => None,
        }
    }

    /// The last response, after its mark. A record leaves these queries out, since they share their memory.
    fn ask_runner(&mut self, sent: &Sent, mut mode: u8) -> Vec<u8> {
        static NONCES: AtomicU64 = AtomicU64::new(1);
        // Far apart, since a turn within a command adds 1.
        let nonce = NONCES.fetch_add(1 << 20, Ordering::Relaxed).to_be_bytes();
        let in_use =
            (replace(&mut self.slot, sent.place.slot), take(&mut self.key), self.record.take());
        let answer = loop {
            let response = self.query(&[MARK, &[mode], &nonce, &sent.payload].concat());
            match response.as_ref().ok().and_then(|response| response.strip_prefix(MARK)) {
                Some([MORE]) => mode = GO_ON,
                answer => break answer.unwrap_or_default().to_vec(),
            }
        };
        (self.slot, self.key, self.record) = in_use;
        answer
    }

    /// Whether a request's run has stopped it.
    pub(super) fn is_recalled(&self, sent: &Sent) -> bool {
        let rows = self.slots.get(&sent.place.slot);
        rows.is_some_and(|rows| rows.contains_key(&recall_key(&sent.token)))
    }
}
