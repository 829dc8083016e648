//! An interface's schemas in the forms that generators of clients accept.
//!
//! Invariant: a rewritten schema allows every value that the original allows. The parser of interfaces
//! bounds the depth.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

/// Rewrites all schemas of a document, whose references still lead to `#/$defs/`.
pub(super) fn rewrite(document: &mut Value) {
    let schemas = document["components"]["schemas"].as_object_mut().map(std::mem::take);
    let schemas = schemas.into_iter().flatten();
    let mut schemas = Map::from_iter(schemas.map(|(name, schema)| (ascii(&name), schema)));
    let components = Components(schemas.keys().cloned().collect());
    schemas.values_mut().for_each(|schema| components.schema(schema));
    document["components"]["schemas"] = schemas.into();
    components.schema(&mut document["x-raftkv-events"]);
    for tag in document.get_mut("tags").and_then(Value::as_array_mut).into_iter().flatten() {
        components.schema(&mut tag["x-raftkv-events"]);
    }
    components.search(&mut document["paths"]);
}

/// The names of a document's schemas.
struct Components(BTreeSet<String>);

impl Components {
    fn search(&self, part: &mut Value) {
        match part.get_mut("schema") {
            Some(schema) => self.schema(schema),
            None => children(part).into_iter().for_each(|child| self.search(child)),
        }
    }

    fn schema(&self, schema: &mut Value) {
        if let Value::Bool(allows_all) = *schema {
            *schema = if allows_all { json!({}) } else { json!({ "not": {} }) };
        }
        let Value::Object(keywords) = schema else { return };
        for (keyword, value) in keywords.iter_mut() {
            let inner = match &**keyword {
                "additionalProperties" | "unevaluatedProperties" if value.is_boolean() => continue,
                "additionalProperties" | "unevaluatedProperties" | "propertyNames" => vec![value],
                "items" | "unevaluatedItems" | "contains" | "contentSchema" => vec![value],
                "not" | "if" | "then" | "else" => vec![value],
                "properties" | "patternProperties" | "dependentSchemas" => children(value),
                "prefixItems" | "allOf" => children(value),
                "anyOf" | "oneOf" => {
                    children(value).into_iter().filter(|case| case["type"] != "null").collect()
                }
                _ => continue,
            };
            inner.into_iter().for_each(|schema| self.schema(schema));
        }
        // OpenAPI Generator knows null only as an alternative.
        if keywords.get("type").is_some_and(|kind| kind == "null") {
            keywords.remove("type");
            keywords.entry("description").or_insert("Always null.".into());
        }
        if keywords.contains_key("prefixItems") {
            keywords.entry("items").or_insert(json!({}));
        }
        let Some(path) = keywords.remove("$ref").and_then(|path| self.target(&path)) else {
            return;
        };
        // Generators drop the properties beside a reference, such as a variant's tag.
        if keywords.contains_key("properties") && !keywords.contains_key("allOf") {
            keywords.insert("allOf".to_owned(), json!([{ "$ref": path }]));
        } else {
            keywords.insert("$ref".to_owned(), path.into());
        }
    }

    /// The TypeScript builder writes a name as it is, and schemars as part of a URI.
    fn target(&self, reference: &Value) -> Option<String> {
        let name = reference.as_str()?.strip_prefix("#/$defs/")?;
        let escaped = name.replace("~1", "/").replace("~0", "~");
        let parts = Vec::from_iter(escaped.split('%').map(ascii));
        let name = [ascii(name), parts.join("-")].into_iter().find(|it| self.0.contains(it))?;
        Some(format!("#/components/schemas/{name}"))
    }
}

fn children(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Array(items) => items.iter_mut().collect(),
        Value::Object(members) => members.values_mut().collect(),
        _ => Vec::new(),
    }
}

/// A component's name: percent-encoded, with `-` in place of `%`.
fn ascii(name: &str) -> String {
    let written = |byte: u8| match byte.is_ascii_alphanumeric() || b"._".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("-{byte:02X}"),
    };
    name.bytes().map(written).collect()
}
