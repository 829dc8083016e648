//! How a write gets its sequence number.

use std::time::Instant;

use tokio::time::timeout_at;

use super::Cluster;
use crate::{
    error::{Error, Result},
    session::{LONGEST_VALIDITY, Ticket, VALIDITY_SLACK},
};

impl Cluster {
    /// A sequence number for a write of this key that begins now.
    pub fn ticket(&self, key: &[u8]) -> Ticket {
        self.ticket_at(key, self.routing.session_time(key, Instant::now()))
    }

    /// Sequence numbers for writes of these keys that begin now.
    pub fn tickets<'a>(&self, keys: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<Ticket> {
        let unix_ms = self.routing.unix_ms(Instant::now());
        let ahead_ms = self.routing.ahead_ms(keys.clone());
        let ticket = |(key, ahead_ms)| self.ticket_at(key, unix_ms.saturating_add(ahead_ms));
        keys.zip(ahead_ms).map(ticket).collect()
    }

    /// A sequence number for a write of this key that begins at `unix_ms` by its shard's clock.
    pub fn ticket_at(&self, key: &[u8], unix_ms: u64) -> Ticket {
        let validity = (self.request_timeout.min(LONGEST_VALIDITY) + VALIDITY_SLACK).as_millis();
        let validity = u64::try_from(validity).unwrap_or(u64::MAX);
        self.sessions.begin(key, self.routing.slots(), unix_ms.saturating_add(validity))
    }

    /// Whether a write of this key needs [`Cluster::await_turn`] before it takes its number.
    pub fn must_wait(&self, key: &[u8]) -> bool {
        self.sessions.of(key, self.routing.slots()).is_blocked(key)
    }

    /// Waits until a new write of this key would fence off the abandoned ones of its tag.
    pub async fn await_turn(&self, key: &[u8], deadline: Instant) -> Result<()> {
        let session = self.sessions.of(key, self.routing.slots());
        timeout_at(deadline.into(), session.unblocked(key)).await.map_err(|_| {
            let message = "the write was not sent: it follows a cancelled one, and an earlier \
                           write of its slot has neither ended nor been dropped";
            Error::ResourceExhausted { message: message.to_owned() }
        })
    }
}
