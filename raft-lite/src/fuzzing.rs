//! The crate's private decoders, for fuzz targets. Each function decodes bytes and encodes the
//! value again, or returns `None` if the decoder refuses them.

use std::hint::black_box;

use bytes::Bytes;
use prost::Message;

pub use crate::log_store::{recode_record, recode_witness};
use crate::{HardState, RaftMessage, SnapshotMeta};

/// A message, by way of `raft`'s form. It is also read as a replica that is absent reads it.
pub fn recode_message(bytes: &[u8]) -> Option<Vec<u8>> {
    let message = RaftMessage::decode(bytes).ok()?;
    black_box((message.removal(), message.halted(), message.life(), message.snapshot()));
    black_box((message.answer_of_absent(0), message.vote_of_absent(HardState::default())));
    let (group, envelope) = (message.group(), message.envelope());
    Some(RaftMessage::from_raft(group, message.into_raft().ok()?, envelope).encode_to_vec())
}

/// A snapshot's description.
pub fn recode_snapshot(bytes: &[u8]) -> Option<Vec<u8>> {
    Some(SnapshotMeta::decode(Bytes::copy_from_slice(bytes))?.encode().to_vec())
}
