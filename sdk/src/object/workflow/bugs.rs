//! Tells a bug, which holds a run, from an intended failure, which its code sees and may undo earlier steps for.

use std::cell::RefCell;
use std::sync::{Arc, Weak};

use super::moment::MOMENT;
use super::replay::bug;
use crate::mail::Refused;
use crate::{Failure, codes};

/// The statuses and beginnings of the refusals that no author has chosen. `errors.ts` writes the schema's.
const FAULTS: [(u32, &str); 5] = [
    (500, "internal: "),
    (404, "unknown_method: "),
    (404, "unknown_type: "),
    (400, "invalid_argument: the argument \""),
    (400, "invalid: a schema has rejected a value: "),
];

thread_local! {
    /// The internal errors that a workflow has made since it last had to wait.
    static MADE: RefCell<Vec<Weak<String>>> = const { RefCell::new(Vec::new()) };
}

/// Whether the method that a step calls had a fault, and did not mean to refuse.
pub(super) fn is_trap(Refused { code, data }: &Refused) -> bool {
    let text = String::from_utf8_lossy(data);
    let is_fault =
        |(status, start): &(u32, &str)| *code == codes::OBJECT + status && text.starts_with(start);
    *code == codes::UNREADABLE
        || FAULTS.iter().any(is_fault)
        || (text.starts_with("invalid_argument: ") && text.contains(" has no argument \""))
}

/// The part of an internal error by which a workflow's executor sees that the error still exists.
#[derive(Clone, Default)]
pub(in crate::object) struct Witness {
    _message: Option<Arc<String>>,
}

impl Witness {
    pub(in crate::object) fn of(message: &str) -> Self {
        let is_new = MOMENT.get().is_some_and(|moment| !moment.lets_bugs_pass);
        let message = is_new.then(|| Arc::new(message.to_owned()));
        MADE.with_borrow_mut(|made| made.extend(message.as_ref().map(Arc::downgrade)));
        Self { _message: message }
    }
}

/// Fails if a workflow waits while it has an internal error: it is then on its way to undo earlier steps.
pub(super) fn check_errors() -> Result<(), Failure> {
    let Some(message) = MADE.take().iter().find_map(Weak::upgrade) else { return Ok(()) };
    Err(bug(format!(
        "{message}; if this internal error is expected, drop it before the next `.await`, with `.ok()` \
         or by mapping it to a refusal"
    )))
}
