//! `#[workflow]`: the function that replays a type's workflows, and the trait by which methods start them.

use proc_macro2::{TokenStream as Tokens, TokenTree};
use quote::{format_ident, quote};
use syn::{FnArg, Ident, ImplItemFn, ItemImpl, Type};

use super::{Method, arguments, last_name};
use crate::{private, refuse};

pub(super) fn check(function: &ImplItemFn, is_callable: bool) -> syn::Result<()> {
    let signature = &function.sig;
    let takes_wf = matches!(signature.inputs.first(), Some(FnArg::Typed(first)) if last_name(&first.ty).is_some_and(|name| name == "Workflow"));
    let problem = if signature.asyncness.is_none() || !takes_wf {
        "a workflow is an `async fn` that takes a `raft_kv_sdk::object::workflow::Workflow` in place of `self`"
    } else if is_callable {
        "a method starts a workflow with `cx.start`: leave out `pub` and its other marks"
    } else if arguments(signature, true)?.0 {
        "a workflow has no `cx`: it reaches its object with `wf.to::<Self>(wf.key())`"
    } else {
        return check_replayable(quote!(#function));
    };
    refuse(&signature.ident, problem)
}

/// Refuses the usual causes of a run that not even its own version can replay.
fn check_replayable(code: Tokens) -> syn::Result<()> {
    let tokens = Vec::from_iter(code);
    let is_of_rand =
        |at: usize| matches!(&tokens[..at], [.., TokenTree::Ident(of), _, _] if of == "rand");
    tokens.iter().enumerate().try_for_each(|(at, token)| match token {
        TokenTree::Group(group) => check_replayable(group.stream()),
        TokenTree::Ident(name) if name == "HashMap" || name == "HashSet" => {
            refuse(name, "its order differs between replays: use `BTreeMap` or `BTreeSet`")
        }
        TokenTree::Ident(name)
            if name == "thread_rng"
                || (is_of_rand(at)
                    && (name == "rng" || name.to_string().starts_with("random"))) =>
        {
            refuse(name, "its numbers differ between replays: use `wf.random()`")
        }
        _ => Ok(()),
    })
}

/// The members of `impl Methods`.
pub(super) fn members(block: &ItemImpl, workflows: &[Method]) -> Option<Tokens> {
    workflows.first()?;
    let hash = hash_of(quote!(#block), 0xcbf2_9ce4_8422_2325).to_string();
    let private = private();
    let arms = workflows.iter().map(|workflow| {
        let (Method { ident, name, outcome, .. }, names) = (workflow, workflow.names());
        let types = workflow.arguments.iter().map(|(_, kind)| kind);
        let result = outcome.convert(quote!(future.await));
        quote! {
            #name => {
                let wf = ::raft_kv_sdk::object::workflow::Workflow::__new::<Self>(&[#(#names),*]);
                let future = #private::workflow::arguments(arguments, |_stored| {
                    Ok(Self::#ident(wf, #(_stored.argument::<#types>(#names)?),*))
                })?;
                #private::workflow::drive::<#outcome>(async move { #result })
            }
        }
    });
    Some(quote! {
        const HAS_WORKFLOWS: bool = true;
        const __CODE: [&str; 2] = [#hash, match ::core::option_env!("RAFTKV_SOURCE_HASH") {
            ::core::option::Option::Some(hash) => hash,
            ::core::option::Option::None => "",
        }];

        #[allow(clippy::unit_arg, clippy::redundant_async_block)]
        fn __replay(workflow: &str, arguments: &str)
            -> ::core::result::Result<::core::option::Option<#private::workflow::End>, ::raft_kv_sdk::Failure>
        {
            match workflow {
                #(#arms)*
                _ => Err(#private::workflow::mismatch("the workflow no longer exists")),
            }
        }
    })
}

/// FNV-1a over the tokens alone, since compilers differ in the spaces between them.
fn hash_of(code: Tokens, hash: u64) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    code.into_iter().fold(hash, |hash, token| match token {
        TokenTree::Group(group) => mix(hash_of(group.stream(), mix(hash, b'(')), b')'),
        other => other.to_string().bytes().fold(hash, mix),
    })
}

/// The result of `wf.child`.
pub(super) fn children(object: &Type, workflows: &[Method]) -> Option<Tokens> {
    workflows.first()?;
    let (private, sdk) = (private(), quote!(::raft_kv_sdk::object::workflow));
    let functions = workflows.iter().map(|workflow| {
        let (Method { ident, name, about, outcome, .. }, (parameters, write)) =
            (workflow, workflow.forwarding());
        quote! {
            #[doc = #about]
            pub fn #ident(self, #parameters) -> #sdk::Step<<#outcome as #private::Outcome>::Value> {
                self.0.start(#name, #write)
            }
        }
    });
    Some(quote! {
        #[allow(dead_code, missing_docs, private_bounds, private_interfaces, clippy::all)]
        const _: () = {
            #[must_use = "nothing starts until you name the workflow"]
            pub struct __Children(#private::workflow::Child);

            impl #private::workflow::HasWorkflows for #object {
                type Children = __Children;
            }

            impl ::core::convert::From<#private::workflow::Child> for __Children {
                fn from(child: #private::workflow::Child) -> Self {
                    Self(child)
                }
            }

            impl __Children {
                #(#functions)*
            }
        };
    })
}

pub(super) fn describe(workflow: &Method) -> Tokens {
    let (Method { name, about, outcome, .. }, names) = (workflow, workflow.names());
    let types = workflow.arguments.iter().map(|(_, kind)| kind);
    quote! {
        #(description.argument::<#types>(#names);)*
        description.workflow::<#outcome>(#name, #about);
    }
}

/// `cx.start`, `cx.signal`, `cx.ask`, `cx.cancel` and `cx.forget`.
pub(super) fn starter(
    object: &Type,
    ident: &Ident,
    is_added: bool,
    workflows: &[Method],
) -> Option<Tokens> {
    workflows.first()?;
    let (private, sdk) = (private(), quote!(::raft_kv_sdk::object));
    let (context, start) = (format_ident!("{ident}Workflows"), format_ident!("__{ident}Start"));
    let (of, cx) = match is_added {
        true => (quote!(#object), quote!(#sdk::CxOf<#object>)),
        false => (quote!(()), quote!(#sdk::Cx)),
    };
    let functions = workflows.iter().map(|workflow| {
        let (Method { ident, name, about, .. }, (parameters, write)) =
            (workflow, workflow.forwarding());
        quote! {
            #[doc = #about]
            pub fn #ident(self, #parameters) {
                self.0.workflow::<#of>(#name, #write)
            }
        }
    });
    Some(quote! {
        #[must_use = "nothing starts until you name the workflow"]
        pub(crate) struct #start(#private::workflow::Start);

        #[allow(dead_code, private_interfaces, clippy::all)]
        impl #start {
            #(#functions)*
        }

        /// Acts on the object's runs, which advance when the method has returned. A failure, such as
        /// `run_exists` or `unknown_run`, fails the call then.
        #[allow(dead_code)]
        pub(crate) trait #context {
            /// Starts a run of this name: `cx.start("order").checkout(lines)`.
            fn start(&self, run: impl ::std::string::ToString) -> #start {
                #start(#private::workflow::Start(run.to_string()))
            }

            /// Gives a value to the run's `wf.signal`. `false` if the run has ended.
            fn signal(&self, run: &str, signal: &str, value: impl #private::Data) -> bool {
                let value = #private::workflow::json(&value);
                #private::workflow::in_method(value.and_then(|value| #private::workflow::signal(run, signal, &value)))
            }

            /// Gives a value to the run's `wf.question`, and returns the name under which the answer reads as a run's result.
            fn ask(&self, run: &str, signal: &str, value: impl #private::Data) -> ::std::string::String {
                let value = #private::workflow::json(&value);
                #private::workflow::in_method(value.and_then(|value| #private::workflow::ask(run, signal, &value)))
            }

            /// Asks the run to stop. `false` if it has ended.
            fn cancel(&self, run: &str) -> bool {
                #private::workflow::in_method(#private::workflow::cancel(run))
            }

            /// Removes an ended run, so that its name can be started again. `false` if it is running or unknown.
            fn forget(&self, run: &str) -> bool {
                #private::workflow::in_method(#private::workflow::forget(run))
            }
        }

        impl #context for #cx {}
    })
}
