//! Adds letters to a slot's outbox and removes them, and keeps its head.

use bytes::Bytes;
use prost::Message;
use raft_lite::planted;

use super::{
    FOREIGN_BUCKETS, FREE_HOPS, HEAD_KEY, Head, Lane, Letter, MAX_DESTINATIONS, Rows, Scope,
    letter_key,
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

/// Appends a letter, and gives its number. The caller sets its destination, contents and hops, and for the own
/// keyspace its bucket.
pub fn send<R: Rows>(
    rows: &mut R,
    mut letter: Letter,
    sender: Sender,
    (most_letters, most_bytes): (u64, u64),
) -> Result<Result<u64, NotSent>, R::Error> {
    let mut head: Head = rows.read(HEAD_KEY)?.unwrap_or_default();
    let known = head.lanes.iter().position(|lane| lane.to == letter.to);
    let place = known.unwrap_or_else(|| {
        head.lanes.push(Lane { to: letter.to.clone(), letters: 0, bytes: 0 });
        head.lanes.len() - 1
    });
    if head.lanes.iter().filter(|lane| !lane.to.name.is_empty()).count() > MAX_DESTINATIONS {
        return Ok(Err(NotSent::TooManyDestinations));
    }
    let lane = &mut head.lanes[place];
    // Handlers that found each other's outboxes full would lose work that was accepted.
    let is_new_work = letter.hops == 0 || planted("handler finds its outbox full");
    if lane.letters >= most_letters || lane.bytes >= most_bytes {
        if is_new_work {
            return Ok(Err(NotSent::Full));
        }
        letter.hops = letter.hops.max(FREE_HOPS + 1);
    }
    lane.letters += 1;
    lane.bytes += letter.size();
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
    change_head(rows, |head| {
        if let Some(lane) = head.lanes.iter_mut().find(|lane| lane.to == letter.to) {
            lane.letters = lane.letters.saturating_sub(1);
            lane.bytes = lane.bytes.saturating_sub(letter.size());
        }
        head.lanes.retain(|lane| lane.letters > 0);
    })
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
