//! Warnings for edits that are never stored: of a copy of a table's row, and after `cx.delete()`.
//!
//! A macro sees no types and cannot warn. So each suspect becomes the call of a method on its field,
//! which is deprecated for a `Table` and not for other types.

use std::collections::BTreeMap;

use proc_macro2::{Span, TokenStream as Tokens};
use quote::{ToTokens, quote};
use syn::visit_mut::{self, VisitMut};
use syn::{
    Block, Expr, Ident, ImplItem, ImplItemFn, ItemImpl, Member, Pat, Stmt, spanned::Spanned,
};

use crate::probe;

const READ_ROWS: &str = "iter values range";
const READ_INDEX: &str = "iter range get top";
/// Methods that take one row from a collection of rows.
const TAKE: &str = "pop remove swap_remove first_mut last_mut get_mut";
/// Methods that take one row from several.
const PICK: &str = "next next_back last find nth min_by max_by min_by_key max_by_key";
/// Methods whose result has the same rows as their receiver.
const PASS: &str = "unwrap expect unwrap_or unwrap_or_else unwrap_or_default ok_or ok_or_else as_mut \
    filter rev take take_while skip skip_while enumerate collect into_iter iter_mut";
/// Methods that add to a collection.
const ADD: &str = "insert push push_str push_back extend";
/// Functions that store nothing.
const SHOW: &str = "Ok Some Err drop emit";

pub fn is_among(name: &Ident, names: &str) -> bool {
    names.split(' ').any(|one| name == one)
}

/// Code that has the compiler warn at each lost edit.
pub fn warnings(block: &ItemImpl) -> Tokens {
    let (object, private) = (&block.self_ty, crate::private());
    let checks = find(block).into_iter().map(|(function, lost)| {
        let call = match lost {
            Lost::Copy(Source::Index(reader), span) => {
                let readers = quote!(<#object as ::raft_kv_sdk::object::Object>::__INDEX_READERS);
                let is_index = quote!({ #private::probe::has(#readers, #reader) });
                probe::warn_if(is_index, "edit_of_a_copy", span)
            }
            Lost::Copy(Source::Field(table), span) => {
                let warn = Ident::new("__edit_of_a_copy", span);
                quote!(_object.#table.#warn())
            }
            Lost::Deleted(span) => {
                let warn = Ident::new("__edit_after_delete", span);
                quote!(().#warn())
            }
        };
        probe::check(object, [&block.attrs, &function.attrs], call)
    });
    checks.collect()
}

#[derive(Clone)]
pub enum Source {
    Field(Ident),
    /// A method that may be the reader of an index.
    Index(String),
}

pub enum Lost {
    Copy(Source, Span),
    Deleted(Span),
}

pub fn find(block: &ItemImpl) -> Vec<(&ImplItemFn, Lost)> {
    let (mut helpers, mut found) = (BTreeMap::new(), Vec::new());
    // The first pass finds the helpers that return rows.
    for _ in 0..2 {
        found.clear();
        for item in &block.items {
            let ImplItem::Fn(function) = item else { continue };
            let mut search = Search { helpers: helpers.clone(), ..Search::default() };
            let mut body = function.block.clone();
            visit_mut::visit_block_mut(&mut search, &mut body);
            if let Some(result) = tail(&body) {
                helpers
                    .extend(search.origin(result).map(|from| (function.sig.ident.clone(), from)));
                // The caller of a helper may store its result.
                if !matches!(function.vis, syn::Visibility::Public(_)) {
                    search.hand_over(result);
                }
            }
            search.leave(0);
            // A query may change a copy for its answer.
            if crate::methods::writes(&function.sig) == Some(true) {
                found.extend(search.lost.into_iter().map(|lost| (function, lost)));
            }
        }
    }
    found
}

fn tail(block: &Block) -> Option<&Expr> {
    if let Stmt::Expr(result, None) = block.stmts.last()? { Some(result) } else { None }
}

/// The place that a value was read from.
#[derive(Clone)]
struct Origin {
    table: Source,
    /// The index itself, and not rows of it.
    is_index: bool,
    /// An iterator or a collection.
    is_many: bool,
    /// The place of the variable that owns it, unless it is a temporary.
    owner: Option<usize>,
}

impl Origin {
    /// The origin of the result of a method of this value.
    fn after(self, call: &syn::ExprMethodCall) -> Option<Self> {
        let is = |names| is_among(&call.method, names);
        if self.is_index {
            is(READ_INDEX).then_some(Self { is_index: false, owner: None, ..self })
        } else if is(PICK) || (self.is_many && is(TAKE)) {
            Some(Self { is_many: false, ..self })
        } else {
            (is(PASS) || (is("map") && call.args.iter().all(drops_the_key))).then_some(self)
        }
    }
}

/// Whether a closure is `|(_, row)| row`.
fn drops_the_key(closure: &Expr) -> bool {
    let Expr::Closure(closure) = closure else { return false };
    let Some(Pat::Tuple(pair)) = closure.inputs.first() else { return false };
    matches!(pair.elems.last(), Some(Pat::Ident(row)) if is_named(&closure.body, &row.ident.to_string()))
}

/// Whether a value is a member of a row, and not the row in a pair of key and row.
fn is_member(value: &Expr) -> bool {
    matches!(value, Expr::Field(it) if !matches!(&it.member, Member::Unnamed(at) if at.index == 1))
}

struct Variable {
    name: Ident,
    origin: Option<Origin>,
    /// An edit since it was last passed to code that may store it.
    edit: Option<Span>,
}

#[derive(Default)]
struct Search {
    helpers: BTreeMap<Ident, Origin>,
    variables: Vec<Variable>,
    is_deleted: bool,
    lost: Vec<Lost>,
}

fn is_named(value: &Expr, names: &str) -> bool {
    matches!(value, Expr::Path(it) if it.path.get_ident().is_some_and(|name| is_among(name, names)))
}

/// The `name` of `self.name`.
pub fn own_field(value: &Expr) -> Option<&Ident> {
    let Expr::Field(field) = value else { return None };
    let Member::Named(name) = &field.member else { return None };
    is_named(&field.base, "self").then_some(name)
}

/// The value that an expression is a part of, or refers to.
pub fn whole(value: &Expr) -> Option<&Expr> {
    match value {
        Expr::Field(it) => Some(&it.base),
        Expr::Index(it) => Some(&it.expr),
        Expr::Paren(it) => Some(&it.expr),
        Expr::Reference(it) => Some(&it.expr),
        Expr::Try(it) => Some(&it.expr),
        Expr::Unary(it) => Some(&it.expr),
        Expr::Call(it) if is_named(&it.func, "Ok Some") => it.args.first(),
        _ => None,
    }
}

impl Search {
    fn origin(&self, value: &Expr) -> Option<Origin> {
        let read = |table: &Ident, is_many| Origin {
            table: Source::Field(table.clone()),
            is_index: false,
            is_many,
            owner: None,
        };
        match value {
            Expr::Path(it) => {
                self.variables.iter().rfind(|one| it.path.is_ident(&one.name))?.origin.clone()
            }
            Expr::Reference(it) if own_field(&it.expr).is_some() => {
                own_field(&it.expr).map(|table| read(table, true))
            }
            Expr::Index(it) => Some(Origin { is_many: false, ..self.origin(&it.expr)? }),
            Expr::Match(it) => self.origin(&it.expr),
            Expr::MethodCall(it) if is_named(&it.receiver, "self") => {
                if let Some(origin) = self.helpers.get(&it.method) {
                    return Some(Origin { owner: None, ..origin.clone() });
                }
                let table = Source::Index(it.method.to_string());
                it.args.is_empty().then_some(Origin {
                    table,
                    is_index: true,
                    is_many: true,
                    owner: None,
                })
            }
            Expr::MethodCall(it) => match own_field(&it.receiver) {
                Some(table) if it.method == "get" => Some(read(table, false)),
                Some(table) => is_among(&it.method, READ_ROWS).then(|| read(table, true)),
                None => self.origin(&it.receiver)?.after(it),
            },
            _ => self.origin(whole(value)?),
        }
    }

    /// Declares the variables of a pattern. The compiler warns of a needless `mut`, so each is an edit.
    fn bind(&mut self, pattern: &mut Pat, origin: Option<Origin>) {
        struct Names(Vec<(Ident, bool)>);
        impl VisitMut for Names {
            fn visit_pat_ident_mut(&mut self, it: &mut syn::PatIdent) {
                self.0.push((it.ident.clone(), it.mutability.is_some()));
            }
        }
        let mut names = Names(Vec::new());
        names.visit_pat_mut(pattern);
        for (name, is_mut) in names.0 {
            let mut origin = origin.clone();
            if let Some(origin) = origin.as_mut().filter(|it| is_mut || it.owner.is_none()) {
                origin.owner = Some(self.variables.len());
            }
            let is_edited = is_mut && origin.as_ref().is_some_and(|origin| !origin.is_many);
            self.variables.push(Variable { edit: is_edited.then(|| name.span()), name, origin });
        }
    }

    fn each_of(&self, rows: &Expr) -> Option<Origin> {
        Some(Origin { is_many: false, ..self.origin(rows)? })
    }

    fn leave(&mut self, depth: usize) {
        let ended = self.variables.drain(depth..);
        self.lost.extend(ended.filter_map(|one| Some(Lost::Copy(one.origin?.table, one.edit?))));
    }

    fn edit(&mut self, place: &Expr) {
        match self.origin(place).filter(|origin| !origin.is_many) {
            Some(Origin { owner: Some(at), .. }) => self.variables[at].edit = Some(place.span()),
            Some(Origin { table, .. }) => self.lost.push(Lost::Copy(table, place.span())),
            None => {}
        }
        let mut wholes = std::iter::successors(Some(place), |part| whole(part));
        if self.is_deleted && wholes.any(|part| own_field(part).is_some()) {
            self.lost.push(Lost::Deleted(place.span()));
        }
    }

    /// Notes that a value goes to code that may store it.
    fn hand_over(&mut self, value: &Expr) {
        match value {
            Expr::Path(_) => {
                if let Some(at) = self.origin(value).and_then(|origin| origin.owner) {
                    self.variables[at].edit = None;
                }
            }
            Expr::Reference(it) if it.mutability.is_some() => {}
            Expr::Field(_) | Expr::Index(_) => {}
            Expr::MethodCall(it) => self.hand_over(&it.receiver),
            Expr::Binary(it) => [&it.left, &it.right].into_iter().for_each(|it| self.hand_over(it)),
            Expr::Tuple(it) => it.elems.iter().for_each(|part| self.hand_over(part)),
            Expr::Struct(it) => {
                let parts = it.fields.iter().map(|field| &field.expr).chain(it.rest.as_deref());
                parts.for_each(|part| self.hand_over(part));
            }
            _ => whole(value).into_iter().for_each(|inner| self.hand_over(inner)),
        }
    }

    fn method_call(&mut self, call: &mut syn::ExprMethodCall) {
        self.visit_expr_mut(&mut call.receiver);
        for argument in &mut call.args {
            let depth = self.variables.len();
            let value = match argument {
                Expr::Closure(closure) => {
                    let origin = self.each_of(&call.receiver).filter(|_| closure.inputs.len() == 1);
                    closure.inputs.iter_mut().for_each(|input| self.bind(input, origin.clone()));
                    &mut *closure.body
                }
                other => other,
            };
            self.visit_expr_mut(value);
            if !is_among(&call.method, SHOW) {
                self.hand_over(value);
            }
            self.leave(depth);
        }
        self.is_deleted |= call.method == "delete" && is_named(&call.receiver, "cx");
    }

    /// Runs `work` in a scope of its own.
    fn scoped(&mut self, work: impl FnOnce(&mut Self)) {
        let (depth, was_deleted) = (self.variables.len(), self.is_deleted);
        work(self);
        self.leave(depth);
        self.is_deleted = was_deleted;
    }
}

impl VisitMut for Search {
    fn visit_block_mut(&mut self, block: &mut Block) {
        self.scoped(|search| {
            visit_mut::visit_block_mut(search, block);
            if let Some(result @ (Expr::Path(_) | Expr::Tuple(_))) = tail(block) {
                search.hand_over(result);
            }
        });
    }

    fn visit_stmt_mut(&mut self, statement: &mut Stmt) {
        visit_mut::visit_stmt_mut(self, statement);
        match statement {
            Stmt::Local(local) => {
                let value = local.init.as_ref().map(|init| &*init.expr);
                // A member of a row, such as a number, may begin a calculation.
                let row = value.filter(|value| !is_member(value));
                let origin = row.and_then(|row| self.origin(row));
                if let Some(value @ (Expr::Struct(_) | Expr::Tuple(_))) = value {
                    self.hand_over(value);
                }
                self.bind(&mut local.pat, origin);
            }
            // A call whose result is dropped is there for its effect.
            Stmt::Expr(Expr::MethodCall(call), Some(_)) if !is_among(&call.method, PASS) => {
                let is_temporary = self.origin(&call.receiver).is_some_and(|it| it.owner.is_none());
                let has_effect =
                    |it: &Expr| is_named(it, "cx self") || matches!(it, Expr::Closure(_));
                if (is_temporary && !call.args.iter().any(has_effect))
                    || is_among(&call.method, ADD)
                {
                    self.edit(&call.receiver);
                }
            }
            _ => {}
        }
    }

    fn visit_expr_mut(&mut self, value: &mut Expr) {
        match value {
            Expr::MethodCall(call) => self.method_call(call),
            Expr::ForLoop(it) => self.scoped(|search| {
                search.visit_expr_mut(&mut it.expr);
                search.bind(&mut it.pat, search.each_of(&it.expr));
                search.visit_block_mut(&mut it.body);
            }),
            Expr::Match(it) => {
                self.visit_expr_mut(&mut it.expr);
                for arm in &mut it.arms {
                    self.scoped(|search| {
                        search.bind(&mut arm.pat, search.origin(&it.expr));
                        search.visit_expr_mut(&mut arm.body);
                    });
                }
            }
            Expr::If(_) | Expr::While(_) => self.scoped(|it| visit_mut::visit_expr_mut(it, value)),
            _ => visit_mut::visit_expr_mut(self, value),
        }
        match value {
            Expr::Let(it) => self.bind(&mut it.pat, self.origin(&it.expr)),
            Expr::Assign(it) => {
                self.hand_over(&it.right);
                self.edit(&it.left);
            }
            Expr::Binary(it) if is_assignment(&it.op) => self.edit(&it.left),
            Expr::Reference(it) if it.mutability.is_some() && own_field(&it.expr).is_none() => {
                self.edit(&it.expr)
            }
            Expr::Call(it) if !is_named(&it.func, SHOW) => {
                it.args.iter().for_each(|argument| self.hand_over(argument));
            }
            _ => {}
        }
    }
}

pub fn is_assignment(operator: &syn::BinOp) -> bool {
    let text = operator.to_token_stream().to_string();
    text.ends_with('=') && !["==", "!=", "<=", ">="].contains(&&*text)
}
