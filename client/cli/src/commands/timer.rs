//! Lists, retries and drops failing timers.

use raft_kv_client::{FailingTimer, FailingTimersRequest};
use raft_kv_text::escape_bytes;
use serde_json::{Value, json};

use super::backup::utc;
use crate::{
    Printer, Remote, Result,
    args::{Output, TimerCommand},
    json::with_bytes,
    text::table,
};

pub async fn timer(remote: &Remote, printer: &mut Printer, command: TimerCommand) -> Result {
    let client = remote.connect().await?;
    let (selection, all, result) = match &command {
        TimerCommand::List(selection) => (selection, true, ""),
        TimerCommand::Retry(change) => (&change.selection, change.all, " made due"),
        TimerCommand::Drop(change) => (&change.selection, change.all, " dropped"),
    };
    let (mut request, mut count) = (FailingTimersRequest::default(), 0);
    request.key = selection.key.clone().unwrap_or_default().into();
    request.object_type = selection.object_type.clone().unwrap_or_default();
    request.name = selection.name.clone().unwrap_or_default();
    (request.parked, request.all) = (selection.parked, all);
    loop {
        let page = match command {
            TimerCommand::List(_) => client.failing_timers(request.clone()).await?,
            TimerCommand::Retry(_) => client.retry_timers(request.clone()).await?,
            TimerCommand::Drop(_) => client.drop_timers(request.clone()).await?,
        };
        if printer.output == Output::Json {
            page.timers.iter().try_for_each(|timer| printer.json(&as_json(timer)))?;
        } else if matches!(command, TimerCommand::List(_)) && !page.timers.is_empty() {
            let header = ["KEY", "NAME", "STATE", "FAILURES", "NEXT ATTEMPT", "ERROR"];
            let mut rows = vec![header.map(String::from)];
            rows.extend(page.timers.iter().map(as_row));
            printer.out.write_all(table(&rows).as_bytes())?;
        }
        count += page.timers.len();
        if page.cursor.is_empty() {
            if !page.paused.is_empty() {
                printer.warn(&page.paused);
            }
            break;
        }
        request.cursor = page.cursor;
    }
    if printer.output == Output::Text {
        let plural = if count == 1 { "" } else { "s" };
        writeln!(printer.out, "{count} failing timer{plural}{result}")?;
    }
    if count == 0 && !all {
        printer.warn("nothing matches: `timer list` shows the keys and names of failing timers");
    }
    Ok(())
}

fn as_row(timer: &FailingTimer) -> [String; 6] {
    let state = match timer.attempts {
        0 => "waits",
        _ if timer.parked => "parked",
        _ => "failed",
    };
    [
        match &*timer.object_type {
            "" => escape_bytes(&timer.key),
            added => format!("{} ({added})", escape_bytes(&timer.key)),
        },
        timer.name.clone(),
        state.to_owned(),
        timer.attempts.to_string(),
        utc(timer.next_attempt_unix_ms),
        timer.error.clone(),
    ]
}

fn as_json(timer: &FailingTimer) -> Value {
    let mut fields = json!({
        "name": timer.name,
        "due_unix_ms": timer.due_unix_ms,
        "next_attempt_unix_ms": timer.next_attempt_unix_ms,
        "attempts": timer.attempts,
        "parked": timer.parked,
        "error": timer.error,
    });
    if !timer.object_type.is_empty() {
        fields["type"] = json!(timer.object_type);
    }
    with_bytes(fields, "key", &timer.key)
}
