//! Judges by the process's real memory whether more large work fits: the bound `node-memory-bytes`.
//!
//! The other bounds count what they know of. The kernel's figure also covers copies, RocksDB, the instances of
//! plugins, and pages that an allocator keeps. Each entrance of large work asks [`lacks_room`].
//!
//! Invariants:
//! - small work is never refused, and never reads the figure;
//! - an entrance with little under way admits work of any size, so a node whose memory stays high still serves;
//! - freed memory is returned to the system while the figure is high, so refusals end with their cause.

use std::{
    fs,
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;

/// Work of this size or more is large.
pub const LARGE_BYTES: usize = 256 << 10;
/// An entrance admits large work while its other work holds less than this. It is more than the earlier parts of
/// one request hold: the proposals of a batch, or the unsent pages of a scan.
const ASSURED_BYTES: usize = 32 << 20;
/// Half of the memory, but at most this, is kept for the copies that admitted work has yet to make.
const MOST_HEADROOM_BYTES: u64 = 2 << 30;
/// A reading is used for this long.
const READ_EVERY: Duration = Duration::from_millis(2);
/// The least pause between two releases.
const RELEASE_EVERY: Duration = Duration::from_millis(100);
/// A pause is also this many times as long as the release before it, which holds up a serving thread.
const PAUSE_FACTOR: u32 = 10;

static GAUGE: OnceLock<Gauge> = OnceLock::new();

/// Turns the bound on, for a process that may use `memory_bytes`. `release` has the allocators return their free
/// pages to the system. Only the first call has an effect.
pub fn limit_to(memory_bytes: u64, release: fn()) {
    GAUGE.get_or_init(|| Gauge::new(memory_bytes, heap_bytes, release));
}

/// Whether an entrance has to refuse or delay work of `bytes`, while its other work holds `other_bytes`.
pub fn lacks_room(bytes: usize, other_bytes: usize) -> bool {
    bytes >= LARGE_BYTES
        && other_bytes >= ASSURED_BYTES
        && GAUGE.get().is_some_and(|gauge| gauge.is_high(Instant::now()))
}

/// The resident memory that no file backs, and that the system therefore cannot take back.
fn heap_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes =
        status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.strip_suffix("kB"))?;
    Some(kibibytes.trim().parse::<u64>().ok()? << 10)
}

/// Compares the heap with its mark. It reads on demand, so an idle node does nothing for it.
struct Gauge {
    mark_bytes: u64,
    read: fn() -> Option<u64>,
    release: fn(),
    due: Mutex<Due>,
    was_high: AtomicBool,
}

/// The earliest times of the next reading and the next release.
struct Due {
    reading: Instant,
    release: Instant,
}

impl Gauge {
    fn new(memory_bytes: u64, read: fn() -> Option<u64>, release: fn()) -> Self {
        let now = Instant::now();
        Gauge {
            mark_bytes: memory_bytes - MOST_HEADROOM_BYTES.min(memory_bytes / 2),
            read,
            release,
            due: Mutex::new(Due { reading: now, release: now }),
            was_high: AtomicBool::new(false),
        }
    }

    /// No thread waits for another's reading: it takes the last one.
    fn is_high(&self, now: Instant) -> bool {
        if let Some(mut due) = self.due.try_lock()
            && now >= due.reading
        {
            due.reading = now + READ_EVERY;
            if self.measure() && now >= due.release {
                let began = Instant::now();
                (self.release)();
                due.release = now + RELEASE_EVERY.max(began.elapsed() * PAUSE_FACTOR);
                self.measure();
            }
        }
        self.was_high.load(Relaxed)
    }

    /// Whether the heap is above the mark. If it cannot be read, the last reading stands.
    fn measure(&self) -> bool {
        if let Some(bytes) = (self.read)() {
            self.was_high.store(bytes > self.mark_bytes, Relaxed);
        }
        self.was_high.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU64;

    use super::*;

    #[test]
    fn memory_is_high_only_while_a_release_does_not_lower_it() {
        static USED: AtomicU64 = AtomicU64::new(0);
        static FREED: AtomicU64 = AtomicU64::new(0);
        let read = || Some((USED.load(Relaxed) + FREED.load(Relaxed)) << 20);
        let gauge = Gauge::new(1 << 30, read, || FREED.store(0, Relaxed));
        let mut now = Instant::now();
        // MiB in use and freed; the verdict; the freed MiB that are still resident.
        for (used, freed, expected) in [
            (400, 100, (false, 100)),
            (400, 300, (false, 0)),
            (600, 100, (true, 0)),
            (500, 0, (false, 0)),
        ] {
            USED.store(used, Relaxed);
            FREED.store(freed, Relaxed);
            now += Duration::from_secs(3600);
            assert_eq!((gauge.is_high(now), FREED.load(Relaxed)), expected, "{used} MiB");
        }
    }

    #[test]
    fn a_large_machine_keeps_a_fixed_headroom() {
        let mark = |memory_bytes| Gauge::new(memory_bytes, heap_bytes, || ()).mark_bytes;
        assert_eq!([1_u64 << 30, 64 << 30].map(mark), [512_u64 << 20, 62 << 30]);
    }
}
