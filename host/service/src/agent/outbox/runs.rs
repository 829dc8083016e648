//! Shows and retries workflow runs together with their letters, which know what no plugin can read: why a step
//! waits, and that its callback has failed.

mod recall;

use std::{collections::BTreeMap, slice, sync::Arc};

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use raft_kv_proto::v1::{
    ListRunsRequest, ListRunsResponse, OutboxMessage, OutboxResponse, RetryHeldRunsRequest,
    RetryHeldRunsResponse, RunId, WorkflowRun,
};
use raft_kv_storage::Slot;
use raft_kv_topology::{Keyspace, mail::MendAction};
use serde_json::json;

use super::{
    DEAD, MENDED_AT_ONCE, OutboxFront, PAGE_MESSAGES,
    filter::{Filter, OfRun},
    search::{Item, Place, Search},
    token::StepToken,
};
use crate::{
    CallOptions, ObjectFront, ServiceError,
    objects::{HELD, Members, cursor_after},
    part::part,
};

/// A request looks at no further letters once this many searches have ended full, or it has found these bytes.
const FULL_SEARCHES: usize = 10;
const FOUND_BYTES: usize = 8 << 20;
/// One request looks at this many runs for held ones, and retries this many, some at once.
const EXAMINED_RUNS: u32 = 1000;
const RETRIED_RUNS: usize = 100;
const RETRIED_AT_ONCE: usize = 8;

/// A run's type, as it is stored, key and name.
type Named<'a> = (&'a str, &'a str, &'a str);

/// Failed letters by their runs.
#[derive(Default)]
struct Letters<'a>(BTreeMap<Named<'a>, Vec<(usize, &'a OutboxMessage)>>);

impl<'a> Letters<'a> {
    fn of(items: &'a [Item]) -> Self {
        let mut letters = Letters::default();
        for Item { token, sender, message, .. } in items {
            if let Some((token, key)) = StepToken::of(token).zip(str::from_utf8(sender).ok()) {
                let run = (token.object_type, key, token.name);
                letters.0.entry(run).or_default().push((token.step, message));
            }
        }
        letters
    }

    /// Adds a dead letter's error to a run, and a waiting one's to its step. A letter that is older than they are
    /// is that of an earlier run with this name.
    fn explain(&self, added: &str, run: &mut WorkflowRun) {
        let Some(letters) = self.0.get(&(added, &*run.key, &*run.name)) else { return };
        let mut members = Members::of(run);
        let is_of = |part: &Members, letter: &OutboxMessage| {
            part.get::<u64>("started_ms").is_some_and(|ms| ms <= letter.sent_unix_ms)
        };
        let dead = letters.iter().find(|(_, it)| it.state == DEAD && is_of(&members, it));
        if let Some((_, dead)) = dead.filter(|_| !members.is_held()) {
            members.set("error", &json!({ "name": HELD, "message": dead.error }));
        }
        if let Some(mut steps) = members.get::<Vec<Members>>("steps") {
            let first: usize = members.get("first_step").unwrap_or(0);
            for (number, letter) in letters {
                if let Some(step) = number.checked_sub(first).and_then(|place| steps.get_mut(place))
                    && step.is("status", "waiting")
                    && is_of(step, letter)
                {
                    step.set("last_error", &letter.error);
                    if letter.attempts > 0 {
                        step.set("attempts", &letter.attempts);
                    }
                }
            }
            members.set("steps", &steps);
        }
        members.store_in(run);
    }
}

part! {
    /// Handles the requests about workflow runs that involve their letters.
    pub struct RunFront {
        uses routing, admission, fuel;
        takes objects: Arc<ObjectFront>, outbox: Arc<OutboxFront>;
    }
}

impl RunFront {
    /// [`ObjectFront::runs`], in which a run is also held if the callback of one of its steps is a dead letter.
    pub async fn list_runs(
        &self,
        request: &ListRunsRequest,
        options: CallOptions,
    ) -> Result<ListRunsResponse, ServiceError> {
        let options = CallOptions { deadline: Some(self.admission.deadline(options)), ..options };
        let mut page = self.objects.runs(request, options).await?;
        let is_running = |run: &WorkflowRun| run.status == "running";
        if request.status != HELD && !page.runs.iter().any(is_running) {
            return Ok(page);
        }
        let keyspace = self.routing.table().keyspace(options.keyspace)?.keyspace;
        let items = self.failed_steps(keyspace, search_of_steps(keyspace), options).await?;
        let letters = Letters::of(&items);
        if request.status == HELD && !letters.0.is_empty() {
            let mut running = request.clone();
            "running".clone_into(&mut running.status);
            page = self.objects.runs(&running, options).await?;
        }
        for run in page.runs.iter_mut().filter(|run| is_running(run) && !letters.0.is_empty()) {
            self.add_letters(&letters, run, options).await?;
        }
        page.runs.retain(|run| request.status != HELD || Members::of(run).is_held());
        self.note_pause(&mut page.runs, options);
        Ok(page)
    }

    /// Adds to a run why its steps wait, and that it is held if one's callback is a dead letter. The caller has
    /// checked that the user may see the run.
    pub async fn explain_run(
        &self,
        mut run: WorkflowRun,
        options: CallOptions,
    ) -> Result<WorkflowRun, ServiceError> {
        if run.status == "running" {
            let keyspace = self.routing.table().keyspace(options.keyspace)?.keyspace;
            let added = self.objects.stored_type_of(&run, options).await?;
            let search = search_of_run(keyspace, (&added, &run.key, &run.name));
            let search = Search { takes_waiting: true, ..search };
            let items = self.failed_steps(keyspace, search, options).await?;
            if !items.is_empty() {
                self.add_letters(&Letters::of(&items), &mut run, options).await?;
            }
            self.note_pause(slice::from_mut(&mut run), options);
        }
        Ok(run)
    }

    /// Tells the running ones of a paused keyspace what they wait for.
    fn note_pause(&self, runs: &mut [WorkflowRun], options: CallOptions) {
        let Some(notice) = self.routing.table().pause_notice(options.keyspace) else { return };
        for run in runs.iter_mut().filter(|run| run.status == "running") {
            let mut members = Members::of(run);
            members.set("paused", &notice);
            members.store_in(run);
        }
    }

    async fn add_letters(
        &self,
        letters: &Letters<'_>,
        run: &mut WorkflowRun,
        options: CallOptions,
    ) -> Result<(), ServiceError> {
        let keyspace = self.routing.table().keyspace(options.keyspace)?.keyspace;
        let was_held = Members::of(run).is_held();
        letters.explain(&self.objects.stored_type_of(run, options).await?, run);
        if !was_held {
            self.fuel.explain_fuel_of_run(run, keyspace);
        }
        Ok(())
    }

    /// Lets a run try again now or resumes a failed one, and runs the failed callbacks of its steps. False if it is
    /// done or cancelled.
    ///
    /// # Errors
    /// It fails for the same reasons as a cancellation. It succeeds even if the run is held again.
    pub async fn retry_run(&self, id: &RunId, options: CallOptions) -> Result<bool, ServiceError> {
        let (runs, added) = self.objects.retry_run(id, options).await?;
        if runs {
            let keyspace = self.routing.table().keyspace(options.keyspace)?.keyspace;
            let search = search_of_run(keyspace, (&added, &id.key, &id.name));
            let mut items = self.failed_steps(keyspace, search, options).await?;
            items.retain(|item| !item.token.is_empty());
            items.iter_mut().for_each(|item| item.mend.set_action(MendAction::Retry));
            let deadline = self.admission.deadline(options);
            while !items.is_empty() {
                let some = items.drain(..items.len().min(MENDED_AT_ONCE as usize)).collect();
                self.outbox
                    .mend(keyspace.id, some, &mut OutboxResponse::default(), deadline)
                    .await?;
            }
        }
        Ok(runs)
    }

    /// Retries a page of held runs.
    ///
    /// # Errors
    /// Those of a list and of a retry. A part of the page may have been retried.
    pub async fn retry_held_runs(
        &self,
        asked: RetryHeldRunsRequest,
        options: CallOptions,
    ) -> Result<RetryHeldRunsResponse, ServiceError> {
        self.objects.admit_retries(options)?;
        let mut request = ListRunsRequest::default();
        (request.object_type, request.prefix) = (asked.object_type, asked.prefix);
        (request.status, request.limit) = (HELD.to_owned(), EXAMINED_RUNS);
        request.cursor = asked.cursor;
        let page = self.list_runs(&request, options).await?;
        let (mut runs, mut response) = (page.runs, RetryHeldRunsResponse::default());
        response.cursor = page.cursor;
        if runs.len() > RETRIED_RUNS {
            runs.truncate(RETRIED_RUNS);
            response.cursor = cursor_after(options.keyspace, &runs[RETRIED_RUNS - 1]);
        }
        // It may have ended since it was listed.
        let is_over = |name: &str| matches!(name, "unknown_run" | "cannot_resume");
        let retry = |run: WorkflowRun| async move {
            let mut id = RunId::default();
            (id.object_type, id.key, id.name) = (run.object_type, run.key, run.name);
            match self.retry_run(&id, options).await {
                Err(error) if error.object_error().is_some_and(|it| is_over(it.name)) => Ok(false),
                result => result,
            }
        };
        let retried = stream::iter(runs).map(retry).buffer_unordered(RETRIED_AT_ONCE);
        let retried: Vec<bool> = retried.try_collect().await?;
        response.retried = retried.into_iter().map(u32::from).sum();
        Ok(response)
    }

    /// The letters of steps that have an error.
    async fn failed_steps(
        &self,
        keyspace: Keyspace,
        mut search: Search,
        options: CallOptions,
    ) -> Result<Vec<Item>, ServiceError> {
        let (deadline, mut items) = (self.admission.deadline(options), Vec::new());
        let (mut full, mut bytes) = (0, 0);
        while search.from.slot < search.end_slot {
            let slot = Slot(keyspace.first.0 + search.from.slot);
            let found = self.outbox.search_outbox((keyspace.id, slot), &search, deadline).await?;
            full += usize::from(found.next.is_within_slot());
            bytes += found.encoded_len();
            search.from = found.next;
            items.extend(found.items);
            if full == FULL_SEARCHES || bytes >= FOUND_BYTES {
                break;
            }
        }
        Ok(items)
    }
}

/// Selects the dead letters of all runs.
fn search_of_steps(keyspace: Keyspace) -> Search {
    Search {
        end_slot: keyspace.slots,
        takes_dead: true,
        limit: PAGE_MESSAGES,
        filter: Filter { only_failed_steps: true, ..Filter::default() },
        ..Search::default()
    }
}

fn search_of_run(keyspace: Keyspace, (added, key, name): Named<'_>) -> Search {
    let slot = keyspace.relative(keyspace.slot_of(key.as_bytes()));
    let mut search = search_of_steps(keyspace);
    (search.from, search.end_slot) = (Place::at(slot), slot + 1);
    search.filter.sender = key.to_owned().into();
    let (object_type, name) = (added.to_owned(), name.to_owned());
    search.filter.run = Some(OfRun { object_type, name, requests_before_ms: None });
    search
}
