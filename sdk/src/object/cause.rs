//! Gives each timer a random *cause* when it is set. The node derives the idempotency keys of the timer's
//! requests from it, so a timer that fires again after a restore repeats them.
//!
//! The cause has a row of its own, which a module of an older SDK ignores.

use std::cell::Cell;

use super::rows::Address;
use crate::{Buffer, Context};

type Cause = [u8; 16];

thread_local! {
    static RUNNING: Cell<Option<Cause>> = const { Cell::new(None) };
}

/// The firing of a timer, which ends when this is dropped.
pub(super) struct Firing(());

impl Drop for Firing {
    fn drop(&mut self) {
        RUNNING.set(None);
    }
}

fn row(object: Address<'_>, timer: &str) -> Buffer {
    object.scope.cause_row(object.key, timer)
}

/// Call it after the timer was set, which has checked the lengths.
pub(super) fn draw(context: &Context<'_>, object: Address<'_>, timer: &str) {
    let mut cause = Cause::default();
    crate::entropy::fill(context.seed(), context.next_generator().into(), &mut cause);
    context.put(&row(object, timer), &cause);
}

pub(super) fn forget(context: &Context<'_>, object: Address<'_>, timer: &str) {
    context.delete(&row(object, timer));
}

pub(super) fn fire(context: &Context<'_>, object: Address<'_>, timer: &str) -> Firing {
    let row = row(object, timer);
    let stored = context.get(&row).inspect(|_| context.delete(&row));
    RUNNING.set(stored.and_then(|cause| cause[..].try_into().ok()));
    Firing(())
}

/// That of the timer which is firing.
pub(super) fn running() -> Option<Cause> {
    RUNNING.get()
}
