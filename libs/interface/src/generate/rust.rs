//! A module for the crate `raft-kv-client`. It has no inner attribute, so `include!` takes it too.

use std::collections::BTreeSet;

use super::model::{Class, Function, Model, Through, tag_of};
use super::names::{Scope, pascal, snake};
use super::types::{Composite, Member, Type};
use super::{NOTICE, joined, prefixed};
use crate::Interface;

const RESERVED: &str = "Box Err Error ErrorName From Into None Objects Ok Option Result Self Some \
    String Vec Watch";
const KEYWORDS: &str = "abstract as async await become box break const continue crate do dyn else \
    enum extern false final fn for gen if impl in let loop macro match mod move mut override priv \
    pub ref return self static struct super trait true try type typeof unsafe unsized use virtual \
    where while yield";
const DERIVE: &str = "#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]\n";
const ANY: &str = "serde_json::Value";
/// The code that all stubs share. A word with `$` is a placeholder.
const COMMON: &str = include_str!("rust.txt");
/// The code for each object type.
const ACCESSORS: &str = include_str!("rust_objects.txt");
const LIVE: &str = include_str!("rust_live.txt");

/// The stub in Rust. UUIDs and times are strings, so that it needs no crate for them.
pub fn rust(interface: &Interface) -> String {
    let mut model = Model::new(interface, RESERVED);
    let names = Vec::from_iter(model.classes.iter().map(|class| {
        ["Objects", "Watch"].map(|kind| match &class.added {
            Some(added) => model.scope.claim(&(pascal(added) + kind)),
            None => kind.to_owned(),
        })
    }));
    let live = model.scope.claim("LiveQuery");
    let live_names = Vec::from_iter(
        model.classes.iter().map(|it| model.scope.claim(&format!("Live{}", it.name))),
    );
    let call_names = Vec::from_iter(
        model.classes.iter().map(|it| model.scope.claim(&format!("{}Calls", it.name))),
    );
    let model = &model;
    let mut printer = Printer { model, items: String::new(), within: None };
    for (index, definition) in model.definitions.iter().enumerate() {
        printer.definition(index, definition);
    }
    let classes = joined(
        model.classes.iter().map(|class| printer.class(class, &class.name, Form::Direct)),
        "",
    );
    // The types of the methods are printed already, so this printer's are dropped.
    let mut again = Printer { model, items: String::new(), within: None };
    let named = model.classes.iter().zip(&names).zip(live_names.iter().zip(&call_names));
    let accessors = named.map(|((class, [objects, watch]), (queries, calls))| {
        let view = class.added.as_ref().map(|name| format!(".of_type({name:?})"));
        again.class(class, queries, Form::Live(&live))
            + &again.class(class, calls, Form::Prepared(&class.name))
            + &ACCESSORS
                .replace("$Calls", calls)
                .replace("$Live", queries)
                .replace("$Objects", objects)
                .replace("$Watch", watch)
                .replace("$Class", &class.name)
                .replace("$Event", &printer.ty(&class.events))
                .replace("$OfType", &view.unwrap_or_default())
    });
    let common = COMMON.replace("$Accessors", &joined(accessors, "\n"));
    let live = LIVE.replace("$LiveQuery", &live);
    let body = format!("{}{classes}{}\n{common}\n{live}", printer.items, errors(model));
    format!(
        "// {NOTICE}\n\n#[allow(unused_imports)]\npub use self::stub::*;\n\n#[rustfmt::skip]\n\
         #[allow(dead_code, missing_docs, nonstandard_style, clippy::all, clippy::pedantic, rustdoc::all)]\n\
         mod stub {{\n{}}}\n",
        prefixed("    ", &body)
    )
}

fn errors(model: &Model) -> String {
    let (mut scope, mut variants, mut arms) = (Scope::new("Self"), String::new(), String::new());
    for (name, about) in &model.errors {
        let variant = scope.claim(&pascal(name));
        variants += &prefixed("    ", &format!("{}{variant},", comment(about)));
        arms += &format!("            {name:?} => Some(Self::{variant}),\n");
    }
    format!(
        "/// The errors that the methods declare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorName {{
{variants}}}

impl ErrorName {{
    fn parse(name: &str) -> Option<Self> {{
        match name {{
{arms}            _ => None,
        }}
    }}
}}
"
    )
}

/// How a struct offers an object's methods.
#[derive(Clone, Copy)]
enum Form<'a> {
    Direct,
    /// The queries alone, as subscriptions of the type with this name.
    Live(&'a str),
    /// As calls for a transaction. It has the name of the direct form's struct.
    Prepared(&'a str),
}

struct Printer<'a> {
    model: &'a Model,
    /// The code of the types so far.
    items: String,
    /// The definition that holds the current type inline.
    within: Option<usize>,
}

impl Printer<'_> {
    fn definition(&mut self, index: usize, Member { name, docs, ty, .. }: &Member) {
        self.within = Some(index);
        let (about, inner) = (comment(docs), self.ty(ty));
        self.within = None;
        self.items += &match ty {
            Type::Record(_) | Type::Union(_) => return,
            _ if self.model.reaches(ty, index, Through::All) => {
                format!("{about}{DERIVE}#[serde(transparent)]\npub struct {name}(pub {inner});\n\n")
            }
            _ => format!("{about}pub type {name} = {inner};\n\n"),
        };
    }

    fn class(&mut self, class: &Class, name: &str, form: Form<'_>) -> String {
        let mut scope = Scope::new(KEYWORDS);
        let named = class.functions.iter().map(|it| (scope.claim(&snake(&it.name)), it));
        let chosen = named.filter(|(_, it)| !matches!(form, Form::Live(_)) || it.is_query);
        let methods = chosen.map(|(name, it)| self.method(&name, it, form));
        let about = comment(match form {
            Form::Direct => &class.docs,
            Form::Live(_) => "The live queries of one object.",
            Form::Prepared(_) => "The methods of one object, as calls for a transaction.",
        });
        let methods = prefixed("    ", &joined(methods, "\n"));
        format!(
            "{about}#[derive(Clone)]\npub struct {name} {{\n    target: _Target,\n}}\n\n\
             impl {name} {{\n{methods}}}\n\n"
        )
    }

    fn method(&mut self, name: &str, function: &Function, form: Form<'_>) -> String {
        let (mut scope, mut parameters, mut members) =
            (Scope::new(KEYWORDS), String::new(), vec![]);
        for argument in &function.arguments {
            let local = scope.claim(&snake(&argument.name));
            let (ty, wire) = (self.borrowed(&argument.ty), &argument.name);
            let (ty, member) = if !argument.is_required && argument.ty == Type::Any {
                (
                    format!("impl Into<Option<{ty}>>"),
                    format!("_optional({wire:?}, {local}.into())?"),
                )
            } else if !argument.is_required && argument.null_differs {
                (format!("Option<{ty}>"), format!("_optional({wire:?}, {local})?"))
            } else {
                (ty, format!("_member({wire:?}, &{local})?"))
            };
            parameters += &format!(", {local}: {ty}");
            members.push(member);
        }
        let (about, result) = (comment(&function.docs), self.ty(&function.result));
        let (wire, members) = (&function.name, members.join(", "));
        let (kind, result) = match form {
            Form::Direct => (if function.is_query { "query" } else { "call" }, result),
            Form::Live(live) => ("subscribe", format!("{live}<{result}>")),
            Form::Prepared(class) => {
                // Only an `async fn` may elide a lifetime inside `impl Trait`.
                let named = parameters.replace("impl Into<Option<&", "impl Into<Option<&'a ");
                let lifetime = if named == parameters { "" } else { "<'a>" };
                return format!(
                    "/// See [`{class}::{name}`].\n\
                     pub fn {name}{lifetime}(&self{named}) -> Result<raft_kv_client::Call<Result<{result}, Error>>, Error> {{\n    \
                     Ok(self.target.prepare({wire:?}, &[{members}]))\n}}\n"
                );
            }
        };
        format!(
            "{about}pub async fn {name}(&self{parameters}) -> Result<{result}, Error> {{\n    \
             self.target.{kind}({wire:?}, &[{members}]).await\n}}\n"
        )
    }

    /// The type of a parameter.
    fn borrowed(&mut self, of: &Type) -> String {
        match of {
            Type::Null | Type::Bool | Type::Integer { .. } | Type::Float => self.ty(of),
            Type::Text | Type::Uuid | Type::Time | Type::Constant(_) => "&str".to_owned(),
            Type::Optional(inner) => format!("Option<{}>", self.borrowed(inner)),
            Type::List(inner) => format!("&[{}]", self.ty(inner)),
            _ => format!("&{}", self.ty(of)),
        }
    }

    fn ty(&mut self, of: &Type) -> String {
        match of {
            Type::Any => ANY.to_owned(),
            Type::Null => "()".to_owned(),
            Type::Bool => "bool".to_owned(),
            Type::Integer { is_signed: true, bits, .. } => format!("i{bits}"),
            Type::Integer { bits, .. } => format!("u{bits}"),
            Type::Float => "f64".to_owned(),
            Type::Text | Type::Uuid | Type::Time | Type::Constant(_) => "String".to_owned(),
            Type::Optional(inner) => format!("Option<{}>", self.ty(inner)),
            Type::List(inner) => format!("Vec<{}>", self.on_heap(inner)),
            Type::Map(inner) => {
                format!("std::collections::BTreeMap<String, {}>", self.on_heap(inner))
            }
            Type::Tuple(items) if items.len() == 1 => format!("({},)", self.list(items)),
            Type::Tuple(items) => format!("({})", self.list(items)),
            Type::Record(Composite { name, docs, members }) => {
                let (about, fields) = (comment(docs), self.fields(members.iter(), "pub "));
                self.items += &format!("{about}{DERIVE}pub struct {name}{fields}\n\n");
                name.clone()
            }
            Type::Union(union) => {
                let item = self.union(union);
                self.items += &format!("{}{item}\n\n", comment(&union.docs));
                union.name.clone()
            }
            Type::Named(index) => {
                let name = &self.model.definitions[*index].name;
                let is_cycle = |outer| self.model.reaches(of, outer, Through::Fields);
                if self.within.is_some_and(is_cycle) {
                    format!("Box<{name}>")
                } else {
                    name.clone()
                }
            }
        }
    }

    fn on_heap(&mut self, of: &Type) -> String {
        let within = self.within.take();
        let ty = self.ty(of);
        self.within = within;
        ty
    }

    fn list(&mut self, items: &[Type]) -> String {
        joined(items.iter().map(|item| self.ty(item)), ", ")
    }

    /// The fields in braces; nothing if there are none.
    fn fields<'m>(&mut self, fields: impl Iterator<Item = &'m Member>, visibility: &str) -> String {
        let (mut scope, mut lines) = (Scope::new(KEYWORDS), String::new());
        for field in fields {
            let (name, mut ty) = (scope.claim(&snake(&field.name)), self.ty(&field.ty));
            lines += &(comment(&field.docs) + &renamed(&name, &field.name));
            let keeps_null = field.null_differs || field.ty == Type::Any;
            if !field.is_required && (keeps_null || !matches!(field.ty, Type::Optional(_))) {
                if keeps_null {
                    lines += "#[serde(default, deserialize_with = \"_present\")]\n";
                }
                lines += "#[serde(skip_serializing_if = \"Option::is_none\")]\n";
                ty = format!("Option<{ty}>");
            }
            lines += &format!("{visibility}{name}: {ty},\n");
        }
        if lines.is_empty() { lines } else { format!(" {{\n{}}}", prefixed("    ", &lines)) }
    }

    /// Adjacent tags need no case of their own: on the wire they are internal ones beside one field.
    fn union(&mut self, union: &Composite) -> String {
        let (name, tag) = (&union.name, tag_of(union));
        let has_constant = |variant: &Member| match tag {
            Some(_) => variant.constant().is_some(),
            None => variant.ty.fields().iter().any(|field| field.constant().is_some()),
        };
        // Serde's untagged variants cannot be told apart by a value.
        if union.members.iter().any(has_constant) {
            return format!("pub type {name} = {ANY};");
        }
        let mut seen = BTreeSet::new();
        let repeated = BTreeSet::from_iter(
            union.members.iter().map(|it| &it.name).filter(|it| !seen.insert(*it)),
        );
        let (mut scope, mut tagged, mut untagged) = (Scope::new("Self"), String::new(), Vec::new());
        for variant in &union.members {
            let (own, about) = (scope.claim(&pascal(&variant.name)), comment(&variant.docs));
            let payload = match (tag, variant.ty.fields()) {
                _ if variant.constant().is_some() => String::new(),
                (Some(tag), fields @ [_, ..]) => {
                    self.fields(fields.iter().filter(|field| field.name != tag), "")
                }
                (None, [only]) if only.is_required && !repeated.contains(&only.name) => {
                    self.payload(&only.ty)
                }
                // Serde allows no tuple variant beside a tag.
                (Some(_), _) => {
                    untagged.push((about, format!("{own}({})", self.ty(&variant.ty))));
                    continue;
                }
                _ => {
                    untagged.push((about, own + &self.payload(&variant.ty)));
                    continue;
                }
            };
            tagged += &format!("{about}{}{own}{payload},\n", renamed(&own, &variant.name));
        }
        let (outer, inner) = match tag {
            _ if tagged.is_empty() => ("#[serde(untagged)]\n".to_owned(), ""),
            Some(tag) => (format!("#[serde(tag = {tag:?})]\n"), "#[serde(untagged)]\n"),
            None => (String::new(), "#[serde(untagged)]\n"),
        };
        let untagged = untagged.iter().map(|(about, code)| format!("{about}{inner}{code},\n"));
        let variants = prefixed("    ", &(tagged + &joined(untagged, "")));
        format!("{DERIVE}{outer}pub enum {name} {{\n{variants}}}")
    }

    fn payload(&mut self, of: &Type) -> String {
        match of {
            Type::Record(record) => self.fields(record.members.iter(), ""),
            Type::Tuple(items) if items.len() > 1 => format!("({})", self.list(items)),
            _ => format!("({})", self.ty(of)),
        }
    }
}

fn renamed(name: &str, wire: &str) -> String {
    if name == wire { String::new() } else { format!("#[serde(rename = {wire:?})]\n") }
}

fn comment(docs: &str) -> String {
    // The plugin's examples must not become tests of the caller's crate.
    let mut is_code = false;
    let lines = docs.lines().map(|line| {
        let is_fence = ["```", "~~~"].iter().any(|fence| line.trim_start().starts_with(fence));
        is_code ^= is_fence;
        match (is_fence, is_code) {
            (true, true) => "```text",
            (true, false) => "```",
            (false, true) => line,
            (false, false) => line.trim_start(),
        }
    });
    lines.map(|line| format!("/// {line}").trim_end().to_owned() + "\n").collect()
}
