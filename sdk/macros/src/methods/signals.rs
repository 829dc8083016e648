//! Describes the signals that a block awaits under literal names.

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Expr, ExprLit, ExprMethodCall, GenericArgument, ImplItem, ItemImpl, Lit, LitStr, Pat};

/// The calls of `Description` for each `wf.signal("..")`, `wf.question("..")` and `wf.signal_within("..", time)`.
pub(super) fn describe(block: &ItemImpl) -> Tokens {
    let mut found = Tokens::new();
    for item in &block.items {
        let ImplItem::Fn(function) = item else { continue };
        let is_nameable =
            function.sig.generics.params.is_empty() && !declares(function.block.to_token_stream());
        let mut search = Search::default();
        search.visit_block_mut(&mut function.block.clone());
        let conditions = function.attrs.iter().filter(|one| one.path().is_ident("cfg"));
        let calls = search.0.into_iter().map(|(name, kind)| match kind {
            Some(kind) if is_nameable || ["bool", "String", "()"].contains(&&*kind.to_string()) => {
                quote!(description.signal::<#kind>(#name);)
            }
            _ => quote!(description.untyped_signal(#name);),
        });
        found.extend(quote!(#(#conditions)* { #(#calls)* }));
    }
    found
}

/// Whether code may have types of its own, which cannot be named outside it.
fn declares(code: Tokens) -> bool {
    has_word(code, &["struct", "enum", "type", "use"])
}

fn has_word(code: Tokens, words: &[&str]) -> bool {
    code.into_iter().any(|token| match token {
        TokenTree::Ident(word) => words.iter().any(|one| word == one),
        TokenTree::Group(group) => has_word(group.stream(), words),
        _ => false,
    })
}

/// Each name with its type, if that is written out.
#[derive(Default)]
struct Search(Vec<(LitStr, Option<Tokens>)>);

fn signal_name(call: &ExprMethodCall) -> Option<&LitStr> {
    let arguments = match &*call.method.to_string() {
        "signal" | "question" => 1,
        "signal_within" => 2,
        _ => return None,
    };
    match call.args.first().filter(|_| call.args.len() == arguments)? {
        Expr::Lit(ExprLit { lit: Lit::Str(name), .. }) => Some(name),
        _ => None,
    }
}

impl Search {
    fn note(&mut self, name: &LitStr, kind: Option<Tokens>) {
        self.0.push((name.clone(), kind.filter(|kind| !has_word(kind.clone(), &["_"]))));
    }
}

impl VisitMut for Search {
    fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
        if let Some(name) = signal_name(call) {
            let kind = call.turbofish.as_ref().and_then(|list| list.args.first());
            let kind = kind.filter(|kind| matches!(kind, GenericArgument::Type(_)));
            self.note(name, kind.map(ToTokens::to_token_stream));
        }
        visit_mut::visit_expr_method_call_mut(self, call);
    }

    /// Takes the type from `let value: Type = wf.signal("..").await?` and `let () = ..`.
    fn visit_local_mut(&mut self, local: &mut syn::Local) {
        let kind = match &local.pat {
            Pat::Type(typed) => Some(typed.ty.to_token_stream()),
            Pat::Tuple(unit) if unit.elems.is_empty() => Some(quote!(())),
            _ => None,
        };
        if let Some(Expr::Try(checked)) = local.init.as_ref().map(|init| &*init.expr)
            && let Expr::Await(awaited) = &*checked.expr
            && let Expr::MethodCall(call) = &*awaited.base
            && let Some(name) = signal_name(call).filter(|_| call.turbofish.is_none())
            && call.method != "question"
        {
            return self.note(name, kind);
        }
        visit_mut::visit_local_mut(self, local);
    }

    /// The arguments of macros such as `vec!` and `join!`.
    fn visit_macro_mut(&mut self, call: &mut syn::Macro) {
        let list = syn::punctuated::Punctuated::<Expr, syn::Token![,]>::parse_terminated;
        for mut argument in call.parse_body_with(list).into_iter().flatten() {
            self.visit_expr_mut(&mut argument);
        }
    }
}
