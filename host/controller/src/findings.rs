//! The findings in a leader's answer to a trial.

use raft_kv_formats::peer::{OrderResponse, SwitchTrial};
use raft_kv_interface::{Finding, FindingKind};

/// Bytes of breaks in a refusal, which has to fit into gRPC's trailers.
const QUOTED_BYTES: usize = 1500;

/// A leader's answer.
pub fn trial_response(trial: SwitchTrial, findings: &[Finding]) -> OrderResponse {
    let view = serde_json::to_vec(findings).expect("findings are plain data").into();
    OrderResponse { trial: Some(trial), view, ..OrderResponse::default() }
}

/// Reads a [`trial_response`]. A refusal has no findings.
pub fn trial_in(response: OrderResponse) -> (SwitchTrial, Vec<Finding>) {
    let trial = response.trial.unwrap_or_default();
    let findings = serde_json::from_slice(&response.view).unwrap_or_default();
    (trial, findings)
}

/// The reason to refuse an activation with these findings, unless its caller allows breaking changes.
pub fn refusal(findings: &[Finding]) -> Option<String> {
    let breaks = findings.iter().filter(|one| one.kind.stops_activation());
    let all = Vec::from_iter(breaks.map(|one| one.text.as_str())).join(" | ");
    let (quoted, rest) = all.split_at(all.floor_char_boundary(QUOTED_BYTES));
    let cut = if rest.is_empty() { "" } else { "… (a dry run lists all)" };
    (!all.is_empty()).then(|| {
        format!(
            "nothing was switched, because this version breaks: {quoted}{cut}; correct the version, \
             or accept that with --allow-breaking (`allow_breaking` in the APIs)"
        )
    })
}

/// The findings by which values do not survive a switch and its undoing.
pub(crate) fn losses(findings: &[Finding]) -> impl Iterator<Item = String> {
    let is_loss = |one: &&Finding| matches!(one.kind, FindingKind::Loss | FindingKind::Numbers);
    findings.iter().filter(is_loss).map(|one| one.text.clone())
}
