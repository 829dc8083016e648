//! Accounts for the memory of unsent responses.
//!
//! A response can be a thousand times larger than its request, and is held until the client reads
//! it. The accounting is tied to the buffer: dropping the last reference releases its budget.

use std::{
    cell::RefCell,
    mem,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use raft_kv_common::{bounds::Bound, memory};
use tokio::{
    sync::Notify,
    time::{sleep, timeout_at},
};

use super::RequestLimits;
use crate::ServiceError;

/// Shorter answers are not counted: requests under way are bounded otherwise.
pub(crate) const COUNTED_BYTES: usize = 4 << 10;
/// A read is large once its answers come to this. Its short answers are counted too.
pub(crate) const LARGE_READ_BYTES: usize = 256 << 10;
/// Smaller reads are still answered up to half of the margin beyond the limit, and at most this far: twice the
/// largest reservation.
const SMALL_READS_BEYOND_BYTES: usize = 32 << 20;
/// This many margins beyond the limit, long answers of applied commands are dropped. All but the first
/// are for commands that are in a log already.
const CEILING_MARGINS: usize = 3;
/// Polling interval of a read that waits for the node's memory.
const LOOK_EVERY: Duration = Duration::from_millis(50);

thread_local! {
    /// The shares that were dropped within [`Answers::keep_room_during`]; none outside it.
    static KEPT: RefCell<Option<Vec<Share>>> = const { RefCell::new(None) };
}

/// The answers that a node holds. The second field counts the shares of one answer; see `for_one_answer`.
#[derive(Clone)]
pub struct Answers(Arc<Inner>, Option<Arc<AtomicUsize>>);

struct Inner {
    held: AtomicUsize,
    limit: usize,
    /// See [`RequestLimits::answer_margin_bytes`].
    margin: usize,
    /// The longest answer to one request.
    longest: usize,
    freed: Notify,
}

/// Bytes that are counted until this is dropped.
pub struct Share {
    bytes: usize,
    answers: Answers,
}

/// An answer, or a part of one, and its share.
struct Held {
    bytes: Bytes,
    _share: Share,
}

impl Answers {
    /// `limit` is the budget in bytes. The margin beyond it is the usual one.
    pub fn new(limit: usize) -> Self {
        Answers::within(&RequestLimits { answer_bytes: limit, ..RequestLimits::default() })
    }

    pub(super) fn within(limits: &RequestLimits) -> Self {
        let (limit, margin) = (limits.answer_bytes, limits.answer_margin_bytes);
        let (held, longest) = (AtomicUsize::new(0), limits.request_bytes);
        let inner = Inner { held, limit, margin, longest, freed: Notify::new() };
        Answers(Arc::new(inner), None)
    }

    /// The same budget, for an answer that has many shares. They do not keep each other from growing.
    pub(crate) fn for_one_answer(&self) -> Self {
        Answers(Arc::clone(&self.0), Some(Arc::default()))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.held.load(Relaxed)
    }

    /// Whether the budget rejects a response of this size.
    fn lack_room(&self, bytes: usize) -> bool {
        bytes >= COUNTED_BYTES && self.bytes() >= self.0.limit
    }

    /// Whether the node's memory rejects the answers of a read. The other parts of its batch may be held already.
    fn lack_memory(&self, bytes: usize) -> bool {
        memory::lacks_room(bytes, self.bytes().saturating_sub(self.0.longest))
    }

    /// Whether there is room for the answers of a read, of which this many bytes count.
    pub(crate) fn admit_read(&self, bytes: usize) -> bool {
        let beyond = SMALL_READS_BEYOND_BYTES.min(self.0.margin / 2);
        let is_spared = bytes < LARGE_READ_BYTES && self.excess_bytes() < beyond;
        (is_spared || !self.lack_room(bytes)) && !self.lack_memory(bytes)
    }

    /// Whether to admit a command with a variable-length response that is usually `usual_bytes`
    /// long.
    pub(crate) fn admit(&self, usual_bytes: usize) -> bool {
        !self.lack_room(usual_bytes) && self.excess_bytes() < self.0.margin
    }

    /// Whether an answer of this length has to be dropped, though its command was applied.
    pub(crate) fn overflow(&self, bytes: usize) -> bool {
        bytes >= COUNTED_BYTES && self.excess_bytes() >= CEILING_MARGINS * self.0.margin
    }

    fn excess_bytes(&self) -> usize {
        self.bytes().saturating_sub(self.0.limit)
    }

    /// Reserves room for answers that are not made yet, unless they are short.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<Share> {
        (bytes >= COUNTED_BYTES).then(|| self.share(bytes))
    }

    /// Whether they take up half of the room or more.
    pub fn are_many(&self) -> bool {
        self.bytes() >= self.0.limit / 2
    }

    /// Counts an answer for as long as any part of it is held, whether there is room or not.
    pub fn hold(&self, bytes: Bytes) -> Bytes {
        if bytes.len() < COUNTED_BYTES {
            return bytes;
        }
        self.hold_any(bytes)
    }

    /// [`Answers::hold`] for one of many answers, which is counted however short it is.
    pub(crate) fn hold_any(&self, bytes: Bytes) -> Bytes {
        let share = self.share(bytes.len());
        Bytes::from_owner(Held { bytes, _share: share })
    }

    /// Counts `bytes` against the budget until the share is dropped.
    pub fn share(&self, bytes: usize) -> Share {
        if let Some(own) = &self.1 {
            own.fetch_add(bytes, Relaxed);
        }
        self.0.held.fetch_add(bytes, Relaxed);
        Share { bytes, answers: self.clone() }
    }

    /// Runs `copy`, which drops answers before it can count their copies. Their room is given back only at
    /// its end, so that no waiting read takes it in between.
    pub fn keep_room_during<T>(copy: impl FnOnce() -> T) -> T {
        struct Restore(Option<Vec<Share>>);
        impl Drop for Restore {
            fn drop(&mut self) {
                drop(KEPT.replace(self.0.take()));
            }
        }
        let _restore = Restore(KEPT.replace(Some(Vec::new())));
        copy()
    }

    /// Waits for free budget. The caller must hold no responses, because others may wait for those.
    pub(crate) async fn room(&self, deadline: Instant) -> Result<(), ServiceError> {
        let room = async {
            loop {
                let freed = self.0.freed.notified();
                if self.bytes() >= self.0.limit {
                    freed.await;
                } else if self.lack_memory(memory::LARGE_BYTES) {
                    sleep(LOOK_EVERY).await;
                } else {
                    return;
                }
            }
        };
        let late = |_| ServiceError::of_bound(Bound::AnswerBytes);
        timeout_at(deadline.into(), room).await.map_err(late)
    }
}

impl Share {
    /// Resizes the share.
    pub fn set(&mut self, bytes: usize) {
        // Take the new share before releasing the old, so that no budget appears free in between.
        *self = self.answers.share(bytes);
    }

    /// Resizes the share of an answer that is being made. Many of those can begin while there is room, so this
    /// bounds their sum. The answer itself does not count, so that the largest answer is made on an idle node.
    ///
    /// # Errors
    /// If it would grow although the other answers are at the ceiling, or the node lacks the memory.
    pub fn try_set(&mut self, bytes: usize) -> Result<(), ServiceError> {
        let ceiling = CEILING_MARGINS * self.answers.0.margin;
        let grows = bytes > self.bytes && bytes >= COUNTED_BYTES;
        let own_bytes = self.answers.1.as_ref().map_or(self.bytes, |own| own.load(Relaxed));
        if grows && self.answers.excess_bytes().saturating_sub(own_bytes) >= ceiling {
            return Err(ServiceError::of_bound(Bound::AnswerBytes));
        }
        if grows && memory::lacks_room(bytes, self.answers.bytes().saturating_sub(own_bytes)) {
            return Err(ServiceError::of_bound(Bound::NodeMemoryBytes));
        }
        self.set(bytes);
        Ok(())
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // The thread-local is destroyed only at thread exit, outside any copy.
        let _ = KEPT.try_with(|kept| {
            if let Some(kept) = &mut *kept.borrow_mut() {
                kept.push(Share {
                    bytes: mem::take(&mut self.bytes),
                    answers: self.answers.clone(),
                });
            }
        });
        let Answers(inner, own) = &self.answers;
        let before = inner.held.fetch_sub(self.bytes, Relaxed);
        if let Some(own) = own {
            own.fetch_sub(self.bytes, Relaxed);
        }
        if before >= inner.limit && before - self.bytes < inner.limit {
            inner.freed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_answer_is_counted_until_its_last_part_is_dropped() {
        let answers = Answers::new(10_000);
        let large = Bytes::from(vec![1; 10_000]);
        let held = answers.hold(large.clone());
        let part = held.slice(5_000..5_001);
        drop(held);
        assert_eq!(answers.bytes(), 10_000);
        assert!(answers.lack_room(large.len()));
        assert!(!answers.lack_room(part.len()), "short ones need none");
        let room = answers.room(Instant::now() + Duration::from_secs(60));
        tokio::pin!(room);
        assert!(room.as_mut().now_or_never().is_none());
        drop(part);
        assert!(room.now_or_never().is_some());
        assert_eq!(answers.bytes(), 0);
    }

    #[test]
    fn no_room_opens_between_an_answer_and_its_copy() {
        let answers = Answers::new(10_000);
        let answer = answers.hold(vec![1; 10_000].into());
        let copy = Answers::keep_room_during(|| {
            let copy = Bytes::copy_from_slice(&answer);
            drop(answer);
            assert_eq!(answers.bytes(), 10_000);
            answers.hold(copy)
        });
        assert_eq!(answers.bytes(), 10_000);
        drop(copy);
        assert_eq!(answers.bytes(), 0);
    }

    #[test]
    fn short_answers_stay_as_they_are() {
        let answers = Answers::new(1);
        let short = Bytes::from_static(b"short");
        assert_eq!(answers.hold(short.clone()).as_ptr(), short.as_ptr());
        assert_eq!(answers.bytes(), 0);
    }

    #[test]
    fn commands_are_refused_long_before_their_answers_are_dropped() {
        let long = 1 << 20;
        let answers = Answers::new(long);
        let state = || (answers.admit(long), answers.admit(8), answers.overflow(long));
        assert_eq!(state(), (true, true, false));
        let _reserved = answers.reserve(long);
        assert_eq!(state(), (false, true, false));
        let mut excess = answers.share(128 << 20);
        assert_eq!(state(), (false, false, false));
        excess.set(384 << 20);
        assert_eq!(state(), (false, false, true));
        assert!(!answers.overflow(8));
    }

    #[test]
    fn an_answer_stops_growing_only_while_the_others_are_at_the_ceiling() {
        let answers = Answers::new(1 << 20);
        let (mut first, mut second) = (answers.share(0), answers.share(0));
        second.try_set(1 << 20).unwrap();
        first.try_set(400 << 20).unwrap();
        first.try_set(500 << 20).unwrap();
        assert!(second.try_set(2 << 20).is_err());
        assert_eq!(answers.bytes(), 501 << 20);
        second.try_set(1 << 19).unwrap();
        drop(first);
        second.try_set(2 << 20).unwrap();
    }

    #[test]
    fn the_shares_of_one_answer_do_not_stop_each_other() {
        let answers = Answers::new(1 << 20);
        let scan = answers.for_one_answer();
        let (mut first, mut second) = (scan.share(0), scan.share(0));
        first.try_set(500 << 20).unwrap();
        second.try_set(1 << 20).unwrap();
        assert!(answers.share(0).try_set(1 << 20).is_err());
        drop(first);
        let _other = answers.share(400 << 20);
        assert!(second.try_set(2 << 20).is_err());
    }

    #[test]
    fn all_distances_beyond_the_limit_follow_the_margin() {
        let usual = RequestLimits::default();
        let answers = Answers::within(&RequestLimits { answer_margin_bytes: 32 << 20, ..usual });
        let states = [15_usize, 16, 32, 96].map(|beyond| {
            let _unread = answers.share(usual.answer_bytes + (beyond << 20));
            (answers.admit_read(100_000), answers.admit(8), answers.overflow(100_000))
        });
        assert_eq!(
            states,
            [
                (true, true, false),
                (false, true, false),
                (false, false, false),
                (false, false, true)
            ]
        );
    }

    #[test]
    fn small_reads_go_on_while_reservations_take_up_the_room() {
        let answers = Answers::new(1 << 20);
        let admitted = || [8, 100_000, LARGE_READ_BYTES].map(|bytes| answers.admit_read(bytes));
        assert_eq!(admitted(), [true, true, true]);
        let _reserved = answers.reserve(16 << 20);
        assert_eq!(admitted(), [true, true, false]);
        let _unread = answers.share(SMALL_READS_BEYOND_BYTES);
        assert_eq!(admitted(), [true, false, false]);
    }
}
