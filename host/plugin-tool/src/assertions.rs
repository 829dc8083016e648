//! The results that a file of commands expects with `@answers` and `@fails`.

use std::collections::BTreeMap;

use raft_kv_commands::{Expected, Line};
use raft_kv_sdk::record::{Ending, Outcome};
use serde_json::{from_slice, from_str, value::RawValue};

use crate::outcome::shown_ending;

/// Deeper JSON is compared as text.
const MAX_DEPTH: usize = 128;
/// The characters of an answer that a mismatch shows.
const SHOWN_CHARACTERS: usize = 4096;

/// The assertions of a file.
#[derive(Clone, Debug, Default)]
pub struct Assertions {
    /// For each command, its line or that of its assertion.
    commands: Vec<(usize, Option<Expected>)>,
    count: usize,
}

impl Assertions {
    pub(crate) fn of(lines: &[Line]) -> Self {
        let commands = lines.iter().map(|line| match line.expected.clone() {
            Some((number, expected)) => (number, Some(expected)),
            None => (line.number, None),
        });
        let count = lines.iter().filter(|line| line.expected.is_some()).count();
        Self { commands: commands.collect(), count }
    }

    /// The number of assertions.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The line with the expected and the actual result, if the command at this place has the wrong
    /// outcome. In a file with assertions, a command without one has to succeed.
    pub fn mismatch(&self, place: usize, outcome: &Outcome) -> Option<String> {
        let (line, expected) = self.commands.get(place).filter(|_| self.count > 0)?;
        if holds(expected.as_ref(), &outcome.ending) {
            return None;
        }
        let is_hex = matches!(expected, Some(Expected::Bytes(_)));
        let actual = match &outcome.ending {
            Ending::Answer(answer) => shown_answer(answer, is_hex),
            failure => shown_ending(failure),
        };
        let expected = match expected {
            None => "any answer, since no @fails follows".to_owned(),
            Some(Expected::Text(text)) => shown_answer(text.as_bytes(), false),
            Some(Expected::Bytes(bytes)) => shown_answer(bytes, true),
            Some(Expected::Failure(words)) => format!("fails {words}"),
        };
        Some(format!("line {line}:\n  expected: {expected}\n  actual:   {actual}"))
    }
}

fn holds(expected: Option<&Expected>, ending: &Ending) -> bool {
    match (expected, ending) {
        (None, Ending::Answer(_)) => true,
        (Some(Expected::Bytes(bytes)), Ending::Answer(answer)) => bytes == answer,
        (Some(Expected::Text(text)), Ending::Answer(answer)) => {
            match (from_str(text), from_slice(answer)) {
                (Ok(expected), Ok(actual)) => is_same_json(expected, actual, 0),
                _ => text.as_bytes() == &answer[..],
            }
        }
        (
            Some(Expected::Failure(words)),
            Ending::Refusal { message, .. } | Ending::Fault { message, .. },
        ) => has_words(&shown_ending(ending), words) || has_words(message, words),
        _ => false,
    }
}

/// `invalid` is no word of `invalid_argument`, and `code 1` is not in `code 12`.
fn has_words(text: &str, words: &str) -> bool {
    let is_letter = |letter: char| letter.is_alphanumeric() || letter == '_';
    let is_edge =
        |at: usize| !(text[..at].ends_with(is_letter) && text[at..].starts_with(is_letter));
    text.match_indices(words).any(|(at, _)| is_edge(at) && is_edge(at + words.len()))
}

/// A `serde_json::Value` would round integers beyond 64 bits, and tell 2 from 2.0.
fn is_same_json(one: &RawValue, other: &RawValue, depth: usize) -> bool {
    let texts = [one.get(), other.get()];
    let is_integer = |text: &str| text.bytes().all(|byte| byte == b'-' || byte.is_ascii_digit());
    if depth == MAX_DEPTH || texts.into_iter().all(is_integer) {
        return texts[0] == texts[1];
    }
    let is_same = |(one, other): (&RawValue, &RawValue)| is_same_json(one, other, depth + 1);
    if let [Ok(one), Ok(other)] = texts.map(from_str::<Vec<&RawValue>>) {
        one.len() == other.len() && one.into_iter().zip(other).all(is_same)
    } else if let [Ok(one), Ok(other)] = texts.map(from_str::<BTreeMap<String, &RawValue>>) {
        one.keys().eq(other.keys()) && one.into_values().zip(other.into_values()).all(is_same)
    } else if let [Ok(one), Ok(other)] = texts.map(from_str::<String>) {
        one == other
    } else if let [Ok(one), Ok(other)] = texts.map(str::parse::<f64>) {
        one.total_cmp(&other).is_eq()
    } else {
        texts[0] == texts[1]
    }
}

/// An answer in the form that `@answers` takes.
fn shown_answer(answer: &[u8], is_hex: bool) -> String {
    let fits_a_line =
        |text: &&str| !is_hex && text.trim() == *text && !text.contains(char::is_control);
    let text = str::from_utf8(answer).ok().filter(fits_a_line);
    let text = text.map_or_else(|| format!("hex:{}", hex::encode(answer)), str::to_owned);
    let rest = if text.chars().count() > SHOWN_CHARACTERS { "…" } else { "" };
    format!("answers {text:.SHOWN_CHARACTERS$}{rest}")
}
