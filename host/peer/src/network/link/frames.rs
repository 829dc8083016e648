//! Frames on a stream of bytes: a length of four bytes, big-endian, and a `PeerFrame` of that length.
//!
//! Invariants:
//! - a length is checked before memory is allocated for it;
//! - the payloads of a frame share the memory of that frame and of no other. Log entries are kept for
//!   long, and a short one must not pin a read buffer. So a short frame is copied out of the buffer, which
//!   is used again, and a long one is read into memory of its own.

use std::{
    io, mem,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::{decode_message, encode_message, v1::PeerFrame};
use tokio::{task::yield_now, time::Instant};
use tonic::Status;

use super::{
    LINK_PREFACE, Messages, broken,
    stalls::Stalls,
    stream::{Incoming, Outgoing},
};
use crate::network::{MAX_FRAME_BYTES, PROTOCOL, RELAY_PREFACE, Vitals, vitals::Latest};

const LENGTH_BYTES: usize = 4;
/// The size of the read buffer.
pub(super) const BUFFER_BYTES: usize = 64 << 10;
/// Bytes of one write. The task yields between two.
const WRITE_BYTES: usize = 256 << 10;
/// A larger write buffer is freed once it is sent.
const KEPT_BYTES: usize = 1 << 20;

/// The key of field 8, which makes a frame a callee's vitals. A node that does not know the field
/// reads an empty frame.
const VITALS_KEY: u8 = (8 << 3) | 2;

/// Reads frames.
pub(in crate::network) struct FrameReader {
    pub(super) incoming: Incoming,
    theirs: Arc<Latest>,
    stalls: Option<Stalls>,
    buffer: Vec<u8>,
    /// Bytes at the start of the buffer that are parsed.
    parsed: usize,
}

impl FrameReader {
    pub(super) fn new(first: &[u8], incoming: Incoming) -> Self {
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        buffer.extend_from_slice(first);
        FrameReader { incoming, theirs: Arc::default(), stalls: None, buffer, parsed: 0 }
    }

    /// Has the other side's vitals noted there.
    pub(in crate::network) fn noting(self, theirs: &Arc<Latest>) -> Self {
        FrameReader { theirs: Arc::clone(theirs), ..self }
    }

    /// Has `report` called for each keep-alive that the network has held up.
    pub(in crate::network) fn on_stall(self, report: impl Fn() + Send + Sync + 'static) -> Self {
        FrameReader { stalls: Some(Stalls::new(report)), ..self }
    }

    /// Waits for more bytes. All whole frames must have been taken.
    pub(super) async fn fill(&mut self) -> Result<(), Status> {
        self.drop_parsed();
        let reading = self.incoming.read(&mut self.buffer);
        let read = match &mut self.stalls {
            Some(stalls) => stalls.watch(reading).await,
            None => reading.await,
        };
        match read.map_err(broken)? {
            0 => Err(Status::unavailable("it ended the call")),
            _ => {
                self.theirs.reads.fetch_add(1, Relaxed);
                Ok(())
            }
        }
    }

    fn drop_parsed(&mut self) {
        self.buffer.drain(..mem::take(&mut self.parsed));
    }

    /// Reads the preface that precedes a caller's frames.
    pub(super) async fn preface(&mut self) -> Result<(), Status> {
        while self.buffer.len() < LINK_PREFACE.len() {
            self.fill().await?;
        }
        if !self.buffer.starts_with(LINK_PREFACE) && !self.buffer.starts_with(RELAY_PREFACE) {
            return Err(Status::invalid_argument("a link has to begin with its preface"));
        }
        self.parsed = LINK_PREFACE.len();
        Ok(())
    }

    /// Waits for one frame of at most `most_bytes`.
    pub(super) async fn first(&mut self, most_bytes: usize) -> Result<PeerFrame, Status> {
        loop {
            if let Some(encoded) = self.take(most_bytes)? {
                return decode_message(encoded);
            }
            self.fill().await?;
        }
    }

    /// Merges all complete frames into one, skipping keep-alives.
    pub(super) fn take_all(&mut self) -> Result<Option<PeerFrame>, Status> {
        let mut all: Option<PeerFrame> = None;
        while let Some(encoded) = self.take(MAX_FRAME_BYTES)? {
            if encoded.is_empty() {
                continue;
            }
            if let [VITALS_KEY, vitals @ ..] = &encoded[..] {
                let vitals = Vitals::decode_length_delimited(vitals);
                let vitals = vitals.map_err(|error| Status::internal(error.to_string()))?;
                if let (Some(stalls), Some(sent_ms)) = (&mut self.stalls, vitals.sent_ms) {
                    stalls.note(Duration::from_millis(sent_ms), Instant::now());
                }
                self.theirs.set(vitals);
                continue;
            }
            let frame: PeerFrame = decode_message(encoded)?;
            match &mut all {
                None => all = Some(frame),
                Some(all) => {
                    all.written = frame.written;
                    all.folders = frame.folders.or(all.folders.take());
                    all.messages.extend(frame.messages);
                    all.requests.extend(frame.requests);
                    all.responses.extend(frame.responses);
                }
            }
        }
        Ok(all)
    }

    /// The next frame if it is whole. Otherwise the buffer gets room for it.
    fn take(&mut self, most_bytes: usize) -> Result<Option<Bytes>, Status> {
        let Some((prefix, rest)) = self.buffer[self.parsed..].split_first_chunk::<LENGTH_BYTES>()
        else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*prefix) as usize;
        if length > most_bytes {
            return Err(oversized(*prefix, most_bytes));
        }
        let Some((frame, rest)) = rest.split_at_checked(length) else {
            self.drop_parsed();
            self.buffer.reserve_exact(LENGTH_BYTES + length - self.buffer.len());
            return Ok(None);
        };
        if LENGTH_BYTES + length <= BUFFER_BYTES {
            let frame = Bytes::copy_from_slice(frame);
            self.parsed += LENGTH_BYTES + length;
            return Ok(Some(frame));
        }
        let mut next = Vec::with_capacity(BUFFER_BYTES);
        next.extend_from_slice(rest);
        let start = mem::take(&mut self.parsed) + LENGTH_BYTES;
        Ok(Some(Bytes::from(mem::replace(&mut self.buffer, next)).slice(start..start + length)))
    }
}

fn oversized(prefix: [u8; LENGTH_BYTES], most_bytes: usize) -> Status {
    // A node without link support answers the preface with an HTTP error.
    if &prefix == b"HTTP" {
        return Status::unavailable(format!(
            "it answers with HTTP instead of version {PROTOCOL} of the protocol between nodes: \
             check the address, and run the same version of RaftKV on both"
        ));
    }
    let length = u32::from_be_bytes(prefix);
    Status::out_of_range(format!("a frame has {length} bytes, the limit is {most_bytes}"))
}

/// Writes frames, and keeps the bytes that the connection has not taken yet.
pub(in crate::network) struct FrameWriter {
    pub(super) outgoing: Outgoing,
    own: Arc<Latest>,
    opened: Instant,
    buffer: Vec<u8>,
    /// Bytes at the start of the buffer that are sent.
    sent: usize,
}

impl FrameWriter {
    pub(super) fn new(outgoing: Outgoing) -> Self {
        FrameWriter {
            outgoing,
            own: Arc::default(),
            opened: Instant::now(),
            buffer: Vec::new(),
            sent: 0,
        }
    }

    /// Has its keep-alives carry these vitals.
    pub(in crate::network) fn telling(self, own: &Arc<Latest>) -> Self {
        FrameWriter { own: Arc::clone(own), ..self }
    }

    pub(in crate::network) fn add_keep_alive(&mut self) {
        let Some(vitals) = self.own.get() else { return self.add(&PeerFrame::default()) };
        let sent_ms = Some(self.opened.elapsed().as_millis() as u64);
        let encoded = Vitals { sent_ms, ..vitals }.encode_length_delimited_to_vec();
        self.buffer.extend_from_slice(&(1 + encoded.len() as u32).to_be_bytes());
        self.buffer.push(VITALS_KEY);
        self.buffer.extend(encoded);
    }

    pub(super) fn add_preface(&mut self, preface: &[u8]) {
        self.buffer.extend_from_slice(preface);
    }

    /// Encodes a frame behind the unsent bytes.
    pub(in crate::network) fn add(&mut self, frame: &PeerFrame) {
        self.add_with(frame, &Messages::default());
    }

    /// The same, with Raft messages as part of the frame.
    pub(in crate::network) fn add_with(&mut self, frame: &PeerFrame, messages: &Messages) {
        let rest = frame.encoded_len();
        let length = messages.encoded_len() + rest;
        self.buffer.reserve(LENGTH_BYTES + length);
        // The receiver refuses any length that is too large.
        self.buffer.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
        messages.encode(&mut self.buffer);
        encode_message(frame, rest, &mut self.buffer);
    }

    /// Whether all bytes are sent.
    pub(in crate::network) fn is_idle(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Makes one write, which never waits.
    pub(in crate::network) fn write_now(&mut self) -> io::Result<()> {
        let unsent = &self.buffer[self.sent..];
        if unsent.is_empty() {
            return Ok(());
        }
        self.sent += self.outgoing.write_now(&unsent[..unsent.len().min(WRITE_BYTES)])?;
        if self.sent == self.buffer.len() {
            self.sent = 0;
            self.buffer.clear();
            if self.buffer.capacity() > KEPT_BYTES {
                self.buffer = Vec::new();
            }
        }
        Ok(())
    }

    /// Sends all unsent bytes.
    pub(in crate::network) async fn flush(&mut self) -> io::Result<()> {
        self.write_now()?;
        while !self.is_idle() {
            yield_now().await;
            self.outgoing.writable().await?;
            self.write_now()?;
        }
        Ok(())
    }
}
