//! The way of requests from a stream's queue to the connection.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures::{Stream, stream};
use raft_kv_proto::v1::PipelineRequest;
use tokio::sync::mpsc;

use super::Waiting;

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
        let queued = stream::poll_fn(move |context| {
            let next = queue.lock().unwrap_or_else(PoisonError::into_inner).poll_recv(context);
            next.map(|next| next.filter(|request| waiting.release(request.tag)))
        });
        let (queued, requests) = stream::abortable(queued);
        (Self { queue: kept, requests }, queued)
    }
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
