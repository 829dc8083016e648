//! Unpredictable bytes from a command's seed, and `getrandom` on top of them, for `rand` and `uuid`.

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng, SeedableRng};

/// Fills `bytes` from one of the seed's streams.
#[cfg_attr(not(any(target_arch = "wasm32", feature = "objects")), expect(dead_code))]
pub(crate) fn fill(seed: [u8; 32], stream: u64, bytes: &mut [u8]) {
    let mut generator = ChaCha20Rng::from_seed(seed);
    generator.set_stream(stream);
    generator.fill_bytes(bytes);
}

#[cfg(target_arch = "wasm32")]
mod backend {
    use std::sync::atomic::{AtomicU64, Ordering};

    /// The clean image resets it for each call. Lower streams are those of a context's generators.
    static STREAM: AtomicU64 = AtomicU64::new(1 << 32);

    /// The bytes that `ahash` draws for the keys of its maps, which work as well with fixed ones.
    const HASHER_KEYS_LEN: usize = 64;

    fn fill(bytes: &mut [u8]) -> Result<(), getrandom02::Error> {
        #[cfg(feature = "objects")]
        if crate::object::workflow::__private::fill_random(bytes) {
            crate::object::__private::note_drawn(bytes);
            return Ok(());
        }
        let seed = crate::imports::Backend::new().seed();
        #[cfg(feature = "objects")]
        let is_query = crate::object::note_entropy();
        #[cfg(not(feature = "objects"))]
        let is_query = seed == crate::random::NO_SEED;
        assert!(!is_query || bytes.len() == HASHER_KEYS_LEN, "{}", crate::random::NO_ENTROPY);
        super::fill(seed, STREAM.fetch_add(1, Ordering::Relaxed), bytes);
        #[cfg(feature = "objects")]
        crate::object::__private::note_drawn(bytes);
        Ok(())
    }

    getrandom02::register_custom_getrandom!(fill);

    // SAFETY: `getrandom` 0.3 and 0.4 reserve this name and signature for a custom backend.
    #[unsafe(no_mangle)]
    unsafe extern "Rust" fn __getrandom_v03_custom(
        start: *mut u8,
        len: usize,
    ) -> Result<(), getrandom::Error> {
        // SAFETY: `getrandom` passes a writable buffer of `len` bytes, which is initialised here first.
        let bytes = unsafe {
            start.write_bytes(0, len);
            std::slice::from_raw_parts_mut(start, len)
        };
        fill(bytes).map_err(|_| getrandom::Error::UNEXPECTED)
    }
}
