//! etcd's metadata `hasleader`, with which a client asks to be refused by a node that has no leader.

use std::{sync::Arc, time::Duration};

use futures::{
    FutureExt,
    future::{RemoteHandle, Shared, WeakShared},
};
use parking_lot::Mutex;
use raft_kv_plugin_etcd::protocol::ROUTING_KEY;
use raft_kv_service::{KeyspaceId, Routing, ShardRoute};
use tokio::time::{Instant, sleep};
use tonic::Status;

use crate::{EtcdFront, error};

/// A new call waits this long for an election that can succeed, so that the balancer's transfers fail none.
const ELECTION: Duration = Duration::from_secs(1);
/// Open streams end after this long without a leader, as in etcd.
const OUTAGE: Duration = Duration::from_secs(3);
/// The intervals between two checks, with and without a leader.
const CALM_PAUSE: Duration = Duration::from_secs(1);
const ELECTION_PAUSE: Duration = Duration::from_millis(20);

/// The task that waits for an outage on behalf of all streams of a keyspace. It ends with the last of them.
#[derive(Default)]
pub(crate) struct Monitor(Mutex<Option<WeakShared<RemoteHandle<()>>>>);

impl Monitor {
    fn join(&self, routing: &Arc<Routing>, keyspace: KeyspaceId) -> Shared<RemoteHandle<()>> {
        let mut slot = self.0.lock();
        let running = slot.as_ref().and_then(WeakShared::upgrade);
        running.filter(|task| task.peek().is_none()).unwrap_or_else(|| {
            let (task, handle) = outage(Arc::clone(routing), keyspace).remote_handle();
            tokio::spawn(task);
            let handle = handle.shared();
            *slot = handle.downgrade();
            handle
        })
    }
}

impl EtcdFront {
    /// Fails if the keyspace has no leader: at once if most of its replicas are out of reach.
    pub(crate) async fn require_leader(&self, keyspace: KeyspaceId) -> Result<(), Status> {
        let began = Instant::now();
        while let Some(route) = leaderless(&self.routing, keyspace) {
            if !self.routing.reaches_majority(&route) || began.elapsed() >= ELECTION {
                return Err(error::no_leader());
            }
            sleep(ELECTION_PAUSE).await;
        }
        Ok(())
    }

    /// Resolves, with the error for a stream, once the keyspace has had no leader for [`OUTAGE`].
    pub(crate) async fn leader_lost(&self, keyspace: KeyspaceId) -> Status {
        let outage = self.tenant(keyspace).leader.join(&self.routing, keyspace);
        outage.await;
        error::no_leader()
    }
}

async fn outage(routing: Arc<Routing>, keyspace: KeyspaceId) {
    loop {
        sleep(CALM_PAUSE).await;
        let began = Instant::now();
        while leaderless(&routing, keyspace).is_some() {
            if began.elapsed() >= OUTAGE {
                return;
            }
            sleep(ELECTION_PAUSE).await;
        }
    }
}

/// The keyspace's shard, if it has no leader. The call itself reports a missing keyspace.
fn leaderless(routing: &Routing, keyspace: KeyspaceId) -> Option<Arc<ShardRoute>> {
    let table = routing.table();
    let (_, route) = table.route(keyspace, ROUTING_KEY).ok()?;
    (!routing.has_leader(route)).then(|| Arc::clone(route))
}
