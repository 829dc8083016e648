//! Lists, shows, awaits and cancels workflow runs.

use std::{io::Write, time::Duration};

use raft_kv_client::{
    FailingTimersRequest, ListRunsRequest, Objects, OutboxRequest, RaftKVClient, WorkflowRun,
};
use raft_kv_text::{escape_bytes, escape_json};
use serde_json::{Value, json};

use super::{Session, object::suggest_keyspace, timer::time_of, write_json};
use crate::{
    Failure,
    args::{Output, Run, WorkflowCommand},
    text::table,
};

/// The runs that one request asks for, and that one table has.
const PAGE_RUNS: usize = 1000;

impl<W: Write> Session<'_, W> {
    pub(super) async fn workflow(self, command: WorkflowCommand) -> Result<(), Failure> {
        let client = self.builder.clone().connect().await?;
        self.on_runs(&client, command).await.map_err(|failure| {
            if let Failure::Client(error) = &failure
                && let Some(refusal) = error.object_error().filter(|it| it.name == "unknown_run")
            {
                return Failure::NoSuchRun(refusal.message.to_owned());
            }
            suggest_keyspace(failure)
        })
    }

    async fn on_runs(self, client: &RaftKVClient, command: WorkflowCommand) -> Result<(), Failure> {
        let objects = &client.objects();
        let owner = |run: &Run| {
            run.object_type.as_ref().map_or_else(|| objects.clone(), |name| objects.of_type(name))
        };
        match command {
            WorkflowCommand::List { prefix, object_type, status, limit } => {
                let mut request = ListRunsRequest::default();
                request.object_type = object_type.unwrap_or_default();
                (request.prefix, request.status) = (prefix, status.unwrap_or_default());
                self.warn_of_holds(client, None).await;
                self.list_runs(objects, request, limit.unwrap_or(u64::MAX)).await
            }
            WorkflowCommand::Show(run) => {
                let run = owner(&run).run(&run.key, &run.name).await?;
                self.warn_of_holds(client, Some(&run)).await;
                self.print_json(&run.json)
            }
            WorkflowCommand::Wait { run, within } => {
                let wait = within.unwrap_or(Duration::MAX);
                let run = owner(&run).await_run(&run.key, &run.name, wait).await?;
                self.warn_of_holds(client, Some(&run)).await;
                self.print_json(&run.json)?;
                match &*run.status {
                    "done" => Ok(()),
                    "running" => Err(Failure::RunGoesOn),
                    _ => Err(Failure::RunNotDone(run.status)),
                }
            }
            WorkflowCommand::Cancel { run, force } => {
                owner(&run).cancel_run(&run.key, &run.name, force).await?;
                match self.output {
                    Output::Text => {
                        writeln!(self.out, "cancelled, unless it had ended: see `workflow wait`")?
                    }
                    Output::Json => {
                        write_json(self.out, &json!({ "key": run.key, "name": run.name }))?
                    }
                }
                Ok(())
            }
        }
    }

    /// A failed step changes nothing in its run, so only timers and the outbox tell of it. They need the role `admin`.
    async fn warn_of_holds(&self, client: &RaftKVClient, run: Option<&WorkflowRun>) {
        if self.output == Output::Json || run.is_some_and(|run| run.status != "running") {
            return;
        }
        let mut request = FailingTimersRequest::default();
        request.key = run.map(|run| run.key.clone()).unwrap_or_default().into();
        let (timers, outbox) =
            tokio::join!(client.failing_timers(request), client.outbox(OutboxRequest::default()));
        let (timers, messages) =
            (timers.unwrap_or_default().timers, outbox.unwrap_or_default().messages);
        let timers = timers.iter().map(|timer| ("timer", &timer.key, &timer.error));
        let messages = messages.iter().map(|message| ("outbox", &message.sender, &message.error));
        let first = timers.chain(messages).find(|(_, key, error)| {
            !error.is_empty() && run.is_none_or(|run| key[..] == *run.key.as_bytes())
        });
        if let Some((command, key, error)) = first {
            let key = escape_bytes(key);
            self.warn(&format!("a run of {key} may be held (see `{command} list`): {error}"));
        }
    }

    async fn list_runs(
        self,
        objects: &Objects,
        mut request: ListRunsRequest,
        mut left: u64,
    ) -> Result<(), Failure> {
        let header = ["TYPE", "KEY", "NAME", "WORKFLOW", "STATUS", "STARTED", "ERROR"];
        let mut rows = vec![header.map(String::from)];
        while left > 0 {
            request.limit = left.min(PAGE_RUNS as u64) as u32;
            let page = objects.runs(request.clone()).await?;
            left = if page.cursor.is_empty() {
                0
            } else {
                left.saturating_sub(page.runs.len() as u64)
            };
            request.cursor = page.cursor;
            for run in page.runs {
                match self.output {
                    Output::Text => rows.push(as_row(run)),
                    Output::Json => writeln!(self.out, "{}", escape_json(&run.json))?,
                }
            }
            if self.output == Output::Text && (left == 0 || rows.len() > PAGE_RUNS) {
                self.out.write_all(table(&rows).as_bytes())?;
                rows.truncate(1);
            }
        }
        Ok(())
    }
}

fn as_row(run: WorkflowRun) -> [String; 7] {
    let all: Value = serde_json::from_str(&run.json).unwrap_or_default();
    let is_cancelling = run.status == "running" && all["cancelling"] == true;
    let status = if is_cancelling { "cancelling".to_owned() } else { run.status };
    let started = all["started_ms"].as_u64().map(time_of).unwrap_or_default();
    let error = all["error"]["message"].as_str().unwrap_or_default().to_owned();
    [run.object_type, run.key, run.name, run.workflow, status, started, error]
}
