//! The bytes under a link. Nothing else of a link knows whether they are encrypted.

use std::{io, sync::Arc};

use raft_kv_tls::{Decryptor, Encryptor, Stream};
use tokio::{
    io::AsyncReadExt,
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use crate::network::{Coalesced, RELAY_PREFACE};

/// A connection between two nodes.
#[derive(Debug)]
pub struct ByteStream {
    stream: Stream,
    /// Bytes that were read from it already.
    first: Vec<u8>,
    /// The node that the caller's certificate names.
    pub(in crate::network) certified: Option<Arc<str>>,
}

impl From<TcpStream> for ByteStream {
    fn from(stream: TcpStream) -> Self {
        ByteStream::new(stream.into(), Vec::new(), None)
    }
}

impl ByteStream {
    /// `first` was read from `stream` already. `certified` is the node that the caller's certificate names; it
    /// is none in plain text, and on the caller's side.
    pub fn new(stream: Stream, first: Vec<u8>, certified: Option<Arc<str>>) -> Self {
        ByteStream { stream, first, certified }
    }

    pub(in crate::network) fn is_for_relay(&self) -> bool {
        self.first.starts_with(RELAY_PREFACE)
    }

    /// Returns the bytes that were read already, too.
    pub(super) fn split(self) -> (Vec<u8>, Incoming, Outgoing) {
        let (socket, tls) = self.stream.into_parts();
        let ((incoming, outgoing), (decryptor, encryptor)) = (socket.into_split(), tls.unzip());
        let incoming = Incoming { socket: Coalesced::new(incoming), decryptor };
        (self.first, incoming, Outgoing { socket: outgoing, encryptor })
    }
}

/// The half that is read. A long transfer lets other tasks run in between.
pub(super) struct Incoming {
    socket: Coalesced<OwnedReadHalf>,
    decryptor: Option<Decryptor>,
}

impl Incoming {
    pub(super) fn reunite(self, outgoing: Outgoing) -> TcpStream {
        self.socket.into_inner().reunite(outgoing.socket).expect("both are halves of one link")
    }

    /// Reads into the spare capacity of `buffer`. Returns 0 at the end of the stream.
    pub(super) async fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        match &mut self.decryptor {
            None => self.socket.read_buf(buffer).await,
            Some(decryptor) => decryptor.read(&mut self.socket, buffer).await,
        }
    }
}

/// The half that is written, from any thread.
pub(super) struct Outgoing {
    socket: OwnedWriteHalf,
    encryptor: Option<Encryptor>,
}

impl Outgoing {
    /// Writes as many bytes as the connection takes without waiting, possibly none. The next call must begin
    /// with the first byte that was not taken.
    pub(super) fn write_now(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let send = |bytes: &[u8]| match self.socket.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            written => written,
        };
        match &mut self.encryptor {
            None => send(bytes),
            Some(encryptor) => encryptor.write(bytes, send),
        }
    }

    /// Waits until the connection may take more.
    pub(super) async fn writable(&mut self) -> io::Result<()> {
        self.socket.writable().await
    }
}
