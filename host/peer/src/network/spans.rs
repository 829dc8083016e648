//! The spans of a traced proposal: `forward` on the node that sends it, `propose` and `apply` on its leader.

use raft_kv_common::trace::{Span, SpanContext, SpanKind};
use raft_lite::{GroupId, Index, PendingReply, ProposalReply, Proposer, RequestError};

use super::Forwarded;

/// Creates a proposal's reply handle. With a `parent`, it records the proposal's spans.
#[inline]
pub fn pending_reply(
    proposer: ProposalReply,
    parent: Option<SpanContext>,
    group: GroupId,
    commands: usize,
) -> PendingReply {
    let Some(parent) = parent else { return PendingReply::new(proposer) };
    let mut span = Span::below(parent, "propose", SpanKind::Internal);
    span.number("raftkv.group", group.0);
    span.number("raftkv.commands", commands as u64);
    PendingReply::watched(Box::new(Traced { proposer, parent, group, span }))
}

/// The span of a proposal on its way to another node and back, if the current request is traced.
#[inline]
pub(super) fn forward_span(group: GroupId, node_id: &str) -> Option<Span> {
    let mut span = Span::below_current("forward", SpanKind::Client)?;
    span.number("raftkv.group", group.0);
    span.text("raftkv.to", node_id);
    Some(span)
}

/// The kind of a proposal's failure. A command that its plugin refuses is no failure of the proposal.
pub(super) fn error_of(outcomes: &Forwarded) -> Option<&'static str> {
    Some(match outcomes.as_ref().err()? {
        RequestError::NotLeader { .. } => "not_leader",
        RequestError::Refused(_) => "refused",
        RequestError::Overloaded => "overloaded",
        RequestError::Abandoned => "abandoned",
        RequestError::DiskFull { .. } => "disk_full",
        RequestError::Unavailable(_) => "unavailable",
        RequestError::OutcomeUnknown(_) => "outcome_unknown",
        RequestError::Stopping => "stopping",
    })
}

struct Traced {
    proposer: ProposalReply,
    parent: SpanContext,
    group: GroupId,
    /// `propose` until the commit, then `apply`.
    span: Span,
}

impl Proposer for Traced {
    fn answer(self: Box<Self>, outcomes: Forwarded) {
        let Traced { proposer, span, .. } = *self;
        span.end(error_of(&outcomes));
        proposer.answer(outcomes);
    }

    fn waits(&self) -> bool {
        self.proposer.waits()
    }

    fn committed(&mut self, index: Index) {
        let mut apply = Span::below(self.parent, "apply", SpanKind::Internal);
        apply.number("raftkv.group", self.group.0);
        apply.number("raftkv.log_index", index.0);
        std::mem::replace(&mut self.span, apply).end(None);
    }
}
