//! The requests that version 0.1.0 lacks, and the terms that come with any request.

use prost::{Message, bytes::Bytes, encoding::message};

use super::{Refusal, Request};

/// The `access` of the front's own work, which no user's roles limit.
pub const UNCHECKED: u64 = u64::MAX;

/// A command or a query with an answer of its own type. Version 0.1.0 refuses it as malformed.
pub trait Call: Message + Default {
    /// Identifies it on the wire; not 0.
    const NUMBER: u32;
    /// The reply is an [`Answered`] of this.
    type Answer: Message + Default;
}

/// The reply to a [`Call`].
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
#[non_exhaustive]
pub struct Answered<A: Message + Default> {
    /// The store's revision, after the call.
    #[prost(int64, tag = "1")]
    pub revision: i64,
    /// The revision of the last compaction; -1 before the first.
    #[prost(sint64, tag = "2")]
    pub compacted: i64,
    #[prost(message, required, tag = "14")]
    pub answer: A,
}

/// A command or a query as the plugin gets it.
#[derive(Message)]
pub(crate) struct Envelope {
    #[prost(oneof = "Request", tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11")]
    pub request: Option<Request>,
    /// The [`Call::NUMBER`]; 0 with a `request`.
    #[prost(uint32, tag = "12")]
    pub number: u32,
    #[prost(bytes = "bytes", tag = "13")]
    pub call: Bytes,
    /// The revision of the users and roles against which the sender has checked it.
    #[prost(uint64, tag = "14")]
    pub access: u64,
    /// Whether the sender can follow a [job](super::jobs).
    #[prost(bool, tag = "15")]
    pub follows_jobs: bool,
}

/// The most bytes of an envelope beside its request or call.
const TERMS_BYTES: usize = 32;

impl Envelope {
    pub fn open(bytes: &[u8]) -> Result<Self, Refusal> {
        let envelope = Envelope::decode(Bytes::copy_from_slice(bytes)).ok();
        envelope.filter(|one| one.request.is_some() == (one.number == 0)).ok_or(Refusal::Malformed)
    }

    fn close(mut bytes: Vec<u8>, number: u32, access: u64) -> Bytes {
        let terms = Envelope { number, access, follows_jobs: true, ..Envelope::default() };
        terms.encode(&mut bytes).expect("a vector grows");
        bytes.into()
    }
}

/// The bytes of a call that was checked against this revision of the users and roles.
pub fn call_bytes<C: Call>(call: &C, access: u64) -> Bytes {
    let mut bytes = Vec::with_capacity(call.encoded_len() + TERMS_BYTES);
    message::encode(13, call, &mut bytes);
    Envelope::close(bytes, C::NUMBER, access)
}

/// The same for a request. Unlike with [`Request::to_bytes`], it may become a [job](super::jobs).
pub fn request_bytes(request: &Request, access: u64) -> Bytes {
    let mut bytes = Vec::with_capacity(request.encoded_len() + TERMS_BYTES);
    request.encode(&mut bytes);
    Envelope::close(bytes, 0, access)
}
