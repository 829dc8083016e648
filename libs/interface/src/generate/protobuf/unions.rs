//! Sees through references, and recognises the unions that protobuf can express.

use std::collections::BTreeSet;

use crate::generate::{
    model::Model,
    types::{Composite, Member, Type},
};

const MAX_REFERENCES: usize = 32;

/// The type behind references and options, and whether null is among its values.
pub(super) fn resolve<'a>(model: &'a Model, mut ty: &'a Type) -> (&'a Type, bool) {
    let mut takes_null = false;
    for _ in 0..MAX_REFERENCES {
        match ty {
            Type::Named(index) => ty = &model.definitions[*index].ty,
            Type::Optional(inner) => (ty, takes_null) = (inner, true),
            Type::Union(union) => {
                return (ty, takes_null || union.members.iter().any(|one| one.ty == Type::Null));
            }
            _ => return (ty, takes_null || *ty == Type::Null),
        }
    }
    (&Type::Any, false)
}

pub(super) struct Variant<'a> {
    pub(super) name: &'a str,
    pub(super) docs: &'a str,
    /// In a tagged union this is the whole record.
    pub(super) data: Option<&'a Type>,
}

/// A union's tag, if it has one, and its variants. None unless each variant has a name of its own in JSON.
pub(super) fn variants<'a>(
    model: &'a Model,
    union: &'a Composite,
) -> Option<(Option<&'a str>, Vec<Variant<'a>>)> {
    let members = union.members.iter().filter(|member| member.ty != Type::Null);
    let members = members.map(|member| match resolve(model, &member.ty) {
        (ty, false) => Some((&*member.docs, ty)),
        (_, true) => None,
    });
    let members: Vec<_> = members.collect::<Option<_>>()?;
    let tags = members.first()?.1.fields().iter().filter(|field| field.constant().is_some());
    tags.map(|field| Some(&*field.name)).chain([None]).find_map(|tag| {
        let mut seen = BTreeSet::new();
        let variants = members.iter().map(|&(docs, ty)| {
            let (name, data) = match (tag, ty, ty.fields()) {
                (Some(tag), ..) => (ty.tag(tag)?, Some(ty)),
                (None, Type::Constant(name), _) => (&**name, None),
                (None, _, [Member { name, ty, is_required: true, .. }]) => (&**name, Some(ty)),
                _ => return None,
            };
            seen.insert(name).then_some(Variant { name, docs, data })
        });
        Some((tag, variants.collect::<Option<_>>()?))
    })
}
