//! `#[derive(Refusal)]`: an enum's variants as the named errors of methods.

use proc_macro2::TokenStream as Tokens;
use quote::quote;
use syn::{Data, DeriveInput, Fields, Ident, LitStr, Token, ext::IdentExt, parse::ParseStream};

use crate::{documentation, refuse};

const FORM: &str =
    "each variant needs its kind and message: `#[refusal(Conflict, \"{seat} is taken\")]`";
/// The names that the SDK gives its own errors, and that nodes and clients act on.
const RESERVED: [&str; 3] = ["invalid_argument", "unknown_method", "not_a_query"];

pub fn expand(item: &DeriveInput) -> syn::Result<Tokens> {
    let (Data::Enum(data), true) = (&item.data, item.generics.params.is_empty()) else {
        return refuse(&item.ident, "only an enum without generics can be a `Refusal`");
    };
    let (ident, object) = (&item.ident, quote!(::raft_kv_sdk::object));
    let (mut described, mut arms) = (Vec::new(), Vec::new());
    for variant in &data.variants {
        let Some(attribute) = variant.attrs.iter().find(|one| one.path().is_ident("refusal"))
        else {
            return refuse(&variant.ident, FORM);
        };
        let parsed = attribute.parse_args_with(|input: ParseStream<'_>| {
            Ok((input.parse::<Ident>()?, input.parse::<Token![,]>()?, input.parse::<LitStr>()?))
        });
        let Ok((kind, _, message)) = parsed else { return refuse(attribute, FORM) };
        if let Fields::Unnamed(fields) = &variant.fields {
            return refuse(fields, "name the fields, so that the message can use them");
        }
        let (case, about) = (&variant.ident, documentation(&variant.attrs));
        let name = snake_case(&case.unraw().to_string());
        if RESERVED.contains(&&*name) {
            return refuse(case, "the SDK has an error of this name: choose another");
        }
        let fields = variant.fields.iter().map(|field| &field.ident);
        described.push(quote!((#name, #object::ErrorKind::#kind, #about)));
        arms.push(quote! {
            #ident::#case { #(#fields),* } => {
                Self::named(#object::ErrorKind::#kind, #name, ::std::format!(#message))
            }
        });
    }
    Ok(quote! {
        impl #object::Refusal for #ident {
            const VARIANTS: &[(&str, #object::ErrorKind, &str)] = &[#(#described),*];
        }

        impl ::core::convert::From<#ident> for #object::Error {
            #[allow(unused_variables, clippy::useless_format)]
            fn from(refusal: #ident) -> Self {
                match refusal { #(#arms)* }
            }
        }
    })
}

fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !snake.is_empty() {
            snake.push('_');
        }
        snake.extend(letter.to_lowercase());
    }
    snake
}
