//! Reads a plugin's configuration. It may be binary, so only the encoding of text is changed.

use std::{
    fs::File,
    io::{self, Read, Write},
    os::unix::ffi::OsStringExt,
    path::Path,
};

use raft_kv_proto::keyspace::MAX_CONFIG_BYTES;
use raft_kv_text::{escape, to_utf8};

use super::Session;
use crate::{Failure, args::Config};

/// The longest configuration as UTF-16 with a byte-order mark.
const MAX_FILE_BYTES: usize = 2 * MAX_CONFIG_BYTES + 2;

impl<W: Write> Session<'_, W> {
    /// The bytes of `--config` or `--config-file`, if one is given.
    pub(super) fn config(&self, given: Config) -> Result<Option<Vec<u8>>, Failure> {
        let (source, bytes) = match (given.config, given.config_file) {
            (Some(text), _) => ("--config".to_owned(), Ok(text.into_vec())),
            (None, Some(path)) => {
                let source = format!("--config-file {}", escape(&path.to_string_lossy()));
                (source, self.config_file(&path))
            }
            (None, None) => return Ok(None),
        };
        let bytes = bytes.and_then(|bytes| at_most(MAX_CONFIG_BYTES, bytes));
        bytes.map(Some).map_err(|error| Failure::BadUsage(format!("{source}: {error}")))
    }

    fn config_file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let input: Box<dyn Read> = match path.as_os_str() == "-" {
            true => Box::new(io::stdin()),
            false => Box::new(File::open(path)?),
        };
        let mut file = Vec::new();
        input.take(MAX_FILE_BYTES as u64 + 1).read_to_end(&mut file)?;
        let file = at_most(MAX_FILE_BYTES, file)?;
        let config = decode(&file)?;
        if config != file && !has_mark(&file) {
            self.warn("--config-file looks like UTF-16 text, and is passed as UTF-8");
        }
        Ok(config)
    }
}

fn at_most(limit: usize, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    if bytes.len() <= limit {
        return Ok(bytes);
    }
    Err(io::Error::other(format!(
        "a configuration has at most {MAX_CONFIG_BYTES} bytes; give larger data to the plugin in \
         commands"
    )))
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
