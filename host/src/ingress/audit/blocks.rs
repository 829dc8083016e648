//! Sums up the blocks of a restore, which would otherwise get a line each.
//!
//! A block that was written gets a line and opens a window. The blocks that follow in the window, from the same
//! user and connection and of the same backup, share one line at its end. A block that fails is never summed.

use std::{collections::HashMap, net::SocketAddr, time::Duration};

use parking_lot::Mutex;

pub(super) const WINDOW: Duration = Duration::from_secs(10);

/// The blocks that can share a line.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Series {
    pub(super) user: Option<String>,
    pub(super) caller: SocketAddr,
    pub(super) backup: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sum {
    pub(super) blocks: u64,
    pub(super) bytes: u64,
    pub(super) duration_ms: u64,
}

/// The open windows.
#[derive(Debug, Default)]
pub(super) struct Windows(Mutex<HashMap<Series, Sum>>);

impl Windows {
    /// Adds a block to its window. Without one, it opens one and returns false.
    pub(super) fn add(&self, series: &Series, bytes: u64, duration_ms: u64) -> bool {
        let mut windows = self.0.lock();
        let Some(sum) = windows.get_mut(series) else {
            windows.insert(series.clone(), Sum::default());
            return false;
        };
        sum.blocks += 1;
        sum.bytes += bytes;
        sum.duration_ms += duration_ms;
        true
    }

    pub(super) fn close(&self, series: &Series) -> Option<Sum> {
        self.0.lock().remove(series)
    }

    pub(super) fn open(&self) -> Vec<Series> {
        self.0.lock().keys().cloned().collect()
    }
}
