//! Error details in gRPC's richer error model: a `google.rpc.Status` whose
//! `details` hold one [`ErrorDetail`], in the `grpc-status-details-bin` trailer.
//!
//! Clients accept 8 KiB of trailers by default, and some drop the whole connection
//! beyond their limit. So long texts are shortened here, where every status is made.

use bytes::Bytes;
use prost::Message;
use prost_types::Any;
use tonic::{Code, ConnectError, Status};

use crate::v1::{ErrorDetail, error_detail::Detail};

/// Type URL of [`ErrorDetail`] within a `google.rpc.Status`.
const ERROR_DETAIL_URL: &str = "type.googleapis.com/raftkv.v1.ErrorDetail";
/// Bytes of a status's encoded message and details. With the names of the trailers they stay below 6 KiB.
const STATUS_BYTES: usize = 5_600;
/// Stands for the part of a text that was left out.
const ELLIPSIS: &str = "...";

/// `google.rpc.Status`, as <https://google.aip.dev/193> defines it.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// Makes a gRPC status that carries `detail`. Texts are shortened in the middle, as far as is needed
/// for the status to stay below 6 KiB on the wire.
pub fn status_with_detail(code: Code, message: impl Into<String>, mut detail: Detail) -> Status {
    let mut message = message.into();
    let mut text_bytes = STATUS_BYTES;
    loop {
        shorten(&mut message, text_bytes);
        for text in texts_of(&mut detail) {
            shorten(text, text_bytes);
        }
        let value = ErrorDetail { detail: Some(detail.clone()) }.encode_to_vec();
        let details = vec![Any { type_url: ERROR_DETAIL_URL.to_owned(), value }];
        let rich = RpcStatus { code: code as i32, message: message.clone(), details };
        // Details travel in base64.
        let bytes = percent_encoded_bytes(&message) + rich.encoded_len().div_ceil(3) * 4;
        if bytes <= STATUS_BYTES || text_bytes == 0 {
            return Status::with_details(code, message, Bytes::from(rich.encode_to_vec()));
        }
        text_bytes = text_bytes * 3 / 4;
    }
}

/// An upper bound on a text's encoded length in `grpc-message`.
fn percent_encoded_bytes(text: &str) -> usize {
    text.bytes().map(|byte| if byte.is_ascii_alphanumeric() { 1 } else { 3 }).sum()
}

/// Leaves out the middle of a text that is longer than `bytes`: the end often says what to do.
fn shorten(text: &mut String, bytes: usize) {
    if text.len() <= bytes {
        return;
    }
    let half = bytes.saturating_sub(ELLIPSIS.len()) / 2;
    let is_boundary = |place: &usize| text.is_char_boundary(*place);
    let start = (0..=half).rfind(is_boundary).unwrap_or(0);
    let end = (text.len() - half..text.len()).find(is_boundary).unwrap_or(text.len());
    text.replace_range(start..end, ELLIPSIS);
}

/// The texts of a detail that can quote a request or a plugin, and so have any length.
fn texts_of(detail: &mut Detail) -> Vec<&mut String> {
    match detail {
        Detail::NotLeader(it) => vec![&mut it.shard, &mut it.leader, &mut it.address],
        Detail::StaleRouting(it) => vec![&mut it.shard, &mut it.leader, &mut it.address],
        Detail::ShardUnavailable(it) => vec![&mut it.shard, &mut it.reason],
        Detail::PluginError(it) => vec![&mut it.message],
        Detail::InvalidArgument(it) => vec![&mut it.field, &mut it.limit],
        Detail::ResourceExhausted(it) => vec![&mut it.resource],
        Detail::NotFound(it) => vec![&mut it.name],
        Detail::Conflict(it) => vec![&mut it.message],
        Detail::OutcomeUnknown(it) => vec![&mut it.reason],
        Detail::NodeUnavailable(it) => vec![&mut it.reason],
        Detail::OtherPlugin(it) => vec![&mut it.shard, &mut it.plugin],
        Detail::Compacted(it) => vec![&mut it.shard],
        _ => Vec::new(),
    }
}

/// Whether a call failed while it was connecting, so that nothing of it was sent.
pub fn never_connected(status: &Status) -> bool {
    let first = std::error::Error::source(status);
    let mut causes = std::iter::successors(first, |cause| (*cause).source());
    causes.any(|cause| cause.is::<ConnectError>())
}

/// The detail that a status carries; `None` if it has none or one of another kind.
pub fn detail_of(status: &Status) -> Option<Detail> {
    let rich = RpcStatus::decode(status.details()).ok()?;
    let any = rich.details.iter().find(|any| any.type_url == ERROR_DETAIL_URL)?;
    ErrorDetail::decode(any.value.as_slice()).ok()?.detail
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::{NotLeader, PluginError};

    #[test]
    fn a_long_status_loses_its_middle_and_stays_below_six_kib() {
        for letter in ["x", " ", "é", "😀"] {
            for count in [300, 1_000, 4_096, 100_000] {
                let text = format!("begin{}(end)", letter.repeat(count));
                let plugin = PluginError { kind: 1, code: 7, message: text.clone() };
                let status = status_with_detail(Code::Internal, text, Detail::PluginError(plugin));
                let Some(Detail::PluginError(plugin)) = detail_of(&status) else { panic!() };
                assert_eq!((plugin.code, plugin.message.as_str()), (7, status.message()));
                assert!(plugin.message.starts_with("begin") && plugin.message.ends_with("(end)"));
                assert!(plugin.message.len() > 300, "{}", plugin.message);
                let response = status.into_http::<()>();
                let fields = response.headers().iter();
                // HTTP/2 counts 32 bytes more for each field.
                let bytes: usize =
                    fields.map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
                assert!(bytes < 6 << 10, "{count} of {letter:?}: {bytes}");
            }
        }
    }

    #[test]
    fn a_detail_survives_the_trip_through_a_status() {
        let detail = Detail::NotLeader(NotLeader {
            shard: "shard_0".into(),
            leader: "node2".into(),
            address: "127.0.0.1:5002".into(),
        });
        let status = status_with_detail(Code::Unavailable, "not the leader", detail.clone());
        assert_eq!(status.message(), "not the leader");
        assert_eq!(detail_of(&status), Some(detail));
    }

    #[test]
    fn a_status_without_or_with_a_garbled_detail_has_none() {
        assert_eq!(detail_of(&Status::internal("x")), None);
        let garbled = Status::with_details(Code::Internal, "x", Bytes::from_static(b"\xff\xff"));
        assert_eq!(detail_of(&garbled), None);
    }
}
