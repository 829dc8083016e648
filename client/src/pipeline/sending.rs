//! Moves requests from a stream's queue to the connection.
//!
//! A frame of answers wakes many callers. The first of them to send again would get a frame to
//! itself, because the runtime runs the most recently woken task first. So while several callers
//! share the stream, the sender yields before each frame for as long as they add requests. A lone
//! caller's request goes out at once.

use std::{
    pin::pin,
    sync::{Arc, Mutex, PoisonError, Weak},
    task::{Context, Poll},
};

use futures::{Stream, stream};
use raft_kv_proto::v1::PipelineRequest;
use tokio::{sync::mpsc, task::yield_now};

use super::Waiting;

/// The maximum number of yields before a frame.
const MOST_TURNS: u32 = 4;

/// The sending half of a stream, closed on drop. Otherwise the connection would keep it open with
/// no reader for the answers, and callers would keep using its queue.
pub(super) struct Sending {
    queue: Weak<Mutex<mpsc::Receiver<PipelineRequest>>>,
    requests: stream::AbortHandle,
}

impl Sending {
    /// Returns the guard, and the stream of queued requests for the connection.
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
            loop {
                let next = queue.poll_recv(context);
                frame = if next.is_ready() { Frame::Filling } else { Frame::Empty };
                match &next {
                    Poll::Ready(Some(request)) if !waiting.release(request.tag) => {
                        if waiting.lock().closed {
                            return Poll::Ready(None);
                        }
                    }
                    _ => return next,
                }
            }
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
    /// Whether to yield before reading the queue.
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

/// Reschedules the task after the other ready tasks, and after the runtime has polled for I/O.
fn poll_after_others<T>(context: &mut Context<'_>) -> Poll<T> {
    // The first poll of a yield registers the wake-up.
    let _pending = pin!(yield_now()).poll(context);
    Poll::Pending
}

impl Drop for Sending {
    fn drop(&mut self) {
        // Close the queue here: the connection may not poll it again until the node resumes
        // reading.
        if let Some(queue) = self.queue.upgrade() {
            queue.lock().unwrap_or_else(PoisonError::into_inner).close();
        }
        self.requests.abort();
    }
}
