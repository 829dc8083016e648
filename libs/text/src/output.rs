//! Text that is safe to show: keys, names and messages cannot steer a terminal or reorder a line.
//!
//! Control characters, Unicode's line separators and its bidirectional controls become visible
//! escapes. All programs escape here, and at the place where their output leaves.

use std::{
    borrow::Cow,
    fmt::{Display, Write as _},
    io::{self, Write},
};

/// The text on one line. Backslashes stay as they are, so escaping twice changes nothing.
pub fn escape(text: &str) -> Cow<'_, str> {
    replace(text, is_unsafe, push_escape)
}

/// As [`escape`], for a text whose line feeds are meant.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    replace(text, |character| character != '\n' && is_unsafe(character), push_escape)
}

/// Serialized JSON with the same value. JSON itself requires escapes only below U+0020.
pub fn escape_json(json: &str) -> Cow<'_, str> {
    let push = |text: &mut String, character: char| {
        // Writing to a string cannot fail.
        let _ = write!(text, "\\u{:04x}", u32::from(character));
    };
    replace(json, |character| character > ' ' && is_unsafe(character), push)
}

/// Any bytes on one line, and different for different bytes: a backslash is escaped too.
pub fn escape_bytes(bytes: &[u8]) -> String {
    escape_chunks(bytes, |character| character == '\\' || is_unsafe(character))
}

/// Writes a message to stderr, through [`escape_lines`], and ends its last line.
pub fn to_stderr(message: &dyn Display) {
    let message = message.to_string();
    // A closed stderr cannot be reported anywhere.
    let _ = writeln!(io::stderr(), "{}", escape_lines(message.trim_end_matches('\n')));
}

/// A writer that escapes as [`escape_lines`] does. Each write has to consist of whole characters;
/// other bytes are escaped one by one.
#[derive(Debug)]
pub struct Escaping<W>(pub W);

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = escape_chunks(bytes, |character| character != '\n' && is_unsafe(character));
        self.0.write_all(text.as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

fn is_unsafe(character: char) -> bool {
    // The rest are the property Bidi_Control, and the separators U+2028 and U+2029.
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

fn replace(
    text: &str,
    is_escaped: impl Fn(char) -> bool,
    push: impl Fn(&mut String, char),
) -> Cow<'_, str> {
    if !text.chars().any(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(2 * text.len());
    for character in text.chars() {
        match is_escaped(character) {
            true => push(&mut escaped, character),
            false => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

fn escape_chunks(bytes: &[u8], is_escaped: impl Fn(char) -> bool) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += &replace(chunk.valid(), &is_escaped, push_escape);
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

fn push_escape(text: &mut String, character: char) {
    push_bytes(text, character.encode_utf8(&mut [0; 4]).as_bytes());
}

/// Appends `\t`, `\n`, `\r`, `\\` or `\xNN` for each byte, none of which is another printable one.
fn push_bytes(text: &mut String, bytes: &[u8]) {
    text.extend(bytes.escape_ascii().map(char::from));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_escapes_what_could_steer_a_terminal() {
        for (text, line, lines, bytes) in [
            ("plain ü 😀 \"'", "plain ü 😀 \"'", "plain ü 😀 \"'", "plain ü 😀 \"'"),
            ("שלום 👩\u{200d}💻", "שלום 👩\u{200d}💻", "שלום 👩\u{200d}💻", "שלום 👩\u{200d}💻"),
            ("a\tb\r\nc", r"a\tb\r\nc", "a\\tb\\r\nc", r"a\tb\r\nc"),
            (r"a\x00", r"a\x00", r"a\x00", r"a\\x00"),
            ("\0\x1b[m\x7f", r"\x00\x1b[m\x7f", r"\x00\x1b[m\x7f", r"\x00\x1b[m\x7f"),
            ("\u{9b}", r"\xc2\x9b", r"\xc2\x9b", r"\xc2\x9b"),
            ("\u{202e}", r"\xe2\x80\xae", r"\xe2\x80\xae", r"\xe2\x80\xae"),
        ] {
            assert_eq!((&*escape(text), &*escape_lines(text)), (line, lines));
            assert_eq!(escape(line), line);
            assert_eq!(escape_bytes(text.as_bytes()), bytes);
            let mut written = Escaping(Vec::new());
            write!(written, "{text}").unwrap();
            assert_eq!(written.0, lines.as_bytes());
        }
        assert_eq!(escape_bytes(b"\xff\xc3"), r"\xff\xc3");
    }

    #[test]
    fn exactly_the_controls_and_separators_are_escaped() {
        let count = (char::MIN..=char::MAX).filter(|character| is_unsafe(*character)).count();
        assert_eq!(count, 65 + 12 + 2);
    }

    #[test]
    fn json_keeps_its_value_and_its_line_feeds() {
        let json = "{\"a\": \"\x7f\u{9b}\u{202e}\\n ü\"}\n";
        assert_eq!(escape_json(json), "{\"a\": \"\\u007f\\u009b\\u202e\\n ü\"}\n");
    }
}
