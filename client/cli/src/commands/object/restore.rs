//! `object restore`: puts objects back to one moment of history, each by itself.

use raft_kv_backup::Moment;
use raft_kv_client::{
    Error, OpenMomentResponse, RaftKVClient, RestoreObjectResponse, scripting::quoted,
};
use raft_kv_text::{escape, rfc3339_millis};
use serde_json::{Value, json};

use crate::{
    Printer, Remote, Result,
    args::{Rate, RestoreObjects},
};

pub(super) async fn restore(
    remote: &Remote,
    printer: &mut Printer,
    client: &RaftKVClient,
    asked: &RestoreObjects,
) -> Result {
    // A keyspace without objects is refused before the nodes rebuild anything.
    client.objects().describe().await?;
    let options = remote.transfer(&Rate { bytes_per_second: None });
    let moment = Moment::open(client, asked.before, &options).await?;
    let ended = restore_from(remote, printer, client, asked, moment.info()).await;
    moment.close().await;
    ended
}

async fn restore_from(
    remote: &Remote,
    printer: &mut Printer,
    client: &RaftKVClient,
    asked: &RestoreObjects,
    moment: &OpenMomentResponse,
) -> Result {
    let time = rfc3339_millis(moment.unix_ms);
    say(printer, &format!("going back to the state of keyspace {} at {time}", moment.keyspace))?;
    if asked.dry_run {
        return restore_each(printer, client, asked, (moment, None), &mut Vec::new()).await;
    }
    let marked_ms = client.admin().mark_history(None).await?;
    let marked = rfc3339_millis(marked_ms);
    say(printer, &format!("the present state is kept as the moment {marked}"))?;
    let mut changed = Vec::new();
    let ended = restore_each(printer, client, asked, (moment, Some(marked_ms)), &mut changed).await;
    if !changed.is_empty() {
        let of_type = asked.object_type.as_ref().map(|name| format!(" --type {}", quoted(name)));
        let command = format!(
            "{} --keyspace {} object restore --before {marked}{} -- {}",
            remote.program,
            moment.keyspace,
            of_type.unwrap_or_default(),
            changed.join(" ")
        );
        say(printer, &format!("to undo this: {command}"))?;
    }
    ended
}

/// Goes on after an object that is refused. `changed` gets the keys to undo, as words of a shell.
async fn restore_each(
    printer: &mut Printer,
    client: &RaftKVClient,
    asked: &RestoreObjects,
    (moment, marked_ms): (&OpenMomentResponse, Option<u64>),
    changed: &mut Vec<String>,
) -> Result {
    let objects = match &asked.object_type {
        Some(name) => client.objects().of_type(name),
        None => client.objects(),
    };
    let mut refused = 0;
    for key in &asked.keys {
        let answer = match asked.dry_run {
            true => objects.preview_restore(key, moment).await,
            false => objects.restore(key, moment).await,
        };
        let mut object = json!({
            "key": key,
            "dry_run": asked.dry_run,
            "unix_ms": moment.unix_ms,
            "marked_unix_ms": marked_ms,
        });
        let text = match answer {
            Ok(answer) => {
                changed.extend(answer.is_changed.then(|| quoted(key)));
                object["outcome"] = outcome(&answer).into();
                object["overdue_timers"] = answer.overdue_timers.into();
                describe(&answer, asked.dry_run)
            }
            Err(Error::Conflict { message }) if asked.keys.len() > 1 => {
                refused += 1;
                let text = format!("refused: {message}");
                object["outcome"] = "refused".into();
                object["message"] = message.into();
                text
            }
            Err(error) => return Err(error.into()),
        };
        printer.print(&format!("{}: {}\n", escape(key), escape(&text)), [object])?;
    }
    if refused == 0 {
        return Ok(());
    }
    let message = format!("{refused} of the {} objects cannot go back", asked.keys.len());
    Err(Error::Conflict { message }.into())
}

fn outcome(answer: &RestoreObjectResponse) -> &'static str {
    match (answer.is_changed, answer.existed) {
        (false, _) => "unchanged",
        (true, true) => "restored",
        (true, false) => "deleted",
    }
}

fn describe(answer: &RestoreObjectResponse, is_dry_run: bool) -> String {
    let would = if is_dry_run && answer.is_changed { "would be " } else { "" };
    let detail = match (answer.existed, answer.overdue_timers) {
        (false, _) => ", it did not exist then".to_owned(),
        (true, 0) => String::new(),
        (true, timers) => format!(", overdue timers that fire at once: {timers}"),
    };
    format!("{would}{}{detail}", outcome(answer))
}

/// Prints a line for people only.
fn say(printer: &mut Printer, line: &str) -> Result {
    printer.print(&format!("{}\n", escape(line)), None::<Value>)
}
