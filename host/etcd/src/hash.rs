//! `HashKV` and `Hash`: the CRC-32C of the rows in which etcd would store the same history.

use crc_fast::{CrcAlgorithm, Digest};
use raft_kv_etcd_file::{HISTORY, change_row};
use raft_kv_plugin_etcd::protocol::{
    Refusal, Reply, Request,
    export::{Change, History},
};
use tonic::Status;

use crate::{api, kv::Pages, snapshot, snapshot::next_page, store::Store};

/// etcd's also covers its members, so it is comparable only within one cluster, as this is.
pub(crate) async fn hash(store: &Store) -> Result<api::HashResponse, Status> {
    let api::HashKvResponse { header, hash, .. } = hash_kv(store, Default::default()).await?;
    Ok(api::HashResponse { header, hash })
}

/// Reads this node's replica, if it has one.
pub(crate) async fn hash_kv(
    store: &Store,
    request: api::HashKvRequest,
) -> Result<api::HashKvResponse, Status> {
    let pages = Pages::in_turn(store).await;
    let status = Request::Status(());
    let (Reply { revision, compacted, .. }, _) =
        snapshot::newest(store, |how| store.query(&status, how)).await?;
    let _hold = store.hold(compacted.max(1));
    let until = if request.revision > 0 { request.revision } else { revision };
    if until < compacted {
        return Err(Status::out_of_range(Refusal::Compacted.status().1));
    }
    if until > revision {
        return Err(Status::out_of_range(Refusal::FutureRevision.status().1));
    }
    let pages = &pages;
    let sum = |live_at| async move {
        let mut history = History::default();
        (history.until, history.whole_from, history.live_at) = (until, compacted + 1, live_at);
        let mut sum = Sum { hash: Digest::new(CrcAlgorithm::Crc32Iscsi), compacted, keys: 0 };
        sum.hash.update(HISTORY.as_bytes());
        let mut rest = Some(history);
        while let Some(page) = next_page(pages, &mut rest).await? {
            sum = pages.compute(move || page.changes.iter().fold(sum, Sum::with)).await?;
        }
        Ok::<_, Status>(sum)
    };
    let Sum { mut hash, keys, .. } = sum(until).await?;
    // Of the rows that the compaction has kept, etcd takes those that are still live, but all if no key is.
    if keys <= 0 && compacted > 0 {
        let all = sum(compacted).await?;
        if all.keys == 0 {
            hash = all.hash;
        }
    }
    let (header, hash) = (store.header(revision), hash.finalize() as u32);
    Ok(api::HashKvResponse { header, hash, compact_revision: compacted, hash_revision: until })
}

struct Sum {
    hash: Digest,
    compacted: i64,
    /// The keys that are live after these rows. It is lower by one for each kept row that is left out.
    keys: i64,
}

impl Sum {
    fn with(mut self, change: &Change) -> Self {
        let (key, value) = change_row(change.position, &change.pair);
        self.hash.update(&key);
        self.hash.update(&value);
        self.keys += match change.pair.version {
            0 => -1,
            1 => 1,
            _ => i64::from(change.position.revision <= self.compacted),
        };
        self
    }
}
