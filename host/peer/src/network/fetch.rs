//! Snapshot transfer between nodes: on a dedicated connection, in checksummed chunks, and
//! rate-limited. An interrupted transfer resumes at its offset.

use std::{
    io::{self, SeekFrom},
    path::Path,
    pin::Pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, stream};
use prost::Message;
use raft_kv_common::{
    failpoint,
    folders::{SnapshotFolders, fetched},
    refusals::Refusal,
};
use raft_kv_formats::stored::{SnapshotData, SnapshotFile};
use raft_kv_pacing::Backoff;
use raft_kv_proto::v1::{
    FetchPluginRequest, FetchSnapshotRequest, Hello, SnapshotChunk, raft_client::RaftClient,
};
use raft_kv_topology::ShardDescriptor;
use raft_lite::{GroupId, NodeId, ReplicaId};
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncSeekExt, AsyncWriteExt},
    time::{Instant, error::Elapsed, sleep_until, timeout},
};
use tonic::{Status, Streaming, transport::Channel};
use xxhash_rust::xxh3::xxh3_64;

use super::{Network, PeerConfig, dial};

/// Bytes in a chunk.
const CHUNK_BYTES: usize = 256 << 10;
/// A transfer counts as interrupted after this long without a chunk.
const CHUNK_WITHIN: Duration = Duration::from_secs(10);
/// Consecutive attempts without progress before a transfer fails.
const ATTEMPTS: usize = 5;
const PAUSE: Duration = Duration::from_millis(300);
/// An upper bound on the size of a plugin module.
const MAX_MODULE_BYTES: usize = 64 << 20;

/// Chunks of a file.
pub type Chunks = Pin<Box<dyn Stream<Item = Result<SnapshotChunk, Status>> + Send>>;

impl Network {
    /// Waits until the snapshot rate allows `bytes` to be sent.
    async fn pace(&self, bytes: usize) {
        let start = self.snapshot_rate.lock().reserve(bytes, Instant::now().into_std());
        sleep_until(start.into()).await;
    }

    /// Sends a file of a snapshot to another node.
    pub async fn send_snapshot(
        self: Arc<Self>,
        request: FetchSnapshotRequest,
    ) -> Result<Chunks, Status> {
        let hello = request.hello.unwrap_or_default();
        let refused = |error: super::hello::Refused| Status::failed_precondition(error.to_string());
        self.check_hello(&hello).map_err(refused)?;
        failpoint::hit("snapshot-send").await;
        let path = self.snapshots.file(request.snapshot, &request.file);
        let gone = || Status::not_found("the snapshot is gone");
        let mut file = File::open(path.ok_or_else(gone)?).await.map_err(|_| gone())?;
        file.seek(SeekFrom::Start(request.offset)).await?;
        let chunks = stream::unfold((self, file), |(network, mut file)| async move {
            let mut data = vec![0; CHUNK_BYTES];
            let mut filled = 0;
            while filled < data.len() {
                match file.read(&mut data[filled..]).await {
                    Ok(0) => break,
                    Ok(read) => filled += read,
                    Err(error) => return Some((Err(error.into()), (network, file))),
                }
            }
            data.truncate(filled);
            if data.is_empty() {
                return None;
            }
            network.pace(filled).await;
            let checksum = xxh3_64(&data);
            Some((Ok(SnapshotChunk { data: data.into(), checksum }), (network, file)))
        });
        Ok(Box::pin(chunks))
    }
}

impl Network {
    /// Sends a plugin's module to another node.
    pub fn send_module(self: Arc<Self>, module: Bytes) -> Chunks {
        let chunks = stream::unfold((self, module), |(network, mut module)| async move {
            if module.is_empty() {
                return None;
            }
            let data = module.split_to(module.len().min(CHUNK_BYTES));
            network.pace(data.len()).await;
            let checksum = xxh3_64(&data);
            Some((Ok(SnapshotChunk { data, checksum }), (network, module)))
        });
        Box::pin(chunks)
    }

    /// Fetches a plugin's module from another node.
    ///
    /// # Errors
    /// A human-readable reason for the failure.
    pub async fn fetch_plugin(&self, from: NodeId, plugin: &[u8]) -> Result<Vec<u8>, String> {
        let peer = self.peer(from).ok_or("it is not a node of the cluster")?;
        let hello = Some(self.hello(&peer.node_id));
        let request = FetchPluginRequest { hello, plugin: Bytes::copy_from_slice(plugin) };
        let fetched = receive_module(&peer, request).await;
        fetched.map_err(|status| format!("node {}: {}", peer.node_id, dial::describe(&status)))
    }
}

async fn receive_module(peer: &PeerConfig, request: FetchPluginRequest) -> Result<Vec<u8>, Status> {
    let mut client = connect(peer).await?;
    let answer = timeout(CHUNK_WITHIN, client.fetch_plugin(request)).await.map_err(late)??;
    let mut chunks = answer.into_inner();
    let mut module = Vec::new();
    while let Some(data) = next_chunk(&mut chunks, MAX_MODULE_BYTES - module.len()).await? {
        module.extend_from_slice(&data);
    }
    Ok(module)
}

/// Why a snapshot did not arrive.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The sender or the network failed; another attempt may succeed.
    #[error("{}", dial::describe(.0))]
    Transfer(#[from] Status),
    /// This node's disk has no room, or failed.
    #[error("cannot store the shard's snapshot: {0}")]
    Disk(#[from] io::Error),
}

/// Fetches all files of a snapshot for the replica on node `own`. Returns the handle by which the
/// state machine finds them.
pub(super) async fn fetch(
    peer: &PeerConfig,
    (own, hello): (NodeId, Hello),
    folders: &SnapshotFolders,
    group: GroupId,
    description: Bytes,
) -> Result<Bytes, String> {
    failpoint::hit("snapshot-fetch").await;
    let data = SnapshotData::decode(description).map_err(|error| error.to_string())?;
    let bytes = data.files.iter().fold(0, |sum: u64, file| sum.saturating_add(file.bytes));
    let failed = |failure: Failure| {
        let shard = ShardDescriptor::decode(&data.record).ok();
        let replica = shard.and_then(|shard| shard.membership.replica_on(own));
        if let (Failure::Disk(error), Some(ReplicaId(replica))) = (&failure, replica) {
            let bytes = if error.kind() == io::ErrorKind::StorageFull { bytes } else { 0 };
            let reason = failure.to_string();
            folders.refusals().note(Refusal { group: group.0, replica, bytes, reason });
        }
        format!("from node {}: {failure}", peer.node_id)
    };
    let (id, _) = folders.create_for_fetched(bytes).map_err(|error| failed(error.into()))?;
    let started = Instant::now();
    for file in &data.files {
        let fetched = match folders.file(id, &file.name) {
            Some(target) => {
                let source = Source { peer, hello: &hello, snapshot: data.id, file };
                fetch_file(&source, folders, &target).await
            }
            None => {
                Err(Status::data_loss(format!("a file of it is called {:?}", file.name)).into())
            }
        };
        if let Err(failure) = fetched {
            folders.remove(id);
            return Err(failed(failure));
        }
        folders.note_arrived(id, file.bytes);
    }
    folders.refusals().forget(group.0);
    let seconds = started.elapsed().as_secs_f64();
    tracing::info!(
        group = group.0,
        "fetched a snapshot of {bytes} bytes from node {} in {seconds:.2} s",
        peer.node_id
    );
    Ok(fetched(id))
}

/// Where a file of a snapshot is.
struct Source<'a> {
    peer: &'a PeerConfig,
    hello: &'a Hello,
    snapshot: u64,
    file: &'a SnapshotFile,
}

async fn fetch_file(
    source: &Source<'_>,
    folders: &SnapshotFolders,
    target: &Path,
) -> Result<(), Failure> {
    let Source { peer, hello, snapshot, file } = *source;
    let target = File::create(target).await?;
    let mut incoming = Incoming { target, offset: 0, bytes: file.bytes, folders };
    let mut attempts = 0;
    let mut backoff = Backoff::constant(PAUSE);
    loop {
        let before = incoming.offset;
        let request = FetchSnapshotRequest {
            hello: Some(hello.clone()),
            snapshot,
            file: file.name.clone(),
            offset: before,
        };
        let failure = match receive(peer, request, &mut incoming).await {
            Ok(()) => break,
            Err(Failure::Transfer(status)) => status,
            Err(disk) => return Err(disk),
        };
        attempts = if incoming.offset > before { 0 } else { attempts + 1 };
        if attempts >= ATTEMPTS || failure.code() == tonic::Code::NotFound {
            return Err(failure.into());
        }
        backoff.wait().await;
    }
    Ok(incoming.target.sync_all().await?)
}

/// A file being received, and its progress.
struct Incoming<'a> {
    target: File,
    offset: u64,
    bytes: u64,
    folders: &'a SnapshotFolders,
}

/// Receives chunks until the file is complete or the transfer is interrupted.
async fn receive(
    peer: &PeerConfig,
    request: FetchSnapshotRequest,
    file: &mut Incoming<'_>,
) -> Result<(), Failure> {
    let mut client = connect(peer).await?;
    let answer = timeout(CHUNK_WITHIN, client.fetch_snapshot(request)).await.map_err(late)??;
    let mut chunks = answer.into_inner();
    while file.offset < file.bytes {
        let room = usize::try_from(file.bytes - file.offset).unwrap_or(usize::MAX);
        let data = next_chunk(&mut chunks, room).await?;
        let data = data.ok_or_else(|| Status::data_loss("the file is shorter than was said"))?;
        file.target.write_all(&data).await?;
        // Tokio writes in the background, and only the next write or flush reports an error.
        file.target.flush().await?;
        file.offset += data.len() as u64;
        file.folders.count_received(data.len() as u64);
    }
    Ok(())
}

/// A dedicated connection to another node.
async fn connect(peer: &PeerConfig) -> Result<RaftClient<Channel>, Status> {
    let unreachable = |error: tonic::transport::Error| Status::from_error(error.into());
    Ok(dial::client(dial::channel(&peer.dial).await.map_err(unreachable)?))
}

/// The next chunk, if any. It must not exceed `room` bytes.
async fn next_chunk(
    chunks: &mut Streaming<SnapshotChunk>,
    room: usize,
) -> Result<Option<Bytes>, Status> {
    let chunk = timeout(CHUNK_WITHIN, chunks.message()).await.map_err(late)??;
    let Some(SnapshotChunk { data, checksum }) = chunk else { return Ok(None) };
    match xxh3_64(&data) == checksum && data.len() <= room {
        true => Ok(Some(data)),
        false => Err(Status::data_loss("a chunk was damaged on its way")),
    }
}

/// The error for a silent sender. Keep-alives do not detect it: a node whose disk hangs still answers them.
fn late(_: Elapsed) -> Status {
    Status::deadline_exceeded("no data came for a while")
}

#[cfg(test)]
mod tests {
    use super::{super::Dialer, *};

    fn absent_peer() -> PeerConfig {
        PeerConfig {
            node_id: "node2".to_owned(),
            number: NodeId(2),
            address: "127.0.0.1:1".to_owned(),
            dial: Dialer::default().route(None, "127.0.0.1:1"),
        }
    }

    #[tokio::test]
    async fn a_snapshot_that_does_not_fit_on_the_disk_is_not_fetched() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("snapshots");
        let folders = SnapshotFolders::open(path.clone()).unwrap();
        let peer = absent_peer();
        // A sum that wraps around would be 0.
        let file = |name: &str| SnapshotFile { name: name.to_owned(), bytes: 1 << 63 };
        let data = SnapshotData { files: vec![file("0.sst"), file("1.sst")], ..Default::default() };
        let description = Bytes::from(data.encode_to_vec());
        let fetching =
            fetch(&peer, (NodeId(1), Hello::default()), &folders, GroupId(1), description);
        let refused = fetching.await.unwrap_err();
        assert!(refused.contains("make room"), "{refused}");
        assert_eq!(std::fs::read_dir(path).unwrap().count(), 0);
    }

    #[tokio::test]
    async fn a_snapshot_with_a_hostile_file_name_is_refused_and_leaves_no_file() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("snapshots");
        let folders = SnapshotFolders::open(path.clone()).unwrap();
        let outside = parent.path().join("x");
        for name in ["../x", outside.to_str().unwrap(), ""] {
            let files = vec![SnapshotFile { name: name.to_owned(), bytes: 1 }];
            let data = SnapshotData { files, ..Default::default() };
            let (peer, description) = (absent_peer(), Bytes::from(data.encode_to_vec()));
            let fetching =
                fetch(&peer, (NodeId(1), Hello::default()), &folders, GroupId(1), description);
            let refused = fetching.await.unwrap_err();
            assert!(refused.contains(&format!("is called {name:?}")), "{refused}");
            assert_eq!(std::fs::read_dir(&path).unwrap().count(), 0);
        }
        assert!(!outside.exists());
    }
}
