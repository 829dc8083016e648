//! Looks settings up: flag, else environment, else file, else default. Each lookup is recorded
//! for `--print-config`.
//!
//! A setting has one key, such as `port` or `limits.key-bytes`. Its variable is the key in upper
//! case with `_` between the words, after `RAFT_KV_`.

use std::{collections::BTreeMap, ffi::OsString, fs, path::Path};

use toml::{Table, Value};

use super::value::Setting;

const PREFIX: &str = "RAFT_KV_";

/// The only key in a table whose flag and variable leave the table out.
pub const REPLACE_AFTER: &str = "balancer.replace-after";

/// The only table that has tables in it. Each is read as a list, `key=value,...`.
pub const USER_LIMITS: &str = "user-limits";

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

/// The environment and the file.
pub struct Sources {
    environment: BTreeMap<OsString, OsString>,
    /// The file's values that were not looked up yet, by their keys.
    file: BTreeMap<String, String>,
    file_name: String,
    /// The lines of `--print-config` by table; the top level has the empty name.
    report: BTreeMap<String, Vec<String>>,
}

/// A value, and where it comes from.
type Found<T> = Option<(T, String)>;

impl Sources {
    pub fn new(environment: BTreeMap<OsString, OsString>) -> Self {
        let (file, report) = (BTreeMap::new(), BTreeMap::new());
        Sources { environment, file, file_name: String::new(), report }
    }

    pub fn read_file(&mut self, path: &Path) -> Result<(), String> {
        self.file_name = path.display().to_string();
        let text = fs::read_to_string(path).map_err(|error| error.to_string());
        let values = text.and_then(|text| flatten(&text));
        self.file = values.map_err(|error| format!("--config {}: {error}", self.file_name))?;
        Ok(())
    }

    /// An option that the file cannot hold. To be looked up before the file is read.
    pub fn outside_file<T: Setting>(
        &mut self,
        key: &str,
        flag: Option<T>,
    ) -> Result<Option<T>, String> {
        let Some((value, source)) = self.find(key, flag)? else { return Ok(None) };
        self.note(key, &format!("# {key} = {}", value.to_toml()), &source);
        Ok(Some(value))
    }

    /// A setting whose `to_toml` hides it. The report has it as a comment, and so stays a valid file.
    pub fn secret<T: Setting>(&mut self, key: &str, flag: Option<T>) -> Result<Option<T>, String> {
        self.outside_file(key, flag)
    }

    /// A setting that may be absent; `unset` describes the effect of that.
    pub fn optional<T: Setting>(
        &mut self,
        key: &str,
        flag: Option<T>,
        unset: &str,
    ) -> Result<Option<T>, String> {
        match self.find(key, flag)? {
            Some((value, source)) => Ok(Some(self.take(key, value, &source))),
            None => {
                self.note(
                    key,
                    &format!("# {} is not set", split(key).1),
                    &format!("default: {unset}"),
                );
                Ok(None)
            }
        }
    }

    /// A setting that has a flag.
    pub fn option<T: Setting>(
        &mut self,
        key: &str,
        flag: Option<T>,
        default: T,
    ) -> Result<T, String> {
        self.derived(key, flag, (default, "default"))
    }

    /// A setting whose default comes from another one, which `fallback` names.
    pub fn derived<T: Setting>(
        &mut self,
        key: &str,
        flag: Option<T>,
        fallback: (T, &str),
    ) -> Result<T, String> {
        let found = self.find(key, flag)?;
        let (value, source) = found.unwrap_or_else(|| (fallback.0, fallback.1.to_owned()));
        Ok(self.take(key, value, &source))
    }

    /// A setting without a flag.
    pub fn get<T: Setting>(&mut self, key: &str, default: T) -> Result<T, String> {
        self.option(key, None, default)
    }

    /// A setting without a flag that must not be 0.
    pub fn positive<T: Setting + Default + PartialEq>(
        &mut self,
        key: &str,
        default: T,
    ) -> Result<T, String> {
        let value = self.get(key, default)?;
        if value == T::default() { Err(format!("{key} must be above 0")) } else { Ok(value) }
    }

    /// A table whose keys the user chooses. Its variable replaces it as a whole, and is read by
    /// `parse`.
    pub fn table(
        &mut self,
        name: &str,
        parse: impl Fn(&str) -> Result<BTreeMap<String, String>, String>,
    ) -> Result<BTreeMap<String, String>, String> {
        let (own, others): (BTreeMap<String, String>, _) =
            std::mem::take(&mut self.file).into_iter().partition(|(key, _)| split(key).0 == name);
        self.file = others;
        let (table, source) = match self.variable::<String>(name)? {
            Some((list, source)) => {
                (parse(&list).map_err(|error| format!("{source}: {error}"))?, source)
            }
            None => {
                let entries = own.into_iter().map(|(key, value)| (split(&key).1.to_owned(), value));
                (entries.collect(), "file".to_owned())
            }
        };
        for (key, value) in &table {
            let line = format!("{} = {}", key.to_toml(), value.to_toml());
            self.note(&format!("{name}.{key}"), &line, &source);
        }
        Ok(table)
    }

    /// All settings as a TOML file. Fails if the file has a key that nothing looked up.
    pub fn finish(self) -> Result<String, String> {
        if let Some(key) = self.file.keys().next() {
            return Err(format!(
                "--config {}: {key} is not a setting of the file; `raft-kv --print-config` lists all",
                self.file_name
            ));
        }
        let section = |(table, lines): (&String, &Vec<String>)| match table.as_str() {
            "" => lines.concat(),
            table => format!("\n[{table}]\n{}", lines.concat()),
        };
        Ok(self.report.iter().map(section).collect())
    }

    fn find<T: Setting>(&mut self, key: &str, flag: Option<T>) -> Result<Found<T>, String> {
        let in_file = self.file.remove(key).map(|text| T::parse(&text)).transpose();
        let in_file =
            in_file.map_err(|error| format!("--config {}: {key}: {error}", self.file_name))?;
        if let Some(value) = flag {
            return Ok(Some((value, format!("flag --{}", words(key).replace('.', "-")))));
        }
        Ok(self.variable(key)?.or_else(|| in_file.map(|value| (value, "file".to_owned()))))
    }

    fn variable<T: Setting>(&self, key: &str) -> Result<Found<T>, String> {
        let name = format!("{PREFIX}{}", words(key).replace(['.', '-'], "_").to_uppercase());
        let Some(text) = self.environment.get(&OsString::from(&name)) else { return Ok(None) };
        let text = text.to_str().ok_or_else(|| format!("{name} is not UTF-8"))?;
        // Kubernetes sets RAFT_KV_PORT=tcp://… in all pods beside a service named raft-kv.
        if text.is_empty() || (key == "port" && text.starts_with("tcp://")) {
            return Ok(None);
        }
        let value = T::parse(text).map_err(|error| format!("{name}: {error}"))?;
        Ok(Some((value, format!("environment {name}"))))
    }

    fn take<T: Setting>(&mut self, key: &str, value: T, source: &str) -> T {
        self.note(key, &format!("{} = {}", split(key).1, value.to_toml()), source);
        value
    }

    fn note(&mut self, key: &str, line: &str, source: &str) {
        let lines = self.report.entry(split(key).0.to_owned()).or_default();
        lines.push(format!("{line:<44} # {source}\n"));
    }
}

/// The words that a key's flag and variable are made of.
fn words(key: &str) -> &str {
    if key == REPLACE_AFTER { split(key).1 } else { key }
}

/// A key's table, empty at the top level, and its name there.
fn split(key: &str) -> (&str, &str) {
    key.split_once('.').unwrap_or(("", key))
}

/// The values of a TOML file as text, by their keys.
fn flatten(text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut values = BTreeMap::new();
    for (name, value) in text.parse::<Table>().map_err(|error| error.to_string())? {
        let entries: Vec<(String, Value)> = match value {
            Value::Table(table) => {
                table.into_iter().map(|(key, value)| (format!("{name}.{key}"), value)).collect()
            }
            value => vec![(name, value)],
        };
        for (key, value) in entries {
            let text = match value {
                Value::String(text) => text,
                Value::Integer(number) => number.to_string(),
                // With its point, so that a setting for whole numbers refuses it.
                Value::Float(number) => format!("{number:?}"),
                Value::Boolean(switch) => switch.to_string(),
                Value::Table(inner) if split(&key).0 == USER_LIMITS => {
                    let pairs = inner.iter().map(|(key, value)| format!("{key}={value}"));
                    pairs.collect::<Vec<_>>().join(",")
                }
                _ => return Err(format!("{key} must be a string, a number or a boolean")),
            };
            values.insert(key, text);
        }
    }
    for (key, suffix, unit) in NUMBERED {
        let Some(number) = values.remove(&format!("{key}{suffix}")) else { continue };
        let number =
            <u64 as Setting>::parse(&number).map_err(|error| format!("{key}{suffix}: {error}"))?;
        if values.insert(key.to_owned(), format!("{number}{unit}")).is_some() {
            return Err(format!("{key} and {key}{suffix} are the same setting: keep one"));
        }
    }
    Ok(values)
}
