//! Finds Rust that compiles, and does not do on a node what it says.
//!
//! It reads all modules of the plugin's own crate, and none of its dependencies. It knows names and no types, so
//! each check reports only what the text shows. The value of a cast is checked when it runs, by [`casts`].

pub(crate) mod casts;
mod lazies;
mod lost_edits;
mod sources;
mod statics;
#[cfg(test)]
mod tests;

use std::path::Path;

use proc_macro2::Span;
use syn::{Attribute, Ident, Item, Type};

pub(crate) use self::sources::{Source, read};

const IGNORED_DEFAULT: &str =
    "an object does not start as its `Default`: give its fields `#[object(default = VALUE)]`";

/// A mistake in a source.
struct Slip<'a> {
    source: &'a Source,
    span: Span,
    problem: String,
}

/// The crate's mistakes, each with its place in `project` and its remedy. A module that reuses its instances may keep
/// caches in statics, since `build` tests its determinism.
pub(crate) fn find(project: &Path, sources: &[Source], reuses_instances: bool) -> Vec<String> {
    let mut slips = lost_edits::find(sources);
    slips.extend(ignored_defaults(sources));
    if !reuses_instances {
        slips.extend(statics::find(sources));
    }
    lines(project, slips, "error")
}

/// The same for code that is right, but wastes fuel. A reused instance keeps its lazy statics.
pub(crate) fn warnings(project: &Path, sources: &[Source], reuses_instances: bool) -> Vec<String> {
    if reuses_instances { Vec::new() } else { lines(project, lazies::find(sources), "warning") }
}

fn lines(project: &Path, mut slips: Vec<Slip<'_>>, level: &str) -> Vec<String> {
    slips.sort_by_key(|slip| (slip.source.path.clone(), slip.span.start()));
    let line = |Slip { source, span, problem }| {
        let (file, at) = (source.path.strip_prefix(project).unwrap_or(&source.path), span.start());
        format!("{}:{}:{}: {level}: {problem}", file.display(), at.line, at.column + 1)
    };
    slips.into_iter().map(line).collect()
}

fn ignored_defaults(sources: &[Source]) -> Vec<Slip<'_>> {
    let slips = items(sources).filter_map(|(source, item)| {
        let Item::Impl(block) = item else { return None };
        let name = &block.trait_.as_ref()?.0.segments.last()?.ident;
        let (span, problem) = (name.span(), IGNORED_DEFAULT.to_owned());
        let object = objects(sources).find(|one| Some(&one.ident) == last_name(&block.self_ty))?;
        (name == "Default" && !is_intended(&object.attrs) && !is_intended(&block.attrs))
            .then_some(Slip { source, span, problem })
    });
    slips.collect()
}

fn items(sources: &[Source]) -> impl Iterator<Item = (&Source, &Item)> {
    sources.iter().flat_map(|source| source.items.iter().map(move |item| (source, item)))
}

fn objects(sources: &[Source]) -> impl Iterator<Item = &syn::ItemStruct> {
    items(sources).filter_map(|(_, item)| match item {
        Item::Struct(it) if has(&it.attrs, "object") => Some(it),
        _ => None,
    })
}

/// Whether the author accepts a finding, with `#[allow(deprecated)]`.
fn is_intended(attributes: &[Attribute]) -> bool {
    let lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    let allowed = lists.filter(|list| list.path.is_ident("allow"));
    allowed.flat_map(|list| list.tokens.clone()).any(|token| token.to_string() == "deprecated")
}

fn has(attributes: &[Attribute], name: &str) -> bool {
    attributes.iter().any(|attribute| ends_in(attribute.path(), name))
}

/// Whether the last part of a path is one of the names, which are separated by spaces.
fn ends_in(path: &syn::Path, names: &str) -> bool {
    path.segments.last().is_some_and(|last| is_among(&last.ident, names))
}

fn is_among(name: &Ident, names: &str) -> bool {
    names.split(' ').any(|one| name == one)
}

fn last_name(kind: &Type) -> Option<&Ident> {
    let Type::Path(it) = kind else { return None };
    it.path.segments.last().map(|last| &last.ident)
}
