//! UTF-8, UTF-16 and windows-1252 as in the WHATWG Encoding Standard.

use rquickjs::{Ctx, Result, TypedArray, convert::List};

/// The bytes 0x80 to 0x9f of windows-1252. All others are their code points.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

pub fn encode(ctx: Ctx<'_>, text: String) -> Result<TypedArray<'_, u8>> {
    TypedArray::new_copy(ctx, text)
}

/// The text, the number of bytes at the end that begin a character, and whether the others are valid.
type Decoded = (String, usize, bool);

pub fn decode(encoding: String, bytes: TypedArray<'_, u8>) -> List<Decoded> {
    // SAFETY: no JavaScript runs while the bytes are borrowed.
    let bytes = unsafe { bytes.as_bytes() }.unwrap_or_default();
    List(match &*encoding {
        "utf-8" => utf8(bytes),
        "utf-16le" => utf16(bytes, u16::from_le_bytes),
        "utf-16be" => utf16(bytes, u16::from_be_bytes),
        _ => (bytes.iter().copied().map(windows_1252).collect(), 0, true),
    })
}

fn utf8(bytes: &[u8]) -> Decoded {
    let is_unfinished = |count: &usize| {
        let end = str::from_utf8(&bytes[bytes.len() - count..]);
        end.is_err_and(|error| error.error_len().is_none())
    };
    let pending = (1..=bytes.len().min(3)).find(is_unfinished).unwrap_or(0);
    let bytes = &bytes[..bytes.len() - pending];
    match str::from_utf8(bytes) {
        Ok(text) => (text.to_owned(), pending, true),
        Err(_) => (String::from_utf8_lossy(bytes).into_owned(), pending, false),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Decoded {
    let mut units = Vec::from_iter(bytes.as_chunks().0.iter().copied().map(unit));
    units.pop_if(|last| (0xd800..0xdc00).contains(last));
    let pending = bytes.len() - 2 * units.len();
    match String::from_utf16(&units) {
        Ok(text) => (text, pending, true),
        Err(_) => (String::from_utf16_lossy(&units), pending, false),
    }
}

fn windows_1252(byte: u8) -> char {
    match byte {
        0x80..0xa0 => WINDOWS_1252.chars().nth(usize::from(byte - 0x80)).expect("it has 32"),
        _ => char::from(byte),
    }
}
