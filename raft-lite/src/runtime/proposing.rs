//! Admits proposals to the workers' inboxes.
//!
//! A worker that is woken by the first of many proposals may run a round, and an fsync, for that one
//! alone. So proposals that arrived together reach an idle worker as one input.

use super::{MultiRaft, inbox::Inbox, shares};
use crate::{
    budget::Permit,
    proposal::{PendingRead, Proposal, RequestError},
    types::GroupId,
    worker::Input,
};

/// The most proposals, and bytes, in one input: small parts of what a round takes in.
pub(super) const MOST_TOGETHER: usize = 512;
const MOST_BYTES_TOGETHER: usize = 1 << 20;

impl MultiRaft {
    /// Proposes commands; see [`Proposer`](crate::Proposer).
    pub fn propose(&self, proposal: Proposal) {
        if let Some(proposal) = self.admit(proposal) {
            self.send(proposal.group, Input::Propose(proposal));
        }
    }

    /// Does [`MultiRaft::propose`] for each proposal in order, but wakes each worker only once.
    pub fn propose_all(&self, proposals: Vec<Proposal>) {
        if proposals.len() < 2 {
            return proposals.into_iter().for_each(|proposal| self.propose(proposal));
        }
        let admitted: Vec<_> = proposals.into_iter().filter_map(|one| self.admit(one)).collect();
        let shares = shares(admitted, self.inboxes.len(), |proposal| proposal.group);
        for (inbox, share) in self.inboxes.iter().zip(shares) {
            if is_one_input(&share, inbox) {
                self.send(share[0].group, Input::ProposeAll(share));
            } else {
                share.into_iter().for_each(|one| self.send(one.group, Input::Propose(one)));
            }
        }
    }

    /// Takes a proposal's share of the budget, or answers it with a refusal. None also if it is held back.
    fn admit(&self, mut proposal: Proposal) -> Option<Proposal> {
        // An empty proposal also takes memory while it waits.
        let bytes =
            if proposal.commands.is_empty() { PendingRead::BYTES } else { proposal.bytes() };
        match self.permit(proposal.group, bytes) {
            Ok(permit) => {
                proposal.reply.permit = Some(permit);
                if let Some(gate) = self.gate.get() {
                    proposal = gate(proposal)?;
                }
                self.holds.pass(proposal)
            }
            Err(error) => {
                proposal.reply.send(Err(error));
                None
            }
        }
    }

    /// Takes room in the budget for a request to a group, if the group is served here.
    pub(super) fn permit(&self, group: GroupId, bytes: usize) -> Result<Permit, RequestError> {
        let found = self.registry.with(group, |shared| match shared.halted() {
            Some(reason) => Err(reason.to_owned()),
            None => Ok(shared.tenant()),
        });
        let found = found.unwrap_or_else(|| Err(format!("it has no replica of group {group}")));
        let tenant = found.map_err(RequestError::Unavailable)?;
        self.budget.take_for(tenant, bytes).ok_or(RequestError::Overloaded)
    }
}

/// Whether proposals enter an inbox as one input. A worker with a backlog is awake already: there each
/// proposal takes a place of its own, so that the inbox's capacity still bounds their number.
fn is_one_input(share: &[Proposal], inbox: &Inbox) -> bool {
    (2..=MOST_TOGETHER).contains(&share.len())
        && inbox.is_empty()
        && share.iter().map(Proposal::bytes).sum::<usize>() <= MOST_BYTES_TOGETHER
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, PendingReply, runtime::inbox::inbox};

    fn proposals(count: usize, bytes: usize) -> Vec<Proposal> {
        let proposal = |_| Proposal {
            group: GroupId(1),
            commands: vec![Command { payload: vec![0; bytes].into(), ..Command::default() }],
            makes_room: false,
            output_bytes: 0,
            reply: PendingReply::new(Box::new(|_| {})),
        };
        (0..count).map(proposal).collect()
    }

    #[test]
    fn only_a_small_batch_for_an_empty_inbox_is_one_input() {
        let (inbox, _worker) = inbox(8);
        assert!(is_one_input(&proposals(MOST_TOGETHER, 1), &inbox));
        assert!(!is_one_input(&proposals(0, 1), &inbox));
        assert!(!is_one_input(&proposals(MOST_TOGETHER + 1, 1), &inbox));
        assert!(!is_one_input(&proposals(2, MOST_BYTES_TOGETHER), &inbox));
        inbox.send(Input::Stop);
        assert!(!is_one_input(&proposals(2, 1), &inbox));
    }
}
