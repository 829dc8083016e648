//! The stream of `Admin.ReadShard`, and the keyspace of the calls that backups are made of.

use std::time::Duration;

use futures::{
    FutureExt, StreamExt, TryStreamExt, future,
    stream::{self, BoxStream},
};
use raft_kv_proto::{keyspace::KEYSPACE_METADATA, v1};
use raft_kv_service::{BackupFront, BackupStream, ServiceError, current_keyspace};
use raft_kv_topology::KeyspaceId;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status};

use crate::{
    api::grpc::status::{node_unavailable, status_of},
    ingress::InProcess,
};

/// A snapshot keeps the database from dropping old data, so a client that stops reading loses it.
const LONGEST_SILENCE: Duration = Duration::from_secs(60);

pub(super) type Responses = BoxStream<'static, Result<v1::ReadShardResponse, Status>>;

/// The message of a call that names its keyspace, or is for `default`.
///
/// A client without keyspaces would take its user's home for the whole cluster: it would use the slot
/// count of `default`, and leave the configuration out.
pub(super) fn in_named_keyspace<T>(request: Request<T>) -> Result<T, Status> {
    if current_keyspace() == KeyspaceId::DEFAULT
        || request.metadata().contains_key(KEYSPACE_METADATA)
    {
        return Ok(request.into_inner());
    }
    let message = format!(
        "this user has a home keyspace, so a backup or restore has to name its keyspace in \
         {KEYSPACE_METADATA}: use a raft-kv-client that has --keyspace"
    );
    Err(status_of(ServiceError::Conflict { message }))
}

/// Reads a shard. A client in this process can ask no other node, so its reads are always forwarded.
pub(super) async fn read(
    front: &BackupFront,
    in_process: Option<InProcess>,
    cut: Option<u64>,
    request: v1::ReadShardRequest,
) -> Result<BackupStream, ServiceError> {
    match in_process {
        Some(InProcess) => front.read_for_self(cut, request).await,
        None => front.read(cut, request).await,
    }
}

pub(in crate::api::grpc) fn responses(shard: BackupStream) -> Responses {
    let blocks = stream::try_unfold(shard, |mut shard| async move {
        shard.next().await.map(|block| block.map(|block| (block, shard)))
    });
    read_ahead(blocks.boxed())
}

/// Reads one message ahead of the client. Only a complete stream ends with OK.
pub(super) fn read_ahead<T: Send + 'static>(
    messages: BoxStream<'static, Result<T, ServiceError>>,
) -> BoxStream<'static, Result<T, Status>> {
    let (sender, receiver) = mpsc::channel(1);
    let sending = tokio::spawn(send_all(messages, sender));
    let failure = sending.into_stream().filter_map(|ended| {
        let ended = ended.unwrap_or_else(|error| Err(Status::internal(error.to_string())));
        future::ready(ended.err().map(Err))
    });
    ReceiverStream::new(receiver).map(Ok).chain(failure).boxed()
}

async fn send_all<T>(
    mut messages: BoxStream<'static, Result<T, ServiceError>>,
    sender: mpsc::Sender<T>,
) -> Result<(), Status> {
    while let Some(response) = messages.try_next().await.map_err(status_of)? {
        if sender.send_timeout(response, LONGEST_SILENCE).await.is_err() {
            return Err(node_unavailable("the shard was not read in time: begin again".to_owned()));
        }
    }
    Ok(())
}
