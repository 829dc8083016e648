//! Shields the blocks that handle an error and pass one on, so that a cancellation cannot cut a compensation short.
//! The `async` code around each becomes a branch, which keeps that shield from all other code. A block that may go on
//! is refused if it awaits a step that could be a compensation as well as a fallback, or a wait before a shield.

use std::collections::BTreeMap;

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Arm, Block, Expr, ExprAwait, ExprIf, ExprMatch, ExprMethodCall, ImplItem, ItemImpl, Local,
    ReturnType, Stmt, parse_quote,
};

use crate::{private, refuse};

/// These methods of `wf` have no effect.
const WAITS: [&str; 6] = ["sleep", "sleep_until", "signal", "signal_within", "question", "restart"];
const UNDECIDED: &str = "this step is in code that handles an error and may go on, so a \
    cancellation cannot tell whether to stop it: if it is clean-up, such as a refund, write \
    `wf.shield(async || …).await` around it, and if it is further work, such as a fallback, move it \
    after that code";
const SKIPPED: &str = "this shield follows a wait in code that handles an error and may go on, so \
    a cancellation would reject the wait, and could skip the shield: put both into one \
    `wf.shield(async || …).await`, or wait after the shield";

pub(super) fn add(block: &mut ItemImpl) -> syn::Result<()> {
    let functions = Vec::from_iter(block.items.iter_mut().filter_map(|item| match item {
        ImplItem::Fn(function) if function.sig.asyncness.is_some() => Some(function),
        _ => None,
    }));
    let helpers = functions.iter().map(|it| (it.sig.ident.to_string(), it.block.clone())).collect();
    let mut shields = Shields { helpers, ..Shields::default() };
    for function in functions {
        if shields.adds_guards(|shields| shields.visit_block_mut(&mut function.block)) {
            let body = &function.block.stmts;
            function.block = branch(&quote!(move), &function.sig.output, &quote!(#(#body)*));
        }
    }
    shields.refusal.map_or(Ok(()), |(step, message)| refuse(step, message))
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
    matches!(block.stmts.last(), Some(Stmt::Expr(last, _)) if is_error(last))
        && !may_leave(block.to_token_stream())
}

fn is_error(code: &Expr) -> bool {
    match code {
        Expr::Call(call) => mentions(&call.func, &["Err"]),
        Expr::Return(exit) => exit.expr.as_deref().is_some_and(is_error),
        Expr::Try(exit) => is_error(&exit.expr),
        Expr::Block(inner) => passes_error_on(&inner.block),
        Expr::Match(choice) => choice.arms.iter().all(|arm| is_error(&arm.body)),
        Expr::If(choice) => {
            passes_error_on(&choice.then_branch)
                && choice.else_branch.as_ref().is_some_and(|(_, otherwise)| is_error(otherwise))
        }
        _ => false,
    }
}

/// Whether code has a jump other than `return Err`.
fn may_leave(code: Tokens) -> bool {
    let tokens = Vec::from_iter(code);
    tokens.iter().enumerate().any(|(at, token)| match token {
        TokenTree::Group(group) => may_leave(group.stream()),
        TokenTree::Ident(word) if word == "return" => {
            !matches!(tokens.get(at + 1), Some(TokenTree::Ident(next)) if next == "Err")
        }
        TokenTree::Ident(word) => word == "break" || word == "continue",
        _ => false,
    })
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

/// The kind of code that is being visited. Within another kind, the later one holds.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    #[default]
    Work,
    /// It handles an error, and may go on.
    Handler,
    CleanUp,
}

#[derive(Default)]
struct Shields {
    /// The bodies of the block's `async` functions.
    helpers: BTreeMap<String, Block>,
    place: Place,
    /// Whether the innermost `async` code has a guard, or calls `wf.shield`.
    has_guard: bool,
    /// Whether a path through the handler to this point has a wait without a shield.
    has_waited: bool,
    /// The first step that is refused, and the message.
    refusal: Option<(Tokens, &'static str)>,
}

impl Shields {
    fn adds_guards(&mut self, visit: impl FnOnce(&mut Self)) -> bool {
        let outer = std::mem::take(&mut self.has_guard);
        visit(self);
        std::mem::replace(&mut self.has_guard, outer)
    }

    fn within(&mut self, place: Place, visit: impl FnOnce(&mut Self)) {
        let outer = self.place;
        self.place = outer.max(place);
        visit(self);
        self.place = outer;
        self.has_waited &= outer != Place::Work;
    }

    fn reject(&mut self, step: &impl ToTokens, message: &'static str) {
        self.refusal.get_or_insert_with(|| (step.to_token_stream(), message));
    }

    /// Visits a block that handles an error.
    fn guard(&mut self, block: &mut Block) {
        let (place, kind) = match passes_error_on(block) {
            true => (Place::CleanUp, quote!(all)),
            false => (Place::Handler, quote!(catching)),
        };
        self.within(place, |shields| shields.visit_block_mut(block));
        if mentions(block, &["await"]) {
            self.has_guard = true;
            let private = private();
            block.stmts.insert(0, parse_quote!(let __shield = #private::workflow::Guard::#kind();));
        }
    }

    /// The same for an expression.
    fn shield(&mut self, code: &mut Expr) {
        if !matches!(code, Expr::Block(_)) && mentions(code, &["await"]) {
            *code = parse_quote!({ #code });
        }
        match code {
            Expr::Block(block) => self.guard(&mut block.block),
            other => self.visit_expr_mut(other),
        }
    }

    /// Why a handler may not await a future at this point. It notes the future's waits.
    fn objection(&mut self, future: &Expr) -> Option<&'static str> {
        match future {
            // Its own `await`s are visited.
            Expr::Async(_) => None,
            Expr::MethodCall(call) if matches!(*call.receiver, Expr::Path(_) | Expr::Field(_)) => {
                if call.method == "shield" {
                    return self.has_waited.then_some(SKIPPED);
                }
                self.has_waited = true;
                WAITS.iter().all(|name| call.method != name).then_some(UNDECIDED)
            }
            Expr::Call(call) => {
                let Expr::Path(callee) = &*call.func else { return Some(UNDECIDED) };
                let names = callee.path.segments.iter().map(|it| it.ident.to_string());
                match &Vec::from_iter(names)[..] {
                    [owner, name] if owner == "Self" => self.objection_to_helper(name),
                    [.., name] if name == "race" => {
                        call.args.iter().find_map(|it| self.objection(it))
                    }
                    _ => Some(UNDECIDED),
                }
            }
            _ => Some(UNDECIDED),
        }
    }

    fn objection_to_helper(&mut self, helper: &str) -> Option<&'static str> {
        let mut helpers = self.helpers.clone();
        let Some(mut body) = helpers.remove(helper) else { return Some(UNDECIDED) };
        let has_waited = self.has_waited;
        let mut search = Self { helpers, place: Place::Handler, has_waited, ..Self::default() };
        search.visit_block_mut(&mut body);
        self.has_waited = search.has_waited;
        search.refusal.map(|(_, message)| message)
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

    fn visit_expr_await_mut(&mut self, wait: &mut ExprAwait) {
        // The `or_else` of a future gets no guard.
        let objection = match (self.place, &*wait.base) {
            (Place::CleanUp, _) => None,
            (_, Expr::MethodCall(call)) if call.method == "or_else" => {
                (!mentions(&call.args, &["shield"])).then_some(UNDECIDED)
            }
            (Place::Handler, future) => self.objection(future),
            (Place::Work, _) => None,
        };
        if let Some(message) = objection {
            self.reject(&*wait, message);
        }
        visit_mut::visit_expr_await_mut(self, wait);
    }

    fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
        let place = if call.method == "shield" { Place::CleanUp } else { Place::Work };
        self.within(place, |shields| visit_mut::visit_expr_method_call_mut(shields, call));
    }

    fn visit_block_mut(&mut self, block: &mut Block) {
        let (outer, had_waited) = (self.place, self.has_waited);
        for statement in &mut block.stmts {
            self.visit_stmt_mut(statement);
            if let Stmt::Expr(Expr::MethodCall(call), _) = statement
                && call.method == "ignore_cancel"
            {
                if self.place == Place::Handler && self.has_waited {
                    self.reject(&*call, SKIPPED);
                }
                self.place = Place::CleanUp;
            }
        }
        self.place = outer;
        if let Some(Stmt::Expr(Expr::Break(_) | Expr::Continue(_) | Expr::Return(_), _)) =
            block.stmts.last()
        {
            self.has_waited = had_waited;
        }
    }

    fn visit_expr_match_mut(&mut self, choice: &mut ExprMatch) {
        self.visit_expr_mut(&mut choice.expr);
        let (had_waited, mut has_waited) = (self.has_waited, false);
        for arm in &mut choice.arms {
            self.visit_arm_mut(arm);
            has_waited |= std::mem::replace(&mut self.has_waited, had_waited);
        }
        self.has_waited = has_waited;
    }

    fn visit_arm_mut(&mut self, arm: &mut Arm) {
        self.visit_pat_mut(&mut arm.pat);
        match mentions(&arm.pat, &["Err"]) {
            true => self.shield(&mut arm.body),
            false => self.visit_expr_mut(&mut arm.body),
        }
    }

    fn visit_expr_if_mut(&mut self, branches: &mut ExprIf) {
        self.visit_expr_mut(&mut branches.cond);
        let (tested, had_waited) = (tests_for_error(&branches.cond), self.has_waited);
        match tested {
            Some(true) => self.guard(&mut branches.then_branch),
            _ => self.visit_block_mut(&mut branches.then_branch),
        }
        let has_waited = std::mem::replace(&mut self.has_waited, had_waited);
        match (tested, &mut branches.else_branch) {
            (Some(false), Some((_, otherwise))) => self.shield(otherwise),
            (_, Some((_, otherwise))) => self.visit_expr_mut(otherwise),
            (_, None) => {}
        }
        self.has_waited |= has_waited;
    }

    fn visit_local_mut(&mut self, local: &mut Local) {
        let Some(init) = &mut local.init else { return };
        self.visit_expr_mut(&mut init.expr);
        let Some((_, otherwise)) = &mut init.diverge else { return };
        match mentions(&local.pat, &["Ok"]) {
            true => self.shield(otherwise),
            false => self.visit_expr_mut(otherwise),
        }
    }
}
