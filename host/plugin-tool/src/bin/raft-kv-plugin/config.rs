//! The flags that give the plugin a configuration and fuel.

use std::{
    fs::File,
    path::{Path, PathBuf},
    sync::Once,
};

use bytes::Bytes;
use clap::Args;
use raft_kv_plugin_tool::{
    assertions::Assertions,
    commands::{self, Script},
    start::new_keyspace_limits,
};
use raft_kv_proto::keyspace::MAX_CONFIG_BYTES;
use raft_kv_sandbox::{Executor, PluginEngine, PluginModule, Reuse};
use raft_kv_text::{bounded_config, read_config, to_stderr};
use raft_kv_topology::meta::MAX_FUEL_PER_COMMAND;

use super::Failure;

#[derive(Debug, Args)]
pub struct Configuration {
    /// The configuration that the plugin reads, at most 4 KiB
    #[arg(long, value_name = "TEXT")]
    config: Option<String>,
    /// A file with that configuration, which is passed byte for byte
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    config_file: Option<PathBuf>,
}

impl Configuration {
    /// Reads a file of commands, which are to run with this configuration.
    pub(super) fn commands(&self, path: &Path) -> Result<(Script, Assertions), Failure> {
        let config = self.bytes()?;
        let (mut script, assertions) = commands::read_with_assertions(path)
            .map_err(|error| Failure::Usage(error.to_string()))?;
        script.commands.iter_mut().for_each(|command| command.config = config.clone());
        Ok((script, assertions))
    }

    pub(super) fn is_given(&self) -> bool {
        self.config.is_some() || self.config_file.is_some()
    }

    pub(super) fn bytes(&self) -> Result<Bytes, Failure> {
        static WARNED: Once = Once::new();
        let warn =
            |warning: &str| WARNED.call_once(|| to_stderr(&format_args!("warning: {warning}")));
        let bytes = match &self.config_file {
            Some(path) => {
                File::open(path).and_then(|file| read_config(file, MAX_CONFIG_BYTES, warn)).map_err(
                    |error| format!("cannot read the configuration {}: {error}", path.display()),
                )
            }
            None => {
                bounded_config(self.config.clone().unwrap_or_default().into(), MAX_CONFIG_BYTES)
                    .map_err(|error| format!("--config is too long: {error}"))
            }
        };
        bytes.map(Bytes::from).map_err(Failure::Usage)
    }
}

#[derive(Debug, Default, Args)]
pub struct FuelLimit {
    /// The fuel of each call, such as 100000000 for the keyspace `default` [default: that of a new keyspace, or of the backup]
    #[arg(long, value_name = "N", requires = "module", value_parser = clap::value_parser!(u64).range(1..=MAX_FUEL_PER_COMMAND))]
    fuel: Option<u64>,
}

impl FuelLimit {
    /// Replaces the fuel of a script, if a limit is given.
    pub(super) fn set_in(&self, script: &mut Script) {
        if let Some(fuel) = self.fuel {
            script.start.limits.fuel_per_command = fuel;
        }
    }
}

/// Fails if a node would refuse the module with the configuration of these commands.
pub(super) fn validate(
    engine: &PluginEngine,
    module: &PluginModule,
    script: &Script,
) -> Result<(), Failure> {
    let Some(first) = script.commands.first() else { return Ok(()) };
    validate_bytes(engine, module, first.config.clone())
}

/// The same with this configuration.
pub(super) fn validate_bytes(
    engine: &PluginEngine,
    module: &PluginModule,
    config: Bytes,
) -> Result<(), Failure> {
    let mut executor = Executor::new(engine, Reuse::Never)?;
    let refusal = executor.validate_config(module, &new_keyspace_limits(), config)?;
    refusal.map_or(Ok(()), |refusal| Err(Failure::Plugin(refusal)))
}
