//! Selects messages by their sender, path or error, or as the steps of workflow runs.

use bytes::Bytes;
use prost::Message;
use raft_kv_proto::v1::OutboxMessage;
use raft_kv_topology::mail::{Letter, Scope};

use super::token::StepToken;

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
    /// Only the letters of runs, and only with an error.
    #[prost(bool, tag = "5")]
    pub(super) only_failed_steps: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OfRun {
    /// Empty for the main type.
    #[prost(string, tag = "1")]
    pub(super) object_type: String,
    #[prost(string, tag = "2")]
    pub(super) name: String,
    /// Only its requests. Those from then on belong to a later run with this name.
    #[prost(uint64, optional, tag = "3")]
    pub(super) requests_before_ms: Option<u64>,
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
            && (!self.only_failed_steps
                || (!shown.error.is_empty() && StepToken::of(&letter.token).is_some()))
    }
}

impl OfRun {
    fn has_sent(&self, letter: &Letter) -> bool {
        let is_request =
            |before_ms| letter.to.scope() == Scope::Endpoint && letter.sent_ms < before_ms;
        StepToken::of(&letter.token)
            .is_some_and(|token| token.object_type == self.object_type && token.name == self.name)
            && self.requests_before_ms.is_none_or(is_request)
    }
}
