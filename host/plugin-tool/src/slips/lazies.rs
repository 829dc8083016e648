//! Finds the statics that are built on first use, and that no `init!` builds. Each call builds them again.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::visit_mut::{self, VisitMut};
use syn::{Ident, ImplItemFn, ItemFn, ItemStatic};

use super::statics::{self, Static};
use super::{Slip, Source, ends_in, is_among, items, last_name};

/// The types that hold their own function.
const LAZY: &str = "LazyLock LazyCell Lazy";
/// The types that other code fills.
const ONCE: &str = "OnceLock OnceCell";

pub(super) fn find(sources: &[Source]) -> Vec<Slip<'_>> {
    let mut uses = Uses::default();
    items(sources).for_each(|(_, item)| uses.visit_item_mut(&mut item.clone()));
    let built = uses.reached();
    let slips = statics::unexempt(sources).filter_map(|(source, found)| {
        let Static { name, kind, is_ref, .. } = found;
        let is = |names: &str| last_name(&kind).is_some_and(|last| is_among(last, names));
        let remedy = match (is_ref || is(LAZY), is(ONCE)) {
            (true, _) => format!("write `raft_kv_sdk::init!({name});` below it"),
            (_, true) => "call the function that fills it in `raft_kv_sdk::init!(..);`".to_owned(),
            _ => return None,
        };
        let problem = format!(
            "the static `{name}` is built again in each call that uses it: {remedy}, to build it once. \
             If it needs a call's data, write `/// {}` above it",
            statics::MARK
        );
        (!built.contains(&name)).then(|| Slip { source, span: name.span(), problem })
    });
    slips.collect()
}

/// The names in each `init!`, and in each function and static.
#[derive(Default)]
struct Uses {
    in_init: Vec<Ident>,
    by_name: BTreeMap<Ident, Vec<Ident>>,
}

impl Uses {
    fn add(&mut self, name: &Ident, body: &impl ToTokens) {
        gather(body.to_token_stream(), self.by_name.entry(name.clone()).or_default());
    }

    /// The names that an `init!` uses, directly or through others.
    fn reached(mut self) -> BTreeSet<Ident> {
        let mut reached = BTreeSet::new();
        while let Some(name) = self.in_init.pop() {
            self.in_init.extend(self.by_name.remove(&name).unwrap_or_default());
            reached.insert(name);
        }
        reached
    }
}

/// Adds the names among `tokens`. Every lazy static calls some `new`, which would lead to each `new` of the crate.
fn gather(tokens: TokenStream, names: &mut Vec<Ident>) {
    for token in tokens {
        match token {
            TokenTree::Ident(name) if name != "new" => names.push(name),
            TokenTree::Group(group) => gather(group.stream(), names),
            _ => {}
        }
    }
}

impl VisitMut for Uses {
    fn visit_item_fn_mut(&mut self, it: &mut ItemFn) {
        self.add(&it.sig.ident, &it.block);
        visit_mut::visit_item_fn_mut(self, it);
    }

    fn visit_impl_item_fn_mut(&mut self, it: &mut ImplItemFn) {
        self.add(&it.sig.ident, &it.block);
        visit_mut::visit_impl_item_fn_mut(self, it);
    }

    fn visit_item_static_mut(&mut self, it: &mut ItemStatic) {
        self.add(&it.ident, &it.expr);
        visit_mut::visit_item_static_mut(self, it);
    }

    fn visit_macro_mut(&mut self, it: &mut syn::Macro) {
        if ends_in(&it.path, "init") {
            gather(it.tokens.clone(), &mut self.in_init);
        }
    }
}
