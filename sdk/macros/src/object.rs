//! `#[object]`: loading, storing and describing a struct's fields, and its layout.

use std::collections::BTreeSet;

use proc_macro2::TokenStream as Tokens;
use quote::{quote, quote_spanned};
use syn::{
    Attribute, Expr, Fields, Ident, ItemStruct, LitInt, LitStr, Path, Token, Type, ext::IdentExt,
    parse::Parse, parse::ParseStream, parse::Parser, spanned::Spanned,
};

use crate::{documentation, private, refuse, take};

#[derive(Default)]
struct Options {
    name: Option<LitStr>,
    events: Option<Type>,
    layout: Option<LitInt>,
    steps: Vec<Step>,
}

struct Step {
    layout: LitInt,
    up: Path,
    down: Option<Path>,
    is_gradual: bool,
}

pub fn expand(options: Tokens, item: &mut ItemStruct) -> syn::Result<Tokens> {
    let attributes: Vec<_> =
        item.fields.iter_mut().map(|field| take(&mut field.attrs, "object")).collect();
    let options = Options::parse(options)?;
    if !item.generics.params.is_empty() {
        return refuse(&item.generics, "an object cannot be generic");
    }
    if let Fields::Unnamed(fields) = &item.fields {
        return refuse(fields, "the fields of an object need names");
    }
    let (private, ident) = (private(), &item.ident);
    let [mut load, mut save, mut inspect, mut describe] = [(); 4].map(|()| Tokens::new());
    let mut names = BTreeSet::new();
    for (field, attributes) in item.fields.iter().zip(attributes) {
        let (ident, kind) = (field.ident.as_ref().expect("the fields have names"), &field.ty);
        let (name, default) = field_options(&attributes)?;
        let name = name.map_or_else(|| ident.unraw().to_string(), |name| name.value());
        if name.contains(['$', ':']) || !names.insert(name.clone()) {
            return refuse(ident, "a field's stored name must be unique, and have no `$` or `:`");
        }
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
    for step in &options.steps {
        let (layout, up, down) = (&step.layout, &step.up, step.down());
        describe.extend(quote!(description.step(#layout, #up, #down);));
    }
    let plugin = match &options.name {
        Some(name) => quote!(#name),
        None => quote!(::core::env!("CARGO_PKG_NAME")),
    };
    let (layout, events) = (options.layout(&names)?, options.events.as_slice());
    let (name, about) = (ident.unraw().to_string(), documentation(&item.attrs));
    let irreversible =
        options.steps.iter().filter(|step| step.down.is_none()).map(|step| &step.layout);
    let result = |value| quote!(::core::result::Result<#value, ::raft_kv_sdk::Failure>);
    let (loaded, done) = (result(quote!(Self)), result(quote!(())));
    Ok(quote! {
        #(impl ::raft_kv_sdk::object::ObjectEvent for #events {})*

        impl ::raft_kv_sdk::object::Object for #ident {
            const PLUGIN: &str = #plugin;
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

/// A field's stored name and default.
fn field_options(attributes: &[Attribute]) -> syn::Result<(Option<LitStr>, Option<Expr>)> {
    let (mut name, mut default) = (None, None);
    for attribute in attributes {
        attribute.parse_nested_meta(|meta| match () {
            () if meta.path.is_ident("name") => set(&mut name, &meta),
            () if meta.path.is_ident("default") => set(&mut default, &meta),
            () => Err(meta.error("a field's options are `default = VALUE` and `name = \"NAME\"`")),
        })?;
    }
    Ok((name, default))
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
        let parser = syn::meta::parser(|meta| match () {
            () if meta.path.is_ident("name") => set(&mut options.name, &meta),
            () if meta.path.is_ident("events") => set(&mut options.events, &meta),
            () if meta.path.is_ident("layout") => set(&mut options.layout, &meta),
            () if meta.path.is_ident("step") => {
                let content;
                syn::parenthesized!(content in meta.input);
                options.steps.push(content.parse()?);
                Ok(())
            }
            () => Err(meta.error("the options are `name`, `events`, `layout` and `step`")),
        });
        parser.parse2(tokens)?;
        Ok(options)
    }

    fn layout(&self, names: &BTreeSet<String>) -> syn::Result<Tokens> {
        let number: u32 = self.layout.as_ref().map_or(Ok(1), LitInt::base10_parse)?;
        if number == 0 {
            return refuse(&self.layout, "layouts count from 1");
        }
        if number > 1 && self.steps.is_empty() {
            let message = format!(
                "add `step({number}, up = FUNCTION, down = FUNCTION)`, which converts the stored rows"
            );
            return refuse(&self.layout, &message);
        }
        for (step, expected) in self.steps.iter().rev().zip((1..=number).rev()) {
            if step.layout.base10_parse::<u32>()? != expected || expected == 1 {
                let message = format!(
                    "steps count from 2, rise by one, and end at the object's `layout`, which is {number}"
                );
                return refuse(&step.layout, &message);
            }
        }
        let steps = self.steps.iter().enumerate().map(|(place, step)| {
            match place + 1 == self.steps.len() {
                true => step.expand(&quote!(Some(&[#(#names),*]))),
                false => step.expand(&quote!(None)),
            }
        });
        Ok(quote!(::raft_kv_sdk::Layout::new(#number, &[#(#steps),*])))
    }
}

impl Parse for Step {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        const FORM: &str = "write `step(2, up = FUNCTION, down = FUNCTION)`; `gradual` may follow";
        let layout: LitInt = input.parse().map_err(|error| syn::Error::new(error.span(), FORM))?;
        let (mut up, mut down, mut is_gradual) = (None, None, false);
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            let word: Ident = input.parse()?;
            let function = || input.parse::<Token![=]>().and_then(|_| input.parse());
            match &*word.to_string() {
                "up" if up.is_none() => up = Some(function()?),
                "down" if down.is_none() => down = Some(function()?),
                "gradual" => is_gradual = true,
                _ => return refuse(word, FORM),
            }
        }
        let Some(up) = up else { return refuse(layout, FORM) };
        Ok(Self { layout, up, down, is_gradual })
    }
}

impl Step {
    fn expand(&self, names: &Tokens) -> Tokens {
        let (private, Self { layout, up, is_gradual, .. }) = (private(), self);
        let [up, down] = [(quote!(#up), "up"), (self.down(), "down")].map(|(step, direction)| {
            let label = format!("`{direction}` of step {layout}");
            quote!(|row| #private::convert(row, (#step, #label), #names))
        });
        match is_gradual {
            true => quote!(::raft_kv_sdk::Step::gradual(#layout, #up, #down)),
            false => quote!(::raft_kv_sdk::Step::by_rows(#layout, #up, #down)),
        }
    }

    fn down(&self) -> Tokens {
        let private = private();
        self.down.as_ref().map_or(quote!(#private::irreversible), |down| quote!(#down))
    }
}
