//! A file of commands as calls of the sandbox. `raft_kv_commands` has its syntax.

use std::{path::Path, time::Duration};

use bytes::Bytes;
pub use raft_kv_commands::CommandsError;
use raft_kv_commands::FIRST_KEY;
use raft_kv_sandbox::{Call, Environment, Seed};

use crate::{assertions::Assertions, start::Start};

/// The slot of all commands, unless they begin with a backup.
pub(super) const SLOT: u32 = 0;
/// Replicated time before the first command, in milliseconds since 1970.
pub(super) const START_MS: u64 = 1_700_000_000_000;

/// The content of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    /// Its commands, in order.
    pub commands: Vec<Command>,
    /// The replicated time at its end, in milliseconds since 1970.
    pub end_ms: u64,
    /// The keyspace before its first command.
    pub start: Start,
}

impl Script {
    /// Moves the commands to the slots and the time of another keyspace, which has this configuration.
    pub fn begin_at(&mut self, start: Start, config: &Bytes) {
        let (old_ms, new_ms) = (self.start.time_ms, start.time_ms);
        let moved = |time_ms: u64| new_ms.saturating_add(time_ms.saturating_sub(old_ms));
        for command in &mut self.commands {
            command.slot = start.slot_of(&command.key);
            command.time_ms = moved(command.time_ms);
            command.config = config.clone();
        }
        (self.end_ms, self.start) = (moved(self.end_ms), start);
    }

    /// The replicated time from the beginning of the file to a command.
    pub fn elapsed(&self, command: &Command) -> Duration {
        Duration::from_millis(command.time_ms.saturating_sub(self.start.time_ms))
    }
}

/// One command of a file, or a wake between them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// Its routing key.
    pub key: Bytes,
    /// The slot that it runs in.
    pub slot: u32,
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
            slot: SLOT,
            caller: None,
            config: Bytes::new(),
            payload,
            time_ms: START_MS,
            is_wake: false,
        }
    }

    /// Its call, as the only command of the log entry at `index`.
    pub(super) fn call(&self, index: u64) -> Call {
        let Command { key, slot, caller, config, payload, time_ms, is_wake } = self.clone();
        Call {
            slot,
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
            may_take_turn: false,
        }
    }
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
    let file = raft_kv_commands::read(path)?;
    let assertions = Assertions::of(&file.lines);
    let commands = file.lines.into_iter().map(|line| Command {
        key: line.key,
        caller: line.caller,
        time_ms: START_MS.saturating_add(line.elapsed_ms),
        ..Command::new(line.payload)
    });
    let end_ms = START_MS.saturating_add(file.elapsed_ms);
    Ok((Script { commands: commands.collect(), end_ms, start: Start::default() }, assertions))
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
            "  @key c",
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
