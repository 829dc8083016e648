//! Hands a watch's messages to its connection, one piece at a time.
//!
//! Bytes that hyper has cannot be taken back without closing the connection. So it gets copies of short
//! pieces, and a long message is freed when its watch is cut.

use std::{pin::pin, time::Duration};

use bytes::Bytes;
use futures::channel::{mpsc, oneshot};
use raft_kv_common::bounds::Bound;
use raft_kv_service::ServiceError;
use tokio::time::{Instant, timeout_at};

use super::Outbox;

/// HTTP/2's default size of a frame.
pub(in crate::api) const PIECE_BYTES: usize = 16 << 10;
/// The time to send one piece at the minimum rate of 256 KiB/s.
const PIECE_TIME: Duration = Duration::from_micros(62_500);
/// How often a lagging watch checks whether others need its memory.
const LOOK_EVERY: Duration = Duration::from_millis(250);

pub(in crate::api) struct Outlet(mpsc::Sender<Bytes>);

/// The connection drops it once it is written.
struct Piece {
    data: Bytes,
    _unsent: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Outlet {
    pub(in crate::api) fn new() -> (Self, mpsc::Receiver<Bytes>) {
        let (sender, pieces) = mpsc::channel(1);
        (Outlet(sender), pieces)
    }

    /// Returns once the connection has written `data`.
    pub(in crate::api) async fn send(&mut self, data: Bytes) {
        let (_unsent, sent) = oneshot::channel();
        // The channel is empty, so this fails only if the client has left, which ends the task.
        if self.0.try_send(Bytes::from_owner(Piece { data, _unsent })).is_err() {
            return std::future::pending().await;
        }
        let _ = sent.await;
    }

    /// Sends a message in pieces. Fails if the client is too slow while `outbox` is full.
    pub(in crate::api) async fn send_at_pace(
        &mut self,
        message: &[u8],
        outbox: &Outbox,
    ) -> Result<(), ServiceError> {
        let mut due = Instant::now() + outbox.patience;
        for piece in message.chunks(PIECE_BYTES) {
            let mut sending = pin!(self.send(Bytes::copy_from_slice(piece)));
            while timeout_at(due, &mut sending).await.is_err() {
                if outbox.is_full() {
                    return Err(ServiceError::of_bound(Bound::WatchBytes));
                }
                due = Instant::now() + LOOK_EVERY;
            }
            due = (due + PIECE_TIME).min(Instant::now() + outbox.patience);
        }
        Ok(())
    }
}
