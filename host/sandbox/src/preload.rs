//! Bakes the memory left by a command into a module, so that no node repeats that work.

use wasm_encoder::{ConstExpr, DataSection, MemorySection, MemoryType, Module, RawSection};
use wasmparser::Payload;

use super::engine::PluginEngine;
use super::error::{FailureKind, HostError, PluginFailure};
use super::image::Image;
use super::instance::{Ended, Instance, Visit};
use super::limits::Limits;
use super::memory::MemoryStorage;
use super::module::PluginModule;
use super::sections::payloads;
use super::state::{Call, Entry, Job};

const PAGE_BYTES: usize = 64 << 10;

/// A module after a command, and that command's response.
pub struct Preloaded {
    /// The module's bytes, with other initial data.
    pub module: Vec<u8>,
    /// The response.
    pub response: bytes::Bytes,
}

impl PluginModule {
    /// Runs `call` on empty storage, and puts the memory that it leaves into `bytes`, which are this
    /// module's. That requires a module without initialisers, whose state between calls is its memory alone.
    ///
    /// # Errors
    /// If this machine failed, or `engine` has no room for another executor.
    pub fn preload(
        &self,
        engine: &PluginEngine,
        bytes: &[u8],
        (call, limits): (Call, Limits),
    ) -> Result<Result<Preloaded, PluginFailure>, HostError> {
        let _seat = engine.take_seat()?;
        let refused = |message| Ok(Err(PluginFailure::of(FailureKind::BadCall, message)));
        let startup = &self.info().startup;
        let is_counted = |payload| matches!(payload, Payload::DataCountSection { .. });
        if startup.has_initialisers() || !startup.is_restorable || payloads(bytes).any(is_counted) {
            return refused("its state is more than its memory");
        }
        let mut instance = match Instance::bare(self, limits) {
            Ok(instance) => instance,
            Err(Ended::Plugin(failure)) => return Ok(Err(failure)),
            Err(Ended::Host(error)) => return Err(error),
        };
        let before = instance.image();
        let mut job = Job::new(Entry::Apply, vec![call], Box::new(MemoryStorage::default()));
        let (visit, after) = (instance.visit(&mut job)?, instance.image());
        match (visit, job.results.pop()) {
            (Visit::Trapped(failure), _) | (_, Some(Err(failure))) => Ok(Err(failure)),
            (Visit::Returned, Some(Ok(response))) if after.has_globals_of(&before) => {
                Ok(Ok(Preloaded { module: with_memory(bytes, &after), response }))
            }
            _ => refused("it did not end the command cleanly"),
        }
    }
}

/// Replaces the module's initial memory with `image`. The module must have a data section.
fn with_memory(bytes: &[u8], image: &Image) -> Vec<u8> {
    let mut module = Module::new();
    for payload in payloads(bytes) {
        match (&payload, payload.as_section()) {
            (Payload::MemorySection(_), _) => {
                module.section(MemorySection::new().memory(MemoryType {
                    minimum: (image.memory_bytes() / PAGE_BYTES) as u64,
                    maximum: None,
                    memory64: false,
                    shared: false,
                    page_size_log2: None,
                }))
            }
            (Payload::DataSection(_), _) => {
                let mut data = DataSection::new();
                for (offset, block) in image.data() {
                    data.active(0, &ConstExpr::i32_const(offset as i32), block.iter().copied());
                }
                module.section(&data)
            }
            (_, Some((id, range))) => module.section(&RawSection { id, data: &bytes[range] }),
            (_, None) => continue,
        };
    }
    module.finish()
}
