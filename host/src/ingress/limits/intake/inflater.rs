//! Gives a handler the messages of a compressed call as if they had been sent uncompressed.
//!
//! A message that expands beyond one piece is inflated twice. The first pass keeps nothing, and finds the length
//! for the prefix. A handler refuses a long message by its prefix, so each applies its own limit with its own
//! error, and the second pass begins only if the handler reads on.
//!
//! Invariants:
//! - a handler gets no byte of a message whose checksum is wrong;
//! - a message that is not handed over at once counts towards the budget, with the longer of its two forms;
//! - the first pass is charged to the caller however it ends ([`Bill`]).

use std::{mem, time::Instant};

use axum::{
    BoxError,
    body::{Body, BodyDataStream},
};
use bytes::Bytes;
use futures::stream;
use tokio::{task::yield_now, time::sleep};
use tonic::Status;

use super::{Arriving, PREFIX_BYTES, Sequel, Unread, message_length, second_message};
use crate::ingress::{
    compression::{Bill, Compressed, Inflation, SHORT_BYTES},
    status::{oversized, status_of},
};

/// The memory of a decoder.
const DECODER_BYTES: usize = 128 << 10;
/// A stream lets other tasks run after it has inflated this many bytes on their thread.
const TURN_BYTES: usize = 256 << 10;
/// A byte of input counts as this many: it can take that long without any output.
const INPUT_WEIGHT: usize = 32;

enum State {
    Between,
    /// Within a message that was sent uncompressed, with this many bytes to come.
    Plain(usize),
    /// The handler has the prefix of this compressed message.
    Announced {
        message: Bytes,
        length: usize,
    },
    Inflating(Inflation),
}

pub(super) struct Inflater {
    rest: Unread,
    call: Compressed,
    state: State,
    /// Bytes that have arrived and are not read yet.
    unread: Bytes,
    /// Counts up to [`TURN_BYTES`].
    effort: usize,
    /// The bill of the last message that was measured.
    bill: Bill,
}

impl Inflater {
    /// Wraps a body as [`Arriving::watch`] does, and inflates its messages.
    pub(super) fn wrap(mut arriving: Arriving, body: Body, call: Compressed) -> Body {
        arriving.keeps_room = true;
        let rest = Unread(Some((arriving, body.into_data_stream())));
        let (state, unread, bill) = (State::Between, Bytes::new(), Bill::default());
        let inflater = Inflater { rest, call, state, unread, effort: 0, bill };
        Body::from_stream(stream::try_unfold(inflater, Inflater::next_piece))
    }

    async fn next_piece(mut self) -> Result<Option<(Bytes, Self)>, BoxError> {
        let state = mem::replace(&mut self.state, State::Between);
        let piece = match state {
            State::Between => {
                // A handler reads on only if it has accepted the last message.
                self.bill.close();
                if !self.has_more().await? {
                    return Ok(None);
                }
                self.begin_message().await?
            }
            State::Plain(missing) => {
                self.expect_more().await?;
                self.pass(missing)
            }
            State::Announced { message, length } => {
                if length > self.call.most_inflated {
                    return Err(oversized(self.call.bound, self.call.most_inflated).into());
                }
                self.hold(length.max(message.len())).await?;
                let inflation = Inflation::new(self.call.encoding, message, Bill::default());
                self.inflate(inflation).await?
            }
            State::Inflating(inflation) => self.inflate(inflation).await?,
        };
        if self.source().0.sequel == Sequel::End && !self.unread.is_empty() {
            return Err(second_message().into());
        }
        if matches!(self.state, State::Between) {
            let (arriving, _) = self.source();
            arriving.turn = None;
            arriving.release();
        }
        Ok(Some((piece, self)))
    }

    /// The prefix of the next message, and as much of the message as is at hand.
    async fn begin_message(&mut self) -> Result<Bytes, BoxError> {
        let mut prefix = [0; PREFIX_BYTES];
        let sent = self.read(PREFIX_BYTES).await?;
        prefix.copy_from_slice(&sent);
        let length = message_length(prefix);
        // The handler refuses a flag that is not 0 either.
        if prefix[0] != 1 {
            let part = self.pass(length);
            return Ok([&prefix[..], &part[..]].concat().into());
        }
        if length > self.call.most_sent {
            return Err(oversized(self.call.bound, self.call.most_sent).into());
        }
        let message = self.read(length).await?;
        Ok(self.measure(message).await?)
    }

    /// The first pass. Gives the prefix, and the message too if it is one piece.
    async fn measure(&mut self, message: Bytes) -> Result<Bytes, Status> {
        let (mut inflation, mut piece) = self.first_piece(message.clone()).await?;
        let (mut length, is_whole) = (piece.len(), inflation.is_done());
        let mut has_waited = message.len() > SHORT_BYTES;
        while !inflation.is_done() && length <= self.call.most_inflated {
            drop(piece);
            self.hold(message.len()).await?;
            if !mem::replace(&mut has_waited, true) {
                self.wait_out_debt().await?;
            }
            (inflation, piece) = inflation.long_piece().await?;
            length += piece.len();
        }
        self.bill = inflation.into_bill();
        if !is_whole {
            (self.state, piece) = (State::Announced { message, length }, Bytes::new());
        }
        let length = u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes();
        Ok([&[0_u8][..], &length[..], &piece[..]].concat().into())
    }

    async fn first_piece(&mut self, message: Bytes) -> Result<(Inflation, Bytes), Status> {
        let sent = message.len();
        let bill = Bill::new(&self.call, sent);
        if sent > SHORT_BYTES {
            self.hold(sent).await?;
            self.wait_out_debt().await?;
            return Inflation::new(self.call.encoding, message, bill).long_piece().await;
        }
        if self.effort >= TURN_BYTES {
            self.effort = 0;
            yield_now().await;
        }
        let (inflation, piece) = Inflation::new(self.call.encoding, message, bill).short_piece()?;
        self.effort += INPUT_WEIGHT * sent + piece.len();
        Ok((inflation, piece))
    }

    /// Precedes a message's first long piece. A pipeline can refuse an operation only once it is inflated, so
    /// the message waits instead. It keeps its room meanwhile, and so may wait no longer than a silent client.
    async fn wait_out_debt(&mut self) -> Result<(), Status> {
        let silence = self.source().0.room.silence;
        if self.call.is_pipeline
            && let Some(account) = self.call.account.clone()
        {
            let wait = account.wait_within(silence, Instant::now()).map_err(status_of)?;
            if let Some(wait) = wait {
                sleep(wait).await;
            }
        }
        Ok(())
    }

    /// The next piece of the second pass.
    async fn inflate(&mut self, inflation: Inflation) -> Result<Bytes, Status> {
        let (inflation, piece) = inflation.long_piece().await?;
        if !inflation.is_done() {
            self.state = State::Inflating(inflation);
        }
        Ok(piece)
    }

    /// The bytes at hand of an uncompressed message that lacks `missing`.
    fn pass(&mut self, missing: usize) -> Bytes {
        let part = self.take(missing);
        if part.len() < missing {
            self.state = State::Plain(missing - part.len());
        }
        part
    }

    /// Counts a message of this length, and its decoder, towards the budget.
    async fn hold(&mut self, bytes: usize) -> Result<(), Status> {
        self.source().0.hold(bytes + DECODER_BYTES).await
    }

    /// Waits for exactly this many bytes. A length that is only announced takes no memory.
    async fn read(&mut self, bytes: usize) -> Result<Bytes, BoxError> {
        let mut all = Vec::new();
        while all.len() < bytes {
            self.expect_more().await?;
            let part = self.take(bytes - all.len());
            all.extend_from_slice(&part);
        }
        Ok(all.into())
    }

    fn take(&mut self, most: usize) -> Bytes {
        let length = self.unread.len().min(most);
        self.unread.split_to(length)
    }

    async fn expect_more(&mut self) -> Result<(), BoxError> {
        if self.has_more().await? {
            return Ok(());
        }
        Err(Status::internal("the stream ends within a message").into())
    }

    /// Waits until a byte is unread. False at the end of the body.
    async fn has_more(&mut self) -> Result<bool, BoxError> {
        while self.unread.is_empty() {
            // Even an empty piece keeps the connection's buffer.
            self.unread = Bytes::new();
            let (arriving, body) = self.source();
            let Some(piece) = arriving.next(body).await else { return Ok(false) };
            self.unread = piece?;
        }
        Ok(true)
    }

    fn source(&mut self) -> &mut (Arriving, BodyDataStream) {
        self.rest.0.as_mut().expect("only `drop` takes the body")
    }
}

#[cfg(test)]
mod tests;
