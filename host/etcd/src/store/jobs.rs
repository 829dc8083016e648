//! Drives the plugin's jobs: the writes that take several commands. Wakes finish a job that no call waits for.

use std::time::{Duration, Instant};

use bytes::Bytes;
use raft_kv_plugin_etcd::protocol::{
    Answered, Refusal, Reply, Request, UNCHECKED, call_bytes,
    jobs::{BUSY, Continue, LongQuery, Outcome},
};
use raft_kv_service::Consistency;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{sleep, timeout_at},
};
use tonic::{Code, Status};

use super::{Effect, RETRY_PAUSE, Store, decode};
use crate::error;

/// The longest wait for the jobs of other calls.
const LONGEST_WAIT: Duration = Duration::from_secs(600);
/// The requests of a keyspace that may wait on a node: their bytes, and the least that each counts for.
const WAITING_BYTES: usize = 64 << 20;
const LEAST_BYTES: usize = 16 << 10;

/// What the long requests of a keyspace share on a node.
pub(crate) struct LongWork {
    /// When a call last saw a job end. Held by the call that drives one for those that wait.
    job_ended: Mutex<Option<Instant>>,
    waiting: Semaphore,
    /// The revision of the last hold, and when it was sent.
    pub(super) held: Mutex<Option<(i64, Instant)>>,
}

impl Default for LongWork {
    fn default() -> Self {
        let waiting = Semaphore::new(WAITING_BYTES);
        LongWork { job_ended: Mutex::default(), waiting, held: Mutex::default() }
    }
}

impl Store {
    /// Makes a request with the caller's `access`. One that a job holds up is repeated after the job.
    pub(super) async fn in_turn<F>(
        &self,
        bytes: usize,
        attempt: impl Fn(u64) -> F,
    ) -> Result<Bytes, Status>
    where
        F: Future<Output = Result<Bytes, Status>>,
    {
        match self.admitted(&attempt).await {
            Err(status) if status.message() == BUSY => {}
            answered => return answered,
        }
        let place = self.tenant.long_work.waiting.try_acquire_many(bytes.max(LEAST_BYTES) as u32);
        let _place = place.map_err(|_| error::too_many_requests())?;
        let latest = Instant::now() + LONGEST_WAIT;
        let deadline = self.options.deadline.map_or(latest, |own| own.min(latest));
        let waiting = async {
            let mut retry_until = self.deadline();
            let mut is_busy = true;
            loop {
                if is_busy {
                    self.wait_for_job().await?;
                    retry_until = self.deadline();
                }
                is_busy = match self.admitted(&attempt).await {
                    Err(status) if status.message() == BUSY => true,
                    // All that have waited come at once.
                    Err(status) if is_crowded(&status) && Instant::now() < retry_until => {
                        sleep(RETRY_PAUSE).await;
                        false
                    }
                    answered => return answered,
                };
            }
        };
        Box::pin(timeout_at(deadline.into(), waiting)).await.map_err(|_| error::timed_out())?
    }

    /// Runs a transaction that cannot write and exceeds one query. It holds up no write.
    pub(super) async fn query_in_steps(&self, request: &Request) -> Result<Reply, Status> {
        let Request::Txn(txn) = request else { return Err(error::foreign_reply()) };
        let status = self.query_on(&Request::Status(()), Consistency::Linearizable).await?;
        let (mut call, _hold) = (LongQuery::default(), self.hold(status.revision));
        (call.txn, call.revision) = (txn.clone(), status.revision);
        loop {
            let step = self.query_call(&call, Consistency::Linearizable).await?.answer;
            match step.reply {
                Some(reply) => return Ok(reply),
                None => call.progress = step.progress,
            }
        }
    }

    /// Of a node's calls that wait, one sends the steps.
    async fn wait_for_job(&self) -> Result<(), Status> {
        let refused = Instant::now();
        let mut ended = self.tenant.long_work.job_ended.lock().await;
        if ended.is_none_or(|ended| ended < refused) {
            let driven = self.drive(Continue::default()).await;
            // After a failure too, or each call would wait for the timeouts of those before it.
            *ended = Some(Instant::now());
            driven?;
        }
        Ok(())
    }

    /// The reply to the call's own job. A job ends whatever happens to its steps.
    pub(super) async fn follow(&self, job: Continue) -> Result<Reply, Status> {
        match self.drive(job).await {
            Ok(Outcome { reply: Some(reply), .. }) => Ok(reply),
            Ok(Outcome { code: code @ 1.., message, .. }) => {
                Err(Status::new(Code::from_i32(code.cast_signed()), message))
            }
            _ => Err(error::timed_out()),
        }
    }

    async fn drive(&self, job: Continue) -> Result<Outcome, Status> {
        loop {
            let reply = self.send(call_bytes(&job, UNCHECKED), Effect::KeepsAlive).await?;
            let outcome = decode::<Answered<Outcome>>(reply)?.answer;
            if !outcome.is_running {
                return Ok(outcome);
            }
        }
    }
}

fn is_crowded(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted && status.message() != Refusal::NoSpace.status().1
}
