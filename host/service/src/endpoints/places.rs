//! A semaphore whose waiters take turns: keyspaces, then first attempts and retries, then their lines, then senders.
//!
//! A free place goes to the one at each step that holds the fewest, and among those to the one that was served
//! longest ago.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Instant,
};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::KeyspaceId;

/// A keyspace that holds this many places gets none of [`Reserve::ForKeyspaces`].
const FEW: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LineId {
    /// First attempts of one kind.
    First(u8),
    /// Retries after this many failures. Their lines always count as failing.
    Retry(u8),
}

impl LineId {
    fn is_retry(self) -> bool {
        matches!(self, LineId::Retry(_))
    }
}

/// Where a waiter stands.
#[derive(Clone, Copy)]
pub(super) struct Ticket {
    pub(super) keyspace: KeyspaceId,
    pub(super) line: LineId,
    pub(super) sender: u64,
    /// Until then it may overtake the backlog of a failing line.
    pub(super) new_until: Option<Instant>,
}

#[derive(Clone, Copy, Default)]
pub(super) enum Reserve {
    /// The last places are for keyspaces that hold few.
    ForKeyspaces(usize),
    /// The backlogs of failing lines leave an eighth to other calls.
    #[default]
    ForNewCalls,
}

#[derive(Default)]
pub(super) struct Places(Mutex<State>);

#[derive(Default)]
struct State {
    size: usize,
    reserve: Reserve,
    taken: usize,
    /// Numbers arrivals and admissions.
    clock: u64,
    /// Keyspaces, lines and senders are listed only while they hold a place or wait for one.
    shares: BTreeMap<KeyspaceId, Share>,
}

#[derive(Default)]
struct Share {
    usage: Usage,
    /// Those of its first attempts, and of its retries.
    halves: [Usage; 2],
    lines: BTreeMap<LineId, Line>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Usage {
    taken: usize,
    served: u64,
}

/// A round, in which each sender has one waiter, and an arrival.
type Rank = (u64, u64);

#[derive(Default)]
struct Line {
    usage: Usage,
    failing_until: Option<Instant>,
    /// That of the last admission in order.
    round: u64,
    waiting: BTreeMap<Rank, (oneshot::Sender<()>, Option<Instant>)>,
    /// Each sender's last round, and its number of places and waiters.
    senders: HashMap<u64, (u64, usize)>,
}

/// Dropping it frees the place, or leaves the line.
pub(super) struct Place {
    of: Arc<Places>,
    ticket: Ticket,
    rank: Rank,
    /// Its line counts as failing until then.
    pub(super) failing_until: Option<Instant>,
}

impl Places {
    pub(super) fn new(size: usize, reserve: Reserve) -> Self {
        Self(Mutex::new(State { size, reserve, ..State::default() }))
    }

    pub(super) fn resize(&self, size: usize) {
        let mut state = self.0.lock();
        state.size = size;
        state.admit();
    }

    pub(super) async fn take(self: Arc<Self>, ticket: Ticket) -> Place {
        let (admit, admitted) = oneshot::channel();
        let rank = self.0.lock().arrive(ticket, admit);
        let place = Place { of: self, ticket, rank, failing_until: None };
        admitted.await.expect("only its admission or its drop takes a place out of the line");
        place
    }
}

impl State {
    fn arrive(&mut self, ticket: Ticket, admit: oneshot::Sender<()>) -> Rank {
        self.clock += 1;
        let usage = Usage { taken: 0, served: self.clock };
        let share =
            self.shares.entry(ticket.keyspace).or_insert(Share { usage, ..Share::default() });
        let line = share.lines.entry(ticket.line).or_insert(Line { usage, ..Line::default() });
        let (round, count) = line.senders.entry(ticket.sender).or_default();
        (*round, *count) = (line.round.max(*round) + 1, *count + 1);
        let rank = (*round, self.clock);
        line.waiting.insert(rank, (admit, ticket.new_until));
        self.admit();
        rank
    }

    fn admit(&mut self) {
        while self.taken < self.size {
            let Some((keyspace, id, rank)) = self.next() else { return };
            let share = self.shares.get_mut(&keyspace).expect("it waits");
            let line = share.lines.get_mut(&id).expect("it waits");
            let half = &mut share.halves[usize::from(id.is_retry())];
            (self.taken, self.clock) = (self.taken + 1, self.clock + 1);
            for usage in [&mut share.usage, half, &mut line.usage] {
                *usage = Usage { taken: usage.taken + 1, served: self.clock };
            }
            if line.first() == Some(rank) {
                line.round = line.round.max(rank.0);
            }
            // If nobody listens, the place is about to be dropped.
            let _ = line.waiting.remove(&rank).expect("it waits").0.send(());
        }
    }

    fn next(&self) -> Option<(KeyspaceId, LineId, Rank)> {
        let now = Instant::now();
        let lines = self.shares.iter().flat_map(|(keyspace, share)| {
            share.lines.iter().map(move |(id, line)| {
                let is_failing = id.is_retry() || line.failing_until > Some(now);
                ((*keyspace, *id), share, line, is_failing)
            })
        });
        let failing = lines.clone().filter(|(.., is_failing)| *is_failing);
        let failing: usize = failing.map(|(_, _, line, _)| line.usage.taken).sum();
        let candidates = lines.filter_map(|((keyspace, id), share, line, is_failing)| {
            let rank = match self.reserve {
                Reserve::ForKeyspaces(last) if self.taken + last >= self.size => {
                    line.first().filter(|_| share.usage.taken < FEW)
                }
                Reserve::ForNewCalls
                    if is_failing
                        && line.usage.taken > 0
                        && failing + self.size / 8 >= self.size =>
                {
                    line.newest(now)
                }
                _ => line.first(),
            };
            let half = share.halves[usize::from(id.is_retry())];
            Some(((share.usage, half, line.usage), (keyspace, id, rank?)))
        });
        candidates.min().map(|(_, next)| next)
    }
}

impl Line {
    fn first(&self) -> Option<Rank> {
        self.waiting.keys().next().copied()
    }

    /// The last arrival among the senders' first waiters, while it is new.
    fn newest(&self, now: Instant) -> Option<Rank> {
        let (rank, (_, new_until)) = self.waiting.range(..(self.round + 2, 0)).next_back()?;
        (*new_until > Some(now)).then_some(*rank)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        const LISTED: &str = "it is listed while it has a place";
        let (state, Ticket { keyspace, line: id, sender, .. }) =
            (&mut *self.of.0.lock(), self.ticket);
        let share = state.shares.get_mut(&keyspace).expect(LISTED);
        let line = share.lines.get_mut(&id).expect(LISTED);
        line.failing_until = line.failing_until.max(self.failing_until);
        if line.waiting.remove(&self.rank).is_none() {
            let half = &mut share.halves[usize::from(id.is_retry())];
            [&mut line.usage, half, &mut share.usage].into_iter().for_each(|it| it.taken -= 1);
            state.taken -= 1;
        }
        let (_, count) = line.senders.get_mut(&sender).expect(LISTED);
        *count -= 1;
        if *count == 0 {
            line.senders.remove(&sender);
        }
        if line.senders.is_empty() {
            share.lines.remove(&id);
        }
        if share.lines.is_empty() {
            state.shares.remove(&keyspace);
        }
        state.admit();
    }
}

#[cfg(test)]
mod tests {
    use std::{pin::Pin, time::Duration};

    use futures::FutureExt;

    use super::{LineId::*, *};

    type Waiter = Pin<Box<dyn Future<Output = Place>>>;

    /// Its place if one is free, or else its wait.
    fn arrive(
        places: &Arc<Places>,
        line: LineId,
        sender: u64,
        is_new: bool,
    ) -> Result<Place, Waiter> {
        let new_until = is_new.then(|| Instant::now() + Duration::from_secs(3600));
        let ticket = Ticket { keyspace: KeyspaceId(1), line, sender, new_until };
        let mut waiter: Waiter = Box::pin(Arc::clone(places).take(ticket));
        (&mut waiter).now_or_never().ok_or(waiter)
    }

    #[test]
    fn senders_take_turns() {
        let places = Arc::new(Places::new(1, Reserve::ForNewCalls));
        let mut running = arrive(&places, First(0), 9, true).ok();
        let wait = |sender| (sender, arrive(&places, First(0), sender, true).err().unwrap());
        let (mut waiters, mut order) = (Vec::from([1, 1, 1, 2, 2, 3].map(wait)), Vec::new());
        while !waiters.is_empty() {
            running.take();
            let next = waiters.iter_mut().position(|(_, waiter)| {
                running = waiter.now_or_never();
                running.is_some()
            });
            order.push(waiters.remove(next.unwrap()).0);
        }
        assert_eq!(order, [1, 2, 3, 1, 2, 1]);
        drop(running);
        assert!(places.0.lock().shares.is_empty());
    }

    #[test]
    fn retries_and_the_backlog_of_a_failing_line_leave_room_for_a_new_call() {
        for line in [Retry(1), First(0)] {
            let places = Arc::new(Places::new(8, Reserve::ForNewCalls));
            let mut failed = arrive(&places, line, 0, false).ok().unwrap();
            let mut backlog =
                Vec::from_iter((1..6).map(|sender| arrive(&places, line, sender, false)));
            failed.failing_until = Some(Instant::now() + Duration::from_secs(3600));
            drop(failed);
            backlog.extend((6..100).map(|sender| arrive(&places, line, sender, false)));
            assert_eq!(backlog.iter().flatten().count(), 7);
            assert!(arrive(&places, First(0), 100, true).is_ok());
            assert!(arrive(&places, First(1), 100, false).is_ok());
        }
    }
}
