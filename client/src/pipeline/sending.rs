//! The way of requests from a stream's queue to the connection.
//!
//! A frame of answers wakes many callers, and the first of them to ask again would have a frame to itself: the
//! runtime runs the task that it woke last first. So while several callers use the stream, a frame begins by
//! letting the other tasks run, for as long as they add requests. A lone caller's request goes out at once.

use std::{
    pin::pin,
    sync::{Arc, Mutex, PoisonError, Weak},
    task::{Context, Poll},
};

use futures::{Stream, stream};
use raft_kv_proto::v1::PipelineRequest;
use tokio::{sync::mpsc, task::yield_now};

use super::Waiting;

/// Turns that other tasks get before a frame, at most.
const MOST_TURNS: u32 = 4;

/// The sending half of a stream, which ends when this is dropped. The connection would keep it open
/// though nobody reads the answers any more, and callers would go on to use its queue.
pub(super) struct Sending {
    queue: Weak<Mutex<mpsc::Receiver<PipelineRequest>>>,
    requests: stream::AbortHandle,
}

impl Sending {
    /// Gives what the connection is to send: the requests in the queue.
    pub(super) fn begin(
        queue: mpsc::Receiver<PipelineRequest>,
        waiting: Arc<Waiting>,
    ) -> (Self, impl Stream<Item = PipelineRequest> + Send + 'static) {
        let queue = Arc::new(Mutex::new(queue));
        let kept = Arc::downgrade(&queue);
        let mut frame = Frame::Empty;
        let queued = stream::poll_fn(move |context| {
            let mut queue = queue.lock().unwrap_or_else(PoisonError::into_inner);
            if frame.gathers(|| queue.len(), &waiting) {
                return poll_after_others(context);
            }
            let next = queue.poll_recv(context);
            frame = if next.is_ready() { Frame::Filling } else { Frame::Empty };
            next.map(|next| next.filter(|request| waiting.release(request.tag)))
        });
        let (queued, requests) = stream::abortable(queued);
        (Self { queue: kept, requests }, queued)
    }
}

/// The state of the next frame. The connection sends one when the queue runs empty.
#[derive(Clone, Copy)]
enum Frame {
    Empty,
    /// Other tasks have had `turns` turns, and `queued` requests waited before the last one.
    Gathering {
        turns: u32,
        queued: usize,
    },
    Filling,
}

impl Frame {
    /// Whether other tasks get a turn before the queue is read.
    fn gathers(&mut self, queued: impl FnOnce() -> usize, waiting: &Waiting) -> bool {
        let (turns, before) = match *self {
            Frame::Empty => (0, 0),
            Frame::Gathering { turns, queued } if turns < MOST_TURNS => (turns, queued),
            Frame::Gathering { .. } | Frame::Filling => return false,
        };
        let queued = queued();
        *self = Frame::Gathering { turns: turns + 1, queued };
        queued > before && (turns > 0 || waiting.is_shared())
    }
}

/// Has the task polled again after the others that are ready, and after the runtime has looked for input.
fn poll_after_others<T>(context: &mut Context<'_>) -> Poll<T> {
    // The first poll of a yield registers the wake-up.
    let _pending = pin!(yield_now()).poll(context);
    Poll::Pending
}

impl Drop for Sending {
    fn drop(&mut self) {
        // The connection may get to its half only when the node reads on.
        if let Some(queue) = self.queue.upgrade() {
            queue.lock().unwrap_or_else(PoisonError::into_inner).close();
        }
        self.requests.abort();
    }
}
