//! Exactly-once writes: the client's sessions, their sequence numbers, and the outstanding writes.
//!
//! The cluster keeps a session's results from its oldest outstanding write on. Each slot has its
//! own session, so that a write stuck on a leaderless shard holds up no others. Beyond 256 slots,
//! neighbouring slots share a session, as they mostly share a shard.
//!
//! A forked or cloned process has the same sessions, and nothing tells it so. A sequence number is therefore the
//! write's count in its high half, and a fresh nonce in its low half: the copies' writes are not taken for
//! retries of each other. Once one copy has acknowledged a count, the shard refuses it to the others, which
//! [leave](Session::leave) the session.
//!
//! Invariants:
//! - A session never reuses a sequence number.
//! - `acked_below` never exceeds the number of a write whose caller still waits
//!   for its result. A write is outstanding until its [`Ticket`] is dropped,
//!   whether it was answered, given up or cancelled.
//! - A retry carries an identical [`Once`].
//! - A write that ends without a known outcome is *abandoned*. Later writes of its key or `{tag}`
//!   wait until their `acked_below` passes it, so it cannot take effect after them.

use std::{
    array,
    collections::{BTreeMap, VecDeque},
    num::NonZeroU32,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raft_kv_proto::{message, slot_of, v1::Once};
use tokio::sync::Notify;

use crate::{
    error::{Error, Result},
    identity,
};

/// A write stays valid this long beyond its request timeout, to allow for clock skew and delayed
/// duplicates.
pub(crate) const VALIDITY_SLACK: Duration = Duration::from_secs(30);
/// The cap on the request timeout's share of a write's validity. Nodes refuse more than an hour.
pub(crate) const LONGEST_VALIDITY: Duration = Duration::from_secs(50 * 60);
/// The default number of slots.
const SESSIONS: usize = 256;

/// The sessions of one client in one keyspace, each made when first needed. Clones share them.
#[derive(Debug)]
pub(crate) struct Sessions([OnceLock<Arc<Session>>; SESSIONS]);

/// The session of one slot, or of neighbouring slots.
#[derive(Debug)]
pub(crate) struct Session {
    window: Mutex<Window>,
    /// Whether the window has abandoned writes. It changes only under the window's lock.
    has_abandoned: AtomicBool,
    /// Notified when a write ends while one in the window is abandoned.
    moved: Notify,
}

/// The unsettled sequence numbers. They are removed in order, in amortised constant time.
#[derive(Debug)]
struct Window {
    /// The session's id, and the last number before that was drawn. Counts begin there.
    id: u64,
    base: u64,
    /// The least outstanding number; the next to be given if none is.
    first: u64,
    /// Whether `first` and those after it are outstanding, and their tags. The front always is.
    outstanding: VecDeque<(bool, Tag)>,
    /// Each tag's highest abandoned number in the window.
    abandoned: BTreeMap<Tag, u64>,
}

/// A hash of a key's `{tag}`, or of a key without one.
type Tag = u32;

fn tag_of(key: &[u8]) -> Tag {
    slot_of(key, u32::MAX)
}

/// The sequence number of one write. It is outstanding until this is dropped.
#[derive(Debug)]
pub(crate) struct Ticket {
    session: Arc<Session>,
    number: u64,
    once: Once,
    has_outcome: bool,
}

impl Sessions {
    /// Sessions that no other client has.
    pub fn new() -> Self {
        Self(array::from_fn(|_| OnceLock::new()))
    }

    /// A number for a write of `key`, valid until `not_after_ms` by the cluster's
    /// clock, in milliseconds since 1970. `slots` is the keyspace's number of slots, if known.
    /// Writes that begin together can share their [`identity::nonce`].
    pub fn begin(
        &self,
        key: &[u8],
        slots: Option<NonZeroU32>,
        not_after_ms: u64,
        nonce: u32,
    ) -> Ticket {
        Session::begin(self.of(key, slots), tag_of(key), not_after_ms, nonce)
    }

    pub fn of(&self, key: &[u8], slots: Option<NonZeroU32>) -> &Arc<Session> {
        let slots = slots.map_or(SESSIONS as u32, NonZeroU32::get);
        let session = &self.0[slot_of(key, slots) as usize * SESSIONS / slots as usize];
        session.get_or_init(|| Arc::new(Session::new()))
    }
}

impl Session {
    fn new() -> Self {
        let window = Window {
            id: identity::unique(),
            base: 0,
            first: 1,
            outstanding: VecDeque::new(),
            abandoned: BTreeMap::new(),
        };
        Self {
            window: Mutex::new(window),
            has_abandoned: AtomicBool::new(false),
            moved: Notify::new(),
        }
    }

    /// Whether an outstanding write keeps an abandoned one of this key's tag unacknowledged.
    pub fn is_blocked(&self, key: &[u8]) -> bool {
        self.has_abandoned.load(Ordering::Relaxed) && self.last_abandoned(key) != 0
    }

    fn last_abandoned(&self, key: &[u8]) -> u64 {
        self.window().abandoned.get(&tag_of(key)).copied().unwrap_or(0)
    }

    /// Resolves when the window has passed the writes of this key's tag that are abandoned by now.
    pub async fn unblocked(&self, key: &[u8]) {
        let abandoned = self.last_abandoned(key);
        loop {
            let moved = self.moved.notified();
            if self.window().first > abandoned {
                return;
            }
            moved.await;
        }
    }

    fn end(&self, number: u64, has_outcome: bool) {
        let mut window = self.window();
        window.settle(number, has_outcome);
        if !has_outcome || self.has_abandoned.load(Ordering::Relaxed) {
            self.has_abandoned.store(!window.abandoned.is_empty(), Ordering::Relaxed);
            self.moved.notify_waiters();
        }
    }

    /// Gives later writes another id than `shared`, which another copy of the process uses too.
    pub fn leave(&self, shared: u64) {
        let mut window = self.window();
        if window.id == shared {
            window.draw_id();
        }
    }

    fn begin(this: &Arc<Self>, tag: Tag, not_after_ms: u64, nonce: u32) -> Ticket {
        let mut window = this.window();
        let number = window.next();
        if number - window.base > u32::MAX.into() {
            window.draw_id();
        }
        window.outstanding.push_back((true, tag));
        let least_of = |number: u64| number.saturating_sub(window.base) << u32::BITS;
        let (sequence, acked_below) = (least_of(number) | u64::from(nonce), least_of(window.first));
        let once = message!(Once { session: window.id, sequence, not_after_ms, acked_below });
        Ticket { session: this.clone(), number, once, has_outcome: false }
    }

    fn window(&self) -> MutexGuard<'_, Window> {
        self.window.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ticket {
    /// The deduplication header to send with the write.
    pub fn once(&self) -> Once {
        self.once
    }

    /// Ends the write with its result. A ticket that is only dropped counts as abandoned.
    pub fn end<T>(mut self, result: &Result<T>) {
        self.has_outcome = !result.as_ref().is_err_and(Error::may_have_taken_effect);
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.session.end(self.number, self.has_outcome);
    }
}

impl Window {
    fn next(&self) -> u64 {
        self.first + self.outstanding.len() as u64
    }

    fn draw_id(&mut self) {
        (self.id, self.base) = (identity::unique(), self.next() - 1);
    }

    fn settle(&mut self, number: u64, has_outcome: bool) {
        let place = usize::try_from(number - self.first).expect("the window fits in memory");
        self.outstanding[place].0 = false;
        if !has_outcome {
            let last = self.abandoned.entry(self.outstanding[place].1).or_default();
            *last = number.max(*last);
        }
        while let Some(&(false, tag)) = self.outstanding.front() {
            if self.abandoned.get(&tag) == Some(&self.first) {
                self.abandoned.remove(&tag);
            }
            self.outstanding.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    fn session() -> Arc<Session> {
        Arc::new(Session::new())
    }

    fn begin(session: &Arc<Session>) -> Ticket {
        Session::begin(session, 0, 7, 0)
    }

    #[test]
    fn numbers_begin_at_one_and_sessions_differ() {
        let session = session();
        let (first, second) = (begin(&session), begin(&session));
        assert_eq!((first.once().sequence, second.once().sequence), (1 << 32, 2 << 32));
        assert_eq!(first.once().session, second.once().session);
        assert_ne!(first.once().session, 0);
        assert_ne!(first.once().session, begin(&self::session()).once().session);
    }

    #[test]
    fn a_session_gets_another_id_once_if_it_is_shared_and_when_its_counts_are_used_up() {
        let session = session();
        let first = begin(&session);
        session.leave(first.once().session);
        let second = begin(&session).once();
        session.leave(first.once().session);
        assert_ne!(second.session, first.once().session);
        assert_eq!((second.sequence, second.acked_below), (1 << 32, 0));
        assert_eq!(begin(&session).once().session, second.session);
        drop(first);
        session.window().first = 1 << 32;
        let (last, next) = (begin(&session).once(), begin(&session).once());
        assert_eq!((last.session, last.sequence >> 32), (second.session, u32::MAX.into()));
        assert!(next.session != last.session && next.sequence == 1 << 32, "{next:?}");
    }

    #[test]
    fn keys_of_one_slot_share_a_session_and_others_do_not() {
        let sessions = Sessions::new();
        let once = |key: &str| sessions.begin(key.as_bytes(), None, 7, 0).once();
        let stuck = sessions.begin(b"{a}1", None, 7, 0);
        assert_eq!(once("{a}2").session, stuck.once().session);
        assert_eq!(once("{a}2").acked_below >> 32, 1, "the first is outstanding");
        assert_ne!(once("b").session, stuck.once().session);
        assert_eq!(once("b").acked_below >> 32, 2, "it has nothing to do with that");
    }

    #[test]
    fn only_neighbouring_slots_share_a_session_whatever_the_number_of_slots() {
        for slots in [7_u32, 100, 256, 1000, 16_384] {
            let sessions = Sessions::new();
            let mut first_slots = HashMap::new();
            for key in (0..2000_u32).map(u32::to_be_bytes) {
                let session = sessions.begin(&key, NonZeroU32::new(slots), 7, 0).once().session;
                let slot = slot_of(&key, slots);
                let first = *first_slots.entry(session).or_insert(slot);
                assert!(
                    slot.abs_diff(first) < slots.div_ceil(256),
                    "{slot} and {first} of {slots}"
                );
            }
        }
    }

    #[test]
    fn nothing_outstanding_is_ever_acknowledged() {
        let session = session();
        let acked_below = || begin(&session).once().acked_below >> 32;
        let first = begin(&session);
        let second = begin(&session);
        let third = begin(&session);
        assert_eq!(acked_below(), 1);
        drop(second);
        assert_eq!(acked_below(), 1, "the first is outstanding");
        drop(first);
        assert_eq!(acked_below(), 3, "the third is the least outstanding");
        drop(third);
        // The checks of the window have used up three numbers after the third ticket's.
        assert_eq!(acked_below(), 7);
    }

    #[test]
    fn a_ticket_stays_as_it_was_when_others_are_settled() {
        let session = session();
        let first = begin(&session);
        let second = begin(&session);
        let before = second.once();
        drop(first);
        assert_eq!(second.once(), before);
    }

    #[test]
    fn the_window_is_empty_once_all_is_settled() {
        let session = session();
        let tickets: Vec<Ticket> = (0..1000).map(|_| begin(&session)).collect();
        let (even, odd): (Vec<_>, Vec<_>) =
            tickets.into_iter().partition(|ticket| ticket.number % 2 == 0);
        drop(even);
        assert_eq!(session.window().outstanding.len(), 1000);
        drop(odd);
        let window = session.window();
        assert_eq!((window.first, window.outstanding.len()), (1001, 0));
        assert!(window.abandoned.is_empty());
    }
}
