//! Finds the variables that no setting reads.

use std::{
    collections::BTreeMap,
    ffi::{OsStr, OsString},
};

use raft_kv_client::variables::{self, OF_CLIENTS, Unknown};

/// Variables that other programs read, and the node's own for the same purpose.
const CUSTOMARY: [(&str, &str); 3] = [
    ("RUST_LOG", "RAFT_KV_LOG"),
    ("OTEL_EXPORTER_OTLP_ENDPOINT", "RAFT_KV_TRACES_ENDPOINT"),
    ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "RAFT_KV_TRACES_ENDPOINT"),
];

/// Returns a warning for each unknown variable: it may be of a later release. `settings` has the
/// node's variables, and whether a flag or the variable itself gives each setting.
///
/// # Errors
/// If a variable is a typo, and the node would start without the value that it was meant to give.
pub(super) fn check(
    environment: BTreeMap<OsString, OsString>,
    settings: &BTreeMap<String, bool>,
) -> Result<Vec<String>, String> {
    let of_clients = OF_CLIENTS.iter().map(|(name, _)| *name).chain([variables::KEYSPACE]);
    let known: Vec<&str> = settings.keys().map(String::as_str).chain(of_clients).collect();
    let judge = |unknown: Unknown<'_>| {
        let is_missing = unknown.similar.and_then(|name| settings.get(name)) == Some(&false);
        if unknown.is_typo && is_missing {
            return Err(unknown.refusal());
        }
        let advice = unknown.similar.map(|name| format!("; a similar one is {name}"));
        let (name, advice) = (unknown.name.escape_debug(), advice.unwrap_or_default());
        Ok(format!("{name} is ignored: this release has no such variable{advice}"))
    };
    let is_set = |name: &str| environment.get(OsStr::new(name)).is_some_and(|set| !set.is_empty());
    let customary: Vec<_> = CUSTOMARY
        .into_iter()
        .filter(|(name, own)| is_set(name) && settings.get(*own) != Some(&true))
        .map(|(name, own)| Ok(format!("{name} is ignored: the node's variable is {own}")))
        .collect();
    variables::unknown(environment, &known).into_iter().map(judge).chain(customary).collect()
}
