//! The OpenAPI 3.1 description of a keyspace's objects.

mod portable;
mod workflows;

use serde_json::{Map, Value, json};

use crate::{Interface, Kind, Method};

impl Interface {
    /// The description of the keyspace that runs this version of the plugin.
    pub fn openapi(&self, keyspace: &str, version: &str) -> Value {
        let base = format!("/ks/{keyspace}/objects");
        let mut paths = Map::new();
        paths.insert(base.clone(), json!({ "get": self.with_type(list()) }));
        paths.insert(format!("{base}/{{key}}"), json!({ "get": self.with_type(self.show()) }));
        for owner in self.types() {
            for method in owner.public_methods() {
                let mut item = json!({ "post": post(owner, method) });
                if method.kind == Kind::Query {
                    item["get"] = owner.get(method);
                }
                paths.insert(format!("{base}/{{key}}/{}", owner.qualified(&method.name)), item);
            }
        }
        let mut document = json!({
            "openapi": "3.1.0",
            "info": { "title": self.name, "description": self.description, "version": version },
            "paths": paths,
            "components": {
                "schemas": self.definitions,
                "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
            },
            "security": [{}, { "token": [] }],
            "x-raftkv-events": self.events,
        });
        document["components"]["schemas"]["raftkv.Error"] = error();
        if !self.added.is_empty() {
            let tag = |one: &Interface| json!({ "name": one.name, "description": one.description, "x-raftkv-events": one.events });
            document["tags"] = self.added.iter().map(tag).collect();
        }
        self.describe_runs(keyspace, &mut document);
        portable::rewrite(&mut document);
        document
    }

    /// Adds the parameter `type`, if there is a choice.
    fn with_type(&self, mut operation: Value) -> Value {
        if let Some(parameters) = operation["parameters"].as_array_mut()
            && !self.added.is_empty()
        {
            let mut choice = query("type", "string", "The object type; by default the first.");
            choice["schema"]["enum"] = self.types().map(|one| &*one.name).collect();
            parameters.push(choice);
        }
        operation
    }

    fn get(&self, method: &Method) -> Value {
        let mut parameters = vec![key()];
        for argument in &method.arguments {
            let mut parameter =
                json!({ "name": argument.name, "in": "query", "required": argument.required });
            let cases = self.cases(&argument.schema);
            match cases.iter().any(|case| matches!(case.kind, None | Some("array" | "object"))) {
                // Generators ignore a parameter's `content`, or do not send JSON for it.
                true => {
                    parameter["description"] = "The argument as JSON text.".into();
                    parameter["schema"] = json!({
                        "type": "string",
                        "contentMediaType": "application/json",
                        "contentSchema": argument.schema,
                    });
                }
                false => parameter["schema"] = argument.schema.clone(),
            }
            parameters.push(parameter);
        }
        if method.arguments.iter().all(|argument| argument.name != "stale") {
            parameters.push(stale());
        }
        operation(self, method, ".get", parameters)
    }

    fn state(&self) -> Value {
        let page = |key: &Value, value: &Value| {
            let row = record(json!({ "key": key, "value": value }));
            record(json!({ "rows": { "type": "array", "items": row }, "cursor": cursor() }))
        };
        let tables =
            self.tables.iter().map(|(name, rows)| (name.clone(), page(&rows.key, &rows.value)));
        let mut tables: Map<_, _> = tables.collect();
        tables.insert("$timers".to_owned(), page(&json!({ "type": "string" }), &json!({})));
        if self.methods.iter().any(|method| method.callback) {
            tables.insert("$callbacks".to_owned(), tables["$timers"].clone());
        }
        if !self.workflows.is_empty() {
            tables.insert("$workflows".to_owned(), tables["$timers"].clone());
        }
        record(json!({
            "key": { "type": "string" },
            "fields": { "type": "object", "properties": self.fields },
            "tables": { "type": "object", "properties": tables },
        }))
    }

    fn show(&self) -> Value {
        let state = match self.added.is_empty() {
            true => self.state(),
            false => json!({ "anyOf": Vec::from_iter(self.types().map(Interface::state)) }),
        };
        json!({
            "operationId": "objects.show",
            "description": "The object's fields, and the first rows of its tables and timers.",
            "parameters": [
                key(),
                query("table", "string", "Only this table."),
                query("cursor", "string", "Continues that table."),
                query("limit", "integer", "The most rows of a table: 1 to 10,000; 100 by default."),
                stale(),
            ],
            "responses": responses(&state),
        })
    }
}

fn list() -> Value {
    let keys = json!({ "type": "array", "items": { "type": "string" } });
    json!({
        "operationId": "objects.list",
        "description": "The keys of the objects, in order.",
        "parameters": [
            query("prefix", "string", "Only keys that begin with this."),
            query("cursor", "string", "Continues after an earlier page."),
            query("limit", "integer", "The most keys: 1 to 10,000; 100 by default."),
            stale(),
        ],
        "responses": responses(&record(json!({ "keys": keys, "cursor": cursor() }))),
    })
}

fn post(owner: &Interface, method: &Method) -> Value {
    let option = match method.kind {
        Kind::Query => stale(),
        _ => json!({
            "name": "Idempotency-Key",
            "in": "header",
            "description": "The call takes effect once, however often it is sent with this text.",
            "schema": { "type": "string", "minLength": 1, "maxLength": 255 },
        }),
    };
    let all = || method.arguments.iter();
    let required: Vec<_> = all().filter(|one| one.required).map(|one| &one.name).collect();
    let arguments = json!({
        "type": "object",
        "properties": Map::from_iter(all().map(|one| (one.name.clone(), one.schema.clone()))),
        "required": required,
        "additionalProperties": false,
    });
    let mut operation = operation(owner, method, "", vec![key(), option]);
    operation["requestBody"] =
        json!({ "required": !required.is_empty(), "content": content(&arguments) });
    operation
}

fn operation(owner: &Interface, method: &Method, id_suffix: &str, parameters: Vec<Value>) -> Value {
    let mut responses = responses(&method.result);
    for error in &method.errors {
        let response = &mut responses[error.status.to_string()];
        let mut text = response["description"].as_str().unwrap_or_default().to_owned();
        text += &format!("- `{}` {}\n", error.name, error.description);
        *response = failure(&text);
    }
    let mut operation = json!({
        "operationId": owner.qualified(&method.name) + id_suffix,
        "description": method.description,
        "parameters": parameters,
        "responses": responses,
    });
    if method.web {
        operation["x-raftkv-web"] = true.into();
    }
    // Generators make a class of each tag, so a tag on the main type would move its callers' methods.
    if let Some(name) = owner.added_name() {
        operation["tags"] = json!([name]);
    }
    operation
}

fn responses(result: &Value) -> Value {
    json!({
        "200": { "description": "Done.", "content": content(result) },
        "default": failure("An error. Only 429 and 503 are worth a retry; after `outbox_full`, with a new Idempotency-Key."),
    })
}

fn failure(description: &str) -> Value {
    let schema = json!({ "$ref": "#/$defs/raftkv.Error" });
    json!({ "description": description, "content": content(&schema) })
}

fn error() -> Value {
    let mut fields =
        record(json!({ "code": { "type": "string" }, "message": { "type": "string" } }));
    fields["properties"]["name"] =
        json!({ "type": "string", "description": "The method's error." });
    record(json!({ "error": fields }))
}

/// The schema of an object that has all of these members.
fn record(members: Value) -> Value {
    let names: Vec<_> = members.as_object().into_iter().flat_map(Map::keys).collect();
    json!({ "type": "object", "required": names, "properties": members })
}

fn content(schema: &Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn cursor() -> Value {
    json!({ "type": ["string", "null"], "description": "Null after the last page." })
}

fn key() -> Value {
    json!({ "name": "key", "in": "path", "required": true, "schema": { "type": "string", "minLength": 1 } })
}

fn stale() -> Value {
    query("stale", "boolean", "This node's replica may answer with an earlier state.")
}

fn query(name: &str, kind: &str, description: &str) -> Value {
    json!({ "name": name, "in": "query", "description": description, "schema": { "type": kind } })
}
