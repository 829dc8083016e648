//! Code by which the compiler decides by type, and warns. `sdk/src/object/probe.rs` has the names.

use proc_macro2::{Span, TokenStream as Tokens};
use quote::{ToTokens, format_ident, quote};
use syn::{Attribute, Ident};

use crate::private;

/// A constant that says whether a fact holds for a type.
pub fn fact(kind: impl ToTokens, name: &str) -> Tokens {
    let (private, name) = (private(), format_ident!("{name}"));
    quote!({
        use #private::probe::Otherwise as _;
        #private::probe::Probe::<#kind>::#name
    })
}

/// A call that warns at a place if a constant is true.
pub fn warn_if(condition: Tokens, warning: &str, place: Span) -> Tokens {
    let (private, warning) = (private(), Ident::new(warning, place));
    quote!(#private::probe::Warn::<#condition>::#warning())
}

/// An item with a call that is checked and never made. The call may use `_object`.
pub fn check(object: impl ToTokens, around: [&[Attribute]; 2], call: Tokens) -> Tokens {
    let applies = |attribute: &&Attribute| {
        ["allow", "deny", "cfg"].iter().any(|name| attribute.path().is_ident(name))
    };
    let (private, attributes) = (private(), around.into_iter().flatten().filter(applies));
    quote! {
        #(#attributes)*
        const _: fn(&#object) = |_object| {
            use #private::LostEdit as _;
            #call;
        };
    }
}
