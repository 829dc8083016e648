//! Detects clients that do not read their responses.
//!
//! Over HTTP/1 the socket stalls, which the operating system notices. Over HTTP/2 the connection
//! can stay active while responses wait in memory for flow-control credit. Unsent response chunks
//! are therefore counted, in buckets by creation time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use http_body_util::BodyExt;
use tokio::time::sleep;

/// Number of time buckets that the timeout is divided into.
const PARTS: usize = 4;

/// The unsent response chunks of one connection.
#[derive(Debug, Default)]
pub(super) struct Untaken {
    /// Chunk counts by creation time, as a ring of buckets.
    pieces: [AtomicUsize; PARTS + 1],
    now: AtomicUsize,
}

/// An unsent response chunk.
struct Piece {
    data: Bytes,
    part: usize,
    untaken: Arc<Untaken>,
}

impl Untaken {
    /// Wraps a response so that its chunks are counted.
    pub(super) fn count(self: &Arc<Self>, answer: Response) -> Response {
        let untaken = Arc::clone(self);
        let count = move |data| untaken.piece(data);
        answer.map(|body| Body::new(body.map_frame(move |frame| frame.map_data(&count))))
    }

    fn piece(self: &Arc<Self>, data: Bytes) -> Bytes {
        let part = self.now.load(Relaxed);
        self.pieces[part].fetch_add(1, Relaxed);
        Bytes::from_owner(Piece { data, part, untaken: Arc::clone(self) })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pieces.iter().all(|pieces| pieces.load(Relaxed) == 0)
    }

    /// Resolves when a chunk has been unsent for `silence` and `matters` returns true.
    pub(super) async fn stalls(&self, silence: Duration, matters: impl Fn() -> bool) {
        loop {
            sleep(silence / PARTS as u32).await;
            let next = (self.now.load(Relaxed) + 1) % self.pieces.len();
            // Chunks still in this bucket date from the previous lap of the ring.
            if self.pieces[next].load(Relaxed) > 0 && matters() {
                return;
            }
            self.now.store(next, Relaxed);
        }
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.untaken.pieces[self.part].fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_client_stalls_that_leaves_a_piece_for_too_long() {
        let silence = Duration::from_millis(40);
        let untaken = Arc::new(Untaken::default());
        let stalls = |matters| timeout(10 * silence, untaken.stalls(silence, move || matters));
        assert!(stalls(true).await.is_err(), "it asked for nothing");
        let mut answer = untaken.count(Response::new(Body::from("piece"))).into_body();
        let piece = answer.frame().await.unwrap().unwrap().into_data().unwrap();
        assert_eq!(piece, "piece");
        assert!(stalls(false).await.is_err());
        assert!(stalls(true).await.is_ok());
        drop(piece);
        assert!(stalls(true).await.is_err(), "it has taken it");
    }
}
