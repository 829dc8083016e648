//! Checking that a backup fits on the nodes' disks, before anything is changed.
//!
//! Only a backup that cannot fit is refused. One that turns out larger than estimated stops at a node's
//! reserve, like any other writes.

use raft_kv_client::ClusterNode;
use raft_kv_proto::rows::MAIL_MARK;

use super::Restore;
use crate::{
    error::{Error, Result},
    files::{RowReader, blocking},
    folder::Folder,
    manifest::Manifest,
    scope::Scope,
};

impl Restore<'_> {
    /// Refuses a backup whose rows exceed the room of a node that would hold them.
    pub(super) async fn check_fit(&self) -> Result<()> {
        let mut plain = vec![0; self.manifest.slots as usize];
        for (slot, digest) in self.manifest.digests() {
            plain[slot as usize] = digest.bytes;
        }
        if shortage(&self.scope, &plain).is_none() {
            return Ok(());
        }
        let (folder, manifest) = (self.folder.clone(), self.manifest.clone());
        let compressed = blocking(move || compressed_sizes(&folder, &manifest)).await?;
        shortage(&self.scope, &compressed).map_or(Ok(()), |message| Err(Error::Refused(message)))
    }
}

/// Describes the first node that has no room for its slots, given the bytes of each slot.
fn shortage(scope: &Scope, sizes: &[u64]) -> Option<String> {
    let lacks_room = |node: &ClusterNode| {
        let id = &node.node_id;
        let shards = scope.shards();
        let held =
            shards.filter(|shard| shard.replicas.contains(id) || shard.learners.contains(id));
        let slots = held.flat_map(|shard| &shard.slots).flat_map(|range| range.start..range.end);
        let needed: u64 = slots.filter_map(|slot| sizes.get(slot as usize)).sum();
        let room = node.disk_room_bytes?;
        (needed > room).then(|| {
            format!(
                "the backup does not fit: node {id} would get about {} MiB of it, and has room for \
                 {} MiB; make room on its disk, or restore into a cluster with larger disks or more \
                 nodes",
                needed.div_ceil(1 << 20),
                room >> 20
            )
        })
    };
    scope.cluster.nodes.iter().filter(|node| node.state == "up").find_map(lacks_room)
}

/// The bytes of each slot under LZ4, with which the nodes store them. They compress smaller blocks, and so
/// need somewhat more.
fn compressed_sizes(folder: &Folder, manifest: &Manifest) -> Result<Vec<u64>> {
    let mut sizes = vec![0; manifest.slots as usize];
    for part in &manifest.parts {
        let mut reader = RowReader::open(folder, &part.file)?;
        while let Some((slot, rows)) = reader.next_block()? {
            if let Some(bytes) = sizes.get_mut((slot & !MAIL_MARK) as usize) {
                *bytes += lz4_flex::block::compress(&rows).len().min(rows.len()) as u64;
            }
        }
    }
    Ok(sizes)
}
