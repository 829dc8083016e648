//! Turns UTF-8 and UTF-16, with or without a byte-order mark, into plain UTF-8.
//!
//! Damaged text is an error of the kind `InvalidData`. No character is ever replaced.

use std::{
    borrow::Cow,
    fs::File,
    io::{self, BufRead, BufReader, Chain, Cursor, Read},
    path::Path,
};

/// The largest file that [`read`] takes.
pub const MAX_FILE_BYTES: u64 = 64 << 20;

/// Joins the bytes of a UTF-16 code unit.
type ByteOrder = fn([u8; 2]) -> u16;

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
    let utf8 = to_utf8(bytes)?;
    let unify = |text: &str| text.replace("\r\n", "\n").replace('\r', "\n");
    match str::from_utf8(&utf8) {
        Ok(text) => Ok(unify(text)),
        Err(error) => {
            let before = unify(&String::from_utf8_lossy(&utf8[..error.valid_up_to()]));
            let line = before.split('\n').count();
            Err(invalid(format!("line {line} is neither UTF-8 nor UTF-16; save it as UTF-8")))
        }
    }
}

/// Converts bytes as a [`Reader`] does. UTF-8 is not copied.
pub fn to_utf8(bytes: &[u8]) -> io::Result<Cow<'_, [u8]>> {
    if let (mark_bytes, None) = encoding(bytes)? {
        return Ok(Cow::Borrowed(&bytes[mark_bytes..]));
    }
    let mut utf8 = Vec::with_capacity(bytes.len() / 2);
    Reader::new(bytes)?.read_to_end(&mut utf8)?;
    Ok(Cow::Owned(utf8))
}

/// The length of the byte-order mark, and the byte order if the text is UTF-16.
fn encoding(start: &[u8]) -> io::Result<(usize, Option<ByteOrder>)> {
    let (little, big): (ByteOrder, ByteOrder) = (u16::from_le_bytes, u16::from_be_bytes);
    Ok(match start {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => {
            return Err(invalid("it is UTF-32; save it as UTF-8".into()));
        }
        [0xef, 0xbb, 0xbf, ..] => (3, None),
        [0xff, 0xfe, ..] => (2, Some(little)),
        [0xfe, 0xff, ..] => (2, Some(big)),
        // Text has no NUL, so these are two ASCII characters of UTF-16 without a mark.
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => (0, Some(little)),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => (0, Some(big)),
        _ => (0, None),
    })
}

/// A stream of text as UTF-8, for input that may be larger than memory.
///
/// Line ends stay as they are, because a quoted CSV field may contain them. Input that is not
/// UTF-16 passes unchecked, so that the caller can say which record is not UTF-8.
pub struct Reader<R> {
    input: BufReader<Chain<Cursor<Vec<u8>>, R>>,
    utf16: Option<ByteOrder>,
    /// Decoded text that is not yet read.
    pending: Cursor<Vec<u8>>,
}

impl<R: Read> Reader<R> {
    /// Reads the first bytes to find the encoding.
    pub fn new(mut input: R) -> io::Result<Self> {
        let mut start = Vec::new();
        input.by_ref().take(4).read_to_end(&mut start)?;
        let (mark_bytes, utf16) = encoding(&start)?;
        let input = BufReader::new(Cursor::new(start.split_off(mark_bytes)).chain(input));
        Ok(Self { input, utf16, pending: Cursor::default() })
    }

    /// Fills `pending` with the buffered characters, up to one that is damaged or not whole.
    fn decode_more(&mut self, join: ByteOrder) -> io::Result<()> {
        self.pending.set_position(0);
        self.pending.get_mut().clear();
        let units = self.input.fill_buf()?.as_chunks::<2>().0.iter().copied().map(join);
        let mut used_bytes = 0;
        for character in char::decode_utf16(units).map_while(Result::ok) {
            self.pending.get_mut().extend(character.encode_utf8(&mut [0; 4]).bytes());
            used_bytes += 2 * character.len_utf16();
        }
        self.input.consume(used_bytes);
        if used_bytes == 0 { self.decode_character(join) } else { Ok(()) }
    }

    /// Decodes one character into `pending`, or none at the end of the input.
    fn decode_character(&mut self, join: ByteOrder) -> io::Result<()> {
        let damaged = || invalid("its UTF-16 is damaged or cut short; save it as UTF-8".into());
        let Some(first) = self.next_unit()?.map(join) else { return Ok(()) };
        let is_pair = (0xd800..0xdc00).contains(&first);
        let second = if is_pair { self.next_unit()?.map(join) } else { None };
        let character = char::decode_utf16([first].into_iter().chain(second)).next();
        let character = character.and_then(Result::ok).ok_or_else(damaged)?;
        self.pending.get_mut().extend(character.encode_utf8(&mut [0; 4]).bytes());
        Ok(())
    }

    fn next_unit(&mut self) -> io::Result<Option<[u8; 2]>> {
        let mut bytes = self.input.by_ref().bytes();
        match (bytes.next().transpose()?, bytes.next().transpose()?) {
            (Some(first), Some(second)) => Ok(Some([first, second])),
            (None, _) => Ok(None),
            (Some(_), None) => Err(invalid("its UTF-16 ends within a character".into())),
        }
    }
}

impl<R: Read> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let Some(join) = self.utf16 else { return self.input.fill_buf() };
        if self.pending.fill_buf()?.is_empty() {
            self.decode_more(join)?;
        }
        self.pending.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        match self.utf16 {
            Some(_) => self.pending.consume(count),
            None => self.input.consume(count),
        }
    }
}

impl<R: Read> Read for Reader<R> {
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
    use super::*;

    fn utf16(text: &str, split: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(split).collect()
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        for text in ["a = \"é𝄞\"\nb\n", ""] {
            for mark in ["", "\u{feff}"] {
                for end in ["\n", "\r\n", "\r"] {
                    let saved = format!("{mark}{}", text.replace('\n', end));
                    let (little, big) =
                        (utf16(&saved, u16::to_le_bytes), utf16(&saved, u16::to_be_bytes));
                    for bytes in [saved.as_bytes(), &little, &big] {
                        assert_eq!(decode(bytes).unwrap(), text, "{bytes:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn damaged_text_is_refused_with_its_cause() {
        for (bytes, cause) in [
            (&b"a\r\nb\rcaf\xe9"[..], "line 3 is neither UTF-8 nor UTF-16"),
            (b"\xff\xfea\0b", "ends within a character"),
            (b"\xff\xfea\0\x34\xd8", "damaged or cut short"),
            (b"\xff\xfe\x34\xd8a\0", "damaged or cut short"),
            (b"\xff\xfe\x1e\xdd", "damaged or cut short"),
            (b"\xff\xfe\0\0a\0\0\0", "UTF-32"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn a_stream_keeps_its_line_ends_however_it_is_read() {
        let bytes = utf16("\u{feff}é\r\n𝄞", u16::to_le_bytes);
        let mut reader = Reader::new(&bytes[..]).unwrap();
        let (mut text, mut byte) = (Vec::new(), [0]);
        while reader.read(&mut byte).unwrap() == 1 {
            text.extend(byte);
        }
        assert_eq!(text, "é\r\n𝄞".as_bytes());
    }

    #[test]
    fn a_character_may_lie_across_two_buffers() {
        for start in ["ab", "abc"] {
            let text = start.to_owned() + &"𝄞".repeat(5000);
            assert_eq!(decode(&utf16(&text, u16::to_be_bytes)).unwrap(), text);
        }
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        assert_eq!(read("/dev/zero").unwrap_err().to_string(), "it is larger than 64 MiB");
    }
}
