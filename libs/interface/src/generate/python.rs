//! A module for the Python package `raftkv`, which converts results by the module's type hints.
//!
//! Records are `TypedDict`s, whose hints are evaluated late. Aliases are evaluated at once, so they
//! follow the records and refer to each other in quotes.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Class, Function, Model};
use super::names::{Scope, snake};
use super::types::{Composite, Member, Type};
use super::{NOTICE, joined, prefixed, quoted};
use crate::Interface;

const RESERVED: &str = "ErrorName False None True";
const KEYWORDS: &str = "and as assert async await break class continue def del elif else except \
    finally for from global if import in is lambda nonlocal not or pass raise return self try while \
    with yield";
/// A method or a field of such a name hides the builtin from the hints of its class.
const BUILTINS: [&str; 7] = ["bool", "dict", "float", "int", "list", "str", "tuple"];

/// The stub in Python, blocking and for asyncio.
pub fn python(interface: &Interface) -> String {
    let mut model = Model::new(interface, RESERVED);
    let async_names = Vec::from_iter(
        model.classes.iter().map(|it| model.scope.claim(&format!("Async{}", it.name))),
    );
    let functions = model.classes.iter().flat_map(|class| &class.functions);
    let methods = functions.map(|function| snake(&function.name)).collect();
    let mut printer = Printer { model: &model, methods, records: BTreeMap::new(), is_eager: false };
    let (mut classes, mut scope) = (Vec::new(), Scope::new(""));
    for (class, async_name) in model.classes.iter().zip(&async_names) {
        let both =
            printer.class(class, &class.name, false) + &printer.class(class, async_name, true);
        classes.push(both + &printer.accessors(class, async_name, &mut scope));
    }
    let aliases = joined(model.definitions.iter().map(|it| printer.alias(it)), "");
    let records = joined(printer.records.into_values(), "");
    let mut scope = Scope::new("");
    let errors = model.errors.iter().map(|(name, about)| {
        let constant = scope.claim(&snake(name).to_ascii_uppercase());
        format!("{constant} = {}\n{}", quoted(name), docstring(about))
    });
    let (classes, errors) = (classes.join("\n\n"), prefixed("    ", &joined(errors, "")));
    format!(
        r#""""{NOTICE}"""

# ruff: noqa
from __future__ import annotations

import builtins as _builtins
import datetime as _datetime
import enum as _enum
import typing as _t
import uuid as _uuid

import raftkv as _raftkv

_ABSENT: _t.Any = ...
"""The default of an optional argument, which is then left out. `None` is sent as null."""


def _given(arguments: dict[str, _t.Any]) -> dict[str, _t.Any]:
    return {{name: value for name, value in arguments.items() if value is not _ABSENT}}


{records}{aliases}class ErrorName(_enum.StrEnum):
    """The values of `raftkv.ObjectError.name` that the methods declare."""

{errors}

{classes}"#
    )
}

struct Printer<'a> {
    model: &'a Model,
    methods: BTreeSet<String>,
    /// The code of the records that were met, by name.
    records: BTreeMap<&'a str, String>,
    /// Whether an alias is being printed.
    is_eager: bool,
}

impl<'a> Printer<'a> {
    /// The functions that give a type's objects: `objects` or `stock_objects`, and the same for asyncio.
    fn accessors(&mut self, class: &'a Class, async_name: &str, scope: &mut Scope) -> String {
        let added = class.added.as_deref();
        let stem = added.map(|name| snake(name) + "_").unwrap_or_default();
        let view = added.map(|name| format!(".of_type({})", quoted(name))).unwrap_or_default();
        let events = self.ty(&class.events);
        let accessor = |(prefix, kind, name): (&str, &str, &str)| {
            let function = scope.claim(&format!("{prefix}{stem}objects"));
            format!(
                r#"def {function}(
    client: _raftkv.{kind}Client, keyspace: str | None = None
) -> _raftkv.{kind}Objects[{name}, {events}]:
    """Returns the objects of a keyspace, by default of the client's."""
    return client.objects(keyspace){view}.typed({name}, {events})
"#
            )
        };
        joined([("", "", &*class.name), ("async_", "Async", async_name)].map(accessor), "\n\n")
    }

    fn class(&mut self, class: &'a Class, name: &str, is_async: bool) -> String {
        let mut scope = Scope::new(KEYWORDS);
        let about = if class.docs.is_empty() { "One object." } else { &class.docs };
        let method = |it: &'a Function| self.method(&scope.claim(&snake(&it.name)), it, is_async);
        let body = docstring(about) + &joined(class.functions.iter().map(method), "");
        let base = if is_async { "AsyncStub" } else { "Stub" };
        format!("class {name}(_raftkv.{base}):\n{}\n\n", prefixed("    ", &body))
    }

    fn method(&mut self, name: &str, function: &'a Function, is_async: bool) -> String {
        let (mut scope, mut parameters, mut members) =
            (Scope::new(KEYWORDS), String::new(), vec![]);
        for argument in &function.arguments {
            let local = scope.claim(&snake(&argument.name));
            let star = if members.is_empty() { ", *" } else { "" };
            let default = if argument.is_required { "" } else { " = _ABSENT" };
            parameters += &format!("{star}, {local}: {}{default}", self.ty(&argument.ty));
            members.push(format!("{}: {local}", quoted(&argument.name)));
        }
        let (def, wait) = if is_async { ("async def", "await ") } else { ("def", "") };
        let (wire, members) = (quoted(&function.name), members.join(", "));
        let arguments = match function.arguments.iter().all(|argument| argument.is_required) {
            true => format!("{{{members}}}"),
            false => format!("_given({{{members}}})"),
        };
        let call = format!("return {wait}self._call(self.{name}, {wire}, {arguments})");
        let body = prefixed("    ", &(docstring(&function.docs) + &call));
        format!("\n{def} {name}(self{parameters}) -> {}:\n{body}", self.ty(&function.result))
    }

    fn alias(&mut self, definition: &'a Member) -> String {
        self.is_eager = true;
        let hint = self.ty(&definition.ty);
        if let Type::Record(_) = definition.ty {
            return String::new();
        }
        // Callers may apply `|` to the alias, which fails on these two.
        let is_bare = hint.starts_with('"') || hint == "None";
        let hint = if is_bare { format!("_t.Union[{hint}]") } else { hint };
        format!("{}: _t.TypeAlias = {hint}\n{}\n\n", definition.name, docstring(&definition.docs))
    }

    fn ty(&mut self, of: &'a Type) -> String {
        match of {
            Type::Any => "_t.Any".to_owned(),
            Type::Null => "None".to_owned(),
            Type::Bool => self.builtin("bool"),
            Type::Integer { .. } => self.builtin("int"),
            Type::Float => self.builtin("float"),
            Type::Text => self.builtin("str"),
            Type::Uuid => "_uuid.UUID".to_owned(),
            Type::Time => "_datetime.datetime".to_owned(),
            Type::Constant(text) => format!("_t.Literal[{}]", quoted(text)),
            Type::Optional(inner) => self.union([inner, &Type::Null]),
            Type::List(inner) => format!("{}[{}]", self.builtin("list"), self.ty(inner)),
            Type::Map(inner) => {
                format!("{}[{}, {}]", self.builtin("dict"), self.builtin("str"), self.ty(inner))
            }
            Type::Tuple(items) => {
                let items = joined(items.iter().map(|item| self.ty(item)), ", ");
                format!("{}[{items}]", self.builtin("tuple"))
            }
            Type::Union(union) => self.union(union.members.iter().map(|variant| &variant.ty)),
            Type::Record(record) => {
                let was_eager = std::mem::replace(&mut self.is_eager, false);
                let code = self.record(record);
                self.is_eager = was_eager;
                self.records.insert(&record.name, code);
                record.name.clone()
            }
            Type::Named(index) => match &self.model.definitions[*index] {
                Member { name, ty, .. } if self.is_eager && ty.fields().is_empty() => quoted(name),
                Member { name, .. } => name.clone(),
            },
        }
    }

    fn builtin(&self, name: &str) -> String {
        let is_hidden = self.methods.contains(name);
        format!("{}{name}", if is_hidden { "_builtins." } else { "" })
    }

    fn union(&mut self, variants: impl IntoIterator<Item = &'a Type>) -> String {
        let (mut hints, mut constants) = (Vec::new(), Vec::new());
        for variant in variants {
            match variant {
                Type::Constant(text) => constants.push(quoted(text)),
                other => hints.push(self.ty(other)),
            }
        }
        if !constants.is_empty() {
            hints.insert(0, format!("_t.Literal[{}]", constants.join(", ")));
        }
        // `|` takes no string.
        if hints.iter().any(|hint| hint.starts_with('"')) {
            return format!("_t.Union[{}]", hints.join(", "));
        }
        hints.join(" | ")
    }

    fn record(&mut self, Composite { name, docs, members }: &'a Composite) -> String {
        let is_plain = |field: &Member| {
            let is_taken = KEYWORDS.split(' ').chain(BUILTINS).any(|word| word == field.name);
            field.name == snake(&field.name) && !is_taken
        };
        let is_class = members.iter().all(is_plain);
        let fields = members.iter().map(|field| {
            let hint = self.ty(&field.ty);
            let hint = if is_class { hint } else { quoted(&hint) };
            let hint = if field.is_required { hint } else { format!("_t.NotRequired[{hint}]") };
            if is_class {
                format!("{}: {hint}\n{}", field.name, docstring(&field.docs))
            } else {
                format!("{}{}: {hint},\n", prefixed("#: ", &field.docs), quoted(&field.name))
            }
        });
        let (fields, about) = (prefixed("    ", &joined(fields, "")), docstring(docs));
        if is_class {
            format!("class {name}(_t.TypedDict):\n{}{fields}\n\n", prefixed("    ", &about))
        } else {
            format!("{name} = _t.TypedDict(\"{name}\", {{\n{fields}}})\n{about}\n\n")
        }
    }
}

fn docstring(docs: &str) -> String {
    match docs.replace('\\', "\\\\").replace('"', "\\\"") {
        text if text.is_empty() => text,
        text if text.contains('\n') => format!("\"\"\"{text}\n\"\"\"\n"),
        text => format!("\"\"\"{text}\"\"\"\n"),
    }
}
