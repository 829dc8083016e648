//! How a handle learns its keyspace's id and the cluster's feature level, before a request that needs them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::FutureExt;
use raft_kv_proto::{FeatureLevel, v1::RoutingRequest};
use tokio::time::timeout;
use tonic::Status;

use super::Cluster;
use crate::{
    error::{Error, Result},
    keyspace::{KeyspaceInfo, check_name},
    rpc::machine,
};

impl Cluster {
    /// Precedes each call that acts on the keyspace. Gives what is left of `time`.
    pub async fn bind(self: &Arc<Self>, time: Duration) -> Result<Duration> {
        if self.keyspace.is_ready() {
            return Ok(time);
        }
        let start = Instant::now();
        self.find_keyspace(time).await?;
        Ok(time.saturating_sub(start.elapsed()))
    }

    /// The handle's keyspace. Asks the cluster unless it is known.
    pub async fn find_keyspace(self: &Arc<Self>, time: Duration) -> Result<&KeyspaceInfo> {
        self.keyspace.name().map(check_name).transpose()?;
        self.ask_unless(|cluster| cluster.keyspace.bound().is_some(), time).await?;
        self.keyspace.bound().ok_or_else(|| Error::unsupported("it has no keyspaces"))
    }

    /// Precedes a request with a field that a node of 0.3.0 would ignore. From level 6 on there is no such node.
    pub async fn check_level(self: &Arc<Self>, deadline: Instant) -> Result<()> {
        let time = deadline.saturating_duration_since(Instant::now());
        self.ask_unless(Self::has_level, time).await?;
        if self.has_level() {
            return Ok(());
        }
        let needed = FeatureLevel::DEFAULTS.number();
        let message = format!(
            "a put that keeps the TTL, or an increment with a TTL, requires feature level {needed}: \
             upgrade all nodes, and run `raft-kv-client cluster raise-level`"
        );
        Err(Error::Conflict { message })
    }

    fn has_level(&self) -> bool {
        self.routing.level() >= FeatureLevel::DEFAULTS.number()
    }

    /// Asks for the routing table, unless the answer is known.
    async fn ask_unless(
        self: &Arc<Self>,
        is_known: fn(&Self) -> bool,
        time: Duration,
    ) -> Result<()> {
        let start = Instant::now();
        if !is_known(self) {
            // Concurrent callers share this one call.
            let _ = timeout(time / 2, self.routing.refresh(&self.pool)).await;
        }
        if !is_known(self) {
            // As a trait object, so that the futures of requests stay small.
            self.fetch_table(time.saturating_sub(start.elapsed())).boxed().await?;
        }
        Ok(())
    }

    /// Unlike a refresh, this retries, and reports why there is no table.
    async fn fetch_table(self: &Arc<Self>, time: Duration) -> Result<()> {
        let ask = |channel, request: RoutingRequest| async move {
            let table = machine(channel).routing(request).await?;
            match self.pool.cluster.meet(&table.get_ref().cluster_id) {
                true => Ok(table),
                false => Err(Status::unavailable("the node is no member of the client's cluster")),
            }
        };
        let table = self.call_within(time, RoutingRequest::default(), ask).await?.answer;
        self.routing.adopt(&self.pool, table);
        Ok(())
    }
}
