//! Workflows: `async` functions that await messages, HTTP calls, sleeps and signals, and survive crashes and
//! upgrades. They require a cluster at feature level 5.
//!
//! ```
//! use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
//! use raft_kv_sdk::{prelude::*, testing::TestObjects};
//!
//! #[object(workflows = 2)]
//! pub struct Expense {}
//!
//! #[methods]
//! impl Expense {
//!     pub fn submit(&mut self, cx: &Cx, sum: u64) {
//!         cx.start("review").review(sum);
//!     }
//!
//!     pub fn approve(&mut self, cx: &Cx, limit: u64) {
//!         cx.signal("review", "approved", limit);
//!     }
//!
//!     #[workflow]
//!     async fn review(wf: Workflow, sum: u64) -> Result<u64> {
//!         match race(wf.signal::<u64>("approved"), wf.sleep(days(3))).await {
//!             Winner::First(limit) => Ok(sum.min(limit?)),
//!             Winner::Second(slept) => Ok(slept.map(|()| 0)?),
//!         }
//!     }
//! }
//!
//! let mut expenses = TestObjects::<Expense>::new();
//! expenses.at("trip").submit(80)?;
//! expenses.at("trip").approve(50)?;
//! assert_eq!(expenses.of::<Expense>().run("trip", "review")?["result"], 50);
//! # Ok::<(), Error>(())
//! ```
//!
//! The function can be replayed from its start at any time, so it must depend only on its arguments and on
//! [`Workflow`]. `docs/workflows.md` is the manual.

mod branches;
pub(super) mod bugs;
mod cancellation;
mod children;
mod choice;
mod commit;
mod convert;
mod decision;
mod earlier;
mod entry;
mod executor;
mod futures;
mod handle;
mod holds;
mod journal;
mod keys;
mod listing;
pub(super) mod moment;
mod names;
mod pages;
mod questions;
mod races;
mod replay;
mod resume;
pub(crate) mod runs;
mod steps;
pub(crate) mod store;
pub(super) mod sweep;
pub(crate) mod turns;

use std::cell::Cell;

pub(super) use self::children::on_message;
pub(super) use self::convert::{ValuePage, convert_journal};
pub use self::futures::{Question, Step, StepError, Winner, all, race};
pub use self::handle::Workflow;
pub use self::journal::Status;
pub(super) use self::keys::note_drawn;
pub use self::listing::Run;
pub(super) use self::listing::{list, show, summary};
pub(super) use self::replay::repeats_a_step;
pub(crate) use self::runs::Token;
pub(super) use self::runs::{
    Code, advance_due, is_of_callback, on_callback, on_dropped, on_operator, on_timer,
    on_timer_dropped,
};
pub(super) use self::store::check_timer;

thread_local! {
    /// That of the running plugin.
    pub(super) static SOURCE: Cell<SourceHash> = const { Cell::new(SourceHash::NONE) };
}

/// Tells the code of a plugin's workflows from that of other versions.
#[doc(hidden)]
#[derive(Clone, Copy)]
pub struct SourceHash(pub(super) u32);

impl SourceHash {
    /// That of a plugin without workflows.
    pub const NONE: Self = Self(0);

    /// Adds a hash of more source.
    #[must_use]
    pub const fn with(self, mut source: &[u8]) -> Self {
        let mut code = self.0;
        while let [byte, rest @ ..] = source {
            (code, source) = ((code ^ *byte as u32).wrapping_mul(0x0100_0193), rest);
        }
        // A step of an older SDK has the code 0.
        Self(code | 1)
    }
}

fn source_hash() -> u32 {
    SOURCE.get().0
}

/// The functions by which a language runs workflows.
#[doc(hidden)]
pub mod __private {
    pub use super::SourceHash;
    pub use super::branches::{Branch, Guard};
    pub use super::cancellation::{
        Shield, cancel_step, ignore_cancel, lingers, restart, shield, shield_wait,
    };
    pub use super::choice::{Listener, Settled, listen, next, release};
    pub use super::decision::End;
    pub use super::executor::{Start, arguments, drive, in_method, json};
    pub use super::handle::{Awaited, Child, HasWorkflows};
    pub use super::listing::{Run, state};
    pub use super::moment::{fill_random, is_replaying, lets_bugs_pass};
    pub use super::names::forget;
    pub use super::questions::{answer, ask, is_asked};
    pub use super::replay::{blame, bug, fault, mismatch, resumable};
    pub use super::runs::{cancel, signal, start};
    pub use super::steps::{
        NEVER, call, child, http, last_response, name, patched, sleep, until, wait,
    };
}
