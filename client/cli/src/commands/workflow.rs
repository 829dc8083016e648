//! Lists, shows, awaits, cancels and retries workflow runs.

use std::{convert::Infallible, time::Duration};

use futures::future::join_all;
use raft_kv_client::{
    FailedRuns, KeyspaceBacklog, ListRunsRequest, Objects, RaftKVClient, WorkflowRun,
};
use raft_kv_text::{escape, escape_json};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    backup::utc,
    object::{print_json, suggest_keyspace},
};
use crate::{
    Failure, Printer, Remote, Result,
    args::{Output, Run, WorkflowCommand},
    text::{outbox::held_runs, table},
};

/// The runs that one request asks for, and that one table has.
const PAGE_RUNS: usize = 1000;
/// The most keyspaces whose held or failed runs `status` describes.
const KEYSPACES_SHOWN: usize = 10;
/// How often a wait looks whether its run is held.
const LOOK_EVERY: Duration = Duration::from_secs(5);

pub async fn workflow(remote: &Remote, printer: &mut Printer, command: WorkflowCommand) -> Result {
    let client = remote.connect().await?;
    on_runs(printer, &client, command).await.map_err(|failure| {
        if let Failure::Client(error) = &failure
            && let Some(refusal) = error.object_error().filter(|it| it.name == "unknown_run")
        {
            return Failure::NoSuchRun(refusal.message.to_owned());
        }
        suggest_keyspace(failure)
    })
}

async fn on_runs(printer: &mut Printer, client: &RaftKVClient, command: WorkflowCommand) -> Result {
    let objects = &client.objects();
    let owner = |run: &Run| {
        run.object_type.as_ref().map_or_else(|| objects.clone(), |name| objects.of_type(name))
    };
    match command {
        WorkflowCommand::List { prefix, object_type, status, limit } => {
            let mut request = ListRunsRequest::default();
            request.object_type = object_type.unwrap_or_default();
            (request.prefix, request.status) = (prefix, status.unwrap_or_default());
            list_runs(printer, objects, request, limit.unwrap_or(u64::MAX)).await
        }
        WorkflowCommand::Show { run, from } => {
            let run = match from {
                Some(from) => owner(&run).run_from(&run.key, &run.name, from).await?,
                None => owner(&run).run(&run.key, &run.name).await?,
            };
            warnings(&run).iter().for_each(|warning| printer.warn(warning));
            print_json(printer, &run.json)
        }
        WorkflowCommand::Wait { run, within } => {
            await_run(printer, &owner(&run), &run, within.unwrap_or(Duration::MAX)).await
        }
        WorkflowCommand::Cancel { run, force } => {
            cancel_run(printer, &owner(&run), &run, force).await
        }
        WorkflowCommand::Retry { key: Some(key), name: Some(name), object_type, .. } => {
            let run = Run { key, name, object_type };
            let retried = owner(&run).retry_run(&run.key, &run.name).await?;
            let text = match retried {
                true => "retried: `workflow show` tells whether it goes on\n",
                false => "not retried: the run has ended as done or cancelled\n",
            };
            printer.print(text, [json!({ "key": run.key, "name": run.name, "retried": retried })])
        }
        WorkflowCommand::Retry { prefix, object_type, .. } => {
            let objects =
                object_type.map_or_else(|| objects.clone(), |name| objects.of_type(&name));
            let retried = objects.retry_held_runs(&prefix.unwrap_or_default()).await?;
            printer.print(
                &format!("{} retried\n", held_runs(retried)),
                [json!({ "retried": retried })],
            )
        }
    }
}

async fn await_run(printer: &mut Printer, objects: &Objects, id: &Run, wait: Duration) -> Result {
    let run = tokio::select! {
        run = objects.await_run(&id.key, &id.name, wait) => run?,
        never = report_holds(printer, objects, id), if printer.output == Output::Text => match never {},
    };
    print_json(printer, &run.json)?;
    match &*run.status {
        "done" => Ok(()),
        "running" => Err(cause_of_hold(&run).map_or(Failure::RunGoesOn, Failure::RunHeld)),
        _ => Err(Failure::RunNotDone(run.status)),
    }
}

/// Warns of each new cause. The wait itself reports a run that cannot be read.
async fn report_holds(printer: &Printer, objects: &Objects, id: &Run) -> Infallible {
    let mut reported = None;
    loop {
        if let Ok(run) = objects.run(&id.key, &id.name).await {
            let warning = why_stopped(&run);
            if let Some(new) = warning.as_ref().filter(|_| warning != reported) {
                printer.warn(new);
            }
            reported = warning;
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn cancel_run(printer: &mut Printer, objects: &Objects, id: &Run, force: bool) -> Result {
    objects.cancel_run(&id.key, &id.name, force).await?;
    let mut object = json!({ "key": id.key, "name": id.name });
    // A user who may cancel a run may lack the role to read it.
    let Ok(run) = objects.run(&id.key, &id.name).await else {
        return printer
            .print("the cancellation is accepted; the run's status cannot be read\n", [object]);
    };
    object["status"] = json!(run.status);
    let text = match (&*run.status, cause_of_hold(&run)) {
        ("cancelled", _) => "cancelled".to_owned(),
        ("running", None) => "cancelling: `workflow wait` awaits its end".to_owned(),
        ("running", Some(cause)) => {
            format!(
                "cancelling, but held: if it stays so, fix it or cancel it with --force: {cause}"
            )
        }
        (status, _) => format!("the run has ended as {status}"),
    };
    printer.print(&format!("{}\n", escape(&text)), [object])
}

/// The part of `status` on held runs. A cause may quote data, so it is read with the user's own roles.
pub async fn describe_held_runs(
    remote: &Remote,
    printer: &Printer,
    backlogs: &[KeyspaceBacklog],
) -> String {
    let held = Vec::from_iter(backlogs.iter().filter(|backlog| backlog.held_runs > 0));
    if held.is_empty() || printer.output == Output::Json {
        return String::new();
    }
    let client = remote.connect().await.ok();
    let line = async |backlog: &&KeyspaceBacklog| {
        let (keyspace, count) = (&backlog.keyspace, held_runs(backlog.held_runs));
        let mut request = ListRunsRequest::default();
        request.status = "held".to_owned();
        let page = match &client {
            Some(client) => client.keyspace(keyspace).objects().runs(request).await.ok(),
            None => None,
        };
        let cause = page.and_then(|page| cause_of_hold(page.runs.first()?));
        let cause = cause.map(|cause| format!("  {}\n", escape(&cause))).unwrap_or_default();
        format!("{keyspace} has {count}: see `workflow list --status held`\n{cause}")
    };
    let mut text =
        format!("\n{}", join_all(held.iter().take(KEYSPACES_SHOWN).map(line)).await.concat());
    if let more @ 1.. = held.len().saturating_sub(KEYSPACES_SHOWN) {
        text += &format!("and {more} more: --output json shows the held runs of all keyspaces\n");
    }
    text
}

/// The part of `status` on failed runs.
pub fn describe_failed_runs(all: &[FailedRuns]) -> String {
    let mut text = String::from(if all.is_empty() { "" } else { "\n" });
    for FailedRuns { keyspace, failed, ended, .. } in all.iter().take(KEYSPACES_SHOWN) {
        text += &format!(
            "{keyspace}: {failed} of {ended} runs have failed since the last activation: see `workflow list \
             --status failed`\n"
        );
    }
    if let more @ 1.. = all.len().saturating_sub(KEYSPACES_SHOWN) {
        text += &format!("and {more} more: --output json shows the failed runs of all keyspaces\n");
    }
    text
}

async fn list_runs(
    printer: &mut Printer,
    objects: &Objects,
    mut request: ListRunsRequest,
    mut left: u64,
) -> Result {
    let header = ["TYPE", "KEY", "NAME", "WORKFLOW", "STATUS", "STARTED", "ERROR"];
    let (mut rows, mut notice) = (vec![header.map(String::from)], None);
    while left > 0 {
        request.limit = left.min(PAGE_RUNS as u64) as u32;
        let page = objects.runs(request.clone()).await?;
        left = if page.cursor.is_empty() { 0 } else { left.saturating_sub(page.runs.len() as u64) };
        request.cursor = page.cursor;
        notice = notice.or_else(|| page.runs.iter().find_map(pause_notice));
        for run in page.runs {
            match printer.output {
                Output::Text => rows.push(as_row(run)),
                Output::Json => writeln!(printer.out, "{}", escape_json(&run.json))?,
            }
        }
        if printer.output == Output::Text && (left == 0 || rows.len() > PAGE_RUNS) {
            printer.out.write_all(table(&rows).as_bytes())?;
            rows.truncate(1);
        }
    }
    if let Some(notice) = notice {
        printer.warn(&notice);
    }
    Ok(())
}

fn cause_of_hold(run: &WorkflowRun) -> Option<String> {
    let all: Value = serde_json::from_str(&run.json).ok()?;
    let is_held = run.status == "running" && all["error"]["name"] == "held";
    all["error"]["message"].as_str().filter(|_| is_held).map(str::to_owned)
}

/// Why a run of a paused keyspace waits, and how to end that.
fn pause_notice(run: &WorkflowRun) -> Option<String> {
    serde_json::from_str::<Value>(&run.json).ok()?["paused"].as_str().map(str::to_owned)
}

/// The warning for a run that does not go on by itself.
fn why_stopped(run: &WorkflowRun) -> Option<String> {
    pause_notice(run).or_else(|| {
        let cause = cause_of_hold(run)?;
        Some(format!("the run is held until its cause is fixed (see `workflow retry`): {cause}"))
    })
}

/// Why a run does not get on, and which steps are left out.
fn warnings(run: &WorkflowRun) -> Vec<String> {
    let all: Value = serde_json::from_str(&run.json).unwrap_or_default();
    let steps = all["steps"].as_array().map_or(&[][..], Vec::as_slice);
    let first = all["first_step"].as_u64().unwrap_or(0);
    let mut numbered = (first + 1..).zip(steps).filter(|(_, step)| step["status"] == "waiting");
    let failing = || {
        numbered.find_map(|(number, step)| {
            Some(format!(
                "step {number} waits for another attempt: {}",
                step["last_error"].as_str()?
            ))
        })
    };
    let trouble = why_stopped(run).or_else(failing);
    let shown = steps.len() as u64;
    let part = all["step_count"].as_u64().filter(|count| *count > shown).map(|count| {
        format!(
            "{shown} of {count} steps are shown, after the first {first}: --from N gives others"
        )
    });
    trouble.into_iter().chain(part).collect()
}

fn as_row(run: WorkflowRun) -> [String; 7] {
    let all: Value = serde_json::from_str(&run.json).unwrap_or_default();
    let status = match (cause_of_hold(&run).is_some(), all["cancelling"] == true) {
        (true, true) => "held, cancelling".to_owned(),
        (true, false) => "held".to_owned(),
        (false, true) if run.status == "running" => "cancelling".to_owned(),
        (false, _) => run.status,
    };
    let started = all["started_ms"].as_u64().map(utc).unwrap_or_default();
    let error = all["error"]["message"].as_str().unwrap_or_default().to_owned();
    [run.object_type, run.key, run.name, run.workflow, status, started, error]
}
