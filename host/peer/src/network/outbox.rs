//! The send queues for one peer, bounded in bytes.
//!
//! Invariants:
//! - appends of a group keep their order; everything else may overtake them, and
//!   leaves first;
//! - a request is sent with its caller's remaining time, or dropped if that has expired;
//! - a large append is dropped while an equal one waits. A leader repeats its probe at each heartbeat;
//! - nothing is kept while there is no connection;
//! - one thread at a time writes. It takes the [`Sender`] out of the state, so no lock is held during a write,
//!   and it wakes the link's task if anything is left when it puts the sender back.
//!
//! A Raft thread writes its messages itself if the link is idle and they are small, and never waits for the
//! socket. Requests and responses wake the task, which gathers those that come at about the same time.

use std::{
    collections::VecDeque,
    io,
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use raft_kv_proto::v1::{ForwardRequest, ForwardResponse, PeerFrame};
use raft_lite::{RaftMessage, RequestError};
use tokio::sync::Notify;

use super::{
    link::{FrameWriter, Messages},
    wire,
};

/// Beyond this many queued responses, an overflowing one is dropped without notifying the caller.
const WAITING_RESPONSES: usize = 100_000;
/// The target frame size. It bounds how long the next message waits behind a frame.
const FRAME_BYTES: usize = 512 << 10;
/// Bytes that a Raft thread encodes and writes itself, at most: more would delay its groups.
const DIRECT_BYTES: usize = 64 << 10;
/// The most items per queue for which a frame preallocates space.
const RESERVED_ITEMS: usize = 1024;

pub(super) struct Outbox {
    /// The capacity of each queue.
    queue_bytes: usize,
    state: Mutex<State>,
    filled: Notify,
    dropped: AtomicU64,
}

#[derive(Default)]
struct State {
    open: bool,
    /// Counts the connections that have ended.
    connection: u64,
    /// None without a connection, and while a thread writes.
    sender: Option<Sender>,
    /// Whether the link's task is writing more than [`DIRECT_BYTES`].
    is_writing_much: bool,
    /// All messages but appends.
    messages: Queue<RaftMessage>,
    appends: Queue<RaftMessage>,
    /// Each with its caller's deadline.
    requests: Queue<(ForwardRequest, Instant)>,
    responses: Queue<ForwardResponse>,
}

impl State {
    fn waiting_bytes(&self) -> usize {
        self.messages.bytes + self.appends.bytes + self.requests.bytes + self.responses.bytes
    }

    fn is_backed_up(&self) -> bool {
        self.is_writing_much || self.waiting_bytes() > DIRECT_BYTES
    }

    fn is_empty(&self) -> bool {
        self.messages.waiting.is_empty()
            && self.appends.waiting.is_empty()
            && self.requests.waiting.is_empty()
            && self.responses.waiting.is_empty()
    }

    /// The sender, unless it is in use or has unsent bytes.
    fn take_idle_sender(&mut self) -> Option<Sender> {
        self.sender.take_if(|sender| sender.writer.is_idle())
    }

    fn take_batch(&mut self) -> Batch {
        let mut taken = 0;
        let messages = self.messages.take(&mut taken);
        let responses = self.responses.take(&mut taken);
        let mut now = None;
        // The caller of an expired request needs no answer: it has timed out.
        let requests = self.requests.take_if(&mut taken, |(request, until)| {
            let left = until.checked_duration_since(*now.get_or_insert_with(Instant::now))?;
            let timeout_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
            Some(ForwardRequest { timeout_ms, ..request })
        });
        Batch { messages, responses, requests, appends: self.appends.take(&mut taken) }
    }
}

/// The items of one frame. They are encoded outside the lock.
#[derive(Default)]
struct Batch {
    messages: Vec<RaftMessage>,
    responses: Vec<ForwardResponse>,
    requests: Vec<ForwardRequest>,
    appends: Vec<RaftMessage>,
}

impl Batch {
    fn into_frame(self) -> Option<(PeerFrame, Messages)> {
        let Batch { mut messages, responses, requests, appends } = self;
        messages.extend(appends);
        if messages.is_empty() && responses.is_empty() && requests.is_empty() {
            return None;
        }
        Some((PeerFrame { requests, responses, ..PeerFrame::default() }, Messages::new(messages)))
    }
}

type Prepare = dyn Fn(&mut PeerFrame, &Messages) + Send;

/// The writing end of one connection.
struct Sender {
    connection: u64,
    writer: FrameWriter,
    prepare: Box<Prepare>,
}

impl Sender {
    fn add(&mut self, batch: Batch) {
        if let Some((mut frame, messages)) = batch.into_frame() {
            (self.prepare)(&mut frame, &messages);
            self.writer.add_with(&frame, &messages);
        }
    }
}

struct Queue<T> {
    waiting: VecDeque<(usize, T)>,
    bytes: usize,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue { waiting: VecDeque::new(), bytes: 0 }
    }
}

impl<T> Queue<T> {
    /// Adds an item unless the queue is full. An empty queue accepts an item of any size.
    fn push(&mut self, bytes: usize, item: T, capacity: usize) -> bool {
        if self.bytes > 0 && self.bytes + bytes > capacity {
            return false;
        }
        self.bytes += bytes;
        self.waiting.push_back((bytes, item));
        true
    }

    /// Takes items until `taken` reaches the size of a frame.
    fn take(&mut self, taken: &mut usize) -> Vec<T> {
        self.take_if(taken, Some)
    }

    /// The same, but drops the items for which `keep` returns `None`. They take no room in the frame.
    fn take_if<U>(&mut self, taken: &mut usize, mut keep: impl FnMut(T) -> Option<U>) -> Vec<U> {
        let mut items = Vec::with_capacity(self.waiting.len().min(RESERVED_ITEMS));
        while *taken < FRAME_BYTES
            && let Some((bytes, item)) = self.waiting.pop_front()
        {
            self.bytes -= bytes;
            if let Some(item) = keep(item) {
                *taken += bytes;
                items.push(item);
            }
        }
        items
    }
}

/// Why an item was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NotTaken {
    Disconnected,
    Full,
}

impl NotTaken {
    /// The corresponding error for a request to `node`.
    pub(super) fn of_request(self, node: &str) -> RequestError {
        match self {
            NotTaken::Full => RequestError::Overloaded,
            NotTaken::Disconnected => RequestError::Unavailable(format!(
                "this node has no connection to its leader {node}"
            )),
        }
    }
}

impl Outbox {
    #[cfg(test)]
    pub(super) fn new() -> Self {
        Outbox::with_capacity(64 << 20)
    }

    pub(super) fn with_capacity(queue_bytes: usize) -> Self {
        Outbox {
            queue_bytes,
            state: Mutex::default(),
            filled: Notify::new(),
            dropped: AtomicU64::new(0),
        }
    }

    /// Starts queueing for a new connection. `prepare` sees each frame just before it is encoded,
    /// on the thread that writes it.
    pub(super) fn open(
        &self,
        writer: FrameWriter,
        prepare: impl Fn(&mut PeerFrame, &Messages) + Send + 'static,
    ) -> Opened<'_> {
        let mut state = self.state.lock();
        let connection = state.connection;
        state.open = true;
        state.sender = Some(Sender { connection, writer, prepare: Box::new(prepare) });
        Opened { outbox: self }
    }

    /// Discards the connection and its queues. Returns the unsent requests.
    pub(super) fn close(&self) -> Vec<ForwardRequest> {
        let mut state = self.state.lock();
        let connection = state.connection + 1;
        let left = std::mem::replace(&mut *state, State { connection, ..State::default() });
        drop(state);
        left.requests.waiting.into_iter().map(|(_, (request, _))| request).collect()
    }

    /// Whether a request has yet to leave. Ids are queued in about their order, so the oldest one tells.
    pub(super) fn holds_request(&self, id: u64) -> bool {
        self.state.lock().requests.waiting.front().is_some_and(|(_, (first, _))| first.id <= id)
    }

    /// Whether a new message would wait behind many bytes.
    pub(super) fn is_backed_up(&self) -> bool {
        self.state.lock().is_backed_up()
    }

    /// Raft messages dropped so far.
    pub(super) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    /// Queues messages. Heartbeats, votes and the questions of reads go to `express` if it has a connection.
    /// Acknowledgements share the frames of appends, unless they would wait behind them.
    pub(super) fn push_beside(&self, express: &Outbox, mut messages: Vec<RaftMessage>) {
        let state = self.state.lock();
        let is_backed_up = state.is_backed_up();
        let is_urgent =
            |it: &RaftMessage| !it.is_append() && (is_backed_up || !it.is_acknowledgement());
        let mut urgent = Vec::new();
        if messages.iter().any(is_urgent) && express.state.lock().open {
            urgent.extend(messages.extract_if(.., |it| is_urgent(it)));
        }
        match messages.is_empty() {
            true => drop(state),
            false => self.push_locked(state, messages),
        }
        if !urgent.is_empty() {
            express.push_messages(urgent);
        }
    }

    /// Queues messages, and writes them at once if they are small and the link is idle.
    pub(super) fn push_messages(&self, messages: Vec<RaftMessage>) {
        self.push_locked(self.state.lock(), messages);
    }

    fn push_locked(&self, mut state: MutexGuard<'_, State>, messages: Vec<RaftMessage>) {
        let mut dropped = 0;
        if state.open {
            for message in messages {
                let queue =
                    if message.is_append() { &mut state.appends } else { &mut state.messages };
                let bytes = message.size();
                if bytes < DIRECT_BYTES || !queue.waiting.iter().any(|(_, it)| message.repeats(it))
                {
                    dropped += u64::from(!queue.push(bytes, message, self.queue_bytes));
                }
            }
        } else {
            dropped = messages.len() as u64;
        }
        let is_small = state.waiting_bytes() <= DIRECT_BYTES;
        if is_small && let Some(mut sender) = state.take_idle_sender() {
            let batch = state.take_batch();
            drop(state);
            sender.add(batch);
            self.write_now(sender);
        } else {
            self.wake_task(state);
        }
        if dropped > 0 {
            self.dropped.fetch_add(dropped, Ordering::Relaxed);
        }
    }

    pub(super) fn push_request(
        &self,
        request: ForwardRequest,
        until: Instant,
    ) -> Result<(), NotTaken> {
        let bytes = request.encoded_len();
        self.push(|state| state.requests.push(bytes, (request, until), self.queue_bytes))
    }

    /// Queues a response. If the queue is full, the caller gets an error instead, unless it has too
    /// many unread responses: then its request times out.
    pub(super) fn push_response(&self, response: ForwardResponse) {
        let (id, bytes) = (response.id, response.encoded_len());
        let pushed = self.push(|state| state.responses.push(bytes, response, self.queue_bytes));
        if pushed == Err(NotTaken::Full) {
            let reason = "its answer found no room on the way to this node".to_owned();
            let lost = wire::forward_response(id, Err(RequestError::OutcomeUnknown(reason)));
            // If the connection broke meanwhile, the caller is no longer waiting.
            let _ = self.push(|state| {
                let has_room = state.responses.waiting.len() < WAITING_RESPONSES;
                if has_room {
                    state.responses.waiting.push_back((0, lost));
                }
                has_room
            });
        }
    }

    fn push(&self, push: impl FnOnce(&mut State) -> bool) -> Result<(), NotTaken> {
        let mut state = self.state.lock();
        if !state.open {
            return Err(NotTaken::Disconnected);
        }
        let taken = push(&mut state);
        self.wake_task(state);
        if taken { Ok(()) } else { Err(NotTaken::Full) }
    }

    /// Wakes the link's task, unless a thread is writing: that one looks at the queues afterwards.
    fn wake_task(&self, state: MutexGuard<'_, State>) {
        let is_needed = state.sender.is_some();
        drop(state);
        if is_needed {
            self.filled.notify_one();
        }
    }

    /// Makes one write, and leaves the rest to the link's task.
    fn write_now(&self, mut sender: Sender) {
        // After an error the bytes stay unsent, so the task meets the error too.
        let _ = sender.writer.write_now();
        self.put_back(sender);
    }

    fn put_back(&self, sender: Sender) {
        let mut state = self.state.lock();
        if state.connection != sender.connection {
            return;
        }
        let is_done = sender.writer.is_idle() && state.is_empty();
        (state.sender, state.is_writing_much) = (Some(sender), false);
        if !is_done {
            self.wake_task(state);
        }
    }

    /// The sender if it is not in use, with the next frame's items if it has sent the last frame.
    fn take_work(&self) -> Option<(Sender, Batch)> {
        let mut state = self.state.lock();
        let sender = state.sender.take()?;
        state.is_writing_much = state.waiting_bytes() > DIRECT_BYTES;
        let batch = if sender.writer.is_idle() { state.take_batch() } else { Batch::default() };
        Some((sender, batch))
    }
}

/// An outbox with a connection, for the link's task. Dropping it closes the connection's writing end;
/// the requests that never left stay for [`Outbox::close`].
pub(super) struct Opened<'a> {
    outbox: &'a Outbox,
}

impl Opened<'_> {
    /// Writes the items that other threads queue, until the connection fails.
    pub(super) async fn write(&self) -> io::Error {
        loop {
            self.outbox.filled.notified().await;
            // Let other ready tasks add to the same frame.
            tokio::task::yield_now().await;
            let Some((mut sender, batch)) = self.outbox.take_work() else { continue };
            sender.add(batch);
            if let Err(error) = sender.writer.flush().await {
                return error;
            }
            self.outbox.put_back(sender);
        }
    }

    /// Sends a keep-alive, unless other bytes are on their way.
    pub(super) fn send_keep_alive(&self) {
        let sender = self.outbox.state.lock().take_idle_sender();
        if let Some(mut sender) = sender {
            sender.writer.add_keep_alive();
            self.outbox.write_now(sender);
        }
    }
}

impl Drop for Opened<'_> {
    fn drop(&mut self) {
        let mut state = self.outbox.state.lock();
        state.open = false;
        state.connection += 1;
        let sender = state.sender.take();
        drop(state);
        drop(sender);
    }
}

#[cfg(test)]
mod tests;
