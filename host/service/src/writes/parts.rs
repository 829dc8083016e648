//! How the commands of one shard are cut into proposals.

use raft_kv_sandbox::{MAX_ENTRY_COST, MAX_OUTPUT_BYTES};
use raft_lite::Command;

use crate::{admission::Answers, metrics::OperationKind, routing::EXPENSIVE_FUEL};

/// Maximum bytes of commands per proposal.
pub(crate) const PROPOSAL_BYTES: usize = 1 << 20;
/// Maximum response size of a key-value write.
const SHORT_ANSWER_BYTES: usize = 64;

/// Commands of one shard, in order, and the kind of each.
#[derive(Clone, Copy)]
pub(crate) struct Asked<'a> {
    pub(crate) commands: &'a [Command],
    pub(crate) operations: &'a [OperationKind],
}

impl<'a> Asked<'a> {
    /// The next commands that fit the request and response size limits, and their expected response
    /// bytes. An oversized command goes alone. Stops before one that the response budget rejects.
    pub(super) fn next_part(self, usual_bytes: usize, answers: &Answers) -> (Asked<'a>, usize) {
        let (mut count, mut asked, mut answered) = (0, 0, 0);
        for (command, operation) in self.commands.iter().zip(self.operations) {
            let answer_bytes = expected_bytes(*operation, usual_bytes);
            asked += command.size();
            let fits = asked <= PROPOSAL_BYTES && answered + answer_bytes <= MAX_OUTPUT_BYTES;
            let is_refused = is_open_ended(*operation) && !answers.admit(usual_bytes);
            if is_refused || (count > 0 && !fits) {
                break;
            }
            answered += answer_bytes;
            count += 1;
        }
        let (commands, operations) = (&self.commands[..count], &self.operations[..count]);
        (Asked { commands, operations }, answered)
    }

    /// The first commands that fit into the fuel window, at least one, and their expected fuel. Only
    /// open-ended commands can cost much more than their size.
    pub(super) fn affordable(self, usual_fuel: u64) -> (Asked<'a>, u64) {
        if usual_fuel < EXPENSIVE_FUEL {
            return (self, 0);
        }
        let (mut count, mut fuel) = (0, 0);
        for operation in self.operations {
            if is_open_ended(*operation) {
                if fuel > 0 && fuel + usual_fuel > MAX_ENTRY_COST {
                    break;
                }
                fuel += usual_fuel;
            }
            count += 1;
        }
        (Asked { commands: &self.commands[..count], operations: &self.operations[..count] }, fuel)
    }

    /// Clones the commands at these positions.
    pub(crate) fn pick(self, places: &[usize]) -> (Vec<Command>, Vec<OperationKind>) {
        places.iter().map(|place| (self.commands[*place].clone(), self.operations[*place])).unzip()
    }

    /// The commands after the first `count`.
    pub(super) fn after(self, count: usize) -> Asked<'a> {
        Asked { commands: &self.commands[count..], operations: &self.operations[count..] }
    }
}

/// Whether the answer to a command can have any length.
pub(super) fn is_open_ended(operation: OperationKind) -> bool {
    matches!(operation, OperationKind::Apply | OperationKind::Atomic)
}

/// A command's expected response size. `usual_bytes` is the estimate for variable-length responses.
fn expected_bytes(operation: OperationKind, usual_bytes: usize) -> usize {
    if is_open_ended(operation) { usual_bytes } else { SHORT_ANSWER_BYTES }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proposal_is_bounded_by_what_it_asks_and_by_what_it_is_answered() {
        let answers = Answers::new(1 << 20);
        let small = vec![Command::default(); 30_000];
        let fitting = |commands: &[Command], operation: OperationKind, usual_bytes: usize| {
            let operations = vec![operation; commands.len()];
            let asked = Asked { commands, operations: &operations };
            asked.next_part(usual_bytes, &answers).0.commands.len()
        };
        let count = fitting(&small, OperationKind::Atomic, 8);
        assert!((10_000..20_000).contains(&count), "{count}");
        assert_eq!(fitting(&small, OperationKind::Atomic, 4 << 20), 4);
        assert_eq!(fitting(&small, OperationKind::Atomic, 1 << 30), 1);
        assert_eq!(fitting(&small, OperationKind::Put, 1 << 30), count);
        let large = Command { payload: vec![0; 2 << 20].into(), ..Command::default() };
        assert_eq!(fitting(&[large.clone(), large], OperationKind::Put, 8), 1);
    }

    #[test]
    fn writes_go_on_while_long_answers_find_no_room() {
        let answers = Answers::new(1 << 20);
        let _unread = answers.share(1 << 20);
        let commands = [(); 3].map(|()| Command::default());
        let operations = [OperationKind::Put, OperationKind::Atomic, OperationKind::Put];
        let all = Asked { commands: &commands, operations: &operations };
        let next = |done| all.after(done).next_part(8 << 20, &answers).0.commands.len();
        assert_eq!([next(0), next(1), next(2)], [1, 0, 1]);
    }
}
