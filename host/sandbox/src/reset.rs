//! Resets one instance to its module's [`Image`], call after call.
//!
//! The first resets compare the whole memory, and so learn which pages the calls change. The others are then
//! [protected](super::protection) and left out. Pages are protected only right after a reset, so a protected
//! page always equals the image.

use wasmtime::{Global, Instance, Store};

use super::image::{BLOCK_BYTES, Image, memory};
use super::protection::Protection;
use super::state::GuestState;

/// Pages that are reset between two expiries of leases. That is some milliseconds of work, so the faults
/// which an expiry causes stay a fraction of it, and many writable pages are protected sooner than few.
const PAGES_PER_PERIOD: usize = 16_384;
/// The same before the first. An instance that is dropped earlier never pays for protection.
const PAGES_OF_FIRST_PERIOD: usize = 4_096;

pub(super) struct Reset {
    globals: Vec<Global>,
    writable: Vec<Page>,
    protection: Option<Protection>,
    pages_until_expiry: usize,
}

struct Page {
    number: usize,
    /// It was found changed in this period, and is now copied without a comparison.
    has_changed: bool,
}

impl Page {
    fn new(number: usize) -> Page {
        Page { number, has_changed: false }
    }
}

#[allow(unsafe_code)]
impl Reset {
    /// For an instance whose memory has the size of `image`.
    pub(super) fn new(store: &mut Store<GuestState>, instance: Instance, image: &Image) -> Reset {
        Reset {
            globals: image.globals_in(store, instance),
            writable: (0..image.memory_bytes() / BLOCK_BYTES).map(Page::new).collect(),
            protection: None,
            pages_until_expiry: PAGES_OF_FIRST_PERIOD,
        }
    }

    /// Resets the instance, and returns the bytes that were compared or copied.
    ///
    /// # Safety
    /// `store` is the one given to [`Reset::new`], and outlives this. Nothing else writes to its memory
    /// between calls.
    pub(super) unsafe fn run(
        &mut self,
        store: &mut Store<GuestState>,
        image: &Image,
    ) -> wasmtime::Result<usize> {
        if self.protection.as_ref().is_some_and(Protection::take_faults) {
            self.list_writable(|_| ());
        }
        let memory = memory(store);
        let bytes = memory.data_mut(&mut *store);
        assert_eq!(bytes.len(), image.memory_bytes(), "an instance that grew is dropped");
        let (blocks, _) = bytes.as_chunks_mut();
        for Page { number, has_changed } in &mut self.writable {
            // A page that never changes is never written, and so stays shared.
            *has_changed = *has_changed || image.differs(*number, &blocks[*number]);
            if *has_changed {
                image.copy(*number, &mut blocks[*number]);
            }
        }
        let visited = self.writable.len();
        self.pages_until_expiry = self.pages_until_expiry.saturating_sub(visited);
        if self.pages_until_expiry == 0 {
            self.pages_until_expiry = PAGES_PER_PERIOD;
            if self.protection.is_none() {
                // SAFETY: the caller's contract, and the loop above writes only to writable pages.
                self.protection = unsafe { Protection::new(store, memory) };
            }
            self.list_writable(Protection::expire);
        }
        image.set_globals(store, &self.globals)?;
        Ok(visited * BLOCK_BYTES)
    }

    /// Renews the leases of the changed pages, and lists those that are writable after `change`.
    fn list_writable(&mut self, change: fn(&mut Protection)) {
        let Some(protection) = &mut self.protection else { return };
        for page in self.writable.drain(..).filter(|page| page.has_changed) {
            protection.renew(page.number);
        }
        change(protection);
        self.writable.extend(protection.writable().map(Page::new));
    }
}
