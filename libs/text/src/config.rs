//! Reads a plugin's configuration. It may be binary, so only the encoding of text is changed.

use std::io::{self, Read};

use crate::to_utf8;

/// The configuration in a file. `warn` is told of an encoding that had to be guessed.
///
/// # Errors
/// If it cannot be read, is damaged text, or comes to more than `max_bytes`.
pub fn read_config(
    input: impl Read,
    max_bytes: usize,
    warn: impl FnOnce(&str),
) -> io::Result<Vec<u8>> {
    // The longest configuration as UTF-16 with a byte-order mark.
    let max_file_bytes = 2 * max_bytes + 2;
    let mut file = Vec::new();
    if input.take(max_file_bytes as u64 + 1).read_to_end(&mut file)? > max_file_bytes {
        return Err(too_long(max_bytes));
    }
    let config = decode(&file)?;
    if config != file && !has_mark(&file) {
        warn("--config-file looks like UTF-16 text, and is passed as UTF-8");
    }
    bounded_config(config, max_bytes)
}

/// Passes a configuration through.
///
/// # Errors
/// If it is longer than `max_bytes`.
pub fn bounded_config(config: Vec<u8>, max_bytes: usize) -> io::Result<Vec<u8>> {
    if config.len() <= max_bytes { Ok(config) } else { Err(too_long(max_bytes)) }
}

fn too_long(max_bytes: usize) -> io::Error {
    io::Error::other(format!(
        "a configuration has at most {max_bytes} bytes; give larger data to the plugin in commands"
    ))
}

/// Text as UTF-8 without a byte-order mark, and anything else as it is.
fn decode(file: &[u8]) -> io::Result<Vec<u8>> {
    let is_text = |text: &str| text.chars().all(|c| !c.is_control() || c.is_ascii_whitespace());
    match to_utf8(file) {
        Ok(utf8) if str::from_utf8(&utf8).is_ok_and(is_text) => Ok(utf8.into_owned()),
        Err(error) if has_mark(file) => Err(error),
        _ => Ok(file.to_vec()),
    }
}

fn has_mark(file: &[u8]) -> bool {
    let marks: [&[u8]; 4] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff", b"\0\0\xfe\xff"];
    marks.iter().any(|mark| file.starts_with(mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_config_file_changes_only_in_the_encoding_of_text() {
        let texts: [&[u8]; 5] = [
            b"a\r\n",
            b"\xef\xbb\xbfa\r\n",
            b"\xff\xfea\0\r\0\n\0",
            b"\xfe\xff\0a\0\r\0\n",
            b"a\0\r\0\n\0",
        ];
        for file in texts {
            assert_eq!(decode(file).unwrap(), b"a\r\n", "{file:?}");
        }
        for binary in [&b""[..], b"\x01\0\x02\0", b"a\0b\0c", b"\xff\xfe\x01\0", b"caf\xe9"] {
            assert_eq!(decode(binary).unwrap(), binary);
        }
        for damaged in [&b"\xff\xfea\0b"[..], b"\xff\xfe\0\0a\0\0\0"] {
            assert!(decode(damaged).unwrap_err().to_string().contains("UTF-"));
        }
    }
}
