//! `#[stored]`: the traits of a type that is stored or passed. An enum's schema gets the names of its members,
//! unless they are its JSON.

use proc_macro2::TokenStream as Tokens;
use quote::{ToTokens, quote};
use syn::{Attribute, Data, DeriveInput, Fields, ext::IdentExt};

use crate::{documentation, private, times, variants};

pub fn expand(mut item: DeriveInput) -> Tokens {
    times::mark(&mut item);
    let (private, ident) = (private(), &item.ident);
    let members = members(&item);
    if let Some((members, is_counted)) = &members
        && has(&item.attrs, "derive", "Serialize_repr")
    {
        let (name, about) = (ident.unraw().to_string(), documentation(&item.attrs));
        return quote! {
            #item
            impl #private::schemars::JsonSchema for #ident {
                fn schema_name() -> ::std::borrow::Cow<'static, str> {
                    #name.into()
                }
                fn schema_id() -> ::std::borrow::Cow<'static, str> {
                    ::core::concat!(::core::module_path!(), "::", #name).into()
                }
                fn json_schema(generator: &mut #private::schemars::SchemaGenerator) -> #private::schemars::Schema {
                    let mut schema = #private::numbered(generator, #members, #about);
                    #private::name_members(&mut schema, #members, #is_counted);
                    schema
                }
            }
        };
    }
    let names = members.filter(|_| is_renamed(&item)).map(|(members, is_counted)| {
        quote! {
            #[schemars(transform = |schema: &mut #private::schemars::Schema| {
                #private::name_members(schema, #members, #is_counted)
            })]
        }
    });
    let mark = variants::mark_unsorted(&item);
    quote! {
        #[derive(#private::serde::Serialize, #private::serde::Deserialize, #private::schemars::JsonSchema)]
        #[serde(crate = "::raft_kv_sdk::object::__private::serde")]
        #[schemars(crate = "::raft_kv_sdk::object::__private::schemars")]
        #names
        #item
        #mark
    }
}

/// The names and values of an enum without data, and whether one lacks a discriminant.
fn members(item: &DeriveInput) -> Option<(Tokens, bool)> {
    let (Data::Enum(data), ident) = (&item.data, &item.ident) else { return None };
    let is_plain = data.variants.iter().all(|variant| matches!(variant.fields, Fields::Unit));
    if !is_plain || data.variants.is_empty() || !item.generics.params.is_empty() {
        return None;
    }
    let members = data.variants.iter().map(|variant| {
        let (member, name) = (&variant.ident, variant.ident.unraw().to_string());
        let conditions = variant.attrs.iter().filter(|one| one.path().is_ident("cfg"));
        quote!(#(#conditions)* (#name, #ident::#member))
    });
    let is_counted = data.variants.iter().any(|variant| variant.discriminant.is_none());
    Some((quote!(&[#(#members),*]), is_counted))
}

/// Whether a member's JSON can be chosen apart from its name.
fn is_renamed(item: &DeriveInput) -> bool {
    let Data::Enum(data) = &item.data else { return false };
    has(&item.attrs, "serde", "into")
        || data.variants.iter().any(|variant| has(&variant.attrs, "serde", "rename"))
}

/// Whether an attribute of this name has the word in its list.
fn has(attributes: &[Attribute], name: &str, word: &str) -> bool {
    let lists = attributes.iter().filter(|one| one.path().is_ident(name));
    let lists = lists.filter_map(|one| one.meta.require_list().ok());
    lists.flat_map(|list| list.tokens.to_token_stream()).any(|token| token.to_string() == word)
}
