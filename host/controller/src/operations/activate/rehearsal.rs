//! Tries all shards, and checks their rows, before the first switches. It changes nothing, so a new
//! controller begins again.

use std::collections::BTreeSet;

use bytes::Bytes;
use raft_kv_interface::{Finding, FindingKind};
use raft_kv_topology::{
    PluginId, ShardDescriptor, SlotRange,
    meta::{Leftover, Report, Switch},
};
use raft_lite::GroupId;

use super::{Goal, Purpose, Stage, Switching, level_4, look, remarks};
use crate::{
    attempt::{Next, ask, wait},
    call::Call,
    exchange::Reply,
    findings::{losses, trial_in},
    holders::Holders,
};

/// A call is repeated this often before the rehearsal begins again.
const RETRIES: u32 = 3;
const MAX_FINDINGS: usize = 256;

pub(crate) struct Rehearsal {
    /// The plugin in the terms.
    named: PluginId,
    /// The shard that switches first.
    first: GroupId,
    tried: BTreeSet<GroupId>,
    findings: Vec<Finding>,
    /// The slots of each shard that loses values, and the findings that say so.
    lossy: Vec<(Vec<SlotRange>, Vec<String>)>,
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
        Rehearsal { named, first, tried: BTreeSet::new(), findings: Vec::new(), lossy: Vec::new() }
    }

    /// The warning of the first switch.
    pub(super) fn warning(&self, has_report: bool) -> Option<String> {
        let warning = remarks::warning(&self.findings)?;
        let lossy = self.lossy.iter().flat_map(|(slots, _)| slots).copied();
        Some(if has_report { warning } else { warning + &level_4::lossy_slots(lossy.collect()) })
    }

    pub(super) fn fill(&self, report: &mut Report) {
        report.breaks = remarks::breaks(&self.findings);
        for (slots, lines) in &self.lossy {
            report.losses.put(Leftover::lasting(slots, lines));
        }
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
            None => {
                look(rehearsal.first, Purpose::Choose(rehearsal.named, Some(Box::new(rehearsal))))
            }
        }
    }

    pub(super) fn rehearse(&self, rehearsal: Rehearsal, shard: &ShardDescriptor) -> Next {
        let to = match self.target(shard, rehearsal.named) {
            Ok(to) => to,
            Err(reason) => return self.give_up(reason),
        };
        if let Err(lack) = Holders::of(self.at, to).check_shard(shard) {
            return lack.wait_or(|reason| self.give_up(reason));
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
        let (trial, findings) = match reply.response() {
            Err(_) if checking.failures < RETRIES => {
                return Checking { failures: checking.failures + 1, ..checking }.ask();
            }
            response => trial_in(response?),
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
        let lost = Vec::from_iter(losses(&findings));
        // Without a report, a lossy slot can only say that values are lost.
        let has_loss = findings.iter().any(|one| one.kind == FindingKind::Loss);
        if has_loss || (!lost.is_empty() && self.report().is_some()) {
            rehearsal.lossy.push((checking.slots, lost));
        }
        for finding in findings {
            if rehearsal.findings.len() < MAX_FINDINGS && !rehearsal.findings.contains(&finding) {
                rehearsal.findings.push(finding);
            }
        }
        self.rehearse_next(rehearsal)
    }
}
