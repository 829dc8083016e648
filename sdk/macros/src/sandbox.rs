//! Warnings for code that passes a native test and is wrong on a node: an edit of a `static`, and a
//! cast to `usize`.

use std::collections::BTreeMap;

use proc_macro2::TokenStream as Tokens;
use quote::quote;
use syn::visit_mut::{self, VisitMut};
use syn::{Expr, FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Lit, Pat, Type, spanned::Spanned};

use crate::lost_edits::{is_among, is_assignment, own_field, whole};
use crate::{private, probe};

/// Methods that change an atomic, a lock's value or a thread-local.
const CHANGE: &str = "store swap compare_exchange compare_exchange_weak fetch_add fetch_sub \
    fetch_and fetch_or fetch_xor fetch_max fetch_min fetch_update try_update lock write set \
    with_borrow_mut";
const WIDE: &str = "u64 i64 u128 i128";

pub fn warnings(block: &ItemImpl) -> Tokens {
    let mut checks = Tokens::new();
    for item in &block.items {
        let ImplItem::Fn(function) = item else { continue };
        let mut search = Search::new(&block.self_ty, function);
        search.visit_block_mut(&mut function.block.clone());
        let check = |call| probe::check(&block.self_ty, [&block.attrs, &function.attrs], call);
        checks.extend(search.warnings.into_iter().map(check));
    }
    checks
}

struct Search<'a> {
    object: &'a Type,
    /// The variables whose types are known outside their function.
    types: BTreeMap<Ident, Ident>,
    warnings: Vec<Tokens>,
}

fn plain_name(kind: &Type) -> Option<&Ident> {
    let Type::Path(it) = crate::methods::bare(kind) else { return None };
    it.path.get_ident().filter(|name| it.qself.is_none() && *name != "Self")
}

fn declared(typed: &syn::PatType) -> Option<(Ident, Ident)> {
    let Pat::Ident(name) = &*typed.pat else { return None };
    Some((name.ident.clone(), plain_name(&typed.ty)?.clone()))
}

impl<'a> Search<'a> {
    fn new(object: &'a Type, function: &ImplItemFn) -> Self {
        let types = function.sig.inputs.iter().filter_map(|input| match input {
            FnArg::Typed(typed) if function.sig.generics.params.is_empty() => declared(typed),
            _ => None,
        });
        Self { object, types: types.collect(), warnings: Vec::new() }
    }

    /// A constant that says whether a value has more than 32 bits, if its type is known.
    fn is_wide(&self, value: &Expr) -> Option<Tokens> {
        match value {
            Expr::Paren(it) => self.is_wide(&it.expr),
            Expr::Path(it) => Some(probe::fact(self.types.get(it.path.get_ident()?)?, "IS_WIDE")),
            Expr::Lit(syn::ExprLit { lit: Lit::Int(number), .. }) => {
                number.base10_parse::<u32>().is_err().then(|| quote!(true))
            }
            _ => {
                let (private, object, name) =
                    (private(), self.object, own_field(value)?.to_string());
                let wide = quote!(<#object as ::raft_kv_sdk::object::Object>::__WIDE_FIELDS);
                Some(quote!({ #private::probe::has(#wide, #name) }))
            }
        }
    }

    fn edit(&mut self, place: &Expr) {
        if let Some(Expr::Path(root)) = std::iter::successors(Some(place), |it| whole(it)).last()
            && let Some(name) = root.path.segments.last().map(|last| last.ident.to_string())
            && name.contains(char::is_uppercase)
            && !name.contains(char::is_lowercase)
        {
            self.warnings.push(probe::warn_if(quote!(true), "edit_of_a_static", place.span()));
        }
    }
}

impl VisitMut for Search<'_> {
    fn visit_item_mut(&mut self, _: &mut syn::Item) {}

    fn visit_pat_ident_mut(&mut self, it: &mut syn::PatIdent) {
        self.types.remove(&it.ident);
    }

    fn visit_local_mut(&mut self, local: &mut syn::Local) {
        local.init.iter_mut().for_each(|init| self.visit_local_init_mut(init));
        self.visit_pat_mut(&mut local.pat);
        if let Pat::Type(typed) = &local.pat {
            self.types.extend(declared(typed).filter(|(_, kind)| is_among(kind, WIDE)));
        }
    }

    fn visit_expr_mut(&mut self, value: &mut Expr) {
        match &*value {
            Expr::Cast(it) if plain_name(&it.ty).is_some_and(|to| is_among(to, "usize isize")) => {
                let warn = |is_wide| probe::warn_if(is_wide, "narrowing_cast", it.as_token.span);
                self.warnings.extend(self.is_wide(&it.expr).map(warn));
            }
            Expr::Assign(it) => self.edit(&it.left),
            Expr::Binary(it) if is_assignment(&it.op) => self.edit(&it.left),
            Expr::MethodCall(it) if is_among(&it.method, CHANGE) => self.edit(&it.receiver),
            _ => {}
        }
        let has_scope = matches!(value, Expr::Block(_) | Expr::Closure(_) | Expr::ForLoop(_))
            || matches!(value, Expr::If(_) | Expr::Loop(_) | Expr::Match(_) | Expr::While(_));
        let outside = has_scope.then(|| self.types.clone());
        visit_mut::visit_expr_mut(self, value);
        if let Some(types) = outside {
            self.types = types;
        }
    }
}
