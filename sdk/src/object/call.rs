//! The running call of a method. Tables and [`Cx`](super::Cx) find its context here, so that they
//! need no lifetime.

use std::any::TypeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use super::initial::Draws;
use super::rows::Address;
use crate::{Context, Failure, QueryContext, codes};

thread_local! {
    static CURRENT: Cell<*const ()> = const { Cell::new(std::ptr::null()) };
}

pub(super) struct Running<'c, 'h> {
    pub(super) reader: &'c QueryContext<'h>,
    /// None in a query.
    writer: Option<&'c Context<'h>>,
    pub(super) object: Address<'c>,
    pub(super) method: &'c str,
    /// The object's added type, or `()`.
    owner: TypeId,
    /// The first failure of a function that cannot return one. It becomes the call's result.
    failure: RefCell<Option<Failure>>,
    pub(super) is_deleted: Cell<bool>,
    /// Whether the object was stored before the call.
    pub(super) exists: Cell<bool>,
    pub(super) draws: Draws,
    pub(super) indexes: super::index::Indexes,
    /// Whether a version of this plugin wrote the arguments. It is a function, since few calls need to know.
    pub(super) is_own_work: fn(&QueryContext<'_>) -> bool,
    /// The addresses of the fields that have got a new value.
    pub(super) replaced: RefCell<BTreeSet<usize>>,
    /// The workflow runs that advance when the method has returned, each with whether it has only been started.
    pub(super) due_runs: RefCell<Vec<(String, bool)>>,
}

/// Restores the previous `CURRENT` on drop, also on a panic.
struct Restore(*const ());

impl Drop for Restore {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

impl<'c, 'h> Running<'c, 'h> {
    pub(super) fn new<O: super::Methods>(
        (reader, writer): (&'c QueryContext<'h>, Option<&'c Context<'h>>),
        object: Address<'c>,
        method: &'c str,
    ) -> Self {
        let (failure, is_deleted, exists, draws) = Default::default();
        Self {
            reader,
            writer,
            object,
            method,
            owner: owner::<O>(),
            failure,
            is_deleted,
            exists,
            draws,
            indexes: Default::default(),
            is_own_work: |_| true,
            replaced: RefCell::default(),
            due_runs: RefCell::default(),
        }
    }

    /// Runs `work` as this call.
    pub(super) fn run<R>(&self, work: impl FnOnce() -> Result<R, Failure>) -> Result<R, Failure> {
        let _restore = Restore(CURRENT.replace(std::ptr::from_ref(self).cast()));
        let result = work();
        self.failure.take().map_or(result, Err).map_err(|failure| match failure.code {
            codes::UNREADABLE => {
                Failure::new(failure.code, format!("{}: {}", self.object, failure.message))
            }
            _ => failure,
        })
    }

    /// The value of a result. A failure is kept, and fails the call when its method returns.
    pub(super) fn check<R>(&self, result: Result<R, Failure>) -> Option<R> {
        result.map_err(|failure| _ = self.failure.borrow_mut().get_or_insert(failure)).ok()
    }

    /// Fails the call unless its object is of the added type `O`, or with `()` of the main one. The compiler
    /// cannot tell, since a `&Cx` may be passed to another type's helper.
    pub(super) fn require_owner<O: 'static>(&self, what: &str) {
        if self.owner != TypeId::of::<O>() {
            let message = format!(
                "{}, method {}: {what} belongs to another object type: pass `cx` only to this type's \
                 helpers, which take `&CxOf<Type>` for an added one",
                self.object, self.method
            );
            self.check::<()>(Err(Failure::new(codes::UNWRITABLE, message)));
        }
    }

    pub(super) fn is_of<O: super::Methods>(&self) -> bool {
        self.owner == owner::<O>()
    }

    pub(super) fn is_query(&self) -> bool {
        self.writer.is_none()
    }

    pub(super) fn warn(&self, problem: &str) {
        crate::warn!(self.reader, "{}, method {}: {problem}", self.object, self.method);
    }

    /// Fails the call if a row or a timer is written only to be deleted.
    pub(super) fn require_alive(&self) {
        if self.is_deleted.get() {
            let message = format!(
                "{}, method {}: a write after `cx.delete()` is deleted with the object: write first, \
                 or clear the object instead",
                self.object, self.method
            );
            self.check::<()>(Err(Failure::new(codes::UNWRITABLE, message)));
        }
    }

    pub(super) fn writer(&self) -> &Context<'h> {
        self.writer.expect("only a method with `&mut self` can write")
    }
}

fn owner<O: super::Methods>() -> TypeId {
    if O::SCOPE.is_main() { TypeId::of::<()>() } else { TypeId::of::<O>() }
}

pub(super) fn try_with<R>(work: impl FnOnce(&Running<'_, '_>) -> R) -> Option<R> {
    // SAFETY: the pointer is set only while `Running::run` borrows its target on this thread, and `work`
    // accepts any lifetimes, so no reference outlives it.
    unsafe { CURRENT.get().cast::<Running<'_, '_>>().as_ref() }.map(work)
}

/// Gives `work` the running call.
pub(super) fn with<R>(work: impl FnOnce(&Running<'_, '_>) -> R) -> R {
    try_with(work).expect("an object's tables and `cx` work only in a call: use `TestObjects`")
}

/// The key and the method of the running call, for the message of a panic.
#[cfg(target_arch = "wasm32")]
pub(crate) fn describe() -> Option<String> {
    try_with(|call| {
        // An earlier failure is the likely cause, as when a row that cannot be read is unwrapped.
        let cause = call.failure.take().map(|failure| format!(" (after: {})", failure.message));
        format!("{}, method {}{}", call.object, call.method, cause.unwrap_or_default())
    })
}
