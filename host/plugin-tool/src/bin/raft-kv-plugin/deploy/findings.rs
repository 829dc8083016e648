//! Decides from the findings of a dry run whether a deployment goes on.

use raft_kv_client::ActivationPreview;
use raft_kv_interface::{Finding, FindingKind};
use serde_json::json;

use super::{Deploy, Report};
use crate::{Failure, counted, output::warn, say};

impl Deploy {
    /// Stops at a dry run's refusal, and at its breaking changes.
    pub(super) fn judge(
        &self,
        preview: ActivationPreview,
        report: &mut Report,
    ) -> Result<(), Failure> {
        let breaks = without_warnings(findings_of(&preview))?;
        if let Some(trial) = preview.trials.iter().find(|trial| !trial.refusal.is_empty()) {
            let (shard, refusal, lines) = (&trial.shard, &trial.refusal, listed(&breaks));
            let message =
                format!("nothing was activated: shard {shard} would refuse: {refusal}{lines}");
            return Err(refused(message, &breaks));
        }
        self.check_breaks(&breaks, report)?;
        if !preview.is_complete() {
            say(
                "the dry run has left rows unchecked, for lack of time; the activation checks all",
            )?;
        }
        let rows: u64 = preview.trials.iter().map(|trial| trial.rows).sum();
        (report.rows, report.complete) = (Some(rows), preview.is_complete());
        say(&format!("dry run: the switch writes {}", counted(rows as usize, "row", "rows")))
    }

    pub(super) fn check_breaks(
        &self,
        breaks: &[Finding],
        report: &mut Report,
    ) -> Result<(), Failure> {
        report.breaks = texts(breaks);
        let lines = listed(breaks);
        match (lines.is_empty(), self.allow_breaking) {
            (true, _) => Ok(()),
            (false, true) => say(&format!("warning: this version breaks:{lines}")),
            (false, false) => {
                let why = format!("this version breaks:{lines}\n{}", remedies(breaks));
                Err(refused(format!("nothing was activated, because {why}"), breaks))
            }
        }
    }
}

pub(super) fn refused(message: String, breaks: &[Finding]) -> Failure {
    Failure::Plugin(message).with(json!({ "code": "activation_refused", "breaks": texts(breaks) }))
}

fn texts(findings: &[Finding]) -> Vec<String> {
    findings.iter().map(|one| one.text.clone()).collect()
}

/// Prints the warnings, and gives the rest.
pub(super) fn without_warnings(mut breaks: Vec<Finding>) -> Result<Vec<Finding>, Failure> {
    for warning in breaks.extract_if(.., |one| !one.kind.stops_activation()) {
        warn(&raft_kv_text::escape(&warning.text))?;
    }
    Ok(breaks)
}

fn findings_of(preview: &ActivationPreview) -> Vec<Finding> {
    let all = preview.findings.iter();
    all.map(|one| Finding::new(FindingKind::named(&one.kind), &one.text)).collect()
}

/// Advice for breaking changes, a line for each kind.
fn remedies(breaks: &[Finding]) -> String {
    const TIMERS: &str = "keep a method while timers may call it, marked `#[timer]` in Rust or \
                          `/** @timer */` in TypeScript, and raise the version";
    const MESSAGES: &str = "keep a handler or callback until `raft-kv-client --keyspace NAME outbox \
                            list` and the timers have no message for it; then add --allow-breaking";
    const DATA: &str =
        "stored data needs a new layout with a step; raise the version, or add --allow-breaking";
    const NUMBERS: &str = "give that type's step a `pending` that converts each number or declares \
                           it unchanged (docs/work-under-way.md), and raise the version";
    const OTHERS: &str = "correct the types or the step, and raise the version; --allow-breaking \
                          goes on, and accepts any loss that is listed";
    const TYPES: &str = "a renamed type has to keep its stored name: its key in `types` in \
                         TypeScript, or `name = \"Old\"` in Rust; to free the rows of a removed \
                         type, delete its objects first";
    use FindingKind::{Layout, Message, Numbers, RemovedType, Timer};
    let remedies = [
        (Timer, TIMERS),
        (Message, MESSAGES),
        (Numbers, NUMBERS),
        (Layout, DATA),
        (RemovedType, TYPES),
    ];
    let has = |kind| breaks.iter().any(|one| one.kind == kind);
    let mut needed =
        Vec::from_iter(remedies.iter().filter(|(kind, _)| has(*kind)).map(|(_, remedy)| *remedy));
    if !has(Layout) && !breaks.iter().all(|one| matches!(one.kind, Timer | Message | Numbers)) {
        needed.push(OTHERS);
    }
    needed.join("\n")
}

/// The lines can quote stored data, so they are escaped.
fn listed(breaks: &[Finding]) -> String {
    breaks.iter().map(|one| format!("\n  {}", raft_kv_text::escape(&one.text))).collect()
}
