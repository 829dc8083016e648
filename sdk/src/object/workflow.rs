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

mod children;
mod choice;
mod commit;
mod convert;
mod decision;
mod entry;
mod executor;
mod futures;
mod handle;
mod journal;
mod listing;
pub(super) mod moment;
mod pages;
mod replay;
pub(crate) mod runs;
mod steps;
pub(crate) mod store;
pub(super) mod sweep;
pub(crate) mod turns;

use std::cell::Cell;

pub(super) use self::children::on_message;
pub(super) use self::convert::{SignalPage, convert_journal};
pub use self::futures::{Step, StepError, Winner, all, race};
pub use self::handle::Workflow;
pub use self::journal::Status;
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
    /// Those of the running plugin.
    pub(super) static RULES: Cell<Rules> = const { Cell::new(Rules::NONE) };
}

/// What a plugin's workflows are subject to.
#[doc(hidden)]
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Rules {
    /// Whether it has `workflows: 2`.
    pub is_second: bool,
    /// Tells its code from that of other versions.
    pub code: u32,
}

impl Rules {
    /// Those of a plugin without workflows.
    pub const NONE: Self = Self { is_second: false, code: 0 };

    /// Adds those of another type, or a hash of the source.
    #[must_use]
    pub const fn with(self, is_second: bool, mut source: &[u8]) -> Self {
        let mut code = self.code;
        while let [byte, rest @ ..] = source {
            (code, source) = ((code ^ *byte as u32).wrapping_mul(0x0100_0193), rest);
        }
        // A step of an older SDK has the code 0.
        Self { is_second: self.is_second | is_second, code: code | 1 }
    }
}

fn rules() -> Rules {
    RULES.get()
}

/// The functions by which a language runs workflows.
#[doc(hidden)]
pub mod __private {
    pub use super::Rules;
    pub use super::choice::{Listener, Settled, listen, next, release};
    pub use super::decision::End;
    pub use super::executor::{Guard, Start, arguments, drive, in_method, json};
    pub use super::handle::{Awaited, Child, HasWorkflows};
    pub use super::listing::{Run, state};
    pub use super::moment::{fill_random, is_replaying};
    pub use super::replay::{blame, bug, fault, mismatch, resumable};
    pub use super::runs::{cancel, signal, start};
    pub use super::steps::{
        NEVER, Shield, call, cancel_again, child, http, ignore_cancel, last_response, name,
        patched, shield, sleep, until, wait,
    };
}
