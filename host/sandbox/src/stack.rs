//! The native stack that plugins run on: one for each thread that has run any.
//!
//! It has room for all frames that the rules allow, as [`frame`](super::frame) estimates them. Real frames
//! are far smaller, and only the pages that are touched take memory.

use std::cell::Cell;

use corosensei::{on_stack, stack::DefaultStack};

use super::error::{HostError, Stop};
use super::limits::{MAX_DEEP_RECURSION_BYTES, MAX_FRAME_BYTES, MAX_STRAIGHT_STACK_BYTES};

/// The stack for plugin code, plus a margin for the entry frames, so that the deterministic limits
/// are always reached first.
pub(super) const MAX_WASM_STACK_BYTES: usize = MAX_DEEP_RECURSION_BYTES as usize
    + (MAX_STRAIGHT_STACK_BYTES + MAX_FRAME_BYTES) as usize
    + (64 << 10);
/// For the host calls of the innermost frame.
const HOST_STACK_BYTES: usize = 1 << 20;

thread_local! {
    static STACK: Cell<Option<DefaultStack>> = const { Cell::new(None) };
}

/// Runs a call into a plugin on this thread's stack for plugins.
pub(super) fn run(call: impl FnOnce() -> wasmtime::Result<()>) -> wasmtime::Result<()> {
    let mut stack = match STACK.take() {
        Some(stack) => stack,
        None => DefaultStack::new(MAX_WASM_STACK_BYTES + HOST_STACK_BYTES).map_err(|error| {
            Stop::Host(HostError::OutOfMemory { what: "stack", source: error.into() })
        })?,
    };
    let outcome = on_stack(&mut stack, call);
    STACK.set(Some(stack));
    outcome
}

/// Gives back the pages that a deep recursion has touched.
pub(super) fn release() {
    STACK.take();
}
