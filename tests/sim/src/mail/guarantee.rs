//! The guarantee of messages. It holds after each step, and so in every cut. `bank.rs` checks the order of calls.

use raft_kv_topology::mail::OutcomeKind;

use super::bank::{Excuses, SlotData, Transfer, id_of};

/// All that the slots hold of one transfer.
#[derive(Clone, Debug, Default)]
struct Traces {
    is_sent: bool,
    deposits: i64,
    waiting: u32,
    dead: u32,
    callbacks: u32,
    outcome: Option<OutcomeKind>,
}

pub fn check(slots: &[SlotData], transfers: &[Transfer]) {
    let mut traces = vec![Traces::default(); transfers.len()];
    for (place, slot) in (0..).zip(slots) {
        let counts = (slot.waiting.len() as u64, slot.dead.len() as u64);
        assert_eq!((slot.head().waiting(), slot.head().dead), counts, "a head counts wrongly");
        slot.sent.iter().for_each(|id| traces[*id].is_sent = true);
        slot.waiting.values().for_each(|letter| traces[id_of(&letter.payload)].waiting += 1);
        for id in &slot.deposits {
            assert_eq!(transfers[*id].to.slot.0, place, "a message ran in another slot");
            traces[*id].deposits += 1;
        }
        for dead in slot.dead.values() {
            let traces = &mut traces[id_of(&dead.letter.payload)];
            (traces.dead, traces.outcome) = (traces.dead + 1, Some(dead.outcome.kind()));
        }
        for (id, kind) in &slot.callbacks {
            (traces[*id].callbacks, traces[*id].outcome) = (traces[*id].callbacks + 1, Some(*kind));
        }
    }
    let mut sum: i64 = slots.iter().map(|slot| slot.balance).sum();
    for (id, (transfer, traces)) in transfers.iter().zip(&traces).enumerate() {
        if let Some(broken) = traces.broken_rule(transfer) {
            panic!("message {id} {broken}: {transfer:?}, {traces:?}");
        }
        sum += transfer.sum * traces.times_outside_accounts(transfer);
    }
    assert_eq!(sum, 0, "balances and messages do not keep their sum");
}

impl Traces {
    fn broken_rule(&self, transfer: &Transfer) -> Option<&'static str> {
        let Excuses { dropped, discarded, retried, forced, source_lost, target_lost } =
            transfer.excuses;
        // A loss can undo a retry, or the refusal that allowed it.
        let may_repeat = (forced && dropped) || (retried && (source_lost || target_lost));
        let (has_run, places) = (self.deposits > 0, self.waiting + self.dead + self.callbacks);
        let is_success = !transfer.has_callback && (has_run || target_lost);
        let outcome_is_true = match self.outcome {
            None => true,
            Some(OutcomeKind::Refused) => !has_run || may_repeat || target_lost,
            Some(OutcomeKind::Unknown) => dropped || source_lost,
            Some(_) => has_run || target_lost,
        };
        let rules = [
            (self.is_sent || (places == 0 && (!has_run || source_lost)), "was never sent"),
            (self.deposits <= 1 || may_repeat, "took effect twice"),
            (places <= 1, "ends twice"),
            (!self.is_sent || places == 1 || is_success || discarded, "is lost"),
            (outcome_is_true, "has a wrong outcome"),
        ];
        rules.into_iter().find(|rule| !rule.0).map(|rule| rule.1)
    }

    /// Money is in an account or in a letter. Only an operator or a loss can destroy or double it.
    fn times_outside_accounts(&self, transfer: &Transfer) -> i64 {
        if transfer.excuses == Excuses::default() {
            return i64::from(self.waiting + self.dead > 0 && self.deposits == 0);
        }
        let is_refunded = self.callbacks > 0 && self.outcome == Some(OutcomeKind::Refused);
        i64::from(self.is_sent) - i64::from(is_refunded) - self.deposits
    }
}
