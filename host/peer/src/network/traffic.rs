//! Counts the frames that are sent to one node.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use prost::Message;
use raft_kv_proto::v1::PeerFrame;

use super::link::Messages;

/// The frames sent to a node, on this node's link and on that node's. Hellos and keep-alives are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Their number.
    pub frames: u64,
    /// Their encoded length, without the four bytes that precede each.
    pub bytes: u64,
    /// The Raft messages, forwarded proposals and answers in them.
    pub items: u64,
}

#[derive(Default)]
pub(super) struct TrafficCounter {
    frames: AtomicU64,
    bytes: AtomicU64,
    items: AtomicU64,
}

impl TrafficCounter {
    pub(super) fn count(&self, frame: &PeerFrame, messages: &Messages) {
        let items = messages.count() + frame.requests.len() + frame.responses.len();
        self.frames.fetch_add(1, Relaxed);
        self.bytes.fetch_add((messages.encoded_len() + frame.encoded_len()) as u64, Relaxed);
        self.items.fetch_add(items as u64, Relaxed);
    }

    pub(super) fn total(&self) -> Traffic {
        Traffic {
            frames: self.frames.load(Relaxed),
            bytes: self.bytes.load(Relaxed),
            items: self.items.load(Relaxed),
        }
    }
}

#[cfg(test)]
mod tests {
    use raft_kv_proto::v1::{ForwardRequest, ForwardResponse};
    use raft_lite::RaftMessage;

    use super::*;

    #[test]
    fn frames_are_counted_with_their_bytes_and_items_of_every_kind() {
        let counter = TrafficCounter::default();
        let of_three_bytes = || RaftMessage::decode(&[0x08, 0x80, 0x01][..]).unwrap();
        counter
            .count(&PeerFrame::default(), &Messages::new(vec![of_three_bytes(), of_three_bytes()]));
        let (requests, responses) =
            (vec![ForwardRequest::default()], vec![ForwardResponse::default()]);
        counter.count(
            &PeerFrame { requests, responses, ..PeerFrame::default() },
            &Messages::default(),
        );
        assert_eq!(counter.total(), Traffic { frames: 2, bytes: 14, items: 4 });
    }
}
