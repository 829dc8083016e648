//! The findings in a leader's answer to a trial.

use raft_kv_formats::peer::{OrderResponse, SwitchTrial};
use raft_kv_interface::{Finding, FindingKind};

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

/// The findings by which values do not survive a switch and its undoing.
pub(crate) fn losses(findings: &[Finding]) -> impl Iterator<Item = String> {
    let is_loss = |one: &&Finding| matches!(one.kind, FindingKind::Loss | FindingKind::Numbers);
    findings.iter().filter(is_loss).map(|one| one.text.clone())
}
