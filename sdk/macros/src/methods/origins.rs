//! Tells a value that was read from a row or a field from one that replaces it. Only the first keeps the members
//! of another version.
//!
//! A Rust value does not know where it was read, so this follows the variables of each function.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Block, Expr, FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Pat, Stmt, parse_quote};

use crate::private;

/// Methods whose result is their receiver's value.
const SAME: &str =
    "clone unwrap expect unwrap_or unwrap_or_else unwrap_or_default ok_or ok_or_else";
/// Methods that select or order pairs of a key and its row.
const SOME: &str = "iter range get top into_iter filter rev take take_while skip skip_while collect \
    next next_back last find nth min_by max_by min_by_key max_by_key pop";
/// Stands for all fields.
const ANY: &str = "*";

/// Marks each `self.table.insert(key, row)` of a row that was read, and each `self.field = value` of a new value.
pub(super) fn mark(block: &mut ItemImpl) {
    let mut helpers = BTreeMap::new();
    for item in &block.items {
        if let ImplItem::Fn(function) = item {
            helpers.extend(helper(function).map(|row| (function.sig.ident.clone(), row)));
        }
    }
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && function.sig.constness.is_none()
        {
            Search { helpers: &helpers, variables: Vec::new() }
                .visit_block_mut(&mut function.block);
        }
    }
}

/// The table whose row a function returns, and the place of the key among its arguments.
fn helper(function: &ImplItemFn) -> Option<(String, usize)> {
    let mut search = Search { helpers: &BTreeMap::new(), variables: Vec::new() };
    let mut body = function.block.clone();
    visit_mut::visit_block_mut(&mut search, &mut body);
    let Stmt::Expr(result, None) = body.stmts.last()? else { return None };
    let Read { table, key } = search.read(result)?;
    let is_key = |input: &FnArg| matches!(input, FnArg::Typed(it) if Some(it.pat.to_token_stream().to_string()) == key);
    Some((table, function.sig.inputs.iter().skip(1).position(is_key)?))
}

/// A row of a table. Without a key, it stands for pairs of keys and rows.
#[derive(Clone, PartialEq)]
struct Read {
    table: String,
    /// The code of its key.
    key: Option<String>,
}

struct Variable {
    name: Ident,
    row: Option<Read>,
    /// The fields that it may have a part of.
    fields: BTreeSet<String>,
}

struct Search<'a> {
    helpers: &'a BTreeMap<Ident, (String, usize)>,
    variables: Vec<Variable>,
}

fn is_among(name: &Ident, names: &str) -> bool {
    names.split(' ').any(|one| name == one)
}

/// The `name` of `self.name`.
fn own_field(value: &Expr) -> Option<&Ident> {
    let Expr::Field(field) = value else { return None };
    let syn::Member::Named(name) = &field.member else { return None };
    is_self(&field.base).then_some(name)
}

fn key_code(key: &Expr) -> String {
    match key {
        Expr::Reference(it) => key_code(&it.expr),
        Expr::MethodCall(it) if is_among(&it.method, "clone as_str") => key_code(&it.receiver),
        _ => key.to_token_stream().to_string(),
    }
}

fn is_self(value: &Expr) -> bool {
    matches!(value, Expr::Path(it) if it.path.is_ident("self"))
}

/// The value within `?`, `&`, `Some` and the like.
fn bare(value: &Expr) -> &Expr {
    let is_wrapper = |path: &syn::Path| path.is_ident("Some") || path.is_ident("Ok");
    match value {
        Expr::Try(it) => bare(&it.expr),
        Expr::Paren(it) => bare(&it.expr),
        Expr::Group(it) => bare(&it.expr),
        Expr::Reference(it) => bare(&it.expr),
        Expr::Call(it) if matches!(&*it.func, Expr::Path(name) if is_wrapper(&name.path)) => {
            it.args.first().map_or(value, bare)
        }
        _ => value,
    }
}

fn names(pattern: &Pat) -> Vec<Ident> {
    struct Names(Vec<Ident>);
    impl VisitMut for Names {
        fn visit_pat_ident_mut(&mut self, it: &mut syn::PatIdent) {
            self.0.push(it.ident.clone());
        }
    }
    let mut names = Names(Vec::new());
    names.visit_pat_mut(&mut pattern.clone());
    names.0
}

/// The row that a pattern's last variable gets.
fn bound(pattern: &Pat, read: Read) -> Option<Read> {
    match (pattern, &read.key) {
        (Pat::Ident(_), _) => Some(read),
        (Pat::Type(it), _) => bound(&it.pat, read),
        (Pat::TupleStruct(it), _) if it.path.is_ident("Some") || it.path.is_ident("Ok") => {
            bound(it.elems.first()?, read)
        }
        (Pat::Tuple(pair), None) => match (pair.elems.first()?, pair.elems.last()?) {
            (Pat::Ident(key), Pat::Ident(_)) => {
                Some(Read { key: Some(key.ident.to_string()), ..read })
            }
            _ => None,
        },
        _ => None,
    }
}

impl Search<'_> {
    fn variable(&self, name: &Ident) -> Option<&Variable> {
        self.variables.iter().rfind(|one| one.name == *name)
    }

    /// The row that a value is, if that is certain.
    fn read(&self, value: &Expr) -> Option<Read> {
        let of = |table: &str, key: Option<&Expr>| Read {
            table: table.to_owned(),
            key: key.map(key_code),
        };
        match bare(value) {
            Expr::Path(it) => self.variable(it.path.get_ident()?)?.row.clone(),
            Expr::Struct(it) => self.read(it.rest.as_ref()?),
            Expr::Field(_) => own_field(bare(value)).map(|table| of(&table.to_string(), None)),
            // An arm such as `Some(row) => row`. One with a guard has another kind of pattern.
            Expr::Match(it) => it.arms.iter().find_map(|arm| {
                let is_passed = *names(&arm.pat).last()? == key_code(&arm.body);
                bound(&arm.pat, self.read(&it.expr).filter(|_| is_passed)?)
            }),
            Expr::MethodCall(it) if is_self(&it.receiver) => match self.helpers.get(&it.method) {
                Some((table, place)) => Some(of(table, Some(it.args.iter().nth(*place)?))),
                None => Some(of(it.method.to_string().rsplit_once("_by_")?.0, None)),
            },
            Expr::MethodCall(it) => match own_field(&it.receiver) {
                Some(table) if it.method == "get" => Some(of(&table.to_string(), it.args.first())),
                _ => self.read(&it.receiver).filter(|read| {
                    is_among(&it.method, SAME) || (read.key.is_none() && is_among(&it.method, SOME))
                }),
            },
            _ => None,
        }
    }

    /// The fields that code may read.
    fn fields(&self, code: Tokens) -> BTreeSet<String> {
        let (tokens, mut found) = (Vec::from_iter(code), BTreeSet::new());
        for place in 0..tokens.len() {
            use TokenTree::{Group, Ident, Punct};
            match &tokens[place..] {
                [Ident(this), Punct(_), Ident(_), Group(_), ..] if this == "self" => {
                    found.insert(ANY.to_owned());
                }
                [Ident(this), Punct(dot), Ident(name), ..]
                    if this == "self" && dot.as_char() == '.' =>
                {
                    found.insert(name.to_string());
                }
                [Ident(this), ..] if this == "self" => _ = found.insert(ANY.to_owned()),
                [Ident(name), ..] => {
                    found
                        .extend(self.variable(name).into_iter().flat_map(|one| one.fields.clone()));
                }
                [Group(group), ..] => found.extend(self.fields(group.stream())),
                _ => {}
            }
        }
        found
    }

    fn replaces(&self, field: &Ident, value: &Expr) -> bool {
        let fields = match bare(value) {
            Expr::Struct(literal) => self.fields(literal.rest.to_token_stream()),
            value => self.fields(value.to_token_stream()),
        };
        !fields.contains(ANY) && !fields.contains(&field.to_string())
    }

    fn bind(&mut self, pattern: &Pat, value: &Expr) {
        let row = self.read(value).and_then(|read| bound(pattern, read));
        let (fields, names) = (self.fields(value.to_token_stream()), names(pattern));
        for (place, name) in names.iter().enumerate() {
            let row = row.clone().filter(|_| place + 1 == names.len());
            self.variables.push(Variable { name: name.clone(), row, fields: fields.clone() });
        }
    }

    fn scoped(&mut self, work: impl FnOnce(&mut Self)) {
        let depth = self.variables.len();
        work(self);
        self.variables.truncate(depth);
    }

    /// The table of an `insert` that stores a row under the key by which it was read.
    fn returns_row<'e>(&self, call: &'e syn::ExprMethodCall) -> Option<&'e Ident> {
        let table = own_field(&call.receiver)
            .filter(|_| call.method == "insert" && call.args.len() == 2)?;
        let own = Read { table: table.to_string(), key: call.args.first().map(key_code) };
        (self.read(call.args.last()?)? == own).then_some(table)
    }
}

impl VisitMut for Search<'_> {
    fn visit_block_mut(&mut self, block: &mut Block) {
        self.scoped(|search| visit_mut::visit_block_mut(search, block));
    }

    /// Its `self` is not the object.
    fn visit_item_mut(&mut self, _: &mut syn::Item) {}

    fn visit_local_mut(&mut self, local: &mut syn::Local) {
        visit_mut::visit_local_mut(self, local);
        if let Some(init) = &local.init {
            self.bind(&local.pat, &init.expr);
        }
    }

    fn visit_expr_mut(&mut self, value: &mut Expr) {
        match value {
            Expr::ForLoop(it) => self.scoped(|search| {
                search.visit_expr_mut(&mut it.expr);
                search.bind(&it.pat, &it.expr);
                search.visit_block_mut(&mut it.body);
            }),
            Expr::Match(it) => {
                self.visit_expr_mut(&mut it.expr);
                for arm in &mut it.arms {
                    self.scoped(|search| {
                        let pattern =
                            if let Pat::Guard(it) = &arm.pat { &it.pat } else { &arm.pat };
                        search.bind(pattern, &it.expr);
                        search.visit_expr_mut(&mut arm.body);
                    });
                }
            }
            Expr::If(_) | Expr::While(_) => self.scoped(|it| visit_mut::visit_expr_mut(it, value)),
            _ => visit_mut::visit_expr_mut(self, value),
        }
        let private = private();
        match &*value {
            Expr::Let(it) => self.bind(&it.pat, &it.expr),
            Expr::MethodCall(call) if self.returns_row(call).is_some() => {
                let table = &call.receiver;
                *value = parse_quote!({
                    use #private::NoTable as _;
                    #table.__takes_back_a_row();
                    #call
                });
            }
            Expr::Assign(it) => {
                if own_field(&it.left).is_some_and(|field| self.replaces(field, &it.right)) {
                    let field = &it.left;
                    *value = parse_quote!({ #it; #private::replaced(&#field) });
                } else if let Expr::Path(name) = &*it.left {
                    let (row, fields) =
                        (self.read(&it.right), self.fields(it.right.to_token_stream()));
                    let mut all = self.variables.iter_mut();
                    if let Some(one) = all.rfind(|one| name.path.is_ident(&one.name)) {
                        one.row.take_if(|known| row.as_ref() != Some(known));
                        one.fields.extend(fields);
                    }
                }
            }
            _ => {}
        }
    }
}
