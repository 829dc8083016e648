//! A node's copy of one keyspace's users and roles. Nothing polls: it is loaded when a request shows that it may be outdated.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use parking_lot::RwLock;
use raft_kv_plugin_etcd::protocol::auth::{LoadAccounts, LoadedAccounts};
use raft_kv_service::Consistency;
use tokio::{
    sync::Mutex,
    time::{sleep, timeout_at},
};
use tonic::Status;

use super::{Policy, passwords::Passwords};
use crate::{
    error,
    store::{Store, is_outdated},
};

/// The pause for a replica that is behind the copy.
const LAG_PAUSE: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(crate) struct Cache {
    policy: RwLock<Arc<Policy>>,
    /// When the last successful load began. Stale loads have their own queue, since they need no leader.
    linearizable_load: Mutex<Option<Instant>>,
    stale_load: Mutex<Option<Instant>>,
    /// The newest generation of the shard in which the copy's number is known to stand for its users.
    generation: AtomicU64,
    pub(super) passwords: Passwords,
}

impl Cache {
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.read())
    }
}

impl Store {
    /// Brings the copy up to date. Concurrent callers share one query.
    pub fn reload_policy(&self, consistency: Consistency) -> BoxFuture<'_, Result<(), Status>> {
        let (cache, asked) = (&self.tenant.auth, Instant::now());
        let is_stale = matches!(consistency, Consistency::Stale);
        let queue = if is_stale { &cache.stale_load } else { &cache.linearizable_load };
        Box::pin(async move {
            let turn = timeout_at(self.deadline().into(), queue.lock()).await;
            let mut last = turn.map_err(|_| error::timed_out())?;
            while last.is_none_or(|began| began < asked) {
                let (began, known) = (Instant::now(), cache.policy().access);
                let loaded = self.load_policy(known, consistency).await?;
                let mut policy = cache.policy.write();
                // A lower number can be that of an older state, unless the leader has just confirmed it.
                let is_newest = !is_stale && policy.access == known;
                if loaded.access != known && (is_newest || loaded.access > policy.access) {
                    *policy = Arc::new(loaded);
                }
                *last = (is_stale || is_newest).then_some(began);
            }
            Ok(())
        })
    }

    /// Replaces a copy from before a restore in place: a backup of another keyspace may have other users under the
    /// same number, which the plugin would not refuse.
    pub async fn forget_replaced_policy(&self) -> Result<(), Status> {
        let cache = &self.tenant.auth;
        if cache.generation.load(Relaxed) >= self.route.generation {
            return Ok(());
        }
        if cache.policy().is_enabled() {
            let loaded = Box::pin(self.load_policy(0, Consistency::Linearizable)).await?;
            let mut policy = cache.policy.write();
            if loaded.access == policy.access {
                *policy = Arc::new(loaded);
            }
        }
        cache.generation.fetch_max(self.route.generation, Relaxed);
        Ok(())
    }

    /// Replaces a copy that the plugin has refused, if possible without a leader.
    pub async fn replace_policy(&self, refused: u64) -> Result<(), Status> {
        let is_unchanged = || self.tenant.auth.policy().access == refused;
        for consistency in [Consistency::Stale, Consistency::Linearizable] {
            if is_unchanged() {
                self.reload_policy(consistency).await?;
            }
        }
        if is_unchanged() {
            sleep(LAG_PAUSE).await;
        }
        Ok(())
    }

    /// The result has no users if its number is the known one.
    async fn load_policy(&self, known: u64, consistency: Consistency) -> Result<Policy, Status> {
        let mut call = LoadAccounts::default();
        call.known = Some(known);
        let loaded = match self.unchecked().query_call(&call, consistency).await {
            Err(status) if is_outdated(&status) => LoadedAccounts::default(),
            answered => answered?.answer,
        };
        let realm = format!("{}/{}", self.front.routing.cluster_id(), self.options.keyspace.0);
        Ok(Policy::new(loaded, &realm))
    }
}
