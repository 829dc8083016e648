//! Selects messages by their sender, path or error, or as the requests of a workflow run.

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::OutboxMessage;
use raft_kv_topology::mail::{Letter, Scope};

/// An empty field selects all.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Filter {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) sender: Bytes,
    /// The beginning of a request's path, or of a target's key.
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) path: Bytes,
    /// A part of the error.
    #[prost(string, tag = "3")]
    pub(super) error: String,
    #[prost(message, optional, tag = "4")]
    pub(super) run: Option<OfRun>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OfRun {
    /// Empty for the main type.
    #[prost(string, tag = "1")]
    pub(super) object_type: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    /// Requests from then on are those of a later run with this name.
    #[prost(uint64, tag = "3")]
    pub(super) before_ms: u64,
}

impl Filter {
    pub(super) fn is_empty(&self) -> bool {
        *self == Filter::default()
    }

    pub(super) fn takes(&self, letter: &Letter, shown: &OutboxMessage) -> bool {
        (self.sender.is_empty() || self.sender == letter.from)
            && shown.key.starts_with(&self.path)
            && shown.error.contains(&self.error)
            && self.run.as_ref().is_none_or(|run| run.has_sent(letter))
    }
}

impl OfRun {
    /// The SDK's token of a step is `TYPE/wID/STEP/NAME`.
    fn has_sent(&self, letter: &Letter) -> bool {
        let token =
            Vec::from_iter(str::from_utf8(&letter.token).unwrap_or_default().splitn(4, '/'));
        let [of, id, _, name] = token[..] else { return false };
        (of, name) == (&self.object_type, &self.name)
            && id.starts_with('w')
            && letter.to.scope() == Scope::Endpoint
            && letter.sent_ms < self.before_ms
    }
}
