//! The calls that a backup and a restore are made of. The crate `raft-kv-backup` drives them.
//! They act on the client's keyspace, and count slots from its first.

use std::time::Duration;

use bytes::Bytes;
use raft_kv_proto::{message, v1};
use tokio::time::timeout;
use tonic::{Request, Streaming};

use super::Admin;
use crate::{
    call::{Called, Probe},
    endpoint::Endpoint,
    error::{Error, Result},
    rpc::{OpenEnded, admin, cuts},
    views::ClusterKeyspace,
};

/// These calls wait this much longer than other requests. A node that is cut off from its shard gives
/// up first, and another one is asked.
const EXTRA_TIME: Duration = Duration::from_secs(5);
/// A node may be slow to send the next message if it has to skip many tombstones.
const LEAST_SILENCE: Duration = Duration::from_secs(60);

/// A snapshot of a shard as it arrives; see [`Admin::read_shard`].
#[derive(Debug)]
pub struct ShardStream {
    endpoint: Endpoint,
    messages: Streaming<v1::ReadShardResponse>,
    silence: Duration,
    is_continued: bool,
}

impl ShardStream {
    /// Whether it begins at the request's `bookmark`. A node of 0.3.0 ignores that field.
    pub fn is_continued(&self) -> bool {
        self.is_continued
    }

    /// The next message; `None` after the last.
    ///
    /// # Errors
    /// If the node or the connection fails, or the shard changes. A request with the last message's `bookmark`
    /// continues the stream.
    pub async fn next(&mut self) -> Result<Option<v1::ReadShardResponse>> {
        match timeout(self.silence, self.messages.message()).await {
            Ok(message) => message.map_err(|status| Error::from_call(status, &self.endpoint)),
            Err(_) => {
                Err(Error::Timeout { endpoint: self.endpoint.to_string(), after: self.silence })
            }
        }
    }
}

fn lease_of(cut: u64) -> v1::CutLeaseRequest {
    let mut request = v1::CutLeaseRequest::default();
    request.cut = cut;
    request
}

impl Admin {
    /// [`Admin::keyspaces`], but never from a node that is cut off from the meta group and may miss some.
    pub async fn keyspaces_linearizable(&self) -> Result<Vec<ClusterKeyspace>> {
        let request = message!(v1::ListKeyspacesRequest { linearizable: true });
        let list = |channel, request| async move { admin(channel).list_keyspaces(request).await };
        let time = self.cluster.request_timeout + EXTRA_TIME;
        let answer = self.cluster.call_within(time, request, list).await?.answer;
        Ok(answer.keyspaces.into_iter().map(ClusterKeyspace::from).collect())
    }

    /// Opens a linearizable snapshot of the shard that owns a slot, at a node with a replica of it.
    pub async fn read_shard(
        &self,
        request: v1::ReadShardRequest,
    ) -> Result<(v1::ShardPosition, ShardStream)> {
        let read = |channel, request: v1::ReadShardRequest| async move {
            let mut request = Request::new(request);
            request.extensions_mut().insert(OpenEnded);
            admin(channel).read_shard(request).await
        };
        let called = self.cluster.call_within(self.bind_bulk().await?, request, read).await?;
        self.open(called).await
    }

    /// Makes one attempt at a consistent cut of some keyspaces, whose writes wait meanwhile.
    pub async fn take_cut(
        &self,
        keyspaces: &[String],
        max_pause: Duration,
    ) -> Result<v1::TakeCutResponse> {
        let mut request = v1::TakeCutRequest::default();
        request.keyspaces = keyspaces.to_vec();
        request.max_pause_ms = u32::try_from(max_pause.as_millis()).unwrap_or(u32::MAX);
        let ask = |channel, request| async move { cuts(channel).take_cut(request).await };
        Ok(self.cluster.call_within(self.bind_bulk().await?, request, ask).await?.answer)
    }

    /// [`Admin::read_shard`] at a cut.
    ///
    /// # Errors
    /// [`Error::Conflict`] if no node has the shard's snapshot any more.
    pub async fn read_cut(
        &self,
        cut: u64,
        shard: v1::ReadShardRequest,
    ) -> Result<(v1::ShardPosition, ShardStream)> {
        self.read_cut_with(message!(v1::ReadCutRequest { cut, shard: Some(shard) })).await
    }

    /// [`Admin::read_cut`] at an [open moment](Admin::open_moment). The client's keyspace has to be the moment's, or
    /// `default` if that is deleted.
    pub async fn read_moment(
        &self,
        moment: &v1::OpenMomentResponse,
        shard: v1::ReadShardRequest,
    ) -> Result<(v1::ShardPosition, ShardStream)> {
        let (cut, keyspace_id) = (moment.cut, Some(moment.keyspace_id));
        self.read_cut_with(message!(v1::ReadCutRequest { cut, shard: Some(shard), keyspace_id }))
            .await
    }

    async fn read_cut_with(
        &self,
        request: v1::ReadCutRequest,
    ) -> Result<(v1::ShardPosition, ShardStream)> {
        let read = |channel, request: v1::ReadCutRequest| async move {
            let mut request = Request::new(request);
            request.extensions_mut().insert(OpenEnded);
            cuts(channel).read_shard(request).await
        };
        let called = self.cluster.call_within(self.bind_bulk().await?, request, read).await?;
        self.open(called).await
    }

    /// Keeps a cut for 30 more seconds.
    pub async fn renew_cut(&self, cut: u64) -> Result<()> {
        let ask = |channel, request| async move { cuts(channel).renew(request).await };
        self.cluster.call_within(self.bind_bulk().await?, lease_of(cut), ask).await.map(drop)
    }

    /// Drops a cut before its lease ends.
    pub async fn release_cut(&self, cut: u64) -> Result<()> {
        let ask = |channel, request| async move { cuts(channel).release(request).await };
        self.cluster.call_within(self.bind_bulk().await?, lease_of(cut), ask).await.map(drop)
    }

    async fn open(
        &self,
        called: Called<Streaming<v1::ReadShardResponse>>,
    ) -> Result<(v1::ShardPosition, ShardStream)> {
        let mut stream = ShardStream {
            endpoint: called.node.endpoint.clone(),
            messages: called.answer,
            silence: self.cluster.request_timeout.max(LEAST_SILENCE),
            is_continued: false,
        };
        let missing = || Error::BadResponse { message: "without the shard's position".to_owned() };
        let ended = || Error::Unavailable {
            message: "the stream of a shard ended at its start".to_owned(),
        };
        let first = stream.next().await?.ok_or_else(ended)?;
        stream.is_continued = !first.bookmark.is_empty();
        Ok((first.position.ok_or_else(missing)?, stream))
    }

    /// A plugin's module as it was uploaded, by its SHA-256 in hex.
    pub async fn download_plugin(&self, sha256: &str) -> Result<Bytes> {
        let request = message!(v1::DownloadPluginRequest { sha256: sha256.to_owned() });
        let ask = |channel, request| async move { admin(channel).download_plugin(request).await };
        let call = self.cluster.call_probing(Probe::Patient, self.bind_bulk().await?, request, ask);
        Ok(call.await?.answer.module)
    }

    /// Takes a step of a shard's restore.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the shard refuses it.
    pub async fn restore_shard(&self, request: v1::RestoreShardRequest) -> Result<()> {
        let ask = |channel, request| async move { admin(channel).restore_shard(request).await };
        self.cluster.call_within(self.bind_bulk().await?, request, ask).await?;
        Ok(())
    }

    /// Writes rows into a shard that is being restored.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the shard takes no rows of this backup.
    pub async fn restore_rows(&self, request: v1::RestoreRowsRequest) -> Result<()> {
        let ask = |channel, request| async move { admin(channel).restore_rows(request).await };
        self.cluster.call_probing(Probe::Patient, self.bind_bulk().await?, request, ask).await?;
        Ok(())
    }

    /// Takes a step of a restore in place, on all shards.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the step is out of order, or another run has taken the restore over.
    pub async fn replace_keyspace(
        &self,
        request: v1::ReplaceKeyspaceRequest,
    ) -> Result<v1::ReplaceKeyspaceResponse> {
        let ask = |channel, request| async move { admin(channel).replace_keyspace(request).await };
        Ok(self.cluster.call_within(self.bind_bulk().await?, request, ask).await?.answer)
    }

    /// Binds the client to its keyspace, and gives the time that is left for a call.
    async fn bind_bulk(&self) -> Result<Duration> {
        self.cluster.bind(self.cluster.request_timeout + EXTRA_TIME).await
    }
}
