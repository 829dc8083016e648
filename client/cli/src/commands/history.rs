//! Commands that list, compare, mark and erase history.

mod changes;
mod past;

use std::time::{Duration, Instant};

use raft_kv_client::{HistorySpan, PurgingNode};
use raft_kv_text::rfc3339_millis;
use serde_json::{Value, json};

pub(super) use self::past::export_before;
use crate::{Failure, Printer, Remote, Result, args::HistoryCommand, json, text};

/// How long a purge is waited for by default.
const PURGED_WITHIN: Duration = Duration::from_secs(600);

pub async fn history(remote: &Remote, printer: &mut Printer, command: HistoryCommand) -> Result {
    match command {
        HistoryCommand::List => list(remote, printer).await,
        HistoryCommand::Changes(asked) => Box::pin(changes::changes(remote, printer, asked)).await,
        HistoryCommand::Mark => mark(remote, printer).await,
        HistoryCommand::Purge { force } => purge(remote, printer, force).await,
    }
}

async fn list(remote: &Remote, printer: &mut Printer) -> Result {
    let listed = remote.admin().await?.history(None).await?;
    if !listed.missing_nodes.is_empty() {
        let nodes = listed.missing_nodes.join(", ");
        printer.warn(&format!("nodes that did not answer may have more moments: {nodes}"));
    }
    let object = json!({
        "keyspace": listed.keyspace,
        "spans": Value::from_iter(listed.spans.iter().map(span_object)),
        "omitted_spans": listed.omitted_spans,
        "missing_nodes": listed.missing_nodes,
    });
    printer.print(&text::history::spans(&listed), [object])
}

async fn mark(remote: &Remote, printer: &mut Printer) -> Result {
    let unix_ms = remote.admin().await?.mark_history(None).await?;
    printer.print(&format!("{}\n", rfc3339_millis(unix_ms)), [json!({ "unix_ms": unix_ms })])
}

fn span_object(span: &HistorySpan) -> Value {
    json!({
        "from_unix_ms": span.from_unix_ms,
        "to_unix_ms": span.to_unix_ms,
        "moments": span.moments,
        "plugins": json::of(&span.plugins),
        "before_operation": (!span.before_operation.is_empty()).then_some(&span.before_operation),
        "gap_from_unix_ms": (span.gap_from_unix_ms != 0).then_some(span.gap_from_unix_ms),
        "keyspace_id": span.keyspace_id,
        "deleted": span.is_deleted,
    })
}

async fn purge(remote: &Remote, printer: &mut Printer, force: bool) -> Result {
    if let Some(name) = &remote.keyspace {
        return Err(Failure::BadUsage(format!(
            "a purge erases the history of all keyspaces, not only of {name}: leave --keyspace out"
        )));
    }
    if !force {
        let message = "a purge erases the history of all keyspaces, so none can go back to an \
                       earlier time: add --force to confirm that";
        return Err(Failure::BadUsage(message.to_owned()));
    }
    let (admin, began) = (remote.admin().await?, Instant::now());
    let mut purge = admin.purge_history(None).await?;
    // A node answers each call after some seconds, or as soon as the others have finished.
    while let Some(node) = purge.nodes.iter().find(|node| !node.is_finished && !node.is_absent)
        && began.elapsed() < remote.timeout.unwrap_or(PURGED_WITHIN)
    {
        printer.progress.say(format!("{}: {}", node.node_id, text::history::standing(node)));
        purge = admin.purge_history(Some(purge.purge)).await?;
    }
    printer.print(&text::history::purge(&purge.nodes), purge.nodes.iter().map(node_object))?;
    printer.note(
        "deleted data can remain in the nodes' Raft logs (raft/), in responses that are kept for \
         retries, and in backups: see \"Erase deleted data\" in the manual",
    );
    let unfinished = purge.nodes.iter().filter(|node| !node.is_finished);
    match Vec::from_iter(unfinished.map(|node| node.node_id.as_str())).join(", ") {
        nodes if nodes.is_empty() => Ok(()),
        nodes => Err(Failure::Unconfirmed(format!(
            "no history is served any more, but the disks of {nodes} may still hold it: each node \
             goes on by itself, and another purge confirms the end"
        ))),
    }
}

fn node_object(node: &PurgingNode) -> Value {
    json!({
        "node_id": node.node_id,
        "finished": node.is_finished,
        "absent": node.is_absent,
        "step": node.step,
    })
}
