//! The end of an activation: the inspection of the shards that were switched back, and its message.
//!
//! The inspection begins after the last switch, so that it does not keep a failed version running.

use raft_kv_topology::{
    ShardDescriptor,
    meta::{ActivateStep, Direction, Leftover, Note, Operation, Report, Switch},
    normalized, overlap,
};

use super::{
    Stage, Switching, describe, level_4,
    remarks::{DIFFERS, SEPARATOR, not_restored},
    rollback,
};
use crate::{
    attempt::{Next, ask, changed, done_with, undone, wait},
    exchange::Reply,
    holders::Holders,
    inspection::{Inspected, Inspection},
};

/// A message of this length gets no further remarks. The report still names every shard.
const MAX_FAULT_BYTES: usize = 8 << 10;
/// The recheck takes over a shard that needs this many calls, of about two seconds each.
const MAX_PARTS: u32 = 10;
const UNCHECKED: &str = "its data is not checked yet";

fn inspect(inspection: Box<Inspection>) -> Next {
    ask(inspection.call()).resume(Stage::Inspected(inspection))
}

impl Switching<'_> {
    /// Inspects the next shard, or ends the operation.
    pub(super) fn end(&self) -> Next {
        let unchecked = self.report().map(Report::unchecked).unwrap_or_default();
        let mut shards = self.at.copy.shards_of(self.activate.terms.keyspace);
        if let Some(shard) = shards.find(|shard| overlap(&shard.slots, &unchecked)) {
            return inspect(Box::new(Inspection::new(shard.clone())));
        }
        let is_undo = self.activate.step == ActivateStep::Revert;
        let end = if is_undo {
            undone(self.at.operation.why_undone())
        } else {
            done_with(self.summary())
        };
        self.noting(end, |note| {
            if !unchecked.is_empty() {
                // Meta has not heard of the shard that was split off with these slots.
                note.leftovers.push(Leftover::unreadable(&unchecked, &[UNCHECKED.to_owned()]));
            }
            if !is_undo {
                self.replace_lasting(note);
            }
            note.report.losses = Default::default();
        })
    }

    /// Another version ends the warnings that cannot be rechecked, and so does an activation that changes
    /// nothing. A rollback may leave new ones.
    fn replace_lasting(&self, note: &mut Note) {
        let switched = &self.activate.switched;
        // A shard that could not switch back is in order once the others have joined it.
        let is_forward = self.activate.direction == Direction::Forward;
        let is_settled = |shard: &&ShardDescriptor| {
            let mut changes = switched.values().filter(|one| one.from != one.to);
            switched.is_empty()
                || changes.any(|one| is_forward || overlap(&one.slots_before, &shard.slots))
        };
        let shards = self.at.copy.shards_to_switch(self.activate).filter(is_settled);
        let slots = normalized(shards.flat_map(|shard| shard.slots.iter().copied()));
        note.leftovers.push(Leftover::lasting(&slots, &[]));
        if self.activate.direction == Direction::Back {
            note.leftovers.extend_from_slice(note.report.losses.all());
        }
    }

    pub(super) fn inspected(&self, mut inspection: Box<Inspection>, reply: Reply) -> Next {
        let lines = match inspection.resume(reply) {
            None if inspection.parts < MAX_PARTS => return inspect(inspection),
            None => [&inspection.lines[..], &[UNCHECKED.to_owned()]].concat(),
            Some(Inspected::Changed) => return wait("the shard changed meanwhile"),
            Some(Inspected::Found(lines)) => lines,
            // The recheck takes over: a shard without a leader must not hold up the next activation.
            Some(Inspected::Failed(error)) => vec![format!("{UNCHECKED}: {error}")],
        };
        let ShardDescriptor { name, slots, .. } = &inspection.shard;
        let found = Leftover::unreadable(slots, &lines);
        let is_noted = self.activate.step == ActivateStep::Revert && !lines.is_empty();
        let is_partial = is_noted && (inspection.parts < MAX_PARTS || !inspection.lines.is_empty());
        let (operation, why) = (self.at.operation, self.at.operation.why_undone());
        let mut fault = operation.fault.clone();
        if is_noted && why.len() < MAX_FAULT_BYTES {
            let remark = match is_partial {
                true => not_restored(name, DIFFERS, &found.lines.join(SEPARATOR)),
                false => {
                    format!("; the search of {name} for unreadable data goes on: see `status`")
                }
            };
            fault = Some(why.to_owned() + &remark);
        }
        self.noting(changed(Operation { fault, ..operation.clone() }), |note| {
            note.report.remove_unchecked(slots);
            note.leftovers.push(found);
            if is_partial {
                note.report.add_partly_undone(name);
            }
        })
    }

    /// The message of an activation that is done: the index of each shard's switch.
    fn summary(&self) -> String {
        let (copy, activate) = (self.at.copy, self.activate);
        let label = format!("{} {}", activate.terms.plugin, activate.terms.version);
        let mut last_target = None;
        let described = |(group, switch): (_, &Switch)| {
            let shard = describe(activate, &copy.shards.get(group)?.name, switch);
            let is_other_target = last_target.replace(switch.to) != Some(switch.to);
            Some(match activate.direction {
                Direction::Back if is_other_target => {
                    format!("{label} to {} on {shard}", rollback::label(copy, &switch.to))
                }
                _ => shard,
            })
        };
        let shards: Vec<String> = activate.switched.iter().filter_map(described).collect();
        let warning = self.warning();
        match (shards.as_slice(), activate.direction) {
            ([], _) => format!("the shards ran {label} already"),
            (shards, Direction::Back) => format!("rolled back: {}{warning}", shards.join(", ")),
            (shards, Direction::Forward) => format!("{label}: {}{warning}", shards.join(", ")),
        }
    }

    fn warning(&self) -> String {
        let left = self.at.copy.leftovers_of(self.activate.terms.keyspace);
        let leaves_data = self.activate.direction == Direction::Back
            && left.is_some_and(|left| left.all().iter().any(|one| one.is_rechecked));
        let left = leaves_data.then_some("this version cannot read all data: see `status`");
        let mut found =
            self.activate.switched.values().find_map(|switch| switch.warning.as_deref());
        if self.report().is_none() {
            found = found.map(level_4::shown);
        }
        let behind = self.activate.switched.iter().find_map(|(group, switch)| {
            Holders::of(self.at, switch.to).warning(self.at.copy.shards.get(group)?.nodes.values())
        });
        let all = [behind.as_deref(), left, found].into_iter().flatten();
        all.flat_map(|warning| ["; warning: ", warning]).collect()
    }
}
