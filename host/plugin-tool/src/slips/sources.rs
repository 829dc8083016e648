//! The files of a crate, without the code that a module may lack.

use std::{
    fs,
    path::{Path, PathBuf},
};

use syn::visit_mut::{self, VisitMut};
use syn::{Attribute, Expr, ExprLit, ImplItem, Item, ItemImpl, ItemMod, Lit, Stmt, ext::IdentExt};

/// The conditions that hold in every module. Code under any other is left out.
const IN_A_MODULE: [&str; 3] = ["not(test)", "target_arch=\"wasm32\"", "target_family=\"wasm\""];

pub(crate) struct Source {
    pub(crate) path: PathBuf,
    pub(super) text: String,
    /// Those of its inline modules too.
    pub(super) items: Vec<Item>,
}

/// The root file first. A file that cannot be read or parsed is left to the compiler's error.
pub(crate) fn read(root: &Path) -> Vec<Source> {
    let (mut sources, mut unread) = (Vec::<Source>::new(), vec![Module::with_own_folder(root)]);
    while let Some(Module { file, children }) = unread.pop() {
        let Ok(path) = file.canonicalize() else { continue };
        let Ok(text) = fs::read_to_string(&path) else { continue };
        let text = text.trim_start_matches('\u{feff}').to_owned();
        let Ok(parsed) = syn::parse_file(&text) else { continue };
        if is_built(&parsed.attrs) && !sources.iter().any(|known| known.path == path) {
            let mut walk = Walk { items: Vec::new(), unread: &mut unread };
            walk.module(parsed.items, &children, file.parent().unwrap_or(&children));
            sources.push(Source { path, text, items: walk.items });
        }
    }
    sources
}

struct Module {
    file: PathBuf,
    /// The folder of its modules.
    children: PathBuf,
}

impl Module {
    fn with_own_folder(file: &Path) -> Self {
        Self { file: file.to_owned(), children: file.parent().unwrap_or(file).to_owned() }
    }
}

struct Walk<'a> {
    items: Vec<Item>,
    unread: &'a mut Vec<Module>,
}

impl Walk<'_> {
    /// A `#[path]` is relative to `base`.
    fn module(&mut self, items: Vec<Item>, children: &Path, base: &Path) {
        for mut item in items.into_iter().filter(|item| is_built(attributes(item))) {
            let Item::Mod(module) = item else {
                Prune.visit_item_mut(&mut item);
                self.items.push(item);
                continue;
            };
            let named = named_path(&module).map(|path| base.join(path));
            let folder = children.join(module.ident.unraw().to_string());
            match (module.content, named) {
                (Some((_, items)), named) => {
                    let folder = named.unwrap_or(folder);
                    self.module(items, &folder, &folder);
                }
                (None, Some(file)) => self.unread.push(Module::with_own_folder(&file)),
                (None, None) => {
                    let files = [folder.with_extension("rs"), folder.join("mod.rs")];
                    self.unread.extend(files.map(|file| Module { file, children: folder.clone() }));
                }
            }
        }
    }
}

fn named_path(module: &ItemMod) -> Option<String> {
    let attribute = module.attrs.iter().find(|attribute| attribute.path().is_ident("path"))?;
    match &attribute.meta.require_name_value().ok()?.value {
        Expr::Lit(ExprLit { lit: Lit::Str(path), .. }) => Some(path.value()),
        _ => None,
    }
}

/// Removes the functions and the inner items that are not built.
struct Prune;

impl VisitMut for Prune {
    fn visit_item_impl_mut(&mut self, block: &mut ItemImpl) {
        block.items.retain(|item| !matches!(item, ImplItem::Fn(it) if !is_built(&it.attrs)));
        visit_mut::visit_item_impl_mut(self, block);
    }

    fn visit_block_mut(&mut self, block: &mut syn::Block) {
        block.stmts.retain(|one| !matches!(one, Stmt::Item(it) if !is_built(attributes(it))));
        visit_mut::visit_block_mut(self, block);
    }
}

fn attributes(item: &Item) -> &[Attribute] {
    match item {
        Item::Const(it) => &it.attrs,
        Item::Enum(it) => &it.attrs,
        Item::Fn(it) => &it.attrs,
        Item::Impl(it) => &it.attrs,
        Item::Macro(it) => &it.attrs,
        Item::Mod(it) => &it.attrs,
        Item::Static(it) => &it.attrs,
        Item::Struct(it) => &it.attrs,
        Item::Trait(it) => &it.attrs,
        Item::Type(it) => &it.attrs,
        _ => &[],
    }
}

pub(super) fn is_built(attributes: &[Attribute]) -> bool {
    attributes.iter().all(|attribute| match attribute.meta.require_list() {
        Ok(list) if list.path.is_ident("cfg") => {
            IN_A_MODULE.contains(&&*list.tokens.to_string().replace(' ', ""))
        }
        _ => !attribute.path().is_ident("test"),
    })
}
