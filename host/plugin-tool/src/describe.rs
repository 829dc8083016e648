//! Asks a module of objects for its interface, and puts that into the module.

use raft_kv_interface::{Interface, SECTION};
use raft_kv_sandbox::{
    Executor, HostError, Limits, MemoryStorage, PluginEngine, PluginModule, QueryResult, Reuse,
    custom_section, with_custom_section, without_log,
};
use serde_json::Value;

use crate::commands::Command;

/// The custom section by which a module says that it answers `$describe`.
const MARK: &str = "raftkv.objects";

const ROUNDS: &str = "a decimal would be read from a JSON number, which loses digits: use `rust_decimal::Decimal` \
    without its feature `serde-float`, and add the feature `decimal` to raft-kv-sdk in Cargo.toml";

/// Whether a module has objects, and no interface yet.
pub fn lacks_interface(module: &[u8]) -> bool {
    custom_section(module, MARK).is_some() && custom_section(module, SECTION).is_none()
}

/// A module's interface, if it has one.
///
/// # Errors
/// If it is malformed.
pub fn interface_of(module: &[u8]) -> Result<Option<Interface>, String> {
    custom_section(module, SECTION).map(Interface::parse).transpose()
}

/// The bytes of a compiled module with its interface, or the reason why it gives none.
///
/// # Errors
/// If this machine cannot run the plugin.
pub fn with_interface(
    engine: &PluginEngine,
    module: &PluginModule,
    bytes: &[u8],
) -> Result<Result<Vec<u8>, String>, HostError> {
    let mut executor = Executor::new(engine, Reuse::Never)?;
    let mut ask = |query: &'static str| {
        let call = Command { key: Default::default(), ..Command::new(query.into()) }.call(0);
        let (limits, storage) = (Limits::default(), Box::new(MemoryStorage::default()));
        let outcome = executor.query(module, &limits, None, vec![call], storage);
        outcome.map(|mut outcome| outcome.results.pop())
    };
    let mut json = match ask("$describe")? {
        Some(QueryResult::Done(Ok(json))) => json.to_vec(),
        Some(QueryResult::Done(Err(failure))) => {
            return Ok(Err(format!("`$describe` failed: {failure}")));
        }
        _ => return Ok(Err("`$describe` has no answer".to_owned())),
    };
    if serde_json::from_slice(&json).is_ok_and(|interface| has_rounding_decimal(&interface)) {
        return Ok(Err(ROUNDS.to_owned()));
    }
    // Without the steps, a switch is checked by its rows alone.
    if let Some(QueryResult::Done(Ok(steps))) = without_log(|| ask("$steps"))?
        && steps.starts_with(b"[{")
        && let Some(members) = json.strip_suffix(b"}")
    {
        json = [members, br#","steps":"#, &steps, b"}"].concat();
    }
    Ok(Interface::parse(&json).map(|_| with_custom_section(bytes, SECTION, &json)))
}

/// Finds the schema that schemars gives a decimal. The SDK replaces it where a decimal refuses numbers.
fn has_rounding_decimal(schema: &Value) -> bool {
    match schema {
        Value::Array(items) => items.iter().any(has_rounding_decimal),
        Value::Object(members) => {
            (members.contains_key("pattern") && schema["type"][1] == "number")
                || members.values().any(has_rounding_decimal)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::has_rounding_decimal;

    #[test]
    fn a_decimal_that_takes_numbers_is_found_at_any_depth() {
        let within = |schema| json!({ "methods": [{ "arguments": [{ "schema": schema }] }] });
        let rounding = json!({ "type": ["string", "number", "null"], "pattern": "^-?\\d+$" });
        assert!(has_rounding_decimal(&within(rounding)));
        assert!(!has_rounding_decimal(&within(json!({ "type": "string", "format": "decimal" }))));
        assert!(!has_rounding_decimal(&within(json!({ "type": ["string", "number"] }))));
    }
}
