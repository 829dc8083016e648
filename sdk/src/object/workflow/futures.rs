//! The steps of a Rust workflow as futures, their errors, and the functions that combine them.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::branches::{self, Branch};
use super::cancellation::{self, Shield};
use super::choice::{Listener, listen};
use super::decision::End;
use super::executor::{self, TASK};
use super::journal::CANCELLED;
use super::replay::{self, mismatch};
use super::{questions, steps};
use crate::Failure;
use crate::mail::{MAX_MESSAGE_LEN, MAX_STEP_ANSWER_LEN, Outcome, Refused};
use crate::object::{Answer, Error, ErrorKind, Refusal, machine::Data};

/// A step of a workflow. It begins when it is made, so two steps run at the same time if both are made before
/// the first is awaited. Dropping one does not stop its message, but [`cancel`](Self::cancel) does.
#[must_use = "the step begins at once, but only `.await` waits for it and sees its error"]
pub struct Step<T> {
    number: usize,
    is_signal: bool,
    is_taken: bool,
    /// Whether a [`Question`] answers its signal. Any other step does so by taking it.
    is_question: bool,
    /// Reads the value of a signal with a time-out, or the lack of one.
    timed: Option<Read<T>>,
}

type Read<T> = fn(Option<&[u8]>) -> Result<T, String>;

/// The reason why a step has no answer. With `?` it becomes an [`Error`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepError {
    /// It had no effect.
    Refused(Refused),
    /// It may have taken effect, so do not undo it. The text has the reason.
    Unknown(String),
    /// The run was cancelled, and the step had no effect. From now on only clean-up begins steps.
    Cancelled,
}

impl<T> Step<T> {
    pub(super) fn new(number: usize) -> Self {
        match branches::shield() {
            // Another branch has asked for a restart in this very poll.
            Shield::None if TASK.with_borrow(|task| task.restart.is_some()) => {
                cancellation::cancel_step(number);
            }
            Shield::None => {}
            shield => cancellation::shield(number, shield),
        }
        Self { number, is_signal: false, is_taken: false, is_question: false, timed: None }
    }

    pub(super) fn signal(name: &str, timed: Option<(u64, Read<T>)>) -> Self {
        let (due_ms, timed) = timed.unzip();
        let mut step = Self::new(steps::wait(name, due_ms));
        (step.is_signal, step.timed) = (true, timed);
        step
    }

    /// Stops this step alone: a request gets no further attempt, a child is cancelled, and a wait ends. Await the step
    /// to learn how it ended. Without an effect it is refused as `step_cancelled`, and a child as `child_cancelled`.
    pub fn cancel(&self) {
        cancellation::cancel_step(self.number);
    }
}

impl Step<crate::http::Response> {
    /// After [`StepError::Unknown`]: the endpoint's last response, if it gave one. Await `&mut step` to keep the step.
    #[must_use]
    pub fn last_response(&self) -> Option<crate::http::Response> {
        steps::last_response(self.number)
    }
}

impl<T: Answer> Future for Step<T> {
    type Output = Result<T, StepError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(settled) = TASK.with_borrow_mut(|task| task.settled.remove(&self.number)) else {
            TASK.with_borrow_mut(|task| task.wakers.insert(self.number, context.waker().clone()));
            listen(self.number, Listener::Awaiting);
            if branches::shield() == Shield::All {
                cancellation::shield_wait(self.number);
            }
            return Poll::Pending;
        };
        self.is_taken = true;
        let read = self.timed.unwrap_or(|answer| T::read(answer.unwrap_or_default()));
        Poll::Ready(match settled.outcome {
            None => Err(StepError::Cancelled),
            Some(Outcome::Refused(refused)) => Err(StepError::Refused(refused)),
            Some(Outcome::Unknown(reason)) => Err(StepError::Unknown(reason)),
            Some(Outcome::Done(None)) if self.timed.is_none() => Err(StepError::Unknown(format!(
                "it took effect, but its answer is too long: a step keeps {} MiB, and {} KiB of a child",
                MAX_STEP_ANSWER_LEN >> 20,
                MAX_MESSAGE_LEN >> 10
            ))),
            Some(Outcome::Done(answer)) => match read(answer.as_deref()) {
                Ok(answer) => {
                    if self.is_signal && !self.is_question {
                        questions::answer(self.number, End::Done("null".to_owned()));
                    }
                    Ok(answer)
                }
                // It may be a caller's value, which must not be able to block the run.
                Err(problem) if self.is_signal => {
                    let message = format!("the signal's value cannot be read: {problem}");
                    let error = Error::named(ErrorKind::Invalid, "invalid_signal", &message);
                    questions::answer(
                        self.number,
                        End::Failed { name: error.name().into(), message },
                    );
                    Err(StepError::Refused(Failure::from(error).into()))
                }
                Err(problem) => {
                    let step = self.number + 1;
                    replay::fault(mismatch(format!(
                        "the answer of step {step} cannot be read: {problem}"
                    )));
                    return Poll::Pending;
                }
            },
        })
    }
}

impl<T> Drop for Step<T> {
    fn drop(&mut self) {
        if !self.is_taken {
            listen(self.number, Listener::Absent);
            questions::abandon(self.number);
            if TASK.with_borrow(|task| task.wakers.contains_key(&self.number)) {
                replay::attempt(|replay| replay.check_abandoned(self.number));
            }
            TASK.with_borrow_mut(|task| {
                if task.settled.remove(&self.number).is_none() {
                    task.dropped.insert(self.number);
                }
            });
        }
    }
}

/// A signal that awaits its answer, from [`Workflow::question`](super::Workflow::question). One that is dropped fails
/// with `unanswered`.
#[must_use = "its sender waits for `answer` or `refuse`"]
pub struct Question<T> {
    value: T,
    step: usize,
}

impl<T: Data + 'static> Question<T> {
    pub(super) fn next(name: &str) -> impl Future<Output = Result<Self, StepError>> + use<T> {
        let mut signal = Step::signal(name, None);
        signal.is_question = true;
        let step = signal.number;
        async move { Ok(Self { value: signal.await?, step }) }
    }
}

impl<T> Question<T> {
    /// The value that the method has given to `cx.ask`.
    pub fn value(&self) -> &T {
        &self.value
    }

    /// Gives the question its result. After `cx.signal`, no one gets it.
    pub fn answer(self, answer: impl Data) {
        self.end(Ok(answer));
    }

    /// Lets the question fail with this error. The run goes on.
    pub fn refuse(self, error: impl Refusal) {
        self.end(Err::<(), _>(error.into()));
    }

    fn end(self, result: Result<impl Data, Error>) {
        executor::end(result).map_or_else(replay::fault, |end| questions::answer(self.step, end));
    }
}

impl<T> Drop for Question<T> {
    fn drop(&mut self) {
        questions::abandon(self.step);
    }
}

impl From<StepError> for Error {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Refused(refused) if refused.response().is_some() => {
                Self::named(ErrorKind::Precondition, "http_error", refused.failure().message)
            }
            StepError::Refused(refused) => {
                let error = refused.error();
                TASK.with_borrow_mut(|task| task.step_error = Some(error.clone()));
                error
            }
            StepError::Unknown(reason) => {
                Self::named(ErrorKind::Internal, "outcome_unknown", reason)
            }
            StepError::Cancelled => {
                Self::named(ErrorKind::Precondition, CANCELLED, "the run was cancelled")
            }
        }
    }
}

impl Refusal for StepError {}

impl fmt::Display for StepError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        Error::from(self.clone()).fmt(formatter)
    }
}

impl std::error::Error for StepError {}

/// Runs steps or `async` blocks together, and gives their results in their order. It waits for every one,
/// also after an error, so the caller knows which to undo.
pub async fn all<F: Future>(futures: impl IntoIterator<Item = F>) -> Vec<F::Output> {
    let mut futures = Vec::from_iter(futures.into_iter().map(|one| (Branch::plain(one), None)));
    poll_fn(|context| {
        let mut all = Poll::Ready(());
        for (future, result) in futures.iter_mut().filter(|(_, result)| result.is_none()) {
            match Pin::new(future).poll(context) {
                Poll::Ready(value) => *result = Some(value),
                Poll::Pending => all = Poll::Pending,
            }
        }
        all
    })
    .await;
    futures.into_iter().filter_map(|(_, result)| result).collect()
}

/// The result of [`race`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Winner<A, B> {
    /// The first future ended first, or both had ended.
    First(A),
    /// The second one did.
    Second(B),
}

/// Waits for one of two steps or `async` blocks, and drops the other. Pass `&mut step` to keep it.
///
/// A sleep or a signal must not drop a request that can change something, since that could still take effect. The
/// build refuses such a race, or else it holds the run.
pub async fn race<A: Future, B: Future>(first: A, second: B) -> Winner<A::Output, B::Output> {
    let (mut first, mut second) = (Branch::plain(first), Branch::plain(second));
    let winner = poll_fn(|context| match Pin::new(&mut first).poll(context) {
        Poll::Ready(value) => Poll::Ready(Winner::First(value)),
        Poll::Pending => Pin::new(&mut second).poll(context).map(Winner::Second),
    })
    .await;
    if branches::shield() < Shield::All && cancellation::has_seen_cancel() {
        clean_up(first).await;
        clean_up(second).await;
    }
    winner
}

/// Lets a loser clean up, since a rejected step may have decided its race. A borrowed one is not dropped.
async fn clean_up<F: Future>(mut loser: Branch<F>) {
    let is_due = |loser: &Branch<F>| std::mem::needs_drop::<F>() && loser.may_clean_up();
    poll_fn(|context| {
        if is_due(&loser) && Pin::new(&mut loser).poll(context).is_pending() && is_due(&loser) {
            return Poll::Pending;
        }
        Poll::Ready(())
    })
    .await;
}
