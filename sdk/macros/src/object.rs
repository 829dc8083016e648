//! `#[object]`: loading, storing and describing a struct's fields, and its place among the plugin's types.

mod index;

use std::collections::BTreeSet;

use proc_macro2::TokenStream as Tokens;
use quote::{quote, quote_spanned};
use syn::{
    Attribute, Expr, Fields, Ident, ItemStruct, LitInt, LitStr, Path, Token, Type, ext::IdentExt,
    parse::Parse, parse::Parser, spanned::Spanned,
};

use self::index::Index;
use crate::steps::{self, Step};
use crate::{documentation, private, refuse, take};

const MAX_ADDED_TYPES: usize = 31;
const MAX_NAME_LEN: usize = 64;

#[derive(Default)]
struct Options {
    name: Option<LitStr>,
    events: Option<Type>,
    layout: Option<LitInt>,
    steps: Vec<Step>,
    with: Vec<Path>,
    is_added: bool,
    workflows: Option<LitInt>,
}

/// The parts in which the main type and an added one differ.
struct Role {
    name: String,
    constants: Tokens,
    items: Tokens,
}

pub fn expand(options: Tokens, item: &mut ItemStruct) -> syn::Result<Tokens> {
    let attributes: Vec<_> =
        item.fields.iter_mut().map(|field| take(&mut field.attrs, "object")).collect();
    let mut options = Options::parse(options)?;
    options.steps.iter_mut().for_each(|step| step.resolve(&item.ident));
    if !item.generics.params.is_empty() {
        return refuse(&item.generics, "an object cannot be generic");
    }
    if let Fields::Unnamed(fields) = &item.fields {
        return refuse(fields, "the fields of an object need names");
    }
    let (private, ident) = (private(), &item.ident);
    let [mut load, mut save, mut inspect, mut describe] = [(); 4].map(|()| Tokens::new());
    let (mut names, mut indexes) = (BTreeSet::new(), Vec::new());
    let mut checks = Tokens::new();
    for (field, attributes) in item.fields.iter().zip(attributes) {
        let (ident, kind) = (field.ident.as_ref().expect("the fields have names"), &field.ty);
        let (name, default, declared) = field_options(&attributes)?;
        let name = name.map_or_else(|| ident.unraw().to_string(), |name| name.value());
        if name.contains(['$', ':']) || !names.insert(name.clone()) {
            return refuse(ident, "a field's stored name must be unique, and have no `$` or `:`");
        }
        indexes.extend(declared.iter().map(|index| index.expand(field, &name)));
        checks.extend(declared.iter().map(|index| index.checks([&item.attrs, &field.attrs])));
        let span = kind.span();
        let default = default.map_or_else(
            || quote_spanned!(span=> ::core::default::Default::default()),
            |value| quote!(#value),
        );
        let field = quote_spanned!(span=> <#kind as #private::Field>);
        let own_name = ident.unraw().to_string();
        load.extend(quote! {
            #ident: match #field::load(#name, fields)? {
                Some(value) => value,
                #[allow(clippy::redundant_closure)]
                None => #private::initial::<#kind>(#own_name, || #default),
            },
        });
        save.extend(quote!(#field::save(&self.#ident, #name, fields)?;));
        inspect.extend(quote!(#field::inspect(#name, inspection)?;));
        describe.extend(quote!(#field::describe(#name, description);));
    }
    describe.extend(options.steps.iter().map(Step::describe));
    let Role { name, constants, items } =
        if options.is_added { options.added(ident)? } else { options.main(ident)? };
    let layout = steps::layout(options.layout.as_ref(), &options.steps)?;
    let (events, about) = (options.events.as_slice(), documentation(&item.attrs));
    let [readers, indexes] = index::items(ident, indexes, &options.with)?;
    let irreversible = steps::irreversible(&options.steps);
    let pending = steps::pending(&options.steps);
    let rules = match options.workflows.as_ref().map(|number| (number, number.base10_digits())) {
        None | Some((_, "1")) => None,
        Some((_, "2")) => Some(quote!(
            const __ACCEPTS_RULES: bool = true;
        )),
        Some((number, _)) => return refuse(number, "write `workflows = 2`"),
    };
    let result = |value| quote!(::core::result::Result<#value, ::raft_kv_sdk::Failure>);
    let (loaded, done) = (result(quote!(Self)), result(quote!(())));
    Ok(quote! {
        #items
        #readers
        #checks

        impl ::raft_kv_sdk::object::Object for #ident {
            #constants
            #indexes
            #pending
            #rules
            const NAMES: &[&str] = &[#(#names),*];
            const LAYOUT: ::raft_kv_sdk::Layout = #layout;

            fn load(fields: &mut #private::Members<'_>) -> #loaded {
                Ok(Self { #load })
            }
            fn save(&self, fields: &mut #private::Writer) -> #done {
                #save
                Ok(())
            }
            fn inspect(inspection: &mut #private::Inspection<'_, '_>) -> #done {
                #inspect
                Ok(())
            }
            fn describe(description: &mut #private::Description) {
                description.object(#name, #about, &[#(#irreversible),*]);
                #(description.events::<#events>();)*
                #describe
            }
        }
    })
}

/// A field's stored name, default and indexes.
fn field_options(
    attributes: &[Attribute],
) -> syn::Result<(Option<LitStr>, Option<Expr>, Vec<Index>)> {
    let (mut name, mut default, mut indexes) = (None, None, Vec::new());
    for attribute in attributes {
        attribute.parse_nested_meta(|meta| match () {
            () if meta.path.is_ident("name") => set(&mut name, &meta),
            () if meta.path.is_ident("default") => set(&mut default, &meta),
            () if meta.path.is_ident("index") => {
                let content;
                syn::parenthesized!(content in meta.input);
                content.parse().map(|index| indexes.push(index))
            }
            () => Err(meta.error(
                "a field's options are `default = VALUE`, `name = \"NAME\"` and `index(..)`",
            )),
        })?;
    }
    Ok((name, default, indexes))
}

fn set<T: Parse>(option: &mut Option<T>, meta: &syn::meta::ParseNestedMeta<'_>) -> syn::Result<()> {
    match option.replace(meta.value()?.parse()?) {
        None => Ok(()),
        Some(_) => refuse(&meta.path, "this option is repeated"),
    }
}

impl Options {
    fn parse(tokens: Tokens) -> syn::Result<Self> {
        let mut options = Self::default();
        let parser = syn::meta::parser(|meta| {
            match () {
            () if meta.path.is_ident("name") => set(&mut options.name, &meta),
            () if meta.path.is_ident("events") => set(&mut options.events, &meta),
            () if meta.path.is_ident("layout") => set(&mut options.layout, &meta),
            () if meta.path.is_ident("workflows") => set(&mut options.workflows, &meta),
            () if meta.path.is_ident("step") => {
                let content;
                syn::parenthesized!(content in meta.input);
                options.steps.push(content.parse()?);
                Ok(())
            }
            () if meta.path.is_ident("with") => {
                let content;
                syn::parenthesized!(content in meta.input);
                options.with.extend(content.parse_terminated(Path::parse, Token![,])?);
                Ok(())
            }
            () if meta.path.is_ident("added") => {
                options.is_added = true;
                Ok(())
            }
            () => Err(meta
                .error("the options are `name`, `events`, `layout`, `step`, `with`, `workflows` and `added`")),
        }
        });
        parser.parse2(tokens)?;
        Ok(options)
    }

    fn main(&self, ident: &Ident) -> syn::Result<Role> {
        let (private, name, events) =
            (private(), ident.unraw().to_string(), self.events.as_slice());
        if let Some(extra) = self.with.get(MAX_ADDED_TYPES) {
            return refuse(extra, &format!("a plugin has at most {MAX_ADDED_TYPES} added types"));
        }
        let plugin = match &self.name {
            Some(name) => quote!(#name),
            None => quote!(::core::env!("CARGO_PKG_NAME")),
        };
        let (with, checks) = (&self.with, self.steps.iter().map(Step::check));
        let constants = quote! {
            const PLUGIN: &str = #plugin;
            const ADDED: &[#private::AddedType] = &[#(#private::AddedType::new::<#with>()),*];
        };
        let items = quote! {
            #(impl ::raft_kv_sdk::object::ObjectEvent for #events {})*
            #(#checks)*
            const _: () =
                #private::AddedType::check_names(#name, <#ident as ::raft_kv_sdk::object::Object>::ADDED);
        };
        Ok(Role { name, constants, items })
    }

    fn added(&self, ident: &Ident) -> syn::Result<Role> {
        if self.layout.is_some() || !self.steps.is_empty() || !self.with.is_empty() {
            let message =
                format!("`with`, `layout` and `step(.., of = {ident})` belong on the main type");
            return refuse(ident, &message);
        }
        let name = self.name.as_ref().map_or_else(|| ident.unraw().to_string(), LitStr::value);
        if name.len() > MAX_NAME_LEN
            || !name.starts_with(|first: char| first.is_ascii_uppercase())
            || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        {
            let message = format!(
                "an added type's name begins with a capital letter, and has at most {MAX_NAME_LEN} of A-Z, a-z, 0-9 and _"
            );
            return refuse(ident, &message);
        }
        let (private, events) = (private(), self.events.as_slice());
        let [timers, failures] = ["", ":failed"].map(|end| format!("raftkv:timers:{name}{end}"));
        let constants = quote! {
            const PLUGIN: &str = ::core::env!("CARGO_PKG_NAME");
            const SCOPE: &#private::Scope = &#private::Scope::new(#name, #timers, #failures);
        };
        Ok(Role { name, constants, items: quote!(#(impl #private::Emits<#events> for #ident {})*) })
    }
}
