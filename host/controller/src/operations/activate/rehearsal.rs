//! Tries all shards, and checks their rows, before the first switches. It changes nothing, so a new
//! controller begins again.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft_kv_topology::{LOSS, PluginId, ShardDescriptor, SlotRange, meta::Switch};
use raft_lite::GroupId;

use super::{Goal, Purpose, Stage, Switching, look, remarks};
use crate::{
    attempt::{Next, ask, wait},
    call::Call,
    exchange::Reply,
    operations::spread::why_missing,
};

/// A call is repeated this often before the rehearsal begins again.
const RETRIES: u32 = 3;
const MAX_BREAKS: usize = 256;

pub(crate) struct Rehearsal {
    /// The plugin in the terms.
    named: PluginId,
    /// The shard that switches first.
    first: GroupId,
    tried: BTreeSet<GroupId>,
    breaks: Vec<String>,
    /// The slots of the shards that lose values.
    lossy: Vec<SlotRange>,
}

/// The check of one shard.
pub(crate) struct Checking {
    rehearsal: Rehearsal,
    shard: String,
    slots: Vec<SlotRange>,
    call: Call,
    failures: u32,
}

impl Rehearsal {
    pub(super) fn new(named: PluginId, first: GroupId) -> Self {
        Rehearsal { named, first, tried: BTreeSet::new(), breaks: Vec::new(), lossy: Vec::new() }
    }
}

impl Checking {
    fn ask(self) -> Next {
        ask(self.call.clone()).resume(Stage::Checked(Box::new(self)))
    }
}

impl Switching<'_> {
    /// The newest state has the shards that were split off meanwhile.
    pub(super) fn rehearse_next(&self, mut rehearsal: Rehearsal) -> Next {
        let left = self.shards_left(&self.at.cx.newest.state, rehearsal.named);
        match left.iter().find(|shard| rehearsal.tried.insert(shard.group)) {
            Some(shard) => look(shard.group, Purpose::Rehearse(Box::new(rehearsal))),
            None => look(
                rehearsal.first,
                Purpose::Choose(
                    rehearsal.named,
                    remarks::warning(&rehearsal.breaks, rehearsal.lossy),
                ),
            ),
        }
    }

    pub(super) fn rehearse(&self, rehearsal: Rehearsal, shard: &ShardDescriptor) -> Next {
        let to = match self.target(shard, rehearsal.named) {
            Ok(to) => to,
            Err(reason) => return self.give_up(reason),
        };
        if let Some(reason) = why_missing(self.at.copy, shard.nodes.values(), &to) {
            return wait(reason);
        }
        let goal = Goal::of_switch(self.activate, &Switch::of(shard, to));
        let call = goal.into_trial(shard.group, self.activate.terms.force).checking(Bytes::new());
        Checking {
            rehearsal,
            shard: shard.name.clone(),
            slots: shard.slots.clone(),
            call,
            failures: 0,
        }
        .ask()
    }

    pub(super) fn checked(&self, checking: Checking, reply: Reply) -> Next {
        if self.is_cancelled() {
            return wait("it was cancelled");
        }
        let trial = match reply.response() {
            Err(_) if checking.failures < RETRIES => {
                return Checking { failures: checking.failures + 1, ..checking }.ask();
            }
            response => response?.trial.unwrap_or_default(),
        };
        if !trial.refusal.is_empty() {
            return self.give_up(format!("shard {}: {}", checking.shard, trial.refusal));
        }
        if !trial.resume.is_empty() {
            return Checking {
                call: checking.call.checking(trial.resume),
                failures: 0,
                ..checking
            }
            .ask();
        }
        let mut rehearsal = checking.rehearsal;
        if trial.breaks.iter().any(|line| line.starts_with(LOSS)) {
            rehearsal.lossy.extend(checking.slots);
        }
        for line in trial.breaks {
            if rehearsal.breaks.len() < MAX_BREAKS && !rehearsal.breaks.contains(&line) {
                rehearsal.breaks.push(line);
            }
        }
        self.rehearse_next(rehearsal)
    }
}
