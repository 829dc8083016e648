//! A transaction or revocation that exceeds one command runs in steps, which fronts and wakes drive.
//!
//! Invariants:
//! - at most one job runs, and meanwhile nothing else changes a key, ends a lease or compacts;
//! - its changes lie above the store's revision until its last step, so no reader sees a part of them;
//! - it can be refused only before its first change.

use prost::Message;
use raft_kv_sdk::{Context, Failure, storage::Agenda};

use super::{
    leases,
    rows::{self, JOB, JOB_REQUEST, State},
    store::Store,
    txn::{self, Progress},
    unavailable,
};
use crate::protocol::{
    Reply, TxnRequest,
    jobs::{BUSY, Continue, Outcome},
};

/// When each outcome is removed.
const OUTCOMES: Agenda<u64> = Agenda::new("outcomes");
const OUTCOME_KEPT_MS: u64 = 60_000;
const OUTCOMES_AT_ONCE: usize = 16;

#[derive(Message)]
struct Job {
    /// The changes that its revision has so far.
    #[prost(uint32, tag = "1")]
    changes: u32,
    #[prost(message, required, tag = "2")]
    progress: Progress,
}

pub(super) fn check_idle(state: &State) -> Result<(), Failure> {
    if state.job == 0 { Ok(()) } else { Err(unavailable(BUSY)) }
}

/// Runs a transaction. Without a reply, it has become a job.
pub(super) fn txn(store: &mut Store<'_, '_>, txn: &TxnRequest) -> Result<Option<Reply>, Failure> {
    let mut progress = Progress::default();
    let reply = txn::apply(store, txn, &mut progress)?;
    if reply.is_none() {
        rows::save(store.context, JOB_REQUEST, txn);
        suspend(store, progress);
    }
    Ok(reply)
}

/// Ends a lease. Without a reply, that has become a job.
pub(super) fn revoke(store: &mut Store<'_, '_>, id: i64) -> Result<Option<Reply>, Failure> {
    let mut progress = Progress::default();
    if leases::revoke(store, id, &mut progress.next)? {
        return Ok(Some(Reply::default()));
    }
    store.state.ending_lease = id;
    suspend(store, progress);
    Ok(None)
}

fn suspend(store: &mut Store<'_, '_>, progress: Progress) {
    let context = store.context;
    if store.state.job == 0 {
        store.state.job = context.random().next_u64() | 1;
    }
    rows::save(context, JOB, &Job { changes: std::mem::take(&mut store.changes), progress });
    context.wake_at(context.time_ms());
}

/// Runs one step of the job.
pub(super) fn step(store: &mut Store<'_, '_>) -> Result<(), Failure> {
    let context = store.context;
    let Job { changes, mut progress } = rows::load(context, JOB).expect("a job has its row");
    store.changes = changes;
    let ended = match store.state.ending_lease {
        0 => {
            let txn = rows::load(context, JOB_REQUEST).expect("a job has its request");
            txn::apply(store, &txn, &mut progress)
        }
        id => Ok(leases::revoke(store, id, &mut progress.next)?.then(Reply::default)),
    };
    let State { revision, compacted, job, .. } = store.state;
    let mut outcome = Outcome::default();
    match ended {
        Ok(None) => {
            suspend(store, progress);
            return Ok(());
        }
        Ok(Some(reply)) => outcome.reply = Some(Reply { revision, compacted, ..reply }),
        Err(refusal) => {
            assert_eq!(store.changes, 0, "a refusal comes before the first change");
            let (code, message) = refusal.status();
            (outcome.code, outcome.message) = (code, message.to_owned());
        }
    }
    (store.state.job, store.state.ending_lease) = (0, 0);
    context.delete(JOB);
    context.delete(JOB_REQUEST);
    // Leases, the sweep and a new generation have waited.
    context.wake_at(context.time_ms());
    rows::save(context, &rows::outcome_key(job), &outcome);
    OUTCOMES.schedule(context, context.time_ms() + OUTCOME_KEPT_MS, &job)
}

pub(super) fn go_on(store: &mut Store<'_, '_>, call: Continue) -> Result<Outcome, Failure> {
    let is_running = |state: &State| state.job != 0 && [0, state.job].contains(&call.job);
    if is_running(&store.state) {
        step(store)?;
    }
    let outcome = rows::load(store.context, &rows::outcome_key(call.job)).unwrap_or_default();
    Ok(Outcome { is_running: is_running(&store.state), ..outcome })
}

pub(super) fn forget_outcomes(context: &Context<'_>) -> Result<(), Failure> {
    for (due_ms, job) in OUTCOMES.peek_due(context, OUTCOMES_AT_ONCE)? {
        context.delete(&rows::outcome_key(job));
        OUTCOMES.remove(context, due_ms, &job)?;
    }
    OUTCOMES.rearm(context)
}
