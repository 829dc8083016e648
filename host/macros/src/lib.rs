//! The attribute of the node's gRPC services.

use proc_macro::TokenStream;
use quote::{format_ident, quote};
use syn::{FnArg, ImplItem, ItemImpl, ReturnType, parse_macro_input, parse_quote};

/// Implements one of tonic's service traits, as `async_trait` does, but compiles faster.
///
/// The trait's methods have lifetime bounds, under which rustc caches no proof of `Send`, and one such proof
/// visits most types of the node. So each body moves to an inherent method without bounds. It must name its
/// stream's type, not `Self::…Stream`.
#[proc_macro_attribute]
pub fn grpc_service(_options: TokenStream, item: TokenStream) -> TokenStream {
    let mut service = parse_macro_input!(item as ItemImpl);
    let mut bodies = Vec::new();
    for item in &mut service.items {
        let ImplItem::Fn(method) = item else { continue };
        let (Some(FnArg::Typed(request)), ReturnType::Type(_, answer)) =
            (method.sig.inputs.last(), &method.sig.output)
        else {
            continue;
        };
        let (attributes, name, statements) =
            (&method.attrs, &method.sig.ident, &method.block.stmts);
        let (pattern, request, boxed) = (&request.pat, &request.ty, format_ident!("boxed_{name}"));
        bodies.push(quote! {
            #(#attributes)*
            fn #boxed(&self, __request: #request) -> ::futures::future::BoxFuture<'_, #answer> {
                Box::pin(async move {
                    // The pattern `_` alone would not capture it.
                    let __request = __request;
                    let #pattern = __request;
                    #(#statements)*
                })
            }
        });
        *item = parse_quote! {
            fn #name<'api, 'call>(&'api self, request: #request) -> ::futures::future::BoxFuture<'call, #answer>
            where
                'api: 'call,
                Self: 'call,
            {
                self.#boxed(request)
            }
        };
    }
    let owner = &service.self_ty;
    // The traits have default bodies, so rustc would accept a forgotten method.
    quote!(#[deny(clippy::missing_trait_methods)] #service impl #owner { #(#bodies)* }).into()
}
