//! Polls a Rust workflow, for the code that `#[workflow]` writes.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::{ManuallyDrop, take};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use super::branches::Branch;
use super::choice::{self, Settled};
use super::decision::End;
use super::replay::{bug, mismatch, resumable};
use super::runs;
use crate::object::json::{self, Members, Writer};
use crate::object::{Error, call, post::fail};
use crate::object::{machine::Data, outcome::Outcome};
use crate::{Failure, codes};

thread_local! {
    pub(super) static TASK: RefCell<Task> = RefCell::default();
}

/// The state that a workflow's steps share with its executor.
#[derive(Default)]
pub(super) struct Task {
    pub(super) settled: BTreeMap<usize, Settled>,
    pub(super) wakers: BTreeMap<usize, Waker>,
    /// The pending steps whose futures were dropped.
    pub(super) dropped: BTreeSet<usize>,
    /// The last error that was made of a step's.
    pub(super) step_error: Option<Error>,
    /// The arguments of a restart.
    pub(super) restart: Option<String>,
}

struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a workflow's future until it ends or has to wait.
pub fn drive<R: Outcome + 'static>(
    future: impl Future<Output = R> + 'static,
) -> Result<Option<End>, Failure> {
    // A suspended run has not ended, so the destructors of its variables must not run.
    let mut future = ManuallyDrop::new(Box::pin(Branch::root(future)));
    let (woken, mut task) = (Arc::new(Woken(AtomicBool::new(true))), Task::default());
    resumable(move || {
        TASK.set(take(&mut task));
        let end = poll(future.as_mut(), &woken);
        task = TASK.take();
        end
    })
}

fn poll<R: Outcome>(
    mut future: Pin<&mut impl Future<Output = R>>,
    woken: &Arc<Woken>,
) -> Result<Option<End>, Failure> {
    let waker = Waker::from(Arc::clone(woken));
    loop {
        while woken.0.swap(false, Ordering::Relaxed) {
            let polled = future.as_mut().poll(&mut Context::from_waker(&waker));
            let checked = super::bugs::check_errors();
            if polled.is_pending() {
                checked?;
            }
            if let Some(arguments) = TASK.with_borrow_mut(|task| task.restart.take()) {
                return Ok(Some(End::Restart(arguments)));
            }
            if let Poll::Ready(result) = polled {
                return end(result).map(Some);
            }
        }
        let Some(settled @ Settled { step, .. }) = choice::next() else { return Ok(None) };
        let waiting = TASK.with_borrow_mut(|task| {
            if !task.dropped.remove(&step) {
                task.settled.insert(step, settled);
            }
            task.wakers.remove(&step)
        });
        waiting.into_iter().for_each(Waker::wake);
    }
}

pub(super) fn end(result: impl Outcome) -> Result<End, Failure> {
    let error = match result.respond() {
        Ok(json) => return Ok(End::Done(String::from_utf8_lossy(json.as_bytes()).into_owned())),
        Err(failure) if failure.code == codes::UNWRITABLE => return Err(failure),
        Err(failure) => Error::from(failure),
    };
    let is_own = TASK.with_borrow(|task| task.step_error.as_ref() != Some(&error));
    if is_own && error.name() == "internal" {
        return Err(bug(error.message()));
    }
    Ok(End::Failed { name: error.name().to_owned(), message: error.message().to_owned() })
}

/// Gives `read` a run's stored arguments.
pub fn arguments<R>(
    stored: &str,
    read: impl FnOnce(&mut Members<'_>) -> Result<R, Failure>,
) -> Result<R, Failure> {
    let mut members =
        Members::parse(stored.as_bytes()).map_err(|error| mismatch(error.to_string()))?;
    read(&mut members).map_err(|failure| mismatch(Error::from(failure).message()))
}

/// The JSON of a value that is read back later.
pub fn json(value: &impl Data) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    json::write_stored(&mut bytes, "the value", value)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The answer of `cx.signal`, `cx.cancel` and the like. A failure fails the call when its method returns.
pub fn in_method<T: Default>(result: Result<T, Failure>) -> T {
    result.map_err(fail).unwrap_or_default()
}

/// The name of a run that is about to start.
pub struct Start(pub String);

impl Start {
    /// Starts a workflow of the added type `O`, or with `()` of the main one.
    pub fn workflow<O: 'static>(
        self,
        workflow: &str,
        arguments: impl FnOnce(&mut Writer) -> Result<(), Failure>,
    ) {
        call::with(|call| call.require_owner::<O>("the workflow"));
        let mut writer = Writer::new("");
        arguments(&mut writer)
            .and_then(|()| {
                runs::start(&self.0, workflow, &String::from_utf8_lossy(&writer.finish()))
            })
            .unwrap_or_else(fail);
    }
}
