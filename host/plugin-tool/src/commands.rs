//! Files of commands, for trying a plugin: one command a line.
//!
//! A line `@key NAME` sets the routing key of the commands after it, `@caller NAME` their caller (`@caller`
//! alone: none), and `@step 250ms` the replicated time that passes before each of them. `@wait 10s`
//! lets more time pass once. `@answers` and `@fails` assert the result of the command above them.

use std::{path::Path, time::Duration};

use bytes::Bytes;
use raft_kv_sandbox::{Call, Environment, Seed};

use crate::assertions::{Assertions, Expected};

/// The slot that all commands run in.
pub(super) const SLOT: u32 = 0;
/// The routing key until a file sets another.
const FIRST_KEY: &[u8] = b"key";
/// The time between two commands until a file sets another, in milliseconds.
const FIRST_STEP_MS: u64 = 1_000;
/// Replicated time before the first command, in milliseconds since 1970.
pub(super) const START_MS: u64 = 1_700_000_000_000;

/// The content of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// Its commands, in order.
    pub commands: Vec<Command>,
    /// The replicated time at its end, in milliseconds since 1970.
    pub end_ms: u64,
}

/// One command of a file, or a wake between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Its routing key.
    pub key: Bytes,
    /// The name of the user who sends it, if any.
    pub caller: Option<Bytes>,
    /// The plugin's configuration when it runs.
    pub config: Bytes,
    /// Its bytes.
    pub payload: Bytes,
    /// Its replicated time, in milliseconds since 1970.
    pub time_ms: u64,
    /// Whether it is a wake.
    pub is_wake: bool,
}

impl Command {
    /// A command with the default key and time.
    pub fn new(payload: Bytes) -> Self {
        Command {
            key: Bytes::from_static(FIRST_KEY),
            caller: None,
            config: Bytes::new(),
            payload,
            time_ms: START_MS,
            is_wake: false,
        }
    }

    /// The replicated time since the beginning of the file.
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(self.time_ms.saturating_sub(START_MS))
    }

    /// Its call, as the only command of the log entry at `index`.
    pub(super) fn call(&self, index: u64) -> Call {
        let Command { key, caller, config, payload, time_ms, is_wake } = self.clone();
        Call {
            slot: SLOT,
            environment: Environment::configured(config),
            index,
            time_ms,
            position: 0,
            generation: 0,
            seed: Seed::At { group: 0, index, position: 0 },
            payload,
            key: Some(key),
            caller,
            is_wake,
        }
    }
}

/// Why a file of commands cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CommandsError {
    /// It cannot be read.
    #[error("cannot read {path}: {source}")]
    Read { path: String, source: std::io::Error },
    /// A line is not a command.
    #[error("{path}, line {line}: {problem}")]
    Line {
        path: String,
        /// Which line, from 1.
        line: usize,
        problem: &'static str,
    },
    /// The file has no commands.
    #[error(
        "{path} holds no command: write one a line, as text or as hex:00ff; lines that begin with \
         # are left out"
    )]
    Empty { path: String },
}

/// Reads a file of commands: the text of each line, or the bytes after `hex:`. Empty lines and
/// those that begin with `#` are left out.
///
/// # Errors
/// If the file cannot be read, a line is wrong, or there is no command.
pub fn read(path: &Path) -> Result<Script, CommandsError> {
    read_with_assertions(path).map(|(script, _)| script)
}

/// Reads a file of commands, and the results that it expects.
///
/// # Errors
/// As [`read`].
pub fn read_with_assertions(path: &Path) -> Result<(Script, Assertions), CommandsError> {
    let shown = path.display().to_string();
    let text = raft_kv_text::read(path)
        .map_err(|source| CommandsError::Read { path: shown.clone(), source })?;
    let mut commands = Vec::new();
    let (mut key, mut step_ms, mut time_ms) =
        (Bytes::from_static(FIRST_KEY), FIRST_STEP_MS, START_MS);
    let (mut caller, mut assertions) = (None, Assertions::default());
    for (line, text) in (1..).zip(text.lines()) {
        let text = text.trim_end();
        let wrong = |problem| CommandsError::Line { path: shown.clone(), line, problem };
        if let Some(name) = text.strip_prefix("@key ") {
            key = text_or_hex(name.trim_start()).map_err(wrong)?;
            if key.is_empty() {
                return Err(wrong("a routing key has at least one byte"));
            }
        } else if text == "@caller" {
            caller = None;
        } else if let Some(name) = text.strip_prefix("@caller ") {
            caller = Some(Bytes::copy_from_slice(name.trim_start().as_bytes()));
        } else if let Some(step) = text.strip_prefix("@step ") {
            step_ms = milliseconds(step)
                .ok_or_else(|| wrong("@step takes a duration such as 250ms or 5s"))?;
        } else if let Some(wait) = text.strip_prefix("@wait ") {
            let wait_ms = milliseconds(wait)
                .ok_or_else(|| wrong("@wait takes a duration such as 250ms or 5s"))?;
            time_ms = time_ms.saturating_add(wait_ms);
        } else if let Some(expected) = assertion(text) {
            expected.and_then(|expected| assertions.add(line, expected)).map_err(wrong)?;
        } else if text.starts_with('@')
            || text.trim_start().starts_with("@wait ")
            || assertion(text.trim_start()).is_some()
        {
            return Err(wrong(
                "expected @key NAME, @caller NAME, @step DURATION, @wait DURATION, @answers VALUE \
                 or @fails WORDS, not indented; write a command that begins with @ in hex",
            ));
        } else if !text.is_empty() && !text.starts_with('#') {
            time_ms = time_ms.saturating_add(step_ms);
            let payload = text_or_hex(text).map_err(wrong)?;
            assertions.add_command(line);
            commands.push(Command {
                key: key.clone(),
                caller: caller.clone(),
                time_ms,
                ..Command::new(payload)
            });
        }
    }
    match commands.is_empty() {
        true => Err(CommandsError::Empty { path: shown }),
        false => Ok((Script { commands, end_ms: time_ms }, assertions)),
    }
}

/// The expected result, if the line is an assertion.
fn assertion(line: &str) -> Option<Result<Expected, &'static str>> {
    let (word, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    let rest = rest.trim_start();
    match word {
        "@answers" if rest.starts_with("hex:") => Some(text_or_hex(rest).map(Expected::Bytes)),
        "@answers" => Some(Ok(Expected::Text(rest.to_owned()))),
        "@fails" => Some(Ok(Expected::Failure(rest.to_owned()))),
        _ => None,
    }
}

fn milliseconds(text: &str) -> Option<u64> {
    let duration = raft_kv_client::duration::parse(text.trim_start()).ok()?;
    Some(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

fn text_or_hex(text: &str) -> Result<Bytes, &'static str> {
    let Some(digits) = text.strip_prefix("hex:") else {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    };
    let bytes = hex::decode(digits.trim())
        .map_err(|_| "after hex: come pairs of the digits 0-9 and a-f")?;
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read_text(text: &str) -> Result<Vec<Command>, CommandsError> {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("commands.txt");
        fs::write(&file, text).unwrap();
        read(&file).map(|script| script.commands)
    }

    #[test]
    fn a_byte_order_mark_and_line_ends_are_not_a_part_of_a_command() {
        let plain = read_text("@key k\nadd 1\nadd 2\n").unwrap();
        for saved in ["\u{feff}@key k\r\nadd 1\r\nadd 2", "@key k\radd 1\radd 2\r"] {
            assert_eq!(read_text(saved).unwrap(), plain, "{saved:?}");
        }
    }

    #[test]
    fn a_line_is_a_command_as_text_or_in_hex() {
        let commands = read_text("# first\nadd 2\n\nhex:00fF\nhex:\n").unwrap();
        let payloads: Vec<&[u8]> = commands.iter().map(|command| &command.payload[..]).collect();
        assert_eq!(payloads, [&b"add 2"[..], &[0, 255], b""]);
    }

    #[test]
    fn keys_and_steps_hold_for_the_commands_after_them() {
        let commands =
            read_text("a\n@key alice\n@step 5ms\nb\nc\n@key hex:00\n@step 0s\nd").unwrap();
        let keys: Vec<&[u8]> = commands.iter().map(|command| &command.key[..]).collect();
        assert_eq!(keys, [&b"key"[..], b"alice", b"alice", &[0]]);
        let times: Vec<u64> = commands.iter().map(|command| command.time_ms - START_MS).collect();
        assert_eq!(times, [1000, 1005, 1010, 1010]);
        for wrong in [
            "@key\na",
            "@key hex:\na",
            "@step soon\na",
            "@other\na",
            "@wait\na",
            "@wait -1s\na",
            " @wait 1s",
        ] {
            assert!(
                matches!(read_text(wrong), Err(CommandsError::Line { line: 1, .. })),
                "{wrong}"
            );
        }
    }

    #[test]
    fn a_caller_holds_for_the_commands_after_it() {
        let commands = read_text("a\n@caller alice\nb\nc\n@caller\nd").unwrap();
        let callers: Vec<_> = commands.into_iter().map(|command| command.caller).collect();
        assert_eq!(callers, [None, Some("alice".into()), Some("alice".into()), None]);
    }

    #[test]
    fn what_is_no_command_is_told_with_its_line() {
        let error = read_text("a\nhex:0").unwrap_err().to_string();
        assert!(error.contains("line 2: after hex:"), "{error}");
        assert!(read_text("hex:zz").is_err());
        let error = read_text("# nothing\n").unwrap_err().to_string();
        assert!(error.contains("holds no command"), "{error}");
        assert!(matches!(read(Path::new("/nowhere/x")), Err(CommandsError::Read { .. })));
    }
}
