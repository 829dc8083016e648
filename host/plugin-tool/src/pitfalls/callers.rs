//! Finds the functions, outside the standard library and the SDK, whose calls lead to a text in a module's data.

use std::collections::{BTreeMap, BTreeSet};

use wasmparser::{DataKind, KnownCustom, Name, Operator, Parser, Payload, TypeRef};

/// These crates only pass a call on.
const RUNTIME: [&str; 4] = ["alloc", "core", "raft_kv_sdk", "std"];
/// Code reaches a text through at most this many pointers in the data, as through an `io::Error` and its message.
const MAX_POINTERS: usize = 2;
const WORD_BYTES: u32 = 4;

/// The data, the calls and the names of a module.
#[derive(Default)]
pub(super) struct Callers<'a> {
    /// Each segment with its address.
    data: Vec<(u32, &'a [u8])>,
    /// The functions that have each constant.
    by_constant: BTreeMap<u32, Vec<u32>>,
    by_callee: BTreeMap<u32, Vec<u32>>,
    names: BTreeMap<u32, &'a str>,
}

impl<'a> Callers<'a> {
    pub(super) fn read(module: &'a [u8]) -> wasmparser::Result<Self> {
        let (mut found, mut function) = (Self::default(), 0);
        for payload in Parser::new(0).parse_all(module) {
            match payload? {
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        function += u32::from(matches!(import?.ty, TypeRef::Func(_)));
                    }
                }
                Payload::CodeSectionEntry(body) => {
                    for operator in body.get_operators_reader()? {
                        found.note(function, &operator?);
                    }
                    function += 1;
                }
                Payload::DataSection(segments) => {
                    for segment in segments {
                        let segment = segment?;
                        if let DataKind::Active { offset_expr, .. } = segment.kind
                            && let Operator::I32Const { value } =
                                offset_expr.get_operators_reader().read()?
                        {
                            found.data.push((value.cast_unsigned(), segment.data));
                        }
                    }
                }
                Payload::CustomSection(section) => {
                    let KnownCustom::Name(parts) = section.as_known() else { continue };
                    for part in parts {
                        let Name::Function(names) = part? else { continue };
                        for naming in names {
                            let naming = naming?;
                            found.names.insert(naming.index, naming.name);
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(found)
    }

    fn note(&mut self, function: u32, operator: &Operator<'_>) {
        let (users, key) = match *operator {
            Operator::Call { function_index } => (&mut self.by_callee, function_index),
            Operator::I32Const { value } => (&mut self.by_constant, value.cast_unsigned()),
            Operator::I32Load { memarg } | Operator::I64Load { memarg } => {
                (&mut self.by_constant, memarg.offset as u32)
            }
            _ => return,
        };
        users.entry(key).or_default().push(function);
    }

    /// Each crate whose code leads to `text`, with one of its functions. A module without names has none.
    pub(super) fn of(&self, text: &str) -> BTreeMap<String, String> {
        let addresses = self.addresses_of(text);
        let users = addresses.iter().filter_map(|address| self.by_constant.get(address));
        let mut unvisited = Vec::from_iter(users.flatten().copied());
        let (mut visited, mut crates) = (BTreeSet::new(), BTreeMap::new());
        while let Some(function) = unvisited.pop() {
            let Some(name) = self.names.get(&function).filter(|_| visited.insert(function)) else {
                continue;
            };
            let name = format!("{:#}", rustc_demangle::demangle(name));
            match crate_in(&name) {
                Some(owner) => _ = crates.insert(owner.to_owned(), name.clone()),
                None => unvisited.extend(self.by_callee.get(&function).into_iter().flatten()),
            }
        }
        crates
    }

    /// The addresses of the text, and of the constants that point to it with their first or second word.
    fn addresses_of(&self, text: &str) -> BTreeSet<u32> {
        let mut addresses = self.find(text.len(), |bytes| bytes == text.as_bytes());
        for _ in 0..MAX_POINTERS {
            let is_pointer = |bytes: &[u8]| {
                bytes.try_into().is_ok_and(|word| addresses.contains(&u32::from_le_bytes(word)))
            };
            let pointers = self.find(WORD_BYTES as usize, is_pointer);
            let aligned = pointers.into_iter().filter(|at| at.is_multiple_of(WORD_BYTES));
            addresses.extend(aligned.flat_map(|at| [at, at.saturating_sub(WORD_BYTES)]));
        }
        addresses
    }

    /// The addresses of the runs of `len` bytes that pass a test.
    fn find(&self, len: usize, is_wanted: impl Fn(&[u8]) -> bool) -> BTreeSet<u32> {
        let runs =
            self.data.iter().flat_map(|(start, bytes)| (*start..u32::MAX).zip(bytes.windows(len)));
        runs.filter_map(|(address, run)| is_wanted(run).then_some(address)).collect()
    }
}

/// The first crate in a function's path or its type arguments that is not part of the runtime.
fn crate_in(function: &str) -> Option<&str> {
    let paths = function.split(|it: char| !(it.is_alphanumeric() || it == '_' || it == ':'));
    let mut roots = paths.filter_map(|path| Some(path.split_once("::")?.0));
    roots.find(|root| !root.is_empty() && !RUNTIME.contains(root))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_caller_outside_the_runtime_is_named() {
        // The text is at 256, a message that points to it at 512, and an error with that message at 600.
        let module = wat::parse_str(
            r#"(module (import "host" "log" (func)) (memory 1)
            (data (i32.const 256) "not supported") (data (i32.const 512) "\00\01\00\00\0d")
            (data (i32.const 600) "\02\00\00\00\00\02\00\00")
            (func $open (@name "_ZN3std2fs4open17h0123456789abcdefE")
                (drop (i64.load offset=600 (i32.const 0))) (call $open))
            (func $zone (@name "<jiff::tz::Zone as core::default::Default>::default") (call $open))
            (func (@name "meter::Meter::add") (call $zone))
            (func (@name "std::thread::spawn::<rayon::Job>") (drop (i32.const 512)))
            (func (@name "prost::encode") (drop (i32.const 700))))"#,
        )
        .unwrap();
        let callers = Callers::read(&module).unwrap();
        let found = callers.of("not supported");
        assert_eq!(Vec::from_iter(found.keys()), ["jiff", "rayon"]);
        assert_eq!(found["jiff"], "<jiff::tz::Zone as core::default::Default>::default");
        assert!(callers.of("another text").is_empty());
    }
}
