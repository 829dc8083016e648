//! `#[web]` and `#[webhook]`. A type without them gets none of this code, so its module need not import `caller`.

use proc_macro2::TokenStream as Tokens;
use quote::quote;
use syn::visit_mut::{self, VisitMut};
use syn::{Expr, ExprMethodCall, ImplItem, ItemImpl};

use super::{Method, last_name};
use crate::{private, refuse};

/// Checks a method's marks, and takes a webhook's request out of its arguments.
pub(super) fn prepare(mut method: Method) -> syn::Result<Method> {
    let takes_request = matches!(&method.arguments[..], [(_, kind)] if last_name(kind).is_some_and(|name| name == "WebhookRequest"));
    let problem = if method.is_web && !method.is_public {
        "a method for end users must be `pub`"
    } else if !method.is_webhook {
        return Ok(method);
    } else if method.is_public || method.is_timer || method.is_message || method.is_callback {
        "only a webhook calls this method: leave out `pub` and its other marks"
    } else if !takes_request {
        "a webhook takes `&mut self`, optionally `cx: &Cx`, and then a `raft_kv_sdk::object::WebhookRequest`"
    } else {
        method.arguments.clear();
        return Ok(method);
    };
    refuse(&method.ident, problem)
}

/// The members of `impl Methods`.
pub(super) fn members(methods: &[Method]) -> Option<Tokens> {
    methods.iter().find(|method| method.is_web || method.is_webhook)?;
    Some(quote! { const HAS_WEB: bool = true; })
}

/// The functions by which a test sends webhooks.
pub(super) fn in_test(methods: &[Method]) -> Tokens {
    let (private, sdk) = (private(), quote!(::raft_kv_sdk::object));
    let function = |Method { ident, name, outcome, .. }: &Method| {
        quote! {
            pub fn #ident(&mut self, request: #sdk::WebhookRequest)
                -> #sdk::Result<<#outcome as #private::Outcome>::Value>
            {
                self.0.__webhook(#name, &request)
            }
        }
    };
    methods.iter().filter(|method| method.is_webhook).map(function).collect()
}

/// Refuses to share a query that calls `cx.user()` before it runs, since it could panic without the real user.
pub(super) fn personal(method: &Method, block: &ItemImpl) -> Option<Tokens> {
    struct ReadsUser(bool);

    impl VisitMut for ReadsUser {
        fn visit_expr_method_call_mut(&mut self, call: &mut ExprMethodCall) {
            self.0 |= call.method == "user"
                && matches!(&*call.receiver, Expr::Path(cx) if cx.path.is_ident("cx"));
            visit_mut::visit_expr_method_call_mut(self, call);
        }
    }

    let (private, mut reads) = (private(), ReadsUser(false));
    for item in block.items.iter().filter(|_| method.is_web && !method.writes) {
        if let ImplItem::Fn(function) = item
            && function.sig.ident == method.ident
        {
            reads.visit_block_mut(&mut function.block.clone());
        }
    }
    reads.0.then(|| quote!(#private::web::user()?;))
}
