//! Lists, retries and drops a keyspace's failing timers, slot by slot. The module does the work on its rows.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    sync::Arc,
    time::{Duration, Instant},
};

use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use raft_kv_common::bounds::Bound;
use raft_kv_proto::v1::{FailingTimer, FailingTimersRequest, FailingTimersResponse};
use raft_kv_sandbox::{custom_section, has_named_timers};
use raft_kv_sdk::{
    __private::timers::{ATTEMPTS, Page, QUERY, REQUEST, Request},
    storage::KeyBytes,
};
use raft_kv_storage::Slot;
use raft_kv_topology::{fuel_advice, wake_command};
use raft_lite::Command;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::RequestRouter;
use crate::{
    CallOptions, Consistency, Reply, ServiceError,
    admission::check_length,
    objects::{MAX_NAME_BYTES, interface_in},
    routing::ShardRoute,
};

/// A page ends once it has this many timers or bytes, or has taken this long.
const PAGE_TIMERS: usize = 1000;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_TIME: Duration = Duration::from_secs(1);

/// What happens to the selected timers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimerAction {
    /// Nothing.
    List,
    /// They become due now.
    Retry,
    /// They are removed.
    Drop,
}

impl RequestRouter {
    /// Acts on one page of timers, and gives them. The ingress has checked the caller's role.
    pub async fn failing_timers(
        &self,
        action: TimerAction,
        asked: &FailingTimersRequest,
        options: CallOptions,
    ) -> Result<FailingTimersResponse, ServiceError> {
        let (began, table) = (Instant::now(), self.routing.table());
        let space = table.keyspace(options.keyspace)?;
        let (keyspace, admission) = (space.keyspace, &self.admission);
        let options = CallOptions { deadline: Some(admission.deadline(options)), ..options };
        for (field, len) in [("key", asked.key.len()), ("name", asked.name.len())] {
            check_length(field, len, admission.limits.key_bytes, Bound::KeyBytes)?;
        }
        let (mut place, mut request) = request_of(action, asked, keyspace.slots)?;
        let (mut first, mut end) = (0, keyspace.slots);
        if !asked.key.is_empty() {
            place = keyspace.slot_of(&asked.key).0 - keyspace.first.0;
            (first, end) = (place, place + 1);
        }
        let mut types = BTreeMap::new();
        for slot in keyspace.range().slots().skip(first as usize).take((end - first) as usize) {
            let route = table.owner(options.keyspace, slot)?;
            if let Entry::Vacant(entry) = types.entry(route.module) {
                entry.insert(self.timers_type(&space.name, route, &asked.object_type).await?);
            }
        }
        // During a canary, only some shards may have the type.
        if let Some(Err(message)) = types.values().min_by_key(|found| found.is_err()) {
            return Err(ServiceError::invalid("type", "one of the plugin's types", message));
        }
        let (mut response, mut bytes) = (FailingTimersResponse::default(), 0);
        response.paused = table.pause_notice(options.keyspace).unwrap_or_default();
        while place < end {
            let slot = Slot(keyspace.first.0 + place);
            let route = table.owner(options.keyspace, slot)?;
            let Ok((object_type, has_objects)) = &types[&route.module] else {
                (place, request.cursor) = (place + 1, Vec::new());
                continue;
            };
            request.object_type.clone_from(object_type);
            let page = self.timers_in((route, slot), action, &request, options).await?;
            for ((key, name), next_ms, (due_ms, attempts, mut error)) in page.timers {
                let mut method = None;
                if *has_objects && action != TimerAction::Drop && fuel_advice::applies_to(&error) {
                    let (added, id) = (&page.object_type, (&key[..], &name[..]));
                    method = self.method_of_timer((route, slot), added, id, options).await;
                }
                let activation = || self.fuel.activation_at(options.keyspace, slot);
                fuel_advice::add(&mut error, method.as_deref(), activation);
                bytes += key.len() + name.len() + error.len();
                let mut timer = FailingTimer::default();
                (timer.key, timer.name, timer.error) = (key.into(), name, error);
                (timer.due_unix_ms, timer.next_attempt_unix_ms) = (due_ms, next_ms);
                (timer.attempts, timer.parked) = (attempts, attempts >= ATTEMPTS);
                timer.object_type.clone_from(&page.object_type);
                response.timers.push(timer);
            }
            request.cursor = page.cursor;
            place += u32::from(request.cursor.is_empty());
            let is_full = response.timers.len() >= PAGE_TIMERS || bytes >= PAGE_BYTES;
            if place < end && (is_full || began.elapsed() >= PAGE_TIME) {
                response.cursor = format!("{place}.{}", BASE64.encode(&request.cursor));
                break;
            }
        }
        Ok(response)
    }

    /// A slot without such timers costs no log entry.
    async fn timers_in(
        &self,
        (route, slot): (&ShardRoute, Slot),
        action: TimerAction,
        request: &Request,
        options: CallOptions,
    ) -> Result<Page, ServiceError> {
        let read = |mut replies: Vec<Reply>| {
            let answer = replies.pop().transpose()?.unwrap_or_default();
            Page::decode(&answer).ok_or_else(|| ServiceError::ShardUnavailable {
                shard: route.name.to_string(),
                reason: "its plugin has just changed".to_owned(),
            })
        };
        let wanted = request.object_type.as_ref();
        let (request, fresh) = (request.encode(), Consistency::Linearizable);
        let query = [QUERY, &request].concat().into();
        let page = read(self.query_slots((route, &[slot]), query, fresh, options).await?)?;
        // A module without types ignores the selection.
        if wanted.is_some_and(|wanted| *wanted != page.object_type) {
            return Ok(Page::default());
        }
        if action == TimerAction::List || (page.timers.is_empty() && !page.has_orphans) {
            return Ok(page);
        }
        let (payload, key) = (REQUEST.into(), Some(request.into()));
        let wake = Command { payload, key, ..wake_command(slot, false) };
        read(self.wake_slot(route, wake, options).await?)
    }

    /// Checks that a shard's module has named timers, and gives the selected type as the module names it, and
    /// whether it has objects.
    async fn timers_type(
        &self,
        keyspace: &str,
        route: &ShardRoute,
        object_type: &str,
    ) -> Result<Result<(Option<String>, bool), String>, ServiceError> {
        let (machine, id, shard) = (Arc::clone(&self.machine), route.module, &route.name);
        let name = object_type.to_owned();
        let read = move || {
            let module = machine.plugins().bytes(&id).ok()?;
            let has_objects = custom_section(&module, raft_kv_interface::SECTION).is_some();
            let selected = || stored_type(&module, &name).map(|found| (found, has_objects));
            Some(has_named_timers(&module).then(selected))
        };
        match spawn_blocking(read).await {
            Ok(Some(Some(found))) => Ok(found),
            Ok(Some(None)) => {
                let message = format!(
                    "the plugin of keyspace {keyspace} has no named timers, or its SDK is too old to list \
                     them: select another (--keyspace), or build the plugin again and activate it"
                );
                Err(ServiceError::invalid("keyspace", "one with named timers", &message))
            }
            _ => Err(ServiceError::ShardUnavailable {
                shard: shard.to_string(),
                reason: "this node cannot read its plugin yet".to_owned(),
            }),
        }
    }

    /// The method that an object's timer calls, if it is still set. `added` is empty for the main type.
    async fn method_of_timer(
        &self,
        (route, slot): (&ShardRoute, Slot),
        added: &str,
        (key, name): (&[u8], &str),
        options: CallOptions,
    ) -> Option<String> {
        // Without its last byte, the timer's stored key is the cursor just before it.
        let mut before = Vec::new();
        name.encode_key(&mut before);
        before.pop();
        let (key, after) = (str::from_utf8(key).ok()?, hex::encode(before));
        let request = json!({ "key": key, "table": "$timers", "after": after, "limit": 1 });
        let dot = if added.is_empty() { "" } else { "." };
        let query = format!("$show{dot}{added} {request}").into();
        let replies =
            self.query_slots((route, &[slot]), query, Consistency::Linearizable, options).await;
        let shown: Value = serde_json::from_slice(&replies.ok()?.pop()?.ok()?).ok()?;
        let row = &shown["tables"]["$timers"]["rows"][0];
        let method = row["value"]["method"].as_str()?;
        let is_method = method.len() <= MAX_NAME_BYTES && !method.starts_with('$');
        (is_method && row["key"] == name).then(|| format!("{added}{dot}{method}"))
    }
}

/// None selects all types, and the empty name the main one.
fn stored_type(module: &[u8], name: &str) -> Result<Option<String>, String> {
    if name.is_empty() {
        return Ok(None);
    }
    let interface = interface_in(module)?.ok_or("the plugin has no objects: leave the type out")?;
    Ok(Some(interface.object_type(name)?.added_name().unwrap_or_default().to_owned()))
}

/// The slot to begin with, counted within the keyspace, and the request for it.
fn request_of(
    action: TimerAction,
    asked: &FailingTimersRequest,
    slots: u32,
) -> Result<(u32, Request), ServiceError> {
    let FailingTimersRequest { key, name, parked, all, cursor, object_type, .. } = asked;
    let names_none = key.is_empty() && name.is_empty() && object_type.is_empty();
    if action != TimerAction::List && names_none && !parked && !all {
        let message = "no timers are selected: give a key, a name, a type, `parked` or `all`";
        return Err(ServiceError::invalid("all", "true without another selection", message));
    }
    let cursor = if cursor.is_empty() { "0." } else { cursor };
    let start = cursor.split_once('.').and_then(|(place, rest)| {
        Some((place.parse().ok().filter(|place| *place < slots)?, BASE64.decode(rest).ok()?))
    });
    let Some((place, cursor)) = start else {
        let message = "the cursor is not that of a previous page: begin without one";
        return Err(ServiceError::invalid("cursor", "that of the previous page", message));
    };
    let mut request = Request::default();
    (request.drops, request.only_parked) = (action == TimerAction::Drop, *parked);
    (request.key, request.name, request.cursor) = (key.to_vec(), name.clone(), cursor);
    Ok((place, request))
}
