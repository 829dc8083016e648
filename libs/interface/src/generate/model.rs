//! An interface as the printers need it: each record and union has a name, and each cycle is legal.

use std::collections::{BTreeMap, BTreeSet};

use super::names::{Scope, pascal};
use super::types::{Composite, Member, Reader, Type, docs};
use crate::{Interface, Kind, Method};

/// The errors that the SDK gives for any object, and those that are named after their kind, which no method declares.
const COMMON_ERRORS: [(&str, &str); 9] = [
    ("invalid_argument", "An argument is wrong, missing or unknown."),
    ("unknown_method", "The running version has no such method."),
    ("conflict", "Something exists already, or is taken."),
    ("exhausted", "A bound is reached for now."),
    ("forbidden", "The caller may not do this."),
    ("internal", "The plugin or its data has a fault."),
    ("invalid", "The method refuses an argument."),
    ("not_found", "The call names something that does not exist."),
    ("precondition", "The object is not in the state that the call requires."),
];

pub(super) struct Model {
    /// The main type comes first.
    pub(super) classes: Vec<Class>,
    pub(super) definitions: Vec<Member>,
    /// The documentation of each error, by name.
    pub(super) errors: BTreeMap<String, String>,
    /// The names of all types.
    pub(super) scope: Scope,
}

/// An object type.
pub(super) struct Class {
    pub(super) name: String,
    /// Its name on the wire, unless it is the main type.
    pub(super) added: Option<String>,
    pub(super) docs: String,
    pub(super) functions: Vec<Function>,
    pub(super) events: Type,
}

pub(super) struct Function {
    pub(super) name: String,
    pub(super) docs: String,
    pub(super) is_query: bool,
    pub(super) arguments: Vec<Member>,
    pub(super) result: Type,
}

/// The references that [`Model::reaches`] follows.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
pub(super) enum Through {
    /// Those that add no level to the JSON.
    Alternatives,
    /// Also those of records and tuples, which Rust stores inline.
    Fields,
    /// Also those of lists and maps.
    All,
}

impl Model {
    /// `reserved` has the names that the stub needs for itself.
    pub(super) fn new(interface: &Interface, reserved: &str) -> Self {
        let (mut reader, mut scope) = (Reader::new(&interface.definitions), Scope::new(reserved));
        let name = scope.claim(&pascal(&interface.name));
        let definitions = interface.definitions.iter();
        let definitions =
            definitions.map(|(name, schema)| reader.member(&scope.claim(&pascal(name)), schema));
        let definitions = definitions.collect();
        let classes = interface.types().map(|one| Class {
            name: one.added_name().map_or_else(|| name.clone(), |own| scope.claim(&pascal(own))),
            added: one.added_name().map(str::to_owned),
            docs: docs(&one.description),
            functions: one.public_methods().map(|it| function(it, &mut reader)).collect(),
            events: one.events.as_ref().map_or(Type::Any, |schema| reader.read(schema)),
        });
        let refusals =
            interface.types().flat_map(Interface::public_methods).flat_map(|method| &method.errors);
        let refusals = refusals.map(|error| (&*error.name, &*error.description));
        let errors = COMMON_ERRORS.into_iter().chain(refusals);
        let mut model = Self {
            classes: classes.collect(),
            definitions,
            errors: errors.map(|(name, about)| (name.to_owned(), docs(about))).collect(),
            scope,
        };
        for index in 0..model.definitions.len() {
            if model.reaches(&model.definitions[index].ty, index, Through::Alternatives) {
                model.definitions[index].ty = Type::Any;
            }
        }
        model.name_types();
        model
    }

    /// Whether a type contains the definition `target`.
    pub(super) fn reaches(&self, ty: &Type, target: usize, through: Through) -> bool {
        let (mut waiting, mut seen) = (vec![ty], BTreeSet::new());
        while let Some(ty) = waiting.pop() {
            match ty {
                Type::Named(index) if *index == target => return true,
                Type::Named(index) if seen.insert(index) => {
                    waiting.push(&self.definitions[*index].ty)
                }
                Type::Optional(inner) => waiting.push(inner),
                Type::Union(union) => waiting.extend(union.members.iter().map(|it| &it.ty)),
                _ if through == Through::Alternatives => {}
                Type::Record(record) => waiting.extend(record.members.iter().map(|it| &it.ty)),
                Type::Tuple(items) => waiting.extend(items),
                Type::List(inner) | Type::Map(inner) if through == Through::All => {
                    waiting.push(inner)
                }
                _ => {}
            }
        }
        false
    }

    fn name_types(&mut self) {
        let names = Vec::from_iter(self.definitions.iter().map(|it| it.name.clone()));
        let mut namer = Namer { scope: &mut self.scope, definitions: &names };
        for Member { name, docs, ty, .. } in &mut self.definitions {
            if let Type::Record(own) | Type::Union(own) = ty {
                (own.name, own.docs) = (name.clone(), docs.clone());
            }
            namer.name(ty, &format!("{name} value"));
        }
        for class in &mut self.classes {
            let owner = class.added.as_ref().map(|name| format!("{name} ")).unwrap_or_default();
            for Function { name, arguments, result, .. } in &mut class.functions {
                for argument in arguments {
                    namer.name(&mut argument.ty, &format!("{owner}{name} {}", argument.name));
                }
                namer.name(result, &format!("{owner}{name} result"));
            }
            namer.name(&mut class.events, &format!("{owner}event"));
        }
    }
}

fn function<'a>(method: &'a Method, reader: &mut Reader<'a>) -> Function {
    let arguments = method.arguments.iter().map(|argument| {
        let member = reader.member(&argument.name, &argument.schema);
        let ty = if argument.required { member.ty } else { member.ty.or_null() };
        Member { is_required: argument.required, ty, ..member }
    });
    let mut about = method.description.trim().to_owned();
    if !method.errors.is_empty() {
        let names = method.errors.iter().map(|error| format!("`{}`", error.name));
        about += &format!("\n\nErrors: {}.", super::joined(names, ", "));
    }
    Function {
        name: method.name.clone(),
        docs: docs(&about),
        is_query: method.kind == Kind::Query,
        arguments: arguments.collect(),
        result: reader.read(&method.result),
    }
}

/// The field that tells all records of a union apart, as with serde's `tag`.
pub(super) fn tag_of(union: &Composite) -> Option<&str> {
    let records = || union.members.iter().filter(|variant| !variant.ty.fields().is_empty());
    let constants = records().next()?.ty.fields().iter().filter(|it| it.constant().is_some());
    constants.map(|field| &*field.name).find(|name| {
        let mut seen = BTreeSet::new();
        records().all(|variant| variant.ty.tag(name).is_some_and(|value| seen.insert(value)))
    })
}

/// Names the records, unions and variants that have no name after their place.
struct Namer<'a> {
    scope: &'a mut Scope,
    definitions: &'a [String],
}

impl Namer<'_> {
    fn name(&mut self, ty: &mut Type, place: &str) {
        if let Type::Record(own) | Type::Union(own) = ty
            && own.name.is_empty()
        {
            own.name = self.scope.claim(&pascal(place));
        }
        match ty {
            Type::Optional(inner) | Type::List(inner) | Type::Map(inner) => self.name(inner, place),
            Type::Tuple(items) => items.iter_mut().for_each(|item| self.name(item, place)),
            Type::Record(record) => {
                for field in &mut record.members {
                    let is_variant = record.name.ends_with(&pascal(&field.name));
                    let last = if is_variant { "value" } else { &field.name };
                    self.name(&mut field.ty, &format!("{} {last}", record.name));
                }
            }
            Type::Union(union) => {
                let tag = tag_of(union).map(str::to_owned);
                for variant in &mut union.members {
                    variant.name = self.label(&variant.ty, tag.as_deref()).to_owned();
                    if let Type::Record(record) = &mut variant.ty {
                        record.docs.clone_from(&variant.docs);
                    }
                    self.name(&mut variant.ty, &format!("{} {}", union.name, variant.name));
                }
            }
            _ => {}
        }
    }

    /// The name of a variant: that on the wire, if it has one.
    fn label<'a>(&'a self, ty: &'a Type, tag: Option<&str>) -> &'a str {
        match ty {
            Type::Constant(text) => text,
            Type::Named(index) => &self.definitions[*index],
            Type::Record(record) => match (tag.and_then(|tag| ty.tag(tag)), &record.members[..]) {
                (Some(value), _) => value,
                (None, [only]) => &only.name,
                (None, _) => "fields",
            },
            Type::Null => "null",
            Type::Bool => "bool",
            Type::Integer { .. } => "integer",
            Type::Float => "float",
            Type::Text | Type::Uuid | Type::Time => "text",
            Type::List(_) | Type::Tuple(_) => "list",
            _ => "map",
        }
    }
}
