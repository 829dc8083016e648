//! A node's connections for watches and waiting queries.
//!
//! Such a call holds an HTTP/2 stream for long, and an unread watch holds flow-control credit. So
//! they stay off the connection of the other requests, and each has a [`Seat`] on a connection
//! that has streams and credit enough for all its seats.

use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use raft_kv_tls::Connector;
use tonic::transport::{Channel, Endpoint as Transport};

/// Nodes allow at least 128 streams, and RFC 9113 (6.5.2) recommends at least 100 to proxies.
const SEATS: usize = 100;
/// The most that an unread watch buffers: two full batches.
const STREAM_WINDOW_BYTES: u32 = 512 << 10;
/// Far above the sum of the stream windows, which bound the memory: `h2` closes a connection
/// once the overhead of its unread short frames reaches half of this.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
const _: () = assert!(SEATS as u32 * STREAM_WINDOW_BYTES < CONNECTION_WINDOW_BYTES);

/// A reservation for one call on a connection, released on drop.
pub(crate) type Seat = Arc<Channel>;

#[derive(Debug)]
pub(crate) struct LongCalls {
    connector: Connector,
    transport: Transport,
    /// A connection closes with its last seat.
    connections: Mutex<Vec<Weak<Channel>>>,
    /// Keeps the first connection open between calls.
    kept: OnceLock<Seat>,
}

impl LongCalls {
    pub fn new(connector: &Connector, transport: Transport) -> Self {
        Self {
            connector: connector.clone(),
            transport: transport
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES),
            connections: Mutex::default(),
            kept: OnceLock::new(),
        }
    }

    pub fn seat(&self) -> Seat {
        let mut connections = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        connections.retain(|connection| connection.strong_count() > 0);
        let mut with_room = connections.iter().filter(|open| open.strong_count() < SEATS);
        if let Some(seat) = with_room.find_map(Weak::upgrade) {
            return seat;
        }
        let seat = Arc::new(self.connector.lazy_channel(self.transport.clone()));
        connections.push(Arc::downgrade(&seat));
        self.kept.get_or_init(|| seat.clone());
        seat
    }
}
