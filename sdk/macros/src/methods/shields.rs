//! Shields the blocks that handle an error and await, so that a cancellation cannot cut a compensation short.

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Arm, Expr, ExprIf, ImplItem, ItemImpl, Local, Stmt, parse_quote};

use crate::private;

pub(super) fn add(block: &mut ItemImpl) {
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && function.sig.asyncness.is_some()
        {
            Shields.visit_block_mut(&mut function.block);
        }
    }
}

fn mentions(code: &impl ToTokens, words: &[&str]) -> bool {
    fn within(code: Tokens, words: &[&str]) -> bool {
        code.into_iter().any(|token| match token {
            TokenTree::Ident(word) => words.iter().any(|one| word == one),
            TokenTree::Group(group) => within(group.stream(), words),
            _ => false,
        })
    }
    within(code.to_token_stream(), words)
}

/// Whether a condition holds after an error, or after a success. `None` if it says neither.
fn tests_for_error(condition: &Expr) -> Option<bool> {
    match condition {
        Expr::Let(test) if mentions(&test.pat, &["Err"]) => Some(true),
        Expr::Let(test) => mentions(&test.pat, &["Ok"]).then_some(false),
        Expr::Unary(not) => tests_for_error(&not.expr).map(|is_error| !is_error),
        Expr::Paren(inner) => tests_for_error(&inner.expr),
        Expr::Binary(both) => {
            let sides = [&both.left, &both.right].map(|side| tests_for_error(side));
            sides.into_iter().flatten().max()
        }
        other if mentions(other, &["is_err", "is_err_and", "Err"]) => Some(true),
        other => mentions(other, &["is_ok", "is_ok_and"]).then_some(false),
    }
}

fn guard() -> Stmt {
    let private = private();
    parse_quote!(let __shield = #private::workflow::Guard::catching();)
}

fn shield(code: &mut Expr) {
    match code {
        _ if !mentions(code, &["await"]) => {}
        Expr::Block(block) => block.block.stmts.insert(0, guard()),
        other => {
            let guard = guard();
            *other = parse_quote!({ #guard #other });
        }
    }
}

struct Shields;

impl VisitMut for Shields {
    fn visit_arm_mut(&mut self, arm: &mut Arm) {
        visit_mut::visit_arm_mut(self, arm);
        if mentions(&arm.pat, &["Err"]) {
            shield(&mut arm.body);
        }
    }

    fn visit_expr_if_mut(&mut self, branches: &mut ExprIf) {
        visit_mut::visit_expr_if_mut(self, branches);
        match (tests_for_error(&branches.cond), &mut branches.else_branch) {
            (Some(true), _) if mentions(&branches.then_branch, &["await"]) => {
                branches.then_branch.stmts.insert(0, guard());
            }
            (Some(false), Some((_, otherwise))) => shield(otherwise),
            _ => {}
        }
    }

    fn visit_local_mut(&mut self, local: &mut Local) {
        visit_mut::visit_local_mut(self, local);
        let otherwise = local.init.as_mut().and_then(|init| init.diverge.as_mut());
        if let Some((_, otherwise)) = otherwise.filter(|_| mentions(&local.pat, &["Ok"])) {
            shield(otherwise);
        }
    }
}
