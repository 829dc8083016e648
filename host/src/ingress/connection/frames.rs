//! Follows the frames of an HTTP/2 connection, for two things that hyper has no hook for: limits of
//! [`streams`] that change while the connection is open, and a malformed [`authority`].
//!
//! Invariants:
//! - frames keep their order, received ones their lengths too, and data is never changed;
//! - the only added frames are SETTINGS. hyper itself sends only the first, and sees only its acknowledgement.

mod authority;
mod streams;
#[cfg(test)]
mod tests;

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::PREFACE;
use streams::Side;
pub(super) use streams::Streams;

// Types and flags of frames, from section 6 of RFC 9113.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;
/// Frames of an unknown type are ignored.
const UNKNOWN: u8 = 0xff;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;

const HEAD_BYTES: usize = 9;
/// hyper ends the connection at a longer frame.
const MAX_FRAME_BYTES: usize = 16 << 10;
const SETTING_BYTES: usize = 6;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

#[derive(Clone, Copy)]
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Head {
    fn of(bytes: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Head { length, kind, flags, stream: u32::from_be_bytes(stream) & (u32::MAX >> 1) })
    }

    fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// A connection's stream. See the module.
pub(super) struct Framed<T> {
    inner: T,
    /// None over HTTP/1, whose bytes pass as they are.
    streams: Option<Streams>,
    incoming: Incoming,
    /// Received bytes that hyper does not have yet. The first `inspected` of them are ready.
    held: Vec<u8>,
    inspected: usize,
    outgoing: Outgoing,
    /// The unwritten part of a SETTINGS frame.
    settings: Vec<u8>,
}

#[derive(Default)]
struct Incoming {
    /// The bytes until the next frame.
    rest: usize,
    has_acknowledged: bool,
    /// The first request decides, so that other clients' headers are not parsed twice.
    needs_mending: Option<bool>,
}

impl Incoming {
    /// Returns how many of the bytes are ready. The others have to be passed again, with more.
    fn inspect(&mut self, bytes: &mut [u8], streams: &mut Streams) -> io::Result<usize> {
        let mut at = self.rest;
        while let Some(head) = bytes.get(at..).and_then(Head::of) {
            let end = at + HEAD_BYTES + head.length;
            match head.kind {
                SETTINGS if head.has(ACK) && self.has_acknowledged => bytes[at + 3] = UNKNOWN,
                SETTINGS if head.has(ACK) => self.has_acknowledged = true,
                HEADERS if self.needs_mending != Some(false) && head.length <= MAX_FRAME_BYTES => {
                    let Some(payload) = bytes.get_mut(at + HEAD_BYTES..end) else { break };
                    let start = usize::from(head.has(PADDED)) + 5 * usize::from(head.has(PRIORITY));
                    let is_mended = payload.get_mut(start..).is_some_and(authority::mend);
                    self.needs_mending.get_or_insert(is_mended);
                }
                _ => {}
            }
            if head.kind == HEADERS {
                streams.open(head.stream)?;
            }
            streams.note(head, Side::Client);
            at = end;
        }
        self.rest = at.saturating_sub(bytes.len());
        Ok(at.min(bytes.len()))
    }
}

#[derive(Default)]
struct Outgoing {
    has_begun: bool,
    /// The written part of a frame's head.
    head: Vec<u8>,
    /// The bytes until the next frame.
    rest: usize,
    is_within_headers: bool,
}

impl Outgoing {
    fn pass(&mut self, mut bytes: &[u8], streams: &mut Streams) {
        while let Some(next) = bytes.get(self.rest..) {
            let (part, after) = next.split_at(next.len().min(HEAD_BYTES - self.head.len()));
            self.head.extend_from_slice(part);
            (bytes, self.rest) = (after, 0);
            let Some(head) = Head::of(&self.head) else { return };
            self.head.clear();
            self.rest = head.length;
            self.is_within_headers =
                matches!(head.kind, HEADERS | CONTINUATION) && !head.has(END_HEADERS);
            streams.note(head, Side::Node);
        }
        self.rest -= bytes.len();
    }

    fn allows_a_frame(&self) -> bool {
        self.has_begun && self.head.is_empty() && self.rest == 0 && !self.is_within_headers
    }
}

/// A SETTINGS frame with a limit of streams behind `others`, which are encoded.
fn settings_with(others: &[u8], limit: usize) -> Vec<u8> {
    let length = ((others.len() + SETTING_BYTES) as u32).to_be_bytes();
    let limit = u32::try_from(limit).unwrap_or(u32::MAX).to_be_bytes();
    [&length[1..], &[SETTINGS, 0, 0, 0, 0, 0], others, &MAX_CONCURRENT_STREAMS, &limit].concat()
}

impl<T: AsyncWrite + Unpin> Framed<T> {
    pub(super) fn new(inner: T, streams: Option<Streams>) -> Self {
        Framed {
            inner,
            streams,
            incoming: Incoming { rest: PREFACE.len(), ..Incoming::default() },
            held: Vec::new(),
            inspected: 0,
            outgoing: Outgoing::default(),
            settings: Vec::new(),
        }
    }

    fn poll_settings(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.settings.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(context, &self.settings))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => drop(self.settings.drain(..written)),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Framed<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Framed { inner, streams, incoming, held, inspected, .. } = self.get_mut();
        let Some(streams) = streams else { return Pin::new(inner).poll_read(context, buffer) };
        while *inspected == 0 {
            let before = buffer.filled().len();
            ready!(streams.poll_turn(context));
            if Pin::new(&mut *inner).poll_read(context, buffer)?.is_pending() {
                streams.end_burst();
                return Poll::Pending;
            }
            let new = &mut buffer.filled_mut()[before..];
            let has_ended = new.is_empty();
            let passed = if held.is_empty() { incoming.inspect(new, streams) } else { Ok(0) };
            // A read that fails must leave the buffer as it was.
            let length = *passed.as_ref().unwrap_or(&0);
            held.extend_from_slice(&new[length..]);
            buffer.set_filled(before + length);
            if passed? > 0 || has_ended {
                return Poll::Ready(Ok(()));
            }
            *inspected = incoming.inspect(held, streams)?;
        }
        let length = buffer.remaining().min(*inspected);
        buffer.put_slice(&held[..length]);
        *held = held[length..].to_vec();
        *inspected -= length;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Framed<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_settings(context))?;
        let Framed { inner, streams, outgoing, settings, .. } = self.get_mut();
        let Some(streams) = streams else { return Pin::new(inner).poll_write(context, bytes) };
        if !outgoing.has_begun {
            let head = Head::of(bytes).filter(|head| head.kind == SETTINGS);
            let others = head.and_then(|head| bytes[HEAD_BYTES..].get(..head.length));
            let others = others.ok_or_else(|| io::Error::other("hyper began without SETTINGS"))?;
            (*settings, outgoing.has_begun) = (settings_with(others, streams.limit()), true);
            return Poll::Ready(Ok(HEAD_BYTES + others.len()));
        }
        let written = ready!(Pin::new(inner).poll_write(context, bytes))?;
        outgoing.pass(&bytes[..written], streams);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match parts.iter().find(|part| !part.is_empty()) {
            Some(first) if self.streams.is_some() => self.poll_write(context, first),
            _ => Pin::new(&mut self.inner).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.streams.is_none() && self.inner.is_write_vectored()
    }

    /// hyper flushes whenever it has taken requests, also if none has an answer yet.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_settings(context))?;
        if self.outgoing.allows_a_frame()
            && let Some(limit) = self.streams.as_mut().and_then(|one| one.adjust(context.waker()))
        {
            self.settings = settings_with(&[], limit);
            ready!(self.poll_settings(context))?;
        }
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_settings(context))?;
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}
