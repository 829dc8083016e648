//! Puts the names of an enum's members into its schema, so that a switch can tell that a number has changed its meaning.
//! An enum that is stored as numbers without them does not get an interface.

use std::collections::BTreeSet;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde_json::{Map, Value, json};

const NAMES: &str = "x-raftkv-names";
const COUNTED: &str = "x-raftkv-counted";

/// For `#[stored]`: adds the members of an enum without data. `is_counted`: one lacks a discriminant.
pub fn name_members<T: Serialize>(schema: &mut Schema, members: &[(&str, T)], is_counted: bool) {
    let named = |(name, member): &(&str, T)| {
        Some(((*name).to_owned(), serde_json::to_value(member).ok().filter(is_plain)?))
    };
    let names = Map::from_iter(members.iter().filter_map(named));
    if is_counted && names.values().any(Value::is_number) {
        schema.insert(COUNTED.to_owned(), true.into());
    }
    schema.insert(NAMES.to_owned(), names.into());
}

fn is_plain(value: &Value) -> bool {
    value.is_number() || value.is_string()
}

/// For `#[stored]`: the schema of an enum that derives `serde_repr`'s traits.
pub fn numbered<T: Serialize + JsonSchema>(
    generator: &mut SchemaGenerator,
    members: &[(&str, T)],
    about: &str,
) -> Schema {
    // A map would not add the definition of its keys.
    generator.subschema_for::<T>();
    let values = members.iter().filter_map(|(_, member)| serde_json::to_value(member).ok());
    let mut schema = schemars::json_schema!({ "type": "integer", "enum": Vec::from_iter(values) });
    if !about.is_empty() {
        schema.insert("description".to_owned(), about.into());
    }
    schema
}

/// Gives the error with which a type refuses some JSON.
pub(super) type Parse = fn(&str) -> Option<serde_json::Error>;

/// The first enum within a type that is stored as numbers, and whose schema does not say which is which.
pub(super) fn unnamed(
    schema: &Value,
    definitions: &Map<String, Value>,
    parse: Parse,
) -> Option<String> {
    Search { definitions, parse, seen: BTreeSet::new() }
        .within(schema, "", &|value| value.to_string())
}

/// Whether a type wants an integer for a string. A derived schema has strings, whatever `Deserialize` takes.
fn wants_number(error: serde_json::Error) -> bool {
    let problem = error.to_string();
    let wanted =
        problem.strip_prefix("invalid type: string").and_then(|it| it.rsplit_once(", expected "));
    wanted.is_some_and(|(_, kind)| matches!(kind.as_bytes(), [b'u' | b'i', b'0'..=b'9', ..]))
}

struct Search<'a> {
    definitions: &'a Map<String, Value>,
    parse: Parse,
    seen: BTreeSet<&'a str>,
}

impl<'a> Search<'a> {
    /// `around` gives the JSON of the whole type with only this part. A parser fails at the part before it misses others.
    fn within(
        &mut self,
        schema: &'a Value,
        name: &'a str,
        around: &dyn Fn(Value) -> String,
    ) -> Option<String> {
        if let Some(name) = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/$defs/")) {
            let named = self.definitions.get(name).filter(|_| self.seen.insert(name))?;
            return self.within(named, name, around);
        }
        if schema.get(NAMES).is_some() {
            return None;
        }
        let is_numbered = match (&schema["enum"][0], &schema["const"]) {
            (Value::Number(_), _) => true,
            (text @ Value::String(_), _) | (_, text @ Value::String(_)) => {
                (self.parse)(&around(text.clone())).is_some_and(wants_number)
            }
            _ => false,
        };
        if is_numbered {
            return Some(name.to_owned());
        }
        let list = |keyword| schema[keyword].as_array().into_iter().flatten();
        let map = |keyword| schema[keyword].as_object().into_iter().flatten();
        let items = list("prefixItems").chain(schema.get("items"));
        let entries = map("patternProperties").map(|(_, entry)| entry);
        let entries = entries.chain(schema.get("additionalProperties")).map(|entry| ("0", entry));
        let members = map("properties").map(|(key, member)| (&**key, member)).chain(entries);
        let mut parts = (list("oneOf").chain(list("anyOf")).map(|one| (Part::Same, one)))
            .chain(items.map(|item| (Part::Item, item)))
            .chain(members.map(|(key, member)| (Part::Member(key), member)));
        parts.find_map(|(part, inner)| {
            self.within(inner, name, &|value| match part {
                Part::Same => around(value),
                Part::Item => around(json!([value])),
                Part::Member(key) => around(json!({ key: value })),
            })
        })
    }
}

#[derive(Clone, Copy)]
enum Part<'a> {
    Same,
    Item,
    Member(&'a str),
}
