//! Reading and replacing a module's custom sections, without validating it.

use wasm_encoder::{CustomSection, Module, RawSection};
use wasmparser::{Parser, Payload};

use super::{abi, manifest::Manifest};

pub(super) fn payloads(module: &[u8]) -> impl Iterator<Item = Payload<'_>> {
    Parser::new(0).parse_all(module).map_while(Result::ok)
}

/// The first custom section of this name.
pub fn custom_section<'a>(module: &'a [u8], name: &str) -> Option<&'a [u8]> {
    payloads(module).find_map(|payload| match payload {
        Payload::CustomSection(section) if section.name() == name => Some(section.data()),
        _ => None,
    })
}

/// A module's manifest, if it has a valid one.
pub fn manifest_of(module: &[u8]) -> Option<Manifest> {
    Manifest::parse(custom_section(module, abi::MANIFEST_SECTION)?).ok()
}

/// Whether a module imports `caller`.
pub fn takes_caller(module: &[u8]) -> bool {
    imports_any(module, &[abi::CALLER])
}

/// Whether a module imports `send`, `send_for` or `origin`.
pub fn uses_messages(module: &[u8]) -> bool {
    imports_any(module, &[abi::SEND, abi::SEND_FOR, abi::ORIGIN])
}

fn imports_any(module: &[u8], names: &[&str]) -> bool {
    let outline = super::outline::Outline::read(module);
    outline.is_ok_and(|outline| outline.imports.iter().any(|(_, name, _)| names.contains(name)))
}

/// Whether a module has the SDK's named timers, and takes a node's notes and requests about them.
pub fn has_named_timers(module: &[u8]) -> bool {
    custom_section(module, "raftkv-timers") == Some(&[1])
}

/// A valid module with this custom section in place of any of its name.
pub fn with_custom_section(module: &[u8], name: &str, data: &[u8]) -> Vec<u8> {
    let mut changed = Module::new();
    for payload in payloads(module) {
        let is_old = matches!(&payload, Payload::CustomSection(old) if old.name() == name);
        if let Some((id, range)) = payload.as_section().filter(|_| !is_old) {
            changed.section(&RawSection { id, data: &module[range] });
        }
    }
    changed.section(&CustomSection { name: name.into(), data: data.into() });
    changed.finish()
}

/// A valid module with another version in its manifest.
pub fn with_version(module: &[u8], version: &str) -> Vec<u8> {
    let manifest = custom_section(module, abi::MANIFEST_SECTION).unwrap_or_default();
    let manifest = String::from_utf8_lossy(manifest);
    let others = manifest.split_inclusive('\n').filter(|line| !line.starts_with("version="));
    let manifest = format!("{}version={version}\n", String::from_iter(others));
    with_custom_section(module, abi::MANIFEST_SECTION, manifest.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{check_module, idle_module};

    #[test]
    fn a_section_is_replaced_and_the_module_stays_valid() {
        let once = with_custom_section(&idle_module(), "extra", b"one");
        let twice = with_version(&with_custom_section(&once, "extra", b"two"), "3.0.0+dev.1");
        assert_eq!(custom_section(&twice, "extra"), Some(&b"two"[..]));
        assert_eq!(check_module(&twice).unwrap().manifest.version, "3.0.0+dev.1");
        assert_eq!(custom_section(b"no module", "extra"), None);
    }
}
