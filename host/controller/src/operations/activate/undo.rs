//! Switches shards back after an activation has failed, and notes each that is not as it was afterwards.

use bytes::Bytes;
use raft_kv_topology::{
    LOSS, Refusal, ShardDescriptor,
    meta::{Activate, Leftover, MetaState, Operation, Report, Switch},
    overlap,
};
use raft_lite::GroupId;

use super::{
    Goal, Purpose, Stage, Switching, has_unknown_child, heirs,
    level_4::{loss_in, with_breaks},
    look,
    remarks::{DIFFERS, STAYS, not_restored},
};
use crate::{
    attempt::{Next, ask, ask_each, changed, flush, stop_changes, wait},
    call::{Call, ChangeOutcome},
    exchange::Reply,
    findings::{losses, trial_in},
};

/// The undoing of one shard's switch.
pub(crate) struct Undo {
    /// The activation as it will be once the shard is done.
    after: Box<Activate>,
    shard: ShardDescriptor,
    /// The findings by which the switch or its undoing loses values.
    losses: Vec<String>,
    /// The number of them that came from the record, and not from this check.
    known: usize,
}

impl Switching<'_> {
    /// Undoes the next switch. Shards that have inherited it meanwhile are put on record to be switched
    /// back as well.
    pub(super) fn revert_next(&self) -> Next {
        let Some((&group, switch)) = self.activate.switched.first_key_value() else {
            return self.end();
        };
        let mut after = self.activate.clone();
        after.switched.remove(&group);
        add_heirs(&mut after, self.at.copy, group, switch);
        // Without a report, one switch has the breaks of all.
        if let Some(next) = after
            .switched
            .values_mut()
            .next()
            .filter(|_| self.report().is_none() && with_breaks(switch).is_some())
        {
            next.warning.clone_from(&switch.warning);
        }
        let is_same = self.goal(group).is_like(&Goal::of_undo(switch));
        if self.at.copy.has_ended(group) || is_same {
            return self.reverted(after, "");
        }
        look(group, Purpose::Revert(Box::new(after)))
    }

    pub(super) fn revert(&self, mut after: Box<Activate>, shard: ShardDescriptor) -> Next {
        // The newest state has to know every split that the descriptor shows. A later split changes the
        // epoch, and the step is then repeated.
        let newest = &self.at.cx.newest.state;
        if has_unknown_child(newest, &shard) {
            return wait(format!("shard {} is being split", shard.name));
        }
        let switch = &self.activate.switched[&shard.group];
        add_heirs(&mut after, newest, shard.group, switch);
        let (group, losses) = (shard.group, self.losses_of(&shard));
        let undo = Box::new(Undo { after, shard, known: losses.len(), losses });
        if !self.goal(group).is_met_by(&undo.shard) {
            // The switch must not arrive after the plugin is deleted.
            let asks = ask_each(self.at.publish(&undo.shard)).then(stop_changes(&undo.shard));
            return asks.resume(Stage::Voided(undo));
        }
        let trial = Goal::of_undo(switch).into_trial(group, true).checking(Bytes::new());
        ask(trial).resume(Stage::UndoTrial(undo))
    }

    /// The losses on record for a shard.
    pub(super) fn losses_of(&self, shard: &ShardDescriptor) -> Vec<String> {
        let Some(report) = self.report() else {
            let warning = self.activate.switched.values().find_map(with_breaks);
            return Vec::from_iter(
                warning.and_then(|text| loss_in(text, &shard.name, &shard.slots)),
            );
        };
        let lines = |lost: &Leftover| match lost.lines.is_empty() {
            true => vec![LOSS.to_owned()],
            false => lost.lines.clone(),
        };
        report
            .losses
            .all()
            .iter()
            .filter(|lost| lost.concerns(&shard.slots))
            .flat_map(lines)
            .collect()
    }

    fn note_switching_back(&self, Undo { shard, losses, .. }: &Undo, report: &mut Report) {
        let switch = &self.activate.switched[&shard.group];
        if switch.from != switch.to {
            report.add_unchecked(&shard.slots);
        }
        report.losses.put(Leftover::lasting(&shard.slots, losses));
    }

    /// Goes on after a part of the check or of the retreat. The switch itself decides whether it is possible.
    pub(super) fn undo_tried(&self, mut undo: Box<Undo>, reply: Reply) -> Next {
        let (newest, group) = (&self.at.cx.newest.state, undo.shard.group);
        let switch = &self.activate.switched[&group];
        let (trial, findings) = trial_in(reply.response()?);
        // Each part of a check repeats the findings so far, and a retreat has none.
        let found = Vec::from_iter(
            losses(&findings).filter(|line| !undo.losses[..undo.known].contains(line)),
        );
        if !found.is_empty() {
            undo.losses.truncate(undo.known);
            undo.losses.extend(found);
        }
        let call = Goal::of_undo(switch).into_trial(group, true);
        // Only a conversion can lose values, and the failed version runs for as long as the check takes.
        if !trial.resume.is_empty() && (trial.rows > 0 || trial.must_retreat) {
            return ask(call.checking(trial.resume)).resume(Stage::UndoTrial(undo));
        }
        // Once the rows have changed, no later attempt could find the losses.
        let note = self.note(|note| self.note_switching_back(&undo, &mut note.report));
        let asks = ask_each(note.map(Call::Note));
        if trial.must_retreat {
            return asks.then(call.retreating()).resume(Stage::UndoTrial(undo));
        }
        let restores = Some(switch.previous_before.clone());
        // Rows that a takeover has converted are of no use to the former plugin.
        let [from, to] = [switch.from, switch.to]
            .map(|id| newest.plugins.get(&id).map(|entry| &entry.description));
        let took_over = from.zip(to).is_some_and(|(from, to)| from.name != to.name && to.migrates);
        let force = !took_over || self.activate.terms.force;
        let change = Goal::of_undo(switch).into_change(force, restores);
        asks.then(flush(self.at, &undo.shard))
            .then(Call::change(&undo.shard, change))
            .resume(Stage::Reverted(undo))
    }

    pub(super) fn undo_proposed(&self, undo: Undo, reply: Reply) -> Next {
        match reply.outcome()? {
            ChangeOutcome::Applied(shard) => {
                ask_each(self.at.publish(&shard)).before(self.switched_back(&undo))
            }
            ChangeOutcome::Refused(Refusal::Migration, reason) => {
                let reasons = Vec::from_iter([reason].into_iter().chain(undo.losses).take(2));
                self.stays(*undo.after, &undo.shard, &reasons.join("; "))
            }
            ChangeOutcome::Refused(_, reason) => wait(reason),
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
        }
    }

    /// The shard does not run the new version: it never did, or an earlier attempt has switched it back.
    pub(super) fn voided(&self, undo: Undo) -> Next {
        let had_switched = self.activate.switched[&undo.shard.group].index.is_some()
            || self.report().is_some_and(|report| overlap(&report.unchecked(), &undo.shard.slots));
        if had_switched { self.switched_back(&undo) } else { self.reverted(*undo.after, "") }
    }

    fn switched_back(&self, undo: &Undo) -> Next {
        let Undo { after, shard, losses, .. } = undo;
        let remark = losses.first().map(|loss| not_restored(&shard.name, DIFFERS, loss));
        self.noting(self.reverted(Activate::clone(after), &remark.unwrap_or_default()), |note| {
            self.note_switching_back(undo, &mut note.report);
            if !losses.is_empty() {
                note.report.add_partly_undone(&shard.name);
                note.leftovers.push(Leftover::lasting(&shard.slots, losses));
            }
        })
    }

    /// Notes that a shard cannot be switched back.
    pub(super) fn stays(&self, after: Activate, shard: &ShardDescriptor, reason: &str) -> Next {
        self.noting(self.reverted(after, &not_restored(&shard.name, STAYS, reason)), |note| {
            let line = format!("it was not switched back: {reason}");
            note.report.add_partly_undone(&shard.name);
            note.leftovers.push(Leftover::lasting(&shard.slots, &[line]));
        })
    }

    /// Notes that a shard needs no further undoing. `remark` is appended to the reason for the rollback.
    fn reverted(&self, after: Activate, remark: &str) -> Next {
        let fault = Some(format!("{}{remark}", self.at.operation.why_undone()));
        changed(Operation { fault, ..self.with(after) })
    }
}

fn add_heirs(activate: &mut Activate, copy: &MetaState, group: GroupId, switch: &Switch) {
    for heir in heirs(copy, group, switch) {
        activate.switched.entry(heir).or_insert_with(|| switch.clone());
    }
}
