//! Lists, retries and drops waiting messages and dead letters.

use raft_kv_client::{OutboxMessage, OutboxRequest};
use serde_json::{Value, json};

use crate::{
    Printer, Remote, Result,
    args::{OutboxCommand, Output},
    json::with_bytes,
    text,
};

pub async fn outbox(remote: &Remote, printer: &mut Printer, command: OutboxCommand) -> Result {
    let client = remote.connect().await?;
    let mut request = request_of(&command);
    if matches!(command, OutboxCommand::Drop(_)) && !request.all {
        // A resent request must not meet the dead letter that the drop leaves.
        let found = client.outbox(request.clone()).await?.messages.pop();
        let waiting = found.map(|message| message.state).filter(|state| state == "waiting");
        request.state = waiting.unwrap_or(request.state);
    }
    let (mut waiting, mut dead, mut skipped, mut skip_reason) = (0, 0, 0, String::new());
    let result = loop {
        let asked = request.clone();
        let (page, result) = match command {
            OutboxCommand::List(_) => (client.outbox(asked).await?, ""),
            OutboxCommand::Retry { .. } => (client.retry_messages(asked).await?, " retried"),
            OutboxCommand::Drop(_) => (client.drop_messages(asked).await?, " dropped"),
        };
        if printer.output == Output::Json {
            page.messages.iter().try_for_each(|one| printer.json(&as_json(one)))?;
        } else if matches!(command, OutboxCommand::List(_)) && !page.messages.is_empty() {
            printer.out.write_all(text::outbox::messages(&page.messages).as_bytes())?;
        }
        for message in &page.messages {
            *if message.state == "dead" { &mut dead } else { &mut waiting } += 1;
        }
        if skipped == 0 {
            skip_reason = page.skip_reason;
        }
        skipped += u64::from(page.skipped);
        if page.cursor.is_empty() {
            break result;
        }
        request.cursor = page.cursor;
    };
    let is_only_dead = request.all && request.state.is_empty();
    let is_filtered = request.sender.len() + request.path.len() + request.error.len() > 0;
    if printer.output == Output::Text {
        let state = if is_only_dead { "dead" } else { &request.state };
        writeln!(printer.out, "{}{result}", text::outbox::counts(waiting, dead, state))?;
    }
    if skipped > 0 {
        printer.warn(&format!("skipped {skipped}; the first is {skip_reason}"));
    }
    match command {
        OutboxCommand::Drop(_) if waiting > 0 => printer.warn(
            "a dropped message may still take effect: its callback gets an unknown outcome, \
             and without a callback it becomes a dead letter",
        ),
        OutboxCommand::Drop(_) if is_only_dead && dead == 0 => {
            printer.warn("to drop the waiting messages, add --waiting");
        }
        OutboxCommand::Retry { .. } if is_only_dead && is_filtered => {
            printer.warn("to retry the waiting messages, add --waiting");
        }
        _ => {}
    }
    Ok(())
}

fn request_of(command: &OutboxCommand) -> OutboxRequest {
    let mut request = OutboxRequest::default();
    let selection = match command {
        OutboxCommand::List(selection) => selection,
        OutboxCommand::Retry { change, .. } | OutboxCommand::Drop(change) => {
            (request.id, request.all) =
                (change.id.clone().unwrap_or_default(), change.id.is_none());
            &change.selection
        }
    };
    request.force = matches!(command, OutboxCommand::Retry { force: true, .. });
    request.destination = match (&selection.to, &selection.endpoint) {
        (Some(name), _) => format!("keyspace:{name}"),
        (_, Some(name)) => format!("endpoint:{name}"),
        _ => String::new(),
    };
    request.sender = selection.sender.clone().unwrap_or_default().into();
    request.path = selection.path.clone().unwrap_or_default().into();
    request.error = selection.error.clone().unwrap_or_default();
    if selection.dead || selection.waiting {
        request.state = if selection.dead { "dead" } else { "waiting" }.to_owned();
    }
    request
}

fn as_json(message: &OutboxMessage) -> Value {
    let fields = json!({
        "id": message.id,
        "state": message.state,
        "sent_unix_ms": message.sent_unix_ms,
        "age_ms": message.age_ms,
        "kind": message.kind,
        "destination": message.destination,
        "method": message.method,
        "bytes": message.bytes,
        "error": message.error,
        "attempts": message.attempts,
        "outcome": message.outcome,
        "callback_failed": message.callback_failed,
    });
    with_bytes(with_bytes(fields, "sender", &message.sender), "key", &message.key)
}
