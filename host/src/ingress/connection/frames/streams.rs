//! The limit of a connection's streams: its share of `max-requests`, plus its lasting calls.
//!
//! Under a fixed low limit, watches and keep-alives leave no stream for a get. Under a fixed high one, a burst
//! of calls takes all of the node's requests, instead of waiting in its client.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Waker,
};

use futures::task::AtomicWaker;

use super::{DATA, END_STREAM, HEADERS, Head, RESET};
use crate::{bounds::Bound, ingress::connection::MAX_LOCAL_RESETS};

/// A smaller change of the limit is not announced.
const STEP: usize = 32;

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
        let take = |count: &AtomicUsize| {
            count.fetch_update(Relaxed, Relaxed, |n| n.checked_sub(1)).is_ok()
        };
        match take(&self.within) || !take(&self.beyond) {
            true => Ok(()),
            false => Err(h2::Reason::REFUSED_STREAM.into()),
        }
    }
}

pub(in crate::ingress::connection) struct Streams {
    pub(in crate::ingress::connection) excess: Excess,
    share: usize,
    /// Each admitted lasting call holds a clone, and wakes the connection.
    lasting: Weak<AtomicWaker>,
    limit: usize,
    highest_limit: usize,
    /// By id, with the side that has ended, if one has.
    open: BTreeMap<u32, Option<Side>>,
    newest: u32,
}

impl Streams {
    pub(in crate::ingress::connection) fn new(share: usize, lasting: &Arc<AtomicWaker>) -> Self {
        let (lasting, excess, open) = (Arc::downgrade(lasting), Excess::default(), BTreeMap::new());
        Streams { excess, share, lasting, limit: share, highest_limit: share, open, newest: 0 }
    }

    pub(super) fn limit(&self) -> usize {
        self.limit
    }

    /// The new limit, if one has to be announced.
    pub(super) fn adjust(&mut self, connection: &Waker) -> Option<usize> {
        self.lasting.upgrade()?.register(connection);
        let wanted = self.share + self.lasting.strong_count().saturating_sub(1);
        (wanted.abs_diff(self.limit) >= STEP).then(|| {
            (self.limit, self.highest_limit) = (wanted, wanted.max(self.highest_limit));
            wanted
        })
    }

    /// Goes by the highest limit, since the client may not have a lowered one yet. Fails if refusals pile up.
    pub(super) fn open(&mut self, stream: u32) -> io::Result<()> {
        if stream > self.newest {
            self.newest = stream;
            self.open.insert(stream, None);
            if self.open.len() > self.highest_limit {
                self.excess.beyond.fetch_add(1, Relaxed);
            } else {
                // hyper hands over no request for a stream that it rejects itself.
                let within = self.excess.within.load(Relaxed) + 1;
                self.excess.within.store(within.min(self.highest_limit), Relaxed);
            }
        }
        if self.open.len() > self.highest_limit + MAX_LOCAL_RESETS {
            let reason = "the client opens more streams than it was allowed";
            return Err(io::Error::other(Bound::MaxRequests.refusal(reason)));
        }
        Ok(())
    }

    /// Forgets a stream once it is reset, or both sides have ended it.
    pub(super) fn note_end(&mut self, head: Head, side: Side) {
        let is_closed = match head.kind {
            DATA | HEADERS if head.has(END_STREAM) => {
                let ended = self.open.get_mut(&head.stream).and_then(|ended| ended.replace(side));
                ended.is_some_and(|other| other != side)
            }
            kind => kind == RESET,
        };
        if is_closed {
            self.open.remove(&head.stream);
        }
    }
}
