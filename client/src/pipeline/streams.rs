//! The streams to one node. A stream belongs to one keyspace, is opened when first needed, and
//! again after it broke.
//!
//! Their number is bounded, because open streams count against the connection's limit, at which
//! further calls would wait for ever. A keyspace takes over the place of an idle one, or else makes
//! unary calls.

use std::{
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use raft_kv_proto::{message, v1::PipelineRequest};
use tokio::{sync::mpsc, task::AbortHandle, time::timeout_at};
use tonic::Code;

use super::{Lost, Place, QUEUED_REQUESTS, Waiting, run};
use crate::{
    channel::{CurrentLink, Link},
    health::Health,
    request::{Reply, Request},
    rpc::Heading,
};

/// A node allows a connection at least 128 streams. Direct and forwarding ones take up to half.
const MOST_STREAMS: usize = 32;
/// A stream that was used within this time is not evicted, so that alternating keyspaces do not
/// open a stream for each request.
const KEPT_FOR: Duration = Duration::from_secs(1);

/// The direct or the forwarding streams to a node.
#[derive(Debug)]
pub(crate) struct Pipeline {
    /// Whether the node must not forward these streams' requests.
    direct: bool,
    link: Arc<CurrentLink>,
    health: Arc<Health>,
    streams: Mutex<Vec<Entry>>,
}

#[derive(Debug)]
struct Entry {
    /// The keyspace's id; `None` for whatever cluster and keyspace the endpoint leads to.
    keyspace: Option<u64>,
    used_at: Instant,
    /// Each caller holds it until its answer comes.
    open: Arc<Open>,
}

impl Entry {
    fn has_callers(&self) -> bool {
        Arc::strong_count(&self.open) > 1
    }
}

/// A stream that was opened, and may have ended since.
#[derive(Debug)]
struct Open {
    requests: mpsc::Sender<PipelineRequest>,
    waiting: Arc<Waiting>,
    task: AbortHandle,
    link: Arc<Link>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Pipeline {
    pub fn new(direct: bool, link: &Arc<CurrentLink>, health: &Arc<Health>) -> Self {
        let (link, health) = (link.clone(), health.clone());
        Self { direct, link, health, streams: Mutex::default() }
    }

    /// Sends a request to the keyspace of `heading`, and waits for the answer until `by`, or
    /// until `deadline` while a transfer arrives.
    pub async fn ask(
        &self,
        heading: &Heading,
        request: &Request,
        now: Instant,
        Range { start: by, end: deadline }: Range<Instant>,
    ) -> Result<Reply, Lost> {
        // Retry on a new stream if this one ends during the wait for queue space.
        for _ in 0..2 {
            let stream = self.open(heading, now).ok_or(Lost::NoStream)?;
            let room = match stream.requests.try_reserve() {
                Ok(room) => room,
                Err(mpsc::error::TrySendError::Closed(())) => continue,
                Err(mpsc::error::TrySendError::Full(())) => {
                    match timeout_at(by.into(), stream.requests.reserve()).await {
                        Ok(Ok(room)) => room,
                        Ok(Err(_)) => continue,
                        Err(_) => return Err(Lost::Late),
                    }
                }
            };
            let Some((tag, answer)) = stream.waiting.enter(now, by..deadline) else {
                continue;
            };
            let mut place = Place { waiting: &stream.waiting, tag: Some(tag) };
            let left = by.saturating_duration_since(now).as_millis();
            let timeout_ms = u32::try_from(left).unwrap_or(u32::MAX).max(1);
            room.send(message!(PipelineRequest {
                tag,
                request: Some(request.clone()),
                timeout_ms
            }));
            let answer = answer.await;
            place.tag = None;
            if let Ok(Ok(Reply::Error(error))) = &answer
                && Code::from(error.code) == Code::DeadlineExceeded
                && Instant::now() >= by
                && by < deadline
                && stream.link.traffic.is_steady()
            {
                // The node has timed the attempt out in place of the sweep.
                return Err(Lost::Late);
            }
            return answer.unwrap_or_else(|_| Err(Lost::Broken("it ended".into())));
        }
        Err(Lost::not_sent("the stream ends as soon as it is opened"))
    }

    /// Closes the idle streams of other keyspaces.
    pub fn close_others(&self, heading: &Heading) {
        self.lock().retain(|entry| entry.keyspace == keyspace_of(heading) || entry.has_callers());
    }

    /// The keyspace's stream, which may still be connecting; `None` at the stream limit.
    fn open(&self, heading: &Heading, now: Instant) -> Option<Arc<Open>> {
        let keyspace = keyspace_of(heading);
        let mut streams = self.lock();
        if let Some(entry) = streams.iter_mut().find(|entry| entry.keyspace == keyspace) {
            if entry.open.requests.is_closed() || entry.open.link.is_retired() {
                entry.open = self.start(heading);
            }
            entry.used_at = now;
            return Some(entry.open.clone());
        }
        if streams.len() == MOST_STREAMS {
            let is_idle = |entry: &Entry| entry.used_at + KEPT_FOR <= now && !entry.has_callers();
            let idle = streams.iter().position(is_idle)?;
            streams.swap_remove(idle);
        }
        let open = self.start(heading);
        streams.push(Entry { keyspace, used_at: now, open: open.clone() });
        Some(open)
    }

    fn start(&self, heading: &Heading) -> Arc<Open> {
        let (requests, queue) = mpsc::channel(QUEUED_REQUESTS);
        let waiting = Arc::new(Waiting::default());
        let (link, health) = (self.link.get(), self.health.clone());
        let links = (link.clone(), self.link.clone());
        let run = run(links, heading.clone(), self.direct, queue, waiting.clone(), health);
        let task = tokio::spawn(run).abort_handle();
        Arc::new(Open { requests, waiting, task, link })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn keyspace_of(heading: &Heading) -> Option<u64> {
    heading.keyspace.bound().map(|keyspace| keyspace.id)
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::v1::RoutingResponse;

    use super::*;

    /// It never yields, so no stream's task runs.
    #[tokio::test]
    async fn a_keyspace_takes_the_place_of_an_idle_stream_only() {
        let now = Instant::now();
        let pipeline = Pipeline::new(true, &CurrentLink::unused(), &Arc::new(Health::new(now)));
        let open = |id: usize, at| {
            let heading = Heading::default();
            let table =
                message!(RoutingResponse { keyspace: format!("k{id}"), keyspace_id: id as u64 });
            assert!(heading.keyspace.meet(&table));
            pipeline.open(&heading, at)
        };
        let mut callers: Vec<_> = (0..MOST_STREAMS).map(|id| open(id, now).unwrap()).collect();
        assert!(Arc::ptr_eq(&open(1, now).unwrap(), &callers[1]));
        assert!(open(MOST_STREAMS, now + KEPT_FOR).is_none(), "all have callers");
        callers.pop();
        assert!(open(MOST_STREAMS, now).is_none(), "it was just used");
        assert!(open(MOST_STREAMS, now + KEPT_FOR).is_some());
        pipeline.close_others(&Heading::default());
        assert_eq!(pipeline.lock().len(), callers.len());
    }
}
