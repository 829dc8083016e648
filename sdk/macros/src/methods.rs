//! `#[methods]`: the table of an object's methods, their description, the functions that set timers,
//! the handle for tests, and the module's exports.

mod mail;
mod origins;
mod races;
mod returned;
mod shields;
mod signals;
mod unmarked;
mod web;
mod workflows;

use proc_macro2::{Span, TokenStream as Tokens};
use quote::{format_ident, quote};
use syn::{
    FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, Pat, Signature, Type, Visibility, ext::IdentExt,
};

use self::returned::Returned;
use crate::{documentation, private, refuse, take, used_fields};

struct Method {
    ident: Ident,
    name: String,
    about: String,
    is_public: bool,
    is_timer: bool,
    is_message: bool,
    is_callback: bool,
    is_web: bool,
    is_webhook: bool,
    is_workflow: bool,
    writes: bool,
    takes_cx: bool,
    arguments: Vec<(Ident, Type)>,
    /// Its result's type, as a `Result`.
    outcome: Returned,
}

pub fn expand(options: Tokens, item: &mut ItemImpl) -> syn::Result<Tokens> {
    let functions = item.items.iter_mut().filter_map(|member| match member {
        ImplItem::Fn(function) => Method::of(&item.self_ty, function).transpose(),
        _ => None,
    });
    // All are visited before an error is returned, so that no `#[timer]` is left.
    let methods = functions.collect::<Vec<_>>().into_iter().collect::<syn::Result<Vec<_>>>()?;
    let (workflows, methods): (Vec<_>, Vec<_>) =
        methods.into_iter().partition(|method| method.is_workflow);
    let is_added = !options.is_empty();
    if is_added && options.to_string() != "added" {
        return refuse(options, "the only option is `added`");
    }
    let object = &item.self_ty.clone();
    let is_plain = item.trait_.is_none() && item.generics.params.is_empty();
    let Some(ident) = last_name(object).filter(|_| is_plain) else {
        return refuse(object, "`#[methods]` belongs on a plain `impl` of an object");
    };
    let (private, handle) = (private(), format_ident!("{ident}InTest"));
    let timers = format_ident!("{ident}Timers");
    let (rows, descriptions) = (
        Vec::from_iter(methods.iter().map(|method| method.row(item))),
        methods.iter().map(Method::describe),
    );
    let (timer_heads, timer_bodies): (Vec<_>, Vec<_>) =
        methods.iter().filter(|method| method.is_timer).map(Method::timer).unzip();
    let unmarked = unmarked::timers(item, &methods);
    let in_test = methods.iter().filter(|method| method.is_public).map(Method::in_test);
    let (web, webhooks) = (web::members(&methods), web::in_test(&methods));
    let test_object = quote!(::raft_kv_sdk::testing::TestObject<'a, #object>);
    let (mail, receiver) = (mail::members(&methods), mail::receiver(object, &methods));
    let (destinations, signals) = (
        mail::destinations(quote!(#item)),
        (!workflows.is_empty()).then(|| signals::describe(item)),
    );
    let (replay, starter) = (
        workflows::members(item, &workflows),
        workflows::starter(object, ident, is_added, &workflows),
    );
    let children = workflows::children(object, &workflows);
    let descriptions = descriptions.chain(workflows.iter().map(workflows::describe));
    if !workflows.is_empty() {
        races::check(item)?;
        shields::add(item)?;
    }
    origins::mark(item);
    keep_frames(item, &methods);
    let (of, exports) = if is_added {
        narrow_contexts(item);
        (quote!(#object), None)
    } else {
        (quote!(()), Some(exports(object)))
    };
    Ok(quote! {
        impl ::raft_kv_sdk::object::Methods for #object {
            const METHODS: &[#private::Method<Self>] = &[#(#rows),*];
            #[cfg(not(target_arch = "wasm32"))]
            type Handle<'a> = #handle<'a>;

            fn describe_methods(description: &mut #private::Description) {
                #(#descriptions)*
                #destinations
                #signals
            }

            #mail
            #web
            #replay
        }

        #receiver
        #starter
        #children

        /// The methods that a timer can call.
        #[allow(dead_code, clippy::wrong_self_convention, clippy::too_many_arguments)]
        pub(crate) trait #timers {
            #(#timer_heads;)*
            #unmarked
        }

        impl #timers for #private::Scheduled<#of> {
            #(#timer_heads { #timer_bodies })*
        }

        /// An object in a test.
        #[cfg(not(target_arch = "wasm32"))]
        #[allow(dead_code)]
        pub struct #handle<'a>(#test_object);

        #[cfg(not(target_arch = "wasm32"))]
        #[allow(dead_code, missing_docs, private_interfaces, clippy::all)]
        impl<'a> #handle<'a> {
            #(#in_test)*
            #webhooks
        }

        #[cfg(not(target_arch = "wasm32"))]
        impl<'a> ::core::convert::From<#test_object> for #handle<'a> {
            fn from(object: #test_object) -> Self {
                Self(object)
            }
        }

        const _: () = ::core::assert!(
            <#object as ::raft_kv_sdk::object::Object>::SCOPE.is_main() ^ #is_added,
            "an added type has both `#[object(added)]` and `#[methods(added)]`"
        );

        #exports
    })
}

/// Keeps the optimiser from folding methods into the SDK, so that backtraces and profiles name them.
fn keep_frames(block: &mut ItemImpl, methods: &[Method]) {
    for item in &mut block.items {
        if let ImplItem::Fn(function) = item
            && methods.iter().any(|method| method.ident == function.sig.ident)
            && !function.attrs.iter().any(|attribute| attribute.path().is_ident("inline"))
        {
            function
                .attrs
                .push(syn::parse_quote!(#[cfg_attr(target_arch = "wasm32", inline(never))]));
        }
    }
}

/// Turns each `cx: &Cx` into a `CxOf<Self>`, so that two types' timers may have methods of one name.
fn narrow_contexts(block: &mut ItemImpl) {
    for item in &mut block.items {
        let ImplItem::Fn(function) = item else { continue };
        for input in &function.sig.inputs {
            if let FnArg::Typed(input) = input
                && let (Pat::Ident(name), Type::Reference(to)) = (&*input.pat, bare(&input.ty))
                && last_name(&to.elem).is_some_and(|name| name == "Cx")
            {
                let cx = &name.ident;
                let narrowed = quote!(::raft_kv_sdk::object::CxOf::<Self>::__new(#cx));
                function.block.stmts.insert(0, syn::parse_quote!(let #cx = #narrowed;));
            }
        }
    }
}

fn exports(object: &Type) -> Tokens {
    let private = private();
    quote! {
        const _: () = ::core::assert!(
            !#private::AddedType::lacks_rules::<#object>(),
            "a plugin with workflows needs `#[object(workflows = 2)]` on its main type; if its workflows \
             were written without that, first read \"Code for the first rules\" in docs/workflows.md"
        );

        ::raft_kv_sdk::plugin!(
            ::raft_kv_sdk::object::Objects<#object>,
            wake,
            name: <#object as ::raft_kv_sdk::object::Object>::PLUGIN,
            layout: <#object as ::raft_kv_sdk::object::Object>::LAYOUT
        );

        #[cfg(target_arch = "wasm32")]
        const _: () = {
            // SAFETY: a custom section is no part of the program.
            #[used]
            #[unsafe(link_section = "raftkv.objects")]
            static MARK: [u8; 1] = #private::MARK;
        };
    }
}

/// A type without the invisible parentheses of a `$kind:ty`.
pub fn bare(kind: &Type) -> &Type {
    if let Type::Group(group) = kind { bare(&group.elem) } else { kind }
}

fn last_name(kind: &Type) -> Option<&Ident> {
    let Type::Path(path) = bare(kind) else { return None };
    path.path.segments.last().map(|segment| &segment.ident)
}

/// Whether the receiver is `&mut self`, if it is that or `&self`.
pub fn writes(signature: &Signature) -> Option<bool> {
    let receiver = signature.receiver()?;
    match &*quote!(#receiver).to_string() {
        "& self" | "&self" => Some(false),
        "& mut self" | "&mut self" => Some(true),
        _ => None,
    }
}

impl Method {
    /// None for a helper: a function that is neither `pub` nor marked.
    fn of(object: &Type, function: &mut ImplItemFn) -> syn::Result<Option<Self>> {
        let marks = ["timer", "message", "callback", "web", "webhook", "workflow"]
            .map(|mark| take(&mut function.attrs, mark));
        marks.iter().flatten().try_for_each(|mark| mark.meta.require_path_only().map(drop))?;
        let [is_timer, is_message, is_callback, is_web, is_webhook, is_workflow] =
            marks.each_ref().map(|marks| !marks.is_empty());
        let is_public = matches!(function.vis, Visibility::Public(_));
        let marks = marks.iter().flatten().count();
        if !is_public && marks == 0 {
            return Ok(None);
        }
        let signature = &function.sig;
        if is_workflow {
            workflows::check(function, is_public || marks > 1)?;
        }
        let Some(writes) = writes(signature).or(is_workflow.then_some(true)) else {
            let message = "a method takes `&self` or `&mut self`; leave `pub` out for a helper";
            return refuse(&signature.ident, message);
        };
        if is_timer && !writes {
            return refuse(&signature.ident, "a timer's method takes `&mut self`");
        }
        if signature.asyncness.is_some() && !is_workflow {
            return refuse(
                signature.asyncness,
                "a method cannot be async: use a timer or a `#[workflow]` to go on later",
            );
        }
        if !signature.generics.params.is_empty() {
            return refuse(&signature.generics, "a method cannot be generic");
        }
        let name = signature.ident.unraw().to_string();
        if !name.is_ascii() {
            return refuse(&signature.ident, "a method's name must be ASCII");
        }
        let (takes_cx, arguments) = arguments(signature, writes)?;
        let outcome = Returned::of(object, signature)?;
        let (ident, about) = (signature.ident.clone(), documentation(&function.attrs));
        mail::prepare(Self {
            ident,
            name,
            about,
            is_public,
            is_timer,
            is_message,
            is_callback,
            is_web,
            is_webhook,
            is_workflow,
            writes,
            takes_cx,
            arguments,
            outcome,
        })
        .and_then(web::prepare)
        .map(Some)
    }

    fn kind(&self) -> Tokens {
        let private = private();
        match (self.is_public, self.writes) {
            (true, false) => quote!(#private::Kind::Query),
            (true, true) => quote!(#private::Kind::Command),
            (false, _) if self.is_webhook => quote!(#private::Kind::Webhook),
            (false, _) if self.is_callback => quote!(#private::Kind::Callback),
            (false, _) if self.is_message => quote!(#private::Kind::Handler),
            (false, _) => quote!(#private::Kind::Timer),
        }
    }

    /// The names by which callers pass the arguments.
    fn names(&self) -> Vec<String> {
        self.arguments.iter().map(|(ident, _)| argument_name(ident)).collect()
    }

    fn row(&self, block: &ItemImpl) -> Tokens {
        let Self { ident, name, outcome, is_web, .. } = self;
        let (private, kind, names) = (private(), self.kind(), self.names());
        let cx = self.takes_cx.then(|| quote!(_cx,));
        let types = self.arguments.iter().map(|(_, kind)| kind);
        let answer = self.is_callback.then(|| quote!(#private::typed_outcome()?,));
        let request = self.is_webhook.then(|| quote!(#private::web::request(),));
        let personal = web::personal(self, block);
        let call =
            quote!(object.#ident(#cx #answer #request #(_arguments.argument::<#types>(#names)?),*));
        let call = outcome.convert(call);
        let settled = (!self.writes).then(|| match used_fields::of(block, ident) {
            Some(fields) => quote!(#private::require_settled(Some(&[#(#fields),*]))?;),
            None => quote!(#private::require_settled(None)?;),
        });
        quote! {
            #private::Method {
                name: #name,
                kind: #kind,
                is_web: #is_web,
                arguments: &[#(#names),*],
                call: |object, _cx, _arguments| {
                    #personal
                    #settled
                    #[allow(clippy::unit_arg)]
                    <#outcome as #private::Outcome>::respond(#call)
                },
            }
        }
    }

    fn describe(&self) -> Tokens {
        let Self { name, is_timer, about, outcome, .. } = self;
        let (kind, names) = (self.kind(), self.names());
        let types = self.arguments.iter().map(|(_, kind)| kind);
        let marks = [
            (self.is_message, "message"),
            (self.is_callback, "callback"),
            (self.is_web, "web"),
            (self.is_webhook, "webhook"),
        ];
        let marks = marks.into_iter().filter_map(|(is_set, mark)| is_set.then_some(mark));
        quote! {
            #(description.argument::<#types>(#names);)*
            description.method::<#outcome>(#name, #kind, #is_timer, #about);
            #(description.mark(#marks);)*
        }
    }

    /// Its parameters, and a closure that writes them as JSON.
    fn forwarding(&self) -> (Tokens, Tokens) {
        let (idents, types): (Vec<_>, Vec<_>) = self.arguments.iter().cloned().unzip();
        let (names, writer) = (self.names(), Ident::new("_writer", Span::mixed_site()));
        let write = quote!(|#writer| { #(#writer.stored::<#types>(#names, &#idents)?;)* Ok(()) });
        (quote!(#(#idents: #types),*), write)
    }

    fn timer(&self) -> (Tokens, Tokens) {
        let (Self { ident, name, .. }, (parameters, write)) = (self, self.forwarding());
        (quote!(fn #ident(self, #parameters)), quote!(self.__call(#name, #write)))
    }

    fn in_test(&self) -> Tokens {
        let (Self { ident, name, outcome, .. }, (parameters, write)) = (self, self.forwarding());
        let (private, kind) = (private(), self.kind());
        quote! {
            pub fn #ident(&mut self, #parameters)
                -> ::raft_kv_sdk::object::Result<<#outcome as #private::Outcome>::Value>
            {
                self.0.call(#name, #kind, #write)
            }
        }
    }
}

/// An argument that is no longer used keeps its name for callers.
fn argument_name(ident: &Ident) -> String {
    let name = ident.unraw().to_string();
    name.strip_prefix('_').unwrap_or(&name).to_owned()
}

/// Whether the method takes a context, and its other arguments.
fn arguments(signature: &Signature, writes: bool) -> syn::Result<(bool, Vec<(Ident, Type)>)> {
    let (mut takes_cx, mut arguments) = (false, Vec::<(Ident, Type)>::new());
    for (place, input) in signature.inputs.iter().skip(1).enumerate() {
        let FnArg::Typed(input) = input else { continue };
        let reference = if let Type::Reference(to) = bare(&input.ty) { Some(to) } else { None };
        let name = last_name(reference.map_or(&input.ty, |to| &to.elem)).map(Ident::to_string);
        let is_shared = reference.is_some_and(|to| to.mutability.is_none());
        let problem = match (name.as_deref(), &*input.pat) {
            (Some("Cx" | "QueryCx"), _) if place > 0 || !is_shared => {
                "the context follows `self`, as `cx: &Cx` or `cx: &QueryCx`"
            }
            (Some("Cx"), _) if !writes => {
                "a query cannot write: take `cx: &QueryCx`, or make it a command with `&mut self`"
            }
            (Some("Cx" | "QueryCx"), _) => {
                takes_cx = true;
                continue;
            }
            _ if reference.is_some() => "an argument must be owned, such as `String` for `&str`",
            _ if matches!(*input.ty, Type::ImplTrait(_)) => "an argument needs a concrete type",
            (_, Pat::Ident(name)) => {
                let is_same =
                    |(other, _): &(_, _)| argument_name(other) == argument_name(&name.ident);
                if !arguments.iter().any(is_same) {
                    arguments.push((name.ident.clone(), (*input.ty).clone()));
                    continue;
                }
                "another argument has this name, since callers leave a leading `_` out"
            }
            _ => "an argument needs a name, by which callers pass it",
        };
        return refuse(input, problem);
    }
    Ok((takes_cx, arguments))
}
