//! Limits the unanswered requests of a stream while its answers arrive after their deadlines.
//!
//! The node neither sees the queue here, nor that a caller of a pipeline has left. A burst is not affected: its answers come in time.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use raft_kv_proto::{
    message,
    v1::{ErrorDetail, OperationError, ResourceExhausted, error_detail::Detail},
};
use tonic::Code;

use crate::request::Reply;

/// Overload begins when the late answers outnumber the timely ones by this many.
const MOST_LATE: u32 = 8;
/// It ends after this long without a refusal.
const OVER_AFTER: Duration = Duration::from_secs(2);
/// The pace follows about this much time.
const REMEMBERED: Duration = Duration::from_secs(4);
/// This many unanswered requests are never too many.
const LEAST_UNANSWERED: u64 = 16;
const RETRY_AFTER_MS: u64 = 100;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Requests that were sent, with or without a caller.
    unanswered: u64,
    /// When those among them that were cancelled would have timed out, by tag.
    cancelled: HashMap<u64, Instant>,
    late: u32,
    overload: Option<Overload>,
}

#[derive(Debug)]
struct Overload {
    until: Instant,
    /// The pace: this many answers have come since then.
    since: Instant,
    answers: u64,
}

impl Backlog {
    pub(super) fn note_cancellation(&mut self, tag: u64, timeout: Instant) {
        self.cancelled.insert(tag, timeout);
    }

    pub(super) fn note_answer(&mut self, tag: u64, is_awaited: bool) {
        self.unanswered = self.unanswered.saturating_sub(1);
        let is_timely = is_awaited
            || self.cancelled.remove(&tag).is_some_and(|timeout| Instant::now() < timeout);
        if let Some(overload) = &mut self.overload {
            overload.answers += 1;
            return;
        }
        self.late = if is_timely { self.late.saturating_sub(1) } else { self.late + 1 };
        if self.late >= MOST_LATE {
            let since = Instant::now();
            self.late = 0;
            self.overload = Some(Overload { until: since + OVER_AFTER, since, answers: 0 });
        }
    }

    /// Counts a request as sent. Under overload it is refused if those ahead would take half of its time.
    pub(super) fn admits(&mut self, deadline: Instant) -> bool {
        if let Some(overload) = &mut self.overload {
            let now = Instant::now();
            if now >= overload.until {
                self.overload = None;
            } else if self.unanswered >= overload.answers_by(deadline, now) / 2 + LEAST_UNANSWERED {
                overload.until = now + OVER_AFTER;
                return false;
            }
        }
        self.unanswered += 1;
        true
    }
}

impl Overload {
    fn answers_by(&mut self, deadline: Instant, now: Instant) -> u64 {
        if now - self.since > REMEMBERED {
            (self.since, self.answers) = (self.since + (now - self.since) / 2, self.answers / 2);
        }
        let measured = (now - self.since).max(REMEMBERED / 16);
        (self.answers as f64 * (deadline - now).div_duration_f64(measured)) as u64
    }
}

/// The same answer as that of an overloaded node.
pub(super) fn refusal() -> Reply {
    let resource = "the client has more requests than the node serves in time (queue-delay)";
    let limit = message!(ResourceExhausted {
        resource: resource.to_owned(),
        retry_after_ms: RETRY_AFTER_MS
    });
    Reply::Error(message!(OperationError {
        code: Code::ResourceExhausted.into(),
        message: resource.to_owned(),
        detail: Some(message!(ErrorDetail { detail: Some(Detail::ResourceExhausted(limit)) })),
    }))
}
