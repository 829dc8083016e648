//! Passes on another node's stream of a shard if the replica here lags, or has missed a cut. The client may reach
//! no other node. A node without a replica only names one that has it, so that the rows cross the network once.
//! A node's own reads are always passed on.

use std::sync::Arc;

use prost::Message;
use raft_kv_proto::{rows::split_mail_mark, v1};
use raft_kv_storage::node_number;
use raft_lite::{NodeId, Permit, RequestError};
use tonic::Streaming;

use super::{BackupFront, ShardStream};
use crate::{Admission, KeyspaceId, ServiceError, current_keyspace, with_keyspace};

tokio::task_local! {
    static FOR_PEER: ();
}

/// Whether this task serves another node, which has checked the caller.
pub(super) fn is_for_peer() -> bool {
    FOR_PEER.try_with(|_| ()).is_ok()
}

/// The messages of a shard for a backup, from this node's replica or another's.
pub struct BackupStream(Source);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Client,
    Node,
}

enum Source {
    Here(Box<ShardStream>),
    Elsewhere(Box<Forwarded>),
}

struct Forwarded {
    shard: String,
    messages: Streaming<v1::BackupMessage>,
    admission: Arc<Admission>,
    _place: Permit,
}

impl BackupFront {
    /// Reads a shard at a cut, or as it is now.
    ///
    /// # Errors
    /// Those of [`Self::read_cut`] and [`Self::read_shard`].
    pub async fn read(
        &self,
        cut: Option<u64>,
        request: v1::ReadShardRequest,
    ) -> Result<BackupStream, ServiceError> {
        self.read_for(Reader::Client, cut, request).await
    }

    /// [`Self::read`] for this node itself, from whichever node has the shard.
    ///
    /// # Errors
    /// Likewise, but none names another node to ask.
    pub async fn read_for_self(
        &self,
        cut: Option<u64>,
        request: v1::ReadShardRequest,
    ) -> Result<BackupStream, ServiceError> {
        match self.read_for(Reader::Node, cut, request).await {
            Err(refusal @ ServiceError::NotLeader { .. }) => {
                let reason = format!("this node cannot read from another one ({refusal})");
                Err(ServiceError::ShardUnavailable { shard: String::new(), reason })
            }
            read => read,
        }
    }

    async fn read_for(
        &self,
        reader: Reader,
        cut: Option<u64>,
        request: v1::ReadShardRequest,
    ) -> Result<BackupStream, ServiceError> {
        let refusal = match self.read_here(cut, request.clone()).await {
            Ok(stream) => return Ok(stream),
            Err(refusal) => refusal,
        };
        let ServiceError::NotLeader { leader: Some((node, _)), .. } = &refusal else {
            return Err(refusal);
        };
        self.forward(reader, node_number(node), cut, request).await?.ok_or(refusal)
    }

    /// Reads a shard of a deleted keyspace at a moment of history. No node has a replica, so none forwards.
    ///
    /// # Errors
    /// Those of [`Self::read_cut`].
    pub async fn read_deleted(
        &self,
        cut: u64,
        keyspace: KeyspaceId,
        request: v1::ReadShardRequest,
    ) -> Result<BackupStream, ServiceError> {
        let stream = self.read_cut(cut, keyspace, request).await?;
        Ok(BackupStream(Source::Here(Box::new(stream))))
    }

    /// Serves another node's [`Self::read`].
    ///
    /// # Errors
    /// Likewise, and if the request is malformed.
    pub async fn read_for_peer(
        &self,
        asked: v1::ReadBackupRequest,
    ) -> Result<BackupStream, ServiceError> {
        let request = v1::ReadShardRequest::decode(asked.request).map_err(|error| {
            ServiceError::invalid("request", "a ReadShardRequest", &error.to_string())
        })?;
        let read = FOR_PEER.scope((), self.read_here(asked.cut, request));
        with_keyspace(KeyspaceId(asked.keyspace), read).await
    }

    async fn read_here(
        &self,
        cut: Option<u64>,
        request: v1::ReadShardRequest,
    ) -> Result<BackupStream, ServiceError> {
        let stream = match cut {
            Some(cut) => self.read_cut(cut, current_keyspace(), request).await?,
            None => self.read_shard(request).await?,
        };
        Ok(BackupStream(Source::Here(Box::new(stream))))
    }

    /// None if the client has to ask that node itself.
    async fn forward(
        &self,
        reader: Reader,
        node: NodeId,
        cut: Option<u64>,
        request: v1::ReadShardRequest,
    ) -> Result<Option<BackupStream>, ServiceError> {
        // A moment of history may have a slot that no shard owns any more.
        let Ok((keyspace, _, route)) = self.locate(split_mail_mark(request.slot).0) else {
            return Ok(None);
        };
        if reader == Reader::Client && !self.routing.has_working_replica(route.group) {
            return Ok(None);
        }
        if request.content() == v1::ShardContent::Rows {
            self.check_stranger(keyspace).await?;
        }
        let (shard, place) = (route.name.to_string(), self.long_read()?);
        let (keyspace, request) = (current_keyspace().0, request.encode_to_vec().into());
        let asked = v1::ReadBackupRequest { hello: None, keyspace, cut, request };
        match self.network.read_backup(node, asked).await {
            Ok(messages) => {
                let admission = Arc::clone(&self.admission);
                let forwarded = Forwarded { shard, messages, admission, _place: place };
                Ok(Some(BackupStream(Source::Elsewhere(Box::new(forwarded)))))
            }
            Err(error) => {
                tracing::debug!("cannot forward a backup of shard {shard}: {error}");
                Ok(None)
            }
        }
    }
}

impl BackupStream {
    /// The next message; none after the last.
    ///
    /// # Errors
    /// Those of [`ShardStream::next`] on either node, and if the link between them breaks.
    pub async fn next(&mut self) -> Result<Option<v1::ReadShardResponse>, ServiceError> {
        match &mut self.0 {
            Source::Here(stream) => stream.next().await,
            Source::Elsewhere(forwarded) => forwarded.next().await.map_err(|reason| {
                ServiceError::ShardUnavailable { shard: forwarded.shard.clone(), reason }
            }),
        }
    }
}

impl Forwarded {
    async fn next(&mut self) -> Result<Option<v1::ReadShardResponse>, String> {
        if self.admission.is_stopping() {
            return Err(RequestError::Stopping.to_string());
        }
        let message = self.messages.message().await.map_err(|status| {
            format!("the stream from another node's replica has ended: {}", status.message())
        })?;
        let response = message.map(|message| v1::ReadShardResponse::decode(message.response));
        response.transpose().map_err(|error| format!("another node's answer is malformed: {error}"))
    }
}
