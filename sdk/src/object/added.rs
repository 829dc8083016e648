//! The types that a plugin has beside its main one. A call names one before its method: `Stock.reserve`.

use std::cell::Cell;
use std::marker::PhantomData;
use std::ops::Deref;

use super::describe::{self, Description};
use super::inspect::{self, Reader};
use super::machine::{self, Access};
use super::{Cx, Error, ErrorKind, Methods, Timer, callback, cx, json, workflow};
use crate::timers::Scope;
use crate::{Context, Failure, Response, codes};

/// An added type with its code. A plugin without one contains none of this.
pub struct AddedType {
    pub(super) scope: &'static Scope,
    pub(super) call: fn(&'static Scope, Access<'_, '_>, &[u8]) -> Result<Response, Failure>,
    pub(super) on_timer: fn(&'static Scope, &Context<'_>, &str) -> Result<(), Failure>,
    pub(super) on_callback: fn(&'static Scope, &Context<'_>, &str) -> Result<Response, Failure>,
    pub(super) replay: workflow::Code,
    uses: Uses,
    pub(super) check: Reader,
    pub(super) show: Reader,
    pub(super) describe: fn(&mut Description) -> serde_json::Value,
}

impl AddedType {
    /// A type of `#[object(with(..))]`.
    pub const fn new<O: Methods>() -> Self {
        assert!(!O::SCOPE.is_main(), "a type in `with(..)` requires `#[object(added)]`");
        Self::in_scope::<O>(O::SCOPE)
    }

    /// A type that is declared at run time. The caller has checked its name.
    pub fn declared<O: Methods>(name: &str) -> Self {
        let timers = format!("raftkv:timers:{name}").leak();
        let failures = format!("{timers}:failed").leak();
        Self::in_scope::<O>(Box::leak(Box::new(Scope::new(
            name.to_owned().leak(),
            timers,
            failures,
        ))))
    }

    const fn in_scope<O: Methods>(scope: &'static Scope) -> Self {
        Self {
            scope,
            call: machine::call::<O>,
            on_timer: machine::on_timer::<O>,
            on_callback: callback::run::<O>,
            replay: O::__replay,
            uses: Uses::of::<O>(),
            check: inspect::check::<O>,
            show: inspect::show::<O>,
            describe: describe::object_type::<O>,
        }
    }

    /// Whether the plugin with this main type has workflows, but no `workflows = 2`.
    pub const fn lacks_rules<O: Methods>() -> bool {
        let uses = uses::<O>();
        uses.workflows && !uses.accepts_rules
    }

    /// Fails to compile if two types would share their rows, or differ only in the case of their names.
    pub const fn check_names(main: &str, mut types: &[Self]) {
        let mut name = main;
        while let [next, rest @ ..] = types {
            let mut at = 0;
            while at < types.len() {
                assert!(
                    !types[at].scope.name.eq_ignore_ascii_case(name),
                    "two object types have the same name: give one `#[object(added, name = \"Other\")]`"
                );
                at += 1;
            }
            (name, types) = (next.scope.name, rest);
        }
    }
}

/// The features whose code and imports a module has only if it uses them.
pub(super) struct Uses {
    pub(super) mail: bool,
    pub(super) workflows: bool,
    pub(super) web: bool,
    /// Whether a type has `workflows = 2`.
    accepts_rules: bool,
    pub(super) source: workflow::SourceHash,
}

impl Uses {
    const fn of<O: Methods>() -> Self {
        Self {
            mail: O::TAKES_MAIL || O::HAS_WORKFLOWS,
            workflows: O::HAS_WORKFLOWS,
            web: O::HAS_WEB,
            accepts_rules: O::__ACCEPTS_RULES,
            source: workflow::SourceHash::NONE
                .with(O::__CODE[0].as_bytes())
                .with(O::__CODE[1].as_bytes()),
        }
    }
}

/// The features that any type of the plugin uses.
pub(super) const fn uses<O: Methods>() -> Uses {
    let (mut all, mut types) = (Uses::of::<O>(), O::ADDED);
    while let [AddedType { uses, .. }, rest @ ..] = types {
        all.mail |= uses.mail;
        all.workflows |= uses.workflows;
        all.web |= uses.web;
        all.accepts_rules |= uses.accepts_rules;
        all.source = all.source.with(&uses.source.0.to_le_bytes());
        types = rest;
    }
    all
}

thread_local! {
    /// The added types of the running plugin. None for an added type that is tested alone.
    static LISTED: Cell<Option<&'static [AddedType]>> = const { Cell::new(None) };
}

/// Begins a command, a timer or a replay of the plugin with the main type `O`.
pub(super) fn enter<O: Methods>() {
    LISTED.set(O::SCOPE.is_main().then_some(O::ADDED));
    super::pending::wire::DECLARED.set(O::__pending());
    if const { uses::<O>().workflows } {
        workflow::SOURCE.set(O::__source());
    }
}

/// Refuses a message to a type that the running plugin lacks.
pub(super) fn check_listed(name: &str) -> Result<(), Failure> {
    let has_it = |types: &[AddedType]| types.iter().any(|added| added.scope.name == name);
    if name.is_empty() || LISTED.get().is_none_or(has_it) {
        return Ok(());
    }
    let message =
        format!("a message to {name} cannot arrive: add it to the main type's `with(..)`");
    Err(Failure::new(codes::UNWRITABLE, message))
}

pub(super) fn find<O: Methods>(name: &[u8]) -> Option<&'static AddedType> {
    O::added().iter().find(|added| added.scope.name.as_bytes() == name)
}

/// The scope of an added type, or for the empty name of the main one.
pub(super) fn scope<O: Methods>(name: &[u8]) -> Result<&'static Scope, Failure> {
    if name.is_empty() { Ok(Scope::MAIN) } else { Ok(require::<O>(name)?.scope) }
}

pub(super) fn require<O: Methods>(name: &[u8]) -> Result<&'static AddedType, Failure> {
    find::<O>(name).ok_or_else(|| {
        let (name, hint) = (String::from_utf8_lossy(name), hint::<O>());
        let message = format!("there is no added type {:?}{hint}", json::shown(&name));
        Error::named(ErrorKind::NotFound, "unknown_type", message).into()
    })
}

/// The added type that a call names, and the call without that name.
pub(super) fn addressed<O: Methods>(message: &[u8]) -> Option<(&'static AddedType, &[u8])> {
    O::added().iter().find_map(|added| {
        Some((added, message.strip_prefix(added.scope.name.as_bytes())?.strip_prefix(b".")?))
    })
}

/// The end of a message about an unknown name.
pub(super) fn hint<O: Methods>() -> String {
    let [first, ..] = O::added() else { return String::new() };
    let names = Vec::from_iter(O::added().iter().map(|added| added.scope.name)).join(", ");
    format!("; the added types are {names}, with calls such as {}.METHOD", first.scope.name)
}

/// An added type whose events are of the type `E`.
#[diagnostic::on_unimplemented(
    message = "`{E}` is not the type of events of `{Self}`",
    note = "declare it with `#[object(added, events = {E})]`"
)]
pub trait Emits<E> {}

/// A [`Cx`] with the timers and events of the added type `O`. Each `cx: &Cx` in `#[methods(added)]`
/// becomes one, so only a function outside that block has to name it.
pub struct CxOf<O>(Cx, PhantomData<fn() -> O>);

impl<O: 'static> CxOf<O> {
    #[doc(hidden)]
    pub fn __new(_: &Cx) -> &Self {
        const { &Self(Cx::new(), PhantomData) }
    }

    /// [`Cx::timer`], for the `#[timer]` methods of `O`.
    pub fn timer(&self, name: impl ToString) -> Timer<O> {
        Timer::new(name.to_string())
    }

    /// [`Cx::emit`], for the events of `O`.
    pub fn emit<E: serde::Serialize>(&self, event: E)
    where
        O: Emits<E>,
    {
        cx::emit::<O>(event);
    }
}

impl<O> Deref for CxOf<O> {
    type Target = Cx;

    fn deref(&self) -> &Cx {
        &self.0
    }
}
