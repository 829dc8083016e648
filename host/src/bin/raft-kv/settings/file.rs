//! Parses the settings file into strings by key, and rejects unknown or misplaced keys.

use std::collections::{BTreeMap, BTreeSet};

use raft_kv_client::variables::closest;
use toml::{Table, Value};

use super::{
    sources::{REPLACE_AFTER, USER_LIMITS, split},
    value::Setting,
};

/// The table whose other keys are the ids of nodes.
const ROUTES: &str = "peers";

/// The settings that are lists. The file takes them as arrays too.
const LISTS: [&str; 3] = ["cluster", "allowed-hosts", "etcd-ports"];

/// The options that the file cannot hold.
const NOT_IN_FILE: [&str; 3] = ["config", "folder-moved", "print-config"];

/// Durations that the file also takes as a bare number, under the key with this suffix.
const NUMBERED: [(&str, &str, &str); 7] = [
    ("server.silence", "-ms", "ms"),
    ("limits.scan-time", "-ms", "ms"),
    ("limits.request-timeout", "-ms", "ms"),
    ("raft.tick", "-ms", "ms"),
    ("balancer.settle", "-ms", "ms"),
    (REPLACE_AFTER, "-seconds", "s"),
    ("plugins.compile-cpu", "-seconds", "s"),
];

/// The values of a TOML file as text, by their keys. `known` are the keys of all settings, and
/// `cluster` is the list of nodes if a flag or a variable gives it.
pub(super) fn parse(
    text: &str,
    known: &BTreeSet<String>,
    cluster: Option<&str>,
) -> Result<BTreeMap<String, String>, String> {
    let mut values = BTreeMap::new();
    for (name, value) in text.parse::<Table>().map_err(|error| syntax_error(text, &error))? {
        let entries: Vec<(String, Value)> = match value {
            Value::Table(table) => {
                table.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)).collect()
            }
            value => vec![(name, value)],
        };
        for (key, value) in entries {
            let text = match value {
                Value::Table(limits) if split(&key).0 == USER_LIMITS => {
                    limits_of(&key, limits, known)?
                }
                Value::Array(items) if LISTS.contains(&split(&key).1) => {
                    let items =
                        items.into_iter().map(|item| scalar(&format!("each item of {key}"), item));
                    items.collect::<Result<Vec<_>, _>>()?.join(",")
                }
                value => scalar(&key, value)?,
            };
            values.insert(key, text);
        }
    }
    add_units(&mut values)?;
    let nodes = cluster.or(values.get("cluster").map(String::as_str)).unwrap_or_default();
    for key in values.keys() {
        check_key(key, known, nodes)?;
    }
    Ok(values)
}

fn syntax_error(text: &str, error: &toml::de::Error) -> String {
    match error.span() {
        Some(span) => raft_kv_text::fault_at(text, span.start, error.message()),
        None => error.message().to_owned(),
    }
}

fn scalar(key: &str, value: Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text),
        Value::Integer(number) => Ok(number.to_string()),
        // Keep the decimal point, so that an integer setting rejects it.
        Value::Float(number) => Ok(format!("{number:?}")),
        Value::Boolean(switch) => Ok(switch.to_string()),
        _ => Err(format!("{key} must be a string, a number or a boolean")),
    }
}

/// A user's table as a list, `key=value,...`.
fn limits_of(table: &str, limits: Table, known: &BTreeSet<String>) -> Result<String, String> {
    let pair = |(name, value): (String, Value)| {
        if !known.contains(&format!("caller-limits.{name}"))
            && let Some(right) = same_name(&name, known).next()
        {
            return Err(format!("{table}.{name} is not a limit: {}", advice(right)));
        }
        let value = scalar(&format!("{table}.{name}"), value)?;
        match value.contains(',') {
            true => Err(format!("{table}.{name}: write {value:?} without commas")),
            false => Ok(format!("{name}={value}")),
        }
    };
    Ok(limits.into_iter().map(pair).collect::<Result<Vec<_>, _>>()?.join(","))
}

fn add_units(values: &mut BTreeMap<String, String>) -> Result<(), String> {
    for (key, suffix, unit) in NUMBERED {
        let Some(number) = values.remove(&format!("{key}{suffix}")) else { continue };
        let number =
            <u64 as Setting>::parse(&number).map_err(|error| format!("{key}{suffix}: {error}"))?;
        if values.insert(key.to_owned(), format!("{number}{unit}")).is_some() {
            return Err(format!("{key} and {key}{suffix} are the same setting: keep one"));
        }
    }
    Ok(())
}

fn check_key(key: &str, known: &BTreeSet<String>, nodes: &str) -> Result<(), String> {
    let (table, name) = split(key);
    if NOT_IN_FILE.contains(&name) && table != ROUTES {
        return Err(format!("{key} is not a setting of the file: use the flag --{name}"));
    }
    if known.contains(key) || table == USER_LIMITS {
        return Ok(());
    }
    let all = || known.iter().map(String::as_str);
    let flat = |key: &str| key.replace(['.', '_'], "-").to_lowercase();
    let mut meant: Vec<&str> = all().filter(|right| flat(right) == flat(key)).collect();
    if meant.is_empty() {
        meant.extend(same_name(name, known));
    }
    let is_node = nodes.split(',').any(|node| node.trim().starts_with(&format!("{name}=")));
    if table == ROUTES && (meant.is_empty() || is_node) {
        return Ok(());
    }
    if meant.is_empty() {
        meant.extend(closest(key, all()));
    }
    let advice = match meant.is_empty() {
        true => "`raft-kv --print-config` lists all".to_owned(),
        false => meant.into_iter().map(advice).collect::<Vec<_>>().join(", or "),
    };
    Err(format!("{key} is not a setting of the file: {advice}"))
}

/// The settings that have this name in their table, or as a flag.
fn same_name<'a>(name: &str, known: &'a BTreeSet<String>) -> impl Iterator<Item = &'a str> {
    let has_name = move |key: &&str| split(key).1 == name || key.replace('.', "-") == name;
    known.iter().map(String::as_str).filter(has_name)
}

fn advice(key: &str) -> String {
    match split(key) {
        ("", name) => format!("write `{name} = …` above the first table"),
        (table, name) => format!("write `{name} = …` under [{table}]"),
    }
}
