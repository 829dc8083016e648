//! A copy of an instance's memory and mutable globals, and how it is put back.
//!
//! That is all the state of a [restorable](super::startup::Startup::is_restorable) module. Memory cannot
//! shrink, so an image fits only an instance whose memory is no larger than its own.

use wasmtime::{Global, Instance, Memory, Store, Val};

use super::abi;
use super::state::GuestState;

/// The unit of comparing and copying: a page of the operating system.
const BLOCK_BYTES: usize = 4 << 10;
const WASM_PAGE_BYTES: usize = 64 << 10;

/// Aligned to cache lines, which halves the time of a comparison.
#[derive(PartialEq)]
#[repr(align(64))]
struct Block([u8; BLOCK_BYTES]);

static ZEROS: Block = Block([0; BLOCK_BYTES]);

pub(super) struct Image {
    /// `None` stands for zeros: most of a stack and a heap.
    blocks: Vec<Option<Box<Block>>>,
    /// By name, since a kept instance may stem from an earlier loading of the same bytes.
    globals: Vec<(String, Val)>,
}

impl Image {
    pub(super) fn take(store: &mut Store<GuestState>, instance: Instance) -> Image {
        let (blocks, _) = memory(store).data(&*store).as_chunks();
        let blocks =
            blocks.iter().map(|block| (*block != ZEROS.0).then(|| Box::new(Block(*block))));
        let blocks = blocks.collect();
        let module = instance.module(&*store).clone();
        let globals = (module.exports())
            .filter(|export| export.name().starts_with(abi::GLOBAL_PREFIX))
            .map(|export| export.name())
            .map(|name| (name.to_owned(), global(store, instance, name).get(&mut *store)))
            .collect();
        Image { blocks, globals }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES
    }

    /// Gives an instance this state. Only blocks that differ are written, so untouched pages stay shared
    /// with the module and the kernel.
    ///
    /// # Errors
    /// If the memory may not grow to the image's size.
    pub(super) fn restore(
        &self,
        store: &mut Store<GuestState>,
        instance: Instance,
    ) -> wasmtime::Result<()> {
        let memory = memory(store);
        let missing = self.memory_bytes().checked_sub(store.data().limiter.granted_bytes);
        let missing = missing.expect("an instance that outgrew its image is dropped");
        if missing > 0 {
            memory.grow(&mut *store, (missing / WASM_PAGE_BYTES) as u64)?;
        }
        let (blocks, _) = memory.data_mut(&mut *store).as_chunks_mut();
        for (block, clean) in blocks.iter_mut().zip(&self.blocks) {
            let Block(clean) = clean.as_deref().unwrap_or(&ZEROS);
            if block != clean {
                *block = *clean;
            }
        }
        for (export, value) in &self.globals {
            global(store, instance, export).set(&mut *store, *value)?;
        }
        Ok(())
    }

    /// The blocks that are not all zeros, each with its address.
    pub(super) fn data(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let blocks = self.blocks.iter().enumerate();
        blocks.filter_map(|(place, block)| Some((place * BLOCK_BYTES, &block.as_ref()?.0[..])))
    }

    pub(super) fn has_globals_of(&self, other: &Image) -> bool {
        self.global_bits().eq(other.global_bits())
    }

    fn global_bits(&self) -> impl Iterator<Item = u128> {
        self.globals.iter().map(|(_, value)| match *value {
            Val::I32(value) => value.cast_unsigned().into(),
            Val::I64(value) => value.cast_unsigned().into(),
            Val::F32(bits) => bits.into(),
            Val::F64(bits) => bits.into(),
            Val::V128(bits) => bits.as_u128(),
            _ => unreachable!("a module with a mutable reference has no image"),
        })
    }
}

impl PartialEq for Image {
    fn eq(&self, other: &Image) -> bool {
        self.blocks == other.blocks && self.has_globals_of(other)
    }
}

fn memory(store: &Store<GuestState>) -> Memory {
    store.data().memory.expect("a checked module exports its memory")
}

fn global(store: &mut Store<GuestState>, instance: Instance, export: &str) -> Global {
    let global = instance.get_global(store, export);
    global.expect("the host added this export to this module")
}
