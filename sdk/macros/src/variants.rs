//! Marks a `#[stored]` enum that an index would not order as it is declared.

use proc_macro2::TokenStream as Tokens;
use quote::quote;
use syn::{Attribute, Data, DeriveInput, Expr, ExprLit, Lit, Meta, Token, punctuated::Punctuated};

pub fn mark_unsorted(item: &DeriveInput) -> Option<Tokens> {
    let Data::Enum(data) = &item.data else { return None };
    let names = data.variants.iter().map(|variant| {
        serde_option(&variant.attrs, "rename").unwrap_or_else(|| variant.ident.to_string())
    });
    let is_named = item.generics.params.is_empty() && serde_option(&item.attrs, "into").is_none();
    let (private, ident) = (crate::private(), &item.ident);
    (is_named && !names.is_sorted())
        .then(|| quote!(impl #private::probe::UnsortedNames for #ident {}))
}

/// The text of `#[serde(name = "text")]`.
fn serde_option(attributes: &[Attribute], name: &str) -> Option<String> {
    let lists = attributes.iter().filter(|attribute| attribute.path().is_ident("serde"));
    let parse = Punctuated::<Meta, Token![,]>::parse_terminated;
    let mut options = lists.filter_map(|list| list.parse_args_with(parse).ok()).flatten();
    match &options.find(|option| option.path().is_ident(name))?.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(text), .. }) => Some(text.value()),
        _ => None,
    }
}
