//! Workflow runs: one by its name, its cancellation and retry, and lists. The plugin's SDK keeps them.

mod page;
mod retry;
mod shown;

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use raft_kv_common::bounds::Bound;
use raft_kv_interface::Interface;
use raft_kv_proto::v1::{ListRunsRequest, ListRunsResponse, RunId, WorkflowRun};
use raft_kv_storage::Slot;
use serde_json::json;

use super::{ObjectFront, types};
use crate::{
    CallOptions, Consistency::Linearizable, KeyspaceId, ServiceError, WriteOptions,
    admission::check_length, routing::ShardRoute,
};
use page::{Page, Position, read_run};

pub(crate) use shown::Members;

/// The name of the error of a run that cannot go on, by which lists select such runs.
pub(crate) const HELD: &str = "held";
const STATUSES: [&str; 5] = ["running", HELD, "done", "failed", "cancelled"];
/// The slots that are asked together, which bounds their answers.
const SLOTS_AT_ONCE: usize = 64;

/// The runs of one type that a page asks for.
struct Selection<'a> {
    request: &'a ListRunsRequest,
    object_type: &'a str,
    is_added: bool,
    after: Option<Position>,
    limit: usize,
}

impl ObjectFront {
    /// A run with its last steps. It needs the same role as an object's state.
    pub async fn run(&self, id: &RunId, options: CallOptions) -> Result<WorkflowRun, ServiceError> {
        self.ask_for_run(id, None, options).await
    }

    /// The same with the steps that follow the first `from`.
    pub async fn run_from(
        &self,
        id: &RunId,
        from: u32,
        options: CallOptions,
    ) -> Result<WorkflowRun, ServiceError> {
        let mut run = self.ask_for_run(id, Some(from), options).await?;
        let mut members = Members::of(&run);
        // A module of an older SDK ignores `from`.
        if members.get::<u64>("first_step").is_none() {
            members.skip_steps(from as usize);
            members.store_in(&mut run);
        }
        Ok(run)
    }

    async fn ask_for_run(
        &self,
        id: &RunId,
        from: Option<u32>,
        options: CallOptions,
    ) -> Result<WorkflowRun, ServiceError> {
        let (space, slot, route) = self.locate(Some(id.key.as_bytes()), options)?;
        let described = self.interfaces.of(&route).await?;
        self.admit_inspection(&space, described.takes_caller, options)?;
        check_length(
            "name",
            id.name.len(),
            self.router.admission.limits.key_bytes,
            Bound::KeyBytes,
        )?;
        let owner = owner_of(id, &described.interface)?;
        let mut request = json!({ "key": id.key, "name": id.name });
        if let Some(from) = from {
            request["from"] = json!(from);
        }
        let query = types::query("$run", owner.added_name(), &request);
        let replies =
            self.router.query_slots((&route, &[slot]), query, Linearizable, options).await;
        let reply = replies?.pop().ok_or_else(|| ServiceError::Internal("no reply".to_owned()))?;
        let mut run = read_run(&owner.name, &reply.map_err(|error| explain(error, owner))?)?;
        self.router.fuel.explain_fuel_of_run(&mut run, space.keyspace);
        Ok(run)
    }

    /// The name of a run's type in its rows and tokens, which is empty for the main type.
    pub(crate) async fn stored_type_of(
        &self,
        run: &WorkflowRun,
        options: CallOptions,
    ) -> Result<String, ServiceError> {
        let (_, described) = self.describe(Some(run.key.as_bytes()), options).await?;
        let added = types::added_name(&described.interface, Some(&run.object_type))?;
        Ok(added.unwrap_or_default().to_owned())
    }

    /// Cancels a run. With `force` it ends at once, and none of its code runs. The APIs use
    /// [`RunFront::cancel_run`](crate::RunFront::cancel_run), which also ends its requests.
    pub async fn cancel_run(
        &self,
        id: &RunId,
        force: bool,
        options: WriteOptions,
    ) -> Result<(), ServiceError> {
        self.cancel_run_of(id, force, options).await.map(drop)
    }

    /// Also gives the stored name of the run's type.
    pub(crate) async fn cancel_run_of(
        &self,
        id: &RunId,
        force: bool,
        options: WriteOptions,
    ) -> Result<String, ServiceError> {
        let (_, described) = self.describe(Some(id.key.as_bytes()), options.call).await?;
        let owner = owner_of(id, &described.interface)?;
        let request = json!({ "name": id.name, "force": force });
        let command = types::query("$cancel", owner.added_name(), &request);
        let reply = self.router.apply(id.key.as_bytes(), command, options).await;
        reply.map(|_| owner.added_name().unwrap_or_default().to_owned()).map_err(|mut error| {
            let is_held = !force && error.object_error().is_none();
            if let (true, ServiceError::Plugin { message, .. }) = (is_held, &mut error) {
                message.push_str("; to end the run without running its code, cancel it with force");
            }
            explain(error, owner)
        })
    }

    /// A page of runs, by type, key and name. It is no snapshot: a run that matches throughout is listed once.
    pub async fn runs(
        &self,
        request: &ListRunsRequest,
        options: CallOptions,
    ) -> Result<ListRunsResponse, ServiceError> {
        let admission = &self.router.admission;
        let options = CallOptions { deadline: Some(admission.deadline(options)), ..options };
        let (space, table) = (self.locate(None, options)?.0, self.router.routing.table());
        check(request, admission.limits.key_bytes)?;
        let limit = self.page_limit((request.limit > 0).then_some(request.limit.into()))?;
        let (first_type, after) = read_cursor(options.keyspace, &request.cursor)?;
        let (mut shards, mut owners, mut takes_caller) = (BTreeMap::new(), BTreeSet::new(), false);
        for slot in space.keyspace.range().slots() {
            let route = &**table.owner(options.keyspace, slot)?;
            shards.entry(route.group).or_insert((route, Vec::new())).1.push(slot);
        }
        let shards = Vec::from_iter(shards.into_values());
        for (route, _) in &shards {
            let described = self.interfaces.of(route).await?;
            takes_caller |= described.takes_caller;
            owners.extend(owners_in(&described.interface).map(|owner| owner.name.clone()));
        }
        self.admit_inspection(&space, takes_caller, options)?;
        if !request.object_type.is_empty() {
            owners = BTreeSet::from([request.object_type.clone()]);
        }
        let mut response = ListRunsResponse::default();
        for object_type in &owners.split_off(&first_type) {
            let limit = limit - response.runs.len();
            if limit == 0 {
                response.cursor = cursor_of(options.keyspace, object_type, None);
                break;
            }
            let is_added = self.added_type(Some(object_type), options).await?.is_some();
            let after = after.clone().filter(|_| *object_type == first_type);
            let selection = Selection { request, object_type, is_added, after, limit };
            let page = self.runs_of_type(&selection, &shards, options).await?;
            response.runs.extend(page.runs.into_values());
            if page.end.is_some() {
                response.cursor = cursor_of(options.keyspace, object_type, page.end);
                break;
            }
        }
        response.runs.retain(|run| request.status != HELD || Members::of(run).is_held());
        for run in &mut response.runs {
            self.router.fuel.explain_fuel_of_run(run, space.keyspace);
        }
        Ok(response)
    }

    /// Asks each slot for a little more than its share, and then those again that the page needs more of.
    async fn runs_of_type(
        &self,
        selection: &Selection<'_>,
        shards: &[(&ShardRoute, Vec<Slot>)],
        options: CallOptions,
    ) -> Result<Page, ServiceError> {
        let (limit, slots) =
            (selection.limit, shards.iter().map(|shard| shard.1.len()).sum::<usize>());
        let share = (2 * limit / slots + 4).min(limit);
        let (mut page, mut fuller) = (Page::default(), BTreeMap::new());
        for (route, slots) in shards {
            for slots in slots.chunks(SLOTS_AT_ONCE) {
                let firsts = self.runs_of_slots(selection, (route, slots), share, options).await?;
                for (slot, mut first) in slots.iter().zip(firsts) {
                    let is_full = share < limit && first.runs.len() >= share;
                    fuller.extend(first.end.take_if(|_| is_full).map(|end| (end, (*route, *slot))));
                    page.merge(first, limit);
                }
                fuller.retain(|end, _| page.reaches_beyond(end));
            }
        }
        for (end, (route, slot)) in fuller {
            if page.reaches_beyond(&end) {
                for all in self.runs_of_slots(selection, (route, &[slot]), limit, options).await? {
                    page.merge(all, limit);
                }
            }
        }
        Ok(page)
    }

    async fn runs_of_slots(
        &self,
        selection: &Selection<'_>,
        slots: (&ShardRoute, &[Slot]),
        limit: usize,
        options: CallOptions,
    ) -> Result<Vec<Page>, ServiceError> {
        let Selection { request, object_type, is_added, after, .. } = selection;
        let mut asked = json!({ "prefix": request.prefix, "after": after, "limit": limit });
        if !request.status.is_empty() {
            asked["status"] = json!(request.status);
        }
        let query = |asked: &_| types::query("$runs", is_added.then_some(*object_type), asked);
        let mut replies =
            self.router.query_slots(slots, query(&asked), Linearizable, options).await?;
        // A module of an older SDK cannot select held runs, but marks those whose timers fail.
        let is_refused = replies.iter().any(|reply| reply.as_ref().is_err_and(is_not_understood));
        if request.status == HELD && is_refused {
            asked["status"] = json!("running");
            replies = self.router.query_slots(slots, query(&asked), Linearizable, options).await?;
        }
        let pages = replies.into_iter().map(|reply| match reply {
            // During a canary, some shards run a module without workflows.
            Err(error) if is_not_understood(&error) => Ok(Page::default()),
            reply => Page::read(object_type, &reply?),
        });
        pages.collect()
    }
}

fn owners_in(interface: &Interface) -> impl Iterator<Item = &Interface> {
    interface.types().filter(|one| !one.workflows().is_empty())
}

fn owner_of<'a>(id: &RunId, interface: &'a Interface) -> Result<&'a Interface, ServiceError> {
    if !id.object_type.is_empty() {
        return interface.object_type(&id.object_type).map_err(|message| types::unknown(&message));
    }
    let owners = Vec::from_iter(owners_in(interface));
    Ok(if let [only] = owners[..] { only } else { interface })
}

fn is_not_understood(error: &ServiceError) -> bool {
    error.object_error().is_some_and(|refusal| matches!(refusal.status, 400 | 404))
}

/// A module without workflows does not know the request, and would list its methods.
fn explain(error: ServiceError, owner: &Interface) -> ServiceError {
    if !owner.workflows().is_empty() || !is_not_understood(&error) {
        return error;
    }
    let message = format!("the type {} has no workflows: name a type that has", owner.name);
    ServiceError::invalid("type", "a type with workflows", &message)
}

fn check(request: &ListRunsRequest, key_bytes: usize) -> Result<(), ServiceError> {
    check_length("prefix", request.prefix.len(), key_bytes, Bound::KeyBytes)?;
    // JSON and base64 make a key at most eight times as long.
    check_length("cursor", request.cursor.len(), 8 * key_bytes + (16 << 10), Bound::KeyBytes)?;
    if request.status.is_empty() || STATUSES.contains(&&*request.status) {
        return Ok(());
    }
    let limit = format!("one of {}", STATUSES.join(", "));
    let message = format!("status is {:?}: give {limit}", format!("{:.64}", request.status));
    Err(ServiceError::invalid("status", &limit, &message))
}

/// The cursor of the page that follows a run.
pub(crate) fn cursor_after(keyspace: KeyspaceId, run: &WorkflowRun) -> String {
    cursor_of(keyspace, &run.object_type, Some((run.key.clone(), run.name.clone())))
}

fn cursor_of(keyspace: KeyspaceId, object_type: &str, after: Option<Position>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(json!([keyspace.0, object_type, after]).to_string())
}

fn read_cursor(
    keyspace: KeyspaceId,
    cursor: &str,
) -> Result<(String, Option<Position>), ServiceError> {
    if cursor.is_empty() {
        return Ok((String::new(), None));
    }
    match serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(cursor).unwrap_or_default()) {
        Ok((id, object_type, after)) if KeyspaceId(id) == keyspace => Ok((object_type, after)),
        _ => {
            let message = "the cursor is invalid, or is of another keyspace: send that of the previous page unchanged";
            Err(ServiceError::invalid("cursor", "that of the previous page", message))
        }
    }
}
