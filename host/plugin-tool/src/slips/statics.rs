//! Finds the statics that can change. Each call starts with a clean memory, so they forget every change.

use std::collections::{BTreeMap, BTreeSet};

use syn::parse::{ParseStream, Result};
use syn::visit_mut::{self, VisitMut};
use syn::{Attribute, Expr, Ident, Item, ItemStatic, Lit, StaticMutability, Token, Type};

use super::{Slip, Source, ends_in, has, is_among, items, sources::is_built};

/// Besides the atomics. Those that are set only once, such as `OnceLock`, are left to `lazies`.
const CHANGING: &str = "Mutex RwLock Cell RefCell UnsafeCell DashMap DashSet ArcSwap ArcSwapOption";
pub(super) const MARK: &str = "@scratch";

pub(super) fn find(sources: &[Source]) -> Vec<Slip<'_>> {
    let mut own = OwnTypes::default();
    items(sources).for_each(|(_, item)| own.add(item));
    let changing = unexempt(sources).filter(|(_, one)| one.is_mut || own.can_change(&one.kind));
    let slips = changing.map(|(source, Static { name, .. })| Slip {
        source,
        span: name.span(),
        problem: format!(
            "the static `{name}` is reset after each call: keep a value that must last in a field \
             or a row. If it matters only within one call, write `/// {MARK}` above it"
        ),
    });
    slips.collect()
}

/// The crate's statics that are in its module, and that the author has not marked.
pub(super) fn unexempt(sources: &[Source]) -> impl Iterator<Item = (&Source, Static)> {
    items(sources).flat_map(|(source, item)| {
        let mut found = Statics(Vec::new());
        found.visit_item_mut(&mut item.clone());
        found.0.into_iter().filter(|one| !is_exempt(&one.attributes)).map(move |one| (source, one))
    })
}

fn is_exempt(attributes: &[Attribute]) -> bool {
    let values = attributes.iter().filter_map(|one| one.meta.require_name_value().ok());
    let is_mark = |value: &Expr| match value {
        Expr::Lit(syn::ExprLit { lit: Lit::Str(line), .. }) => line.value().contains(MARK),
        _ => false,
    };
    values.map(|pair| &pair.value).any(is_mark)
        || has(attributes, "global_allocator")
        || !is_built(attributes)
}

pub(super) struct Static {
    attributes: Vec<Attribute>,
    pub(super) name: Ident,
    pub(super) kind: Type,
    is_mut: bool,
    /// Whether it is a `static ref` of `lazy_static!`.
    pub(super) is_ref: bool,
}

/// The body of `thread_local!` or `lazy_static!`.
fn declared(input: ParseStream<'_>) -> Result<Vec<Static>> {
    let mut statics = Vec::new();
    while !input.is_empty() {
        let attributes = input.call(Attribute::parse_outer)?;
        input.parse::<syn::Visibility>()?;
        input.parse::<Token![static]>()?;
        let is_ref = input.parse::<Option<Token![ref]>>()?.is_some();
        let name = input.parse()?;
        input.parse::<Token![:]>()?;
        statics.push(Static { attributes, name, kind: input.parse()?, is_mut: false, is_ref });
        input.parse::<Token![=]>()?;
        input.parse::<Expr>()?;
        input.parse::<Option<Token![;]>>()?;
    }
    Ok(statics)
}

struct Statics(Vec<Static>);

impl VisitMut for Statics {
    fn visit_item_static_mut(&mut self, it: &mut ItemStatic) {
        self.0.push(Static {
            attributes: it.attrs.clone(),
            name: it.ident.clone(),
            kind: (*it.ty).clone(),
            is_mut: matches!(it.mutability, StaticMutability::Mut(_)),
            is_ref: false,
        });
        visit_mut::visit_item_static_mut(self, it);
    }

    fn visit_macro_mut(&mut self, it: &mut syn::Macro) {
        if ends_in(&it.path, "thread_local lazy_static") {
            self.0.extend(it.parse_body_with(declared).unwrap_or_default());
        }
    }
}

/// The names of the types that a type holds. A function holds none of its parameters.
#[derive(Default)]
struct Parts(Vec<Ident>);

impl VisitMut for Parts {
    fn visit_type_mut(&mut self, kind: &mut Type) {
        match kind {
            Type::Path(it) => self.0.extend(it.path.segments.last().map(|last| last.ident.clone())),
            Type::Array(_) | Type::Slice(_) | Type::Tuple(_) | Type::Reference(_) => {}
            _ => return,
        }
        visit_mut::visit_type_mut(self, kind);
    }
}

/// The crate's types, each with its parts.
#[derive(Default)]
struct OwnTypes(BTreeMap<Ident, Parts>);

impl OwnTypes {
    fn add(&mut self, item: &Item) {
        let name = match item {
            Item::Struct(it) => &it.ident,
            Item::Enum(it) => &it.ident,
            Item::Type(it) => &it.ident,
            _ => return,
        };
        self.0.entry(name.clone()).or_default().visit_item_mut(&mut item.clone());
    }

    fn can_change(&self, kind: &Type) -> bool {
        let (mut parts, mut seen) = (Parts::default(), BTreeSet::new());
        parts.visit_type_mut(&mut kind.clone());
        while let Some(name) = parts.0.pop() {
            match self.0.get(&name) {
                Some(own) if seen.insert(name.clone()) => parts.0.extend(own.0.iter().cloned()),
                None if is_among(&name, CHANGING) || name.to_string().starts_with("Atomic") => {
                    return true;
                }
                _ => {}
            }
        }
        false
    }
}
