//! Aborts the process when continuing would be unsafe.

use std::{
    io::{self, Write},
    process,
    sync::OnceLock,
};

static SAY: OnceLock<fn(&str)> = OnceLock::new();

/// Sets the hook that reports the reason just before an abort. It must return in bounded time and
/// must not panic, even if the output is blocked or closed: a thread stuck here would leave the
/// node half alive. Without a hook the reason goes to stderr. Only the first call has an effect.
pub fn on_abort(say: fn(&str)) {
    // The first hook stays.
    let _ = SAY.set(say);
}

/// Ends the process at once and says why.
pub(crate) fn abort(reason: &str) -> ! {
    match SAY.get() {
        Some(say) => say(reason),
        // Not `eprintln`, which panics on a broken pipe.
        None => drop(writeln!(io::stderr(), "{reason}")),
    }
    process::abort()
}
