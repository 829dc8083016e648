//! Lets the macros, which see only names, decide by type and warn.

#![allow(missing_docs, reason = "the tables below define each name")]

use std::marker::PhantomData;

use super::machine::Data;

/// Facts about a concrete type. An inherent constant applies if its bounds hold, and else that of
/// [`Otherwise`], which has to be in scope.
pub struct Probe<T: ?Sized>(PhantomData<T>);

macro_rules! facts {
    ($($fact:ident: [$($parameters:tt)*] $kind:ty;)*) => {
        /// The facts that do not hold.
        pub trait Otherwise {
            $(const $fact: bool = false;)*
        }

        $(impl<$($parameters)*> Probe<$kind> {
            pub const $fact: bool = true;
        })*
    };
}

facts! {
    IS_RESULT: [T, E] Result<T, E>;
    IS_DATA_RESULT: [T: Data, E: Data] Result<T, E>;
    HAS_DEFAULT: [T: Default] T;
    IS_WIDE: [T: Wide] T;
    IS_MISORDERED: [T: UnsortedNames + PartialOrd] T;
}

impl<T: ?Sized> Otherwise for Probe<T> {}

/// An integer with more bits than a module's `usize`.
pub trait Wide {}

impl Wide for u64 {}
impl Wide for i64 {}
impl Wide for u128 {}
impl Wide for i128 {}

/// An enum whose variants are not in the order of their names.
pub trait UnsortedNames {}

/// Whether a list has a name.
pub const fn has(mut names: &[&str], name: &str) -> bool {
    while let [first, rest @ ..] = names {
        // `==` is not `const`.
        if first.eq_ignore_ascii_case(name) {
            return true;
        }
        names = rest;
    }
    false
}

/// Its functions are deprecated if the condition holds, which is a macro's only way to warn.
pub struct Warn<const CONDITION: bool>;

macro_rules! warnings {
    ($($name:ident: $text:literal,)*) => {
        impl Warn<true> {
            $(#[deprecated = $text]
            pub fn $name() {})*
        }

        impl Warn<false> {
            $(pub fn $name() {})*
        }
    };
}

warnings! {
    error_as_data: "callers get this result as `{\"Ok\": ..}`, and a command's `Err` as the refusal \
        `precondition`, in steps and callbacks too: write \
        `Result<T>`, or `Result<T, E>` with `#[derive(Refusal)]`",
    edit_of_a_copy: "this edit is lost, since an index gives copies of rows: use the table's \
        `edit(&key)`, or `insert` the copy",
    edit_of_a_static: "this edit is lost, since each call starts with a clean memory: use a field",
    ignored_default: "an object does not start as its `Default`: give its fields \
        `#[object(default = VALUE)]`",
    narrowing_cast: "`usize` and `isize` have 32 bits on a node, so this cast can drop bits: use \
        `try_from`, or reduce the number first",
    order_by_name: "the index orders this enum by its variants' names, unlike `<`: index a number, \
        or name them with `#[serde(rename = \"1-low\")]`",
}
