//! `watch`: prints events as they come.

use std::{
    future::pending,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use raft_kv_client::{Error, Event, EventKind, KeyValue};
use raft_kv_text::escape_bytes;
use serde_json::json;
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::timeout,
};

use crate::{
    Failure, Printer, Remote, Result,
    args::{Output, Watch},
    json::with_bytes,
};

pub async fn watch(remote: &Remote, printer: &mut Printer, asked: Watch) -> Result {
    tokio::select! {
        result = follow(remote, printer, &asked) => result.map_err(suggest_topics),
        () = stdout_closed() => Ok(()),
    }
}

async fn follow(remote: &Remote, printer: &mut Printer, asked: &Watch) -> Result {
    let options = asked.options()?;
    let is_stuck = Arc::new(AtomicBool::new(false));
    let (tells_cause, warn) = (is_stuck.clone(), printer.progress.retry_warner());
    let on_retry = move |error: &Error| {
        if tells_cause.load(Relaxed) {
            warn(error);
        }
    };
    let client = remote.builder().on_retry(on_retry).connect().await?;
    let (pairs, mut watch) = match asked.list {
        true => client.list_and_watch_with(options).await?,
        false => (Vec::new(), client.watch_with(options).await?),
    };
    printer.progress.clear();
    for pair in pairs {
        write_event(printer, asked, None, &pair)?;
    }
    let mut left = asked.count.unwrap_or(u64::MAX);
    loop {
        if asked.print_tokens {
            write_token(printer, watch.token())?;
        }
        printer.out.flush()?;
        if left == 0 {
            return Ok(());
        }
        for Event { kind, key, value, version, .. } in
            next_batch(printer, &mut watch, asked, &is_stuck).await?
        {
            // A resume token covers its whole batch, so the batch is printed in full.
            if left > 0 || asked.print_tokens {
                write_event(printer, asked, Some(kind), &KeyValue { key, value, version })?;
            }
            left = left.saturating_sub(1);
        }
    }
}

/// The client reconnects for ever, so an outage is reported: it would look like a time without events.
async fn next_batch(
    printer: &Printer,
    watch: &mut raft_kv_client::Watch,
    asked: &Watch,
    is_stuck: &AtomicBool,
) -> Result<Vec<Event>, Error> {
    is_stuck.store(false, Relaxed);
    if let Ok(batch) = timeout(2 * asked.progress, watch.next_or_progress()).await {
        return batch;
    }
    printer.warn("no node serves the watch; it keeps trying, and resumes where it stopped");
    is_stuck.store(printer.output == Output::Text, Relaxed);
    watch.next_or_progress().await.inspect(|_| printer.warn("the watch has resumed"))
}

/// Writes an event, or without a kind a listed pair.
fn write_event(
    printer: &mut Printer,
    asked: &Watch,
    kind: Option<EventKind>,
    pair: &KeyValue,
) -> io::Result<()> {
    let (kind, key_field, value_field) = match kind {
        None => ("list", "key", Some("value")),
        Some(EventKind::Put) => ("put", "key", Some("value")),
        Some(EventKind::Delete) => ("delete", "key", None),
        Some(EventKind::Expire) => ("expire", "key", None),
        Some(_) => ("event", "topic", Some("data")),
    };
    let value_field = value_field.filter(|_| !asked.keys_only);
    if printer.output == Output::Json {
        let mut object = json!({ "kind": kind, "version": pair.version.to_string() });
        if let Some(field) = value_field {
            object = with_bytes(object, field, &pair.value);
        }
        return printer.json(&with_bytes(object, key_field, &pair.key));
    }
    let key = if asked.hex { hex::encode(&pair.key) } else { escape_bytes(&pair.key) };
    match value_field {
        Some(_) => writeln!(printer.out, "{kind}\t{key}\t{}", escape_bytes(&pair.value)),
        None => writeln!(printer.out, "{kind}\t{key}"),
    }
}

fn write_token(printer: &mut Printer, token: &str) -> io::Result<()> {
    match printer.output {
        Output::Text => writeln!(printer.out, "token\t{}", escape_bytes(token.as_bytes())),
        Output::Json => printer.json(&json!({ "kind": "token", "token": token })),
    }
}

fn suggest_topics(failure: Failure) -> Failure {
    let Failure::Client(Error::OtherPlugin { message }) = failure else { return failure };
    Failure::OtherPlugin(format!("{message} (to watch the plugin's events, add --topic)"))
}

/// Resolves when stdout is a pipe without a reader. The next write would tell, but may never come.
pub async fn stdout_closed() {
    // SAFETY: the descriptor of stdout is never closed or replaced.
    match unsafe { AsyncFd::register_with_interest(io::stdout(), Interest::ERROR) } {
        Ok(stdout) if stdout.ready(Interest::ERROR).await.is_ok() => {}
        // A file cannot be polled.
        _ => pending().await,
    }
}
