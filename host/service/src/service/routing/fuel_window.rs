//! Limits the expected fuel of the commands that this node has proposed to one shard.
//!
//! An applier serves many shards and cannot skip a committed command. So expensive commands wait here,
//! before the log, where they delay no other shard and their deadline can still drop them.

use std::time::Instant;

use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::timeout_at,
};

use crate::{bounds::Bound, service::ServiceError, wasm::MAX_ENTRY_COST};

/// Commands below this fuel, about 0.1 ms, bypass the window.
pub(in crate::service) const EXPENSIVE_FUEL: u64 = 100_000;

#[derive(Debug)]
pub(in crate::service) struct FuelWindow(Semaphore);

impl Default for FuelWindow {
    fn default() -> Self {
        FuelWindow(Semaphore::new(MAX_ENTRY_COST as usize))
    }
}

impl FuelWindow {
    /// Waits for room, in order of arrival. A proposal larger than the window takes all of it.
    pub(in crate::service) async fn enter(
        &self,
        fuel: u64,
        deadline: Instant,
    ) -> Result<Option<SemaphorePermit<'_>>, ServiceError> {
        if fuel == 0 {
            return Ok(None);
        }
        let room = self.0.acquire_many(fuel.min(MAX_ENTRY_COST) as u32);
        match timeout_at(deadline.into(), room).await {
            Ok(Ok(permit)) if Instant::now() < deadline => Ok(Some(permit)),
            _ => Err(ServiceError::of_bound(Bound::RequestTimeout)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn expensive_proposals_wait_for_each_other_and_cheap_ones_do_not() {
        let window = FuelWindow::default();
        let later = Instant::now() + Duration::from_secs(600);
        let first = window.enter(u64::MAX, later).await.unwrap();
        assert!(window.enter(EXPENSIVE_FUEL, later).now_or_never().is_none());
        assert!(window.enter(EXPENSIVE_FUEL, Instant::now()).await.is_err());
        assert!(window.enter(0, later).await.is_ok());
        drop(first);
        assert!(window.enter(MAX_ENTRY_COST, later).await.is_ok());
    }
}
