//! Brings this node's copy of the cluster's state up to date on demand. Concurrent callers share a lookup.
//!
//! A lookup is a linearizable read of meta's version at its leader, and writes nothing.

use std::time::Duration;

use futures::future::BoxFuture;
use raft_kv_controller::ANSWER_WITHIN;
use raft_kv_proto::{FeatureLevel, v1::MetaVersionOrder};
use raft_kv_topology::meta::{Change, META_GROUP, META_NAME, Observe};
use raft_lite::{NodeId, RequestError};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until, timeout},
};

use super::MetaClient;
use crate::{ServiceError, caller};

/// Minimum interval between lookups below feature level 6, where each costs an entry in meta's log.
const INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait of a view for meta.
const BRIEFLY: Duration = Duration::from_secs(2);

/// The last lookup in meta. It serves all requests that arrived before it began.
#[derive(Default)]
pub(super) struct Question {
    asked: Option<Instant>,
    is_answered: bool,
}

impl MetaClient {
    /// Brings every change that meta has acknowledged into this node's copy and routing table.
    pub(crate) async fn catch_up_with_meta(&self) -> Result<(), ServiceError> {
        if timeout(self.admission.limits.timeout, self.ask_meta()).await == Ok(true) {
            return Ok(());
        }
        let reason = "this node cannot learn which keyspaces exist: try another node".to_owned();
        Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason })
    }

    /// The same if meta answers soon, for views, which have to work without it. Tells whether it has answered.
    pub(crate) async fn catch_up_briefly(&self) -> bool {
        timeout(BRIEFLY.min(self.admission.limits.timeout), self.ask_meta()).await == Ok(true)
    }

    /// The same without a timeout. Tells whether the copy has caught up.
    pub(crate) async fn ask_meta(&self) -> bool {
        let arrived = Instant::now();
        let mut last = self.question.lock().await;
        // A leader of 0.3.0 does not know the order.
        let needs_entry = self.meta.level() < FeatureLevel::DEFAULTS;
        match last.asked {
            Some(asked) if last.is_answered && asked > arrived => return true,
            Some(asked) if needs_entry => sleep_until(asked + INTERVAL).await,
            _ => {}
        }
        *last = Question { asked: Some(Instant::now()), is_answered: false };
        let version = if needs_entry {
            // It changes nothing, and its reply has meta's version.
            let reply = self.tell_meta_persistently(Change::Observe(Observe::default())).await;
            reply.map(|reply| reply.version)
        } else {
            self.read_version().await
        };
        last.is_answered = version.is_ok_and(|version| self.meta.copy().version >= version);
        self.routing.update_table();
        last.is_answered
    }

    /// Meta's version, once this node's copy has had time to reach it.
    fn read_version(&self) -> BoxFuture<'_, Result<u64, ServiceError>> {
        Box::pin(async move {
            let (route, options) = (self.route()?, caller::options());
            let deadline = self.admission.deadline(options);
            let ask = |leader: Option<NodeId>| self.version_at(leader);
            let version = self.proposals.at_leader(&route, deadline, options, ask).await?;
            self.meta.wait_for_copy(version).await;
            Ok(version)
        })
    }

    async fn version_at(&self, leader: Option<NodeId>) -> Result<u64, RequestError> {
        let Some(node) = leader.filter(|node| *node != self.here) else {
            return self.version_here().await;
        };
        match timeout(ANSWER_WITHIN, self.network.call(node, MetaVersionOrder {})).await {
            // A read has no effect, so it can be retried.
            Ok(Err(RequestError::OutcomeUnknown(_) | RequestError::Stopping)) | Err(_) => {
                Err(RequestError::Unavailable("the meta group's leader does not answer".to_owned()))
            }
            Ok(answer) => answer,
        }
    }

    /// A version of meta that has every change acknowledged so far. Runs at its leader.
    pub(crate) async fn version_here(&self) -> Result<u64, RequestError> {
        let gone =
            || RequestError::Unavailable("it has no working replica of the meta group".to_owned());
        if !self.routing.has_replica(META_GROUP) {
            return Err(gone());
        }
        if !self.raft.leads(META_GROUP) {
            return Err(RequestError::NotLeader { leader: self.raft.leader(META_GROUP) });
        }
        let (sender, receiver) = oneshot::channel();
        // The receiver may have given up.
        self.raft.read(META_GROUP, Box::new(move |result| drop(sender.send(result))));
        receiver.await.unwrap_or(Err(RequestError::Stopping))?;
        let state = self.machine.meta().borrow().clone();
        state.map(|state| state.version).ok_or_else(gone)
    }
}
