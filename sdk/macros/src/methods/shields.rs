//! Shields the blocks that handle an error and await, so that a cancellation cannot cut a compensation short. The
//! `async` code around each becomes a branch, which keeps that shield from all other code.

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{Arm, Block, Expr, ExprIf, ImplItem, ItemImpl, Local, ReturnType, Stmt, parse_quote};

use crate::private;

pub(super) fn add(block: &mut ItemImpl) {
    let mut shields = Shields::default();
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && function.sig.asyncness.is_some()
            && shields.adds_guards(|shields| shields.visit_block_mut(&mut function.block))
        {
            let body = &function.block.stmts;
            function.block = branch(&quote!(move), &function.sig.output, &quote!(#(#body)*));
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

/// Whether a block ends with an error, and has no other way out.
fn passes_error_on(block: &Block) -> bool {
    let is_error = |last: &Expr| matches!(last, Expr::Call(call) if mentions(&call.func, &["Err"]));
    let ends_so = match block.stmts.last() {
        Some(Stmt::Expr(Expr::Return(last), _)) => last.expr.as_deref().is_some_and(is_error),
        Some(Stmt::Expr(last, None)) => is_error(last),
        Some(Stmt::Macro(last)) => mentions(&last.mac.path, &["bail"]),
        _ => false,
    };
    let mut before = block.stmts.iter().rev().skip(1);
    ends_so && !before.any(|it| mentions(it, &["break", "continue", "return"]))
}

/// The body of an `async` function or closure, as a branch.
fn branch(capture: &Tokens, output: &ReturnType, body: &Tokens) -> Block {
    let private = private();
    // An `async` block has no declared type, to which its results could be coerced.
    let typed = match output {
        ReturnType::Type(_, output) if !mentions(output, &["impl"]) => {
            quote!(if let Some(__never) = None::<#output> { return __never; })
        }
        _ => Tokens::new(),
    };
    parse_quote!({ #private::workflow::Branch::new(async #capture { #typed #body }).await })
}

#[derive(Default)]
struct Shields {
    sites: u32,
    /// Whether the innermost `async` code has a guard, or calls `wf.shield`.
    has_guard: bool,
}

impl Shields {
    fn adds_guards(&mut self, visit: impl FnOnce(&mut Self)) -> bool {
        let outer = std::mem::take(&mut self.has_guard);
        visit(self);
        std::mem::replace(&mut self.has_guard, outer)
    }

    fn guard(&mut self, block: &mut Block) {
        if !mentions(block, &["await"]) {
            return;
        }
        (self.sites, self.has_guard) = (self.sites + 1, true);
        let (private, site) = (private(), self.sites);
        let kind = if passes_error_on(block) { quote!(all()) } else { quote!(catching(#site)) };
        block.stmts.insert(0, parse_quote!(let __shield = #private::workflow::Guard::#kind;));
    }

    fn shield(&mut self, code: &mut Expr) {
        if !matches!(code, Expr::Block(_)) && mentions(code, &["await"]) {
            *code = parse_quote!({ #code });
        }
        if let Expr::Block(block) = code {
            self.guard(&mut block.block);
        }
    }
}

impl VisitMut for Shields {
    fn visit_expr_mut(&mut self, code: &mut Expr) {
        self.has_guard |= matches!(code, Expr::MethodCall(call) if call.method == "shield");
        let is_closure = matches!(code, Expr::Closure(closure) if closure.asyncness.is_some());
        if !is_closure && !matches!(code, Expr::Async(_)) {
            return visit_mut::visit_expr_mut(self, code);
        }
        if !self.adds_guards(|shields| visit_mut::visit_expr_mut(shields, code)) {
            return;
        }
        if let Expr::Closure(closure) = code {
            let body = match &*closure.body {
                Expr::Block(body) if body.label.is_none() => {
                    let body = &body.block.stmts;
                    quote!(#(#body)*)
                }
                body => body.to_token_stream(),
            };
            let body = branch(&Tokens::new(), &closure.output, &body);
            *closure.body = parse_quote!(#body);
        } else {
            let private = private();
            *code = parse_quote!(#private::workflow::Branch::new(#code));
        }
    }

    fn visit_item_fn_mut(&mut self, function: &mut syn::ItemFn) {
        if self.adds_guards(|shields| shields.visit_block_mut(&mut function.block))
            && function.sig.asyncness.is_some()
        {
            let body = &function.block.stmts;
            *function.block = branch(&quote!(move), &function.sig.output, &quote!(#(#body)*));
        }
    }

    fn visit_arm_mut(&mut self, arm: &mut Arm) {
        visit_mut::visit_arm_mut(self, arm);
        if mentions(&arm.pat, &["Err"]) {
            self.shield(&mut arm.body);
        }
    }

    fn visit_expr_if_mut(&mut self, branches: &mut ExprIf) {
        visit_mut::visit_expr_if_mut(self, branches);
        match (tests_for_error(&branches.cond), &mut branches.else_branch) {
            (Some(true), _) => self.guard(&mut branches.then_branch),
            (Some(false), Some((_, otherwise))) => self.shield(otherwise),
            _ => {}
        }
    }

    fn visit_local_mut(&mut self, local: &mut Local) {
        visit_mut::visit_local_mut(self, local);
        let otherwise = local.init.as_mut().and_then(|init| init.diverge.as_mut());
        if let Some((_, otherwise)) = otherwise.filter(|_| mentions(&local.pat, &["Ok"])) {
            self.shield(otherwise);
        }
    }
}
