//! Reads the requests, answers and rows of workflows, as `docs/plugin-abi.md` and `object::workflow` define them.
//!
//! Each step holds a hash of the plugin's source, which any edit changes. That hash is no behaviour, so it is left out
//! of comparisons. A run that the hash holds or releases still differs.

use std::borrow::Cow;

use crate::storage::Key;

/// The beginning of a turn's first query.
pub(crate) const TURN_BEGINS: &[u8] = b"$turn n";
/// The beginning of the answer of a turn that holds its run. The cause follows.
pub(super) const TURN_HOLDS: &[u8] = b"$turn f";
const TURN_DECIDES: &[u8] = b"$turn d";
/// The table of journals, and the first byte of the keys of a long run's pages.
const JOURNALS: &[u8] = b"raftkv:workflows";
const PAGES: u8 = 12;
/// A step's JSON has these two numbers in a row, and then one of the members that follow.
const MESSAGE_HASH: &[u8] = b",\"hash\":";
const SOURCE_HASH: &[u8] = b",\"code\":";
const NEXT_MEMBERS: [&[u8]; 3] = [b",\"started_ms\":", b",\"is_", b",\"lacks_child\":"];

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
        let json = without_source_hashes(take_part(&mut rest)?);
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
    if key.first() == Some(&PAGES) || find(key, JOURNALS).is_some() {
        Cow::Owned(without_source_hashes(value))
    } else {
        Cow::Borrowed(value)
    }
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

fn digits(bytes: &[u8]) -> usize {
    bytes.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// Whether the last member is a step's `method`. A journal also has the author's JSON, which may have a `code`.
fn ends_with_method(json: &[u8]) -> bool {
    let Some(text) = json.strip_suffix(b"\"") else { return false };
    let quote = text.iter().rposition(|byte| *byte == b'"');
    quote.is_some_and(|quote| text[..quote].ends_with(b"\"method\":"))
}

fn without_source_hashes(mut json: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(json.len());
    while let Some(at) = find(json, MESSAGE_HASH) {
        let number = at + MESSAGE_HASH.len();
        let (before, rest) = json.split_at(number + digits(&json[number..]));
        kept.extend_from_slice(before);
        let after = rest.strip_prefix(SOURCE_HASH).map(|hash| &hash[digits(hash)..]);
        json = after
            .filter(|_| ends_with_method(&before[..at]))
            .filter(|after| NEXT_MEMBERS.iter().any(|next| after.starts_with(next)))
            .unwrap_or(rest);
    }
    kept.extend_from_slice(json);
    kept
}
