//! Stdout: lines for people as the work goes on, or one JSON object at its end.

use std::io::{self, Write};

use clap::ValueEnum;
use parking_lot::Mutex;
use raft_kv_text::{escape_json, escape_lines};
use serde_json::Value;

use super::Failure;

/// The warnings so far, while a command works towards a result in JSON.
static WARNINGS: Mutex<Option<Vec<String>>> = Mutex::new(None);

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Output {
    /// Text for people
    Text,
    /// One object
    Json,
}

impl Output {
    /// Runs a command. In JSON, its result and its warnings take the place of its lines.
    pub(super) fn of(
        self,
        command: impl FnOnce() -> Result<Value, Failure>,
    ) -> Result<(), Failure> {
        *WARNINGS.lock() = matches!(self, Output::Json).then(Vec::new);
        let mut result = command()?;
        let Some(warnings) = WARNINGS.lock().take() else { return Ok(()) };
        result["warnings"] = warnings.into();
        say(&escape_json(&result.to_string()))
    }
}

pub(super) fn is_json() -> bool {
    WARNINGS.lock().is_some()
}

pub(super) fn warn(text: &str) -> Result<(), Failure> {
    if let Some(warnings) = &mut *WARNINGS.lock() {
        warnings.push(text.to_owned());
    }
    say(&format!("warning: {text}"))
}

/// Writes lines to stdout. A closed pipe is not an error.
pub(super) fn say(text: &str) -> Result<(), Failure> {
    if is_json() {
        return Ok(());
    }
    match writeln!(io::stdout(), "{}", escape_lines(text)) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::Here(format!("cannot write to stdout: {error}")))
        }
        _ => Ok(()),
    }
}
