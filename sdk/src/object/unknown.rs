//! Keeps the members of a stored value that this version's type does not have.
//!
//! A member is unknown if it is lost when the stored JSON is read as the type and written again. It stays
//! as long as the JSON object around it does, and not in a row or field that is replaced. `#[methods]` finds those.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use super::call;
use super::json::{self, Members};
use super::machine::Data;

/// A value that no type is likely to accept.
const NONSENSE: &str = r#"[[],{},0,""]"#;

/// For `#[methods]`: notes that the running call has given a field a value that is not made from its old one.
pub fn replaced<T>(field: &T) {
    call::try_with(|call| call.replaced.borrow_mut().insert(std::ptr::from_ref(field).addr()));
}

pub(super) fn is_replaced<T>(field: &T) -> bool {
    let address = std::ptr::from_ref(field).addr();
    call::try_with(|call| call.replaced.borrow().contains(&address)) == Some(true)
}

/// For `#[methods]`, which cannot tell a [`Table`](super::Table) from a map.
pub trait NoTable {
    /// Does nothing.
    fn __takes_back_a_row(&self) {}
}

impl<T> NoTable for T {}

/// The type of a value.
#[derive(Clone, Copy)]
pub(super) struct Type<'a> {
    /// Reads JSON as the type, and writes it again.
    rewrite: &'a dyn Fn(&str) -> Option<String>,
}

impl Type<'_> {
    pub(super) fn with<T: Data, R>(work: impl FnOnce(Type<'_>) -> R) -> R {
        let rewrite = |text: &str| json::text(&serde_json::from_str::<T>(text).ok()?);
        work(Type { rewrite: &rewrite })
    }

    /// `new` with the unknown members of `stored`, if there are any.
    pub(super) fn keep_unknown(self, stored: &[u8], new: &[u8]) -> Option<String> {
        if !new.contains(&b'{') || is_appended(stored, new) || outline(stored).eq(outline(new)) {
            return None;
        }
        let (stored, new) = (str::from_utf8(stored).ok()?, str::from_utf8(new).ok()?);
        Some(self.merge([stored, &(self.rewrite)(stored)?, new])?.0)
    }

    /// The same given the rewritten value too, and the names of those members.
    pub(super) fn merge(self, versions: Versions<'_>) -> Option<(String, BTreeSet<String>)> {
        let [stored, known, new] = versions;
        if json::is_reordered(stored.as_bytes(), known.as_bytes()) {
            return None;
        }
        let merged = |only: Option<&BTreeSet<String>>, stand_in| {
            let mut merge = Merge { only, stand_in, kept: BTreeSet::new() };
            (merge.value(versions), merge.kept)
        };
        let reads_as_new = |text: &str| {
            let Some(read) = (self.rewrite)(text) else { return false };
            let is_read = |other: &str| json::is_reordered(read.as_bytes(), other.as_bytes());
            // A type may normalise the values that it reads.
            is_read(new) || (self.rewrite)(new).is_some_and(|normal| is_read(&normal))
        };
        // A type may read members that it does not write, as with serde's `alias`.
        let is_ignored = |(text, names): &(String, BTreeSet<String>)| {
            !names.is_empty()
                && reads_as_new(text)
                && reads_as_new(&merged(Some(names), Some(NONSENSE)).0)
        };
        let all = merged(None, None);
        if is_ignored(&all) {
            return Some(all);
        }
        let mut names = all.1;
        names.retain(|name| is_ignored(&merged(Some(&[name.clone()].into()), None)));
        (!names.is_empty()).then(|| merged(Some(&names), None)).filter(is_ignored)
    }
}

/// Whether `new` begins with all of `stored` but its closing brackets.
fn is_appended(stored: &[u8], new: &[u8]) -> bool {
    let closing = stored.iter().rev().take_while(|byte| matches!(byte, b']' | b'}')).count();
    new.starts_with(&stored[..stored.len() - closing])
}

/// The braces and the names of members.
fn outline(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            let start =
                at + text.get(at..)?.iter().position(|b| matches!(b, b'"' | b'{' | b'}'))?;
            let is_string = text[start] == b'"';
            at = if is_string { json::end_of_string(text, start) } else { start + 1 };
            if !is_string || text.get(at) == Some(&b':') {
                return Some(&text[start..at]);
            }
        }
    })
}

/// A value as it is stored, as this version knows it, and as it is to be.
type Versions<'a> = [&'a str; 3];

struct Merge<'a> {
    /// The names to keep, or none for all.
    only: Option<&'a BTreeSet<String>>,
    /// Replaces the values that are kept.
    stand_in: Option<&'a str>,
    kept: BTreeSet<String>,
}

impl Merge<'_> {
    fn value(&mut self, versions: Versions<'_>) -> String {
        let [stored, known, new] = versions;
        let are = |bracket| stored != known && versions.iter().all(|one| one.starts_with(bracket));
        match () {
            () if are('{') => format!("{{{}}}", self.object(versions).join(",")),
            () if are('[') => format!("[{}]", self.array(versions).join(",")),
            () => new.to_owned(),
        }
    }

    fn object(&mut self, versions: Versions<'_>) -> Vec<String> {
        let [stored, known, new] = versions.map(members);
        let [mut stored, known] = [&stored, &known].map(|all| BTreeMap::from_iter(all.texts()));
        let member = |name, value: &str| format!("{}:{value}", serde_json::Value::from(name));
        let mut merged = Vec::new();
        for (name, value) in new.texts() {
            merged.push(match stored.remove(name).zip(known.get(name)) {
                Some((stored, known)) => member(name, &self.value([stored, known, value])),
                None => member(name, value),
            });
        }
        for (name, value) in stored {
            if !known.contains_key(name) && self.only.is_none_or(|only| only.contains(name)) {
                merged.push(member(name, self.stand_in.unwrap_or(value)));
                self.kept.insert(name.to_owned());
            }
        }
        merged
    }

    fn array(&mut self, versions: Versions<'_>) -> Vec<String> {
        let [stored, known, new] = versions.map(|text| {
            let items: Vec<&RawValue> = serde_json::from_str(text).unwrap_or_default();
            Vec::from_iter(items.into_iter().map(RawValue::get))
        });
        // A set may be written in another order than it was read.
        let mut in_stored = vec![None; known.len()];
        pair_by_identity(&stored, &known, &mut in_stored);
        let items = new.iter().zip(origins(&known, &new)).map(|(item, origin)| {
            let old = origin.and_then(|at| Some((stored.get(in_stored[at].unwrap_or(at))?, at)));
            old.map_or_else(|| (*item).to_owned(), |(old, at)| self.value([old, known[at], item]))
        });
        items.collect()
    }
}

fn members(text: &str) -> Members<'_> {
    Members::parse(text.as_bytes()).unwrap_or_default()
}

/// The old place of each element of an array: that of an equal element, else of the one with its
/// identity, else of a similar one that had the same predecessor.
fn origins(old: &[&str], new: &[&str]) -> Vec<Option<usize>> {
    let mut free = BTreeSet::from_iter(old.iter().copied().zip(0_usize..));
    let mut origins = vec![None; new.len()];
    if old.len() == new.len() {
        for (at, item) in new.iter().enumerate() {
            origins[at] = free.remove(&(*item, at)).then_some(at);
        }
    }
    for (origin, item) in origins.iter_mut().zip(new).filter(|(origin, _)| origin.is_none()) {
        let equal = free.range((*item, 0)..=(*item, usize::MAX)).next().copied();
        *origin = equal.filter(|equal| free.remove(equal)).map(|(_, at)| at);
    }
    if free.is_empty() || !origins.contains(&None) {
        return origins;
    }
    pair_by_identity(old, new, &mut origins);
    let (mut taken, mut next) = (BTreeSet::from_iter(origins.iter().flatten().copied()), 0);
    for (origin, item) in origins.iter_mut().zip(new) {
        let fits = |old: &&str| is_similar(old, item);
        if origin.is_none() && old.get(next).is_some_and(fits) && taken.insert(next) {
            *origin = Some(next);
        }
        next = origin.map_or(next + usize::from(old.len() == new.len()), |at| at + 1);
    }
    origins
}

/// Pairs the elements whose identity occurs once in each array, unless their places fit as well.
fn pair_by_identity(old: &[&str], new: &[&str], origins: &mut [Option<usize>]) {
    // The first string of an old element may be an unknown member.
    let Some(name) = new.iter().find_map(|item| identity(item)) else { return };
    let [old_places, new_places] = [old, new].map(|items| {
        let mut places = BTreeMap::new();
        for (at, item) in items.iter().enumerate() {
            if let Some(id) = members(item).take(&name) {
                places.entry(id.get()).and_modify(|place| *place = None).or_insert(Some(at));
            }
        }
        places
    });
    for (id, at) in new_places {
        let Some((at, found)) = at.zip(old_places.get(id).copied().flatten()) else { continue };
        let may_stay = at != found && name != "id" && old.len() == new.len();
        let stays = may_stay && likeness(old[at], new[at]) >= likeness(old[found], new[at]);
        origins[at] = origins[at].or(Some(if stays { at } else { found }));
    }
}

/// The name of the member that identifies an element: `id`, or else that of its first string.
fn identity(item: &str) -> Option<String> {
    let members = members(item);
    let id = members.texts().find(|(name, _)| *name == "id");
    let found = id.or_else(|| members.texts().find(|(_, value)| value.starts_with('"')));
    found.map(|(name, _)| name.to_owned())
}

/// The number of equal members. A string counts twice, since it is less often equal by chance.
fn likeness(old: &str, new: &str) -> usize {
    let [old, new] = [old, new].map(members);
    let equal = old.texts().filter(|member| new.texts().any(|other| other == *member));
    equal.map(|(_, value)| 1 + usize::from(value.starts_with('"'))).sum()
}

/// Whether `new` may be an edit of `old`.
fn is_similar(old: &str, new: &str) -> bool {
    match [old, new].map(|item| members(item).take("id")) {
        [Some(old), Some(new)] => old.get() == new.get(),
        _ => identity(old).is_none() || likeness(old, new) >= 2,
    }
}
