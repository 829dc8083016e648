//! Helpers of the targets: golden samples, inputs of several parts, and the round-trip check.

use std::{fs, iter, path::Path};

use bytes::Bytes;
use prost::Message;

use crate::Seeds;

/// Stands between the parts of an input. Unlike a length, it survives insertions and deletions.
const SEPARATOR: &[u8] = b"\n--\n";

/// The samples of a file in `tests/golden/formats` whose names begin with `prefix`.
pub(crate) fn golden(file: &str, prefix: &str) -> Seeds {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../golden/formats").join(file);
    let text = fs::read_to_string(path).expect("the golden file exists");
    let sample = |line: &str| {
        let (_, hex) = line.rsplit_once(' ').expect("a sample has a name");
        hex::decode(hex).expect("a sample is hex")
    };
    let samples: Seeds =
        text.lines().skip(1).filter(|line| line.starts_with(prefix)).map(sample).collect();
    assert!(!samples.is_empty(), "{file} has no sample {prefix:?}");
    samples
}

pub(crate) fn texts(texts: &[&str]) -> Seeds {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// An input of several parts.
pub(crate) fn joined(parts: &[&[u8]]) -> Vec<u8> {
    parts.join(SEPARATOR)
}

/// The parts of an input; there is at least one.
pub(crate) fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut left = Some(input);
    iter::from_fn(move || {
        let rest = left?;
        let end = rest.windows(SEPARATOR.len()).position(|window| window == SEPARATOR);
        left = end.map(|end| &rest[end + SEPARATOR.len()..]);
        Some(&rest[..end.unwrap_or(rest.len())])
    })
}

/// Checks that `recode` accepts its own output and leaves it unchanged.
#[track_caller]
pub(crate) fn check_round_trip(input: &[u8], recode: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    if let Some(encoded) = recode(input) {
        assert_eq!(recode(&encoded), Some(encoded), "a decoded value does not survive encoding");
    }
}

/// The round trip of a Protobuf message, decoded as gRPC calls decode it.
#[track_caller]
pub(crate) fn check_message<M: Message + Default + 'static>(input: &[u8]) {
    check_round_trip(input, |bytes| {
        let message = raft_kv_proto::decode_message::<M>(Bytes::copy_from_slice(bytes));
        Some(message.ok()?.encode_to_vec())
    });
}
