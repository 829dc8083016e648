//! A module for the npm package `raftkv`. It keeps all names of methods
//! and fields as they are on the wire.

use super::model::{Class, Function, Model};
use super::names::{Scope, pascal};
use super::shapes::shapes;
use super::types::{Member, Type};
use super::{NOTICE, joined, prefixed, quoted};
use crate::Interface;

const RESERVED: &str = "Date ErrorName Promise";

/// The stub in TypeScript.
pub fn typescript(interface: &Interface) -> String {
    let model = &Model::new(interface, RESERVED);
    let definitions = joined(model.definitions.iter().map(|it| definition(model, it)), "");
    let classes = joined(model.classes.iter().map(|it| class(model, it)), "");
    let error = |(name, about): (&String, &String)| format!("{}| {}", comment(about), quoted(name));
    let errors = prefixed("  ", &(joined(model.errors.iter().map(error), "\n") + ";"));
    let mut scope = Scope::new("");
    let accessors = joined(model.classes.iter().map(|it| accessor(model, it, &mut scope)), "\n");
    format!(
        r#"// {NOTICE}

import * as raftkv from "raftkv";

{definitions}{classes}/** The names of the errors that the methods declare. */
export type ErrorName =
{errors}
/** Whether a method refused a call with this error. */
export function isError<N extends ErrorName>(error: unknown, name: N): error is raftkv.ObjectError & {{ name: N }} {{
  return error instanceof raftkv.ObjectError && error.name === name;
}}

{accessors}"#
    )
}

fn class(model: &Model, Class { name, docs, functions, .. }: &Class) -> String {
    let methods = prefixed("  ", &joined(functions.iter().map(|it| method(model, it)), ""));
    format!("{}export interface {name} {{\n{methods}}}\n\n", comment(docs))
}

/// The function that gives a type's objects: `objects`, or `stockObjects`.
fn accessor(model: &Model, class: &Class, scope: &mut Scope) -> String {
    let (name, events) = (&class.name, ty(model, &class.events));
    let mut objects = "client.objects(keyspace)".to_owned();
    let (function, constant) = match &class.added {
        Some(added) => {
            objects += &format!(".ofType({})", quoted(added));
            let mut stem = scope.claim(&pascal(added));
            stem[..1].make_ascii_lowercase();
            (format!("{stem}Objects"), format!("{stem}Shapes"))
        }
        None => ("objects".to_owned(), "shapes".to_owned()),
    };
    let mut declaration = String::new();
    if let Some(shapes) = shapes(model, class) {
        declaration = format!("const {constant}: raftkv.Shapes = {shapes};\n\n");
        objects += &format!(".typed({constant})");
    }
    format!(
        "{declaration}/** The objects of a keyspace, by default of the client's. */
export function {function}(client: raftkv.Client, keyspace?: string): raftkv.Objects<{name}, {events}> {{
  return {objects};
}}
"
    )
}

fn definition(model: &Model, definition: &Member) -> String {
    let (name, about) = (&definition.name, comment(&definition.docs));
    let body = match &definition.ty {
        Type::Union(union) => {
            let variant = |it: &Member| format!("{}| {}", comment(&it.docs), ty(model, &it.ty));
            format!("\n{}", prefixed("  ", &joined(union.members.iter().map(variant), "\n")))
        }
        other => format!(" {}", ty(model, other)),
    };
    format!("{about}export type {name} ={};\n\n", body.trim_end())
}

fn method(model: &Model, function: &Function) -> String {
    let argument = |argument: &Member| {
        let present =
            if let Type::Optional(inner) = &argument.ty { &**inner } else { &argument.ty };
        let also = match present {
            Type::Time => " | Date",
            Type::Integer { bits: 64.., is_safe: true, .. } => " | bigint",
            _ => "",
        };
        field(model, argument) + also
    };
    let arguments = match &function.arguments[..] {
        [] => "{ [name: string]: never }".to_owned(),
        all => format!("{{ {} }}", joined(all.iter().map(argument), "; ")),
    };
    let mark = if function.arguments.iter().any(|it| it.is_required) { "" } else { "?" };
    let options = if function.is_query { "ReadOptions" } else { "CallOptions" };
    let (about, name, result) =
        (comment(&function.docs), key(&function.name), ty(model, &function.result));
    format!(
        "{about}{name}(args{mark}: {arguments}, options?: raftkv.{options}): Promise<{result}>;\n"
    )
}

fn ty(model: &Model, of: &Type) -> String {
    match of {
        Type::Any => "unknown".to_owned(),
        Type::Null => "null".to_owned(),
        Type::Bool => "boolean".to_owned(),
        Type::Integer { is_safe: false, .. } => "number | bigint".to_owned(),
        Type::Integer { .. } | Type::Float => "number".to_owned(),
        Type::Text | Type::Uuid | Type::Time => "string".to_owned(),
        Type::Constant(text) => quoted(text),
        Type::Optional(inner) => format!("{} | null", ty(model, inner)),
        Type::List(inner) => match ty(model, inner) {
            item if item.contains('|') => format!("({item})[]"),
            item => format!("{item}[]"),
        },
        Type::Map(inner) => format!("{{ [key: string]: {} }}", ty(model, inner)),
        Type::Tuple(items) => format!("[{}]", joined(items.iter().map(|it| ty(model, it)), ", ")),
        Type::Union(union) => joined(union.members.iter().map(|it| ty(model, &it.ty)), " | "),
        Type::Record(record) => {
            let fields = record.members.iter();
            if fields.len() <= 4 && fields.clone().all(|it| it.docs.is_empty()) {
                return format!("{{ {} }}", joined(fields.map(|it| field(model, it)), "; "));
            }
            let lines = fields.map(|it| format!("{}{};\n", comment(&it.docs), field(model, it)));
            format!("{{\n{}}}", prefixed("  ", &joined(lines, "")))
        }
        Type::Named(index) => model.definitions[*index].name.clone(),
    }
}

fn field(model: &Model, field: &Member) -> String {
    let mark = if field.is_required { "" } else { "?" };
    format!("{}{mark}: {}", key(&field.name), ty(model, &field.ty))
}

fn key(name: &str) -> String {
    let is_word = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    // Without quotes, a method `new` would declare a constructor.
    let is_plain = is_word && name.starts_with(char::is_alphabetic) && name != "new";
    if is_plain { name.to_owned() } else { quoted(name) }
}

fn comment(docs: &str) -> String {
    // An `@` could begin a directive, such as `@ts-expect-error` or `@internal`.
    match docs.replace("*/", "*\\/").replace('@', "\\@") {
        text if text.is_empty() => text,
        text if text.contains('\n') => format!("/**\n{} */\n", prefixed(" * ", &text)),
        text => format!("/** {text} */\n"),
    }
}
