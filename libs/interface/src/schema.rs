//! Schemas reduced to their alternatives, each of one type and without a reference.

use serde_json::Value;

use crate::{Interface, enums::NAMES};

/// The most schemas that one reduction visits.
const MAX_VISITS: usize = 4096;
const MAX_OUTER: usize = 8;

/// One alternative of a schema.
pub(crate) struct Case<'a> {
    /// Its JSON type; none for any.
    pub(crate) kind: Option<&'a str>,
    /// Its only value, if it has but one.
    pub(crate) constant: Option<&'a Value>,
    pub(crate) schema: &'a Value,
    /// The schemas around it that have members too, as those of a tag or of a flattened type do.
    pub(crate) outer: Vec<&'a Value>,
    /// The schema with the names of its enum's members: its own, or one around it.
    pub(crate) named: Option<&'a Value>,
}

impl<'a> Case<'a> {
    /// The schemas that give it members.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &'a Value> {
        self.outer.iter().copied().chain([self.schema])
    }
}

impl Interface {
    pub(crate) fn cases<'a>(&'a self, schema: &'a Value) -> Vec<Case<'a>> {
        let (mut cases, mut waiting) = (Vec::new(), vec![(schema, Vec::new(), None)]);
        for _ in 0..MAX_VISITS {
            let Some((schema, outer, named)) = waiting.pop() else { break };
            let named = schema.get(NAMES).map(|_| schema).or(named);
            let list = |name| schema[name].as_array().map(|items| items.iter().take(MAX_VISITS));
            let name = schema["$ref"].as_str().and_then(|path| path.strip_prefix("#/$defs/"));
            let case =
                |kind, constant| Case { kind, constant, schema, outer: outer.clone(), named };
            let own = schema.get("properties").map(|_| schema);
            let within =
                |inner| (inner, outer.iter().copied().chain(own).take(MAX_OUTER).collect(), named);
            let constant = |value| case(Some(kind_of(value)), Some(value));
            if let Some(defined) = name.and_then(|name| self.definition(name)) {
                waiting.push(within(defined));
            } else if let Some(alternatives) = list("oneOf").or_else(|| list("anyOf")) {
                waiting.extend(alternatives.rev().map(within));
            } else if let Some(values) = list("enum") {
                cases.extend(values.map(constant));
            } else if let Some(value) = schema.get("const") {
                cases.push(constant(value));
            } else if let Some(kinds) = list("type") {
                cases.extend(kinds.map(|kind| case(kind.as_str(), None)));
            } else if *schema != Value::Bool(false) {
                cases.push(case(schema["type"].as_str(), None));
            }
            if cases.len() + waiting.len() > 2 * MAX_VISITS {
                break;
            }
        }
        cases
    }
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
