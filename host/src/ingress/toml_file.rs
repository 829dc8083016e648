//! Reads the values of a TOML file that holds secrets.
//!
//! A misplaced secret can be any key or value, so an error gives the line and does not quote it.
//! Serde's errors would.

use std::path::Path;

use raft_kv_tls::ClientTls;
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

pub(crate) type Value<'a> = Spanned<DeValue<'a>>;
/// An offset in the text, and the rule that is broken there.
pub(crate) type Fault = (usize, String);

/// Gives `parse` the file's top table and its folder.
pub(crate) fn read<T>(
    path: &Path,
    parse: impl FnOnce(&DeTable<'_>, &Path) -> Result<T, Fault>,
) -> Result<T, String> {
    let text = raft_kv_text::read(path).map_err(|error| error.to_string())?;
    DeTable::parse(&text)
        .map_err(|error| (error.span().unwrap_or_default().start, error.message().to_owned()))
        .and_then(|top| parse(top.get_ref(), path.parent().unwrap_or(path)))
        .map_err(|(offset, rule)| raft_kv_text::fault_at(&text, offset, &rule))
}

/// The CAs in the file that the key `ca` names, or else the system's.
pub(crate) fn cas(path: Option<&Path>) -> Result<ClientTls, String> {
    ClientTls::from_files(path, None).map_err(|error| match path {
        Some(path) if path.exists() => error.to_string(),
        Some(_) => "ca names no file; a relative path starts at this file's folder".into(),
        None => "the system has no usable CAs: install them, or set ca".into(),
    })
}

pub(crate) fn at<T>(item: &Spanned<T>, rule: impl Into<String>) -> Fault {
    (item.span().start, rule.into())
}

pub(crate) fn table<'a, 'i>(value: &'a Value<'i>, rule: &str) -> Result<&'a DeTable<'i>, Fault> {
    value.get_ref().as_table().ok_or_else(|| at(value, rule))
}

pub(crate) fn string<'a>(value: &'a Value<'_>) -> Result<&'a str, Fault> {
    value.get_ref().as_str().ok_or_else(|| at(value, "the value must be a string in quotes"))
}

pub(crate) fn number(value: &Value<'_>) -> Result<usize, Fault> {
    let number = match value.get_ref() {
        DeValue::Integer(number) => usize::from_str_radix(number.as_str(), number.radix()).ok(),
        other => other.as_str().and_then(|text| text.trim().parse().ok()),
    };
    number.ok_or_else(|| at(value, "the value must be a whole number above 0"))
}
