//! Workflows: `async` functions that await messages, HTTP calls, sleeps and signals, and survive crashes and
//! upgrades. They require a cluster at feature level 4.
//!
//! ```
//! use raft_kv_sdk::object::workflow::{Winner, Workflow, race};
//! use raft_kv_sdk::{prelude::*, testing::TestObjects};
//!
//! #[object]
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
//! The function is replayed from its start after each step, so it must depend only on its arguments and on
//! [`Workflow`]. `docs/workflows.md` is the manual.

mod convert;
mod executor;
mod futures;
mod handle;
mod journal;
mod listing;
pub(super) mod moment;
mod replay;
mod runs;
mod store;

pub(super) use self::convert::convert_journal;
pub use self::futures::{Step, StepError, Winner, all, race};
pub use self::handle::Workflow;
pub use self::journal::Status;
pub use self::listing::Run;
pub(super) use self::listing::{list, show, summary};
pub(super) use self::replay::repeats_a_step;
pub(crate) use self::runs::Token;
pub(super) use self::runs::{
    Code, advance_due, check, on_callback, on_cancel, on_dropped, on_timer, on_timer_dropped,
};
pub(super) use self::store::{check_timer, expire, summary_key};

/// The functions by which a language runs workflows.
#[doc(hidden)]
pub mod __private {
    pub use super::executor::{Start, arguments, drive, in_method, json};
    pub use super::handle::Awaited;
    pub use super::listing::{Run, state};
    pub use super::moment::{fill_random, is_replaying};
    pub use super::replay::{
        End, Settled, call, http, ignore_cancel, last_response, listen, mismatch, name, next,
        patched, sleep, wait,
    };
    pub use super::runs::{cancel, signal, start};
}
