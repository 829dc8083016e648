//! Commands and queries for any plugin: the path that everything else takes.
//!
//! Once it is routed, a request is a [`Command`], which attempts and retries borrow. A query is one
//! without a session that never enters the log.

mod locked;
mod window;

use std::{
    cell::LazyCell, collections::BTreeMap, future::poll_fn, pin::pin, sync::Arc, time::Instant,
};

use bytes::Bytes;
use raft_kv_storage::Slot;
use raft_lite::{Command, GroupId, Permit, Tenant};

use super::{RequestRouter, retries::admit_lookup};
use crate::{
    CallOptions, Consistency, KeyspaceId, Once, Reply, Request, RequestKind, RequestTerms,
    ServiceError, WriteOptions,
    admission::{Counting, room_for},
    metrics::OperationKind,
    reads::is_lasting,
    request::{authorize, check_once, command, name_caller, name_protocol, plugin_terms, removes},
    retry::{backoff, has_time_for_retry},
    routing::{RoutingTable, ShardRoute},
    writes::Asked,
};
use window::BatchWindow;

/// Requests of one kind for one shard, with their positions in the original list.
pub struct ShardRequests {
    kind: RequestKind,
    route: Arc<ShardRoute>,
    places: Vec<usize>,
    commands: Vec<Command>,
    operations: Vec<OperationKind>,
    /// Empty, or one for each: the commands are then only looked up in their sessions.
    refusals: Vec<ServiceError>,
}

impl ShardRequests {
    fn new(kind: RequestKind, route: &Arc<ShardRoute>, capacity: usize) -> Self {
        ShardRequests {
            kind,
            route: Arc::clone(route),
            places: Vec::with_capacity(capacity),
            commands: Vec::with_capacity(capacity),
            operations: Vec::with_capacity(capacity),
            refusals: Vec::new(),
        }
    }

    /// The name of their shard, and their number.
    pub fn shard_and_count(&self) -> (&str, usize) {
        (&self.route.name, self.places.len())
    }

    /// The number of queries among them.
    pub fn queries(&self) -> usize {
        if self.kind == RequestKind::Apply { 0 } else { self.places.len() }
    }

    /// The memory that they take, roughly.
    pub fn bytes(&self) -> usize {
        memory_of(&self.commands)
    }
}

/// Memory overhead of a request beyond its payload and key.
const OVERHEAD_BYTES: usize = 256;

impl RequestRouter {
    /// Runs a command in the slot of `key`.
    pub async fn apply(&self, key: &[u8], command: Bytes, options: WriteOptions) -> Reply {
        let checked = self.plugin_terms(key, &command, RequestKind::Apply, options.once);
        self.run_one(key, command, self.admission.admitted(checked)?, options.call).await
    }

    /// Answers a query in the slot of `key`.
    pub async fn query(
        &self,
        key: &[u8],
        request: Bytes,
        consistency: Consistency,
        options: CallOptions,
    ) -> Reply {
        let checked = self.plugin_terms(key, &request, RequestKind::Query(consistency), None);
        self.run_one(key, request, self.admission.admitted(checked)?, options).await
    }

    /// Checks a request for any plugin, and gives its terms.
    pub fn plugin_terms(
        &self,
        key: &[u8],
        payload: &[u8],
        kind: RequestKind,
        once: Option<Once>,
    ) -> Result<RequestTerms, ServiceError> {
        plugin_terms(&self.admission, (key, payload), kind, once)
    }

    /// The fast path for one validated request. `key` is copied only if the shard may need it.
    pub(crate) async fn run_one(
        &self,
        key: &[u8],
        payload: Bytes,
        terms: RequestTerms,
        options: CallOptions,
    ) -> Reply {
        let earlier = self.meta.session_without_user(terms.once, options.caller);
        let routed =
            route_request(&self.routing.table(), (key, &payload), terms, &options, Instant::now)
                .map(|(terms, slot, route)| (terms, slot, Arc::clone(route)));
        let (terms, slot, route) = match routed {
            Ok(routed) => routed,
            Err(refusal) => {
                let reply =
                    Box::pin(self.first_answer_or(refusal, (key, payload, terms), options)).await;
                return self.admission.admitted(reply);
            }
        };
        let RequestTerms { kind, once, operation } = terms;
        self.admission
            .admitted(check_once(&self.routing, once, &route, || self.routing.unix_ms()))?;
        let runs = [(operation, 1)];
        let counting = Counting::start(&self.admission, &route, &runs);
        let kept = route.keeps_key(operation).then(|| Bytes::copy_from_slice(key));
        let mut commands = [Command { key: kept, ..command(slot, key, payload, terms) }];
        if let Some(session) = earlier.filter(|_| kind == RequestKind::Apply)
            && let Some(first) = Box::pin(self.answer_in(session, &commands[0], options)).await
        {
            counting.finish(std::slice::from_ref(&first));
            return first;
        }
        let operations = [operation];
        match kind {
            RequestKind::Apply => name_protocol(&mut commands, &operations),
            RequestKind::Query(_) => name_caller(&mut commands, options, &route),
        }
        let asked = Asked { commands: &commands, operations: &operations };
        let tenant = Tenant(route.keyspace.0);
        let replies = match room_for(memory_of(&commands), &self.admission.request_room, tenant) {
            Ok(_room) => self.run_admitted(kind, &route, asked, options).await,
            Err(error) => Err(error),
        };
        let reply = replies.and_then(|mut replies| {
            replies.pop().unwrap_or_else(|| Err(ServiceError::Internal("no reply".to_owned())))
        });
        counting.finish(std::slice::from_ref(&reply));
        reply
    }

    /// Runs validated requests grouped by shard, and passes validation errors through. Returns one
    /// result per request, in order. Commands of one shard take effect in the given order and share
    /// log entries. Queries do not wait for the commands beside them. All get room together, or none does.
    pub(crate) async fn run_checked(
        &self,
        requests: Vec<Result<Request, ServiceError>>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let mut replies: Vec<Option<Reply>> = Vec::new();
        replies.resize_with(requests.len(), || None);
        let (refused, groups) = self.group_by_shard(requests, options);
        for (place, error) in refused {
            replies[place] = Some(Err(error));
        }
        let has_queries = groups.iter().any(|group| group.queries() > 0);
        let bytes: usize = groups.iter().map(ShardRequests::bytes).sum();
        let room = &room_for(bytes, &self.admission.request_room, Tenant(options.keyspace.0));
        let window = &BatchWindow::new(bytes);
        let running = groups.into_iter().map(|group| async move {
            let _turn = match group.kind {
                RequestKind::Apply => window.enter(&group.commands).await,
                RequestKind::Query(_) => None,
            };
            self.run_group_in(room, group, options).await
        });
        let mut running = pin!(futures::future::join_all(running));
        let done = poll_fn(|context| match has_queries {
            true => running.as_mut().poll(context),
            false => self.proposals.together(|| running.as_mut().poll(context)),
        });
        for (place, reply) in done.await.into_iter().flatten() {
            replies[place] = Some(reply);
        }
        let lost = || Err(ServiceError::Internal("no reply".to_owned()));
        replies.into_iter().map(|reply| reply.unwrap_or_else(lost)).collect()
    }

    /// Groups valid requests by shard and kind, commands first. Also returns the position and error
    /// of each rejected request.
    pub fn group_by_shard(
        &self,
        requests: Vec<Result<Request, ServiceError>>,
        options: CallOptions,
    ) -> (Vec<(usize, ServiceError)>, Vec<ShardRequests>) {
        let mut refused = Vec::new();
        let mut groups: BTreeMap<(u8, bool, GroupId), ShardRequests> = BTreeMap::new();
        let table = self.routing.table();
        let cluster_ms = LazyCell::new(|| self.routing.unix_ms());
        // Use one timestamp, so that no request overtakes one that the rate quota has refused.
        let now = LazyCell::new(Instant::now);
        // A node leads about a third of the shards.
        let usual = requests.len().min(1 + 4 * requests.len() / table.shards().len().max(1));
        for (place, request) in requests.into_iter().enumerate() {
            let routed = request.and_then(|Request { key, payload, terms }| {
                let routed = route_request(&table, (&key, &payload), terms, &options, || *now);
                let (terms, slot, route) = match routed {
                    Ok(routed) => routed,
                    Err(refusal) => {
                        let request = (&key[..], payload, terms);
                        let (write, route) =
                            admit_lookup(&table, request, &refusal, (&options, *now))?;
                        let new = || ShardRequests::new(terms.kind, route, 0);
                        let group = groups.entry((3, false, route.group)).or_insert_with(new);
                        group.places.push(place);
                        group.commands.push(write);
                        group.refusals.push(refusal);
                        return Ok(());
                    }
                };
                let RequestTerms { kind, once, operation } = terms;
                check_once(&self.routing, once, route, || *cluster_ms)?;
                let order = match kind {
                    RequestKind::Apply => 0,
                    RequestKind::Query(Consistency::Linearizable) => 1,
                    RequestKind::Query(Consistency::Stale) => 2,
                };
                let mut command = command(slot, &key, payload, terms);
                command.key = route.keeps_key(operation).then_some(key);
                // Large reads are paced, and small ones must not wait with them.
                let is_large = kind != RequestKind::Apply
                    && self
                        .admission
                        .large_reads
                        .contains(command.key.as_deref(), &command.payload);
                let new = || ShardRequests::new(kind, route, usual);
                let group = groups.entry((order, is_large, route.group)).or_insert_with(new);
                group.places.push(place);
                group.commands.push(command);
                group.operations.push(operation);
                Ok(())
            });
            if let Err(error) = self.admission.admitted(routed) {
                refused.push((place, error));
            }
        }
        (refused, self.set_locked_apart(groups.into_values().collect()))
    }

    /// Runs one group, and returns each request's position and reply.
    pub async fn run_group(
        &self,
        group: ShardRequests,
        options: CallOptions,
    ) -> impl Iterator<Item = (usize, Result<Bytes, ServiceError>)> + use<> {
        let room =
            room_for(group.bytes(), &self.admission.request_room, Tenant(options.keyspace.0));
        self.run_group_in(&room, group, options).await
    }

    /// The same within room that the caller holds, or with its refusal.
    async fn run_group_in(
        &self,
        room: &Result<Permit, ServiceError>,
        group: ShardRequests,
        options: CallOptions,
    ) -> impl Iterator<Item = (usize, Reply)> + use<> {
        let ShardRequests { kind, route, places, mut commands, operations, refusals } = group;
        if !refusals.is_empty() {
            let replies = Box::pin(self.run_refused(room, &commands, refusals, options)).await;
            return places.into_iter().zip(replies);
        }
        match kind {
            RequestKind::Apply => name_protocol(&mut commands, &operations),
            RequestKind::Query(_) => name_caller(&mut commands, options, &route),
        }
        let runs = operations.chunk_by(|one, next| one == next);
        let counts: Vec<_> = runs.map(|run| (run[0], run.len())).collect();
        let counting = Counting::start(&self.admission, &route, &counts);
        let asked = Asked { commands: &commands, operations: &operations };
        let replies = match room {
            Ok(_) => self.run_admitted(kind, &route, asked, options).await,
            Err(error) => Err(error.clone()),
        };
        let replies = replies.unwrap_or_else(|error| vec![Err(error); places.len()]);
        counting.finish(&replies);
        places.into_iter().zip(replies)
    }

    /// The first answer of each refused write, or else its refusal.
    async fn run_refused(
        &self,
        room: &Result<Permit, ServiceError>,
        writes: &[Command],
        refusals: Vec<ServiceError>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let mut replies: Vec<Reply> = refusals.into_iter().map(Err).collect();
        match room {
            Ok(_) => self.restore_first_answers(writes, &mut replies, options).await,
            Err(error) => replies.fill(Err(error.clone())),
        }
        replies.into_iter().map(|reply| self.admission.admitted(reply)).collect()
    }

    /// Runs requests of one kind on one shard. If the shard has changed, they are retried at their
    /// slots' new owners, unless the client routes for itself.
    pub(super) async fn run_on_shard(
        &self,
        kind: RequestKind,
        route: &ShardRoute,
        asked: Asked<'_>,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let bytes = memory_of(asked.commands);
        let _room = room_for(bytes, &self.admission.request_room, Tenant(route.keyspace.0))?;
        self.run_admitted(kind, route, asked, options).await
    }

    /// The same for requests that have room.
    async fn run_admitted(
        &self,
        kind: RequestKind,
        route: &ShardRoute,
        asked: Asked<'_>,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let options = CallOptions { deadline: Some(self.admission.deadline(options)), ..options };
        let Asked { commands, operations } = asked;
        let first = self.run_once(kind, route, asked, options).await;
        let is_passing = match &first {
            Ok(replies) => replies.iter().any(is_passing),
            Err(error) => error.is_passing(),
        };
        let mut replies = match first {
            Ok(replies) => replies,
            Err(error) if !is_passing => return Err(error),
            Err(error) => vec![Err(error); commands.len()],
        };
        if is_passing {
            match options.direct {
                true => self.name_owners(route.keyspace, commands, &mut replies),
                false => Box::pin(self.run_again(kind, asked, &mut replies, options)).await,
            }
        }
        if kind == RequestKind::Apply
            && replies.iter().any(|one| one.as_ref().is_err_and(is_lasting))
        {
            Box::pin(self.restore_first_answers(commands, &mut replies, options)).await;
        }
        for ((command, operation), reply) in commands.iter().zip(operations).zip(&mut replies) {
            match reply {
                Err(ServiceError::NotOpen { unix_ms, is_over }) => {
                    // If the expiry seems too distant, the shard lags the cluster's time.
                    let own = self.routing.own_time_of(route).filter(|_| !*is_over);
                    *unix_ms = own.unwrap_or_else(|| self.routing.time_of(route));
                }
                Err(error) => {
                    self.fuel.explain_fuel(error, route.keyspace, command, *operation);
                    self.explain(error, route.keyspace, Slot(command.slot), *operation);
                }
                Ok(_) => {}
            }
        }
        Ok(replies)
    }

    /// Retries requests that hit a changed shard, until none does.
    async fn run_again(
        &self,
        kind: RequestKind,
        asked: Asked<'_>,
        replies: &mut [Reply],
        options: CallOptions,
    ) {
        let deadline = self.admission.deadline(options);
        let has_time = || match kind {
            RequestKind::Apply => has_time_for_retry(deadline),
            RequestKind::Query(_) => Instant::now() < deadline,
        };
        let Asked { commands, operations } = asked;
        let mut pauses = backoff();
        loop {
            pauses.wait().await;
            if !has_time() {
                return;
            }
            let table = self.routing.table();
            let mut groups: BTreeMap<GroupId, (Arc<ShardRoute>, Vec<usize>)> = BTreeMap::new();
            let mut refused = Vec::new();
            for place in (0..commands.len()).filter(|place| is_passing(&replies[*place])) {
                match table.owner_for(
                    options.keyspace,
                    Slot(commands[place].slot),
                    operations[place],
                ) {
                    Ok(route) if route.takes_key() && commands[place].key.is_none() => {
                        refused.push((place, ServiceError::key_not_kept(&route.name)));
                    }
                    Ok(route) => {
                        let new = || (Arc::clone(route), Vec::new());
                        groups.entry(route.group).or_insert_with(new).1.push(place);
                    }
                    Err(error) => refused.push((place, error)),
                }
            }
            for (place, error) in refused {
                replies[place] = Err(error);
            }
            if groups.is_empty() {
                return;
            }
            for (route, places) in groups.into_values() {
                // The shard before it may have used up the time.
                if !has_time() {
                    return;
                }
                let (commands, operations) = asked.pick(&places);
                let again = Asked { commands: &commands, operations: &operations };
                let results = self.run_once(kind, &route, again, options).await;
                let results = results.unwrap_or_else(|error| vec![Err(error); places.len()]);
                for (place, result) in places.into_iter().zip(results) {
                    replies[place] = result;
                }
            }
        }
    }

    /// Adds the current owner and leader to errors, for clients that route for themselves.
    fn name_owners(&self, keyspace: KeyspaceId, commands: &[Command], replies: &mut [Reply]) {
        let table = self.routing.table();
        for (command, reply) in commands.iter().zip(replies) {
            if let Err(ServiceError::StaleRouting { version, owner, leader, .. }) = reply
                && let Ok(route) = table.owner(keyspace, Slot(command.slot))
            {
                *version = table.version();
                *owner = route.name.to_string();
                *leader = self.routing.leader_of(route).and_then(|node| self.routing.node_at(node));
            }
        }
    }

    /// Requests of one kind for one shard.
    async fn run_once(
        &self,
        kind: RequestKind,
        route: &ShardRoute,
        asked: Asked<'_>,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        match kind {
            // Boxed, or every read would copy its large future.
            RequestKind::Apply => Ok(Box::pin(self.writes.propose(route, asked, options)).await),
            RequestKind::Query(consistency) => {
                self.reads.read(route, asked.commands, consistency, options).await
            }
        }
    }
}

/// Checks a request against its caller's roles and its keyspace's quotas, and finds its shard.
#[inline]
fn route_request<'a>(
    table: &'a RoutingTable,
    (key, payload): (&[u8], &[u8]),
    terms: RequestTerms,
    options: &CallOptions,
    now: impl FnOnce() -> Instant,
) -> Result<(RequestTerms, Slot, &'a Arc<ShardRoute>), ServiceError> {
    let space = table.keyspace(options.keyspace)?;
    let terms = authorize(options, &space.name, (key, payload), terms)?;
    let slot = space.keyspace.slot_of(key);
    let route = table.owner_for(options.keyspace, slot, terms.operation)?;
    let makes_room = options.makes_room || removes(&terms.operation);
    let may_grow = terms.kind == RequestKind::Apply && !makes_room;
    match (options.is_exempt, space.is_full && may_grow) {
        (true, _) => {}
        // The byte quota is applied when the command is proposed.
        (false, true) => space.charge_rate(now)?,
        (false, false) => space.admit(now)?,
    }
    Ok((terms, slot, route))
}

/// The memory that requests take, roughly.
fn memory_of(commands: &[Command]) -> usize {
    let bytes =
        |command: &Command| command.payload.len() + command.key.as_ref().map_or(0, Bytes::len);
    commands.iter().map(bytes).sum::<usize>() + commands.len() * OVERHEAD_BYTES
}

fn is_passing(reply: &Reply) -> bool {
    reply.as_ref().is_err_and(ServiceError::is_passing)
}

#[cfg(test)]
mod tests {
    use raft_lite::Budget;

    use super::*;

    fn request(key: Option<Bytes>, payload: Bytes) -> Command {
        Command { key, payload, ..Command::default() }
    }

    #[test]
    fn requests_beyond_node_request_bytes_are_refused_until_others_end() {
        let bytes = memory_of(&[request(None, Bytes::from(vec![0; 1000]))]);
        let room = Budget::new(2000);
        let first = room_for(bytes, &room, Tenant::DEFAULT).unwrap();
        let refused = room_for(bytes, &room, Tenant::DEFAULT).unwrap_err();
        assert!(refused.to_string().contains("(node-request-bytes)"), "{refused}");
        drop(first);
        assert!(room_for(bytes, &room, Tenant::DEFAULT).is_ok());
    }

    #[test]
    fn a_routing_key_counts_towards_the_size_of_its_request() {
        let requests = [request(Some(Bytes::from(vec![0; 1000])), "a".into())];
        assert_eq!(memory_of(&requests), 1001 + OVERHEAD_BYTES);
    }
}
