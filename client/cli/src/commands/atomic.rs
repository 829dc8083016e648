//! Atomic requests: batches from lines of text, and reads of many keys.

use std::io;

use raft_kv_client::{Atomic, AtomicOutcome, Operation, Outcome, PutOptions, Version};
use raft_kv_text::escape_bytes;

use crate::{
    Failure, Printer, Remote, Result,
    args::{self, Keys, Output},
    json, text,
};

/// A condition or an operation.
#[derive(Debug, PartialEq, Eq)]
enum Line {
    IfVersion(Vec<u8>, u64),
    IfExists(Vec<u8>),
    IfAbsent(Vec<u8>),
    Do(Operation),
}

pub async fn atomic(remote: &Remote, printer: &mut Printer, lines: Vec<String>) -> Result {
    let lines = or_stdin(lines)?;
    let mut conditions = Vec::new();
    let mut parsed = Vec::new();
    for (number, line) in (1..).zip(&lines) {
        let read = parse(line)
            .map_err(|why| Failure::BadUsage(format!("line {number}, {line:?}: {why}")))?;
        if let Some(Line::IfVersion(..) | Line::IfExists(_) | Line::IfAbsent(_)) = read {
            conditions.push(line.trim());
        }
        parsed.extend(read);
    }
    let client = remote.connect().await?;
    let request = parsed.into_iter().fold(client.atomic(), add);
    let outcome = request.send().await?;
    if printer.output == Output::Json {
        printer.json(&json::atomic(&outcome))?;
    }
    match &outcome {
        AtomicOutcome::Held(outcomes) if printer.output == Output::Text => {
            outcomes
                .iter()
                .try_for_each(|outcome| writeln!(printer.out, "{}", in_words(outcome)))?;
        }
        AtomicOutcome::Held(_) => {}
        AtomicOutcome::Failed { compare, version } => {
            let condition = conditions.get(*compare).copied().unwrap_or("a condition");
            let found = match *version {
                Version::ABSENT => "the key does not exist".to_owned(),
                version => format!("the key has version {version}"),
            };
            let condition = condition.to_owned();
            return Err(Failure::ConditionFailed { condition, found });
        }
    }
    Ok(())
}

pub async fn get_many(remote: &Remote, printer: &mut Printer, keys: Keys) -> Result {
    let (in_hex, keys) = (keys.hex, keys.bytes()?);
    let values = remote.connect().await?.read_many(&keys).await?;
    for (key, found) in keys.iter().zip(values) {
        let shown = if in_hex { hex::encode(key) } else { escape_bytes(key) };
        match (printer.output, found) {
            (Output::Json, found) => printer.json(&json::looked_up(key, found))?,
            (Output::Text, Some(found)) => {
                writeln!(printer.out, "{shown}\t{}", escape_bytes(&found.value))?;
            }
            (Output::Text, None) => writeln!(printer.out, "{shown}")?,
        }
    }
    Ok(())
}

/// The lines of stdin, if none were given as arguments.
pub fn or_stdin(lines: Vec<String>) -> Result<Vec<String>> {
    if !lines.is_empty() {
        return Ok(lines);
    }
    let input = raft_kv_text::read_from(io::stdin().lock()).map_err(|error| {
        Failure::BadUsage(format!(
            "cannot read stdin: {error} (bytes that are not text are written as \\xNN)"
        ))
    })?;
    Ok(input.lines().map(str::to_owned).collect())
}

fn add(request: Atomic, line: Line) -> Atomic {
    match line {
        Line::IfVersion(key, version) => request.if_version(key, version),
        Line::IfExists(key) => request.if_exists(key),
        Line::IfAbsent(key) => request.if_absent(key),
        Line::Do(operation) => request.then(operation),
    }
}

fn in_words(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Put(version) => format!("version {version}"),
        Outcome::Get(Some(found)) => format!("value {}", escape_bytes(&found.value)),
        Outcome::Get(None) | Outcome::Delete(false) => "absent".to_owned(),
        Outcome::Delete(true) => "deleted".to_owned(),
        Outcome::Increment(number, _) => format!("number {number}"),
    }
}

/// Parses a line; `None` for an empty line or a comment.
fn parse(line: &str) -> Result<Option<Line>, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let number = |word: &str| {
        word.parse().map_err(|_| format!("{word:?} is not a version: write a whole number"))
    };
    let delta = |word: &str| word.parse::<i64>().map_err(|_| format!("{word:?} is not an integer"));
    Ok(Some(match words[..] {
        [] => return Ok(None),
        [first, ..] if first.starts_with('#') => return Ok(None),
        ["if", key, "version", version] => Line::IfVersion(bytes(key)?, number(version)?),
        ["if", key, "exists"] => Line::IfExists(bytes(key)?),
        ["if", key, "absent"] => Line::IfAbsent(bytes(key)?),
        ["put", key, value] => Line::Do(Operation::put(bytes(key)?, bytes(value)?)),
        ["put", key, value, "ttl", ttl] => {
            let ttl = args::ttl(ttl)?;
            let options = PutOptions::new().ttl(ttl);
            Line::Do(Operation::put_with(bytes(key)?, bytes(value)?, options))
        }
        ["put", key, value, "keep-ttl"] => {
            Line::Do(Operation::put_with(bytes(key)?, bytes(value)?, PutOptions::new().keep_ttl()))
        }
        ["get", key] => Line::Do(Operation::get(bytes(key)?)),
        ["delete", key] => Line::Do(Operation::delete(bytes(key)?)),
        ["increment", key] => Line::Do(Operation::increment(bytes(key)?, 1)),
        ["increment", key, by] => Line::Do(Operation::increment(bytes(key)?, delta(by)?)),
        ["increment", key, by, "ttl", ttl] => {
            Line::Do(Operation::increment_with_ttl(bytes(key)?, delta(by)?, args::ttl(ttl)?))
        }
        _ => {
            return Err("expected one of `if KEY version N`, `if KEY exists`, `if KEY absent`, \
                        `put KEY VALUE [ttl DURATION | keep-ttl]`, `get KEY`, `delete KEY`, \
                        `increment KEY [N [ttl DURATION]]`"
                .to_owned());
        }
    }))
}

/// The bytes that a word stands for.
pub fn bytes(word: &str) -> Result<Vec<u8>, String> {
    let none = "\"\"";
    let escaped = if word == none { "" } else { word };
    text::unescape(escaped).ok_or_else(|| {
        format!("{word:?} has an unknown backslash escape: use \\t, \\n, \\r, \\\\ or \\xNN")
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn lines_are_words_with_blanks_between_them() {
        let read = |line| parse(line).unwrap().unwrap();
        assert_eq!(read("if k version 7"), Line::IfVersion(b"k".to_vec(), 7));
        assert_eq!(read("  if\t{a}\\x20b exists "), Line::IfExists(b"{a} b".to_vec()));
        assert_eq!(read("if if absent"), Line::IfAbsent(b"if".to_vec()));
        assert_eq!(read("put k \"\""), Line::Do(Operation::put("k", "")));
        let options = PutOptions::new().ttl(Duration::from_secs(5));
        assert_eq!(read("put k v ttl 5s"), Line::Do(Operation::put_with("k", "v", options)));
        assert_eq!(read("get k"), Line::Do(Operation::get("k")));
        assert_eq!(read("delete k"), Line::Do(Operation::delete("k")));
        assert_eq!(read("increment k"), Line::Do(Operation::increment("k", 1)));
        assert_eq!(read("increment k -3"), Line::Do(Operation::increment("k", -3)));
        let kept = Operation::put_with("k", "v", PutOptions::new().keep_ttl());
        assert_eq!(read("put k v keep-ttl"), Line::Do(kept));
        let window = Operation::increment_with_ttl("k", 2, Duration::from_secs(60));
        assert_eq!(read("increment k 2 ttl 1m"), Line::Do(window));
        for nothing in ["", "  ", "# put k v", "#"] {
            assert_eq!(parse(nothing), Ok(None), "{nothing:?}");
        }
    }

    #[test]
    fn other_lines_are_refused() {
        for (line, said) in [
            ("frobnicate k", "expected one of"),
            ("put k", "expected one of"),
            ("put k two words", "expected one of"),
            ("if k version x", "not a version"),
            ("if k version -1", "not a version"),
            ("increment k x", "not an integer"),
            ("put k v ttl 5", "not a duration"),
            ("get \\q", "backslash"),
        ] {
            let why = parse(line).unwrap_err();
            assert!(why.contains(said), "{line}: {why}");
        }
    }
}
