//! The bytes under a link. Nothing else of a link knows that they are plain TCP.

use std::io;

use tokio::{
    io::AsyncReadExt,
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
};

use crate::network::Coalesced;

/// A connection between two nodes.
#[derive(Debug)]
pub struct ByteStream(TcpStream);

impl From<TcpStream> for ByteStream {
    fn from(stream: TcpStream) -> Self {
        ByteStream(stream)
    }
}

impl ByteStream {
    pub(in crate::network) async fn connect(address: &str) -> io::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(ByteStream(stream))
    }

    pub(super) fn split(self) -> (Incoming, Outgoing) {
        let (incoming, outgoing) = self.0.into_split();
        (Incoming(Coalesced::new(incoming)), Outgoing(outgoing))
    }
}

/// The half that is read. A long transfer lets other tasks run in between.
pub(super) struct Incoming(Coalesced<OwnedReadHalf>);

impl Incoming {
    /// Reads into the spare capacity of `buffer`. Returns 0 at the end of the stream.
    pub(super) async fn read(&mut self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        self.0.read_buf(buffer).await
    }
}

/// The half that is written, from any thread.
pub(super) struct Outgoing(OwnedWriteHalf);

impl Outgoing {
    /// Writes as many bytes as the connection takes without waiting, possibly none.
    pub(super) fn write_now(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.try_write(bytes) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
            written => written,
        }
    }

    /// Waits until the connection may take more.
    pub(super) async fn writable(&mut self) -> io::Result<()> {
        self.0.writable().await
    }
}
