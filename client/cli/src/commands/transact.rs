//! Transactions, from lines of text.

use raft_kv_client::{Call, Error, Objects, TransactionError};
use raft_kv_interface::Interface;
use raft_kv_text::{escape_bytes, escape_json};
use serde::de::IgnoredAny;
use serde_json::{Deserializer, json};

use super::{
    atomic::{bytes, or_stdin},
    object::interface_of,
};
use crate::{Failure, Printer, Remote, Result, args::Output, json};

/// The most characters of a line that an error quotes.
const QUOTED_CHARS: usize = 60;

#[derive(Debug)]
struct Line<'a> {
    text: &'a str,
    expect: Option<Expect>,
    action: Action<'a>,
}

#[derive(Debug)]
enum Expect {
    Prefix(Vec<u8>),
    Exact(Vec<u8>),
}

#[derive(Debug)]
enum Action<'a> {
    Method { key: String, name: &'a str, arguments: Arguments<'a> },
    Bytes(Box<Call>),
}

#[derive(Debug, PartialEq)]
enum Arguments<'a> {
    Json(&'a str),
    Pairs(Vec<(&'a str, String)>),
}

pub async fn transact(remote: &Remote, printer: &mut Printer, texts: Vec<String>) -> Result {
    let (texts, mut lines) = (or_stdin(texts)?, Vec::new());
    for (number, text) in (1..).zip(&texts) {
        let invalid = |why| format!("line {number}, {:?}: {why}", beginning(text));
        lines.extend(parse(text).map_err(invalid).map_err(Failure::BadUsage)?);
    }
    let client = remote.connect().await?;
    let (objects, mut interface, mut calls) = (client.objects(), None, Vec::new());
    for line in &lines {
        let call = line.action.call(&objects, &mut interface).await?;
        calls.push(match &line.expect {
            Some(Expect::Prefix(prefix)) => call.expecting(prefix),
            Some(Expect::Exact(answer)) => call.expecting_exactly(answer),
            None => call,
        });
    }
    let results = client.transact(calls).await.map_err(|failed| failure(failed, &lines))?;
    // A method's JSON is passed on as text, so that no number is rounded.
    let results = lines.iter().zip(results).map(|(line, result)| match line.action {
        Action::Method { .. } => escape_json(&String::from_utf8_lossy(&result)).to_string(),
        Action::Bytes(_) if printer.output == Output::Text => escape_bytes(&result),
        Action::Bytes(_) => {
            escape_json(&json::with_bytes(json!({}), "response", &result).to_string()).to_string()
        }
    });
    let results = Vec::from_iter(results);
    match printer.output {
        Output::Text => writeln!(printer.out, "{}", results.join("\n"))?,
        Output::Json => writeln!(printer.out, "{{\"results\":[{}]}}", results.join(","))?,
    }
    Ok(())
}

impl Action<'_> {
    /// The first method fetches the interface.
    async fn call(&self, objects: &Objects, known: &mut Option<Interface>) -> Result<Call> {
        let (key, name, arguments) = match self {
            Self::Bytes(call) => return Ok(Call::clone(call)),
            Self::Method { key, name, arguments } => (key, name, arguments),
        };
        let interface = match known {
            Some(interface) => interface,
            None => known.insert(interface_of(objects).await.map_err(without_objects)?.0),
        };
        let name = interface.sent_name(name);
        let arguments = match arguments {
            Arguments::Json(json) => (*json).to_owned(),
            Arguments::Pairs(pairs) => {
                interface.arguments(name, pairs.iter().map(|(name, value)| (*name, &**value)))
            }
        };
        Ok(objects.prepare(key, name, &arguments))
    }
}

fn without_objects(error: Error) -> Failure {
    let Error::OtherPlugin { .. } = error else { return error.into() };
    Failure::OtherPlugin(format!(
        "{error} (add --keyspace NAME, write 'KEY --command TEXT', or use `atomic` for keys and values)"
    ))
}

fn failure(TransactionError { call, error, .. }: TransactionError, lines: &[Line<'_>]) -> Failure {
    let Some(position) = call else { return error.into() };
    let line = &lines[position];
    let cause = match error {
        Error::Conflict { message } if line.expect.is_some() => Failure::Unexpected(message),
        error => error.into(),
    };
    Failure::InCall { position, line: beginning(line.text), cause: Box::new(cause) }
}

fn beginning(text: &str) -> String {
    match text.char_indices().nth(QUOTED_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// `None` for an empty line or a comment. A key such as `#general` begins no comment.
fn parse(text: &str) -> Result<Option<Line<'_>>, String> {
    let mut rest = text.trim_start();
    let key = match take_word(&mut rest) {
        "" | "#" => return Ok(None),
        key => bytes(key)?,
    };
    let (mut name, mut expect) = (take_word(&mut rest), None);
    if matches!(name, "--expect" | "--expect-exact") {
        expect = Some(match (name, take_word(&mut rest)) {
            ("--expect", prefix) => Expect::Prefix(bytes(prefix)?),
            (_, answer) => Expect::Exact(bytes(answer)?),
        });
        name = take_word(&mut rest);
    }
    let payload = || match name.ends_with("-hex") {
        true => {
            hex::decode(rest.trim_end()).map_err(|_| "give two hexadecimal digits for each byte")
        }
        false => Ok(rest.into()),
    };
    let action = match name {
        "--command" | "--command-hex" => Action::Bytes(Call::command(key, payload()?).into()),
        "--query" | "--query-hex" => Action::Bytes(Call::query(key, payload()?).into()),
        _ if name.is_empty() || name.starts_with(['-', '{']) => {
            return Err("expected 'KEY METHOD [NAME=VALUE]...', 'KEY --command TEXT' or \
                        'KEY --query TEXT', each call in quotes as one argument"
                .to_owned());
        }
        _ => {
            let key = String::from_utf8(key).map_err(|_| "an object's key must be UTF-8")?;
            let arguments = arguments(rest).map_err(|why| why + likely_cause(&key, rest))?;
            Action::Method { key, name, arguments }
        }
    };
    Ok(Some(Line { text, expect, action }))
}

/// Further advice for a line whose words after the method are no arguments.
fn likely_cause(key: &str, rest: &str) -> &'static str {
    match key {
        "if" | "put" | "increment" => "; for keys and values, use `atomic`",
        _ if rest.contains("--expect") => "; --expect goes right after the key",
        _ => "; in a key or a prefix, write a space as \\x20",
    }
}

fn arguments(mut rest: &str) -> Result<Arguments<'_>, String> {
    if rest.starts_with('{') {
        return Ok(Arguments::Json(rest));
    }
    let advice = "write each argument as NAME=VALUE, and text with spaces as NAME=\"two words\"";
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').ok_or(advice)?;
        if name.contains(char::is_whitespace) || after.starts_with('\'') {
            return Err(advice.to_owned());
        }
        // A value ends at the first space that is not inside JSON.
        let mut values = Deserializer::from_str(after).into_iter::<IgnoredAny>();
        let is_json = after.starts_with(['"', '[', '{']) && matches!(values.next(), Some(Ok(_)));
        let json_len = if is_json { values.byte_offset() } else { 0 };
        rest = &after[json_len..];
        let value = &after[..json_len + take_word(&mut rest).len()];
        pairs.push(match value.starts_with('"') {
            true => (name, serde_json::from_str(value).map_err(|_| advice)?),
            false => (name, value.to_owned()),
        });
    }
    Ok(Arguments::Pairs(pairs))
}

/// Removes the text up to the first space, and the spaces after it.
fn take_word<'a>(text: &mut &'a str) -> &'a str {
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    *text = rest.trim_start();
    word
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_may_have_spaces_inside_quotes_and_json() {
        let pairs = [("a", "x \"y\""), ("b", "[1, 2]"), ("c", ""), ("d", "{t}k"), ("e", "1=2")];
        assert_eq!(
            arguments(r#"a="x \"y\""  b=[1, 2] c= d={t}k e=1=2 "#),
            Ok(Arguments::Pairs(pairs.map(|(name, value)| (name, value.to_owned())).into()))
        );
    }

    #[test]
    fn only_a_lone_hash_begins_a_comment() {
        assert!(parse(" # ada close").unwrap().is_none() && parse(" ").unwrap().is_none());
        assert!(parse("#general close").unwrap().is_some());
    }

    #[test]
    fn malformed_lines_are_refused() {
        for (line, said) in [
            ("ada", "in quotes"),
            ("ada --expect", "in quotes"),
            ("ada {\"op\":1}", "--command"),
            ("put ada 5", "`atomic`"),
            ("ada taken --expect []", "after the key"),
            ("\"my show\" taken", "\\x20"),
            ("ada --comand x", "--command"),
            ("ada --query-hex 0", "hexadecimal"),
            ("\\xff close", "UTF-8"),
            ("ada greet who=Ada Lovelace n=1", "NAME=VALUE"),
            ("ada greet who='Ada'", "NAME=VALUE"),
            ("ada greet who=\"Ada", "NAME=VALUE"),
        ] {
            let why = parse(line).unwrap_err();
            assert!(why.contains(said), "{line}: {why}");
        }
    }
}
