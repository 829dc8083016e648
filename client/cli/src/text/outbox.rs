//! Waiting messages and dead letters as text.

use raft_kv_client::{KeyspaceBacklog, OutboxMessage};
use raft_kv_text::{escape, escape_bytes};

use super::{table, time};

/// The most keyspaces whose outboxes `status` describes.
const BACKLOGS_SHOWN: usize = 10;

/// A table with a row for each message.
pub fn messages(messages: &[OutboxMessage]) -> String {
    let header = ["ID", "STATE", "AGE", "SENDER", "TO", "KEY", "METHOD", "ATTEMPTS", "ERROR"];
    let mut rows = vec![header.map(String::from)];
    rows.extend(messages.iter().map(row));
    table(&rows)
}

fn row(message: &OutboxMessage) -> [String; 9] {
    let OutboxMessage { state, outcome, destination, .. } = message;
    let cells = [
        message.id.clone(),
        match (outcome.is_empty(), message.callback_failed) {
            (true, _) => state.clone(),
            (_, true) => format!("{state} ({outcome}, callback failed)"),
            _ => format!("{state} ({outcome})"),
        },
        time(message.age_ms / 1000),
        escape_bytes(&message.sender),
        match &*message.kind {
            "keyspace" => destination.clone(),
            kind => format!("{destination} ({kind})"),
        },
        escape_bytes(&message.key),
        message.method.clone(),
        if outcome.is_empty() { message.attempts.to_string() } else { String::new() },
        message.error.clone(),
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

/// Both numbers in words. `state` is the one that was asked for, if any.
pub fn counts(waiting: u64, dead: u64, state: &str) -> String {
    let counted = |count, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let words = [counted(waiting, "waiting message"), counted(dead, "dead letter")];
    match (waiting, dead, state) {
        (1.., 0, _) | (.., "waiting") => words[0].clone(),
        (0, 1.., _) | (.., "dead") => words[1].clone(),
        _ => words.join(" and "),
    }
}

pub fn held_runs(count: u64) -> String {
    format!("{count} held run{}", if count == 1 { "" } else { "s" })
}

/// The part of `status` on outboxes, those with warnings or dead letters first.
pub fn backlogs(backlogs: &[KeyspaceBacklog]) -> String {
    let has_messages = |it: &&KeyspaceBacklog| it.waiting + it.dead > 0 || !it.warnings.is_empty();
    let mut shown = Vec::from_iter(backlogs.iter().filter(has_messages));
    let more = shown.len().saturating_sub(BACKLOGS_SHOWN);
    shown.sort_by_key(|backlog| (backlog.warnings.is_empty(), backlog.dead == 0));
    let mut text = String::from(if shown.is_empty() { "" } else { "\n" });
    for backlog in shown.into_iter().take(BACKLOGS_SHOWN) {
        let KeyspaceBacklog { keyspace, waiting, dead, .. } = backlog;
        text += &format!("outbox of {keyspace}: {}", counts(*waiting, *dead, ""));
        if *waiting > 0 {
            text += &format!("; the oldest has waited {}", time(backlog.oldest_age_ms / 1000));
        }
        text.push('\n');
        text.extend(backlog.warnings.iter().map(|warning| format!("  {}\n", escape(warning))));
    }
    if more > 0 {
        text += &format!("and {more} more: --output json shows all outboxes\n");
    }
    text
}
