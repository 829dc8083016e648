//! Compiled modules as files, so that a module is compiled once and not at every start.
//!
//! Loading compiled code is unsafe, because it runs as part of the node. So an artifact records its
//! source module, the engine and its settings, and a checksum. A mismatched or damaged artifact is
//! refused, and the module is recompiled.
//!
//! ```text
//! magic | engine and settings | module's hash | code's hash | code | memory
//! ```
//!
//! Each of the last two parts begins with its length and checksum, so that another module can take the code
//! alone. The memory is empty unless the module is [split](super::split).

use std::{hash::Hash, io::Read};

use wasmtime::{Engine, Module};
use xxhash_rust::xxh3::Xxh3;

use super::check::check;
use super::engine::PluginEngine;
use super::error::{HostError, ModuleError};
use super::linked::Linked;
use super::module::{ModuleHash, PluginModule};

/// An artifact's first bytes. The last one versions the instrumentation and this layout.
const MAGIC: [u8; 16] = *b"raftkv-compiled\x04";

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
        let (code, code_hash) = (self.linked().code(), self.code_hash());
        let mut artifact =
            [&MAGIC[..], &settings(code.engine()), &self.hash().0, &code_hash.0].concat();
        for part in [Some(code), self.linked().memory()] {
            let part = part.map(Module::serialize).transpose().map_err(ModuleError::Compile)?;
            let part = part.unwrap_or_default();
            artifact.extend_from_slice(&(part.len() as u64).to_le_bytes());
            artifact.extend_from_slice(&checksum(code_hash, &part));
            artifact.extend_from_slice(&part);
        }
        Ok(artifact)
    }

    /// The module with these `bytes`, compiled earlier.
    ///
    /// # Errors
    /// If the artifact is not this module's, not this engine's, or damaged.
    pub fn load(
        engine: &PluginEngine,
        bytes: &[u8],
        mut artifact: &[u8],
    ) -> Result<PluginModule, ArtifactError> {
        let hash = ModuleHash::of(bytes);
        let header = Header::read(engine, &mut artifact).filter(|header| header.module == hash);
        let header = header.ok_or(ArtifactError::Other)?;
        let mut part = || header.read_part(&mut artifact).ok_or(ArtifactError::Damaged);
        let load = |part: &[u8]| deserialize(engine.engine(), part).map_err(ArtifactError::Refused);
        let (code, memory) = (load(&part()?)?, part()?);
        let memory = (!memory.is_empty()).then(|| load(&memory));
        let linked =
            Linked::new(engine, code, memory.transpose()?).map_err(ModuleError::Compile)?;
        Ok(PluginModule::of(engine, (bytes, hash), check(bytes)?, (linked, header.code)))
    }

    /// Whether an artifact's header names this module and this engine. The code is not read.
    pub fn artifact_fits(engine: &PluginEngine, hash: ModuleHash, mut artifact: impl Read) -> bool {
        Header::read(engine, &mut artifact).is_some_and(|header| header.module == hash)
    }
}

/// An artifact's code, if that has this hash and is undamaged. Its memory is not read.
pub(super) fn code_in(
    engine: &PluginEngine,
    hash: ModuleHash,
    mut artifact: impl Read,
) -> Option<Module> {
    let header = Header::read(engine, &mut artifact).filter(|header| header.code == hash)?;
    deserialize(engine.engine(), &header.read_part(&mut artifact)?).ok()
}

impl Linked {
    /// The same machine code in another engine with the same settings for it.
    pub(super) fn copy_to(&self, engine: &PluginEngine) -> Result<Linked, HostError> {
        let copy = |part: &Module| deserialize(engine.engine(), &part.serialize()?);
        let copied =
            || Linked::new(engine, copy(self.code())?, self.memory().map(copy).transpose()?);
        copied().map_err(HostError::Wasmtime)
    }
}

struct Header {
    module: ModuleHash,
    code: ModuleHash,
}

impl Header {
    /// `None` unless the artifact is of this version and engine.
    fn read(engine: &PluginEngine, artifact: &mut dyn Read) -> Option<Header> {
        if field(artifact)? != MAGIC || field(artifact)? != settings(engine.engine()) {
            return None;
        }
        Some(Header { module: ModuleHash(field(artifact)?), code: ModuleHash(field(artifact)?) })
    }

    /// The next part, unless it is damaged.
    fn read_part(&self, artifact: &mut dyn Read) -> Option<Vec<u8>> {
        let (length, expected) = (u64::from_le_bytes(field(artifact)?), field(artifact)?);
        let mut part = Vec::new();
        artifact.take(length).read_to_end(&mut part).ok()?;
        (checksum(self.code, &part) == expected).then_some(part)
    }
}

fn field<const BYTES: usize>(artifact: &mut dyn Read) -> Option<[u8; BYTES]> {
    let mut field = [0; BYTES];
    artifact.read_exact(&mut field).ok().map(|()| field)
}

fn checksum(code: ModuleHash, part: &[u8]) -> [u8; 16] {
    let mut hasher = Xxh3::new();
    hasher.update(&code.0);
    hasher.update(part);
    hasher.digest128().to_le_bytes()
}

#[allow(unsafe_code)]
fn deserialize(engine: &Engine, code: &[u8]) -> wasmtime::Result<Module> {
    // SAFETY: this program's `artifact` wrote these bytes into the node's own data folder, with the
    // same settings: the header says so and the engine checks again. The checksum shows that they
    // are unchanged. An attacker who can forge a file there can change the node's data and program
    // as well. The bytes of `copy_to` have never left the process.
    unsafe { Module::deserialize(engine, code) }
}

/// Names the engine's version and all settings that compiled code depends on.
fn settings(engine: &Engine) -> [u8; 16] {
    let mut hasher = Xxh3::new();
    engine.precompile_compatibility_hash().hash(&mut hasher);
    hasher.digest128().to_le_bytes()
}
