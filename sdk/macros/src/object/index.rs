//! The option `index` of a table's field: the index's definition, and the method that reads it.

use proc_macro2::TokenStream as Tokens;
use quote::{format_ident, quote, quote_spanned};
use syn::parse::{Parse, ParseStream};
use syn::{Field, GenericArgument, Ident, Path, PathArguments, Token, Type, ext::IdentExt};

use crate::{methods::bare, private, probe, refuse};

const MAX_MEMBERS: usize = 3;
const FORM: &str = "write `index(MEMBER: TYPE)`, or `index(NAME = (MEMBER: TYPE, -MEMBER: TYPE))` with up to 3 members";

pub struct Index {
    name: Ident,
    members: Vec<Member>,
}

struct Member {
    is_reversed: bool,
    /// `self` for the whole value.
    name: Ident,
    kind: Type,
}

impl Parse for Member {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let is_reversed = input.parse::<Option<Token![-]>>()?.is_some();
        let named =
            Ident::parse_any(input).and_then(|name| input.parse::<Token![:]>().map(|_| name));
        let name = named.map_err(|error| syn::Error::new(error.span(), FORM))?;
        Ok(Self { is_reversed, name, kind: input.parse()? })
    }
}

impl Parse for Index {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        if !input.peek2(Token![=]) {
            let member: Member = input.parse()?;
            if !input.is_empty() {
                return Err(input.error(FORM));
            }
            let name = match &member.name {
                name if name == "self" => Ident::new("value", name.span()),
                name => name.unraw(),
            };
            return Ok(Self { name, members: vec![member] });
        }
        let name = input.parse::<Ident>()?.unraw();
        input.parse::<Token![=]>()?;
        let content;
        syn::parenthesized!(content in input);
        let members = Vec::from_iter(content.parse_terminated(Member::parse, Token![,])?);
        if !(1..=MAX_MEMBERS).contains(&members.len()) {
            return refuse(name, FORM);
        }
        Ok(Self { name, members })
    }
}

impl Index {
    /// The name of its method.
    fn reader(&self, field: &Ident) -> Ident {
        format_ident!("{}_by_{}", field.unraw(), self.name, span = self.name.span())
    }

    /// Items that do not compile if it would order an enum differently from `<`. They are lints, so that
    /// `#[allow(deprecated)]` among `around` accepts the order.
    pub fn checks(&self, around: [&[syn::Attribute]; 2]) -> Tokens {
        let applies = |attribute: &&syn::Attribute| {
            ["allow", "cfg"].iter().any(|name| attribute.path().is_ident(name))
        };
        let attributes = Vec::from_iter(around.into_iter().flatten().filter(applies));
        let checks = self.members.iter().map(|Member { name, kind, .. }| {
            let (private, is_misordered) = (private(), probe::fact(kind, "IS_MISORDERED"));
            let check = Ident::new("order_by_name", name.span());
            quote! {
                #[deny(deprecated)]
                #(#attributes)*
                const _: fn() = #private::probe::Misordered::<#is_misordered>::#check;
            }
        });
        checks.collect()
    }

    /// Its definition and its method. `table` is the field's stored name.
    pub fn expand(&self, field: &Field, table: &str) -> syn::Result<(Tokens, Tokens)> {
        let (Some(ident), Some([key, value])) = (&field.ident, table_types(&field.ty)) else {
            return refuse(
                &field.ty,
                "an index requires a field whose type is written `Table<KEY, VALUE>`",
            );
        };
        let (private, name, row) = (private(), self.name.to_string(), quote!(row));
        let members = self.members.iter().map(|Member { is_reversed, name, kind }| {
            let name = if name == "self" { String::new() } else { name.unraw().to_string() };
            let is_time = quote!(<#kind as ::raft_kv_sdk::object::Sortable>::IS_TIME);
            quote!(#private::IndexMember { name: #name, is_time: #is_time, is_reversed: #is_reversed })
        });
        let values = self.members.iter().map(|Member { name, kind, .. }| {
            let member = if name == "self" { quote!(#row) } else { quote!(#row.#name) };
            quote_spanned!(name.span()=> #private::member_value::<#kind>(#member))
        });
        let definition = quote! {
            #private::IndexDefinition::new((#table, #name), &[#(#members),*], |_, stored| {
                #private::typed_members(stored, |#row: #value| [#(#values),*])
            })
        };
        let method = self.reader(ident);
        let (visibility, kinds) = (&field.vis, self.members.iter().map(|member| &member.kind));
        let about = format!("The index `{name}` of `{ident}`.");
        let method = quote! {
            #[doc = #about]
            #[allow(dead_code)]
            #visibility fn #method(&self) -> ::raft_kv_sdk::object::TableIndex<'_, #key, #value, (#(#kinds,)*)> {
                ::raft_kv_sdk::object::TableIndex::__new(&self.#ident, #name)
            }
        };
        Ok((definition, method))
    }
}

/// The block with an object's methods that read indexes, and the functions of its `Object`.
pub fn items(
    ident: &Ident,
    indexes: Vec<syn::Result<(Tokens, Tokens)>>,
    added: &[Path],
) -> syn::Result<[Tokens; 2]> {
    let (definitions, methods): (Vec<_>, Vec<_>) =
        indexes.into_iter().collect::<syn::Result<_>>()?;
    let (private, has_own) = (private(), !definitions.is_empty());
    let added =
        Vec::from_iter(added.iter().map(|one| quote!(<#one as ::raft_kv_sdk::object::Object>)));
    let functions = quote! {
        fn __indexes(_of: &str) -> &'static [#private::IndexDefinition] {
            #(if _of == #added::SCOPE.name {
                return #added::__indexes(_of);
            })*
            const { &[#(#definitions),*] }
        }
        #[inline]
        fn __has_indexes() -> bool {
            #(if #added::__has_indexes() {
                return true;
            })*
            #has_own
        }
    };
    Ok([quote!(impl #ident { #(#methods)* }), functions])
}

fn table_types(table: &Type) -> Option<[&GenericArgument; 2]> {
    let Type::Path(table) = bare(table) else { return None };
    let last = table.path.segments.last().filter(|last| last.ident == "Table")?;
    let PathArguments::AngleBracketed(types) = &last.arguments else { return None };
    Vec::from_iter(&types.args).try_into().ok()
}
