//! A line in front of work that cannot be taken back, such as a command in a log.
//!
//! A window limits the work in flight. Further requests queue here, where they can be refused or
//! cancelled without wasted work.

mod queue;
#[cfg(test)]
mod tests;

use std::{
    iter,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use raft_kv_common::bounds::Bound;
use raft_lite::{NodeId, Tenant};
use tokio::{
    sync::oneshot,
    time::{sleep, timeout_at},
};

use crate::ServiceError;
use queue::{Arrival, Begun, Number, Queue};

pub(super) const LINES: usize = 256;
/// The time between two looks of a waiter for a new leader.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Dropping a sender refuses its caller.
type Callers = Queue<oneshot::Sender<Arc<Permit>>>;

/// Work begins while less than `size` of cost is under way. The size follows the time that work takes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    /// The size falls below `least`, down to this, only while work takes seconds, as over a full link.
    pub floor: u64,
    pub least: u64,
    pub size: u64,
    pub most: u64,
}

impl Window {
    fn fixed(size: usize) -> Self {
        let size = size as u64;
        Window { floor: size, least: size, size, most: size }
    }
}

/// What a caller asks of a line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Claim {
    pub cost: u64,
    pub deadline: Instant,
    /// It goes first, and is not refused for overload.
    pub is_urgent: bool,
    /// The node that a proposal would go to.
    pub leader: Option<NodeId>,
}

impl Claim {
    pub(crate) fn of_query(deadline: Instant, is_urgent: bool) -> Self {
        Claim { cost: 1, deadline, is_urgent, leader: None }
    }
}

/// A line for each keyspace. Those whose ids are [`LINES`] apart share one.
pub(super) struct KeyspaceLines(Vec<Arc<Line>>);

impl KeyspaceLines {
    pub(super) fn new(at_once: usize) -> Self {
        KeyspaceLines((0..LINES).map(|_| Line::new(Window::fixed(at_once))).collect())
    }

    pub(super) fn of(&self, tenant: Tenant) -> &Arc<Line> {
        &self.0[tenant.0 as usize % LINES]
    }
}

#[derive(Debug)]
pub(crate) struct Line(Mutex<Callers>);

impl Line {
    pub(crate) fn new(window: Window) -> Arc<Self> {
        Arc::new(Line(Mutex::new(Queue::new(window))))
    }

    /// Waits for a turn. The caller keeps the visit until it has its answer, and the work keeps the permit.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        claim: Claim,
    ) -> Result<(Visit<'_>, Arc<Permit>), ServiceError> {
        let (since, late) = (Instant::now(), || ServiceError::of_bound(Bound::RequestTimeout));
        if since >= claim.deadline {
            return Err(late());
        }
        let mut visit = Visit { line: self, since, number: None, permit: Weak::new() };
        let turn = {
            let mut queue = self.0.lock();
            let turn = match queue.arrive(claim, since) {
                Arrival::Begins(work) => Ok(self.permit(work)),
                Arrival::IsRefused => return Err(ServiceError::overload()),
                Arrival::Waits => {
                    let (sender, receiver) = oneshot::channel();
                    visit.number = Some(queue.push(claim, sender, since));
                    Err(receiver)
                }
            };
            // A new leader has room for those who wait.
            self.call_next(queue, since);
            turn
        };
        let permit = match turn {
            Ok(permit) => permit,
            // Boxed, so that the futures of those who need not wait stay small.
            Err(receiver) => match Box::pin(timeout_at(claim.deadline.into(), receiver)).await {
                Ok(Ok(permit)) if Instant::now() < claim.deadline => permit,
                Ok(Err(_)) => return Err(ServiceError::overload()),
                _ => return Err(late()),
            },
        };
        (visit.number, visit.permit) = (None, Arc::downgrade(&permit));
        Ok((visit, permit))
    }

    /// Has those who wait go on at a new leader, also if no other caller arrives.
    pub(crate) async fn keep_following(self: &Arc<Self>, leader: impl Fn() -> Option<NodeId>) -> ! {
        loop {
            // Boxed, so that the futures of those who need not wait stay small.
            Box::pin(sleep(LOOK_EVERY)).await;
            let (leader, now) = (leader(), Instant::now());
            let mut queue = self.0.lock();
            queue.follow(leader, now);
            self.call_next(queue, now);
        }
    }

    fn permit(self: &Arc<Self>, work: Begun) -> Arc<Permit> {
        Arc::new(Permit { line: Arc::clone(self), work, has_run: AtomicBool::new(false) })
    }

    fn call_next(self: &Arc<Self>, mut queue: MutexGuard<'_, Callers>, now: Instant) {
        let called = Vec::from_iter(iter::from_fn(|| queue.pop(now)));
        // The permit of a caller that has just left is dropped below, which takes the lock.
        drop(queue);
        for (caller, work) in called {
            if let Some(work) = work {
                drop(caller.send(self.permit(work)));
            }
        }
    }
}

/// A caller's stay. If it ends before the work does, the line has lost that caller.
pub(crate) struct Visit<'a> {
    line: &'a Line,
    since: Instant,
    number: Option<Number>,
    permit: Weak<Permit>,
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        if let Some(number) = self.number {
            self.line.0.lock().leave(number, Instant::now());
        } else if self.permit.strong_count() > 0 {
            self.line.0.lock().abandon(self.since, Instant::now());
        }
    }
}

/// A share of a line's window, until it is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    line: Arc<Line>,
    work: Begun,
    has_run: AtomicBool,
}

impl Permit {
    pub(crate) fn note_run(&self) {
        self.has_run.store(true, Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (now, mut queue) = (Instant::now(), self.line.0.lock());
        queue.end(self.work, *self.has_run.get_mut(), now);
        self.line.call_next(queue, now);
    }
}
