//! Sends one call's commands and queries to its keyspace's plugin.
//!
//! The router sees no caller: it would demand a role on all keys for a plugin's bytes. So each handler checks
//! the roles itself ([`access`](crate::access)) before it sends anything. Only these requests reach the plugin without a caller.

mod hold;
mod jobs;
mod serializable;

use std::{
    error::Error,
    fmt,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use prost::Message;
use raft_kv_plugin_etcd::protocol::{
    Answered, Call, LeaseIds, ROUTING_KEY, Refusal, Reply, Request, UNCHECKED, call_bytes,
    jobs::{CompactFull, Continue, TOO_LONG},
    request_bytes,
};
use raft_kv_proto::encode_message;
use raft_kv_service::{
    Admission, CallOptions, Caller, Consistency, KeyspaceRoute, ServiceError, ShardRoute,
    WriteOptions, upgrade_command,
};
use tokio::time::sleep;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    EtcdFront,
    access::Access,
    api,
    error::{self, status_of},
    front::Tenant,
};

pub(crate) use hold::Held;
pub(crate) use jobs::LongWork;

/// A write stays open for this long beyond its deadline, and its result is kept until then.
const OPEN_BEYOND: Duration = Duration::from_secs(30);
const LONGEST_OPEN: Duration = Duration::from_secs(1800);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The start of the hash of the plugin's version 0.1.0.
const FIRST_MODULE: [u8; 8] = 0xcea8_9947_9860_f455_u64.to_be_bytes();

/// The source of a status for a call that the keyspace's plugin lacks.
#[derive(Debug)]
struct Outdated;

impl fmt::Display for Outdated {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("this needs version 0.1.1 of the keyspace's plugin")
    }
}

impl Error for Outdated {}

#[derive(Clone)]
pub(crate) struct Store {
    pub front: Arc<EtcdFront>,
    pub tenant: Arc<Tenant>,
    pub space: Arc<KeyspaceRoute>,
    /// The keyspace's shard when the call began.
    pub route: Arc<ShardRoute>,
    pub caller: Option<Caller>,
    pub access: Access,
    /// Its deadline is the client's.
    pub options: CallOptions,
}

/// Selects the quotas that a command is exempt from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    MayGrow,
    /// Exempt from the byte quota, and accepted on a nearly full disk.
    MakesRoom,
    /// Also exempt from the rate quota, and not refused for overload.
    KeepsAlive,
}

impl Store {
    /// Fails unless the keyspace runs the plugin.
    pub fn open(front: &Arc<EtcdFront>, options: CallOptions) -> Result<Self, Status> {
        let CallOptions { caller, keyspace, deadline, .. } = options;
        let options =
            CallOptions { keyspace, deadline, is_of_etcd_front: true, ..CallOptions::default() };
        let (space, route) = locate(front, options).map_err(status_of)?;
        Ok(Store {
            front: Arc::clone(front),
            tenant: front.tenant(keyspace),
            space,
            route,
            caller,
            access: Access::default(),
            options,
        })
    }

    pub fn admission(&self) -> &Admission {
        self.front.router.admission()
    }

    /// The cluster's id changes with the Raft group, so that the term never falls under one id.
    pub fn header(&self, revision: i64) -> Option<api::ResponseHeader> {
        let routing = &self.front.routing;
        Some(api::ResponseHeader {
            cluster_id: xxh3_64_with_seed(routing.cluster_id().as_bytes(), self.route.group.0),
            member_id: routing.node_number().0,
            revision,
            raft_term: routing.term_and_index(&self.route).map_or(0, |(term, _)| term),
        })
    }

    /// Encodes a response, which counts towards `answer-bytes` until it is sent.
    pub fn encode(&self, response: impl Message) -> Bytes {
        let length = response.encoded_len();
        let mut bytes = Vec::with_capacity(length);
        encode_message(&response, length, &mut bytes);
        self.admission().answers().hold(bytes.into())
    }

    /// The same keyspace for the front's own work, which etcd's users and roles do not limit.
    pub fn unchecked(&self) -> Self {
        Store { access: Access::unchecked(), ..self.clone() }
    }

    /// False if the plugin is known to lack calls. A fork of such a plugin shows only by [`is_outdated`].
    pub fn has_calls(&self) -> bool {
        let table = self.front.routing.table();
        let found = table.route(self.options.keyspace, ROUTING_KEY);
        !found.is_ok_and(|(_, route)| route.module.starts_with(&FIRST_MODULE))
    }

    /// Runs a command at most once, however long it is.
    pub async fn apply(&self, request: &Request, effect: Effect) -> Result<Reply, Status> {
        let bytes = self
            .in_turn(request.encoded_len(), |access| {
                self.send(request_bytes(request, access), effect)
            })
            .await?;
        match decode(bytes.clone())? {
            Reply { revision: 0, .. } => {
                Box::pin(self.follow(decode::<Answered<Continue>>(bytes)?.answer)).await
            }
            reply => Ok(reply),
        }
    }

    pub async fn apply_call<C: Call>(
        &self,
        call: &C,
        effect: Effect,
    ) -> Result<Answered<C::Answer>, Status> {
        self.answer_of(
            self.in_turn(call.encoded_len(), |access| self.send(call_bytes(call, access), effect))
                .await,
        )
    }

    /// Whether the keyspace has reached its quota, or its disk is nearly full.
    pub fn is_full(&self) -> bool {
        self.space.is_full() || self.front.routing.is_on_full_disk(&self.route)
    }

    /// Compacts, and returns the store's revision.
    pub async fn compact_at(&self, revision: i64) -> Result<i64, Status> {
        if self.is_full() {
            let mut call = CompactFull::default();
            call.revision = revision;
            match self.apply_call(&call, Effect::MakesRoom).await {
                Err(status) if is_outdated(&status) => {}
                answered => return Ok(answered?.revision),
            }
        }
        Ok(self.apply(&Request::Compact(revision), Effect::MakesRoom).await?.revision)
    }

    /// Sends a command, and again while its outcome is unknown.
    async fn send(&self, command: Bytes, effect: Effect) -> Result<Bytes, Status> {
        let (_, route) = locate(&self.front, self.options).map_err(status_of)?;
        let deadline = self.deadline();
        let (makes_room, is_exempt) = (effect != Effect::MayGrow, effect == Effect::KeepsAlive);
        let call = CallOptions { makes_room, is_exempt, deadline: Some(deadline), ..self.options };
        let open =
            (deadline.saturating_duration_since(Instant::now()) + OPEN_BEYOND).min(LONGEST_OPEN);
        let not_after_ms = self.front.routing.time_of(&route) + open.as_millis() as u64;
        let (write, mut is_unknown) = (self.tenant.session.begin(), false);
        loop {
            let options = WriteOptions { call, once: Some(write.once(not_after_ms)) };
            match self.front.router.apply(ROUTING_KEY, command.clone(), options).await {
                Ok(reply) => {
                    *self.tenant.last_write.lock() = Some(Instant::now());
                    return Ok(reply);
                }
                Err(ServiceError::OutcomeUnknown { .. }) => is_unknown = true,
                Err(error @ (ServiceError::Plugin { .. } | ServiceError::AnswerNotKept)) => {
                    return Err(status_of(error));
                }
                // "Nothing happened" holds only for this attempt.
                Err(_) if is_unknown => {}
                Err(error) => return Err(status_of(error)),
            }
            tokio::select! {
                () = sleep(RETRY_PAUSE) => {}
                () = self.admission().stopped() => return Err(error::timed_out()),
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return Err(error::timed_out());
            }
        }
    }

    pub async fn query(
        &self,
        request: &Request,
        consistency: Consistency,
    ) -> Result<Reply, Status> {
        self.settle().await?;
        let ask = |access| self.ask(request_bytes(request, access), consistency, false);
        match self.in_turn(request.encoded_len(), ask).await {
            Err(status) if status.message() == TOO_LONG => {
                Box::pin(self.query_in_steps(request)).await
            }
            answered => decode(answered?),
        }
    }

    /// A further query of a call that is under way. It waits for the keyspace's rate quota.
    pub async fn query_on(
        &self,
        request: &Request,
        consistency: Consistency,
    ) -> Result<Reply, Status> {
        self.settle().await?;
        decode(
            self.in_turn(request.encoded_len(), |access| {
                self.ask(request_bytes(request, access), consistency, true)
            })
            .await?,
        )
    }

    /// Waits for the keyspace's rate quota too.
    pub async fn query_call<C: Call>(
        &self,
        call: &C,
        consistency: Consistency,
    ) -> Result<Answered<C::Answer>, Status> {
        self.settle().await?;
        self.answer_of(
            self.in_turn(call.encoded_len(), |access| {
                self.ask(call_bytes(call, access), consistency, true)
            })
            .await,
        )
    }

    /// Runs a query once the data has changed after `index`, or on a timeout. Returns the next index.
    pub async fn wait(&self, request: &Request, index: u64) -> Result<(Reply, u64), Status> {
        let waiting = self.admitted(|access| self.wait_for(request_bytes(request, access), index));
        let (reply, index) = waiting.await?;
        locate(&self.front, self.options).map_err(status_of)?;
        Ok((decode(reply)?, index))
    }

    async fn wait_for(&self, query: Bytes, mut index: u64) -> Result<(Bytes, u64), Status> {
        loop {
            match self.front.waits.follow(ROUTING_KEY, query.clone(), index, self.options).await {
                Err(ServiceError::CallerLimit { .. } | ServiceError::ResourceExhausted { .. }) => {
                    sleep(RETRY_PAUSE).await;
                }
                // The index is one of another Raft group.
                Err(ServiceError::InvalidArgument { .. }) if index != 0 => index = 0,
                answered => return answered.map_err(status_of),
            }
        }
    }

    fn answer_of<M: Message + Default>(
        &self,
        answered: Result<Bytes, Status>,
    ) -> Result<M, Status> {
        match answered {
            Err(status) if status.message() == Refusal::Malformed.status().1 => {
                let mut status = Status::failed_precondition(format!(
                    "{Outdated}: run {}",
                    upgrade_command("etcd", &self.space.name)
                ));
                status.set_source(Arc::new(Outdated));
                Err(status)
            }
            answered => decode(answered?),
        }
    }

    /// After lost writes, has the plugin skip its revision before anything is read. A query cannot do that.
    async fn settle(&self) -> Result<(), Status> {
        let generation = self.route.generation;
        if self.tenant.generation.load(Relaxed) >= generation {
            return Ok(());
        }
        let store = self.unchecked();
        let query = request_bytes(&Request::Status(()), UNCHECKED);
        let status = Box::pin(store.ask(query, Consistency::Stale, true)).await?;
        if decode::<Reply>(status)?.generation.is_some_and(|stored| stored < generation) {
            Box::pin(store.apply(&Request::Renew(LeaseIds::default()), Effect::KeepsAlive)).await?;
        }
        self.tenant.generation.fetch_max(generation, Relaxed);
        Ok(())
    }

    /// Sends a query, and again while the node is too busy for it.
    async fn ask(
        &self,
        query: Bytes,
        consistency: Consistency,
        waits_for_quota: bool,
    ) -> Result<Bytes, Status> {
        let deadline = self.deadline();
        let options = CallOptions { deadline: Some(deadline), ..self.options };
        loop {
            locate(&self.front, options).map_err(status_of)?;
            let answered =
                self.front.router.query(ROUTING_KEY, query.clone(), consistency, options).await;
            let pause = match answered {
                Err(ServiceError::CallerLimit { retry_after_ms, .. }) if waits_for_quota => {
                    Some(Duration::from_millis(retry_after_ms))
                }
                Err(ref error) if error.is_overload() && !waits_for_quota => None,
                Err(ServiceError::ResourceExhausted { .. }) => Some(RETRY_PAUSE),
                _ => None,
            };
            match pause.filter(|pause| Instant::now() + *pause < deadline) {
                Some(pause) => sleep(pause).await,
                None => return answered.map_err(status_of),
            }
        }
    }

    /// The deadline of one command or query. A call may take any number of them.
    pub fn deadline(&self) -> Instant {
        self.admission().deadline(self.options)
    }
}

/// Whether a call has failed because the plugin is too old for it.
pub(crate) fn is_outdated(status: &Status) -> bool {
    status.source().is_some_and(|source| source.is::<Outdated>())
}

/// Finds the shard, and rejects any other plugin, which would misread the requests.
fn locate(
    front: &EtcdFront,
    options: CallOptions,
) -> Result<(Arc<KeyspaceRoute>, Arc<ShardRoute>), ServiceError> {
    let table = front.routing.table();
    let space = table.keyspace(options.keyspace)?;
    let (_, route) = table.route(options.keyspace, ROUTING_KEY)?;
    match &*route.plugin {
        _ if route.is_etcd() => Ok((Arc::clone(space), Arc::clone(route))),
        "" => Err(ServiceError::ShardUnavailable {
            shard: route.name.to_string(),
            reason: "this node does not have its plugin yet".to_owned(),
        }),
        other => Err(ServiceError::Conflict {
            message: format!(
                "keyspace {} runs the plugin {other}, not etcd: make one with `raft-kv-client \
                 keyspace create NAME --plugin etcd`, and select it with the node's --etcd-ports, \
                 the header raftkv-keyspace or the user's home keyspace",
                space.name
            ),
        }),
    }
}

fn decode<M: Message + Default>(reply: Bytes) -> Result<M, Status> {
    M::decode(reply).map_err(|_| error::foreign_reply())
}
