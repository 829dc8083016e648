//! Ports that no other test and no outgoing connection takes.

use std::{
    collections::VecDeque,
    env,
    fs::{self, File},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU16, Ordering},
    },
};

/// Below the ephemeral port range. Otherwise a client that connects to a stopped node could be
/// assigned the node's own port, and block its restart.
const FIRST: u16 = 21_000;
const LAST: u16 = 31_000;

/// The locks of this process's last dropped ports. A cluster calls a dropped member's address for as
/// long as it runs, and another test's new node on that port would answer by joining the cluster.
static DROPPED: Mutex<VecDeque<Arc<File>>> = Mutex::new(VecDeque::new());
const MOST_DROPPED: usize = 128;

/// A port on 127.0.0.1 that is reserved even without a listener, and beyond the drop of this value.
#[derive(Debug)]
pub struct ReservedPort {
    number: u16,
    /// A file lock, which the system releases however the process exits.
    lock: Arc<File>,
}

impl ReservedPort {
    /// A free port.
    ///
    /// # Panics
    /// If there is none.
    pub fn take() -> Self {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let folder = env::temp_dir().join("raft-kv-test-ports");
        fs::create_dir_all(&folder).expect("the folder for temporary files is writable");
        // Processes start at different offsets to avoid collisions.
        let begin = (std::process::id() % 100) as u16 * 100;
        for _ in FIRST..LAST {
            let offset = begin.wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
            let number = FIRST + offset % (LAST - FIRST);
            let lock = File::create(folder.join(number.to_string()));
            let lock = lock.expect("the folder for temporary files is writable");
            if lock.try_lock().is_err() {
                continue;
            }
            if TcpListener::bind((Ipv4Addr::LOCALHOST, number)).is_ok() {
                return Self { number, lock: Arc::new(lock) };
            }
        }
        panic!("no port from {FIRST} to {LAST} is free");
    }

    pub fn number(&self) -> u16 {
        self.number
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.number).into()
    }
}

impl Drop for ReservedPort {
    fn drop(&mut self) {
        let mut dropped = DROPPED.lock().unwrap_or_else(PoisonError::into_inner);
        if dropped.len() == MOST_DROPPED {
            dropped.pop_front();
        }
        dropped.push_back(self.lock.clone());
    }
}
