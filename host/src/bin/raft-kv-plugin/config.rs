//! The flags that give the plugin a configuration.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use bytes::Bytes;
use clap::Args;
use raft_kv::author::commands::{self, Script};
use raft_kv_proto::keyspace::MAX_CONFIG_BYTES;

use super::Failure;

#[derive(Debug, Args)]
pub struct Configuration {
    /// The configuration that the plugin reads, at most 4 KiB
    #[arg(long, value_name = "TEXT")]
    config: Option<String>,
    /// A file with that configuration, taken byte for byte
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,
}

impl Configuration {
    /// Reads a file of commands, which are to run with this configuration.
    pub(super) fn commands(&self, path: &Path) -> Result<Script, Failure> {
        let config = self.bytes()?;
        let mut script = commands::read(path).map_err(|error| Failure::Usage(error.to_string()))?;
        script.commands.iter_mut().for_each(|command| command.config = config.clone());
        Ok(script)
    }

    pub(super) fn is_given(&self) -> bool {
        self.config.is_some() || self.config_file.is_some()
    }

    pub(super) fn bytes(&self) -> Result<Bytes, Failure> {
        let mut bytes = self.config.clone().unwrap_or_default().into_bytes();
        if let Some(path) = &self.config_file {
            File::open(path)
                .and_then(|file| file.take(MAX_CONFIG_BYTES as u64 + 1).read_to_end(&mut bytes))
                .map_err(|error| {
                    Failure::Usage(format!(
                        "cannot read the configuration {}: {error}",
                        path.display()
                    ))
                })?;
        }
        if bytes.len() > MAX_CONFIG_BYTES {
            return Err(Failure::Usage(format!(
                "the configuration is too long: a node accepts at most {MAX_CONFIG_BYTES} bytes"
            )));
        }
        Ok(bytes.into())
    }
}
