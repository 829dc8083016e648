//! `backup create` with `--keep` and `--every`.

use std::{process, thread, time::Duration};

use raft_kv_backup::{Added, Options};
use serde_json::json;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};

use super::{Summary, back_up};
use crate::{
    Failure, Printer, Remote, Result, Retry,
    args::{CreateBackup, Output},
};

/// The longest time from a signal to the exit.
const CLEANUP: Duration = Duration::from_secs(5);

/// Only the first backup's failure ends the schedule, since a wrong setting is its likely cause.
pub async fn back_up_every(
    remote: &Remote,
    printer: &mut Printer,
    retry: &Retry,
    interval: Duration,
    create: &CreateBackup,
    options: &Options,
) -> Result {
    printer.progress.clear();
    let mut began = Instant::now();
    let mut summaries = back_up(remote, create, options).await?;
    loop {
        let printed = summaries.iter().try_for_each(|(text, object)| match printer.output {
            Output::Text => writeln!(printer.out, "{text}"),
            Output::Json => printer.json(object),
        });
        printed.and_then(|()| printer.out.flush()).map_err(Failure::Cut)?;
        sleep(interval.saturating_sub(began.elapsed())).await;
        began = Instant::now();
        summaries = back_up(remote, create, options).await.unwrap_or_else(|failure| {
            _ = crate::report(&failure, printer.output, retry);
            Vec::new()
        });
    }
}

/// Drops a job on SIGINT or SIGTERM, which aborts its upload.
pub async fn until_signal<T>(job: impl Future<Output = Result<T>>) -> Result<T> {
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let code = tokio::select! {
        outcome = job => return outcome,
        _ = interrupt.recv() => 130,
        _ = terminate.recv() => 143,
    };
    // The runtime would wait for a verification to end.
    thread::spawn(move || {
        thread::sleep(CLEANUP);
        process::exit(i32::from(code));
    });
    Err(Failure::CommandExited(code))
}

/// Adds where the backup is, and which ones were deleted.
pub fn with_place(mut summaries: Vec<Summary>, added: &Added) -> Vec<Summary> {
    let path = added.path.display().to_string();
    let deleted = Vec::from_iter(added.deleted.iter().map(|old| old.display().to_string()));
    for (_, object) in &mut summaries {
        object["path"] = json!(path);
        object["deleted"] = json!(deleted);
    }
    if let Some((text, _)) = summaries.last_mut() {
        text.extend(["verified  ", path.as_str(), "\n"]);
        text.extend(deleted.iter().flat_map(|old| ["deleted   ", old.as_str(), "\n"]));
    }
    summaries
}
