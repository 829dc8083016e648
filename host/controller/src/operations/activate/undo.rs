//! Switches shards back after an activation has failed, and notes each that is not as it was afterwards.

use bytes::Bytes;
use raft_kv_topology::{
    LOSS, Refusal, ShardDescriptor,
    meta::{Activate, MetaState, Operation, Switch},
};
use raft_lite::GroupId;

use super::{
    Goal, Purpose, Stage, Switching, has_unknown_child, heirs, look,
    remarks::{DIFFERS, STAYS, loss_in, not_restored, with_breaks},
};
use crate::{
    attempt::{Next, ask, ask_each, changed, flush, stop_changes, undone, wait},
    call::{Call, ChangeOutcome},
    exchange::Reply,
};

/// The undoing of one shard's switch.
pub(crate) struct Undo {
    /// The activation as it will be once the shard is done.
    after: Box<Activate>,
    shard: ShardDescriptor,
    /// The first break by which the switch or its undoing loses values.
    loss: Option<String>,
}

impl Switching<'_> {
    /// Undoes the next switch. Shards that have inherited it meanwhile are put on record to be switched
    /// back as well.
    pub(super) fn revert_next(&self) -> Next {
        let Some((&group, switch)) = self.activate.switched.first_key_value() else {
            return undone(self.at.operation.why_undone());
        };
        let mut after = self.activate.clone();
        after.switched.remove(&group);
        add_heirs(&mut after, self.at.copy, group, switch);
        // One switch has the breaks of all.
        if let Some(next) =
            after.switched.values_mut().next().filter(|_| with_breaks(switch).is_some())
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
        if !self.goal(shard.group).is_met_by(&shard) {
            // The switch must not arrive after the plugin is deleted.
            let asks = ask_each(self.at.publish(&shard)).then(stop_changes(&shard));
            return asks.resume(Stage::Voided(after));
        }
        let warning = self.activate.switched.values().find_map(with_breaks);
        let loss = warning.and_then(|warning| loss_in(warning, &shard.name, &shard.slots));
        let trial = Goal::of_undo(switch).into_trial(shard.group, true).checking(Bytes::new());
        ask(trial).resume(Stage::UndoTrial(Box::new(Undo { after, shard, loss })))
    }

    /// Goes on after a part of the check or of the retreat. The switch itself decides whether it is possible.
    pub(super) fn undo_tried(&self, mut undo: Box<Undo>, reply: Reply) -> Next {
        let (newest, group) = (&self.at.cx.newest.state, undo.shard.group);
        let switch = &self.activate.switched[&group];
        let trial = reply.response()?.trial.unwrap_or_default();
        undo.loss =
            undo.loss.take().or(trial.breaks.into_iter().find(|line| line.starts_with(LOSS)));
        let call = Goal::of_undo(switch).into_trial(group, true);
        // Only a conversion can lose values, and the failed version runs for as long as the check takes.
        if !trial.resume.is_empty() && (trial.rows > 0 || trial.must_retreat) {
            return ask(call.checking(trial.resume)).resume(Stage::UndoTrial(undo));
        }
        if trial.must_retreat {
            return ask(call.retreating()).resume(Stage::UndoTrial(undo));
        }
        let restores = Some(switch.previous_before.clone());
        // Rows that a takeover has converted are of no use to the former plugin.
        let [from, to] = [switch.from, switch.to]
            .map(|id| newest.plugins.get(&id).map(|entry| &entry.description));
        let took_over = from.zip(to).is_some_and(|(from, to)| from.name != to.name && to.migrates);
        let force = !took_over || self.activate.terms.force;
        let change = Goal::of_undo(switch).into_change(force, restores);
        ask(flush(&undo.shard))
            .then(Call::change(&undo.shard, change))
            .resume(Stage::Reverted(undo))
    }

    pub(super) fn undo_proposed(&self, Undo { after, shard, loss }: Undo, reply: Reply) -> Next {
        match reply.outcome()? {
            ChangeOutcome::Applied(shard) => {
                let remark = loss.map(|loss| not_restored(&shard.name, DIFFERS, &loss));
                ask_each(self.at.publish(&shard))
                    .before(self.reverted(*after, &remark.unwrap_or_default()))
            }
            ChangeOutcome::Refused(Refusal::Migration, reason) => {
                let reason = [reason].into_iter().chain(loss).collect::<Vec<_>>().join("; ");
                self.reverted(*after, &not_restored(&shard.name, STAYS, &reason))
            }
            ChangeOutcome::Refused(_, reason) => wait(reason),
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
        }
    }

    /// Notes that a shard needs no further undoing. `remark` is appended to the reason for the rollback.
    pub(super) fn reverted(&self, after: Activate, remark: &str) -> Next {
        let fault = Some(format!("{}{remark}", self.at.operation.why_undone()));
        changed(Operation { fault, ..self.with(after) })
    }
}

fn add_heirs(activate: &mut Activate, copy: &MetaState, group: GroupId, switch: &Switch) {
    for heir in heirs(copy, group, switch) {
        activate.switched.entry(heir).or_insert_with(|| switch.clone());
    }
}
