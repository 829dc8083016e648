//! Keeps the members of a stored value that this version's types do not have.
//!
//! Each object that was read carries its own under a symbol, which a spread copies. They are written with that object,
//! but only to the row or field that it was read from. So a new value gets nothing of the one that it replaces.

use std::cell::{Cell, LazyCell, RefCell};
use std::collections::BTreeMap;

use raft_kv_sdk::object::__private::{self as sdk, Members};
use serde_json::value::RawValue;

use crate::js::{Atom, Js, Result};

/// The members of deeper objects are not kept.
const MAX_DEPTH: usize = 64;

thread_local! {
    /// `UNKNOWN` in `../src/globals/clone.ts`. Its value is an origin's number, a comma, and the members.
    static SYMBOL: LazyCell<Atom> = LazyCell::new(|| Atom::of(&Js::symbol(c"raftkv.unknown")));
    /// The origins from which this call has read any, with their numbers.
    static ORIGINS: RefCell<BTreeMap<(Owner, Vec<u8>), usize>> = const { RefCell::new(BTreeMap::new()) };
    /// Whether a plan may have dropped a member since this was last taken.
    pub static MAY_HAVE_DROPPED: Cell<bool> = const { Cell::new(false) };
}

/// The place of a table or a field in its declaration.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    Table(usize),
    Field(usize),
}

/// A table with a row's key, or a field with none.
pub type Origin<'a> = (Owner, &'a [u8]);

fn symbol() -> Atom {
    SYMBOL.with(|symbol| Atom::clone(symbol))
}

fn label(name: &str, json: &str) -> String {
    format!("{}:{json}", serde_json::Value::from(name))
}

/// The parts of a JSON object or array, each with its name in an object.
fn parts(json: &str) -> Vec<(Option<String>, &str)> {
    if json.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
        return items.into_iter().map(|item| (None, item.get())).collect();
    }
    let members = Members::parse(json.as_bytes()).unwrap_or_default();
    members.texts().map(|(name, json)| (Some(name.to_owned()), json)).collect()
}

fn part_of(value: &Js, place: u32, name: Option<&str>) -> Js {
    value.own(&name.map_or_else(|| Atom::index(place), Atom::new)).unwrap_or(Js::UNDEFINED)
}

fn may_have_members(value: &Js, json: &str, depth: usize) -> bool {
    value.is_object() && depth < MAX_DEPTH && json.contains('{')
}

/// Gives the objects of a value that was just read the members that its JSON has, and they lack.
#[inline(never)]
pub fn note(value: &Js, json: &[u8], (owner, key): Origin<'_>) -> Result<()> {
    let Some(json) = str::from_utf8(json).ok().filter(|_| !sdk::is_query()) else { return Ok(()) };
    let number = || {
        ORIGINS.with_borrow_mut(|all| {
            let next = all.len();
            *all.entry((owner, key.to_vec())).or_insert(next)
        })
    };
    note_within(value, json.trim_ascii(), &number, 0)
}

fn note_within(value: &Js, json: &str, number: &dyn Fn() -> usize, depth: usize) -> Result<()> {
    if !may_have_members(value, json, depth) {
        return Ok(());
    }
    let mut unknown = Vec::new();
    for (place, (name, json)) in (0..).zip(parts(json)) {
        match (part_of(value, place, name.as_deref()), name) {
            (part, Some(name)) if part.is_undefined() => unknown.push(label(&name, json)),
            (part, _) => note_within(&part, json, number, depth + 1)?,
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    value.define(&symbol(), Js::string(format!("{},{{{}}}", number(), unknown.join(","))))
}

/// A value's JSON with the unknown members of its objects, if it has any. `rewrite` reads JSON as the type and writes
/// it again: in another alternative of a union, such a member may have a meaning.
#[inline(always)]
pub fn keep(
    value: &Js,
    json: &str,
    (owner, key): Origin<'_>,
    rewrite: &dyn Fn(&str) -> Option<String>,
) -> Option<String> {
    let find = |all: &BTreeMap<_, usize>| all.get(&(owner, key.to_vec())).copied();
    let number = ORIGINS.with_borrow(|all| if all.is_empty() { None } else { find(all) })?;
    let merged = keep_within(value, json, &format!("{number},"), 0)?;
    let read = rewrite(&merged)?;
    (read == json || Some(read) == rewrite(json)).then_some(merged)
}

fn keep_within(value: &Js, json: &str, prefix: &str, depth: usize) -> Option<String> {
    if !may_have_members(value, json, depth) {
        return None;
    }
    let (known, mut merged, mut has_any) = (parts(json), Vec::new(), false);
    for (place, (name, json)) in (0..).zip(&known) {
        let kept = keep_within(&part_of(value, place, name.as_deref()), json, prefix, depth + 1);
        has_any |= kept.is_some();
        let json = kept.as_deref().unwrap_or(json);
        merged.push(name.as_ref().map_or_else(|| json.to_owned(), |name| label(name, json)));
    }
    if json.starts_with('[') {
        return has_any.then(|| format!("[{}]", merged.join(",")));
    }
    let carried = value.own(&symbol()).filter(Js::is_string).map(|text| text.text());
    let unknown = carried.as_ref().and_then(|text| text.strip_prefix(prefix)).map(parts);
    for (name, json) in unknown.into_iter().flatten() {
        if known.iter().all(|(other, _)| *other != name) {
            merged.extend(name.map(|name| label(&name, json)));
            has_any = true;
        }
    }
    has_any.then(|| format!("{{{}}}", merged.join(",")))
}
