//! `Snapshot`: a keyspace at one revision, as a file that etcd restores.
//!
//! The file's first pages depend on its last. So it is made twice, and sent the second time: that takes neither
//! disk space nor memory for the keys.

use bytes::Bytes;
use prost::Message;
use raft_kv_etcd_file::{Contents, Writer};
use raft_kv_plugin_etcd::protocol::export::{Grants, History, HistoryPage};
use raft_kv_service::Consistency;
use ring::digest::{Context, SHA256};
use tokio::sync::Semaphore;
use tonic::{Code, Status};

use crate::{Sink, api, kv::Pages, store::Store};

/// A response this short takes nothing of the node's `watch-bytes`.
const BLOB_BYTES: usize = 15 << 10;
const AT_ONCE: usize = 4;
/// For a lease that ended before it was listed. Without it, its keys would be permanent after a restore.
const ENDED_TTL: i64 = 1;

/// Bounds a keyspace's snapshots on one node, since each holds all leases and users.
pub(crate) struct Turns(Semaphore);

impl Default for Turns {
    fn default() -> Self {
        Turns(Semaphore::new(AT_ONCE))
    }
}

/// Reads the next page of a history, and leaves what remains of it.
pub(crate) async fn next_page(
    pages: &Pages,
    rest: &mut Option<History>,
) -> Result<Option<HistoryPage>, Status> {
    let Some(history) = rest else { return Ok(None) };
    let page = pages.ask(history).await?;
    match page.next {
        Some(next) => history.from = next,
        None => *rest = None,
    }
    Ok(Some(page))
}

pub(crate) async fn snapshot(store: &Store, sink: &mut impl Sink) -> Result<(), Status> {
    let _turn = store.tenant.exports.0.acquire().await;
    let start = Grants::default();
    let (first, consistency) = newest(store, |how| store.query_call(&start, how)).await?;
    let _hold = store.hold(first.compacted.max(1));
    let (mut contents, mut grants) = (Contents::default(), first.answer);
    let accounts = grants.accounts.take().unwrap_or_default();
    contents.compacted = first.compacted;
    contents.users = accounts.users.iter().map(|user| user.encode_to_vec().into()).collect();
    contents.roles = accounts.roles.iter().map(|role| role.encode_to_vec().into()).collect();
    (contents.is_auth_enabled, contents.auth_revision) = (accounts.is_enabled, accounts.revision);
    loop {
        contents.leases.extend(grants.leases.iter().map(|lease| (lease.id, lease.ttl)));
        let Some(next) = grants.next else { break };
        grants = store.unchecked().query_call(&next, consistency).await?.answer;
    }
    let mut history = History::default();
    history.until = first.revision;
    (history.whole_from, history.live_at) = (first.compacted, first.compacted);
    send_file(store, history, contents, sink).await
}

/// Reads the newest state, or without a quorum that of one replica: a snapshot matters most then.
pub(crate) async fn newest<T, F: Future<Output = Result<T, Status>>>(
    store: &Store,
    read: impl Fn(Consistency) -> F,
) -> Result<(T, Consistency), Status> {
    let has_leader = || store.front.routing.has_leader(&store.route);
    if has_leader() {
        match read(Consistency::Linearizable).await {
            Err(status) if status.code() == Code::Unavailable && !has_leader() => {}
            answered => return Ok((answered?, Consistency::Linearizable)),
        }
    }
    Ok((read(Consistency::Stale).await?, Consistency::Stale))
}

async fn send_file(
    store: &Store,
    history: History,
    mut contents: Contents,
    sink: &mut impl Sink,
) -> Result<(), Status> {
    let pages = Pages::in_turn(store).await;
    let (mut writer, mut rest, mut length) = (Writer::default(), Some(history), 0);
    while let Some(page) = next_page(&pages, &mut rest).await? {
        length += write(&mut writer, &page).len();
        for id in page.leases {
            contents.leases.entry(id).or_insert(ENDED_TTL);
        }
    }
    let ends = writer.finish(&contents);
    let remaining = ends.head.len() + length + ends.tail.len();
    let mut blobs = Blobs { sink, remaining, sum: Context::new(&SHA256) };
    blobs.send(&ends.head).await?;
    let (mut writer, mut rest) = (Writer::default(), Some(history));
    while let Some(bytes) =
        next_page(&pages, &mut rest).await?.map(|page| write(&mut writer, &page))
    {
        blobs.send(&bytes).await?;
    }
    if writer.finish(&contents) != ends {
        return Err(Status::aborted("the keyspace's history has changed: save the snapshot again"));
    }
    blobs.send(&ends.tail).await?;
    let sum = blobs.sum.clone().finish();
    blobs.send(sum.as_ref()).await
}

fn write(writer: &mut Writer, page: &HistoryPage) -> Vec<u8> {
    page.changes.iter().for_each(|change| writer.push(change.position, &change.pair));
    writer.take()
}

/// Sends a file in pieces.
struct Blobs<'a, S> {
    sink: &'a mut S,
    /// As in etcd, the checksum does not count.
    remaining: usize,
    sum: Context,
}

impl<S: Sink> Blobs<'_, S> {
    async fn send(&mut self, bytes: &[u8]) -> Result<(), Status> {
        for blob in bytes.chunks(BLOB_BYTES) {
            self.sum.update(blob);
            self.remaining = self.remaining.saturating_sub(blob.len());
            let (remaining_bytes, blob) = (self.remaining as u64, Bytes::copy_from_slice(blob));
            self.sink
                .send(api::SnapshotResponse { remaining_bytes, blob, ..Default::default() })
                .await?;
        }
        Ok(())
    }
}
