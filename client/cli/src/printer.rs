//! Shows a command's results on stdout and its warnings on stderr, as text or as JSON.

use std::io::{self, Write};

use raft_kv_text::escape_json;
use serde_json::Value;

use crate::{Result, args::Output, progress::Progress};

/// A shared reference can warn; writing a result takes a mutable one.
pub struct Printer {
    pub output: Output,
    pub progress: Progress,
    pub out: Box<dyn Write>,
}

impl Printer {
    /// Warns people. With JSON output, stderr has nothing but the error.
    pub fn warn(&self, message: &str) {
        if self.output == Output::Text {
            self.progress.warn(message);
        }
    }

    /// Tells people a fact beside the results, on stderr.
    pub fn note(&self, message: &str) {
        if self.output == Output::Text {
            self.progress.note(message);
        }
    }

    /// Writes an answer: text, or JSON objects on a line each.
    pub fn print(&mut self, text: &str, objects: impl IntoIterator<Item = Value>) -> Result {
        match self.output {
            Output::Text => self.out.write_all(text.as_bytes())?,
            Output::Json => objects.into_iter().try_for_each(|object| self.json(&object))?,
        }
        Ok(())
    }

    /// Writes a value on a line of its own.
    pub fn json(&mut self, value: &Value) -> io::Result<()> {
        writeln!(self.out, "{}", escape_json(&value.to_string()))
    }
}
