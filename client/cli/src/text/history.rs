//! History and its purges as text.

use raft_kv_client::{HistorySpan, ListHistoryResponse, PurgingNode};
use raft_kv_text::rfc3339_millis;

use super::table;

/// A row for each span, the oldest first.
pub fn spans(listed: &ListHistoryResponse) -> String {
    if listed.spans.is_empty() {
        return format!("keyspace {} has no history\n", listed.keyspace);
    }
    let row = |span: &HistorySpan| {
        let plugins = span.plugins.iter().map(|one| format!("{} {}", one.name, one.version));
        [
            rfc3339_millis(span.from_unix_ms),
            rfc3339_millis(span.to_unix_ms),
            span.moments.to_string(),
            Vec::from_iter(plugins).join(", "),
            remarks(span),
        ]
    };
    let header = ["FROM", "TO", "MOMENTS", "PLUGINS", "NOTE"].map(str::to_owned);
    let text = table(&Vec::from_iter([header].into_iter().chain(listed.spans.iter().map(row))));
    match listed.omitted_spans {
        0 => text,
        more => format!("{text}earlier rows that are not shown: {more}\n"),
    }
}

fn remarks(span: &HistorySpan) -> String {
    let operation = match span.before_operation.as_str() {
        "" => None,
        "activate_plugin" => Some("an activation"),
        "roll_back_plugin" => Some("a rollback"),
        "replace_keyspace" => Some("a restore"),
        "delete_keyspace" => Some("the deletion of the keyspace"),
        "delete" => Some("the deletion of a shard"),
        other => Some(other),
    };
    let gap = Some(span.gap_from_unix_ms).filter(|from| *from != 0);
    let remarks = [
        span.is_deleted.then(|| format!("deleted keyspace (id {})", span.keyspace_id)),
        operation.map(|operation| format!("ends just before {operation}")),
        gap.map(|from| format!("a gap follows from {}", rfc3339_millis(from))),
    ];
    Vec::from_iter(remarks.into_iter().flatten()).join("; ")
}

/// A row for each node.
pub fn purge(nodes: &[PurgingNode]) -> String {
    let rows = nodes.iter().map(|node| [node.node_id.clone(), standing(node).to_owned()]);
    table(&Vec::from_iter([["NODE", "PURGE"].map(str::to_owned)].into_iter().chain(rows)))
}

pub fn standing(node: &PurgingNode) -> &str {
    if node.is_finished {
        "finished"
    } else if node.is_absent {
        "does not answer; it erases its history when it returns"
    } else if node.step.is_empty() {
        "under way"
    } else {
        &node.step
    }
}
