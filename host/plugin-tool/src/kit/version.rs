//! A version under test: the module of a source file, of a project, or in a file.

use std::{fs, path::Path};

use bytes::Bytes;
use raft_kv_engine::LocalPlugin;
use raft_kv_interface::{Interface, SECTION};
use raft_kv_sandbox::{ModuleHash, PluginEngine, PluginModule, custom_section};
use raft_kv_storage::Allowance;
use serde_json::Value;

use super::Result;
use crate::describe;
use crate::toolchain::{self, Profile};

/// Holds the machine code of each path's latest module.
const CACHE: &str = "target/test-kit";

pub(super) struct Version {
    pub(super) module: PluginModule,
    pub(super) interface: Interface,
    /// The interface as the module has it.
    pub(super) description: Value,
}

impl Version {
    pub(super) fn load(engine: &PluginEngine, path: &Path) -> Result<Self> {
        let mut bytes = if path.metadata()?.is_dir() {
            toolchain::compile(path, Profile::Release)?.1
        } else if path.extension().is_some_and(|kind| kind == "ts") {
            toolchain::compile_source(path)?
        } else {
            fs::read(path)?
        };
        if describe::lacks_interface(&bytes) {
            let module = PluginModule::compile(engine, &bytes)?;
            bytes = describe::with_interface(engine, &module, &bytes)??;
        }
        let section = custom_section(&bytes, SECTION)
            .ok_or("it is neither a .ts file, a project nor a module with objects")?;
        let (interface, description) =
            (Interface::parse(section)?, serde_json::from_slice(section)?);
        fs::create_dir_all(CACHE).map_err(|error| format!("cannot write {CACHE}: {error}"))?;
        let name = format!("{}.compiled", ModuleHash::of(path.as_os_str().as_encoded_bytes()));
        let module = toolchain::machine_code(engine, &bytes, &Path::new(CACHE).join(name))?;
        Ok(Version { module, interface, description })
    }

    pub(super) fn with(&self, allowance: Allowance, config: &Bytes) -> LocalPlugin<'_> {
        LocalPlugin::new(&self.module, &self.interface, allowance, config.clone())
    }
}
