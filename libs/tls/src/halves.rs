//! The two directions of a TLS session, for a reader and a writer on different threads.
//!
//! Invariant: the session's lock is held for one record at a time and never during a system call. A Raft thread
//! that writes therefore waits for microseconds at most.

use std::{
    io::{self, BufRead, ErrorKind, Write},
    sync::Arc,
};

use parking_lot::Mutex;
use rustls::Connection;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{error::in_words, trust::Trust};

/// Bytes of one read from the socket.
const READ_BYTES: usize = 64 << 10;
/// The most plain text in a record (RFC 8446, 5.1).
const RECORD_BYTES: usize = 16 << 10;

/// `received` was read from the socket, but not given to the session yet.
pub(crate) fn split(session: Connection, received: &[u8], trust: Trust) -> (Decryptor, Encryptor) {
    let session = Arc::new(Mutex::new(session));
    let mut records = Vec::with_capacity(READ_BYTES);
    records.extend_from_slice(received);
    let decryptor = Decryptor { session: Arc::clone(&session), records, taken: 0, trust };
    (decryptor, Encryptor { session, records: Vec::new(), sent: 0, plain_bytes: 0 })
}

/// The reading direction.
pub struct Decryptor {
    session: Arc<Mutex<Connection>>,
    records: Vec<u8>,
    /// Bytes at the start of `records` that the session has taken.
    taken: usize,
    trust: Trust,
}

impl Decryptor {
    /// Reads plain text into the spare capacity of `buffer`. Returns 0 at the end of the connection, which an
    /// attacker can bring about at any byte. It is cancel safe.
    ///
    /// # Errors
    /// If the connection breaks, a record is forged, or the other side's certificate is no longer valid.
    pub async fn read(
        &mut self,
        socket: &mut (impl AsyncRead + Unpin),
        buffer: &mut Vec<u8>,
    ) -> io::Result<usize> {
        let before = buffer.len();
        buffer.reserve(1);
        loop {
            let is_closed = self.decrypt(buffer)?;
            if is_closed || buffer.len() > before {
                return Ok(buffer.len() - before);
            }
            self.records.clear();
            self.taken = 0;
            let read = tokio::select! {
                biased;
                error = self.trust.ended() => return Err(error),
                read = socket.read_buf(&mut self.records) => read?,
            };
            if read == 0 {
                return Ok(0);
            }
        }
    }

    /// Fills `buffer` from the records at hand. Returns whether the other side has closed the session.
    fn decrypt(&mut self, buffer: &mut Vec<u8>) -> io::Result<bool> {
        while buffer.len() < buffer.capacity() {
            let mut session = self.session.lock();
            let mut reader = session.reader();
            match reader.fill_buf() {
                Ok([]) => return Ok(true),
                Ok(plain) => {
                    let length = plain.len().min(buffer.capacity() - buffer.len());
                    buffer.extend_from_slice(&plain[..length]);
                    reader.consume(length);
                }
                Err(error) if error.kind() != ErrorKind::WouldBlock => return Err(in_words(error)),
                Err(_) if self.taken == self.records.len() => break,
                Err(_) => {
                    self.taken += session.read_tls(&mut &self.records[self.taken..])?;
                    session.process_new_packets().map_err(io::Error::other).map_err(in_words)?;
                }
            }
        }
        Ok(false)
    }
}

/// The writing direction.
pub struct Encryptor {
    session: Arc<Mutex<Connection>>,
    records: Vec<u8>,
    /// Bytes at the start of `records` that the socket has taken.
    sent: usize,
    /// The length of the plain text in `records`.
    plain_bytes: usize,
}

impl Encryptor {
    /// Encrypts `bytes` and calls `send` once, which returns how much the socket took without waiting.
    ///
    /// Returns how many of `bytes` are sent. They count only when all their records are, so until then the
    /// result is 0, and the next call must begin with the same bytes.
    ///
    /// # Errors
    /// Those of `send`, and if the session has failed.
    pub fn write(
        &mut self,
        bytes: &[u8],
        send: impl FnOnce(&[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        if self.plain_bytes == 0 {
            for part in bytes.chunks(RECORD_BYTES) {
                let mut session = self.session.lock();
                session.writer().write_all(part)?;
                while session.wants_write() {
                    session.write_tls(&mut self.records)?;
                }
                self.plain_bytes += part.len();
            }
        }
        self.sent += send(&self.records[self.sent..])?;
        if self.sent < self.records.len() {
            return Ok(0);
        }
        self.records.clear();
        self.sent = 0;
        Ok(std::mem::take(&mut self.plain_bytes))
    }
}
