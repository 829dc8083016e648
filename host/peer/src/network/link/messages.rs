//! The Raft messages of an outgoing frame. They are encoded straight into the write buffer, as the field
//! `PeerFrame.messages`: filling that field first would copy every log entry twice.

use prost::{Message, encoding::encode_varint, length_delimiter_len};
use raft_kv_proto::encode_message;
use raft_lite::RaftMessage;

/// The field's number and wire type.
const KEY: u8 = (2 << 3) | 2;

/// Messages, each with its encoded length.
#[derive(Default)]
pub(in crate::network) struct Messages {
    messages: Vec<RaftMessage>,
    lengths: Vec<usize>,
}

impl Messages {
    pub(in crate::network) fn new(messages: Vec<RaftMessage>) -> Self {
        Messages { lengths: messages.iter().map(Message::encoded_len).collect(), messages }
    }

    pub(in crate::network) fn count(&self) -> usize {
        self.messages.len()
    }

    pub(in crate::network) fn encoded_len(&self) -> usize {
        self.lengths.iter().map(|length| 1 + length_delimiter_len(*length) + length).sum()
    }

    pub(in crate::network) fn encode(&self, buffer: &mut Vec<u8>) {
        for (message, &length) in self.messages.iter().zip(&self.lengths) {
            buffer.push(KEY);
            encode_varint(length as u64, buffer);
            encode_message(message, length, buffer);
        }
    }
}
