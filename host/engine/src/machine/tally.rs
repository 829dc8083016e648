//! The results of one shard's commands since its plugin was activated, by which a canary is judged.
//!
//! Each replica counts in memory, and starts again when its node does.

use std::collections::BTreeMap;

use crate::wasm::{FailureKind, PluginResult};

/// The SDK's code for stored data that the plugin cannot read (`codes::UNREADABLE`).
const UNREADABLE: u32 = 1_000_002;
/// Failure codes that are told apart.
const MAX_CODES: usize = 64;
/// Characters of a fault that are quoted. Every report of the replica carries them.
const QUOTED_CHARS: usize = 300;
/// Shares of fewer commands are not compared.
const MIN_COMMANDS: u64 = 20;
/// The rise of a code's share of all commands, in percentage points, that counts as a regression.
const REGRESSION_POINTS: u64 = 50;

#[derive(Clone, Debug, Default)]
struct Counts {
    commands: u64,
    /// Commands that the plugin refused, by its code.
    refused: BTreeMap<u32, u64>,
}

impl Counts {
    /// The share of the commands that were refused with a code, if enough is known.
    fn percent(&self, code: u32) -> Option<u64> {
        let unlisted = (self.refused.len() < MAX_CODES).then_some(0);
        let refused = self.refused.get(&code).copied().or(unlisted)?;
        (self.commands >= MIN_COMMANDS).then(|| refused * 100 / self.commands)
    }
}

/// The results of a shard's commands on this node since the last activation.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    faults: u64,
    first_fault: String,
    usual_fuel: u64,
    now: Counts,
    before: Counts,
}

impl Tally {
    /// The tally that the next activation starts with.
    pub(super) fn successor(&self) -> Tally {
        Tally { before: self.now.clone(), ..Tally::default() }
    }

    pub(super) fn count(&mut self, results: &[PluginResult]) {
        self.now.commands += results.len() as u64;
        let refused = &mut self.now.refused;
        for failure in results.iter().filter_map(|result| result.as_ref().err()) {
            if failure.kind != FailureKind::Failed || failure.code == UNREADABLE {
                if self.faults == 0 {
                    self.first_fault = failure.to_string().chars().take(QUOTED_CHARS).collect();
                }
                self.faults += 1;
            } else if refused.len() < MAX_CODES || refused.contains_key(&failure.code) {
                *refused.entry(failure.code).or_default() += 1;
            }
        }
    }

    /// Notes the fuel of a batch. The estimate rises at once, and at most halves with each batch.
    pub(super) fn note_fuel(&mut self, fuel: u64, commands: usize) {
        if let Some(average) = fuel.checked_div(commands as u64) {
            self.usual_fuel = average.max(self.usual_fuel / 2);
        }
    }

    pub(super) fn usual_fuel(&self) -> u64 {
        self.usual_fuel
    }

    /// Commands that ran.
    pub fn commands(&self) -> u64 {
        self.now.commands
    }

    /// Commands that trapped, exceeded a limit or could not read the stored data.
    pub fn faults(&self) -> u64 {
        self.faults
    }

    /// The kind and message of the first fault; empty if there was none.
    pub fn first_fault(&self) -> &str {
        &self.first_fault
    }

    /// Describes a failure code that is much more frequent than before the activation, if any is.
    pub fn regression(&self) -> Option<String> {
        self.now.refused.keys().find_map(|code| {
            let (now, before) = (self.now.percent(*code)?, self.before.percent(*code)?);
            (now >= before + REGRESSION_POINTS).then(|| {
                format!("{now} % of the commands ({before} % before) failed with code {code}")
            })
        })
    }

    /// Describes the failures, if there are some and too few commands ran to tell a regression.
    pub fn warning(&self) -> Option<String> {
        let (failed, commands) = (self.now.refused.values().sum::<u64>(), self.now.commands);
        (failed > 0 && commands.min(self.before.commands) < MIN_COMMANDS).then(|| {
            format!(
                "{failed} of {commands} commands failed, nothing to compare with (that needs \
                 {MIN_COMMANDS} commands before the switch and after it)"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wasm::PluginFailure;

    fn refusals(code: u32, count: usize) -> Vec<PluginResult> {
        vec![Err(PluginFailure { kind: FailureKind::Failed, code, message: String::new() }); count]
    }

    #[test]
    fn unreadable_data_is_the_plugins_fault_and_other_refusals_are_not() {
        let mut tally = Tally::default();
        tally.count(&refusals(1, 3));
        tally.count(&refusals(UNREADABLE, 2));
        assert_eq!((tally.commands(), tally.faults()), (5, 2));
        assert_eq!(tally.successor().faults(), 0);
    }

    #[test]
    fn a_code_is_a_regression_only_if_it_was_much_rarer_before() {
        let mut old = Tally::default();
        old.count(&refusals(1, 30));
        assert_eq!(old.regression(), None, "there is nothing to compare with");
        assert!(old.warning().unwrap().starts_with("30 of 30 commands failed"));
        let mut new = old.successor();
        new.count(&refusals(1, 30));
        new.count(&refusals(2, 10));
        assert_eq!((new.regression(), new.warning()), (None, None));
        new.count(&refusals(2, 80));
        assert_eq!(
            new.regression().unwrap(),
            "75 % of the commands (0 % before) failed with code 2"
        );
    }
}
