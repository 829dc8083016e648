//! Reads the requests, answers and rows of workflows, as `docs/plugin-abi.md` and `object::workflow` define them.
//!
//! Each step holds a hash of the plugin's source, which any edit changes. That hash is no behaviour, so it is left out
//! of comparisons. A run that the hash holds or releases still differs.

use std::borrow::{Borrow, Cow};

use crate::storage::Key;

/// The beginning of a turn's first query.
pub(crate) const TURN_BEGINS: &[u8] = b"$turn n";
/// The beginning of the answer of a turn that holds its run. The cause follows.
pub(super) const TURN_HOLDS: &[u8] = b"$turn f";
const TURN_DECIDES: &[u8] = b"$turn d";
/// The table of journals, and the first byte of the keys of a long run's pages.
const JOURNALS: &[u8] = b"raftkv:workflows";
const PAGES: u8 = 12;
/// The kind of page that has one step.
const STEP_PAGE: u8 = b's';

/// The object's key and the run's name, if the query begins a turn.
pub(super) fn run_of(query: &[u8]) -> Option<(String, String)> {
    let (_nonce, mut summary_key) = query.strip_prefix(TURN_BEGINS)?.split_at_checked(8)?;
    let (_, _, key, name) = <(u8, String, String, String)>::decode_key(&mut summary_key)?;
    Some((key, name))
}

/// What a turn has decided.
#[derive(PartialEq)]
pub(super) struct Decision<'a> {
    /// Its JSON, without the hashes of the source.
    json: Vec<u8>,
    /// The key, the payload and the cause of each message.
    pub(super) letters: Vec<[&'a [u8]; 3]>,
}

impl<'a> Decision<'a> {
    /// `None` for any other answer.
    pub(super) fn read(answer: &'a [u8]) -> Option<Self> {
        // The bits before the parts only guide the runner.
        let (_bits, mut rest) = answer.strip_prefix(TURN_DECIDES)?.split_first()?;
        let json = take_part(&mut rest)?;
        let json = without_source_hashes(json).unwrap_or_else(|| json.to_vec());
        let mut letters = Vec::new();
        while !rest.is_empty() {
            letters.push([take_part(&mut rest)?, take_part(&mut rest)?, take_part(&mut rest)?]);
        }
        Some(Self { json, letters })
    }

    /// Its JSON from the steps on. The members before them repeat the turn's inputs.
    pub(super) fn choices(&self) -> Vec<u8> {
        match find(&self.json, b"\"steps\":") {
            Some(at) => [&b"{"[..], &self.json[at..]].concat(),
            None => self.json.clone(),
        }
    }
}

/// A written value as it is compared.
pub(super) fn compared_row<'a>(key: &[u8], value: &'a [u8]) -> Cow<'a, [u8]> {
    let mut rest = key;
    let compared = match <(u8, String, u64, (u64, u8))>::decode_key(&mut rest) {
        Some((PAGES, _, _, (_, STEP_PAGE))) => without_source_hash(value),
        _ => find(key, JOURNALS).and_then(|_| without_source_hashes(value)),
    };
    compared.map_or(Cow::Borrowed(value), Cow::Owned)
}

/// The places in a cause such as `at src/util.ts:2 (from src/index.ts:38): Error: no`, from the innermost on.
pub(super) fn places(cause: &str) -> Vec<&str> {
    let Some((list, _)) = cause.strip_prefix("at ").and_then(|rest| rest.split_once(": ")) else {
        return Vec::new();
    };
    match list.strip_suffix(')').and_then(|list| list.split_once(" (from ")) {
        Some((first, callers)) => std::iter::once(first).chain(callers.split(", ")).collect(),
        None => vec![list],
    }
}

fn take_part<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let whole: &'a [u8] = bytes;
    let (len, rest) = whole.split_first_chunk::<4>()?;
    let (part, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *bytes = rest;
    Some(part)
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

/// The members of an object or the items of an array in compact JSON, each as it is written. The SDK has no JSON
/// library by default, and a library's numbers would be rounded.
fn items(json: &[u8], [open, close]: [u8; 2]) -> Option<Vec<&[u8]>> {
    let inner = json.strip_prefix(&[open])?.strip_suffix(&[close])?;
    let (mut items, mut start, mut depth, mut is_text) = (Vec::new(), 0, 0_usize, false);
    let mut bytes = inner.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match *byte {
            b'"' => is_text = !is_text,
            b'\\' => _ = bytes.next(),
            _ if is_text => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            b',' if depth == 0 => {
                items.push(&inner[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    items.extend((!inner.is_empty()).then_some(&inner[start..]));
    (depth == 0 && !is_text).then_some(items)
}

fn joined<T: Borrow<[u8]>>(open: &[u8], items: &[T], close: &[u8]) -> Vec<u8> {
    let inner: Vec<u8> = items.join(&b',');
    [open, &inner[..], close].concat()
}

/// A step without its member `code`. `None` if it is no JSON object.
fn without_source_hash(step: &[u8]) -> Option<Vec<u8>> {
    let mut members = items(step, *b"{}")?;
    members.retain(|member| !member.starts_with(b"\"code\":"));
    Some(joined(b"{", &members, b"}"))
}

/// The same for each step of a journal or a decision. The author's JSON in other members may also have a `code`.
fn without_source_hashes(json: &[u8]) -> Option<Vec<u8>> {
    let mut members = Vec::new();
    for member in items(json, *b"{}")? {
        members.push(match member.strip_prefix(b"\"steps\":") {
            Some(steps) => {
                let steps = items(steps, *b"[]")?.into_iter().map(without_source_hash);
                joined(b"\"steps\":[", &steps.collect::<Option<Vec<_>>>()?, b"]")
            }
            None => member.to_vec(),
        });
    }
    Some(joined(b"{", &members, b"}"))
}
