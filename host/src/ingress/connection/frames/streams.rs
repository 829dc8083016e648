//! The limit of a connection's streams: its share of `max-requests`, plus its lasting calls.
//!
//! Under a fixed low limit, watches and keep-alives leave no stream for a get. Under a fixed high one, a burst
//! of calls takes all of the node's requests, instead of waiting in its client.
//!
//! A client that queues without a bound ends up sending each call just before its deadline, and resets it at once.
//! Only refusals empty that queue. So after such resets the limit rises, and the calls beyond the share are refused.
//! If the resets go on all the same, the connection has to go away.

use std::{
    collections::BTreeMap,
    io, mem,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker, ready},
    time::{Duration, Instant},
};

use futures::{FutureExt, task::AtomicWaker};
use raft_kv_common::bounds::Bound;
use tokio::task::JoinHandle;

use super::{DATA, END_STREAM, HEADERS, Head, RESET};
use crate::ingress::{connection::MAX_LOCAL_RESETS, limits::pressure::Share};

/// A smaller change of the limit is not announced, unless it is a quarter of the share.
const STEP: usize = 32;
/// Each call that is given up takes from a credit, and each answer adds to it. Refusals begin when it is used up. It
/// is at most the share and this many more.
const LEAST_CREDIT: usize = 16;
/// The limit falls again after this time, because the callers may have become patient. Refusals go on for as long
/// again, for the calls that were sent meanwhile.
const REFUSING: Duration = Duration::from_secs(1);
/// Refusals are in vain if the credit keeps running out for this long, with no longer pause than half of it. A wait
/// for a turn is no pause: the resets pile up unread, and the refusals come too late for the callers.
const IN_VAIN_AFTER: Duration = Duration::from_millis(150);
/// The limit during refusals, in full shares.
const REFUSING_SHARES: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Node,
}

/// Counts the new streams whose requests hyper has yet to hand over: those within the limit, and those beyond.
#[derive(Clone, Default)]
pub(in crate::ingress::connection) struct Excess {
    within: Arc<AtomicUsize>,
    beyond: Arc<AtomicUsize>,
}

impl Excess {
    /// Fails with the reset after which a client may send the request again.
    pub(in crate::ingress::connection) fn admit(&self) -> Result<(), h2::Error> {
        let take =
            |count: &AtomicUsize| count.try_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok();
        match take(&self.within) || !take(&self.beyond) {
            true => Ok(()),
            false => Err(h2::Reason::REFUSED_STREAM.into()),
        }
    }
}

#[derive(Default)]
struct Stream {
    ended: Option<Side>,
    is_answering: bool,
}

pub(in crate::ingress::connection) struct Streams {
    pub(in crate::ingress::connection) excess: Excess,
    share: Arc<Share>,
    /// Each admitted lasting call holds a clone, and wakes the connection.
    lasting: Weak<AtomicWaker>,
    limit: usize,
    highest_limit: usize,
    open: BTreeMap<u32, Stream>,
    /// The open streams whose answers have begun, such as pipelines and scans.
    answering: usize,
    newest: u32,
    /// The streams that were opened since the last turn, or since there was nothing to read.
    burst: usize,
    /// The turn that it waits for, and since when.
    turn: Option<(JoinHandle<()>, Instant)>,
    /// Its waits for turns since the credit was last used up.
    unread_for: Duration,
    credit: usize,
    /// When the credit was last used up, until the refusals end.
    lost_at: Option<Instant>,
    /// When it began to run out without a pause.
    losing_since: Instant,
}

impl Streams {
    pub(in crate::ingress::connection) fn new(
        share: Arc<Share>,
        lasting: &Arc<AtomicWaker>,
    ) -> Self {
        let (lasting, excess, open) = (Arc::downgrade(lasting), Excess::default(), BTreeMap::new());
        let limit = share.full();
        Streams {
            excess,
            share,
            lasting,
            limit,
            highest_limit: limit,
            open,
            answering: 0,
            newest: 0,
            burst: 0,
            turn: None,
            unread_for: Duration::ZERO,
            credit: limit + LEAST_CREDIT,
            lost_at: None,
            losing_since: Instant::now(),
        }
    }

    /// With a share that never falls.
    #[cfg(test)]
    pub(in crate::ingress::connection) fn fixed(share: usize, lasting: &Arc<AtomicWaker>) -> Self {
        let pressure = crate::ingress::limits::pressure::Pressure::new(share);
        Streams::new(Share::new(&pressure, lasting), lasting)
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// The new limit, if one has to be announced.
    pub(super) fn adjust(&mut self, connection: &Waker) -> Option<usize> {
        self.lasting.upgrade()?.register(connection);
        let lasting = self.lasting.strong_count().saturating_sub(1);
        if self.lost_at.take_if(|at| at.elapsed() > 2 * REFUSING).is_some() {
            self.share.set_refuses(false);
        }
        let is_raised = self.lost_at.is_some_and(|at| at.elapsed() < REFUSING);
        // Long answers alone could use up a lowered share.
        let (share, beside) = match self.share.lowered() {
            _ if is_raised => (REFUSING_SHARES * self.share.full(), lasting),
            Some(lowered) => (lowered, lasting.max(self.answering)),
            None => (self.share.full(), lasting),
        };
        let (wanted, step) = (share + beside, (share / 4).clamp(1, STEP));
        (self.limit < share || wanted.abs_diff(self.limit) >= step).then(|| {
            let usual = wanted.min(self.share.full() + beside);
            (self.limit, self.highest_limit) = (wanted, usual.max(self.highest_limit));
            wanted
        })
    }

    /// The highest limit that the client may know.
    fn most_streams(&self) -> usize {
        let raised = self.lost_at.map_or(0, |_| (REFUSING_SHARES - 1) * self.share.full());
        self.highest_limit + raised
    }

    /// Ready when the connection may be read.
    pub(super) fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        if self.turn.is_none() {
            self.turn = self.share.turn_after(self.burst).map(|turn| (turn, Instant::now()));
        }
        if let Some((turn, since)) = &mut self.turn {
            // It fails only if the runtime shuts down.
            let _ = ready!(turn.poll_unpin(context));
            self.unread_for += since.elapsed();
            (self.turn, self.burst) = (None, 0);
        }
        Poll::Ready(())
    }

    pub(super) fn end_burst(&mut self) {
        self.burst = 0;
    }

    /// Goes by the highest limit, since the client may not have a lowered one yet. Fails if refusals pile up.
    pub(super) fn open(&mut self, stream: u32) -> io::Result<()> {
        if stream > self.newest {
            (self.newest, self.burst) = (stream, self.burst + 1);
            self.open.insert(stream, Stream::default());
            if self.open.len() > self.most_streams() {
                self.excess.beyond.fetch_add(1, Relaxed);
            } else {
                // hyper hands over no request for a stream that it rejects itself.
                let within = self.excess.within.load(Relaxed) + 1;
                self.excess.within.store(within.min(self.most_streams()), Relaxed);
            }
        }
        if self.open.len() > self.most_streams() + MAX_LOCAL_RESETS {
            let reason = "the client opens more streams than it was allowed";
            return Err(io::Error::other(Bound::MaxRequests.refusal(reason)));
        }
        Ok(())
    }

    /// A reset after the start of an answer is no loss: it ends a watch, or the caller needs no body.
    fn note_reset(&mut self, stream: u32) {
        self.credit -= usize::from(self.open.get(&stream).is_some_and(|it| !it.is_answering));
        if self.credit == 0 {
            let (now, pause) =
                (Instant::now(), mem::take(&mut self.unread_for) + IN_VAIN_AFTER / 2);
            if self.lost_at.replace(now).is_none_or(|before| now > before + pause) {
                self.losing_since = now;
            } else if now > self.losing_since + IN_VAIN_AFTER {
                self.share.note_flood();
            }
            self.credit = LEAST_CREDIT;
            self.share.set_refuses(true);
        }
    }

    /// Follows a frame, and forgets its stream once that is reset, or both sides have ended it.
    pub(super) fn note(&mut self, head: Head, side: Side) {
        let ends = matches!(head.kind, DATA | HEADERS) && head.has(END_STREAM);
        let answers = head.kind == HEADERS && side == Side::Node;
        if !ends && !answers && head.kind != RESET {
            return;
        }
        if head.kind == RESET && side == Side::Client {
            self.note_reset(head.stream);
        }
        let Some(stream) = self.open.get_mut(&head.stream) else { return };
        if answers && !mem::replace(&mut stream.is_answering, true) {
            let most = self.share.lowered().unwrap_or(self.share.full()) + LEAST_CREDIT;
            (self.answering, self.credit) = (self.answering + 1, most.min(self.credit + 1));
        }
        if head.kind == RESET || ends && stream.ended.replace(side).is_some_and(|it| it != side) {
            self.answering -= usize::from(stream.is_answering);
            self.open.remove(&head.stream);
        }
    }
}
