//! Lets the macros, which see only names, decide by type.

#![allow(missing_docs, reason = "the table below defines each name")]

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
    IS_MISORDERED: [T: UnsortedNames + PartialOrd] T;
}

impl<T: ?Sized> Otherwise for Probe<T> {}

/// An enum whose variants are not in the order of their names.
pub trait UnsortedNames {}

/// Its function is deprecated if an index would order an enum differently from `<`.
pub struct Misordered<const IS: bool>;

impl Misordered<true> {
    #[deprecated = "the index orders this enum by its variants' names, unlike `<`: index a number, or \
                    name them with `#[serde(rename = \"1-low\")]`"]
    pub fn order_by_name() {}
}

impl Misordered<false> {
    pub fn order_by_name() {}
}
