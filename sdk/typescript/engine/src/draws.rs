//! A call's uses of the time and of entropy, which `../src/initial.ts` keeps out of a query's answer.

use std::cell::Cell;

pub const TIME: u8 = 1;
/// `Math.random`.
pub const RANDOM: u8 = 2;
/// The functions of `crypto`.
pub const SECRET: u8 = 4;

thread_local! {
    static DRAWN: Cell<u8> = const { Cell::new(0) };
    /// Added to the time while the library finds out which initial values depend on it.
    pub static SHIFT_MS: Cell<f64> = const { Cell::new(0.0) };
}

pub fn note(source: u8) {
    DRAWN.set(DRAWN.get() | source);
}

/// The sources that were used since the last look.
pub fn take() -> u8 {
    DRAWN.take()
}
