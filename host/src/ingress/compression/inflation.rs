//! Inflates one message piece by piece. A piece is bounded in its input and in its output, so that neither a
//! message that expands hugely nor one that expands to nothing can keep a thread.

use std::{
    io::{self, Write},
    mem,
};

use bytes::{Buf, Bytes};
use flate2::write::{MultiGzDecoder, ZlibDecoder};
use tonic::Status;

use super::{Bill, run_in_turn};

/// A compressed message up to this length begins to be inflated on the thread that serves its call.
pub(in crate::ingress) const SHORT_BYTES: usize = 1 << 10;

const SHORT: Effort = Effort { input: SHORT_BYTES, output: 32 << 10 };
const LONG: Effort = Effort { input: 256 << 10, output: 1 << 20 };

/// A piece ends after this many bytes of input, or once it has more than this many of output.
#[derive(Clone, Copy)]
struct Effort {
    input: usize,
    output: usize,
}

#[derive(Clone, Copy, Debug)]
pub(in crate::ingress) enum Encoding {
    Gzip,
    /// As in HTTP, the name stands for zlib's format.
    Deflate,
}

/// Each write adds a few times 32 KiB to the output, at most.
trait Decoder: Write + Send {
    fn output(&mut self) -> &mut Vec<u8>;
    /// Fails unless the input is complete and matches its checksum.
    fn end(&mut self) -> io::Result<()>;
}

impl Decoder for MultiGzDecoder<Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }

    fn end(&mut self) -> io::Result<()> {
        self.try_finish()
    }
}

impl Decoder for ZlibDecoder<Vec<u8>> {
    fn output(&mut self) -> &mut Vec<u8> {
        self.get_mut()
    }

    fn end(&mut self) -> io::Result<()> {
        self.try_finish()
    }
}

/// The rest of a message that is being inflated.
pub(in crate::ingress) struct Inflation {
    decoder: Box<dyn Decoder>,
    input: Bytes,
    bill: Bill,
}

impl Inflation {
    pub(in crate::ingress) fn new(encoding: Encoding, input: Bytes, bill: Bill) -> Self {
        let decoder: Box<dyn Decoder> = match encoding {
            Encoding::Gzip => Box::new(MultiGzDecoder::new(Vec::<u8>::new())),
            Encoding::Deflate => Box::new(ZlibDecoder::new(Vec::<u8>::new())),
        };
        Inflation { decoder, input, bill }
    }

    pub(in crate::ingress) fn into_bill(self) -> Bill {
        self.bill
    }

    /// Whether the piece that was just made is the last. The message is then known to be sound.
    pub(in crate::ingress) fn is_done(&self) -> bool {
        self.input.is_empty()
    }

    /// Makes a short piece on this thread.
    pub(in crate::ingress) fn short_piece(self) -> Result<(Self, Bytes), Status> {
        self.piece(SHORT)
    }

    /// Makes a long piece on another thread. Messages take turns at the threads.
    pub(in crate::ingress) async fn long_piece(self) -> Result<(Self, Bytes), Status> {
        let made = run_in_turn(move || self.piece(LONG)).await;
        made.map_err(|error| Status::internal(error.to_string()))?
    }

    fn piece(mut self, effort: Effort) -> Result<(Self, Bytes), Status> {
        let decoded = self.decode(effort);
        let piece = mem::take(self.decoder.output());
        self.bill.add(piece.len());
        // With the code that gRPC prescribes.
        decoded.map_err(|error| {
            Status::internal(format!("the message is not in the call's grpc-encoding: {error}"))
        })?;
        Ok((self, piece.into()))
    }

    fn decode(&mut self, effort: Effort) -> io::Result<()> {
        let mut left = self.input.len().min(effort.input);
        while left > 0 && self.decoder.output().len() <= effort.output {
            let taken = self.decoder.write(&self.input[..left])?;
            if taken == 0 {
                return Err(io::Error::other("further bytes follow its end"));
            }
            self.input.advance(taken);
            left -= taken;
        }
        if self.is_done() { self.decoder.end() } else { Ok(()) }
    }
}
