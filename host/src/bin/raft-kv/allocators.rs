//! The node's two allocators: mimalloc for Rust, and the C library's for RocksDB.

use std::ffi::{c_int, c_long};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// `mi_option_purge_delay` in `mimalloc.h`. The crate has no name for it.
const PURGE_DELAY: c_int = 15;
/// How long freed pages stay resident. mimalloc's default of a second adds a tenth to the peak of a burst.
const PURGE_DELAY_MS: c_long = 100;

/// Must run before any other thread.
pub fn tune() {
    purge_sooner();
    share_malloc_arenas();
}

/// Returns the free pages of both allocators to the system. Neither can use those of the other, and the C library
/// by itself returns only the end of its heap.
#[allow(unsafe_code)]
pub fn release() {
    // SAFETY: the call touches only free pages, and any thread may make it at any time.
    unsafe { mimalloc::sys::mi_arenas_purge() };
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: likewise.
        unsafe { libc::malloc_trim(0) };
    }
}

/// `MIMALLOC_PURGE_DELAY` still overrides the delay.
#[allow(unsafe_code)]
fn purge_sooner() {
    unsafe extern "C" {
        fn mi_option_set_default(option: c_int, value: c_long);
    }
    // SAFETY: the call only sets a number of the allocator, and no other thread runs yet.
    unsafe { mi_option_set_default(PURGE_DELAY, PURGE_DELAY_MS) };
}

/// RocksDB allocates with the C library, which gives threads arenas of their own. Any thread fills the block
/// cache, and space that one arena frees is of no use to another, so each could grow to the cache's size.
#[allow(unsafe_code)]
fn share_malloc_arenas() {
    #[cfg(target_env = "gnu")]
    {
        let arenas = (raft_kv::node::Resources::detect_cores() / 4).clamp(1, 8);
        // SAFETY: the call only sets a number of the allocator, and no other thread runs yet.
        unsafe { libc::mallopt(libc::M_ARENA_MAX, arenas as i32) };
    }
}
