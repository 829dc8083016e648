//! Text that is read byte by byte, with the number of its line and a bound on each record.

use std::io::{self, BufRead, ErrorKind};

/// Above the longest key and value with every byte escaped.
const MAX_RECORD_BYTES: usize = 64 << 20;

/// Its errors have no position; the caller adds that.
pub(super) struct Source<R> {
    input: R,
    position: Position,
}

struct Position {
    line: u64,
    is_after_return: bool,
    /// The bytes that were read of the current record.
    record_bytes: usize,
}

impl Position {
    fn pass(&mut self, byte: u8) {
        self.line += u64::from(byte == b'\r' || byte == b'\n' && !self.is_after_return);
        self.is_after_return = byte == b'\r';
        self.record_bytes += 1;
    }
}

impl<R: BufRead> Source<R> {
    pub(super) fn new(input: R) -> Self {
        Source { input, position: Position { line: 1, is_after_return: false, record_bytes: 0 } }
    }

    /// The line of the next byte. CRLF, CR and LF each end a line.
    pub(super) fn line(&self) -> u64 {
        self.position.line
    }

    pub(super) fn begin_record(&mut self) {
        self.position.record_bytes = 0;
    }

    pub(super) fn peek(&mut self) -> Result<Option<u8>, String> {
        Ok(self.input.fill_buf().map_err(unreadable)?.first().copied())
    }

    /// Skips the next byte if it is this one. It looks no further, where a fault may belong to the next record.
    pub(super) fn skip(&mut self, wanted: u8) -> Result<bool, String> {
        let is_next = self.peek()? == Some(wanted);
        if is_next {
            self.position.pass(wanted);
            self.input.consume(1);
        }
        Ok(is_next)
    }

    pub(super) fn skip_line_end(&mut self) -> Result<(), String> {
        let is_invalid = |error: io::Error| error.kind() == ErrorKind::InvalidData;
        // Invalid text after a lone CR is a fault of the next line.
        if self.skip(b'\r')? && self.input.fill_buf().is_err_and(is_invalid) {
            return Ok(());
        }
        self.skip(b'\n').map(drop)
    }

    pub(super) fn skip_while(&mut self, goes_on: impl FnMut(u8) -> bool) -> Result<(), String> {
        self.advance(goes_on, |_| {})
    }

    pub(super) fn take_while(
        &mut self,
        taken: &mut Vec<u8>,
        goes_on: impl FnMut(u8) -> bool,
    ) -> Result<(), String> {
        self.advance(goes_on, |bytes| taken.extend_from_slice(bytes))
    }

    /// Consumes bytes while `goes_on` accepts them, calling it once per byte.
    fn advance(
        &mut self,
        mut goes_on: impl FnMut(u8) -> bool,
        mut take: impl FnMut(&[u8]),
    ) -> Result<(), String> {
        loop {
            let buffer = self.input.fill_buf().map_err(unreadable)?;
            let mut count = 0;
            for &byte in buffer {
                if !goes_on(byte) {
                    break;
                }
                self.position.pass(byte);
                count += 1;
            }
            if self.position.record_bytes > MAX_RECORD_BYTES {
                let limit = MAX_RECORD_BYTES >> 20;
                return Err(format!("it is longer than {limit} MiB: is a closing quote missing?"));
            }
            take(&buffer[..count]);
            let is_over = count < buffer.len() || buffer.is_empty();
            self.input.consume(count);
            if is_over {
                return Ok(());
            }
        }
    }
}

pub(super) fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

/// A part of the input as text.
pub(super) fn text_of(part: Vec<u8>) -> String {
    String::from_utf8(part).expect("the input is UTF-8, and is split at ASCII bytes")
}

pub(super) fn unreadable(error: io::Error) -> String {
    match error.kind() {
        ErrorKind::InvalidData => error.to_string(),
        _ => format!("the input cannot be read: {error}"),
    }
}

/// The start of a text, in quotes and escaped, for a message.
pub(super) fn quoted(text: &str) -> String {
    const SHOWN_CHARACTERS: usize = 40;
    match text.char_indices().nth(SHOWN_CHARACTERS) {
        Some((end, _)) => format!("{:?}…", &text[..end]),
        None => format!("{text:?}"),
    }
}
