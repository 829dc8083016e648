//! A human-readable summary of an interface.

use serde_json::Value;

use crate::{Argument, Interface, Kind};

/// The deepest nesting of lists that is spelt out.
const MAX_DEPTH: usize = 2;
const MAX_ALTERNATIVES: usize = 4;

impl Interface {
    /// Each public method, webhook and workflow with its arguments, and the first line of its documentation.
    pub fn summary(&self) -> String {
        self.types().map(Interface::own_summary).collect()
    }

    fn own_summary(&self) -> String {
        let methods = self.methods.iter().filter_map(|method| {
            let kind = match method.kind {
                Kind::Query => "query",
                Kind::Command => "command",
                Kind::Timer => method.webhook.then_some("webhook")?,
            };
            let signature = self.signature(&method.name, &method.arguments, &method.result);
            Some((kind, signature + if method.web { "  [web]" } else { "" }, &method.description))
        });
        let workflows = self.workflows.iter().map(|one| {
            ("workflow", self.signature(&one.name, &one.arguments, &one.result), &one.description)
        });
        let mut text = String::new();
        for (kind, signature, description) in methods.chain(workflows) {
            text += &format!("{kind:8} {signature}\n");
            if let Some(line) = description.lines().next() {
                text += &format!("           {line}\n");
            }
        }
        text
    }

    fn signature(&self, name: &str, arguments: &[Argument], result: &Value) -> String {
        let arguments = Vec::from_iter(arguments.iter().map(|argument| {
            let mark = if argument.required { "" } else { "?" };
            format!("{}{mark}: {}", argument.name, self.type_name(&argument.schema, 0))
        }));
        format!(
            "{}({}) -> {}",
            self.qualified(name),
            arguments.join(", "),
            self.type_name(result, 0)
        )
    }

    fn type_name(&self, schema: &Value, depth: usize) -> String {
        if let Some((_, name)) = schema["$ref"].as_str().and_then(|path| path.rsplit_once('/')) {
            return format!("{name:.64}");
        }
        let names: Vec<String> = match schema["anyOf"].as_array().filter(|_| depth < MAX_DEPTH) {
            Some(all) => all
                .iter()
                .take(MAX_ALTERNATIVES)
                .map(|one| self.type_name(one, depth + 1))
                .collect(),
            None => {
                let cases = self.cases(schema).into_iter().take(MAX_ALTERNATIVES);
                let name = |kind, schema: &Value| match (kind, schema["format"].as_str()) {
                    (Some("array"), _) if depth < MAX_DEPTH && !schema["items"].is_null() => {
                        format!("[{}]", self.type_name(&schema["items"], depth + 1))
                    }
                    (Some("string"), Some(format)) => format!("{format:.64}"),
                    (kind, _) => format!("{:.64}", kind.unwrap_or("any")),
                };
                cases.map(|case| name(case.kind, case.schema)).collect()
            }
        };
        names.join(" | ")
    }
}
