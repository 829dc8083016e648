//! The callbacks of promises. A method has ended only when they have run, and fails if one of them has.

use std::cell::RefCell;

use rquickjs::{Ctx, Exception, Persistent, Result, Value};

type Kept = Persistent<Value<'static>>;

/// The rejected promises that have no handler yet, each with its reason, and whether [`unhandled`] has given it.
pub type Rejections = Vec<(Kept, Kept, bool)>;

thread_local! {
    pub static UNHANDLED: RefCell<Rejections> = const { RefCell::new(Vec::new()) };
}

/// QuickJS calls this when a promise without a handler is rejected, and again if it gets one.
pub fn track<'js>(ctx: Ctx<'js>, promise: Value<'js>, reason: Value<'js>, is_handled: bool) {
    let promise = Persistent::save(&ctx, promise);
    UNHANDLED.with_borrow_mut(|unhandled| match is_handled {
        true => unhandled.retain(|(other, ..)| *other != promise),
        false => unhandled.push((promise, Persistent::save(&ctx, reason), false)),
    });
}

/// The reasons of the new ones, if there are any.
pub fn unhandled(ctx: Ctx<'_>) -> Result<Option<Vec<Value<'_>>>> {
    UNHANDLED.with_borrow_mut(|unhandled| {
        let new = unhandled.iter_mut().rev().map_while(|(_, reason, is_known)| {
            (!std::mem::replace(is_known, true)).then(|| reason.clone().restore(&ctx))
        });
        Ok(Some(new.collect::<Result<Vec<_>>>()?).filter(|new| !new.is_empty()))
    })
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
        Some((_, reason, _)) => Err(ctx.throw(reason.restore(&ctx)?)),
        None if has_failed => Err(Exception::throw_message(&ctx, "a microtask threw an exception")),
        None => Ok(()),
    }
}
