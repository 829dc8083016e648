//! The places of floats in results and events, as `Shapes` of the npm package `raftkv`.
//!
//! JSON may write the float 2e16 with the digits of an integer, which that client reads as a `bigint`.

use super::model::{Class, Model};
use super::types::Type;
use super::{joined, prefixed, quoted};

/// The shape of a type without large numbers.
const PLAIN: &str = "[]";

/// The expression, or nothing if no type has a float.
pub(super) fn shapes(model: &Model, class: &Class) -> Option<String> {
    let mut printer = Printer { has_float: false };
    let results = printer.members(class.functions.iter().map(|it| (key(&it.name), &it.result)));
    let events = printer.shape(&class.events);
    let definitions = model.definitions.iter().map(|it| printer.shape(&it.ty) + ",\n");
    let definitions = prefixed("    ", &joined(definitions, ""));
    printer.has_float.then(|| {
        format!("{{\n  results: {results},\n  events: {events},\n  definitions: [\n{definitions}  ],\n}}")
    })
}

fn key(name: impl std::fmt::Display) -> String {
    format!(".{name}")
}

struct Printer {
    has_float: bool,
}

impl Printer {
    fn shape(&mut self, of: &Type) -> String {
        match of {
            Type::Float => {
                self.has_float = true;
                quoted("float")
            }
            Type::Any | Type::Integer { is_safe: false, .. } => quoted("exact"),
            Type::Named(index) => index.to_string(),
            Type::Optional(inner) => self.shape(inner),
            Type::List(inner) | Type::Map(inner) => self.members([("*".to_owned(), &**inner)]),
            Type::Tuple(items) => self.members((0..items.len()).map(key).zip(items)),
            Type::Record(record) => {
                self.members(record.members.iter().map(|it| (key(&it.name), &it.ty)))
            }
            Type::Union(union) => {
                let variants = union.members.iter().map(|it| self.shape(&it.ty));
                format!("[{}]", joined(variants.filter(|shape| shape != PLAIN), ", "))
            }
            _ => PLAIN.to_owned(),
        }
    }

    fn members<'a>(&mut self, members: impl IntoIterator<Item = (String, &'a Type)>) -> String {
        let members = members.into_iter().filter_map(|(key, ty)| {
            let shape = self.shape(ty);
            (shape != PLAIN).then(|| format!("{}: {shape}", quoted(&key)))
        });
        match joined(members, ", ") {
            none if none.is_empty() => PLAIN.to_owned(),
            members => format!("{{ {members} }}"),
        }
    }
}
