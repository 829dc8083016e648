//! The flags that give a plugin its configuration.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::ffi::OsStringExt,
    path::Path,
};

use raft_kv_proto::keyspace::MAX_CONFIG_BYTES;
use raft_kv_text::{bounded_config, escape, read_config};

use crate::{Failure, Printer, Result, args::Config};

/// The bytes of `--config` or `--config-file`, if one is given.
pub fn config_bytes(printer: &Printer, given: Config) -> Result<Option<Vec<u8>>> {
    let (source, bytes) = match (given.config, given.config_file) {
        (Some(text), _) => {
            ("--config".to_owned(), bounded_config(text.into_vec(), MAX_CONFIG_BYTES))
        }
        (None, Some(path)) => {
            let source = format!("--config-file {}", escape(&path.to_string_lossy()));
            (source, config_file(printer, &path))
        }
        (None, None) => return Ok(None),
    };
    bytes.map(Some).map_err(|error| Failure::BadUsage(format!("{source}: {error}")))
}

fn config_file(printer: &Printer, path: &Path) -> io::Result<Vec<u8>> {
    let input: Box<dyn Read> = match path.as_os_str() == "-" {
        true => Box::new(io::stdin()),
        false => Box::new(File::open(path)?),
    };
    read_config(input, MAX_CONFIG_BYTES, |warning| printer.warn(warning))
}
