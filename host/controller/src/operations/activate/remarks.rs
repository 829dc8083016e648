//! The words for findings in an activation's message. An operation that began below feature level 5 is parsed by the constants.

use raft_kv_interface::{Finding, FindingKind};

pub(super) const BREAKS: &str = "it breaks: ";
pub(super) const SEPARATOR: &str = " | ";
pub(super) const SHARD: &str = "; shard ";
pub(super) const STAYS: &str = " stays with it: ";
pub(super) const DIFFERS: &str = " is not as it was: ";

/// Each step stores the message.
const MAX_LIST_BYTES: usize = 4 << 10;

pub(super) fn breaks(findings: &[Finding]) -> Vec<String> {
    listed(findings.iter().filter(|one| one.kind != FindingKind::Warning).collect())
}

fn listed(findings: Vec<&Finding>) -> Vec<String> {
    let mut bytes = 0;
    let fitting = findings.iter().take_while(|one| {
        bytes += one.text.len();
        bytes <= MAX_LIST_BYTES
    });
    let mut lines = Vec::from_iter(fitting.map(|one| one.text.clone()));
    if lines.len() < findings.len() {
        lines.push(format!("and {} more, which a dry run lists", findings.len() - lines.len()));
    }
    lines
}

/// The warning of the first switch, if there are findings.
pub(super) fn warning(findings: &[Finding]) -> Option<String> {
    let mut parts =
        listed(findings.iter().filter(|one| one.kind == FindingKind::Warning).collect());
    let breaks =
        Vec::from_iter(breaks(findings).iter().map(|line| line.replace(SEPARATOR, " \\| ")));
    if !breaks.is_empty() {
        parts.push(format!("{BREAKS}{}", breaks.join(SEPARATOR)));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// The remark on a shard that an undo did not restore.
pub(super) fn not_restored(shard: &str, how: &str, reason: &str) -> String {
    format!("{SHARD}{shard}{how}{reason}")
}
