//! How a write gets its sequence number.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_proto::v1::Once;
use tokio::time::timeout_at;
use tonic::{Response, Status};

use super::Cluster;
use crate::{
    error::{Error, Result},
    failure::{Misnumbered, SEQUENCE},
    identity,
    rpc::Connection,
    session::{LONGEST_VALIDITY, Ticket, VALIDITY_SLACK},
};

impl Cluster {
    /// A sequence number for a write of this key that begins now.
    pub fn ticket(&self, key: &[u8]) -> Ticket {
        self.ticket_at(key, self.routing.session_time(key, Instant::now()), identity::nonce())
    }

    /// Sequence numbers for writes of these keys that begin now.
    pub fn tickets<'a>(&self, keys: impl Iterator<Item = &'a [u8]> + Clone) -> Vec<Ticket> {
        let (unix_ms, nonce) = (self.routing.unix_ms(Instant::now()), identity::nonce());
        let ahead_ms = self.routing.ahead_ms(keys.clone());
        let ticket = |(key, ahead_ms)| self.ticket_at(key, unix_ms.saturating_add(ahead_ms), nonce);
        keys.zip(ahead_ms).map(ticket).collect()
    }

    /// Another sequence number for a write that the shard has refused. No attempt may have taken effect.
    pub fn renumber(&self, key: &[u8], refused: Once, cause: Misnumbered) -> Ticket {
        match cause {
            Misnumbered::Expired(unix_ms) => self.ticket_at(key, unix_ms, identity::nonce()),
            Misnumbered::Shared => {
                self.sessions.of(key, self.routing.slots()).leave(refused.session);
                self.ticket(key)
            }
        }
    }

    /// [`Cluster::call_within`] for a write of `key`, which gets its sequence number here.
    pub async fn write_within<Q, A, S, F>(
        self: &Arc<Self>,
        key: &[u8],
        time: Duration,
        request: impl Fn(Once) -> Q,
        send: S,
    ) -> Result<A>
    where
        Q: Clone,
        S: Fn(Connection, Q) -> F,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.await_turn(key, Instant::now() + time).await?;
        let mut ticket = self.ticket(key);
        let mut result = self.call_within(time, request(ticket.once()), &send).await;
        if matches!(&result, Err(Error::InvalidArgument { field, .. }) if field == SEQUENCE) {
            ticket = self.renumber(key, ticket.once(), Misnumbered::Shared);
            result = self.call_within(time, request(ticket.once()), &send).await;
        }
        ticket.end(&result);
        result.map(|called| called.answer)
    }

    /// A sequence number for a write of this key that begins at `unix_ms` by its shard's clock.
    fn ticket_at(&self, key: &[u8], unix_ms: u64, nonce: u32) -> Ticket {
        let validity = (self.request_timeout.min(LONGEST_VALIDITY) + VALIDITY_SLACK).as_millis();
        let validity = u64::try_from(validity).unwrap_or(u64::MAX);
        self.sessions.begin(key, self.routing.slots(), unix_ms.saturating_add(validity), nonce)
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
