//! Write protection for an instance's memory, so that a reset visits only the pages in use.
//!
//! A write to a protected page raises a signal. Its handler makes the page writable, and the write is
//! repeated. That covers compiled code, wasmtime's bulk operations and host calls alike, and costs no fuel.
//! A fault takes as long as resetting a hundred pages, so a page stays writable for a *lease*, counted in
//! calls of [`Protection::expire`].
//!
//! Invariants:
//! - A page is writable if and only if it has a lease.
//! - Making all pages writable is always correct, and is the answer to every limit and failure.
//! - Only the thread that holds the store touches the leases. They are atomic for its signal handler.
//! - No system call writes to a plugin's memory: it would fail instead of raising the signal.

#![allow(unsafe_code)]

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicUsize, Ordering::Relaxed};

use wasmtime::{Memory, Store, unix::StoreExt};

use super::image::{BLOCK_BYTES, WASM_PAGE_BYTES};

/// The lease of a page that is writable only in case it is needed.
const SPARE_LEASE: u8 = 1;
/// The lease of a page that a reset found changed.
const CHANGED_LEASE: u8 = 2;
/// The lease of a page that faulted. It is long because a reset cannot see writes that cancel out, such as
/// those to reference counts.
const FAULTED_LEASE: u8 = 16;
/// A fault unprotects twice as many pages after this many in one call, so 32 MiB take at most 53 faults.
const FAULTS_PER_DOUBLING: usize = 4;
/// Runs of writable pages between calls, in one memory and in the process. Each costs two of the kernel's
/// mappings, of which a process gets 65,530 by default.
pub(super) const MAX_RUNS: usize = 128;
const MAX_TOTAL_RUNS: usize = 8_192;

static TOTAL_RUNS: AtomicUsize = AtomicUsize::new(0);

/// Dropping it makes all pages writable, as wasmtime's pool expects them.
pub(super) struct Protection {
    pages: Arc<Pages>,
    /// Its part of [`TOTAL_RUNS`].
    runs: usize,
}

struct Pages {
    address: usize,
    leases: Box<[AtomicU8]>,
    faults: AtomicUsize,
}

impl Protection {
    /// Covers the memory's present size, with all pages writable until the first expiry. `None` if the
    /// system's pages have another size than an image's blocks.
    ///
    /// # Safety
    /// It must be dropped before `store`, which must have no other. Outside of calls into `store`, only
    /// [writable](Self::writable) pages may be written.
    pub(super) unsafe fn new<T>(store: &mut Store<T>, memory: Memory) -> Option<Protection> {
        // SAFETY: it only reads a constant of the system.
        if unsafe { libc::sysconf(libc::_SC_PAGESIZE) } != BLOCK_BYTES as libc::c_long {
            return None;
        }
        let bytes = memory.data_mut(&mut *store);
        // Linux joins the pieces of a mapping again only if it was written to before it was split.
        for byte in bytes.iter_mut().step_by(WASM_PAGE_BYTES) {
            // SAFETY: the pointer comes from a reference.
            unsafe { (&raw mut *byte).write_volatile(*byte) };
        }
        let pages = Arc::new(Pages {
            address: bytes.as_mut_ptr().expose_provenance(),
            leases: (0..bytes.len() / BLOCK_BYTES).map(|_| AtomicU8::new(SPARE_LEASE)).collect(),
            faults: AtomicUsize::new(0),
        });
        let shared = Arc::clone(&pages);
        // SAFETY: the handler uses only atomics and system calls. `info` is the kernel's, and has an address
        // for this signal.
        unsafe {
            store.set_signal_handler(move |signal, info, _| {
                signal == libc::SIGSEGV && shared.handle_fault((*info).si_addr().addr())
            });
        }
        Some(Protection { pages, runs: 0 })
    }

    /// Whether a fault has made pages writable since this was last asked.
    pub(super) fn take_faults(&self) -> bool {
        self.pages.faults.swap(0, Relaxed) > 0
    }

    /// The numbers of the writable pages: all of them, if they would be too scattered.
    pub(super) fn writable(&mut self) -> impl Iterator<Item = usize> {
        self.reserve_runs(0);
        self.pages.runs(|lease| lease > 0).flatten()
    }

    /// Keeps a writable page so beyond the next expiry.
    pub(super) fn renew(&self, page: usize) {
        self.pages.leases[page].fetch_max(CHANGED_LEASE, Relaxed);
    }

    /// Shortens all leases by one, and protects the pages whose leases end.
    pub(super) fn expire(&mut self) {
        if !self.reserve_runs(1) {
            return;
        }
        let pages = &self.pages;
        if !pages.runs(|lease| lease == 1).all(|run| pages.set_access(run, libc::PROT_READ)) {
            return pages.unprotect_all();
        }
        for lease in &pages.leases {
            lease.store(lease.load(Relaxed).saturating_sub(1), Relaxed);
        }
    }

    /// Accounts for the runs of pages with leases above `floor`, or else makes all pages writable.
    fn reserve_runs(&mut self, floor: u8) -> bool {
        let runs = self.pages.runs(|lease| lease > floor).count();
        let replace = |total| Some(total - self.runs + runs).filter(|sum| *sum <= MAX_TOTAL_RUNS);
        let fits = runs <= MAX_RUNS && TOTAL_RUNS.try_update(Relaxed, Relaxed, replace).is_ok();
        match fits {
            true => self.runs = runs,
            false => self.release(),
        }
        fits
    }

    fn release(&mut self) {
        self.pages.unprotect_all();
        TOTAL_RUNS.fetch_sub(std::mem::take(&mut self.runs), Relaxed);
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        self.release();
    }
}

impl Pages {
    /// Whether the fault was on a protected page, which is then writable. Runs in a signal handler.
    fn handle_fault(&self, address: usize) -> bool {
        let page = address.wrapping_sub(self.address) / BLOCK_BYTES;
        if self.leases.get(page).is_none_or(|lease| lease.load(Relaxed) > 0) {
            return false;
        }
        // The shift is small: faults end once a span covers the memory.
        let span = 1 << (self.faults.fetch_add(1, Relaxed) / FAULTS_PER_DOUBLING);
        let first = page - page % span;
        let run = first..self.leases.len().min(first + span);
        if self.set_access(run.clone(), libc::PROT_READ | libc::PROT_WRITE) {
            for lease in &self.leases[run] {
                lease.fetch_max(SPARE_LEASE, Relaxed);
            }
        } else {
            self.unprotect_all();
        }
        self.leases[page].store(FAULTED_LEASE, Relaxed);
        true
    }

    /// This only joins mappings, so their limit cannot make it fail. Without memory it ends the process, as
    /// a failed allocation does: an unhandled fault would be recorded as the plugin's trap.
    fn unprotect_all(&self) {
        if !self.set_access(0..self.leases.len(), libc::PROT_READ | libc::PROT_WRITE) {
            let text = "out of memory: the kernel refused to make a plugin's memory writable\n";
            // SAFETY: the pointer and the length are those of `text`.
            unsafe { libc::write(libc::STDERR_FILENO, text.as_ptr().cast(), text.len()) };
            std::process::abort();
        }
        self.leases.iter().for_each(|lease| lease.store(SPARE_LEASE, Relaxed));
    }

    fn set_access(&self, run: Range<usize>, access: libc::c_int) -> bool {
        let start = std::ptr::with_exposed_provenance_mut(self.address + run.start * BLOCK_BYTES);
        // SAFETY: the pages lie in a linear memory, which neither moves nor shrinks while its store lives.
        // They stay readable, and the contract of `Protection::new` covers writes.
        unsafe { libc::mprotect(start, run.len() * BLOCK_BYTES, access) == 0 }
    }

    /// The runs of neighbouring pages whose leases pass a test.
    fn runs(&self, test: impl Fn(u8) -> bool) -> impl Iterator<Item = Range<usize>> {
        let (mut end, count) = (0, self.leases.len());
        std::iter::from_fn(move || {
            let passes = |page: &usize| test(self.leases[*page].load(Relaxed));
            let start = (end..count).find(passes)?;
            end = (start..count).find(|page| !passes(page)).unwrap_or(count);
            Some(start..end)
        })
    }
}
