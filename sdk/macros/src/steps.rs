//! The options `layout` and `step` of `#[object]`. A plugin has one layout, which several types' steps may share.

use std::collections::BTreeSet;

use proc_macro2::{Span, TokenStream as Tokens};
use quote::quote;
use syn::{Ident, LitInt, Path, Token, parse::Parse, parse::ParseStream};

use crate::{private, refuse};

pub struct Step {
    place: LitInt,
    layout: u32,
    /// None for the main type.
    of: Option<Path>,
    up: Path,
    down: Option<Path>,
    pending: Option<Path>,
    is_gradual: bool,
}

pub fn layout(given: Option<&LitInt>, steps: &[Step]) -> syn::Result<Tokens> {
    let number: u32 = given.map_or(Ok(1), LitInt::base10_parse)?;
    if number == 0 {
        return refuse(given, "layouts count from 1");
    }
    if number > 1 && steps.is_empty() {
        let message = format!(
            "add `step({number}, up = FUNCTION, down = FUNCTION)`, which converts the stored rows"
        );
        return refuse(given, &message);
    }
    let groups = || steps.chunk_by(|one, other| one.layout == other.layout);
    for (group, expected) in groups().rev().zip((1..=number).rev()) {
        if group[0].layout != expected || expected == 1 {
            let message = format!(
                "steps count from 2, rise by one, and end at the object's `layout`, which is {number}"
            );
            return refuse(&group[0].place, &message);
        }
    }
    let steps = groups().map(|group| shared(group, number)).collect::<syn::Result<Vec<_>>>()?;
    Ok(quote!(::raft_kv_sdk::Layout::new(#number, &[#(#steps),*])))
}

/// The layouts that cannot be rolled back.
pub fn irreversible(steps: &[Step]) -> BTreeSet<u32> {
    steps.iter().filter(|step| step.down.is_none()).map(|step| step.layout).collect()
}

/// The member of `impl Object` that declares the conversions of work under way, if a step has any.
pub fn pending(steps: &[Step]) -> Option<Tokens> {
    let (private, work) = (private(), Ident::new("__work", Span::mixed_site()));
    let calls = Tokens::from_iter(steps.iter().filter_map(|step| {
        let (function, layout, object) = (step.pending.as_ref()?, step.layout, step.object());
        Some(quote!(let () = #function(#work.__step(#layout, #object::SCOPE.name));))
    }));
    (!calls.is_empty()).then(|| {
        quote! {
            fn __pending() -> ::core::option::Option<#private::Declare> {
                ::core::option::Option::Some(|#work| { #calls })
            }
        }
    })
}

/// One step of the plugin, from those of its types.
fn shared(group: &[Step], newest: u32) -> syn::Result<Tokens> {
    let (private, Step { layout, is_gradual, .. }) = (private(), &group[0]);
    let mut types = BTreeSet::new();
    for step in group {
        if !types.insert(step.object().to_string()) {
            return refuse(
                &step.place,
                "a type has one step for each layout: name another with `of = TYPE`",
            );
        }
        if step.is_gradual != *is_gradual {
            return refuse(&step.place, "the steps of one layout must all be `gradual`, or none");
        }
    }
    let [up, down] = [(0, "up"), (1, "down")].map(|(place, direction)| {
        let label = format!("`{direction}` of step {layout}");
        let calls = group.iter().map(|step| {
            let (object, function) = (step.object(), &step.functions()[place]);
            let names = if *layout == newest { quote!(Some(#object::NAMES)) } else { quote!(None) };
            quote!(#private::convert(row, #object::SCOPE.name, (#function, #label), #names))
        });
        let pending = group.iter().any(|step| step.pending.is_some()).then(|| {
            let is_up = place == 0;
            let declare = quote!(<Self as ::raft_kv_sdk::object::Object>::__pending());
            quote!(#private::convert_pending(row, #layout, #is_up, #declare))
        });
        let calls = calls
            .chain(pending)
            .reduce(|one, other| quote!(match #one { Ok(None) => #other, done => done }));
        quote!(|row| #calls)
    });
    Ok(match is_gradual {
        true => quote!(::raft_kv_sdk::Step::gradual(#layout, #up, #down)),
        false => quote!(::raft_kv_sdk::Step::by_rows(#layout, #up, #down)),
    })
}

impl Parse for Step {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        const FORM: &str = "write `step(2, up = FUNCTION, down = FUNCTION)`; `pending = FUNCTION`, `of = TYPE` and `gradual` may follow";
        let place: LitInt = input.parse().map_err(|error| syn::Error::new(error.span(), FORM))?;
        let (mut of, mut up, mut down, mut pending, mut is_gradual) =
            (None, None, None, None, false);
        while input.parse::<Option<Token![,]>>()?.is_some() && !input.is_empty() {
            let word: Ident = input.parse()?;
            let path = || input.parse::<Token![=]>().and_then(|_| input.parse());
            match &*word.to_string() {
                "of" if of.is_none() => of = Some(path()?),
                "up" if up.is_none() => up = Some(path()?),
                "down" if down.is_none() => down = Some(path()?),
                "pending" if pending.is_none() => pending = Some(path()?),
                "gradual" => is_gradual = true,
                _ => return refuse(word, FORM),
            }
        }
        if let (None, None, Some(_)) = (&up, &down, &pending) {
            let private = private();
            [up, down] = [(); 2].map(|()| Some(syn::parse_quote!(#private::keep)));
        }
        let Some(up) = up else { return refuse(place, FORM) };
        Ok(Self { layout: place.base10_parse()?, place, of, up, down, pending, is_gradual })
    }
}

impl Step {
    /// Makes `of = Main` the same as no `of`.
    pub fn resolve(&mut self, main: &Ident) {
        self.of.take_if(|of| of.is_ident(main) || of.is_ident("Self"));
    }

    /// Fails to compile if `of` names a type that would get the main one's rows.
    pub fn check(&self) -> Option<Tokens> {
        let object = self.of.as_ref().map(|_| self.object())?;
        let message = "`of` names a type with `#[object(added)]`; leave it out for the main type";
        Some(quote!(
            const _: () = ::core::assert!(!#object::SCOPE.is_main(), #message);
        ))
    }

    pub fn describe(&self) -> Tokens {
        let (layout, object, [up, down]) = (self.layout, self.object(), self.functions());
        quote!(description.step(#layout, #object::SCOPE.name, #up, #down);)
    }

    fn object(&self) -> Tokens {
        let of = self.of.as_ref().map_or(quote!(Self), |of| quote!(#of));
        quote!(<#of as ::raft_kv_sdk::object::Object>)
    }

    fn functions(&self) -> [Tokens; 2] {
        let (private, up) = (private(), &self.up);
        [
            quote!(#up),
            self.down.as_ref().map_or(quote!(#private::irreversible), |down| quote!(#down)),
        ]
    }
}
