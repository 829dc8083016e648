//! Sending a backup's rows to the shards, several blocks at once.

use std::{collections::BTreeSet, time::Instant};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_proto::{message, rows::MAIL_MARK, v1::RestoreRowsRequest};
use tokio::sync::mpsc;

use super::Restore;
use crate::{
    error::Result,
    files::{RowReader, blocking},
    folder::Folder,
    manifest::FileSum,
    options::{Stage, wait_until},
    patience::persist,
};

/// The most blocks in flight. They share the fsyncs of a shard's log, and fit its replication
/// window.
const BLOCKS_AT_ONCE: usize = 8;

/// A slot, and some of its rows.
type Block = (u32, Vec<u8>);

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
        let (sender, blocks) = mpsc::channel(2);
        let folder = self.folder.clone();
        let reading = blocking(move || read_blocks(&folder, &files, &slots, &sender));
        tokio::try_join!(reading, self.send_all(blocks, total))?;
        Ok(())
    }

    async fn send_all(&self, mut blocks: mpsc::Receiver<Block>, total: u64) -> Result<()> {
        let (mut sending, mut pace) = (FuturesUnordered::new(), self.options.pace());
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
                    self.options.report(Stage::Writing, bytes, (bytes, total));
                }
                else => return Ok(()),
            }
        }
    }

    /// Sends a block at `due`, and returns its length.
    async fn send(&self, due: Instant, (slot, rows): Block) -> Result<u64> {
        wait_until(due).await;
        let request =
            message!(RestoreRowsRequest { backup: self.manifest.id.0, slot, rows: rows.into() });
        persist(self.options, || self.scope.admin.restore_rows(request.clone())).await?;
        Ok(request.rows.len() as u64)
    }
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
