//! Sends one call's commands and queries to its keyspace's plugin.
//!
//! The router sees no caller: it would demand a role on all keys for a plugin's bytes. So each handler checks
//! the roles itself ([`access`](crate::access)) before it sends anything.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use bytes::Bytes;
use prost::Message;
use raft_kv_plugin_etcd::protocol::{LeaseIds, ROUTING_KEY, Reply, Request};
use raft_kv_proto::encode_message;
use raft_kv_service::service::{
    Admission, CallOptions, Caller, Consistency, KeyspaceRoute, ServiceError, ShardRoute,
    WriteOptions,
};
use tokio::time::sleep;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::{
    EtcdFront, api,
    error::{self, status_of},
    front::Tenant,
};

/// A write stays open for this long beyond its deadline, and its result is kept until then.
const OPEN_BEYOND: Duration = Duration::from_secs(30);
const LONGEST_OPEN: Duration = Duration::from_secs(1800);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone)]
pub(crate) struct Store {
    pub front: Arc<EtcdFront>,
    pub tenant: Arc<Tenant>,
    pub space: Arc<KeyspaceRoute>,
    /// The keyspace's shard when the call began.
    pub route: Arc<ShardRoute>,
    pub caller: Option<Caller>,
    pub options: CallOptions,
}

/// Selects the quotas that a command is exempt from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    MayGrow,
    /// Exempt from the byte quota, and accepted on a nearly full disk.
    MakesRoom,
    /// Also exempt from the rate quota.
    KeepsAlive,
}

impl Store {
    /// Fails unless the keyspace runs the plugin.
    pub fn open(front: &Arc<EtcdFront>, options: CallOptions) -> Result<Self, Status> {
        let CallOptions { caller, keyspace, deadline, .. } = options;
        let options = CallOptions { keyspace, deadline, ..CallOptions::default() };
        let (space, route) = locate(front, options).map_err(status_of)?;
        Ok(Store {
            front: Arc::clone(front),
            tenant: front.tenant(keyspace),
            space,
            route,
            caller,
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

    /// Runs a command at most once, retrying while its outcome is unknown.
    pub async fn apply(&self, request: &Request, effect: Effect) -> Result<Reply, Status> {
        let (_, route) = locate(&self.front, self.options).map_err(status_of)?;
        let (command, deadline) = (request.to_bytes(), self.deadline());
        let (makes_room, is_exempt) = (effect != Effect::MayGrow, effect == Effect::KeepsAlive);
        let call = CallOptions { makes_room, is_exempt, deadline: Some(deadline), ..self.options };
        let open =
            (deadline.saturating_duration_since(Instant::now()) + OPEN_BEYOND).min(LONGEST_OPEN);
        let not_after_ms = self.front.routing.time_of(&route) + open.as_millis() as u64;
        let (write, mut is_unknown) = (self.tenant.session.begin(), false);
        loop {
            let options = WriteOptions { call, once: Some(write.once(not_after_ms)) };
            match self.front.router.apply(ROUTING_KEY, command.clone(), options).await {
                Ok(reply) => return decode(reply).map_err(status_of),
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
        self.ask(request.to_bytes(), consistency).await.map_err(status_of)
    }

    /// A further query of a call that is under way. It waits for the keyspace's rate quota.
    pub async fn query_on(
        &self,
        request: &Request,
        consistency: Consistency,
    ) -> Result<Reply, Status> {
        self.settle().await?;
        let (request, deadline) = (request.to_bytes(), self.deadline());
        loop {
            match self.ask(request.clone(), consistency).await {
                Err(ServiceError::CallerLimit { retry_after_ms, .. })
                    if Instant::now() < deadline =>
                {
                    sleep(Duration::from_millis(retry_after_ms)).await;
                }
                answered => return answered.map_err(status_of),
            }
        }
    }

    /// Runs a query once the data has changed after `index`, or on a timeout. Returns the next
    /// index.
    pub async fn wait(&self, request: &Request, index: u64) -> Result<(Reply, u64), ServiceError> {
        let waiting =
            self.front.waits.wait(ROUTING_KEY, request.to_bytes(), index, None, self.options);
        let (reply, index) = waiting.await?;
        locate(&self.front, self.options)?;
        Ok((decode(reply)?, index))
    }

    /// After lost writes, has the plugin skip its revision before anything is read. A query cannot do that.
    async fn settle(&self) -> Result<(), Status> {
        let generation = self.route.generation;
        if self.tenant.generation.load(Relaxed) >= generation {
            return Ok(());
        }
        let status = Box::pin(self.ask(Request::Status(()).to_bytes(), Consistency::Stale)).await;
        if status.map_err(status_of)?.generation.is_some_and(|stored| stored < generation) {
            Box::pin(self.apply(&Request::Renew(LeaseIds::default()), Effect::KeepsAlive)).await?;
        }
        self.tenant.generation.fetch_max(generation, Relaxed);
        Ok(())
    }

    async fn ask(&self, request: Bytes, consistency: Consistency) -> Result<Reply, ServiceError> {
        locate(&self.front, self.options)?;
        decode(self.front.router.query(ROUTING_KEY, request, consistency, self.options).await?)
    }

    pub fn deadline(&self) -> Instant {
        self.options.deadline.unwrap_or_else(|| Instant::now() + self.admission().limits().timeout)
    }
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

fn decode(reply: Bytes) -> Result<Reply, ServiceError> {
    let foreign = |_| ServiceError::Internal(error::foreign_reply().message().to_owned());
    Reply::decode(reply).map_err(foreign)
}
