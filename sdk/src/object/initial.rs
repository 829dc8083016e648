//! Random values and initial values in a query, which has no entropy and stores nothing.
//!
//! A command stores all fields. Until then, a field whose default is random or the time has no lasting
//! value, so a query that uses it is refused.

use std::cell::{Cell, RefCell};

use super::json::{self, Writer};
use super::{Error, ErrorKind, call, machine::Field};
use crate::Failure;

/// A call's uses of the time and of entropy.
#[derive(Default)]
pub(super) struct Draws {
    pub(super) time: Cell<bool>,
    entropy: Cell<bool>,
    is_entropy_allowed: Cell<bool>,
    /// The fields without a lasting value.
    unsettled: RefCell<Vec<&'static str>>,
}

/// Notes that `getrandom` was called, and says whether that was for the answer of a query.
#[cfg(target_arch = "wasm32")]
pub(crate) fn note_entropy() -> bool {
    let note = |call: &call::Running<'_, '_>| {
        call.draws.entropy.set(true);
        // The check before a switch reads rows, which may draw defaults, and uses none of them.
        let is_method = !call.method.starts_with('$');
        call.is_query() && is_method && !call.draws.is_entropy_allowed.get()
    };
    call::try_with(note) == Some(true)
}

/// Lets `work` draw a query's fixed numbers. The caller keeps them from the result.
pub fn with_fixed_entropy<R>(work: impl FnOnce() -> R) -> R {
    let before = call::try_with(|call| call.draws.is_entropy_allowed.replace(true));
    let result = work();
    call::try_with(|call| call.draws.is_entropy_allowed.set(before == Some(true)));
    result
}

/// The value of a field that is not stored.
pub fn initial<T: Field>(name: &'static str, default: impl Fn() -> T) -> T {
    if call::try_with(|call| call.is_query()) != Some(true) {
        return default();
    }
    call::with(|call| {
        let Draws { time, entropy, unsettled, .. } = &call.draws;
        time.set(false);
        entropy.set(false);
        // A generator that an earlier field has seeded asks for no entropy, so two values are compared.
        let (value, other) = with_fixed_entropy(|| (default(), default()));
        let [one, other] = [&value, &other].map(|value| {
            let mut writer = Writer::new("");
            value.save(name, &mut writer).map(|()| writer.finish()).unwrap_or_default()
        });
        // An empty map may draw the keys of its hasher.
        let is_random = entropy.get() && !one.ends_with(b":{}}") && !one.ends_with(b":[]}");
        // An object that does not exist is shown as if it began now.
        if is_random || (time.get() && call.exists.get()) || !json::is_reordered(&one, &other) {
            unsettled.borrow_mut().push(name);
        }
        value
    })
}

/// Refuses a query that uses a field without a lasting value. `None` stands for all fields.
pub fn require_settled(used: Option<&[&str]>) -> Result<(), Failure> {
    call::with(|call| {
        let unsettled = call.draws.unsettled.borrow();
        let found = unsettled.iter().find(|name| used.is_none_or(|used| used.contains(name)));
        found.map_or(Ok(()), |name| {
            let message = format!(
                "the field {name} starts as a random value or a time, and is not stored yet: \
                 call any command of this object first"
            );
            Err(Error::new(ErrorKind::Precondition, message).into())
        })
    })
}
