//! The type that a method returns.

use proc_macro2::{Span, TokenStream as Tokens};
use quote::{ToTokens, quote, quote_spanned};
use syn::visit_mut::{self, VisitMut};
use syn::{ReturnType, Signature, Type, parse_quote, spanned::Spanned};

use super::{bare, last_name};
use crate::{private, probe, refuse};

/// Its tokens are the type as a `Result`.
pub(super) struct Returned {
    /// The type with its implementation of the SDK's `Returned`.
    path: Tokens,
    span: Span,
}

impl Returned {
    pub(super) fn of(object: &Type, signature: &Signature) -> syn::Result<Self> {
        let kind = &mut match &signature.output {
            ReturnType::Type(_, kind) => bare(kind).clone(),
            ReturnType::Default => parse_quote!(()),
        };
        NameSelf(object).visit_type_mut(kind);
        if let Type::Reference(_) = kind {
            return refuse(kind, "a result must be owned, such as `String` for `&str`");
        }
        // The name decides only the form of the answer, which callers of released plugins rely on.
        let is_tagged = match last_name(kind) {
            Some(name) if name.to_string().ends_with("Result") => quote!(false),
            _ => probe::fact(&kind, "IS_DATA_RESULT"),
        };
        let (private, is_result, span) = (private(), probe::fact(&kind, "IS_RESULT"), kind.span());
        let path = quote_spanned!(span=> <#kind as #private::Returned<#is_result, #is_tagged>>);
        Ok(Self { path, span })
    }

    /// Turns a returned value into a `Result`.
    pub(super) fn convert(&self, value: Tokens) -> Tokens {
        let path = &self.path;
        quote!(#path::outcome(#value))
    }
}

impl ToTokens for Returned {
    fn to_tokens(&self, tokens: &mut Tokens) {
        let path = &self.path;
        tokens.extend(quote_spanned!(self.span=> #path::Outcome));
    }
}

/// Replaces `Self`, which means nothing outside the block.
struct NameSelf<'a>(&'a Type);

impl VisitMut for NameSelf<'_> {
    fn visit_path_mut(&mut self, path: &mut syn::Path) {
        visit_mut::visit_path_mut(self, path);
        if path.segments.first().is_some_and(|first| first.ident == "Self")
            && let Type::Path(object) = bare(self.0)
        {
            let rest = std::mem::replace(path, object.path.clone()).segments.into_iter().skip(1);
            path.segments.extend(rest);
        }
    }
}
