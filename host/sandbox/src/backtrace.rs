//! The author's functions that were running when a call stopped.
//!
//! A [`Tracer`] finds them by running the call again. They are text for people: no result depends on them.

mod names;
mod tracer;

use std::fmt;

pub(super) use tracer::{MAX_STACK_FRAMES, Probe, Stack, Visited};
pub use tracer::{Trace, Tracer};

/// Distinct frames that a backtrace shows.
const MAX_SHOWN_FRAMES: usize = 16;
const NO_NAMES: &str = "the module has no function names: build it again with `raft-kv-plugin build`, \
                        or link it without stripping its `name` section";

/// A function of the author, or of a library that the author has chosen. Its texts are safe to print.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// For example `shop::Cart::checkout`.
    pub function: String,
    /// For example `src/index.ts:12`; empty if the module does not tell.
    pub place: String,
}

impl fmt::Display for Frame {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.place {
            "" => f.write_str(&self.function),
            place => write!(f, "{} ({place})", self.function),
        }
    }
}

/// The stack of a call that trapped, panicked or exceeded a limit. Any other call has an empty one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backtrace {
    frames: Vec<Frame>,
    lacks_names: bool,
}

impl Backtrace {
    /// The frames from the innermost on, without the standard library's and the SDK's.
    pub fn frames(&self) -> &[Frame] {
        &self.frames
    }

    /// How to get frames, if the module's lack of names is the reason that there are none.
    pub fn advice(&self) -> Option<&'static str> {
        self.lacks_names.then_some(NO_NAMES)
    }

    /// At most 17 lines such as `at shop::Cart::checkout`, from the innermost frame on, or else the advice.
    pub fn lines(&self) -> Vec<String> {
        let frames = self.folded().into_iter().map(|frame| format!("at {frame}"));
        frames.chain(self.advice().map(str::to_owned)).collect()
    }

    /// The same as one line of a log, if there is anything to say.
    pub(super) fn log_line(&self) -> Option<String> {
        let text = self.advice().map_or_else(|| self.folded().join(" <- "), str::to_owned);
        (!text.is_empty()).then(|| format!("backtrace: {text}"))
    }

    /// Each frame once, so that a recursion does not hide its callers.
    fn folded(&self) -> Vec<String> {
        let mut distinct: Vec<(&Frame, &str)> = Vec::new();
        for frame in &self.frames {
            match distinct.iter_mut().find(|(other, _)| *other == frame) {
                Some((_, note)) => *note = " (recursive)",
                None => distinct.push((frame, "")),
            }
        }
        let more = distinct.len().saturating_sub(MAX_SHOWN_FRAMES);
        let shown = distinct.iter().take(MAX_SHOWN_FRAMES);
        let shown = shown.map(|(frame, note)| format!("{frame}{note}"));
        shown.chain((more > 0).then(|| format!("{more} more functions"))).collect()
    }
}
