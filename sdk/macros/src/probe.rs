//! Code by which the compiler decides by type. `sdk/src/object/probe.rs` has the names.

use proc_macro2::TokenStream as Tokens;
use quote::{ToTokens, format_ident, quote};

use crate::private;

/// A constant that says whether a fact holds for a type.
pub fn fact(kind: impl ToTokens, name: &str) -> Tokens {
    let (private, name) = (private(), format_ident!("{name}"));
    quote!({
        use #private::probe::Otherwise as _;
        #private::probe::Probe::<#kind>::#name
    })
}
