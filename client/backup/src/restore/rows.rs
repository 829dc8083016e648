//! Sending a backup's rows and outcomes to the shards, several blocks at once.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Instant,
};

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_proto::{
    message,
    rows::{BLOCK_BYTES, MAIL_MARK, ROW_OVERHEAD, rows_of},
    v1::{RestoreRowsRequest, ShardPosition},
};
use tokio::sync::mpsc;

use super::Restore;
use crate::{
    error::Result,
    files::{RowReader, blocking},
    folder::Folder,
    manifest::FileSum,
    options::{Stage, wait_until},
    patience::Patience,
    walk::slots_of,
};

/// The most blocks in flight. They share the fsyncs of a shard's log, and fit its replication
/// window.
const BLOCKS_AT_ONCE: usize = 8;
/// A slow link whose connections are cut may never carry that many whole blocks. So each failure divides the
/// length of requests by this, down to the least.
const SHORTENED_BY: usize = 8;
const LEAST_REQUEST_BYTES: usize = 16 << 10;

/// A slot, and some of its rows.
type Block = (u32, Vec<u8>);

/// The blocks of one kind on their way.
struct Transfer<'a> {
    restore: &'a Restore<'a>,
    /// Their length, for reports of the progress; none for outcomes.
    total: Option<u64>,
    /// A request is no longer, unless it has a single row.
    request_bytes: AtomicUsize,
}

impl Restore<'_> {
    /// Writes all rows of these slots. Rows that are there already are written again, to no effect.
    pub(super) async fn write_rows(&self, slots: BTreeSet<u32>) -> Result<()> {
        let (mut files, mut total) = (Vec::new(), 0);
        for part in &self.manifest.parts {
            let missing = part.digests.iter().filter(|sum| slots.contains(&sum.slot));
            let bytes: u64 = missing.map(|sum| sum.bytes).sum();
            if bytes > 0 {
                files.push(part.file.clone());
                total += bytes;
            }
        }
        self.transfer(files, slots, Some(total)).await
    }

    /// Writes the outcomes of those of `shards` that are not open yet. Repeating it changes nothing.
    pub(super) async fn write_outcomes(&self, shards: &[ShardPosition]) -> Result<()> {
        let slots = shards.iter().filter(|shard| shard.restoring.is_some()).flat_map(slots_of);
        let files = self.manifest.parts.iter().filter_map(|part| part.outcomes.clone());
        self.transfer(files.collect(), slots.collect(), None).await
    }

    async fn transfer(
        &self,
        files: Vec<FileSum>,
        slots: BTreeSet<u32>,
        total: Option<u64>,
    ) -> Result<()> {
        let (sender, blocks) = mpsc::channel(2);
        let folder = self.folder.clone();
        let reading = blocking(move || read_blocks(&folder, &files, &slots, &sender));
        let transfer = Transfer { restore: self, total, request_bytes: BLOCK_BYTES.into() };
        tokio::try_join!(reading, transfer.send_all(blocks))?;
        Ok(())
    }
}

impl Transfer<'_> {
    async fn send_all(&self, mut blocks: mpsc::Receiver<Block>) -> Result<()> {
        let options = self.restore.options;
        let (mut sending, mut pace) = (FuturesUnordered::new(), options.pace());
        let (mut bytes, mut has_more) = (0, true);
        loop {
            tokio::select! {
                block = blocks.recv(), if has_more && sending.len() < BLOCKS_AT_ONCE => match block {
                    Some(block) => sending.push(self.send(pace.reserve(block.1.len(), Instant::now()), block)),
                    None => has_more = false,
                },
                Some(sent) = sending.next() => {
                    let sent: Result<u64> = sent;
                    bytes += sent?;
                    if let Some(total) = self.total {
                        options.report(Stage::Writing, bytes, (bytes, total));
                    }
                }
                else => return Ok(()),
            }
        }
    }

    /// Sends a block at `due`, and returns its length.
    async fn send(&self, due: Instant, (slot, rows): Block) -> Result<u64> {
        wait_until(due).await;
        let Restore { scope, manifest, options, .. } = self.restore;
        let (length, mut left, mut patience) =
            (rows.len(), Bytes::from(rows), Patience::new(options));
        while !left.is_empty() {
            let most = self.request_bytes.load(Relaxed);
            let (end, backup, are_outcomes) =
                (end_of_rows(&left, most), manifest.id.0, self.total.is_none());
            let request = message!(RestoreRowsRequest {
                backup,
                slot,
                rows: left.slice(..end),
                are_outcomes
            });
            match scope.admin.restore_rows(request).await {
                Ok(()) => (left, patience) = (left.slice(end..), Patience::new(options)),
                Err(error) => {
                    self.request_bytes
                        .fetch_min((most / SHORTENED_BY).max(LEAST_REQUEST_BYTES), Relaxed);
                    patience.after(error.into()).await?;
                }
            }
        }
        Ok(length as u64)
    }
}

/// The length of a block's first rows: as many as fit into `most` bytes, and at least one.
fn end_of_rows(block: &[u8], most: usize) -> usize {
    // A node refuses a malformed block.
    let Some(rows) = (block.len() > most).then(|| rows_of(block)).flatten() else {
        return block.len();
    };
    let mut end = 0;
    for (key, value) in rows {
        let next = end + ROW_OVERHEAD + key.len() + value.len();
        if end > 0 && next > most {
            break;
        }
        end = next;
    }
    end
}

/// Reads the blocks of these slots, until the receiver is gone.
fn read_blocks(
    folder: &Folder,
    files: &[FileSum],
    slots: &BTreeSet<u32>,
    sender: &mpsc::Sender<Block>,
) -> Result<()> {
    for file in files {
        let mut reader = RowReader::open(folder, file)?;
        while let Some(block) = reader.next_block()? {
            if slots.contains(&(block.0 & !MAIL_MARK)) && sender.blocking_send(block).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}
