//! The names and numbers in a `.proto` file.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    Interface,
    generate::{joined, names},
};

/// The beginning of every plugin's package. The keyspace's name follows.
pub const PACKAGE_PREFIX: &str = "raftkv.ks.";
/// Stands before a part of a package that does not begin with a letter.
const ESCAPE: &str = "X_";
/// Above protobuf's reserved range, and with tags that fit a signed 32-bit integer.
const NUMBERS: Range<u32> = 20_000..1 << 28;
/// Python's keywords with a capital, and the messages that every file may have.
pub(super) const RESERVED: [&str; 5] = ["None", "True", "False", "CallOnce", "NoData"];

/// A hyphen becomes a dot, so that no two keyspaces have one package.
pub(super) fn package_of(keyspace: &str) -> String {
    let parts = keyspace.split('-').map(|part| match part.starts_with(char::is_lowercase) {
        true => part.to_owned(),
        false => format!("{ESCAPE}{part}"),
    });
    format!("{PACKAGE_PREFIX}{}", joined(parts, "."))
}

/// The keyspace in a full name such as `raftkv.ks.tickets.Show`, unchecked, and the name within its package.
pub fn keyspace_of(symbol: &str) -> Option<(String, &str)> {
    let (mut keyspace, mut rest) = (String::new(), symbol.strip_prefix(PACKAGE_PREFIX)?);
    while let Some((part, after)) = rest.split_once('.')
        && (part.starts_with(char::is_lowercase) || part.starts_with(ESCAPE))
    {
        keyspace.extend([part.strip_prefix(ESCAPE).unwrap_or(part), "-"]);
        rest = after;
    }
    keyspace.pop().map(|_| (keyspace, rest))
}

/// The full names of a keyspace's services, one for each object type.
pub fn service_names(interface: &Interface, keyspace: &str) -> Vec<String> {
    let package = package_of(keyspace);
    let names = path_names(interface.types().map(|one| &*one.name));
    names.iter().map(|name| format!("{package}.{name}")).collect()
}

/// The names of services or methods. They are in a call's path, so one never passes to another method:
/// all that would be alike get a hash.
pub(super) fn path_names<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let names = Vec::from_iter(names.map(|name| (name, pascal(name))));
    let mut counts = BTreeMap::from(RESERVED.map(|name| (name, 1)));
    names.iter().for_each(|(_, plain)| *counts.entry(plain).or_default() += 1);
    let distinct = names.iter().map(|(name, plain)| match counts[&**plain] {
        1 => plain.clone(),
        _ => format!("{plain}_{:x}", xxh3_64(name.as_bytes())),
    });
    distinct.collect()
}

/// A number for each text. If two hashes meet, neither text gets that number.
pub(super) fn numbers(texts: &[String]) -> Vec<u32> {
    let hash = |text: &String, seed| {
        let width = u64::from(NUMBERS.end - NUMBERS.start);
        NUMBERS.start + (xxh3_64_with_seed(text.as_bytes(), seed) % width) as u32
    };
    let mut taken = BTreeSet::new();
    let shared = texts.iter().map(|text| hash(text, 0)).filter(|number| !taken.insert(*number));
    let shared = BTreeSet::from_iter(shared);
    let numbers = texts.iter().map(|text| match hash(text, 0) {
        number if !shared.contains(&number) => number,
        _ => {
            let mut others = (1..).map(|seed| hash(text, seed));
            others.find(|number| taken.insert(*number)).expect("most numbers are free")
        }
    });
    numbers.collect()
}

pub(super) fn pascal(name: &str) -> String {
    ascii(&names::pascal(name))
}

pub(super) fn snake(name: &str) -> String {
    ascii(&names::snake(name))
}

fn ascii(name: &str) -> String {
    let letters = name.chars().map(|letter| match letter.is_ascii() {
        true => letter.to_string(),
        false => format!("u{:x}", u32::from(letter)),
    });
    letters.collect()
}

/// The names of a scope. protoc refuses two that differ only in case and underscores.
#[derive(Default)]
pub(super) struct Scope(BTreeMap<String, usize>);

impl Scope {
    pub(super) fn new<'a>(reserved: impl IntoIterator<Item = &'a str>) -> Self {
        Self(reserved.into_iter().map(|name| (folded(name), 1)).collect())
    }

    /// Returns the first free one of `name`, `name_2` and so on.
    pub(super) fn claim(&mut self, name: &str) -> String {
        let mut free = name.to_owned();
        while self.0.contains_key(&folded(&free)) {
            let count = self.0.entry(folded(name)).or_default();
            *count += 1;
            free = format!("{name}_{count}");
        }
        self.0.insert(folded(&free), 1);
        free
    }
}

fn folded(name: &str) -> String {
    name.replace('_', "").to_ascii_lowercase()
}
