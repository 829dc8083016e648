//! Compiled modules as files, so that a module is compiled once and not at every start.
//!
//! Loading compiled code is unsafe, because it runs as part of the node. So an artifact records its
//! source module, the engine and its settings, and a checksum. A mismatched or damaged artifact is
//! refused, and the module is recompiled.

use std::{hash::Hash, io::Read};

use wasmtime::{Engine, Module};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::check::check;
use super::engine::PluginEngine;
use super::error::ModuleError;
use super::module::{ModuleHash, PluginModule};

/// An artifact's first bytes. The last one versions the instrumentation and this layout.
const MAGIC: [u8; 16] = *b"raftkv-compiled\x03";

/// Bytes before the code: the magic, engine and settings, module, checksum.
const HEADER_BYTES: usize = 16 + 16 + 32 + 16;

/// Why an artifact can not be used.
#[derive(Debug, thiserror::Error)]
pub enum ArtifactError {
    /// It is of another module, engine, or version.
    #[error("it was compiled from another module, or by another version of this program")]
    Other,
    /// The checksum does not match.
    #[error("it is damaged")]
    Damaged,
    /// Wasmtime cannot deserialize it.
    #[error("the engine refuses it: {0}")]
    Refused(wasmtime::Error),
    /// The module itself is refused.
    #[error(transparent)]
    Module(#[from] ModuleError),
}

impl PluginModule {
    /// The compiled code, for [`PluginModule::load`].
    ///
    /// # Errors
    /// If the engine cannot serialize it.
    pub fn artifact(&self) -> Result<Vec<u8>, ModuleError> {
        let module = self.pre().module();
        let code = module.serialize().map_err(ModuleError::Compile)?;
        let mut artifact = Vec::with_capacity(HEADER_BYTES + code.len());
        artifact.extend_from_slice(&MAGIC);
        artifact.extend_from_slice(&settings(module.engine()));
        artifact.extend_from_slice(&self.hash().0);
        artifact.extend_from_slice(&xxh3_128(&code).to_le_bytes());
        artifact.extend_from_slice(&code);
        Ok(artifact)
    }

    /// The module with these `bytes`, compiled earlier.
    ///
    /// # Errors
    /// If the artifact is not this module's, not this engine's, or damaged.
    pub fn load(
        engine: &PluginEngine,
        bytes: &[u8],
        artifact: &[u8],
    ) -> Result<PluginModule, ArtifactError> {
        let (header, code) = artifact.split_at_checked(HEADER_BYTES).ok_or(ArtifactError::Other)?;
        let hash = ModuleHash::of(bytes);
        let expected = origin_of(engine, hash);
        let (origin, checksum) = header.split_at(expected.len());
        if origin != expected {
            return Err(ArtifactError::Other);
        }
        if checksum != xxh3_128(code).to_le_bytes() {
            return Err(ArtifactError::Damaged);
        }
        let module = deserialize(engine.engine(), code)?;
        Ok(PluginModule::of(engine, (bytes, hash), check(bytes)?, &module)?)
    }

    /// Whether an artifact's header names this module and this engine. The code is not read.
    pub fn artifact_fits(engine: &PluginEngine, hash: ModuleHash, mut artifact: impl Read) -> bool {
        let mut header = [0; HEADER_BYTES];
        artifact.read_exact(&mut header).is_ok() && header.starts_with(&origin_of(engine, hash))
    }
}

/// The header of a module's artifact, up to the checksum.
fn origin_of(engine: &PluginEngine, hash: ModuleHash) -> Vec<u8> {
    [&MAGIC[..], &settings(engine.engine()), &hash.0].concat()
}

#[allow(unsafe_code)]
fn deserialize(engine: &Engine, code: &[u8]) -> Result<Module, ArtifactError> {
    // SAFETY: this program's `artifact` wrote these bytes into the node's own data folder, with the
    // same settings: the header says so and the engine checks again. The checksum shows that they
    // are unchanged. An attacker who can forge a file there can change the node's data and program
    // as well.
    unsafe { Module::deserialize(engine, code) }.map_err(ArtifactError::Refused)
}

/// Names the engine's version and all settings that compiled code depends on.
fn settings(engine: &Engine) -> [u8; 16] {
    let mut hasher = Xxh3::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hasher.digest128().to_le_bytes()
}
