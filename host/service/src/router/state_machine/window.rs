//! Makes the shards of a large batch take turns, so that their proposals do not refuse each other.
//!
//! A shard has one proposal in flight, and counts only that. So a stuck shard leaves most of the window to the others.

use std::slice;

use raft_lite::Command;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::memory_of;
use crate::{RequestLimits, writes::PROPOSAL_BYTES};

const WINDOW_BYTES: usize = RequestLimits::BATCH_WINDOW_BYTES;

/// It has no semaphore if the whole batch fits.
pub(super) struct BatchWindow(Option<Semaphore>);

impl BatchWindow {
    pub(super) fn new(batch_bytes: usize) -> Self {
        BatchWindow((batch_bytes > WINDOW_BYTES).then(|| Semaphore::new(WINDOW_BYTES)))
    }

    /// Waits for the turn of one shard's commands. The turns before it end at the batch's deadline.
    pub(super) async fn enter(&self, commands: &[Command]) -> Option<SemaphorePermit<'_>> {
        let window = self.0.as_ref()?;
        let alone = commands.iter().map(|command| memory_of(slice::from_ref(command)));
        let bytes = alone.fold(PROPOSAL_BYTES, usize::max).min(memory_of(commands));
        window.acquire_many(bytes.min(WINDOW_BYTES) as u32).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::iter;

    use futures::FutureExt;

    use super::*;

    /// How many shards with such commands run at once, of at most 100.
    fn at_once(count: usize, bytes: usize) -> usize {
        let window = BatchWindow::new(64 << 20);
        let command = Command { payload: vec![0; bytes].into(), ..Command::default() };
        let commands = vec![command; count];
        let turns = iter::from_fn(|| window.enter(&commands).now_or_never());
        Vec::from_iter(turns.take(100)).len()
    }

    #[test]
    fn a_shard_takes_as_much_of_the_window_as_its_largest_proposal() {
        assert_eq!([at_once(1, 8 << 20), at_once(4, 8 << 20)], [2, 2]);
        assert_eq!(at_once(16_000, 1000), 20);
        assert_eq!(at_once(10, 1000), 100);
    }
}
