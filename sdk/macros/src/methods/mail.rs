//! `#[message]` and `#[callback]`. A type without them gets none of this code, so its module imports
//! neither `send` nor `origin`.

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::quote;
use syn::{LitStr, Type};

use super::{Method, last_name};
use crate::{private, refuse};

const MAX_CALLBACK_ARGUMENTS: usize = 4;

/// Checks a method's marks, and takes a callback's outcome out of its arguments.
pub(super) fn prepare(mut method: Method) -> syn::Result<Method> {
    let is_outcome = |(_, kind): &(_, Type)| {
        last_name(kind).is_some_and(|name| name.to_string().ends_with("Outcome"))
    };
    let problem = if method.is_message && ["reply", "after"].contains(&&*method.name) {
        "`cx.to` has a function of this name: choose another"
    } else if !method.is_callback {
        if method.is_public || method.writes {
            return Ok(method);
        }
        "a private handler takes `&mut self`"
    } else if method.is_public || method.is_timer || method.is_message {
        "only a message's outcome calls a callback: leave out `pub` and its other marks"
    } else if !method.writes || !method.arguments.first().is_some_and(is_outcome) {
        "a callback takes `&mut self`, optionally `cx: &Cx`, and then a `raft_kv_sdk::object::Outcome<T>`"
    } else if method.arguments.len() > 1 + MAX_CALLBACK_ARGUMENTS {
        &format!(
            "a callback has at most {MAX_CALLBACK_ARGUMENTS} arguments after its outcome: use a struct"
        )
    } else {
        method.arguments.remove(0);
        return Ok(method);
    };
    refuse(&method.ident, problem)
}

/// The members of `impl Methods`.
pub(super) fn members(methods: &[Method]) -> Option<Tokens> {
    methods.iter().find(|method| method.is_message || method.is_callback)?;
    let callbacks = methods.iter().enumerate().filter(|(_, method)| method.is_callback);
    let (places, idents): (Vec<_>, Vec<_>) =
        callbacks.map(|(place, method)| (place, &method.ident)).unzip();
    let private = private();
    Some(quote! {
        const TAKES_MAIL: bool = true;

        fn callback(_id: ::core::any::TypeId) -> ::core::option::Option<&'static #private::Method<Self>> {
            #(if _id == ::core::any::Any::type_id(&Self::#idents) {
                return <Self as ::raft_kv_sdk::object::Methods>::METHODS.get(#places);
            })*
            ::core::option::Option::None
        }
    })
}

/// The result of `cx.to`. Its functions are inherent, so that a sender imports no trait.
pub(super) fn receiver(object: &Type, methods: &[Method]) -> Option<Tokens> {
    methods.iter().find(|method| method.is_message)?;
    let (private, sdk) = (private(), quote!(::raft_kv_sdk::object));
    let functions = methods.iter().filter(|method| method.is_message).map(|method| {
        let (Method { ident, name, about, outcome, .. }, (parameters, write)) =
            (method, method.forwarding());
        quote! {
            #[doc = #about]
            pub fn #ident(self, #parameters) -> __R::Sent
            where
                __R: #private::Takes<<#outcome as #private::Outcome>::Value>,
            {
                self.0.__call(#name, #write)
            }
        }
    });
    Some(quote! {
        #[allow(dead_code, missing_docs, private_bounds, private_interfaces, clippy::all)]
        const _: () = {
            #[must_use = "nothing is sent until you name the method"]
            pub struct __Messages<__R>(#sdk::To<#private::Own, __R>);

            impl #sdk::Receiver for #object {
                type To = __Messages<#private::NoReply>;
                type Steps = __Messages<#private::workflow::Awaited>;
            }

            impl<__R> ::core::convert::From<#sdk::To<#private::Own, __R>> for __Messages<__R> {
                fn from(to: #sdk::To<#private::Own, __R>) -> Self {
                    Self(to)
                }
            }

            impl __Messages<#private::NoReply> {
                /// Names the callback, and its further arguments: `()`, one value, or a tuple.
                pub fn reply<S, M: #private::Callback<S>>(self, method: M, arguments: M::Arguments)
                    -> __Messages<#private::Reply<M::Answer>>
                {
                    __Messages(self.0.reply(method, arguments))
                }
            }

            impl<__R> __Messages<__R> {
                /// Delays the message. Deleting its sender cancels it.
                pub fn after(self, delay: ::core::time::Duration) -> Self where __R: #private::Posted {
                    Self(self.0.__after(delay))
                }

                #(#functions)*
            }
        };
    })
}

/// Describes the literal names in `http("..")` and `keyspace("..")` of `cx` and `wf`, so that `deploy` can name missing grants.
pub(super) fn destinations(code: Tokens) -> Tokens {
    use TokenTree::{Group, Ident, Punct};
    let (tokens, mut found) = (Vec::from_iter(code), Tokens::new());
    for (at, token) in tokens.iter().enumerate() {
        let Group(group) = token else { continue };
        found.extend(destinations(group.stream()));
        if let [.., Ident(cx), Punct(_), Ident(function)] = &tokens[..at]
            && (cx == "cx" || cx == "wf")
            && (function == "http" || function == "keyspace")
            && let Ok(name) = syn::parse2::<LitStr>(group.stream())
        {
            let list = if function == "http" { "endpoints" } else { "keyspaces" };
            found.extend(quote!(description.destination(#list, #name);));
        }
    }
    found
}
