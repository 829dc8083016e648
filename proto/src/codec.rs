//! Prost's codec, with a bound on the lists of a request, and large messages encoded aside.
//!
//! An empty item of a list takes two bytes in a message and more than a hundred in memory. So the items
//! of a long request are counted before it is decoded. A request that gets a repeated field needs an
//! entry in `lists_of`.

use std::{any::TypeId, error::Error, fmt, marker::PhantomData, sync::Arc};

use bytes::{Buf, BufMut, Bytes};
use prost::{
    Message,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};
use tonic::{
    Code, Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use crate::{
    status_with_detail,
    v1::{self, error_detail::Detail},
};
use Field::{List, Nested, Packed};

/// Most items that the lists of one request may have together.
pub const MAX_MESSAGE_ITEMS: usize = 500_000;
/// A message of this length takes milliseconds to encode.
const LARGE_MESSAGE_BYTES: usize = 4 << 20;
/// A shorter message is not checked for padding.
const LEAST_PADDED_BYTES: usize = 16 << 10;
/// The capacity that a node's buffers begin with in a call for one key. They grow to their message.
const SINGLE_KEY_BUFFER_BYTES: usize = 256;

/// A field that is counted, by its number.
#[derive(Clone, Copy)]
enum Field {
    /// Strings, or messages without lists.
    List(u32),
    /// Numbers; each byte may be one.
    Packed(u32),
    /// One message or many, with these lists.
    Nested(u32, &'static [Field]),
}

impl Field {
    fn number(self) -> u32 {
        let (List(number) | Packed(number) | Nested(number, _)) = self;
        number
    }
}

/// The field that an error names, and the lists of a request that has any.
fn lists_of(message: TypeId) -> Option<(&'static str, &'static [Field])> {
    const ATOMIC: &[Field] = &[List(1), List(2)];
    const FRAME: &[Field] =
        &[List(2), Nested(3, &[List(3)]), Nested(4, &[List(2)]), Nested(7, &[List(2)])];
    const ORDER: &[Field] = &[Nested(
        2,
        &[
            Nested(5, &[List(2)]),
            Nested(50, &[Packed(2)]),
            Nested(70, &[Packed(3), Nested(6, &[Packed(5)])]),
            Nested(115, &[Nested(4, &[List(2)]), List(5)]),
        ],
    )];
    const MEET: &[Field] = &[Nested(3, &[List(1)])];
    const PIPELINE: &[Field] = &[Nested(8, ATOMIC)];
    const SLOTS: &[Field] = &[Packed(3)];
    const CANDIDATE: &[Field] = &[Nested(3, &[List(3)])];
    const FIRST: &[Field] = &[List(1)];
    const SECOND: &[Field] = &[List(2)];
    const THIRD: &[Field] = &[List(3)];
    let requests = [
        (TypeId::of::<v1::BatchRequest>(), "operations", FIRST),
        (TypeId::of::<v1::AtomicRequest>(), "operations", ATOMIC),
        (TypeId::of::<v1::PipelineRequest>(), "operations", PIPELINE),
        (TypeId::of::<v1::TransactRequest>(), "calls", FIRST),
        (TypeId::of::<v1::CreateShardRequest>(), "nodes", SECOND),
        (TypeId::of::<v1::SplitShardRequest>(), "new_shards", SECOND),
        (TypeId::of::<v1::MergeShardsRequest>(), "sources", FIRST),
        (TypeId::of::<v1::ActivatePluginRequest>(), "shards", THIRD),
        (TypeId::of::<v1::PollCallsRequest>(), "shards", CANDIDATE),
        (TypeId::of::<v1::RollBackPluginRequest>(), "shards", SECOND),
        (TypeId::of::<v1::TakeCutRequest>(), "keyspaces", FIRST),
        (TypeId::of::<v1::SubscribeRequest>(), "queries", FIRST),
        (TypeId::of::<v1::MeetRequest>(), "members", MEET),
        (TypeId::of::<v1::OrderRequest>(), "queries", ORDER),
        (TypeId::of::<v1::ScanShardRequest>(), "slots", SLOTS),
        (TypeId::of::<v1::PeerFrame>(), "messages", FRAME),
    ];
    let (_, name, fields) = requests.into_iter().find(|request| request.0 == message)?;
    Some((name, fields))
}

/// Counts items until they are too many. None if the message is malformed.
fn count(mut message: &[u8], fields: &[Field]) -> Option<usize> {
    let mut items = 0;
    while !message.is_empty() && items <= MAX_MESSAGE_ITEMS {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let mut content: &[u8] = &[];
        if wire_type == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            (content, message) = message.split_at_checked(length)?;
        } else {
            skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
        }
        items += match fields.iter().find(|field| field.number() == number) {
            Some(List(_)) => 1,
            Some(Packed(_)) => content.len().max(1),
            Some(Nested(_, inner)) => 1 + count(content, inner)?,
            None => 0,
        };
    }
    Some(items)
}

/// The source of the status that refuses long lists. It is not sent.
#[derive(Debug)]
struct TooManyItems;

impl fmt::Display for TooManyItems {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the lists of a message have too many items")
    }
}

impl Error for TooManyItems {}

/// Whether this process's [`decode_message`] gave `status` for more than [`MAX_MESSAGE_ITEMS`].
pub fn has_too_many_items(status: &Status) -> bool {
    status.source().is_some_and(|source| source.is::<TooManyItems>())
}

/// Why a message of this type is not decoded, if it is not.
fn refusal<U: 'static>(message: &[u8]) -> Option<Status> {
    if message.len() <= MAX_MESSAGE_ITEMS {
        return None;
    }
    let (field, lists) = lists_of(TypeId::of::<U>())?;
    let Some(items) = count(message, lists) else {
        // The code that gRPC prescribes.
        return Some(Status::internal("the message is not valid Protobuf"));
    };
    (items > MAX_MESSAGE_ITEMS).then(|| {
        let limit = format!("at most {MAX_MESSAGE_ITEMS}");
        let text = format!("the request has too many {field}: {limit} are read (message-items)");
        let detail = v1::InvalidArgument { field: field.to_owned(), limit, unix_ms: 0 };
        let mut status =
            status_with_detail(Code::InvalidArgument, text, Detail::InvalidArgument(detail));
        status.set_source(Arc::new(TooManyItems));
        status
    })
}

/// Decodes a message. Its `bytes` fields share the memory of `encoded`, unless most of that is padding.
///
/// # Errors
/// `InvalidArgument` if its lists have more than [`MAX_MESSAGE_ITEMS`], `Internal` if it is malformed.
pub fn decode_message<U: Message + Default + 'static>(encoded: Bytes) -> Result<U, Status> {
    if let Some(status) = refusal::<U>(&encoded) {
        return Err(status);
    }
    let decode =
        |bytes: Bytes| U::decode(bytes).map_err(|error| Status::internal(error.to_string()));
    let length = encoded.len();
    let message = decode(encoded)?;
    // Unknown and overwritten fields would stay in memory, uncounted, as long as a short key does.
    match length >= LEAST_PADDED_BYTES && message.encoded_len() < length / 2 {
        true => decode(message.encode_to_vec().into()),
        false => Ok(message),
    }
}

/// Appends a message whose `encoded_len` is `length`. The thread's other tasks move to another thread
/// during a large one.
pub fn encode_message(message: &impl Message, length: usize, buffer: &mut impl BufMut) {
    let has_threads = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if length >= LARGE_MESSAGE_BYTES && Handle::try_current().is_ok_and(has_threads) {
        block_in_place(|| message.encode_raw(buffer));
    } else {
        message.encode_raw(buffer);
    }
}

/// The buffers of a codec that decodes `U`. Tonic's default is 8 KiB in each direction of each call.
fn buffers_for<U: 'static>() -> BufferSettings {
    let single_key = [
        TypeId::of::<v1::GetRequest>(),
        TypeId::of::<v1::PutRequest>(),
        TypeId::of::<v1::DeleteRequest>(),
        TypeId::of::<v1::IncrementRequest>(),
        TypeId::of::<v1::ApplyRequest>(),
        TypeId::of::<v1::QueryRequest>(),
    ];
    match single_key.contains(&TypeId::of::<U>()) {
        // There is one answer, so it need not wait for others to fill a frame.
        true => BufferSettings::new(SINGLE_KEY_BUFFER_BYTES, 0),
        false => BufferSettings::default(),
    }
}

/// The codec of all services: it encodes `T` and decodes `U`.
pub struct BoundedCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for BoundedCodec<T, U> {
    fn default() -> Self {
        BoundedCodec(PhantomData)
    }
}

impl<T, U> Codec for BoundedCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T: Message, U: 'static> Encoder for BoundedCodec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        let length = message.encoded_len();
        buffer.reserve(length);
        encode_message(&message, length, buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers_for::<U>()
    }
}

impl<T, U: Message + Default + 'static> Decoder for BoundedCodec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        decode_message(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers_for::<U>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items<U: Message + 'static>(message: U) -> usize {
        count(&message.encode_to_vec(), lists_of(TypeId::of::<U>()).unwrap().1).unwrap()
    }

    #[test]
    fn items_are_counted_at_any_depth() {
        let compares = vec![v1::Compare::default(); 2];
        let operations = vec![v1::Operation::default(); 3];
        let atomic = v1::AtomicRequest { compares, operations, once: None };
        assert_eq!(items(atomic.clone()), 5);
        let request = Some(v1::pipeline_request::Request::Atomic(atomic));
        assert_eq!(items(v1::PipelineRequest { tag: 7, request, timeout_ms: 7 }), 6);
        let forward = v1::ForwardRequest { commands: vec![Bytes::new(); 3], ..Default::default() };
        assert_eq!(items(v1::PeerFrame { requests: vec![forward; 2], ..Default::default() }), 8);
        assert_eq!(items(v1::ScanShardRequest { slots: vec![1; 9], ..Default::default() }), 9);
    }

    #[test]
    fn the_folders_in_a_frame_are_counted() {
        let folders = Some(v1::FolderList { version: 1, nodes: vec![v1::Member::default(); 3] });
        assert_eq!(items(v1::PeerFrame { folders, ..Default::default() }), 4);
    }

    #[test]
    fn a_refusal_of_long_lists_is_known_by_its_type_also_in_a_response() {
        let encoded = Bytes::from(b"\x0a\0".repeat(MAX_MESSAGE_ITEMS + 1));
        let refusal = decode_message::<v1::BatchRequest>(encoded).unwrap_err();
        assert!(!has_too_many_items(&Status::invalid_argument(refusal.message())));
        let response = refusal.into_http::<()>();
        assert!(response.extensions().get::<Status>().is_some_and(has_too_many_items));
    }

    #[test]
    fn a_short_field_does_not_keep_the_padding_of_its_message() {
        let get = |key: Vec<u8>| v1::GetRequest { key: key.into(), consistency: 0 }.encode_to_vec();
        let is_shared = |encoded: Vec<u8>| {
            let encoded = Bytes::from(encoded);
            let _request: v1::GetRequest = decode_message(encoded.clone()).unwrap();
            !encoded.is_unique()
        };
        assert!(is_shared(get(vec![7; 1 << 20])));
        // The last value of a field counts.
        assert!(!is_shared([get(vec![7; 1 << 20]), get(vec![7])].concat()));
    }
}
