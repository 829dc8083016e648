//! The routes of workflows' runs.

use serde_json::{Value, json};

use super::{cursor, key, query, record, responses};
use crate::Interface;

impl Interface {
    /// Adds the routes and their schemas, if a type has workflows.
    pub(super) fn describe_runs(&self, keyspace: &str, document: &mut Value) {
        if !self.has_workflows() {
            return;
        }
        let name = json!({ "name": "name", "in": "path", "required": true, "schema": { "type": "string" } });
        let of_type = query("type", "string", "The object type, if several have workflows.");
        let only_type = query("type", "string", "Only those of this object type.");
        let prefix = query("prefix", "string", "Only those of objects whose keys begin with this.");
        let after =
            query("cursor", "string", "Continues after an earlier page, which may be empty.");
        let one = json!({ "$ref": "#/$defs/raftkv.Run" });
        let page = record(json!({ "runs": { "type": "array", "items": one }, "cursor": cursor() }));
        document["paths"][format!("/ks/{keyspace}/workflows")]["get"] = json!({
            "operationId": "objects.runs.list",
            "description": "The runs of workflows, without their arguments, results and steps.",
            "parameters": [
                only_type,
                prefix,
                query("status", "string", "Only those with this status, or the running ones that are `held`."),
                after,
                query("limit", "integer", "The most runs."),
            ],
            "responses": responses(&page),
        });
        let wait = query("wait", "string", "Waits this long for its end, such as `30s`.");
        let from =
            query("from", "integer", "The steps to leave out; by default all but the last 200.");
        let force = query("force", "boolean", "Ends it at once, without running its code.");
        document["paths"][format!("/ks/{keyspace}/objects/{{key}}/workflows/{{name}}")] = json!({
            "get": {
                "operationId": "objects.runs.show",
                "description": "A run with its steps.",
                "parameters": [key(), name, of_type, wait, from],
                "responses": responses(&one),
            },
            "delete": {
                "operationId": "objects.runs.cancel",
                "description": "Asks a run to stop, so that it can compensate.",
                "parameters": [key(), name, of_type, force],
                "responses": responses(&json!({ "type": "null" })),
            },
        });
        document["paths"][format!("/ks/{keyspace}/objects/{{key}}/workflows/{{name}}/retry")]["post"] = json!({
            "operationId": "objects.runs.retry",
            "description": "Lets a held run try again now, or resumes a failed one. `retried` is false if it is done or cancelled.",
            "parameters": [key(), name, of_type],
            "responses": responses(&record(json!({ "retried": { "type": "boolean" } }))),
        });
        let retried = record(json!({ "retried": { "type": "integer" }, "cursor": cursor() }));
        document["paths"][format!("/ks/{keyspace}/workflows/retry")]["post"] = json!({
            "operationId": "objects.runs.retry_held",
            "description": "Retries a page of held runs.",
            "parameters": [only_type, prefix, after],
            "responses": responses(&retried),
        });
        document["components"]["schemas"]["raftkv.Run"] = run();
    }
}

fn run() -> Value {
    let (text, time) =
        (json!({ "type": "string" }), json!({ "type": "integer", "format": "int64" }));
    let choice =
        |words: &str| json!({ "type": "string", "enum": Vec::from_iter(words.split(' ')) });
    let step = json!({
        "type": "object",
        "required": ["kind", "status"],
        "properties": {
            "kind": choice("call http sleep signal patch"),
            "target": text,
            "method": text,
            "status": choice("waiting done refused unknown cancelled"),
            "started_ms": time,
            "ended_ms": time,
            "due_ms": time,
            "outcome": {},
            "attempts": { "type": "integer" },
            "last_error": text,
            "child": { "type": "boolean" },
        },
    });
    json!({
        "type": "object",
        "required": ["type", "key", "name", "workflow", "status", "cancelling", "started_ms"],
        "properties": {
            "type": text,
            "key": text,
            "name": text,
            "workflow": text,
            "status": choice("running done failed cancelled"),
            "cancelling": { "type": "boolean" },
            "started_ms": time,
            "ended_ms": time,
            "arguments": {},
            "result": {},
            "error": record(json!({ "name": text, "message": text })),
            "steps": { "type": "array", "items": step },
            "step_count": { "type": "integer" },
            "first_step": { "type": "integer" },
        },
    })
}
