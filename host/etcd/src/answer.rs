//! The response of a call that is not a stream.

use bytes::Bytes;

use crate::kv::LongAnswer;

/// One message.
pub enum Answer {
    /// It is encoded.
    Whole(Bytes),
    /// It is measured, and is read while it is sent.
    Long(Box<LongAnswer>),
}

impl From<Bytes> for Answer {
    fn from(encoded: Bytes) -> Self {
        Answer::Whole(encoded)
    }
}
