//! The callbacks of promises. A method has ended only when they have run, and fails if one of them has.

use std::cell::RefCell;

use rquickjs::{Ctx, Exception, Persistent, Result, Value};

type Kept = Persistent<Value<'static>>;

thread_local! {
    /// The rejected promises that have no handler yet, each with its reason.
    static UNHANDLED: RefCell<Vec<(Kept, Kept)>> = const { RefCell::new(Vec::new()) };
}

/// QuickJS calls this when a promise without a handler is rejected, and again if it gets one.
pub fn track<'js>(ctx: Ctx<'js>, promise: Value<'js>, reason: Value<'js>, is_handled: bool) {
    let promise = Persistent::save(&ctx, promise);
    UNHANDLED.with_borrow_mut(|unhandled| match is_handled {
        true => unhandled.retain(|(other, _)| *other != promise),
        false => unhandled.push((promise, Persistent::save(&ctx, reason))),
    });
}

/// Runs all callbacks, and says whether none of them threw.
pub fn drain(ctx: Ctx<'_>) -> bool {
    let mut has_failed = false;
    while ctx.drain_jobs().is_err() {
        has_failed = true;
    }
    !has_failed
}

/// Runs all callbacks, and throws the first exception that nothing has caught.
pub fn run(ctx: Ctx<'_>) -> Result<()> {
    let has_failed = !drain(ctx.clone());
    match UNHANDLED.take().into_iter().next() {
        Some((_, reason)) => Err(ctx.throw(reason.restore(&ctx)?)),
        None if has_failed => Err(Exception::throw_message(&ctx, "a microtask threw an exception")),
        None => Ok(()),
    }
}
