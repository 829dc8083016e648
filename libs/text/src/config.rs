//! Reads a plugin's configuration. It may be binary, so no byte of it is changed.

use std::io::{self, Read};

use encoding_rs::Encoding;

/// The bytes of a file. `warn` is told of a byte-order mark, which an editor adds unseen.
///
/// # Errors
/// If the file cannot be read, or is longer than `max_bytes`.
pub fn read_config(
    input: impl Read,
    max_bytes: usize,
    warn: impl FnOnce(&str),
) -> io::Result<Vec<u8>> {
    let mut config = Vec::new();
    input.take(max_bytes as u64 + 1).read_to_end(&mut config)?;
    if let Some((encoding, _)) = Encoding::for_bom(&config) {
        warn(&format!(
            "--config-file begins with the byte-order mark of {}, and the plugin gets it byte for \
             byte; if the plugin reads text, save the file as UTF-8 without a mark",
            encoding.name()
        ));
    }
    bounded_config(config, max_bytes)
}

/// Passes a configuration through.
///
/// # Errors
/// If it is longer than `max_bytes`.
pub fn bounded_config(config: Vec<u8>, max_bytes: usize) -> io::Result<Vec<u8>> {
    if config.len() <= max_bytes {
        return Ok(config);
    }
    Err(io::Error::other(format!(
        "a configuration has at most {max_bytes} bytes; give larger data to the plugin in commands"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configuration_keeps_its_bytes_and_a_mark_gets_a_warning() {
        for mark in [&b""[..], b"\xff\xfe", b"\xfe\xff", b"\xef\xbb\xbf"] {
            for rest in [&b"\x64\0\x32\0"[..], b"a\r\n", b"\xe9", b""] {
                let (file, mut is_warned) = ([mark, rest].concat(), false);
                let config = read_config(&file[..], file.len(), |_| is_warned = true).unwrap();
                assert_eq!((config, is_warned), (file, !mark.is_empty()));
            }
        }
    }
}
