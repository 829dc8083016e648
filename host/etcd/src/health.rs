//! The checks behind `/health`, `/livez` and `/readyz` of one keyspace.
//!
//! Their callers have no credentials. So their reads take nothing of the keyspace's rate quota, and
//! concurrent checks share a read.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_plugin_etcd::protocol::{Reply, Request};
use raft_kv_service::{CallOptions, Consistency};
use tokio::{sync::Mutex, time::timeout};
use tonic::Status;

use crate::{EtcdFront, cluster, error, store::Store};

/// A slower read fails its check. Prometheus waits twice as long by default.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// A condition of a keyspace on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// The alarm `NOSPACE` is not known to be raised.
    Space,
    Leader,
    SerializableRead,
    LinearizableRead,
    /// The node's replica, if it has one, is not quarantined or suspended.
    Integrity,
    /// The node's replica, if it has one, votes.
    NonLearner,
}

/// The start and the result of the latest read of each consistency.
#[derive(Default)]
pub(crate) struct Probes([Mutex<Option<Probed>>; 2]);

type Probed = (Instant, Result<Reply, Status>);

impl EtcdFront {
    /// Runs a health check. A keyspace that is missing or runs another plugin fails only the read checks.
    pub async fn check(self: &Arc<Self>, keyspace: &str, check: Check) -> Result<(), Status> {
        let open = |keyspace| Store::open(self, CallOptions { keyspace, ..CallOptions::default() });
        let Some(Ok(store)) = self.routing.keyspace_named(keyspace).map(open) else {
            let is_read = matches!(check, Check::SerializableRead | Check::LinearizableRead);
            return fail_if(
                is_read,
                "this port's keyspace is missing, closed or not of the plugin etcd",
            );
        };
        let replica = || self.routing.replica_status(&store.route);
        match check {
            Check::Space => {
                let status = probe(&store, Consistency::Stale).await.unwrap_or_default();
                fail_if(
                    !cluster::alarmed(&store, status.alarms).is_empty(),
                    "alarm activated: NOSPACE",
                )
            }
            Check::Leader => self.require_leader(store.options.keyspace).await,
            Check::SerializableRead => probe(&store, Consistency::Stale).await.map(drop),
            Check::LinearizableRead => {
                self.require_leader(store.options.keyspace).await?;
                probe(&store, Consistency::Linearizable).await.map(drop)
            }
            Check::Integrity => fail_if(
                replica().is_some_and(|own| own.halted.is_some() || own.suspended.is_some()),
                "this node's replica is quarantined: see `raft-kv-client status`",
            ),
            Check::NonLearner => fail_if(
                replica().is_some_and(|own| own.membership.learners.contains_key(&own.replica)),
                "not supported for learner",
            ),
        }
    }
}

fn fail_if(has_failed: bool, reason: &str) -> Result<(), Status> {
    if has_failed { Err(Status::unavailable(reason)) } else { Ok(()) }
}

/// The plugin's status, from a read that began after this call.
pub(crate) async fn probe(store: &Store, consistency: Consistency) -> Result<Reply, Status> {
    let asked = Instant::now();
    let latest = &store.tenant.probes.0[usize::from(consistency == Consistency::Stale)];
    let reading = async move {
        let mut latest = latest.lock().await;
        if let Some((_, result)) = latest.as_ref().filter(|(began, _)| *began > asked) {
            return result.clone();
        }
        let (began, mut store) = (Instant::now(), store.unchecked());
        store.options.is_exempt = true;
        let result = Box::pin(store.query(&Request::Status(()), consistency)).await;
        *latest = Some((began, result.clone()));
        result
    };
    timeout(READ_WITHIN, reading).await.map_err(|_| error::timed_out())?
}
