//! Cluster administration: nodes, shards, and the operations that change them.
//!
//! An operation can be started at any node, and survives node failures. The client starts it with a
//! request id, so that a retry starts no duplicate, and then polls until it has ended.

mod backup;
mod change;
mod follow;
mod grants;
mod history;
mod join_token;
mod keyspace;
mod level;
mod locks;
mod log_level;
mod once;
mod plugin;
mod preview;
mod recorded_calls;
mod removal;
mod rollback;
mod users;
mod view;

use std::{
    fmt,
    future::Future,
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use raft_kv_proto::{message, v1};
use tokio::time::sleep_until;
use tonic::{Response, Status};

use crate::{
    attempts::LONGEST_TIMEOUT,
    call::Cluster,
    client::RaftKVClient,
    error::{Error, Result},
    handles::Handles,
    keyspace::check_name,
    rpc::{Connection, admin},
    views::{ClusterOperation, OperationState},
};

pub use backup::ShardStream;
pub use change::Change;
pub use follow::ChangeStream;
pub use grants::{Grantee, Grants};
pub use history::Before;
pub use join_token::JoinToken;
pub use keyspace::{CreatedKeyspace, NewKeyspace, Quota};
pub use plugin::{Activation, PluginDetails, Upload};
pub use preview::{ActivationPreview, ShardCheck};
pub use recorded_calls::{RecordFolder, Recording};
pub use removal::Removal;
pub use rollback::Rollback;
pub use users::{NewToken, OldTokens, UserRights, Users};
pub use view::{ClusterState, RebuildPreview, TimeChange};

/// The default time to wait for an operation.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);
/// The longest wait of one long poll for an operation. It is below the timeout of an attempt.
const LONGEST_POLL: Duration = Duration::from_secs(1);
/// The time for which a node may still be unaware of a new operation.
const LATEST_NEWS: Duration = Duration::from_secs(5);
/// The minimum interval between polls.
const PAUSE: Duration = Duration::from_millis(100);

type Observer = Arc<dyn Fn(&ClusterOperation) + Send + Sync>;

/// The handle for cluster administration; made by [`RaftKVClient::admin`].
///
/// Shard creation, activation, rollback, backup and restore act on the client's keyspace. The other
/// calls work even if that does not exist.
///
/// ```no_run
/// use raft_kv_client::{Change, RaftKVClient};
///
/// # async fn example() -> Result<(), raft_kv_client::Error> {
/// let client = RaftKVClient::new("http://127.0.0.1:5001").await?;
/// let (shard, from, to) = ("shard_0".into(), "node1".into(), "node4".into());
/// client.admin().change(Change::MigrateShard { shard, from, to }).await?;
/// for shard in client.admin().cluster().await?.shards {
///     println!("{} is on {:?}", shard.shard_id, shard.replicas);
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// [`Error::NotFound`] if a named resource does not exist, and [`Error::Conflict`] if a
/// precondition fails, for example because another operation is running on the same shard.
#[derive(Clone)]
#[must_use = "it does nothing until it is asked to"]
pub struct Admin {
    cluster: Arc<Cluster>,
    handles: Arc<Handles>,
    timeout: Duration,
    observer: Option<Observer>,
}

impl fmt::Debug for Admin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Admin");
        shown.field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Admin {
    /// Sets how long operations are waited for; 10 minutes unless set. [`Duration::MAX`] means no
    /// timeout.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(LONGEST_TIMEOUT);
        self
    }

    /// Sets a callback that gets the state of an awaited operation after each poll.
    pub fn on_progress(
        mut self,
        observer: impl Fn(&ClusterOperation) + Send + Sync + 'static,
    ) -> Self {
        self.observer = Some(Arc::new(observer));
        self
    }

    /// The cluster now: nodes, shards, and operations.
    pub async fn cluster(&self) -> Result<ClusterState> {
        self.cluster_state(v1::ClusterRequest::default()).await
    }

    /// [`Admin::cluster`] with the shards of only one keyspace, which is cheaper among many. The nodes' counts of
    /// replicas and leaders are for that keyspace too. A node of 0.3.0 answers for all keyspaces.
    pub async fn cluster_for(&self, keyspace: &str) -> Result<ClusterState> {
        check_name(keyspace)?;
        self.cluster_state(message!(v1::ClusterRequest { keyspace: keyspace.to_owned() })).await
    }

    async fn cluster_state(&self, request: v1::ClusterRequest) -> Result<ClusterState> {
        let cluster = |channel, request| async move { admin(channel).cluster(request).await };
        let answer = self.cluster.call(request, cluster).await?.answer;
        self.cluster.learn(answer.nodes.iter().map(|node| node.address.as_str()));
        ClusterState::try_from(answer)
    }

    /// The faults of the cluster's links, disks and clocks. It needs the role `monitor`.
    pub async fn faults(&self) -> Result<Vec<v1::ClusterFault>> {
        let faults = |channel, request| async move { admin(channel).faults(request).await };
        Ok(self.cluster.call(v1::FaultsRequest::default(), faults).await?.answer.faults)
    }

    /// Changes the cluster: begins an operation and waits until it is done. Nodes may
    /// fail meanwhile.
    ///
    /// # Errors
    /// [`Error::RolledBack`] if it failed and was rolled back, and [`Error::StillRunning`] if it is
    /// still running at the timeout. After any other error with an unknown outcome, it may have
    /// begun.
    pub async fn change(&self, change: Change) -> Result<ClusterOperation> {
        let deadline = self.deadline();
        let operation = self.begin(change).await?;
        Self::success(self.until_ended(operation, deadline).await?)
    }

    /// Begins an operation, and does not wait for its end.
    pub async fn begin(&self, change: Change) -> Result<ClusterOperation> {
        let time = self.timeout.min(self.cluster.request_timeout).min(once::RETRIED_WITHIN);
        let time = match &change {
            Change::ActivatePlugin(_)
            | Change::CreateShard { .. }
            | Change::RollBackPlugin { .. }
            | Change::RollBack(_) => self.cluster.bind(time).await?,
            _ => time,
        };
        let request_id = crate::identity::unique();
        let begin = change::Begin { change, timeout_ms: poll_ms(time), request_id };
        operation_in(self.cluster.call_within(time, begin, change::send).await?.answer)
    }

    /// Waits until an operation is done.
    ///
    /// # Errors
    /// As [`Admin::change`].
    pub async fn wait(&self, id: u64) -> Result<ClusterOperation> {
        let deadline = self.deadline();
        let operation = self.operation(id).await?;
        Self::success(self.until_ended(operation, deadline).await?)
    }

    /// The current state of an operation.
    pub async fn operation(&self, id: u64) -> Result<ClusterOperation> {
        let request = message!(v1::OperationRequest { id, timeout_ms: 0 });
        self.ask(self.cluster.request_timeout, request, get).await
    }

    /// Rolls an operation back, where that is safe, and waits for its end. It may complete before
    /// the cancellation takes effect.
    ///
    /// # Errors
    /// [`Error::Conflict`] if it cannot be rolled back any more, and
    /// [`Error::StillRunning`] if it has not ended when the time is up.
    pub async fn cancel(&self, id: u64) -> Result<ClusterOperation> {
        let deadline = self.deadline();
        let time = self.timeout.min(self.cluster.request_timeout);
        let request = message!(v1::OperationRequest { id, timeout_ms: poll_ms(time) });
        let cancel =
            |channel, request| async move { admin(channel).cancel_operation(request).await };
        let operation = operation_in(self.once_within(time, request, cancel).await?.operation)?;
        self.until_ended(operation, deadline).await
    }

    /// Previews a shard's rebuild from a node's replica, including possible data loss. Nothing
    /// changes.
    ///
    /// # Errors
    /// [`Error::Conflict`] if it can not be rebuilt from there, or needs no rebuilding.
    pub async fn try_rebuild(
        &self,
        shard: &str,
        from: &str,
        force: bool,
    ) -> Result<RebuildPreview> {
        let request = message!(v1::RebuildShardRequest {
            dry_run: true,
            ..change::rebuild(shard, from, force)
        });
        let ask = |channel, request| async move { admin(channel).rebuild_shard(request).await };
        let answer = self.cluster.call(request, ask).await?.answer;
        let v1::RebuildShardResponse { replicas, may_be_lost, .. } = answer;
        Ok(RebuildPreview { replicas, may_be_lost })
    }

    /// Transfers a shard's leadership to a node's replica. Returns the replica's number.
    pub async fn transfer_leader(&self, shard: &str, node: &str) -> Result<u64> {
        let request = change::replica(shard, node);
        let transfer =
            |channel, request| async move { admin(channel).transfer_leader(request).await };
        // No request id, so that it needs no majority of meta. The call is idempotent.
        Ok(self.cluster.call(request, transfer).await?.answer.replica)
    }

    /// Sets a shard's time forward or back to `to`, or to the cluster's time if that is `None`.
    /// Keys with a TTL keep their absolute deadlines.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the shard is changing, or no time is named and the clocks of most
    /// nodes do not agree.
    pub async fn set_time(&self, shard: &str, to: Option<SystemTime>) -> Result<TimeChange> {
        self.ask_time(change::time(shard, to)).await
    }

    /// A dry run of [`Admin::set_time`].
    ///
    /// # Errors
    /// As [`Admin::set_time`].
    pub async fn try_set_time(&self, shard: &str, to: Option<SystemTime>) -> Result<TimeChange> {
        self.ask_time(message!(v1::SetShardTimeRequest {
            dry_run: true,
            ..change::time(shard, to)
        }))
        .await
    }

    async fn ask_time(&self, request: v1::SetShardTimeRequest) -> Result<TimeChange> {
        let ask = |channel, request| async move { admin(channel).set_shard_time(request).await };
        Ok(self.once(request, ask).await?.into())
    }

    /// Turns the automatic rebalancing of replicas and leaders on or off.
    pub async fn set_balancer(&self, on: bool) -> Result<()> {
        let set = |channel, request| async move { admin(channel).set_balancer(request).await };
        self.once(message!(v1::SetBalancerRequest { enabled: on }), set).await?;
        Ok(())
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.timeout
    }

    /// The operation, if it was not rolled back.
    fn success(operation: ClusterOperation) -> Result<ClusterOperation> {
        match operation.state {
            OperationState::RolledBack => Err(Error::RolledBack { operation: Box::new(operation) }),
            _ => Ok(operation),
        }
    }

    /// Polls an operation until it has ended.
    async fn until_ended(
        &self,
        mut operation: ClusterOperation,
        deadline: Instant,
    ) -> Result<ClusterOperation> {
        let known_to_all = Instant::now() + LATEST_NEWS;
        loop {
            if let Some(observer) = &self.observer {
                observer(&operation);
            }
            let now = Instant::now();
            if operation.state != OperationState::Running {
                return Ok(operation);
            }
            if now >= deadline {
                return Err(Error::StillRunning { operation: Box::new(operation) });
            }
            let time = self.cluster.request_timeout.min(deadline - now);
            let request =
                message!(v1::OperationRequest { id: operation.id, timeout_ms: poll_ms(time) });
            match self.ask(time, request, get).await {
                Ok(known) => {
                    // Only the answer to the first request has it.
                    operation =
                        ClusterOperation { marked_unix_ms: operation.marked_unix_ms, ..known };
                }
                // A transient error does not affect the operation: keep polling.
                Err(error) if error.is_passing() => {}
                // The operation exists, but this node has not learned of it yet.
                Err(Error::NotFound { .. }) if now < known_to_all => {}
                Err(error) => return Err(error),
            }
            if operation.state == OperationState::Running {
                sleep_until(deadline.min(now + PAUSE).into()).await;
            }
        }
    }

    async fn ask<S, F>(
        &self,
        time: Duration,
        request: v1::OperationRequest,
        send: S,
    ) -> Result<ClusterOperation>
    where
        S: Fn(Connection, v1::OperationRequest) -> F,
        F: Future<Output = Result<Response<v1::OperationResponse>, Status>>,
    {
        let answer = self.cluster.call_within(time, request, send).await?.answer;
        operation_in(answer.operation)
    }
}

impl RaftKVClient {
    /// The handle for cluster administration.
    pub fn admin(&self) -> Admin {
        let Self { cluster, handles } = self.clone();
        Admin { cluster, handles, timeout: DEFAULT_TIMEOUT, observer: None }
    }

    /// Adds a replica of a shard on a node, and waits until it is a voter.
    ///
    /// # Errors
    /// As [`Admin::change`].
    pub async fn add_replica(&self, shard: &str, node: &str) -> Result<()> {
        let (shard, node) = (shard.to_owned(), node.to_owned());
        self.admin().change(Change::AddReplica { shard, node }).await?;
        Ok(())
    }

    /// Removes a node's replica from a shard that keeps three others. [`Removal`] can accept fewer.
    ///
    /// # Errors
    /// As [`Admin::change`].
    pub async fn remove_replica(&self, shard: &str, node: &str) -> Result<()> {
        let (shard, node) = (shard.to_owned(), node.to_owned());
        self.admin().change(Change::RemoveReplica { shard, node }).await?;
        Ok(())
    }

    /// [`Admin::transfer_leader`].
    pub async fn transfer_leader(&self, shard: &str, node: &str) -> Result<u64> {
        self.admin().transfer_leader(shard, node).await
    }
}

async fn get(
    channel: Connection,
    request: v1::OperationRequest,
) -> Result<Response<v1::OperationResponse>, Status> {
    admin(channel).operation(request).await
}

/// The long-poll wait for a request whose timeout is `time`. It leaves time for a retry on another
/// node.
fn poll_ms(time: Duration) -> u64 {
    let poll = LONGEST_POLL.min(time / 4);
    // 0 would select the node's default.
    u64::try_from(poll.as_millis()).unwrap_or(u64::MAX).max(1)
}

fn operation_in(operation: Option<v1::ClusterOperation>) -> Result<ClusterOperation> {
    let missing = || Error::BadResponse { message: "without the operation".to_owned() };
    ClusterOperation::try_from(operation.ok_or_else(missing)?)
}
