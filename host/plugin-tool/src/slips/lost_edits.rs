//! Finds edits that are never stored: of a copy of a table's row, and of a field after `cx.delete()`.
//!
//! It follows the rows within each function that can write to an object or a table.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Span, TokenTree};
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, FnArg, Ident, ImplItem, Item, Member, Pat, Stmt, Type, spanned::Spanned};

use super::{Slip, Source, ends_in, has, is_among, is_intended, items, last_name, objects};

const COPY: &str = "this edit is lost, since it changes a copy of a row: use the table's \
    `edit(&key)`, or `insert` the copy. If you mean to change only the copy, `clone` the row first";
const DELETED: &str = "this edit is lost, since `cx.delete()` deletes the object when the method \
    ends: leave it out, or clear the object instead";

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
/// Methods whose result has their receiver's value.
const KEEP: &str = "clone into to_owned to_string";

pub(super) fn find(sources: &[Source]) -> Vec<Slip<'_>> {
    let (mut known, mut slips) = (Known::of(sources), Vec::new());
    let functions = functions(sources);
    // The first pass finds the helpers that return rows.
    for _ in 0..2 {
        slips.clear();
        for function in &functions {
            let (holders, writes) = known.holders(function);
            let mut search = Search {
                known: &known,
                holders,
                is_helper: function.is_helper,
                variables: Vec::new(),
                is_deleted: false,
                lost: Vec::new(),
            };
            let mut body = function.body.clone();
            visit_mut::visit_block_mut(&mut search, &mut body);
            let result = tail(&body).and_then(|result| search.origin(result));
            tail(&body)
                .filter(|_| function.is_helper)
                .into_iter()
                .for_each(|it| search.hand_over(it));
            search.leave(0);
            // A query may change a copy for its answer.
            if writes && !function.is_intended {
                let source = function.source;
                let slip =
                    |(span, problem): (_, &str)| Slip { source, span, problem: problem.into() };
                slips.extend(search.lost.into_iter().map(slip));
            }
            if let Some((owner, origin)) = function.owner.zip(result) {
                known.helpers.insert((owner, &function.signature.ident), origin);
            }
        }
    }
    slips
}

struct Function<'a> {
    source: &'a Source,
    /// The type of its `impl` block.
    owner: Option<&'a Ident>,
    signature: &'a syn::Signature,
    body: &'a Block,
    /// Whether other code gets its result, and may store it.
    is_helper: bool,
    is_intended: bool,
}

fn functions(sources: &[Source]) -> Vec<Function<'_>> {
    let mut all = Vec::new();
    for (source, item) in items(sources) {
        match item {
            Item::Fn(it) => all.push(Function {
                source,
                owner: None,
                signature: &it.sig,
                body: &it.block,
                is_helper: true,
                is_intended: is_intended(&it.attrs),
            }),
            Item::Impl(block) => all.extend(block.items.iter().filter_map(|member| {
                let ImplItem::Fn(it) = member else { return None };
                let is_public = matches!(it.vis, syn::Visibility::Public(_));
                Some(Function {
                    source,
                    owner: last_name(&block.self_ty),
                    signature: &it.sig,
                    body: &it.block,
                    is_helper: !(is_public && has(&block.attrs, "methods")),
                    is_intended: is_intended(&it.attrs) || is_intended(&block.attrs),
                })
            })),
            _ => {}
        }
    }
    all
}

/// The facts about the whole crate.
struct Known<'a> {
    /// `Table` and its aliases. A type of that name that the crate defines itself does not count.
    table_types: BTreeSet<String>,
    /// The tables of each object type.
    tables: BTreeMap<&'a Ident, Vec<&'a Ident>>,
    /// The methods that return rows, by their type and name.
    helpers: BTreeMap<(&'a Ident, &'a Ident), Origin>,
}

/// What a parameter refers to.
#[derive(Clone, Copy)]
enum Holder<'a> {
    Object(&'a Ident),
    Table,
}

impl<'a> Known<'a> {
    fn of(sources: &'a [Source]) -> Self {
        let (mut table_types, mut is_own) = (BTreeSet::from(["Table".to_owned()]), false);
        for (_, item) in items(sources) {
            match item {
                Item::Type(it) if last_name(&it.ty).is_some_and(|name| name == "Table") => {
                    table_types.insert(it.ident.to_string());
                }
                Item::Struct(it) => is_own |= it.ident == "Table",
                _ => {}
            }
        }
        let mut known = Self { table_types, tables: BTreeMap::new(), helpers: BTreeMap::new() };
        for object in objects(sources) {
            let tables = object.fields.iter().filter(|field| known.is_table(&field.ty));
            let names = Vec::from_iter(tables.filter_map(|field| field.ident.as_ref()));
            known.tables.entry(&object.ident).or_default().extend(names);
        }
        if is_own || known.tables.is_empty() {
            known.table_types.remove("Table");
        }
        known
    }

    fn is_table(&self, kind: &Type) -> bool {
        last_name(kind).is_some_and(|name| self.table_types.contains(&name.to_string()))
    }

    /// A function's parameters that are objects or tables, and whether it can write to one.
    fn holders(&self, function: &Function<'a>) -> (BTreeMap<String, Holder<'a>>, bool) {
        let object =
            |name: &'a Ident| self.tables.contains_key(name).then_some(Holder::Object(name));
        let holder = |input: &'a FnArg| match input {
            FnArg::Receiver(it) => {
                let writes = matches!(it.kind, syn::ReceiverKind::Reference(_, _, Some(_)));
                Some(("self".to_owned(), object(function.owner?)?, writes))
            }
            FnArg::Typed(it) => {
                let (Pat::Ident(name), Type::Reference(to)) = (&*it.pat, &*it.ty) else {
                    return None;
                };
                let holder = if self.is_table(&to.elem) {
                    Holder::Table
                } else {
                    object(last_name(&to.elem)?)?
                };
                Some((name.ident.to_string(), holder, to.mutability.is_some()))
            }
        };
        let all = Vec::from_iter(function.signature.inputs.iter().filter_map(holder));
        let writes = all.iter().any(|(.., writes)| *writes);
        (all.into_iter().map(|(name, holder, _)| (name, holder)).collect(), writes)
    }
}

fn tail(block: &Block) -> Option<&Expr> {
    if let Stmt::Expr(result, None) = block.stmts.last()? { Some(result) } else { None }
}

/// The place that a value was read from.
#[derive(Clone, Copy)]
struct Origin {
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

struct Search<'k, 'a> {
    known: &'k Known<'a>,
    holders: BTreeMap<String, Holder<'a>>,
    is_helper: bool,
    variables: Vec<Variable>,
    is_deleted: bool,
    lost: Vec<(Span, &'static str)>,
}

fn is_named(value: &Expr, names: &str) -> bool {
    matches!(value, Expr::Path(it) if it.path.get_ident().is_some_and(|name| is_among(name, names)))
}

/// The value that an expression is a part of, or refers to.
fn whole(value: &Expr) -> Option<&Expr> {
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

impl<'a> Search<'_, 'a> {
    /// The place of the variable that a value names.
    fn variable(&self, value: &Expr) -> Option<usize> {
        let Expr::Path(it) = value else { return None };
        self.variables.iter().rposition(|one| it.path.is_ident(&one.name))
    }

    fn holder(&self, value: &Expr) -> Option<Holder<'a>> {
        let Expr::Path(it) = value else { return None };
        let holder = self.holders.get(&it.path.get_ident()?.to_string());
        holder.copied().filter(|_| self.variable(value).is_none())
    }

    /// The object's type and the field's name in `object.name`.
    fn own_field<'e>(&self, value: &'e Expr) -> Option<(&'a Ident, &'e Ident)> {
        let Expr::Field(field) = value else { return None };
        match (self.holder(&field.base)?, &field.member) {
            (Holder::Object(object), Member::Named(name)) => Some((object, name)),
            _ => None,
        }
    }

    fn is_table(&self, value: &Expr) -> bool {
        let is_listed = |(object, name)| self.known.tables[object].contains(&name);
        matches!(self.holder(value), Some(Holder::Table))
            || self.own_field(value).is_some_and(is_listed)
    }

    /// Whether a value is an object, one of its fields or a table, to which a callee may write.
    fn is_store(&self, value: &Expr) -> bool {
        std::iter::successors(Some(value), |part| whole(part)).any(|it| self.holder(it).is_some())
    }

    fn origin(&self, value: &Expr) -> Option<Origin> {
        let read = |is_many| Origin { is_index: false, is_many, owner: None };
        match value {
            Expr::Path(_) => self.variables[self.variable(value)?].origin,
            Expr::Reference(it) if self.is_table(&it.expr) => Some(read(true)),
            Expr::Index(it) => Some(Origin { is_many: false, ..self.origin(&it.expr)? }),
            Expr::Match(it) => self.origin(&it.expr),
            Expr::MethodCall(it) if self.is_table(&it.receiver) => {
                let is_one = it.method == "get";
                (is_one || is_among(&it.method, READ_ROWS)).then(|| read(!is_one))
            }
            Expr::MethodCall(it) => {
                let Some(Holder::Object(object)) = self.holder(&it.receiver) else {
                    return self.origin(&it.receiver)?.after(it);
                };
                let mut helpers = self.known.helpers.iter();
                if let Some((_, origin)) = helpers.find(|(key, _)| **key == (object, &it.method)) {
                    return Some(Origin { owner: None, ..*origin });
                }
                let name = it.method.to_string();
                let reads = |table: &&Ident| name.starts_with(&format!("{table}_by_"));
                let is_reader = it.args.is_empty() && self.known.tables[object].iter().any(reads);
                is_reader.then_some(Origin { is_index: true, ..read(true) })
            }
            _ => self.origin(whole(value)?),
        }
    }

    /// Declares the variables of a pattern. A variable that is declared `mut` counts as edited, because the compiler
    /// warns of an unused `mut`.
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
            let mut origin = origin;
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
        self.lost.extend(ended.filter_map(|one| Some((one.edit?, COPY))));
    }

    fn edit(&mut self, place: &Expr) {
        match self.origin(place).filter(|origin| !origin.is_many) {
            Some(Origin { owner: Some(at), .. }) => self.variables[at].edit = Some(place.span()),
            Some(_) => self.lost.push((place.span(), COPY)),
            None => {}
        }
        if self.is_deleted && self.is_store(place) {
            self.lost.push((place.span(), DELETED));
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
            Expr::Cast(it) => self.hand_over(&it.expr),
            Expr::Array(it) => it.elems.iter().for_each(|part| self.hand_over(part)),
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
                    closure.inputs.iter_mut().for_each(|input| self.bind(input, origin));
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
        // As in `job.save(&mut self.jobs)`.
        let is_lent = |it: &Expr| {
            self.holder(it).is_some()
                || matches!(it, Expr::Reference(to) if to.mutability.is_some() && self.is_store(it))
        };
        if call.args.iter().any(is_lent) {
            self.hand_over(&call.receiver);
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

impl VisitMut for Search<'_, '_> {
    fn visit_item_mut(&mut self, _: &mut Item) {}

    fn visit_macro_mut(&mut self, it: &mut syn::Macro) {
        let mut tokens = Vec::from_iter(it.tokens.clone());
        while let Some(token) = tokens.pop().filter(|_| ends_in(&it.path, "vec json")) {
            match token {
                TokenTree::Group(group) => tokens.extend(group.stream()),
                TokenTree::Ident(name) => {
                    syn::parse2(name.into_token_stream()).iter().for_each(|it| self.hand_over(it));
                }
                _ => {}
            }
        }
    }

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
                let is_kept = |value: &&Expr| match value {
                    Expr::MethodCall(it) => is_among(&it.method, KEEP),
                    Expr::Path(_) => {
                        matches!(&local.pat, Pat::Ident(it) if it.mutability.is_some())
                    }
                    Expr::Struct(_) | Expr::Tuple(_) | Expr::Array(_) => true,
                    _ => matches!(value, Expr::Binary(_) | Expr::Cast(_)),
                };
                value.filter(is_kept).into_iter().for_each(|value| self.hand_over(value));
                self.bind(&mut local.pat, origin);
            }
            // A call whose result is dropped is there for its effect.
            Stmt::Expr(Expr::MethodCall(call), Some(_)) if !is_among(&call.method, PASS) => {
                let is_temporary = self.origin(&call.receiver).is_some_and(|it| it.owner.is_none());
                let has_effect = |it: &Expr| {
                    is_named(it, "cx")
                        || self.holder(it).is_some()
                        || matches!(it, Expr::Closure(_))
                };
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
                match self.variable(&it.left) {
                    // Its `mut` is for taking another value.
                    Some(at) => self.variables[at].edit = None,
                    None => self.edit(&it.left),
                }
            }
            Expr::Binary(it) if is_assignment(&it.op) => self.edit(&it.left),
            Expr::Reference(it)
                if it.mutability.is_some() && self.own_field(&it.expr).is_none() =>
            {
                self.edit(&it.expr)
            }
            Expr::Return(it) if self.is_helper => it.expr.iter().for_each(|it| self.hand_over(it)),
            Expr::Call(it) if self.is_helper || !is_named(&it.func, SHOW) => {
                it.args.iter().for_each(|argument| self.hand_over(argument));
            }
            _ => {}
        }
    }
}

fn is_assignment(operator: &syn::BinOp) -> bool {
    let text = operator.to_token_stream().to_string();
    text.ends_with('=') && !["==", "!=", "<=", ">="].contains(&&*text)
}
