//! Turns a stack into the frames that an author recognises.

use std::collections::BTreeMap;
use std::io::{Cursor, Write};

use wasmparser::{BinaryReader, Name, NameSectionReader};

use super::{Backtrace, Frame, MAX_STACK_FRAMES, Stack};
use crate::host_calls::clip;

/// Bytes of a name or a place that are shown, before escapes.
const MAX_NAME_BYTES: usize = 160;
/// Bytes of a name that are demangled. A short symbol can stand for a megabyte.
const MAX_DEMANGLED_BYTES: usize = 2 << 10;
/// Crates whose frames are left out.
const HIDDEN_CRATES: [&str; 7] =
    ["core", "alloc", "std", "compiler_builtins", "dlmalloc", "panic_abort", "raft_kv_sdk"];
/// Functions of Rust's runtime that have no path.
const HIDDEN_FUNCTIONS: [&str; 3] = ["rust_begin_unwind", "rust_panic", "rust_oom"];
/// The SDK's table of an object's methods. Its closures have the path of the author's type.
const METHOD_TABLE: &str = "Methods>::METHODS";
/// The same within a mangled symbol.
const MANGLED_METHOD_TABLE: &[u8] = b"7METHODS";

impl Stack {
    /// `section` is the module's `name` section. Instrumenting and splitting keep the indexes of functions.
    pub(super) fn named(self, section: &[u8]) -> Backtrace {
        match self {
            Stack::Functions(indexes) => of_functions(&indexes, section),
            Stack::Script(report) => {
                let frame = |(function, place): (&str, &str)| Frame {
                    function: printable(function),
                    place: printable(place),
                };
                let frames = report.lines().filter_map(|line| line.split_once('\t')).map(frame);
                Backtrace {
                    frames: frames.take(MAX_STACK_FRAMES.get()).collect(),
                    lacks_names: false,
                }
            }
        }
    }
}

fn of_functions(indexes: &[u32], section: &[u8]) -> Backtrace {
    let mut shown: BTreeMap<u32, Option<String>> =
        indexes.iter().map(|index| (*index, Some(format!("function {index}")))).collect();
    let mut symbols: BTreeMap<u32, &str> = BTreeMap::new();
    // Nothing has validated the section, so it counts up to its first fault.
    for subsection in NameSectionReader::new(BinaryReader::new(section, 0)).map_while(Result::ok) {
        if let Name::Function(names) = subsection {
            let names = names.into_iter().map_while(Result::ok);
            let wanted = names.filter(|naming| shown.contains_key(&naming.index));
            symbols.extend(wanted.map(|naming| (naming.index, naming.name)));
        }
    }
    if symbols.is_empty() {
        return Backtrace { frames: Vec::new(), lacks_names: !indexes.is_empty() };
    }
    // The exports of a plugin with objects are the SDK's. Other plugins' exports may have the author's code.
    let is_export = |symbol: &str| matches!(symbol, "apply" | "query");
    let has_objects =
        || section.windows(MANGLED_METHOD_TABLE.len()).any(|part| part == MANGLED_METHOD_TABLE);
    let name = |symbol: &str| readable(symbol).filter(|_| !(is_export(symbol) && has_objects()));
    shown.extend(symbols.into_iter().map(|(index, symbol)| (index, name(symbol))));
    let functions = indexes.iter().filter_map(|index| shown[index].clone());
    let frames = functions.map(|function| Frame { function, place: String::new() });
    Backtrace { frames: frames.collect(), lacks_names: false }
}

/// A symbol as its author would write it; `None` for a hidden one.
fn readable(symbol: &str) -> Option<String> {
    let symbol = &symbol[..symbol.floor_char_boundary(MAX_DEMANGLED_BYTES)];
    let mut text = Cursor::new([0_u8; MAX_DEMANGLED_BYTES]);
    // The only error is a full buffer, which then holds the beginning.
    _ = write!(text, "{:#}", rustc_demangle::demangle(symbol));
    let name = String::from_utf8_lossy(&text.get_ref()[..text.position() as usize]);
    let name = without_type_arguments(&name);
    if is_hidden(&name) {
        return None;
    }
    // The method of a plain type is demangled as `<shop::Cart>::checkout`.
    let parts = name.strip_prefix('<').and_then(|rest| rest.split_once(">::"));
    Some(match parts.filter(|(owner, _)| !owner.contains(['<', ' '])) {
        Some((owner, method)) => printable(&format!("{owner}::{method}")),
        None => printable(&name),
    })
}

/// Leaves out each `::<…>`, so that all instances of a generic function have one name.
fn without_type_arguments(name: &str) -> String {
    let (mut kept, mut depth, mut previous) = (String::new(), 0, ' ');
    for letter in name.chars() {
        match letter {
            '<' if depth > 0 => depth += 1,
            '<' if kept.ends_with("::") => {
                kept.truncate(kept.len() - "::".len());
                depth = 1;
            }
            '>' if depth > 0 && previous != '-' => depth -= 1,
            _ if depth > 0 => {}
            _ => kept.push(letter),
        }
        previous = letter;
    }
    kept
}

/// Whether a function is the standard library's, the SDK's, or generated.
fn is_hidden(name: &str) -> bool {
    let is_of_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let is_generated =
        name.starts_with("__") || name.contains("::__") || name.contains(METHOD_TABLE);
    if is_generated || HIDDEN_FUNCTIONS.contains(&name) {
        return true;
    }
    let Some((before, _)) = name.split_once("::") else { return false };
    // The first path names the crate. The method of a primitive type, `<str>::trim`, has none.
    let owner = before.rsplit(|letter| !is_of_word(letter)).next().unwrap_or_default();
    owner.is_empty() || HIDDEN_CRATES.contains(&owner)
}

fn printable(text: &str) -> String {
    raft_kv_text::escape(&clip(text.as_bytes(), MAX_NAME_BYTES)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symbols_of_both_manglings_read_as_their_source() {
        for (symbol, expected) in [
            ("_ZN4shop4Cart8checkout17h0123456789abcdefE", "shop::Cart::checkout"),
            ("_RNvMCs1_4shopNtB2_4Cart8checkout", "shop::Cart::checkout"),
            ("shop::sum::<fn(u8) -> Vec<u8>>::{closure#0}", "shop::sum::{closure#0}"),
            ("<shop::Cart as core::fmt::Debug>::fmt", "<shop::Cart as core::fmt::Debug>::fmt"),
            ("parse_order", "parse_order"),
        ] {
            assert_eq!(readable(symbol).as_deref(), Some(expected));
        }
    }

    #[test]
    fn the_standard_library_and_the_sdk_are_hidden() {
        for symbol in [
            "_ZN4core9panicking9panic_fmt17h0123456789abcdefE",
            "<alloc::vec::Vec<shop::Item> as core::clone::Clone>::clone",
            "raft_kv_sdk::object::call::<shop::Cart>",
            "<u32 as core::fmt::Display>::fmt",
            "<<shop::Cart as raft_kv_sdk::object::machine::Methods>::METHODS::{closure#1} as \
             core::ops::function::FnOnce<()>>::call_once",
            "<str>::trim",
            "__rustc::rust_begin_unwind",
        ] {
            assert_eq!(readable(symbol), None, "{symbol}");
        }
    }

    #[test]
    fn the_export_is_hidden_only_in_a_plugin_with_objects() {
        let frames = |other: &[u8; 8]| {
            let section = [&b"\x01\x12\x02\x00\x05apply\x01\x08"[..], &other[..]].concat();
            of_functions(&[0], &section).frames.len()
        };
        assert_eq!((frames(b"7METHODS"), frames(b"checkout")), (0, 1));
    }

    #[test]
    fn a_name_is_bounded_and_safe_to_print() {
        assert_eq!(readable(&"é".repeat(100_000)).unwrap().len(), MAX_NAME_BYTES);
        assert!(!readable("a\n\u{1b}[2J").unwrap().contains(char::is_control));
    }
}
