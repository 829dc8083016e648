//! A node's connections for watches and waiting queries.
//!
//! Such a call holds an HTTP/2 stream for long, and an unread watch holds flow-control credit. So
//! they stay off the connection of the other requests, and each has a [`Seat`] on a connection
//! that has streams and credit enough for all its seats.

use std::sync::{Arc, Mutex, PoisonError, Weak};

use raft_kv_tls::Connector;
use tonic::transport::Endpoint as Transport;

use super::link::{CurrentLink, Dialer, Link};

/// Nodes allow at least 128 streams, and RFC 9113 (6.5.2) recommends at least 100 to proxies.
const SEATS: usize = 100;
/// The most that an unread watch buffers: two full batches.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// Far above the sum of the stream windows, which bound the memory: `h2` closes a connection
/// once the overhead of its unread short frames reaches half of this.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
const _: () = assert!(SEATS as u32 * STREAM_WINDOW_BYTES < CONNECTION_WINDOW_BYTES);

/// A reservation for one call on a connection, released on drop.
pub(crate) type Seat = Arc<Link>;

#[derive(Debug)]
pub(crate) struct LongCalls {
    dialer: Dialer,
    /// A further connection closes with its last seat.
    connections: Mutex<Vec<Weak<Link>>>,
    /// Keeps the first connection open between calls.
    kept: CurrentLink,
}

impl LongCalls {
    pub fn new(connector: &Connector, transport: Transport) -> Self {
        let transport = transport
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
        let dialer = Dialer::new(connector, transport);
        Self { kept: CurrentLink::new(dialer.clone(), None), dialer, connections: Mutex::default() }
    }

    pub fn seat(&self) -> Seat {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        let first = self.kept.get();
        if Arc::strong_count(&first) <= SEATS {
            return first;
        }
        connections.retain(|open| open.upgrade().is_some_and(|open| !open.is_retired()));
        let mut with_room = connections.iter().filter(|open| open.strong_count() < SEATS);
        if let Some(seat) = with_room.find_map(Weak::upgrade) {
            return seat;
        }
        let seat = self.dialer.lazy();
        connections.push(Arc::downgrade(&seat));
        seat
    }
}
