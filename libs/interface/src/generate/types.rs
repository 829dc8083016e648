//! Schemas read as types. Unlike `Interface::cases`, this keeps references and documentation.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Merged schemas are copied, so a small interface could otherwise give an endless stub.
const MAX_BYTES: usize = 4 << 20;
const BYTES_PER_SCHEMA: usize = 32;
const MAX_DEPTH: usize = 32;
const MAX_VARIANTS: usize = 1024;
/// Rust derives no traits for longer tuples.
const MAX_TUPLE: usize = 12;
/// The keyword of an integer that JavaScript holds exactly.
const SAFE_INTEGER: &str = "x-raftkv-safe-integer";
/// The keyword of an optional value whose absence means something other than null.
const NULL_DIFFERS: &str = "x-raftkv-null-differs";

#[derive(PartialEq)]
pub(super) enum Type {
    Any,
    Null,
    Bool,
    Integer {
        is_signed: bool,
        bits: u8,
        /// Whether its magnitude is below 2^53.
        is_safe: bool,
    },
    Float,
    Text,
    Uuid,
    Time,
    Constant(String),
    Optional(Box<Type>),
    List(Box<Type>),
    /// Its keys are strings, as on the wire.
    Map(Box<Type>),
    Tuple(Vec<Type>),
    Record(Composite),
    Union(Composite),
    /// The index of a definition.
    Named(usize),
}

/// The fields of a record, or the variants of a union. Its name is empty until the model gives one.
#[derive(Default, PartialEq)]
pub(super) struct Composite {
    pub(super) name: String,
    pub(super) docs: String,
    pub(super) members: Vec<Member>,
}

/// A field, a variant, an argument or a definition.
#[derive(PartialEq)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) docs: String,
    pub(super) ty: Type,
    pub(super) is_required: bool,
    /// Whether the plugin tells null from a value that is left out.
    pub(super) null_differs: bool,
    /// Whether its default is an empty list or map.
    pub(super) begins_empty: bool,
    /// Whether it has a default other than null.
    pub(super) has_default: bool,
}

impl Member {
    pub(super) fn new(name: &str, docs: String, ty: Type) -> Self {
        let name = name.to_owned();
        Self {
            name,
            docs,
            ty,
            is_required: true,
            null_differs: false,
            begins_empty: false,
            has_default: false,
        }
    }

    pub(super) fn constant(&self) -> Option<&str> {
        match &self.ty {
            Type::Constant(text) if self.is_required => Some(text),
            _ => None,
        }
    }
}

impl Type {
    /// Its fields, if it is a record.
    pub(super) fn fields(&self) -> &[Member] {
        if let Self::Record(record) = self { &record.members } else { &[] }
    }

    /// The value of a field that has only one.
    pub(super) fn tag(&self, name: &str) -> Option<&str> {
        self.fields().iter().find(|field| field.name == name)?.constant()
    }

    pub(super) fn or_null(self) -> Self {
        match self {
            Self::Any | Self::Null | Self::Optional(_) => self,
            other => Self::Optional(Box::new(other)),
        }
    }
}

/// Documentation without the characters that end or reorder a comment's line.
pub(super) fn docs(text: &str) -> String {
    let is_odd = |letter: char| {
        (letter.is_control() && letter != '\n')
            || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.replace(is_odd, " ").trim().to_owned()
}

pub(super) struct Reader<'a> {
    definitions: BTreeMap<&'a str, (usize, &'a Value)>,
    bytes: usize,
    depth: usize,
}

impl<'a> Reader<'a> {
    pub(super) fn new(definitions: &'a BTreeMap<String, Value>) -> Self {
        let numbered = definitions.iter().enumerate();
        let definitions = numbered.map(|(at, (name, schema))| (&**name, (at, schema))).collect();
        Self { definitions, bytes: 0, depth: 0 }
    }

    pub(super) fn member(&mut self, name: &str, schema: &'a Value) -> Member {
        let about = schema["description"].as_str().unwrap_or_default();
        let about = if self.spend(name.len() + about.len()) { docs(about) } else { String::new() };
        let null_differs = schema[NULL_DIFFERS] == true;
        let begins_empty = [json!([]), json!({})].contains(&schema["default"]);
        let has_default = !schema["default"].is_null();
        Member {
            null_differs,
            begins_empty,
            has_default,
            ..Member::new(name, about, self.read(schema))
        }
    }

    pub(super) fn read(&mut self, schema: &'a Value) -> Type {
        self.nested(|reader| Some(reader.read_within_bounds(schema))).unwrap_or(Type::Any)
    }

    fn spend(&mut self, bytes: usize) -> bool {
        self.bytes += bytes;
        self.bytes <= MAX_BYTES
    }

    fn nested<T>(&mut self, work: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        self.depth += 1;
        let has_room = self.spend(BYTES_PER_SCHEMA) && self.depth <= MAX_DEPTH;
        let result = if has_room { work(self) } else { None };
        self.depth -= 1;
        result
    }

    fn target(&self, schema: &Value) -> Option<(usize, &'a Value)> {
        let name = schema["$ref"].as_str()?.strip_prefix("#/$defs/")?;
        self.definitions.get(name).copied()
    }

    fn read_within_bounds(&mut self, schema: &'a Value) -> Type {
        let variant = |ty| Member::new("", String::new(), ty);
        if schema.get("properties").is_none() {
            if let Some((index, _)) = self.target(schema) {
                return Type::Named(index);
            } else if let Some(cases) = alternatives(schema) {
                return union(cases.iter().map(|case| self.member("", case)).collect());
            } else if let Some(values) = schema["enum"].as_array() {
                return union(values.iter().map(|value| variant(self.constant(value))).collect());
            } else if let Some(value) = schema.get("const") {
                return self.constant(value);
            } else if let [only] = list(&schema["allOf"]) {
                return self.read(only);
            }
        }
        match schema["type"].as_array() {
            Some(kinds) => {
                let mut of_kind = |kind| self.nested(|reader| Some(reader.of_kind(kind, schema)));
                union(
                    kinds.iter().map(|kind| variant(of_kind(kind).unwrap_or(Type::Any))).collect(),
                )
            }
            None => self.of_kind(&schema["type"], schema),
        }
    }

    fn constant(&mut self, value: &Value) -> Type {
        match value {
            _ if !self.spend(BYTES_PER_SCHEMA + value.as_str().map_or(0, str::len)) => Type::Any,
            Value::String(text) => Type::Constant(text.clone()),
            Value::Null => Type::Null,
            Value::Bool(_) => Type::Bool,
            Value::Number(number) => number.as_i64().map_or(Type::Any, |number| Type::Integer {
                is_signed: true,
                bits: 64,
                is_safe: number.unsigned_abs() < 1 << 53,
            }),
            _ => Type::Any,
        }
    }

    fn of_kind(&mut self, kind: &Value, schema: &'a Value) -> Type {
        match (kind.as_str().unwrap_or_default(), schema["format"].as_str().unwrap_or_default()) {
            ("null", _) => Type::Null,
            ("boolean", _) => Type::Bool,
            ("integer", format) => {
                let bits = format.split_once("int").and_then(|(_, bits)| bits.parse().ok());
                let bits = bits.filter(|bits| [8, 16, 32, 128].contains(bits)).unwrap_or(64);
                let is_safe = bits < 64 || schema[SAFE_INTEGER] == true;
                Type::Integer { is_signed: !format.starts_with("uint"), bits, is_safe }
            }
            ("number", _) => Type::Float,
            ("string", "uuid") => Type::Uuid,
            ("string", "date-time") => Type::Time,
            ("string", _) => Type::Text,
            ("array", _) => match list(&schema["prefixItems"]) {
                [] => Type::List(Box::new(self.read(&schema["items"]))),
                items if items.len() <= MAX_TUPLE && schema["maxItems"] == items.len() => {
                    Type::Tuple(items.iter().map(|item| self.read(item)).collect())
                }
                _ => Type::List(Box::new(Type::Any)),
            },
            ("object", _) => self.object(schema),
            _ => Type::Any,
        }
    }

    fn object(&mut self, schema: &'a Value) -> Type {
        if schema.get("properties").is_none() {
            let mut values = map_values(schema);
            let only = values.next().filter(|_| values.next().is_none());
            return Type::Map(Box::new(only.map_or(Type::Any, |value| self.read(value))));
        }
        match self.merge(schema).as_deref() {
            None => Type::Any,
            Some([parts]) => self.record(parts),
            Some(cases) => {
                let variant = |parts: &Vec<_>| Member::new("", String::new(), self.record(parts));
                union(cases.iter().map(variant).collect())
            }
        }
    }

    /// The alternatives of an object with flattened parts, each as all the schemas that apply to it.
    fn merge(&mut self, schema: &'a Value) -> Option<Vec<Vec<&'a Value>>> {
        let all = list(&schema["allOf"]).iter().chain(self.target(schema).map(|target| target.1));
        let mut cases = vec![vec![schema]];
        for choice in all.map(std::slice::from_ref).chain(alternatives(schema)) {
            let mut longer = Vec::new();
            for part in choice {
                for more in self.nested(|reader| reader.merge(part))? {
                    for case in &cases {
                        self.spend(BYTES_PER_SCHEMA * (case.len() + more.len())).then_some(())?;
                        longer.push([&case[..], &more].concat());
                    }
                }
            }
            cases = longer;
        }
        Some(cases)
    }

    fn record(&mut self, parts: &[&'a Value]) -> Type {
        let properties = parts.iter().filter_map(|part| part["properties"].as_object()).flatten();
        // Sorted here, because a feature of serde_json changes the order of its maps.
        let properties: BTreeMap<_, _> = properties.collect();
        let required = Vec::from_iter(parts.iter().flat_map(|part| list(&part["required"])));
        let is_open = parts.iter().any(|part| map_values(part).next().is_some());
        let is_affordable = self.spend(properties.len() * (1 + required.len()));
        if is_open || properties.is_empty() || !is_affordable {
            return Type::Map(Box::new(Type::Any));
        }
        let members = properties.into_iter().map(|(name, schema)| Member {
            is_required: required.iter().any(|listed| *listed == name),
            ..self.member(name, schema)
        });
        Type::Record(Composite { members: members.collect(), ..Composite::default() })
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn alternatives(schema: &Value) -> Option<&[Value]> {
    schema["oneOf"].as_array().or(schema["anyOf"].as_array()).map(Vec::as_slice)
}

/// The schemas of the members that an object has beside its properties.
fn map_values(schema: &Value) -> impl Iterator<Item = &Value> {
    let patterns = schema["patternProperties"].as_object().into_iter().flat_map(|map| map.values());
    let others = ["additionalProperties", "unevaluatedProperties"].map(|name| schema.get(name));
    patterns.chain(others.into_iter().flatten()).filter(|value| **value != false)
}

/// The simplest type with these variants.
fn union(mut waiting: Vec<Member>) -> Type {
    let mut members: Vec<Member> = Vec::new();
    waiting.reverse();
    while let Some(member) = waiting.pop() {
        match member.ty {
            _ if members.len() == MAX_VARIANTS => return Type::Any,
            Type::Any => return Type::Any,
            Type::Union(inner) => waiting.extend(inner.members.into_iter().rev()),
            Type::Optional(inner) => {
                waiting.extend([Type::Null, *inner].map(|ty| Member::new("", String::new(), ty)));
            }
            _ if members.iter().any(|earlier| earlier.ty == member.ty) => {}
            _ => members.push(member),
        }
    }
    let int64 = |is_safe| Type::Integer { is_signed: true, bits: 64, is_safe };
    if members.iter().any(|member| member.ty == int64(false)) {
        members.retain(|member| member.ty != int64(true));
    }
    if members.len() == 2 && members.iter().any(|member| member.ty == Type::Null) {
        members.retain(|member| member.ty != Type::Null);
        return union(members).or_null();
    }
    let is_tagged = |member: &Member| {
        member.ty.fields().iter().chain([member]).any(|part| part.constant().is_some())
    };
    if members.len() > 1 || members.iter().any(is_tagged) {
        return Type::Union(Composite { members, ..Composite::default() });
    }
    members.pop().map_or(Type::Any, |only| only.ty)
}
