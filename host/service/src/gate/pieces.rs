//! Divides a proposal by slots, so that each command waits for its own slot only. The proposer gets one answer.

use std::{collections::BTreeMap, mem, sync::Arc};

use parking_lot::Mutex;
use raft_kv_peer::Forwarded;
use raft_kv_storage::Slot;
use raft_lite::{CommandOutcome, PendingReply, Proposal, Proposer, RequestError};

use super::LOCKED;

/// One piece for each held slot, and one for all others. A slot's commands keep their order.
pub(super) fn divide(
    Proposal { group, commands, makes_room, output_bytes, reply }: Proposal,
    is_held: impl Fn(Slot) -> bool,
) -> Vec<(Option<Slot>, Proposal)> {
    let (count, mut pieces) = (commands.len(), BTreeMap::<_, (Vec<_>, Vec<_>)>::new());
    for (place, command) in commands.into_iter().enumerate() {
        let held = Some(Slot(command.slot)).filter(|slot| is_held(*slot));
        pieces.entry(held).or_default().extend([(place, command)]);
    }
    let whole = Whole { reply: Some(reply), outcomes: vec![LOCKED; count], refusal: None };
    let whole = Arc::new(Mutex::new(whole));
    let pieces = pieces.into_iter().map(|(held, (places, commands))| {
        let output_bytes = output_bytes / count * commands.len();
        let reply = PendingReply::new(Box::new(Piece { places, whole: Arc::clone(&whole) }));
        (held, Proposal { group, commands, makes_room, output_bytes, reply })
    });
    pieces.collect()
}

struct Whole {
    reply: Option<PendingReply>,
    outcomes: Vec<CommandOutcome>,
    /// Why a piece entered no log. It is the answer only if no other piece had an effect.
    refusal: Option<RequestError>,
}

impl Whole {
    fn send(&mut self, answer: Forwarded) {
        if let Some(reply) = self.reply.take() {
            reply.send(answer);
        }
    }
}

impl Drop for Whole {
    fn drop(&mut self) {
        let outcomes = mem::take(&mut self.outcomes);
        let refusal = self.refusal.take().filter(|_| outcomes.iter().all(|one| *one == LOCKED));
        self.send(refusal.map_or(Ok(outcomes), Err));
    }
}

struct Piece {
    places: Vec<usize>,
    whole: Arc<Mutex<Whole>>,
}

impl Proposer for Piece {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        let mut whole = self.whole.lock();
        match outcomes {
            Ok(outcomes) => {
                for (place, outcome) in self.places.iter().zip(outcomes) {
                    whole.outcomes[*place] = outcome;
                }
            }
            Err(RequestError::OutcomeUnknown(_) | RequestError::Stopping) => whole.send(outcomes),
            Err(refusal) => whole.refusal = Some(refusal),
        }
    }

    fn waits(&self) -> bool {
        self.whole.lock().reply.as_ref().is_some_and(PendingReply::is_awaited)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use raft_lite::{Command, GroupId};

    use super::*;

    /// The answer to commands for slots 1, 2 and 3, of which 2 is held.
    fn joined(free: Forwarded, held: Forwarded) -> Forwarded {
        let (sender, receiver) = channel();
        let proposal = Proposal {
            group: GroupId(1),
            commands: (1..=3).map(|slot| Command { slot, ..Command::default() }).collect(),
            makes_room: false,
            output_bytes: 0,
            reply: PendingReply::new(Box::new(move |all: Forwarded| sender.send(all).unwrap())),
        };
        let pieces = divide(proposal, |slot| slot == Slot(2));
        pieces.into_iter().zip([free, held]).for_each(|((_, it), answer)| it.reply.send(answer));
        receiver.try_recv().unwrap()
    }

    #[test]
    fn the_answer_says_that_nothing_happened_only_where_that_is_true() {
        let outcome = |byte| match byte {
            b'-' => LOCKED,
            _ => CommandOutcome::Applied(vec![byte].into()),
        };
        let done = |text: &str| -> Forwarded { Ok(text.bytes().map(outcome).collect()) };
        let (refused, unknown) = (|| Err(RequestError::Overloaded), || Err(RequestError::Stopping));
        assert_eq!(joined(done("ac"), done("b")), done("abc"));
        assert_eq!(joined(done("ac"), refused()), done("a-c"));
        assert_eq!(joined(refused(), done("-")), refused());
        assert_eq!(joined(refused(), unknown()), unknown());
    }
}
