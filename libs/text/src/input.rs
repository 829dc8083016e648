//! Turns bytes into text. A byte-order mark selects UTF-8 or UTF-16; without a mark, the bytes are UTF-8.
//!
//! Invalid text is an error of the kind `InvalidData`, and no character is ever replaced. Text has no NUL:
//! this rule refuses UTF-32 and UTF-16 without a mark, which could otherwise pass as valid.

use std::{
    borrow::Cow,
    fs::File,
    io::{self, BufRead, Read},
    path::Path,
};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8};

/// The largest file that [`read`] takes.
pub const MAX_FILE_BYTES: u64 = 64 << 20;

/// A [`Reader`] decodes this much text at a time.
const PIECE_BYTES: usize = 8 << 10;

const HAS_NUL: &str = "the text has a NUL byte, so it is binary data, UTF-32, or UTF-16 without a \
                       byte-order mark: convert it to UTF-8";

/// Reads a whole file as [`decode`] does. The error does not name the file.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(File::open(path)?)
}

/// [`read`] for a stream, such as stdin.
pub fn read_from(input: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    input.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(invalid(format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20)));
    }
    decode(&bytes)
}

/// Names the line of a fault at this byte offset, and does not quote it: it may hold a secret.
pub fn fault_at(text: &str, offset: usize, fault: &str) -> String {
    let before = text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let line = text.lines().nth(before).unwrap_or_default();
    let is_pasted = |c: &char| !c.is_ascii() && !c.is_alphanumeric();
    let advice = line.chars().find(is_pasted).map(|character| {
        format!("; the line has the character U+{:04X}: retype it in ASCII", u32::from(character))
    });
    format!("line {}: {fault}{}", before + 1, advice.unwrap_or_default())
}

/// The text of these bytes, with each line end (CRLF, CR or LF) as a line feed.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    Ok(with_line_feeds(&to_utf8(bytes)?))
}

/// The text of these bytes, with its line ends as they are. UTF-8 is not copied.
pub fn to_utf8(bytes: &[u8]) -> io::Result<Cow<'_, str>> {
    let (encoding, mark_bytes) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark_bytes..]);
    text.filter(|text| !text.contains('\0')).ok_or_else(|| first_fault(bytes))
}

/// [`to_utf8`] for bytes that another program reads too, and only as UTF-8.
pub fn as_utf8(bytes: &[u8]) -> io::Result<&str> {
    match to_utf8(bytes)? {
        Cow::Borrowed(text) => Ok(text),
        Cow::Owned(_) => Err(invalid("the text is UTF-16: convert it to UTF-8".to_owned())),
    }
}

fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// The line and the cause of the first fault in invalid text.
fn first_fault(bytes: &[u8]) -> io::Error {
    let mut before = String::new();
    let cause = Reader::new(bytes).read_to_string(&mut before).expect_err("the text is invalid");
    invalid(format!("line {}: {cause}", with_line_feeds(&before).split('\n').count()))
}

/// [`to_utf8`] for input that may be larger than memory.
///
/// It gives all text before a fault and then the error, so the caller knows the fault's place.
pub struct Reader<R> {
    input: R,
    decoder: Decoder,
    piece: String,
    /// The bytes of `piece` that were read.
    position: usize,
    /// Set when `piece` is the last one: the end of the input, or a fault.
    end: Option<Result<(), String>>,
}

impl<R: BufRead> Reader<R> {
    /// Reads nothing yet.
    pub fn new(input: R) -> Self {
        let piece = String::with_capacity(PIECE_BYTES);
        Self { input, decoder: UTF_8.new_decoder(), piece, position: 0, end: None }
    }

    fn decode_piece(&mut self) -> io::Result<()> {
        let bytes = self.input.fill_buf()?;
        let is_last = bytes.is_empty();
        self.piece.clear();
        self.position = 0;
        let (result, used_bytes) =
            self.decoder.decode_to_string_without_replacement(bytes, &mut self.piece, is_last);
        self.input.consume(used_bytes);
        if let Some(nul) = self.piece.find('\0') {
            self.piece.truncate(nul);
            self.end = Some(Err(HAS_NUL.to_owned()));
        } else if let DecoderResult::Malformed(..) = result {
            let name = self.decoder.encoding().name();
            self.end = Some(Err(format!("the text is not valid {name}: convert it to UTF-8")));
        } else if is_last {
            self.end = Some(Ok(()));
        }
        Ok(())
    }
}

impl<R: BufRead> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.position == self.piece.len() {
            match &self.end {
                None => self.decode_piece()?,
                Some(Ok(())) => break,
                Some(Err(cause)) => return Err(invalid(cause.clone())),
            }
        }
        Ok(&self.piece.as_bytes()[self.position..])
    }

    fn consume(&mut self, count: usize) {
        self.position += count;
    }
}

impl<R: BufRead> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(buffer)?;
        self.consume(count);
        Ok(count)
    }
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn utf16(text: &str, split: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(split).collect()
    }

    fn encodings(text: &str) -> [Vec<u8>; 4] {
        let marked = format!("\u{feff}{text}");
        let [little, big] = [u16::to_le_bytes, u16::to_be_bytes].map(|split| utf16(&marked, split));
        [text.into(), marked.into(), little, big]
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for text in ["a = \"é𝄞\u{fffd}\"\nb\n", "a", ""] {
            for end in ["\n", "\r\n", "\r"] {
                for bytes in encodings(&text.replace('\n', end)) {
                    assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn invalid_text_is_refused_with_its_line_and_cause() {
        for (bytes, cause) in [
            (&b"a\r\nb\rcaf\xe9"[..], "line 3: the text is not valid UTF-8"),
            (b"\xef\xbb", "line 1: the text is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2: the text is not valid UTF-16LE"),
            (b"\xff\xfea\0\x34\xd8", "not valid UTF-16LE"),
            (b"\xff\xfe\x34\xd8a\0", "not valid UTF-16LE"),
            (b"\xfe\xff\xdd\x1e", "not valid UTF-16BE"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
            (b"\0\0\xfe\xff\0\0\0a", "UTF-32"),
            (b"d\x002\0", "UTF-16 without a byte-order mark"),
            (b"\0d\0\xe9", "UTF-16 without a byte-order mark"),
            (b"a\nb\0\n\0", "line 2: the text has a NUL"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause) && error.ends_with("to UTF-8"), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn text_that_has_to_be_utf8_may_have_a_mark() {
        let [plain, marked, little, big] = encodings("é");
        assert_eq!((as_utf8(&plain).unwrap(), as_utf8(&marked).unwrap()), ("é", "é"));
        for bytes in [little, big] {
            assert!(as_utf8(&bytes).unwrap_err().to_string().contains("is UTF-16"));
        }
    }

    #[test]
    fn a_stream_keeps_its_characters_and_line_ends_however_it_is_cut() {
        let text = "é\r\n𝄞".repeat(PIECE_BYTES);
        for bytes in encodings(&text) {
            for capacity in [1, 3, bytes.len()] {
                let input = BufReader::with_capacity(capacity, &bytes[..]);
                assert!(io::read_to_string(Reader::new(input)).unwrap() == text, "{capacity}");
            }
        }
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        assert_eq!(read("/dev/zero").unwrap_err().to_string(), "it is larger than 64 MiB");
    }
}
