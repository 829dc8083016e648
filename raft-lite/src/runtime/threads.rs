//! The main loop of each kind of thread.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use parking_lot::Mutex;

use super::{
    cores::weigh, deferred::Deferred, inbox::Inputs, index_of, slow_lane::SlowLane,
    tenant_pool::ApplyQueue,
};
use crate::{
    applier::{Applier, ApplyTask},
    aside::Aside,
    config::Config,
    fatal,
    log_store::LogStoreError,
    reclaimer::Reclaimer,
    upkeep::Upkeep,
    work::Work,
    worker::{Input, Pause, Worker},
};

/// Inputs, and bytes of what they may add to the log, that a worker takes in before it
/// runs a round.
const INPUTS_PER_ROUND: usize = 4096;
const BYTES_PER_ROUND: usize = 64 << 20;
/// Tasks, and bytes of entries, that an applier takes as one batch: those at its
/// end are not answered before all of it is applied.
pub(super) const TASKS_PER_BATCH: usize = 256;
pub(super) const BYTES_PER_BATCH: usize = 1 << 20;
/// A worker that waited this long for its last input does not spin for the next.
const IDLE_AFTER: Duration = Duration::from_millis(5);
/// The retry interval of parked tasks.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(200);

/// Starts a thread whose panic ends the process: a node must not go on with
/// some of its threads gone.
pub(super) fn spawn(
    name: String,
    stack_bytes: Option<usize>,
    run: impl FnOnce() + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
    let mut builder = thread::Builder::new().name(name.clone());
    if let Some(bytes) = stack_bytes {
        builder = builder.stack_size(bytes);
    }
    builder.spawn(move || {
        if catch_unwind(AssertUnwindSafe(run)).is_err() {
            let what = format!("thread {name} panicked");
            fatal::abort(&format!("raft-kv: {what}; stopping at once, restart the node"));
        }
    })
}

pub(super) fn run_worker(
    mut worker: Worker,
    inbox: Inputs,
    mut deferred: Deferred,
    queues: Vec<ApplyQueue>,
    work: &Mutex<Work>,
) {
    let mut is_idle = true;
    loop {
        let mut stopping = false;
        let pause = Pause::begin(&worker);
        let patience = pause.longest.min(deferred.until_due());
        if !patience.is_zero() && inbox.is_empty() {
            work.lock().wake_ups += 1;
        }
        let began = Instant::now();
        let received = if is_idle {
            inbox.recv_without_spinning(patience)
        } else {
            inbox.recv_timeout(patience)
        };
        is_idle = began.elapsed() >= IDLE_AFTER;
        pause.end(&mut worker);
        match received {
            Ok(first) => {
                let (mut count, mut bytes) = (0, 0);
                for input in std::iter::once(first).chain(inbox.try_iter()) {
                    stopping |= matches!(input, Input::Stop);
                    count += input.count();
                    bytes += input.bytes();
                    worker.handle(input);
                    if count >= INPUTS_PER_ROUND || bytes >= BYTES_PER_ROUND {
                        break;
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => stopping = true,
        }
        match worker.round() {
            Ok(tasks) => deferred.pass(tasks, Instant::now(), |task| {
                queues[index_of(task.group(), queues.len())].send(task);
            }),
            Err(error) => give_up(&error),
        }
        if stopping {
            worker.stop();
            return;
        }
    }
}

/// Aborts: after a failed write the disk's content is unknown until a restart recovers it.
fn give_up(error: &LogStoreError) -> ! {
    let advice = "check the disk and restart the node";
    fatal::abort(&format!("raft-kv: {error}; stopping at once: {advice}"))
}

/// Gives the space of truncated logs back now and then, until the node stops.
pub(super) fn run_reclaimer(
    reclaimer: &Reclaimer,
    upkeep: &Upkeep,
    config: &Config,
    log_bytes: impl Fn() -> u64,
) {
    // The workers know the size of the recovered logs after their second compaction check.
    let measured = Instant::now() + 3 * config.tick_interval * config.compact_interval_ticks as u32;
    while upkeep.pause(config.reclaim_interval) {
        let kept_bytes = (Instant::now() >= measured).then(&log_bytes);
        if let Err(error) = reclaimer.round(kept_bytes) {
            give_up(&error);
        }
    }
}

/// Waits for the next batch of tasks. None once no more can come.
fn next_batch(tasks: &Receiver<ApplyTask>, stopping: &AtomicBool) -> Option<Vec<ApplyTask>> {
    // Dropping a task answers it, and the log has its entries.
    let first = tasks.iter().find(|_| !stopping.load(Ordering::Relaxed))?;
    let mut bytes = first.bytes();
    let mut batch = vec![first];
    while batch.len() < TASKS_PER_BATCH
        && bytes < BYTES_PER_BATCH
        && let Ok(next) = tasks.try_recv()
    {
        bytes += next.bytes();
        batch.push(next);
    }
    Some(batch)
}

pub(super) fn run_applier(
    applier: Applier,
    tasks: Receiver<ApplyTask>,
    mut slow_lane: SlowLane,
    aside: Sender<ApplyTask>,
    stopping: &AtomicBool,
) {
    while let Some(mut batch) = next_batch(&tasks, stopping) {
        slow_lane.divert(&mut batch);
        // A node that stops drops tasks in the slow lane: later ones of their group must not run here.
        if stopping.load(Ordering::Relaxed) {
            continue;
        }
        // Fails only if the thread has ended; dropping a task answers it.
        let weight = weigh(batch, |batch| applier.run(batch, |task| drop(aside.send(task))));
        slow_lane.load.note(weight);
        if weight.is_some() {
            slow_lane.cores.note_light_batch();
        }
    }
}

/// Runs long tasks in sequence, until all appliers have ended.
pub(super) fn run_aside(mut aside: Aside, tasks: Receiver<ApplyTask>, stopping: &AtomicBool) {
    while !stopping.load(Ordering::Relaxed) {
        if !aside.has_work() {
            let next = match aside.has_parked() {
                true => tasks.recv_timeout(ASK_AGAIN_AFTER),
                false => tasks.recv().map_err(|_| RecvTimeoutError::Disconnected),
            };
            match next {
                Ok(task) => aside.put(task),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
        tasks.try_iter().for_each(|task| aside.put(task));
        aside.work();
        aside.ask_again();
    }
    // Dropping a task answers it, and the log has its entries.
}
