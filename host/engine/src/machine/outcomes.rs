//! The outcomes of a group's entries: their part in the state hash, and their order in the log.

use std::mem;

use bytes::Bytes;
use raft_lite::{Command, CommandOutcome, Entry, Rejection};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    apply::is_membership,
    sessions::{Admission, answer_again},
};

/// Applied entries, with the outcomes of their commands and membership changes.
pub(super) struct Outcomes<'a> {
    pub(super) entries: &'a [Entry],
    /// One for each command.
    pub(super) admissions: Vec<Admission>,
    /// One for each [`Admission::Run`].
    pub(super) ran: Vec<CommandOutcome>,
    /// One for each change of members.
    pub(super) changes: Vec<CommandOutcome>,
}

impl Outcomes<'_> {
    /// Rolls the state hash on. `written` has the hash of the writes of each command that succeeded.
    /// Returns the state hash after each entry.
    pub(super) fn fold_into(&self, state_hash: &mut u64, written: &[u64]) -> Vec<u64> {
        let (mut admissions, mut ran) = (self.admissions.iter(), self.ran.iter());
        let (mut changes, mut written) = (self.changes.iter(), written.iter().copied());
        let mut hashes = Vec::with_capacity(self.entries.len());
        let mut hash = *state_hash;
        for entry in self.entries {
            hash = xxh3_64_with_seed(&entry.position.index.0.to_le_bytes(), hash);
            if is_membership(entry) {
                let outcome = changes.next().expect("each change has an outcome");
                let is_applied = matches!(outcome, CommandOutcome::Applied(_));
                hash = xxh3_64_with_seed(&[u8::from(is_applied)], !hash);
            }
            for command in &entry.commands {
                hash = match admissions.next().expect("each command has an admission") {
                    Admission::Run => {
                        let outcome = ran.next().expect("each call has an outcome");
                        // Only successful commands have a write hash.
                        let is_applied = matches!(outcome, CommandOutcome::Applied(_));
                        let written = if is_applied { written.next() } else { None };
                        fold(hash, written.unwrap_or(0), outcome)
                    }
                    Admission::Known(_) | Admission::SameAs(_) => fold_answered(hash, command),
                    Admission::Rejected(rejection) => fold_rejected(hash, *rejection),
                };
            }
            hashes.push(hash);
        }
        *state_hash = hash;
        hashes
    }

    /// Appends one outcome for each command and each change of members, in the order of the log.
    pub(super) fn append_to(mut self, outcomes: &mut Vec<CommandOutcome>) {
        if self.ran.len() != self.admissions.len() || !self.changes.is_empty() {
            self.interleave(outcomes);
        } else {
            outcomes.append(&mut self.ran);
        }
    }

    fn interleave(self, outcomes: &mut Vec<CommandOutcome>) {
        let Outcomes { entries, admissions, mut ran, changes } = self;
        let sent_twice = |admission: &Admission| match admission {
            Admission::SameAs(place) => Some(*place),
            _ => None,
        };
        let mut sent_twice: Vec<usize> = admissions.iter().filter_map(sent_twice).collect();
        sent_twice.sort_unstable();
        outcomes.reserve(admissions.len());
        let (mut admissions, mut changes) = (admissions.into_iter(), changes.into_iter());
        let mut places = 0..ran.len();
        let nothing = || CommandOutcome::Applied(Bytes::new());
        for entry in entries {
            if is_membership(entry) {
                outcomes.push(changes.next().expect("each change has an outcome"));
            }
            for admission in admissions.by_ref().take(entry.commands.len()) {
                outcomes.push(match admission {
                    Admission::Run => {
                        let place = places.next().expect("each call has an outcome");
                        match sent_twice.binary_search(&place).is_ok() {
                            true => ran[place].clone(),
                            false => mem::replace(&mut ran[place], nothing()),
                        }
                    }
                    Admission::Known(outcome) => outcome,
                    Admission::SameAs(place) => answer_again(&ran[place]),
                    Admission::Rejected(rejection) => CommandOutcome::Rejected(rejection),
                });
            }
        }
    }
}

/// The rolling state hash after one more command that ran.
pub(super) fn fold(hash: u64, written: u64, outcome: &CommandOutcome) -> u64 {
    let hash = xxh3_64_with_seed(&written.to_le_bytes(), hash);
    match outcome {
        CommandOutcome::Applied(response) => xxh3_64_with_seed(response, hash),
        CommandOutcome::Failed(failure) => {
            let hash = xxh3_64_with_seed(&failure.kind.to_le_bytes(), !hash);
            let hash = xxh3_64_with_seed(&failure.code.to_le_bytes(), hash);
            xxh3_64_with_seed(failure.message.as_bytes(), hash)
        }
        CommandOutcome::Rejected(rejection) => fold_rejected(hash, *rejection),
    }
}

fn fold_rejected(hash: u64, rejection: Rejection) -> u64 {
    xxh3_64_with_seed(&[rejection.number() as u8], hash)
}

/// The rolling state hash after a deduplicated retry.
fn fold_answered(hash: u64, command: &Command) -> u64 {
    let hash = xxh3_64_with_seed(&command.session.to_le_bytes(), hash ^ 0xfe);
    xxh3_64_with_seed(&command.sequence.to_le_bytes(), hash)
}
