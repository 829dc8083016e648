//! The plugin's manifest, in the custom section `raftkv`.

use std::collections::BTreeMap;

use super::abi;
use super::accounting::Accounting;
use super::check::shown;
use super::error::ModuleError;

const MAX_NAME_CHARS: usize = 64;
const MAX_VERSION_CHARS: usize = 64;
const MAX_TAKEOVERS: usize = 16;
/// ABI 1 with the keys `layout` and `takes-over`. It has a number of its own so that a node which would
/// ignore these keys, and migrate differently, refuses the module.
const ABI_WITH_LAYOUT: &str = "1.1";

/// The contents of the section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// 1–64 characters of `a-z`, `0-9`, `-`, `_`.
    pub name: String,
    /// A semantic version.
    pub version: String,
    /// SHA-256 of the sources the module was built from, if it says so.
    pub source_hash: Option<[u8; 32]>,
    /// The rules that count its stack and fuel.
    pub accounting: Accounting,
    /// Whether it says `instances=reuse`: a command may then run on the memory that earlier ones left.
    pub reuse_instances: bool,
    /// The number of its data layout, from 1. Modules of ABI 1 have none.
    pub layout: Option<u32>,
    /// The other plugins whose data it accepts.
    pub takes_over: Vec<String>,
}

impl Manifest {
    /// The ABI that it names.
    pub fn abi(&self) -> &'static str {
        if self.layout.is_some() { ABI_WITH_LAYOUT } else { abi::ABI_VERSION }
    }

    /// Reads the section's bytes. Keys that ABI 1 does not know are left alone.
    #[doc(hidden)]
    pub fn parse(section: &[u8]) -> Result<Manifest, ModuleError> {
        let text = std::str::from_utf8(section).map_err(|_| wrong("it is not UTF-8 text"))?;
        let fields = Fields::parse(text)?;
        // First, because another ABI may well have other rules for the rest.
        let (layout, takes_over) = match fields.need("abi")? {
            abi::ABI_VERSION => (None, Vec::new()),
            ABI_WITH_LAYOUT => (
                Some(parse_layout(fields.need("layout")?)?),
                parse_takeovers(fields.get("takes-over"))?,
            ),
            other => return Err(ModuleError::Abi { found: shown(other) }),
        };
        let name = fields.need("name")?;
        check_name(name)?;
        let version = fields.need("version")?;
        check_version(version)?;
        let source_hash = fields.get("source-hash").map(parse_hash).transpose()?;
        let accounting = Accounting::parse(fields.get("accounting"))?;
        Ok(Manifest {
            name: name.to_owned(),
            version: version.to_owned(),
            source_hash,
            accounting,
            reuse_instances: parse_instances(fields.get("instances"))?,
            layout,
            takes_over,
        })
    }
}

/// The section's lines by their keys. An upload can have millions.
struct Fields<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Fields<'a> {
    fn parse(text: &'a str) -> Result<Fields<'a>, ModuleError> {
        let Some(lines) = text.strip_suffix('\n') else {
            return Err(wrong("its last line does not end in a line feed"));
        };
        let mut fields = Fields(BTreeMap::new());
        for line in lines.split('\n') {
            let Some((key, value)) = line.split_once('=') else {
                let line = shown(line);
                return Err(wrong(format!("the line {line:?} is not `key=value`")));
            };
            if fields.0.insert(key, value).is_some() {
                let key = shown(key);
                return Err(wrong(format!(
                    "`{key}` occurs twice; are two plugins linked into one module?"
                )));
            }
        }
        Ok(fields)
    }

    fn get(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).copied()
    }

    fn need(&self, key: &str) -> Result<&'a str, ModuleError> {
        self.get(key).ok_or_else(|| wrong(format!("the line `{key}=` is missing")))
    }
}

fn wrong(problem: impl Into<String>) -> ModuleError {
    ModuleError::Manifest(problem.into())
}

/// Whether `name` is a valid plugin name.
pub fn is_plugin_name(name: &str) -> bool {
    let allowed = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '-' | '_');
    (1..=MAX_NAME_CHARS).contains(&name.len()) && name.chars().all(allowed)
}

fn check_name(name: &str) -> Result<(), ModuleError> {
    if is_plugin_name(name) {
        return Ok(());
    }
    let name = shown(name);
    Err(wrong(format!("the name {name:?} is not 1 to 64 characters of a-z, 0-9, - and _")))
}

/// `MAJOR.MINOR.PATCH`, then optionally `-pre.release` and `+build`, as semver.org has it.
fn check_version(version: &str) -> Result<(), ModuleError> {
    let (rest, build) = split_tail(version, '+');
    let (core, pre) = split_tail(rest, '-');
    let numbers: Vec<&str> = core.split('.').collect();
    let valid = version.len() <= MAX_VERSION_CHARS
        && numbers.len() == 3
        && numbers.iter().all(|number| is_number(number))
        && pre.is_none_or(|pre| identifiers(pre, true))
        && build.is_none_or(|build| identifiers(build, false));
    if valid {
        return Ok(());
    }
    let version = shown(version);
    Err(wrong(format!("the version {version:?} is not a semantic version such as 1.2.3")))
}

fn split_tail(text: &str, mark: char) -> (&str, Option<&str>) {
    text.split_once(mark).map_or((text, None), |(head, tail)| (head, Some(tail)))
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

fn is_number(text: &str) -> bool {
    is_digits(text) && (text == "0" || !text.starts_with('0'))
}

fn identifiers(text: &str, numbers_are_strict: bool) -> bool {
    text.split('.').all(|part| {
        let legal =
            !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        legal && (!numbers_are_strict || !is_digits(part) || is_number(part))
    })
}

fn parse_layout(text: &str) -> Result<u32, ModuleError> {
    text.parse().ok().filter(|layout| *layout > 0 && is_number(text)).ok_or_else(|| {
        wrong(format!("the layout {:?} is not a number from 1 to {}", shown(text), u32::MAX))
    })
}

fn parse_takeovers(list: Option<&str>) -> Result<Vec<String>, ModuleError> {
    let Some(list) = list else { return Ok(Vec::new()) };
    let names = list.split(',');
    if names.clone().count() > MAX_TAKEOVERS || !names.clone().all(is_plugin_name) {
        return Err(wrong(format!(
            "`takes-over` is {:?}, and must be 1 to {MAX_TAKEOVERS} names of plugins, separated by \
             commas",
            shown(list)
        )));
    }
    Ok(names.map(str::to_owned).collect())
}

fn parse_instances(value: Option<&str>) -> Result<bool, ModuleError> {
    match value {
        None | Some("clean") => Ok(false),
        Some("reuse") => Ok(true),
        Some(other) => {
            Err(wrong(format!("`instances` is {:?}, and must be `clean` or `reuse`", shown(other))))
        }
    }
}

fn parse_hash(digits: &str) -> Result<[u8; 32], ModuleError> {
    hex::FromHex::from_hex(digits).map_err(|_| wrong("`source-hash` is not 64 hexadecimal digits"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &str) -> Result<Manifest, String> {
        let section = format!("name=a\nversion=1.0.0\n{lines}");
        Manifest::parse(section.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_layout_and_takeovers_belong_to_abi_1_1() {
        let numbered = parse("abi=1.1\nlayout=12\ntakes-over=kv,b\n").unwrap();
        assert_eq!(numbered.layout, Some(12));
        assert_eq!(numbered.takes_over, ["kv", "b"]);
        assert_eq!(parse("abi=1\nlayout=any\ntakes-over=?\n"), parse("abi=1\n"));
        for line in ["", "layout=0\n", "layout=+1\n", "layout=4294967296\n"] {
            assert!(parse(&format!("abi=1.1\n{line}")).unwrap_err().contains("layout"), "{line}");
        }
        for list in ["", "a, b", &["a"; 17].join(",")] {
            let refusal = parse(&format!("abi=1.1\nlayout=1\ntakes-over={list}\n")).unwrap_err();
            assert!(refusal.contains("`takes-over`"), "{refusal}");
        }
    }

    #[test]
    fn instances_are_reused_only_on_request() {
        assert!(!parse("abi=1\n").unwrap().reuse_instances);
        assert!(!parse("abi=1\ninstances=clean\n").unwrap().reuse_instances);
        assert!(parse("abi=1\ninstances=reuse\n").unwrap().reuse_instances);
        assert!(parse("abi=1\ninstances=yes\n").unwrap_err().contains("`clean` or `reuse`"));
    }
}
