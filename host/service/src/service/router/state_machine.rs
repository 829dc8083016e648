//! Commands and queries for any plugin: the path that everything else takes.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use bytes::Bytes;
use raft_lite::GroupId;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::{
    RequestRouter,
    propose::{backoff, has_time_for_retry},
};
use crate::{
    bounds::Bound,
    metrics::OperationKind,
    service::{
        CallOptions, Consistency, Once, Reply, ServiceError, WriteOptions,
        admission::{Counting, check_length},
        routing::ShardRoute,
    },
    storage::Slot,
};

/// One of many requests that go together.
#[derive(Clone, Debug)]
pub struct Request {
    /// The routing key.
    pub key: Bytes,
    /// What the plugin is given.
    pub payload: Bytes,
    /// Command or query.
    pub kind: RequestKind,
    /// Of a command: told from itself when it is sent again.
    pub once: Option<Once>,
    /// What it counts as.
    pub operation: OperationKind,
}

/// What a request asks of the plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// Change the state, through the log.
    Apply,
    /// Read the state.
    Query(Consistency),
}

/// One request on the shortest way.
pub(in crate::service) struct One {
    pub(in crate::service) payload: Bytes,
    pub(in crate::service) kind: RequestKind,
    pub(in crate::service) once: Option<Once>,
}

/// What the plugin is given of one request, and where.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub(super) slot: Slot,
    /// The routing key, see [`ShardRoute::keeps_key`].
    pub(super) key: Option<Bytes>,
    pub(super) payload: Bytes,
    pub(super) once: Option<Once>,
    pub(super) operation: OperationKind,
}

impl Item {
    /// The memory that it takes, roughly.
    fn bytes(&self) -> usize {
        self.payload.len() + self.key.as_ref().map_or(0, Bytes::len) + ITEM_BYTES
    }
}

/// Requests of one kind for one shard, with their places among all.
pub struct ShardRequests {
    kind: RequestKind,
    route: Arc<ShardRoute>,
    places: Vec<usize>,
    items: Vec<Item>,
}

impl ShardRequests {
    /// The number of queries among them.
    pub fn queries(&self) -> usize {
        if self.kind == RequestKind::Apply { 0 } else { self.items.len() }
    }

    /// The memory that they take, roughly.
    pub fn bytes(&self) -> usize {
        self.items.iter().map(Item::bytes).sum()
    }
}

/// What a request takes up besides what the plugin is given.
const ITEM_BYTES: usize = 256;
/// The longest time that a write which can be sent again may stay open, in milliseconds.
const LONGEST_ONCE_MS: u64 = 3_600_000;

impl RequestRouter {
    /// Runs a command in the slot of `key`.
    pub async fn apply(&self, key: &[u8], command: Bytes, options: WriteOptions) -> Reply {
        self.admission.admitted(self.admission.check_key(key))?;
        self.admission.admitted(self.check_payload(RequestKind::Apply, &command))?;
        let one = One { payload: command, kind: RequestKind::Apply, once: options.once };
        self.run_one(key, one, options.call, OperationKind::Apply).await
    }

    /// Answers a query in the slot of `key`.
    pub async fn query(
        &self,
        key: &[u8],
        request: Bytes,
        consistency: Consistency,
        options: CallOptions,
    ) -> Reply {
        self.admission.admitted(self.admission.check_key(key))?;
        let kind = RequestKind::Query(consistency);
        self.admission.admitted(self.check_payload(kind, &request))?;
        let one = One { payload: request, kind, once: None };
        self.run_one(key, one, options, OperationKind::Query).await
    }

    /// Checks a request for any plugin.
    pub fn check_request(&self, request: &Request) -> Result<(), ServiceError> {
        self.admission.check_key(&request.key)?;
        self.check_payload(request.kind, &request.payload)
    }

    fn check_payload(&self, kind: RequestKind, payload: &Bytes) -> Result<(), ServiceError> {
        let field = match kind {
            RequestKind::Apply => "command",
            RequestKind::Query(_) => "request",
        };
        let limit = self.admission.limits.command_bytes();
        check_length(field, payload.len(), limit, Bound::ValueBytes)
    }

    /// One validated request on the shortest way.
    pub(in crate::service) async fn run_one(
        &self,
        key: &[u8],
        one: One,
        options: CallOptions,
        operation: OperationKind,
    ) -> Reply {
        let (slot, route) = {
            let table = self.routing.table();
            let (slot, route) = self.admission.admitted(table.route_request(key, operation))?;
            (slot, Arc::clone(route))
        };
        self.admission.admitted(self.check_once(one.once, &route))?;
        let runs = [(operation, 1)];
        let counting = Counting::start(&self.admission, &route, &runs);
        let key = route.keeps_key(operation).then(|| Bytes::copy_from_slice(key));
        let item = Item { slot, key, payload: one.payload, once: one.once, operation };
        let replies = self.run_on_shard(one.kind, &route, vec![item], options).await;
        let reply = replies.and_then(|mut replies| {
            replies.pop().unwrap_or_else(|| Err(ServiceError::Internal("no reply".to_owned())))
        });
        counting.finish(std::slice::from_ref(&reply));
        reply
    }

    /// Validated requests (or why they are not valid), grouped by shard. Each has a
    /// result of its own, in their order. Commands of one shard take effect in the
    /// order given and share log entries. Queries do not wait for the commands
    /// beside them.
    pub(in crate::service) async fn run_checked(
        &self,
        requests: Vec<Result<Request, ServiceError>>,
        options: CallOptions,
    ) -> Vec<Reply> {
        let mut replies: Vec<Option<Reply>> = Vec::new();
        replies.resize_with(requests.len(), || None);
        let (refused, groups) = self.group_by_shard(requests);
        for (place, error) in refused {
            replies[place] = Some(Err(error));
        }
        let running = groups.into_iter().map(|group| self.run_group(group, options));
        for (place, reply) in futures::future::join_all(running).await.into_iter().flatten() {
            replies[place] = Some(reply);
        }
        let lost = || Err(ServiceError::Internal("no reply".to_owned()));
        replies.into_iter().map(|reply| reply.unwrap_or_else(lost)).collect()
    }

    /// Groups requests that passed their checks by shard and kind; the other places
    /// have their error already. Of the groups, those of commands come first.
    pub fn group_by_shard(
        &self,
        requests: Vec<Result<Request, ServiceError>>,
    ) -> (Vec<(usize, ServiceError)>, Vec<ShardRequests>) {
        let mut refused = Vec::new();
        let mut groups: BTreeMap<(u8, bool, GroupId), ShardRequests> = BTreeMap::new();
        let table = self.routing.table();
        // A node leads about a third of the shards.
        let usual = requests.len().min(1 + 4 * requests.len() / table.shards().len().max(1));
        for (place, request) in requests.into_iter().enumerate() {
            let routed = request.and_then(|request| {
                let (slot, route) = table.route_request(&request.key, request.operation)?;
                self.check_once(request.once, route)?;
                let order = match request.kind {
                    RequestKind::Apply => 0,
                    RequestKind::Query(Consistency::Linearizable) => 1,
                    RequestKind::Query(Consistency::Stale) => 2,
                };
                let Request { key, payload, kind, once, operation } = request;
                let key = route.keeps_key(operation).then_some(key);
                // Large reads are paced, and small ones must not wait with them.
                let is_large = kind != RequestKind::Apply
                    && self.admission.large_reads.contains(key.as_deref(), &payload);
                let group = groups.entry((order, is_large, route.group)).or_insert_with(|| {
                    let route = Arc::clone(route);
                    let (places, items) = (Vec::with_capacity(usual), Vec::with_capacity(usual));
                    ShardRequests { kind, route, places, items }
                });
                group.places.push(place);
                group.items.push(Item { slot, key, payload, once, operation });
                Ok(())
            });
            if let Err(error) = self.admission.admitted(routed) {
                refused.push((place, error));
            }
        }
        (refused, groups.into_values().collect())
    }

    /// Carries out the requests of one group. Each place has its reply.
    pub async fn run_group(
        &self,
        group: ShardRequests,
        options: CallOptions,
    ) -> impl Iterator<Item = (usize, Result<Bytes, ServiceError>)> + use<> {
        let ShardRequests { kind, route, places, items } = group;
        let runs = items.chunk_by(|one, next| one.operation == next.operation);
        let counts: Vec<_> = runs.map(|run| (run[0].operation, run.len())).collect();
        let counting = Counting::start(&self.admission, &route, &counts);
        let replies = self.run_on_shard(kind, &route, items, options).await;
        let replies = replies.unwrap_or_else(|error| vec![Err(error); places.len()]);
        counting.finish(&replies);
        places.into_iter().zip(replies)
    }

    /// Requests of one kind for one shard. Those that meet a shard which has changed
    /// meanwhile are carried out by whichever owns their slots now, unless the client
    /// wants to do that itself.
    async fn run_on_shard(
        &self,
        kind: RequestKind,
        route: &ShardRoute,
        items: Vec<Item>,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        let options = CallOptions { deadline: Some(self.admission.deadline(options)), ..options };
        let _room = room_for(&items, &self.admission.request_room)?;
        let asked: Vec<(Slot, OperationKind)> =
            items.iter().map(|item| (item.slot, item.operation)).collect();
        let kept = (!options.direct).then(|| items.clone());
        let first = self.run_once(kind, route, items, options).await;
        let is_passing = match &first {
            Ok(replies) => replies.iter().any(is_passing),
            Err(error) => error.is_passing(),
        };
        let mut replies = match first {
            Ok(replies) => replies,
            Err(error) if !is_passing => return Err(error),
            Err(error) => vec![Err(error); asked.len()],
        };
        if is_passing {
            match kept {
                Some(items) => Box::pin(self.run_again(kind, items, &mut replies, options)).await,
                None => self.name_owners(&asked, &mut replies),
            }
        }
        for ((slot, operation), reply) in asked.into_iter().zip(&mut replies) {
            match reply {
                Err(ServiceError::NotOpen { unix_ms, is_over }) => {
                    // A shard that finds a limit too far off is far behind the cluster's time.
                    let own = self.routing.own_time_of(route).filter(|_| !*is_over);
                    *unix_ms = own.unwrap_or_else(|| self.routing.time_of(route));
                }
                Err(error) => self.explain(error, slot, operation),
                Ok(_) => {}
            }
        }
        Ok(replies)
    }

    /// Carries out the requests that met a shard which changed, until none does.
    async fn run_again(
        &self,
        kind: RequestKind,
        items: Vec<Item>,
        replies: &mut [Reply],
        options: CallOptions,
    ) {
        let deadline = self.admission.deadline(options);
        let has_time = || match kind {
            RequestKind::Apply => has_time_for_retry(deadline),
            RequestKind::Query(_) => Instant::now() < deadline,
        };
        let mut pauses = backoff();
        loop {
            pauses.wait().await;
            if !has_time() {
                return;
            }
            let table = self.routing.table();
            let mut groups: BTreeMap<GroupId, (Arc<ShardRoute>, Vec<usize>)> = BTreeMap::new();
            let mut refused = Vec::new();
            for place in (0..items.len()).filter(|place| is_passing(&replies[*place])) {
                match table.owner_for(items[place].slot, items[place].operation) {
                    Ok(route) if route.takes_key() && items[place].key.is_none() => {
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
                let again = places.iter().map(|place| items[*place].clone()).collect();
                let results = self.run_once(kind, &route, again, options).await;
                let results = results.unwrap_or_else(|error| vec![Err(error); places.len()]);
                for (place, result) in places.into_iter().zip(results) {
                    replies[place] = result;
                }
            }
        }
    }

    /// Tells clients that go to the leaders themselves where to go.
    fn name_owners(&self, asked: &[(Slot, OperationKind)], replies: &mut [Reply]) {
        let table = self.routing.table();
        for ((slot, _), reply) in asked.iter().zip(replies) {
            if let Err(ServiceError::StaleRouting { version, owner, leader, .. }) = reply
                && let Ok(route) = table.owner(*slot)
            {
                *version = table.version();
                *owner = route.name.to_string();
                *leader = self.routing.leader_of(route).and_then(|node| self.routing.node_at(node));
            }
        }
    }

    /// Checks what makes a write take effect once.
    fn check_once(&self, once: Option<Once>, route: &ShardRoute) -> Result<(), ServiceError> {
        let Some(once) = once else { return Ok(()) };
        let refuse = |field: &str, limit: &str| {
            let message = format!("{field} is out of bounds: it has to be {limit}");
            Err(ServiceError::invalid(field, limit, &message))
        };
        if once.session == 0 {
            return refuse("session", "above 0");
        }
        if once.acked_below > once.sequence {
            return refuse("acked_below", "at most the write's own sequence number");
        }
        let unix_ms = self.routing.time_of(route);
        // A node that has not heard enough of the others' clocks can not judge what is far off.
        let is_far_off = self.routing.agreed_unix_ms().is_some()
            && once.not_after_ms > unix_ms.saturating_add(LONGEST_ONCE_MS);
        if once.not_after_ms == 0 || is_far_off {
            return Err(ServiceError::NotOpen { unix_ms, is_over: false });
        }
        Ok(())
    }

    /// Requests of one kind for one shard.
    async fn run_once(
        &self,
        kind: RequestKind,
        route: &ShardRoute,
        items: Vec<Item>,
        options: CallOptions,
    ) -> Result<Vec<Reply>, ServiceError> {
        match kind {
            // Boxed, or every read would copy its large future.
            RequestKind::Apply => Box::pin(self.propose(route, items, options)).await,
            RequestKind::Query(consistency) => self.read(route, &items, consistency, options).await,
        }
    }
}

/// Room for requests, which may have to wait for a leader.
fn room_for<'a>(items: &[Item], room: &'a Semaphore) -> Result<SemaphorePermit<'a>, ServiceError> {
    let bytes: usize = items.iter().map(Item::bytes).sum();
    let room = room.try_acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX));
    room.map_err(|_| ServiceError::of_bound(Bound::NodeRequestBytes))
}

fn is_passing(reply: &Reply) -> bool {
    reply.as_ref().is_err_and(ServiceError::is_passing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_beyond_node_request_bytes_are_refused_until_others_end() {
        let payload = Bytes::from(vec![0; 1000]);
        let items =
            [Item { slot: Slot(0), key: None, payload, once: None, operation: OperationKind::Put }];
        let room = Semaphore::new(2000);
        let first = room_for(&items, &room).unwrap();
        let refused = room_for(&items, &room).unwrap_err();
        assert!(refused.to_string().contains("(node-request-bytes)"), "{refused}");
        drop(first);
        assert!(room_for(&items, &room).is_ok());
    }

    #[test]
    fn a_routing_key_counts_towards_the_size_of_its_request() {
        let (key, operation) = (Some(Bytes::from(vec![0; 1000])), OperationKind::Apply);
        let item = Item { slot: Slot(0), key, payload: "a".into(), once: None, operation };
        assert_eq!(item.bytes(), 1001 + ITEM_BYTES);
    }
}
