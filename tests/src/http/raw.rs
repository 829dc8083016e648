//! A socket for tests whose subject is the bytes of a request, or when they are sent.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{SocketAddr, TcpStream},
};

use httparse::{EMPTY_HEADER, Status};

use super::{Response, TIMEOUT, connect, header};

/// More than a node sends in one answer.
const MOST_HEADERS: usize = 64;

/// A connection that sends bytes as they are, and reads only when it is told to.
#[derive(Debug)]
pub struct RawConnection {
    stream: BufReader<TcpStream>,
}

impl RawConnection {
    /// Connects.
    ///
    /// # Errors
    /// If the connection fails.
    pub fn open(address: SocketAddr) -> io::Result<Self> {
        let stream = connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self { stream: BufReader::new(stream) })
    }

    /// Sends bytes as they are.
    ///
    /// # Errors
    /// If the connection breaks.
    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes)
    }

    /// Sends a plain GET, to see whether the connection works, and reads the answer.
    ///
    /// # Errors
    /// If the connection breaks or the response is not HTTP.
    pub fn get(&mut self, target: &str) -> io::Result<Response> {
        self.send(format!("GET {target} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())?;
        self.receive()
    }

    /// Reads one response, which may be informational (1xx).
    ///
    /// # Errors
    /// If the connection breaks or the response is not HTTP.
    pub fn receive(&mut self) -> io::Result<Response> {
        let mut response = self.head()?;
        if let Some(length) = response.header("content-length") {
            response.body = self.exactly(length.parse().map_err(io::Error::other)?)?;
        } else if response.header("transfer-encoding") == Some("chunked") {
            response.body = self.chunks()?;
        }
        Ok(response)
    }

    fn head(&mut self) -> io::Result<Response> {
        let mut bytes = Vec::new();
        loop {
            bytes.extend(self.line()?);
            let mut headers = [EMPTY_HEADER; MOST_HEADERS];
            let mut head = httparse::Response::new(&mut headers);
            if head.parse(&bytes).map_err(io::Error::other)?.is_complete() {
                let status = head.code.expect("a complete head has a status");
                let headers = head.headers.iter().map(|found| header(found.name, found.value));
                return Ok(Response { status, headers: headers.collect(), body: Vec::new() });
            }
        }
    }

    fn chunks(&mut self) -> io::Result<Vec<u8>> {
        let mut body = Vec::new();
        loop {
            let Ok(Status::Complete((_, length))) = httparse::parse_chunk_size(&self.line()?)
            else {
                return Err(io::Error::other("a chunk has no size"));
            };
            body.extend(self.exactly(length as usize)?);
            self.line()?;
            if length == 0 {
                return Ok(body);
            }
        }
    }

    fn exactly(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        match self.stream.read_until(b'\n', &mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line),
        }
    }
}
