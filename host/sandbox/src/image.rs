//! A copy of an instance's memory and mutable globals, and how it is put back.
//!
//! That is all the state of a [restorable](super::startup::Startup::is_restorable) module. Memory cannot
//! shrink, so an image fits only an instance whose memory is no larger than its own.

use std::sync::OnceLock;

use wasmtime::{Global, Instance, Memory, Store, Val};

use super::abi;
use super::state::GuestState;

/// The unit of comparing and copying: a page of the operating system.
pub(super) const BLOCK_BYTES: usize = 4 << 10;
pub(super) const WASM_PAGE_BYTES: usize = 64 << 10;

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
    /// The blocks in which a new instance differs, once one has been compared.
    initialised: OnceLock<Vec<usize>>,
}

impl Image {
    pub(super) fn take(store: &mut Store<GuestState>, instance: Instance) -> Image {
        let (blocks, _) = memory(store).data(&*store).as_chunks();
        let blocks =
            blocks.iter().map(|block| (*block != ZEROS.0).then(|| Box::new(Block(*block))));
        let blocks = blocks.collect();
        let module = instance.module(&*store).clone();
        let globals = (module.exports())
            .map(|export| export.name())
            .filter(|name| name.starts_with(abi::GLOBAL_PREFIX) || *name == abi::STACK_LEFT)
            .map(|name| (name.to_owned(), global(store, instance, name).get(&mut *store)))
            .collect();
        Image { blocks, globals, initialised: OnceLock::new() }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES
    }

    /// Gives this state to an instance in which no code has run, and returns the bytes copied. Only blocks
    /// that differ are touched, so the others stay shared with the module and the kernel.
    ///
    /// # Errors
    /// If the memory may not grow to the image's size.
    pub(super) fn install(
        &self,
        store: &mut Store<GuestState>,
        instance: Instance,
    ) -> wasmtime::Result<usize> {
        let memory = memory(store);
        let missing = self.memory_bytes().checked_sub(store.data().limiter.granted_bytes);
        let missing = missing.expect("an image has at least the initial memory");
        if missing > 0 {
            memory.grow(&mut *store, (missing / WASM_PAGE_BYTES) as u64)?;
        }
        let (blocks, _) = memory.data_mut(&mut *store).as_chunks_mut();
        let initialised = self.initialised.get_or_init(|| {
            (0..blocks.len()).filter(|number| self.differs(*number, &blocks[*number])).collect()
        });
        for number in initialised {
            self.copy(*number, &mut blocks[*number]);
        }
        let globals = self.globals_in(store, instance);
        self.set_globals(store, &globals)?;
        Ok(initialised.len() * BLOCK_BYTES)
    }

    pub(super) fn differs(&self, number: usize, block: &[u8; BLOCK_BYTES]) -> bool {
        *block != self.blocks[number].as_deref().unwrap_or(&ZEROS).0
    }

    pub(super) fn copy(&self, number: usize, block: &mut [u8; BLOCK_BYTES]) {
        match &self.blocks[number] {
            Some(clean) => block.copy_from_slice(&clean.0),
            None => block.fill(0),
        }
    }

    /// An instance's globals, in the order that [`set_globals`](Self::set_globals) takes.
    pub(super) fn globals_in(
        &self,
        store: &mut Store<GuestState>,
        instance: Instance,
    ) -> Vec<Global> {
        self.globals.iter().map(|(export, _)| global(store, instance, export)).collect()
    }

    pub(super) fn set_globals(
        &self,
        store: &mut Store<GuestState>,
        globals: &[Global],
    ) -> wasmtime::Result<()> {
        let mut pairs = globals.iter().zip(&self.globals);
        pairs.try_for_each(|(global, (_, value))| global.set(&mut *store, *value))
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

pub(super) fn memory(store: &Store<GuestState>) -> Memory {
    store.data().memory.expect("a checked module exports its memory")
}

fn global(store: &mut Store<GuestState>, instance: Instance, export: &str) -> Global {
    let global = instance.get_global(store, export);
    global.expect("the host added this export to this module")
}
