//! Knows which branches of a Rust workflow are clean-up. A [`Branch`] is a future with a shield of its own, which
//! is the current one only while that future is polled. So a shield covers no other branch, under any combinator.

use std::cell::RefCell;
use std::pin::Pin;
use std::task::{Context, Poll};

use super::cancellation::{self, Shield};

thread_local! {
    static CURRENT: RefCell<State> = RefCell::default();
}

#[derive(Default)]
struct State {
    shield: Shield,
    /// Whether it has called `ignore_cancel` in a cancelled run.
    is_ignoring: bool,
    /// Its guards that are alive.
    guards: u32,
    /// Whether code with clean-up was suspended within it at its last poll.
    has_clean_up: bool,
}

/// The shield of the code that is running.
pub(super) fn shield() -> Shield {
    CURRENT.with_borrow(|state| if state.is_ignoring { Shield::All } else { state.shield })
}

/// Shields the rest of the current branch, and of the code that awaits it.
pub(super) fn ignore_cancel() {
    CURRENT.with_borrow_mut(|state| state.is_ignoring = true);
}

/// It begins with the shield of the code that first polls it. `#[methods]` puts one around all code with a [`Guard`].
pub struct Branch<F> {
    /// `None` only while it is dropped.
    future: Option<Pin<Box<F>>>,
    state: Option<State>,
    has_clean_up: bool,
}

impl<F> Branch<F> {
    /// Wraps code that has clean-up.
    pub fn new(future: F) -> Self {
        Self { future: Some(Box::pin(future)), state: None, has_clean_up: true }
    }

    /// Wraps any future.
    pub(super) fn plain(future: F) -> Self {
        Self { future: Some(Box::pin(future)), state: None, has_clean_up: false }
    }

    /// Wraps a workflow's function, which no other code shields.
    pub(super) fn root(future: F) -> Self {
        Self { future: Some(Box::pin(future)), state: Some(State::default()), has_clean_up: false }
    }

    /// Whether it is suspended within code that has clean-up.
    pub(super) fn may_clean_up(&self) -> bool {
        self.state.as_ref().is_some_and(|state| self.has_clean_up || state.has_clean_up)
    }
}

impl<F: Future> Future for Branch<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let state =
            self.state.take().unwrap_or_else(|| State { shield: shield(), ..State::default() });
        let mut outer = CURRENT.replace(State { has_clean_up: false, ..state });
        let polled = self.future.as_mut().map_or(Poll::Pending, |it| it.as_mut().poll(context));
        let state = CURRENT.take();
        if polled.is_ready() {
            outer.is_ignoring |= state.is_ignoring;
        } else {
            self.state = Some(state);
            outer.has_clean_up |= self.may_clean_up();
        }
        CURRENT.set(outer);
        polled
    }
}

impl<F> Drop for Branch<F> {
    fn drop(&mut self) {
        let Some(state) = self.state.take() else { return };
        if state.guards > 0 {
            cancellation::interrupt(
                "a future was dropped during its clean-up: await it to its end",
            );
        }
        // Its guards must not change the shield of the code that drops it.
        let outer = CURRENT.replace(state);
        self.future = None;
        CURRENT.set(outer);
    }
}

/// Shields the steps that its branch begins while it lives.
pub struct Guard {
    outer: Shield,
}

impl Guard {
    /// For `wf.shield`, and a block that handles an error and then passes one on.
    pub fn all() -> Self {
        Self::new(Shield::All)
    }

    /// For a block that handles an error and may go on.
    pub fn catching() -> Self {
        Self::new(Shield::Noted)
    }

    fn new(shield: Shield) -> Self {
        CURRENT.with_borrow_mut(|state| {
            let outer = state.shield;
            (state.shield, state.guards) = (outer.max(shield), state.guards + 1);
            Self { outer }
        })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|state| {
            (state.shield, state.guards) = (self.outer, state.guards.saturating_sub(1));
        });
    }
}
