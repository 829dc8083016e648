//! Looks settings up: flag, else environment, else file, else default. Each lookup is recorded
//! for `--print-config`.
//!
//! A setting has one key, such as `port` or `limits.key-bytes`. Its variable is the key in upper
//! case with `_` between the words, after `RAFT_KV_`. A key with the word `bytes` is a size, and
//! takes units.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    ops::RangeInclusive,
    path::Path,
};

use raft_kv_client::variables::{self, PREFIX};

use super::{
    environment, file,
    value::{Setting, parse_for},
};

/// The only key in a table whose flag and variable leave the table out.
pub const REPLACE_AFTER: &str = "balancer.replace-after";

/// The only table that has tables in it. Each is read as a list, `key=value,...`.
pub const USER_LIMITS: &str = "user-limits";

/// The environment and the file.
#[derive(Default)]
pub struct Sources {
    environment: BTreeMap<OsString, OsString>,
    /// The file's values that were not looked up yet, by their keys.
    file: BTreeMap<String, String>,
    file_name: String,
    /// The lines of `--print-config` by table; the top level has the empty name.
    report: BTreeMap<String, Vec<String>>,
    /// The keys that were looked up.
    keys: BTreeSet<String>,
    /// The variables that were looked up, and whether each or its flag is set.
    variables: BTreeMap<String, bool>,
    warnings: Vec<String>,
}

/// The report and warnings after all settings have been looked up.
#[derive(Debug)]
pub struct Summary {
    /// All settings and their sources, as TOML.
    pub report: String,
    /// The keys of all settings.
    pub keys: BTreeSet<String>,
    /// Warnings about settings that have no effect, or a surprising one.
    pub warnings: Vec<String>,
}

/// A value, and where it comes from.
type Found<T> = Option<(T, String)>;

impl Sources {
    pub fn new(environment: BTreeMap<OsString, OsString>) -> Self {
        Sources { environment, ..Sources::default() }
    }

    /// `known` are the keys of all settings, and `cluster` is that flag.
    pub fn read_file(
        &mut self,
        path: &Path,
        known: &BTreeSet<String>,
        cluster: Option<String>,
    ) -> Result<(), String> {
        self.file_name = path.display().to_string();
        let cluster = self.find("cluster", cluster)?.map(|(list, _)| list);
        let text = raft_kv_text::read(path).map_err(|error| error.to_string());
        let values = text.and_then(|text| file::parse(&text, known, cluster.as_deref()));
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
        let found = self.find(key, flag)?;
        Ok(self.take_optional(key, found, unset))
    }

    fn take_optional<T: Setting>(&mut self, key: &str, found: Found<T>, unset: &str) -> Option<T> {
        match found {
            Some((value, source)) => Some(self.take(key, value, &source)),
            None => {
                self.note(
                    key,
                    &format!("# {} is not set", split(key).1),
                    &format!("default: {unset}"),
                );
                None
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

    /// A setting without a flag that is refused outside a range.
    pub fn within<T: Setting + Ord>(
        &mut self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T, String> {
        self.ranged(key, default, &range, |_, _, fault| Err(fault))
    }

    /// Like [`within`](Self::within), for a setting that may be absent; `unset` describes the effect of that.
    pub fn optional_within<T: Setting + Ord>(
        &mut self,
        key: &str,
        range: RangeInclusive<T>,
        unset: &str,
    ) -> Result<Option<T>, String> {
        match self.find::<T>(key, None)? {
            Some((value, source)) if !range.contains(&value) => {
                Err(out_of_range(key, &value, &source, &range))
            }
            found => Ok(self.take_optional(key, found, unset)),
        }
    }

    /// Like [`within`](Self::within), for a setting with which earlier releases ran outside the range:
    /// the nearest value within it is used, with a warning.
    pub fn clamped<T: Setting + Ord + Copy>(
        &mut self,
        key: &str,
        default: T,
        range: RangeInclusive<T>,
    ) -> Result<T, String> {
        self.ranged(key, default, &range, |sources, value, fault| {
            let used = value.clamp(*range.start(), *range.end());
            sources.warn(format!("{fault}; the node uses {}", used.to_toml()));
            Ok(used)
        })
    }

    /// `outside` replaces or refuses a configured value that is out of range. The default is not checked.
    fn ranged<T: Setting + Ord>(
        &mut self,
        key: &str,
        default: T,
        range: &RangeInclusive<T>,
        outside: impl FnOnce(&mut Self, T, String) -> Result<T, String>,
    ) -> Result<T, String> {
        let Some((mut value, source)) = self.find::<T>(key, None)? else {
            return Ok(self.take(key, default, "default"));
        };
        if !range.contains(&value) {
            let fault = out_of_range(key, &value, &source, range);
            value = outside(self, value, fault)?;
        }
        Ok(self.take(key, value, &source))
    }

    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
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
        let variable = self.variable::<String>(name)?;
        self.variables.insert(variable_name(name), variable.is_some());
        let (table, source) = match variable {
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

    /// Fails if a variable is misspelt.
    pub fn finish(mut self) -> Result<Summary, String> {
        self.warnings.extend(environment::check(self.environment, &self.variables)?);
        let section = |(table, lines): (&String, &Vec<String>)| match table.as_str() {
            "" => lines.concat(),
            table => format!("\n[{table}]\n{}", lines.concat()),
        };
        let report = self.report.iter().map(section).collect();
        Ok(Summary { report, keys: self.keys, warnings: self.warnings })
    }

    fn find<T: Setting>(&mut self, key: &str, flag: Option<T>) -> Result<Found<T>, String> {
        let in_file = self.file.remove(key).map(|text| parse_for::<T>(key, &text)).transpose();
        let in_file =
            in_file.map_err(|error| format!("--config {}: {key}: {error}", self.file_name))?;
        let given = match flag {
            Some(value) => Some((value, format!("flag --{}", words(key).replace('.', "-")))),
            None => self.variable(key)?,
        };
        self.keys.insert(key.to_owned());
        self.variables.insert(variable_name(key), given.is_some() || in_file.is_some());
        Ok(given.or_else(|| in_file.map(|value| (value, "file".to_owned()))))
    }

    fn variable<T: Setting>(&self, key: &str) -> Result<Found<T>, String> {
        let name = variable_name(key);
        let Some(text) = self.environment.get(&OsString::from(&name)) else { return Ok(None) };
        let text = text.to_str().ok_or_else(|| format!("{name} is not UTF-8"))?;
        if !variables::is_meant(&name, text) {
            return Ok(None);
        }
        let value = parse_for(key, text).map_err(|error| format!("{name}: {error}"))?;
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

fn out_of_range<T: Setting>(
    key: &str,
    value: &T,
    source: &str,
    range: &RangeInclusive<T>,
) -> String {
    let [value, least, most] = [value, range.start(), range.end()].map(T::to_toml);
    format!("{key} must be between {least} and {most}, and is {value} ({source})")
}

fn variable_name(key: &str) -> String {
    format!("{PREFIX}{}", words(key).replace(['.', '-'], "_").to_uppercase())
}

/// The words that a key's flag and variable are made of.
fn words(key: &str) -> &str {
    if key == REPLACE_AFTER { split(key).1 } else { key }
}

/// A key's table, empty at the top level, and its name there.
pub fn split(key: &str) -> (&str, &str) {
    key.split_once('.').unwrap_or(("", key))
}
