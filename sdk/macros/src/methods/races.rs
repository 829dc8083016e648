//! Refuses a `race` in which a sleep or a signal can drop a request: the run would give up, and the request could
//! still take effect. It sees one `#[methods]` block; the SDK holds a run that does this in other code.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Expr, ExprCall, ImplItem, ItemImpl, Local, Pat};

use crate::refuse;

const EFFECTS: [&str; 5] = ["post", "put", "patch", "delete", "send"];
const WAITS: [&str; 5] = ["sleep", "sleep_until", "signal", "signal_within", "question"];
const GOES_ON: &str = "a request that loses this race can still take effect, after the run has given \
    up on it: await it without a race and with a `deadline`, or race `&mut step`, and then call \
    `step.cancel()` and await the step";

pub(super) fn check(block: &ItemImpl) -> syn::Result<()> {
    let functions = block.items.iter().filter_map(|item| match item {
        ImplItem::Fn(function) => Some(function),
        _ => None,
    });
    // A call of a method is a message, and runs none of its code here.
    let functions = Vec::from_iter(functions.filter(|it| it.sig.receiver().is_none()));
    let bodies = functions.iter().map(|it| (it.sig.ident.to_string(), it.block.to_token_stream()));
    let bodies = BTreeMap::from_iter(bodies);
    for function in functions {
        let mut search = Search { bodies: &bodies, locals: BTreeMap::new(), found: None };
        search.visit_block_mut(&mut function.block.clone());
        if let Some(entry) = search.found {
            return refuse(entry, GOES_ON);
        }
    }
    Ok(())
}

type Calls = BTreeSet<String>;

struct Search<'a> {
    bodies: &'a BTreeMap<String, Tokens>,
    /// The calls that have made each variable which can hold a step.
    locals: BTreeMap<String, Calls>,
    found: Option<Expr>,
}

impl Search<'_> {
    /// Adds the names that code calls, also through functions and through the variables that it does not borrow.
    fn collect(&self, code: Tokens, is_local: bool, calls: &mut Calls) {
        let tokens = Vec::from_iter(code);
        for (at, token) in tokens.iter().enumerate() {
            let name = match token {
                TokenTree::Ident(name) => name.to_string(),
                TokenTree::Group(group) => {
                    self.collect(group.stream(), is_local, calls);
                    continue;
                }
                _ => continue,
            };
            let before = tokens[..at].last().map(ToString::to_string).unwrap_or_default();
            if is_local && before != "." && before != "mut" {
                calls.extend(self.locals.get(&name).into_iter().flatten().cloned());
            }
            let is_call = match &tokens[at + 1..] {
                [TokenTree::Punct(one), TokenTree::Punct(other), ..] => {
                    [one.as_char(), other.as_char()] == [':'; 2]
                }
                rest => matches!(rest.first(), Some(TokenTree::Group(_))),
            };
            if let Some(body) =
                (is_call && calls.insert(name.clone())).then(|| self.bodies.get(&name))
            {
                self.collect(body.cloned().unwrap_or_default(), false, calls);
            }
        }
    }

    fn calls(&self, code: &Expr) -> Calls {
        let mut calls = Calls::new();
        self.collect(quote!(#code), true, &mut calls);
        calls
    }
}

/// Whether a value is a step, an endpoint or code, rather than an outcome.
fn may_be_step(value: &Expr) -> bool {
    match value {
        Expr::Async(_) | Expr::Closure(_) | Expr::Path(_) => true,
        Expr::Call(_) | Expr::MethodCall(_) => {
            !quote!(#value).into_iter().any(|token| token.to_string() == "await")
        }
        _ => false,
    }
}

impl VisitMut for Search<'_> {
    fn visit_pat_ident_mut(&mut self, name: &mut syn::PatIdent) {
        self.locals.remove(&name.ident.to_string());
    }

    fn visit_local_mut(&mut self, local: &mut Local) {
        local.init.iter_mut().for_each(|init| self.visit_local_init_mut(init));
        let value = local.init.as_ref().map(|init| &*init.expr).filter(|it| may_be_step(it));
        let calls = value.map(|value| self.calls(value));
        self.visit_pat_mut(&mut local.pat);
        let pattern = if let Pat::Type(typed) = &local.pat { &*typed.pat } else { &local.pat };
        if let (Pat::Ident(name), Some(calls)) = (pattern, calls) {
            self.locals.insert(name.ident.to_string(), calls);
        }
    }

    fn visit_expr_call_mut(&mut self, call: &mut ExprCall) {
        visit_mut::visit_expr_call_mut(self, call);
        let Expr::Path(callee) = &*call.func else { return };
        if callee.path.segments.last().is_none_or(|last| last.ident != "race") {
            return;
        }
        let entries = Vec::from_iter(call.args.iter().map(|entry| (entry, self.calls(entry))));
        let has = |calls: &Calls, names: &[&str]| names.iter().any(|name| calls.contains(*name));
        if entries.iter().any(|(_, calls)| has(calls, &WAITS) && !calls.contains("http")) {
            let loser =
                entries.iter().find(|(_, calls)| has(calls, &EFFECTS) && calls.contains("http"));
            self.found = self.found.take().or(loser.map(|(entry, _)| (*entry).clone()));
        }
    }
}
