//! Adds letters to a slot's outbox and removes them, and keeps its head.

use bytes::Bytes;
use prost::Message;
use raft_lite::planted;

use super::{
    Destination, FOREIGN_BUCKETS, FREE_HOPS, FirstAttempt, HEAD_KEY, Head, Lane, Letter,
    MAX_DESTINATIONS, Rows, Scope, letter_key,
};
use crate::slot_of;

/// The letters and the bytes in a lane at which clients' commands and wakes can send no more.
pub const ALLOWANCE: (u64, u64) = (10_000, 16 << 20);

/// The circumstances of a send.
#[derive(Clone, Copy, Debug)]
pub struct Sender {
    generation: u64,
    time_ms: u64,
    entropy: [u8; 32],
}

impl Sender {
    /// `entropy` differs for each send, in any history of any cluster.
    pub fn new(generation: u64, time_ms: u64, entropy: [u8; 32]) -> Self {
        Sender { generation, time_ms, entropy }
    }
}

/// Numbered as the results of the import `send`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NotSent {
    Full = 1,
    TooManyDestinations = 4,
}

impl Head {
    /// Counts a letter of this size if there is room for it, and gives its hops.
    pub fn admit(
        &mut self,
        to: &Destination,
        size: u64,
        mut hops: u32,
        (most_letters, most_bytes): (u64, u64),
    ) -> Result<u32, NotSent> {
        let known = self.lanes.iter().position(|lane| lane.to == *to);
        let named = self.lanes.iter().filter(|lane| !lane.to.name.is_empty()).count();
        if named + usize::from(known.is_none() && !to.name.is_empty()) > MAX_DESTINATIONS {
            return Err(NotSent::TooManyDestinations);
        }
        let (letters, bytes) =
            known.map_or((0, 0), |place| (self.lanes[place].letters, self.lanes[place].bytes));
        if letters >= most_letters || bytes >= most_bytes {
            // Handlers that found each other's outboxes full would lose work that was accepted.
            if hops == 0 || planted("handler finds its outbox full") {
                return Err(NotSent::Full);
            }
            hops = hops.max(FREE_HOPS + 1);
        }
        let lane = Lane { to: to.clone(), letters: letters + 1, bytes: bytes + size };
        match known {
            Some(place) => self.lanes[place] = lane,
            None => self.lanes.push(lane),
        }
        Ok(hops)
    }

    /// Stops counting a letter of this size.
    pub fn release(&mut self, to: &Destination, size: u64) {
        if let Some(lane) = self.lanes.iter_mut().find(|lane| lane.to == *to) {
            lane.letters = lane.letters.saturating_sub(1);
            lane.bytes = lane.bytes.saturating_sub(size);
        }
        self.lanes.retain(|lane| lane.letters > 0);
    }
}

/// Appends a letter, and gives its number. The caller sets its destination, contents and hops, and for the own
/// keyspace its bucket.
pub fn send<R: Rows>(
    rows: &mut R,
    mut letter: Letter,
    sender: Sender,
    allowance: (u64, u64),
) -> Result<Result<u64, NotSent>, R::Error> {
    let mut head: Head = rows.read(HEAD_KEY)?.unwrap_or_default();
    letter.hops = match head.admit(&letter.to, letter.size(), letter.hops, allowance) {
        Ok(hops) => hops,
        Err(reason) => return Ok(Err(reason)),
    };
    let (for_stream, for_key) = sender.entropy.split_at(16);
    let is_outdated = head.generation != sender.generation && !planted("stream outlives a restore");
    if head.stream.is_empty() || is_outdated {
        (head.stream, head.generation) = (Bytes::copy_from_slice(for_stream), sender.generation);
    }
    head.last += 1;
    (letter.number, letter.stream) = (head.last, head.stream.clone());
    letter.sent_ms = sender.time_ms;
    match letter.to.scope() {
        Scope::Keyspace => letter.bucket = slot_of(&letter.key, FOREIGN_BUCKETS).0,
        Scope::Endpoint if letter.idempotency_key.is_empty() => {
            (letter.bucket, letter.idempotency_key) = (0, Bytes::copy_from_slice(for_key));
        }
        Scope::Runner => letter.bucket = 0,
        Scope::Own | Scope::Endpoint => {}
    }
    rows.set(&letter_key(&letter.channel(), letter.number), Some(&letter.encode_to_vec()));
    rows.set(HEAD_KEY, Some(&head.encode_to_vec()));
    Ok(Ok(letter.number))
}

/// Removes a waiting letter.
pub(super) fn remove<R: Rows>(rows: &mut R, letter: &Letter) -> Result<(), R::Error> {
    rows.set(&letter_key(&letter.channel(), letter.number), None);
    FirstAttempt::remove(rows, letter)?;
    change_head(rows, |head| head.release(&letter.to, letter.size()))
}

pub(super) fn change_head<R: Rows>(
    rows: &mut R,
    change: impl FnOnce(&mut Head),
) -> Result<(), R::Error> {
    let mut head = rows.read(HEAD_KEY)?.unwrap_or_default();
    change(&mut head);
    rows.set(HEAD_KEY, Some(&head.encode_to_vec()));
    Ok(())
}
