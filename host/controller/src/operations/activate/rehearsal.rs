//! Tries all shards, and checks their rows, before the first switches. A breaking change ends an activation
//! here, unless its caller has allowed that.
//!
//! A long check keeps its progress in the operation's report, so that it ends even if no controller or
//! leader lasts that long. Without a report, it begins again after a failure.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_interface::{Finding, FindingKind};
use raft_kv_topology::{
    PluginId, ShardDescriptor, SlotRange,
    meta::{Leftover, Operation, Rehearsed, Report, Switch},
};
use raft_lite::GroupId;

use super::{Goal, Purpose, Stage, Switching, level_4, look, remarks};
use crate::{
    attempt::{Next, ask, changed},
    call::Call,
    exchange::Reply,
    findings::{losses, refusal, trial_in},
    holders::Holders,
};

/// A call is repeated this often before the attempt fails.
const RETRIES: u32 = 3;
/// Progress goes on record after this long, and within a shard after each call.
const RECORD_AFTER: Duration = Duration::from_secs(2);
const MAX_FINDINGS: usize = 256;

pub(crate) struct Rehearsal {
    /// The plugin in the terms.
    named: PluginId,
    /// The shard that switches first.
    first: GroupId,
    began: Instant,
    tried: BTreeSet<GroupId>,
    /// A shard whose check has begun, and the state from which that goes on.
    unfinished: (GroupId, Bytes),
    findings: Vec<Finding>,
    /// The slots of each shard that loses values, and the findings that say so.
    lossy: Vec<(Vec<SlotRange>, Vec<String>)>,
}

/// The check of one shard.
pub(crate) struct Checking {
    rehearsal: Rehearsal,
    group: GroupId,
    shard: String,
    slots: Vec<SlotRange>,
    call: Call,
    failures: u32,
}

impl Rehearsal {
    /// The warning of the first switch.
    pub(super) fn warning(&self, has_report: bool) -> Option<String> {
        let warning = remarks::warning(&self.findings)?;
        let lossy = self.lossy.iter().flat_map(|(slots, _)| slots).copied();
        Some(if has_report { warning } else { warning + &level_4::lossy_slots(lossy.collect()) })
    }

    pub(super) fn fill(&self, report: &mut Report) {
        (report.breaks, report.rehearsed) = (remarks::breaks(&self.findings), None);
        self.add_losses(report);
    }

    fn record_in(&self, report: &mut Report) {
        let mut progress = Rehearsed::default();
        progress.groups = self.tried.iter().map(|group| group.0).collect();
        progress.findings =
            serde_json::to_vec(&self.findings).expect("findings are plain data").into();
        (progress.unfinished, progress.resume) = (self.unfinished.0.0, self.unfinished.1.clone());
        report.rehearsed = Some(progress);
        self.add_losses(report);
    }

    fn add_losses(&self, report: &mut Report) {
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
    /// Begins the rehearsal, or goes on from its record.
    pub(super) fn begin_rehearsal(&self, named: PluginId, first: GroupId) -> Next {
        let recorded = self.report().and_then(|report| report.rehearsed.clone());
        let read = |it: Rehearsed| Some((serde_json::from_slice(&it.findings).ok()?, it));
        let (findings, progress) = recorded.and_then(read).unwrap_or_default();
        self.rehearse_next(Rehearsal {
            named,
            first,
            began: self.at.cx.now,
            tried: progress.groups.into_iter().map(GroupId).collect(),
            unfinished: (GroupId(progress.unfinished), progress.resume),
            findings,
            lossy: Vec::new(),
        })
    }

    fn record(&self, rehearsal: &Rehearsal) -> Next {
        let left = self.shards_left(&self.at.cx.newest.state, rehearsal.named);
        let done = left.iter().filter(|shard| rehearsal.tried.contains(&shard.group)).count();
        let message = format!("{done} of {} shards are checked", left.len());
        let step = changed(Operation { message, ..self.at.operation.clone() });
        self.noting(step, |note| rehearsal.record_in(&mut note.report))
    }

    /// The newest state has the shards that were split off meanwhile.
    fn rehearse_next(&self, rehearsal: Rehearsal) -> Next {
        let left = self.shards_left(&self.at.cx.newest.state, rehearsal.named);
        match left.iter().find(|shard| !rehearsal.tried.contains(&shard.group)) {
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
        let (unfinished, resume) = &rehearsal.unfinished;
        let resume = if *unfinished == shard.group { resume.clone() } else { Bytes::new() };
        let call = goal.into_trial(shard.group, self.activate.terms.force).checking(resume);
        Checking {
            rehearsal,
            group: shard.group,
            shard: shard.name.clone(),
            slots: shard.slots.clone(),
            call,
            failures: 0,
        }
        .ask()
    }

    pub(super) fn checked(&self, checking: Checking, reply: Reply) -> Next {
        let (trial, findings) = match reply.response() {
            Err(_) if checking.failures < RETRIES => {
                return Checking { failures: checking.failures + 1, ..checking }.ask();
            }
            response => trial_in(response?),
        };
        if !trial.refusal.is_empty() {
            return self.give_up(format!("shard {}: {}", checking.shard, trial.refusal));
        }
        if !trial.resume.is_empty() && self.report().is_some() {
            let unfinished = (checking.group, trial.resume);
            return self.record(&Rehearsal { unfinished, ..checking.rehearsal });
        }
        if !trial.resume.is_empty() {
            return Checking {
                call: checking.call.checking(trial.resume),
                failures: 0,
                ..checking
            }
            .ask();
        }
        if self.activate.terms.stops_at_breaks
            && let Some(reason) = refusal(&findings)
        {
            return self.give_up(reason);
        }
        let mut rehearsal = checking.rehearsal;
        rehearsal.tried.insert(checking.group);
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
        match self.report().is_some() && self.at.cx.since(rehearsal.began) >= RECORD_AFTER {
            true => self.record(&rehearsal),
            false => self.rehearse_next(rehearsal),
        }
    }
}
