//! Has the times in a `#[stored]` type read by a faster parser than chrono's default.

use syn::{Data, DeriveInput, Field, GenericArgument, PathArguments, Type, parse_quote};

pub fn mark(item: &mut DeriveInput) {
    let fields: Vec<&mut Field> = match &mut item.data {
        _ if !item.generics.params.is_empty() => return,
        Data::Struct(data) => data.fields.iter_mut().collect(),
        Data::Enum(data) => data.variants.iter_mut().flat_map(|one| &mut one.fields).collect(),
        Data::Union(_) => return,
    };
    for field in fields {
        // Any other attribute may choose a parser too.
        if is_time(&field.ty) && field.attrs.iter().all(|one| one.path().is_ident("doc")) {
            field.attrs.push(parse_quote! {
                #[serde(deserialize_with = "::raft_kv_sdk::object::__private::read_time")]
            });
        }
    }
}

fn is_time(ty: &Type) -> bool {
    let Type::Path(ty) = ty else { return false };
    let Some(last) = ty.path.segments.last().filter(|last| last.ident == "DateTime") else {
        return false;
    };
    let PathArguments::AngleBracketed(list) = &last.arguments else { return false };
    let is_utc = |argument: &GenericArgument| match argument {
        GenericArgument::Type(Type::Path(zone)) => {
            zone.path.segments.last().is_some_and(|last| last.ident == "Utc")
        }
        _ => false,
    };
    list.args.len() == 1 && list.args.iter().all(is_utc)
}
