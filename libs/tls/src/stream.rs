//! A connection that may be encrypted.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader, DuplexStream, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::TlsStream;

use crate::{
    error::in_words,
    halves::{self, Decryptor, Encryptor},
    trust::Trust,
};

/// rustls reads 4 KiB at a time. With this buffer a batch of requests still costs one system call.
const READ_BYTES: usize = 32 << 10;

pub(crate) fn buffered(stream: TcpStream) -> BufReader<TcpStream> {
    BufReader::with_capacity(READ_BYTES, stream)
}

/// A TCP connection, with or without TLS. Each write becomes a record and a system call, so writers gather
/// their bytes first. On a node, reads and writes fail once the other side's certificate is no longer valid.
#[derive(Debug)]
pub struct Stream(Kind);

#[derive(Debug)]
enum Kind {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<BufReader<TcpStream>>>, Trust),
    /// Its other end is in this process.
    Piped(DuplexStream),
}

impl From<TcpStream> for Stream {
    fn from(stream: TcpStream) -> Self {
        Stream(Kind::Plain(stream))
    }
}

impl Stream {
    pub(crate) fn encrypted(stream: TlsStream<BufReader<TcpStream>>, trust: Trust) -> Self {
        Stream(Kind::Encrypted(Box::new(stream), trust))
    }

    pub(crate) fn piped(stream: DuplexStream) -> Self {
        Stream(Kind::Piped(stream))
    }

    /// Takes the connection apart, so that one thread can read while others write. All that was written must
    /// have been flushed.
    pub fn into_parts(self) -> (TcpStream, Option<(Decryptor, Encryptor)>) {
        let (encrypted, trust) = match self.0 {
            Kind::Plain(stream) => return (stream, None),
            Kind::Encrypted(encrypted, trust) => (*encrypted, trust),
            Kind::Piped(_) => unreachable!("only links between nodes are taken apart"),
        };
        let (stream, session): (_, rustls::Connection) = match encrypted {
            TlsStream::Client(stream) => {
                let (stream, session) = stream.into_inner();
                (stream, session.into())
            }
            TlsStream::Server(stream) => {
                let (stream, session) = stream.into_inner();
                (stream, session.into())
            }
        };
        let halves = halves::split(session, stream.buffer(), trust);
        (stream.into_inner(), Some(halves))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Kind::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Kind::Piped(stream) => Pin::new(stream).poll_read(context, buffer),
            Kind::Encrypted(stream, trust) => {
                trust.check(context)?;
                Pin::new(stream).poll_read(context, buffer).map_err(in_words)
            }
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            Kind::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Kind::Piped(stream) => Pin::new(stream).poll_write(context, bytes),
            Kind::Encrypted(stream, trust) => {
                trust.check(context)?;
                Pin::new(stream).poll_write(context, bytes)
            }
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.get_mut().0 {
            Kind::Plain(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Kind::Piped(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Kind::Encrypted(stream, trust) => {
                trust.check(context)?;
                Pin::new(stream).poll_write_vectored(context, parts)
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Kind::Plain(stream) => Pin::new(stream).poll_flush(context),
            Kind::Piped(stream) => Pin::new(stream).poll_flush(context),
            Kind::Encrypted(stream, _) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.get_mut().0 {
            Kind::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Kind::Piped(stream) => Pin::new(stream).poll_shutdown(context),
            Kind::Encrypted(stream, _) => Pin::new(stream).poll_shutdown(context),
        }
    }
}
