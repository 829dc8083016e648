//! Free heap for a module's clean image. A call that grows the memory costs the next call a new instance, so
//! the memory grows once, before the image is taken.

use std::arch::wasm32::memory_size;
use std::hint::black_box;
use std::sync::atomic::{AtomicBool, Ordering};

const PAGE_BYTES: usize = 64 << 10;
/// The least free heap, if the image has room for it.
const FREE_BYTES: usize = 512 << 10;
/// The memory grows to a multiple of this size, since a node counts no instance as smaller.
const STEP_BYTES: usize = 1 << 20;
/// More than the allocator adds to a request.
const OVERHEAD_BYTES: usize = 1 << 10;
/// The host keeps no larger image of a module without initialisers.
const WARM_UP_BYTES: usize = 2 << 20;

static IS_RESERVED: AtomicBool = AtomicBool::new(false);

/// Reserves the free heap before the first pull, unless the image has it already.
#[inline]
pub fn reserve_once() {
    if !IS_RESERVED.load(Ordering::Relaxed) {
        reserve(WARM_UP_BYTES);
    }
}

/// Leaves free heap, and grows the memory to at most `most_bytes` for it. A repeated call grows the memory only
/// if the free heap has been used since.
#[cold]
pub fn reserve(most_bytes: usize) {
    IS_RESERVED.store(true, Ordering::Relaxed);
    // That allocator never splits a free block.
    if cfg!(feature = "small-allocator") {
        return;
    }
    let size = || memory_size::<0>() * PAGE_BYTES;
    let room_below = |end: usize| end.min(most_bytes).saturating_sub(size() + OVERHEAD_BYTES);
    let allocate = |bytes: usize| black_box(Vec::<u8>::with_capacity(bytes));
    let _least = allocate(FREE_BYTES.min(room_below(most_bytes)));
    let _rest = allocate(room_below(size().next_multiple_of(STEP_BYTES)));
}
