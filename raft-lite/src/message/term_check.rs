//! The messages with which a node confirms its leaders' reads; see `term_checks.rs`.

use super::RaftMessage;

/// The kind of these messages.
const TERM_CHECK: i32 = 1100;
/// Their group, which no node has. So a node that does not know the kind drops them.
const NO_GROUP: u64 = u64::MAX;

/// A question whether replicas are in certain terms, or the answer to it. Both lists are sorted.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct TermCheck {
    /// The question's number, which the answer repeats.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(bool, tag = "2")]
    pub(crate) is_answer: bool,
    /// The terms asked about; in an answer, those that hold.
    #[prost(message, repeated, tag = "3")]
    pub(crate) terms: Vec<ReplicaTerm>,
    /// In an answer, the other ones.
    #[prost(message, repeated, tag = "4")]
    pub(crate) refused: Vec<ReplicaTerm>,
}

/// A replica on the node that is asked, and its leader's term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(crate) struct ReplicaTerm {
    #[prost(uint64, tag = "1")]
    pub(crate) group: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) replica: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) term: u64,
}

impl TermCheck {
    pub(crate) fn question(number: u64, terms: Vec<ReplicaTerm>) -> Self {
        TermCheck { number, terms, ..TermCheck::default() }
    }

    /// Bytes that its lists take up.
    pub(super) fn size(&self) -> usize {
        (self.terms.len() + self.refused.len()) * size_of::<ReplicaTerm>()
    }
}

impl RaftMessage {
    pub(crate) fn of_term_check(check: TermCheck) -> Self {
        let term_check = Some(Box::new(check));
        RaftMessage { group: NO_GROUP, kind: TERM_CHECK, term_check, ..Default::default() }
    }

    /// The payload, if this is a term check.
    pub(crate) fn term_check(&self) -> Option<&TermCheck> {
        self.term_check.as_deref().filter(|_| self.kind == TERM_CHECK)
    }

    /// Whether it confirms reads, or asks for that, on behalf of a whole node.
    pub fn is_term_check(&self) -> bool {
        self.term_check().is_some()
    }
}
