//! A moment that the node itself reads, for a caller who can reach no other node.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::{
    message,
    rows::{MAIL_MARK, split_mail_mark},
    v1::{self, open_moment_request::Before},
};
use raft_kv_text::rfc3339_millis;
use tokio::{sync::oneshot, task::JoinHandle, time::timeout};

use super::{BackupFront, HistoryFront};
use crate::{ServiceError, current_keyspace};

/// A third of a cut's lease.
const RENEWED_EVERY: Duration = Duration::from_secs(10);

/// An open moment of the call's keyspace. Dropping it closes it in the background.
pub struct OpenMoment {
    front: Arc<HistoryFront>,
    info: v1::OpenMomentResponse,
    /// The keeper renews the cut until this is dropped, and then releases it.
    in_use: oneshot::Sender<()>,
    keeper: JoinHandle<()>,
}

impl HistoryFront {
    /// Begins to open the last moment at or before a time, or else a new moment.
    ///
    /// # Errors
    /// Those of [`Self::open`], and [`ServiceError::Conflict`] for a moment of an earlier keyspace with the name.
    pub async fn open_here(
        self: &Arc<Self>,
        unix_ms: Option<u64>,
    ) -> Result<OpenMoment, ServiceError> {
        let id = current_keyspace();
        let name = self.routing.table().keyspace(id)?.name.to_string();
        let access = self.access(&name).await?;
        let before = unix_ms.map_or(Before::Now(true), Before::UnixMs);
        let ticket = self.choose(&access, Some(before)).await?;
        if ticket.keyspace != id.0 {
            let time = unix_ms.map_or_else(|| "now".to_owned(), rfc3339_millis);
            let message = format!(
                "that moment is of an earlier keyspace {name}, which was deleted: choose a later \
                 time, or copy it with `raft-kv-client --keyspace NEW restore --from-keyspace \
                 {name} --before {time}`"
            );
            return Err(ServiceError::Conflict { message });
        }
        let (in_use, dropped) = oneshot::channel();
        let keeper = tokio::spawn(keep(Arc::clone(&self.backups), ticket.cut, dropped));
        let info = self.poll(ticket.encode_to_vec().into()).await?;
        Ok(OpenMoment { front: Arc::clone(self), info, in_use, keeper })
    }

    async fn poll(&self, ticket: Bytes) -> Result<v1::OpenMomentResponse, ServiceError> {
        let before = Some(Before::Ticket(ticket));
        self.open(message!(v1::OpenMomentRequest { before })).await
    }
}

async fn keep(backups: Arc<BackupFront>, cut: u64, mut dropped: oneshot::Receiver<()>) {
    while timeout(RENEWED_EVERY, &mut dropped).await.is_err() {
        backups.renew_cut(cut).await;
    }
    backups.release_cut(cut).await;
}

impl OpenMoment {
    /// Its time, slots and plugins.
    pub fn info(&self) -> &v1::OpenMomentResponse {
        &self.info
    }

    /// The module of one of its plugins.
    ///
    /// # Errors
    /// Those of [`HistoryFront::module`].
    pub async fn module(&self, sha256: &str) -> Result<Bytes, ServiceError> {
        let (ticket, sha256) = (self.info.ticket.clone(), sha256.to_owned());
        self.front.module(message!(v1::MomentModuleRequest { ticket, sha256 })).await
    }

    /// Waits until the moment is rebuilt, and passes on the messages of some of its slots, mail rows included.
    ///
    /// # Errors
    /// Those of `take`, and if a node fails that has a slot.
    pub async fn read<E: From<ServiceError>>(
        &mut self,
        mut slots: BTreeSet<u32>,
        content: v1::ShardContent,
        mut take: impl FnMut(v1::ReadShardResponse) -> Result<(), E>,
    ) -> Result<(), E> {
        while self.info.cut == 0 {
            self.info = self.front.poll(self.info.ticket.clone()).await?;
        }
        while let Some(first) = slots.first().copied() {
            let mut skipped = vec![u8::MAX; self.info.slots.div_ceil(8) as usize];
            for &slot in &slots {
                skipped[slot as usize / 8] &= !(1_u8 << (slot % 8));
            }
            let request = message!(v1::ReadShardRequest {
                slot: first | MAIL_MARK,
                content: content.into(),
                skipped_slots: skipped.into(),
            });
            let mut stream = self.front.backups.read_for_self(Some(self.info.cut), request).await?;
            while let Some(response) = stream.next().await? {
                if response.digest.is_some() {
                    slots.remove(&split_mail_mark(response.slot).0);
                }
                take(response)?;
            }
            if slots.contains(&first) {
                let reason = format!("the stream of the moment has ended before slot {first}");
                return Err(ServiceError::ShardUnavailable { shard: String::new(), reason }.into());
            }
        }
        Ok(())
    }

    /// Frees it on the nodes, so that the caller can open another at once.
    pub async fn close(self) {
        drop(self.in_use);
        // The lease ends by itself if the keeper was cancelled.
        _ = self.keeper.await;
    }
}
