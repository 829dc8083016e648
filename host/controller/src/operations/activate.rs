//! Switching shards to a plugin, or back from it: one shard after the other, and the canary first and alone
//! for a while. All are tried before that. If a shard refuses even so, the others are switched back.
//!
//! A switch is on record before it is proposed, so any controller knows what is left to do and to undo.

mod canary;
mod ending;
mod goal;
pub(crate) mod level_4;
mod rehearsal;
mod remarks;
pub(crate) mod rollback;
mod undo;

use raft_kv_topology::{
    PluginId, Previous, Refusal, ShardDescriptor,
    meta::{
        Activate, ActivateStep, CreateStep, Direction, Leftover, MetaState, Note, Operation,
        OperationKind, Report, Switch,
    },
    overlap,
};
use raft_lite::GroupId;

use crate::{
    attempt::{Attempt, Next, Then, ask, changed, flush, undone, wait},
    call::{Call, ChangeOutcome, Look},
    error::ControlError,
    exchange::Reply,
    holders::Holders,
    inspection::Inspection,
    operations::{split::Cut, spread::once_held},
    survey,
};

use canary::Watch;
use goal::Goal;
use rehearsal::{Checking, Rehearsal};
use undo::Undo;

/// Each stage is named after the reply that it waits for.
pub(crate) enum Stage {
    Look(GroupId, Purpose),
    /// The look has failed: the shard may have lost its leader for good.
    Survey(GroupId, Purpose, ControlError),
    Checked(Box<Checking>),
    Trial(Box<ShardDescriptor>),
    /// The reports of all replicas of a watched shard, whose leader has answered thus.
    Replicas(Box<Watch>, Box<Look>),
    Switched {
        name: String,
    },
    /// The canary's time begins once meta knows of its switch.
    Published(Box<ShardDescriptor>),
    Voided(Box<Undo>),
    UndoTrial(Box<Undo>),
    Reverted(Box<Undo>),
    Inspected(Box<Inspection>),
}

impl Stage {
    /// Whether a cancellation ends the attempt at once. These stages lead to a switch that is not proposed yet, and
    /// the wait for a trial has no time limit.
    pub(crate) fn ends_at_cancellation(&self) -> bool {
        matches!(
            self,
            Stage::Look(_, Purpose::Rehearse(_) | Purpose::Switch)
                | Stage::Checked(_)
                | Stage::Trial(_)
        )
    }
}

/// The reason for a look at a shard.
pub(crate) enum Purpose {
    Rehearse(Box<Rehearsal>),
    /// To put its switch on record. These are the plugin in the terms, and the rehearsal before the first.
    Choose(PluginId, Option<Box<Rehearsal>>),
    Switch,
    Watch(Box<Watch>),
    Revert(Box<Activate>),
}

/// An attempt of a step of an activation.
struct Switching<'a> {
    at: &'a Attempt<'a>,
    activate: &'a Activate,
}

pub(crate) fn begin(at: &Attempt<'_>, activate: &Activate) -> Next {
    let switching = Switching { at, activate };
    match activate.step {
        ActivateStep::Spread => switching.spread(),
        ActivateStep::Revert => switching.revert_next(),
        _ if at.operation.cancelled && !switching.has_rolled_back() => {
            switching.give_up("it was cancelled".to_owned())
        }
        ActivateStep::Activate => switching.switch_next(),
        ActivateStep::Watch { until_ms } => switching.watch_canary(until_ms),
    }
}

pub(crate) fn resume(at: &Attempt<'_>, activate: &Activate, stage: Stage, reply: Reply) -> Next {
    let switching = Switching { at, activate };
    if stage.ends_at_cancellation() && at.is_cancelled() {
        return wait("it was cancelled");
    }
    match stage {
        Stage::Look(group, purpose) => match (reply.look(), at.copy.shards.get(&group)) {
            (Ok(look), _) if look.record.group != group => {
                wait("the leader describes another shard")
            }
            (Ok(look), _) => switching.looked(purpose, look),
            (Err(error), Some(shard)) => {
                ask(survey::ask(shard, at.cx.now)).resume(Stage::Survey(group, purpose, error))
            }
            (Err(error), None) => Err(error),
        },
        Stage::Survey(group, purpose, error) => {
            let reason = survey::of_reply(at.copy, group, reply).why_lost().ok_or(error)?;
            match purpose {
                Purpose::Revert(after) => {
                    let reason = format!("it was not undone there: {reason}");
                    switching.stays(*after, &at.copy.shards[&group], &reason)
                }
                _ => switching.give_up(reason),
            }
        }
        Stage::Replicas(watch, leader) => switching.judge(*watch, *leader, reply),
        Stage::Checked(checking) => switching.checked(*checking, reply),
        Stage::Trial(shard) => switching.tried(shard, reply),
        Stage::Switched { name } => match reply.outcome()? {
            ChangeOutcome::Applied(shard) => ask(Call::Failpoint("activated"))
                .then_each(at.publish(&shard))
                .resume(Stage::Published(shard)),
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
            ChangeOutcome::Refused(Refusal::Busy | Refusal::Active, reason) => {
                wait(format!("shard {name}: {reason}"))
            }
            ChangeOutcome::Refused(_, reason) => {
                switching.give_up(format!("shard {name}: {reason}"))
            }
        },
        Stage::Published(shard) => reply.one().and_then(|_| switching.note_switched(&shard)),
        Stage::Voided(undo) => match reply.outcome()? {
            ChangeOutcome::StaleEpoch => wait("the shard changed meanwhile"),
            _ => switching.voided(*undo),
        },
        Stage::UndoTrial(undo) => switching.undo_tried(undo, reply),
        Stage::Reverted(undo) => switching.undo_proposed(*undo, reply),
        Stage::Inspected(inspection) => switching.inspected(inspection, reply),
    }
}

fn look(group: GroupId, purpose: Purpose) -> Next {
    ask(Call::look(group)).resume(Stage::Look(group, purpose))
}

impl Switching<'_> {
    fn looked(&self, purpose: Purpose, look: Look) -> Next {
        match purpose {
            Purpose::Rehearse(rehearsal) => self.rehearse(*rehearsal, &look.record),
            Purpose::Choose(named, rehearsal) => self.choose(&look.record, named, rehearsal),
            Purpose::Switch => self.try_switch(look.record),
            Purpose::Watch(watch) => {
                let report = |node| Call::look_at(node, look.record.group);
                ask(self.at.ask_connected(&look.record, report))
                    .resume(Stage::Replicas(watch, Box::new(look)))
            }
            Purpose::Revert(after) => self.revert(after, look.record),
        }
    }

    /// The operation with this activation in it.
    fn with(&self, after: Activate) -> Operation {
        Operation { kind: OperationKind::Activate(after), ..self.at.operation.clone() }
    }

    /// `None` if the operation began below feature level 5.
    fn report(&self) -> Option<&Report> {
        self.at.copy.report_of(self.at.operation.id)
    }

    fn note(&self, edit: impl FnOnce(&mut Note)) -> Option<Note> {
        let mut note = Note::of_operation(self.at.operation, self.report()?.clone());
        edit(&mut note);
        Some(note)
    }

    /// Records findings together with a plan's verdict, if the operation has a report.
    fn noting(&self, next: Next, edit: impl FnOnce(&mut Note)) -> Next {
        let mut plan = next?;
        if let Then::End(_, note) = &mut plan.then {
            *note = self.note(edit).map(Box::new);
        }
        Ok(plan)
    }

    /// The group that converts its rows back before its switch.
    fn retreating(&self) -> Option<GroupId> {
        let mut switched = self.activate.switched.iter();
        match self.report() {
            Some(report) => report.retreating.map(GroupId),
            None => switched.find(|(_, switch)| level_4::retreats(switch)).map(|(group, _)| *group),
        }
    }

    /// Begins the rollback.
    fn give_up(&self, mut reason: String) -> Next {
        let retreating = self.retreating().and_then(|group| self.at.copy.shards.get(&group));
        if let Some(shard) = retreating {
            let how = "some rows were converted back, and are converted up again after a minute";
            reason += &remarks::not_restored(&shard.name, remarks::DIFFERS, how);
        }
        let after = self.with(Activate { step: ActivateStep::Revert, ..self.activate.clone() });
        let message = format!("it is undone: {reason}");
        self.noting(changed(Operation { message, fault: Some(reason), ..after }), |note| {
            note.report.rehearsed = None;
            let Some(shard) = retreating else { return };
            note.report.add_partly_undone(&shard.name);
            note.leftovers.push(Leftover::lasting(&shard.slots, &self.losses_of(shard)));
            note.leftovers.retain(|lost| lost.count > 0);
        })
    }

    /// Waits until enough nodes of each shard have the plugin.
    fn spread(&self) -> Next {
        let terms = &self.activate.terms;
        once_held(self.at, (&terms.plugin, &terms.version), undone, |holders| {
            let mut shards = self.at.copy.shards_among(terms.keyspace, &terms.shards);
            shards.try_for_each(|shard| holders.check_shard(shard))?;
            let after = Activate { step: ActivateStep::Activate, ..self.activate.clone() };
            Ok(self.at.step(OperationKind::Activate(after)))
        })
    }

    /// Goes on with the switch that is on record, or chooses the next shard.
    fn switch_next(&self) -> Next {
        let (copy, Activate { terms, switched, .. }) = (self.at.copy, self.activate);
        if let Some((group, _)) = switched.iter().find(|(_, switch)| switch.index.is_none()) {
            if !copy.has_ended(*group) {
                return look(*group, Purpose::Switch);
            }
            let mut after = self.activate.clone();
            after.switched.remove(group);
            return changed(self.with(after));
        }
        let named = match copy.plugin_named(&terms.plugin, &terms.version) {
            Ok((id, _)) => id,
            Err(gone) => return self.give_up(gone.to_string()),
        };
        let left = self.shards_left(copy, named);
        let wanted = terms.canary.as_ref().map(|canary| &canary.shard);
        let canary = left.iter().find(|shard| Some(&shard.name) == wanted);
        let Some(shard) = canary.or(left.first()) else {
            return self.end();
        };
        if let Some(wanted) = wanted.filter(|_| canary.is_none() && switched.is_empty()) {
            return self.give_up(format!(
                "the canary, shard {wanted}, runs this version already or is gone: name a shard that \
                 is still to be switched, or no canary"
            ));
        }
        match switched.is_empty() {
            true => self.begin_rehearsal(named, shard.group),
            false => look(shard.group, Purpose::Choose(named, None)),
        }
    }

    /// Whether a rollback has only its inspection left. A cancellation must not bring the version back then.
    fn has_rolled_back(&self) -> bool {
        let Activate { direction, switched, .. } = self.activate;
        *direction == Direction::Back
            && self.report().is_some()
            && switched.values().all(|switch| switch.index.is_some())
            && switched
                .values()
                .next()
                .is_some_and(|switch| self.shards_left(self.at.copy, switch.from).is_empty())
    }

    /// The shards that are still to be switched.
    fn shards_left<'s>(&'s self, copy: &'s MetaState, named: PluginId) -> Vec<&'s ShardDescriptor> {
        let Activate { terms, switched, direction, .. } = self.activate;
        let is_left = |shard: &&ShardDescriptor| {
            !switched.contains_key(&shard.group)
                && match direction {
                    Direction::Forward => {
                        !Goal::of_terms(terms, named, &shard.config).is_met_by(shard)
                    }
                    Direction::Back => shard.plugin == named,
                }
        };
        copy.shards_to_switch(self.activate).filter(is_left).collect()
    }

    /// The plugin that a shard switches to, or the reason for which it cannot.
    fn target(&self, shard: &ShardDescriptor, named: PluginId) -> Result<PluginId, String> {
        match self.activate.direction {
            Direction::Forward => Ok(named),
            Direction::Back => rollback::target(self.at.copy, shard),
        }
    }

    /// Puts a shard's switch on record.
    fn choose(
        &self,
        shard: &ShardDescriptor,
        named: PluginId,
        rehearsal: Option<Box<Rehearsal>>,
    ) -> Next {
        let to = match self.target(shard, named) {
            Ok(to) => to,
            Err(reason) => return self.give_up(reason),
        };
        let mut after = self.activate.clone();
        let warning = rehearsal.as_ref().and_then(|tried| tried.warning(self.report().is_some()));
        after.switched.insert(shard.group, Switch { warning, ..Switch::of(shard, to) });
        let message = format!("shard {} is next", shard.name);
        self.noting(changed(Operation { message, ..self.with(after) }), |note| {
            if let Some(rehearsal) = rehearsal {
                rehearsal.fill(&mut note.report);
            }
        })
    }

    /// The goal of a shard's switch on record.
    fn goal(&self, group: GroupId) -> Goal {
        Goal::of_switch(self.activate, &self.activate.switched[&group])
    }

    fn try_switch(&self, shard: ShardDescriptor) -> Next {
        // A child that was split off before the switch needs a switch of its own.
        if has_unknown_child(&self.at.cx.newest.state, &shard) {
            return wait(format!("shard {} is being split", shard.name));
        }
        let goal = self.goal(shard.group);
        if goal.is_met_by(&shard) {
            return match self.at.publish(&shard) {
                Some(publish) => ask(publish).resume(Stage::Published(Box::new(shard))),
                None => self.note_switched(&shard),
            };
        }
        if let Err(lack) = Holders::of(self.at, goal.plugin).check_shard(&shard) {
            return lack.wait_or(|reason| self.give_up(reason));
        }
        let trial = goal.into_trial(shard.group, self.activate.terms.force);
        ask(trial).resume(Stage::Trial(Box::new(shard)))
    }

    /// Goes on after a shard's trial, or after a part of its retreat.
    fn tried(&self, shard: Box<ShardDescriptor>, reply: Reply) -> Next {
        let trial = reply.response()?.trial.unwrap_or_default();
        if !trial.must_retreat {
            return match trial.refusal.is_empty() {
                true => self.propose(&shard),
                false => self.give_up(format!("shard {}: {}", shard.name, trial.refusal)),
            };
        }
        // A retreat changes rows, so it is on record first.
        let mut after = self.activate.clone();
        if let Some(switch) =
            after.switched.get_mut(&shard.group).filter(|_| self.retreating() != Some(shard.group))
        {
            if self.report().is_none() {
                level_4::set_retreats(switch, true);
            }
            let message = format!("shard {} converts its rows back", shard.name);
            let step = changed(Operation { message, ..self.with(after) });
            return self.noting(step, |note| note.report.retreating = Some(shard.group.0));
        }
        ask(self.goal(shard.group).into_trial(shard.group, true).retreating())
            .resume(Stage::Trial(shard))
    }

    fn propose(&self, shard: &ShardDescriptor) -> Next {
        // The plugin that is rolled back must not become the target of the next rollback.
        let restores = (self.activate.direction == Direction::Back).then(Previous::default);
        let change = self.goal(shard.group).into_change(self.activate.terms.force, restores);
        ask(flush(self.at, shard))
            .then(Call::Failpoint("activate"))
            .then(Call::change(shard, change))
            .resume(Stage::Switched { name: shard.name.clone() })
    }

    /// Notes the index at which a shard's switch took effect.
    fn note_switched(&self, shard: &ShardDescriptor) -> Next {
        let (mut after, mut message) = (self.activate.clone(), self.at.operation.message.clone());
        if let Some(switch) = after.switched.get_mut(&shard.group) {
            if self.report().is_none() {
                level_4::set_retreats(switch, false);
            }
            switch.index = Some(shard.activated_at.max(1));
            message = format!("switched: {}", describe(self.activate, &shard.name, switch));
        }
        if let Some(canary) = &after.terms.canary
            && canary.shard == shard.name
            && canary.watch_ms > 0
        {
            let until_ms = self.at.cx.unix_ms.saturating_add(canary.watch_ms);
            after.step = ActivateStep::Watch { until_ms };
        }
        self.noting(changed(Operation { message, ..self.with(after) }), |note| {
            note.report.retreating = None;
            if self.activate.direction == Direction::Back {
                note.report.add_unchecked(&self.activate.switched[&shard.group].slots_before);
                note.report.add_unchecked(&shard.slots);
            }
        })
    }
}

/// The shards that have inherited a switch: they were split off its group, or rebuilt from it.
fn heirs(copy: &MetaState, group: GroupId, switch: &Switch) -> Vec<GroupId> {
    let is_heir = |shard: &&ShardDescriptor| {
        shard.group > group
            && overlap(&switch.slots_before, &shard.slots)
            && switch.to == shard.plugin
            && switch.index.is_none_or(|index| index == shard.activated_at.max(1))
    };
    copy.user_shards().filter(is_heir).map(|shard| shard.group).collect()
}

/// Whether a shard has given slots to a child that the cluster has not heard of yet.
fn has_unknown_child(copy: &MetaState, parent: &ShardDescriptor) -> bool {
    let running = copy.operations.values().filter(|operation| operation.is_running());
    let mut cuts = running.filter_map(|operation| match &operation.kind {
        OperationKind::Split(split) => Some(Cut::from(split)),
        OperationKind::Create(create) if create.step == CreateStep::Make => {
            Cut::of_creation(create)
        }
        _ => None,
    });
    cuts.any(|cut| {
        cut.parent == parent.group
            && !copy.shards.contains_key(&cut.child)
            && !overlap(&cut.slots, &parent.slots)
    })
}

/// A switch that has taken effect. One that keeps the plugin has the index of the plugin's activation.
fn describe(activate: &Activate, shard: &str, switch: &Switch) -> String {
    match switch.from == switch.to {
        true if Goal::of_switch(activate, switch).config != switch.config_before => {
            format!("{shard} (configuration changed)")
        }
        true => format!("{shard} (limits changed)"),
        false => format!("{shard} from index {}", switch.index.unwrap_or(0)),
    }
}
