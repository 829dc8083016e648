//! Hands the proposals of one batch to Raft in one call, so that they wake a worker once and share its round.
//!
//! Each shard of a batch has a future of its own, which proposes when it is polled. Proposals are kept
//! back only while a synchronous closure runs, never across an `await`: none can be overtaken or forgotten.

use std::cell::RefCell;

use raft_lite::{MultiRaft, Proposal};

use super::Proposals;

tokio::task_local! {
    static GATHERED: RefCell<Vec<Proposal>>;
}

impl Proposals {
    /// Runs `poll`, and then makes the proposals of the futures that it polled, in their order. They wait
    /// for it, so it must not run queries.
    pub fn together<T>(&self, poll: impl FnOnce() -> T) -> T {
        let (result, proposals) = gather(poll);
        self.raft.propose_all(proposals);
        result
    }
}

/// Gives a proposal to this node's replica: at once, or with the rest of its batch.
pub(super) fn propose_here(raft: &MultiRaft, proposal: Proposal) {
    if let Some(alone) = keep_back(proposal) {
        raft.propose(alone);
    }
}

fn gather<T>(poll: impl FnOnce() -> T) -> (T, Vec<Proposal>) {
    GATHERED.sync_scope(RefCell::default(), || (poll(), GATHERED.with(RefCell::take)))
}

/// Adds a proposal to those being gathered. Gives it back if none are.
fn keep_back(proposal: Proposal) -> Option<Proposal> {
    let mut proposal = Some(proposal);
    // Fails outside `gather`, and leaves the proposal where it is.
    let _ = GATHERED.try_with(|gathered| gathered.borrow_mut().extend(proposal.take()));
    proposal
}

#[cfg(test)]
mod tests {
    use raft_kv_peer::Forwarded;
    use raft_lite::{GroupId, PendingReply};

    use super::*;

    fn is_kept(group: u64) -> bool {
        let proposal = Proposal {
            group: GroupId(group),
            commands: Vec::new(),
            makes_room: false,
            output_bytes: 0,
            reply: PendingReply::new(Box::new(|_: Forwarded| {})),
        };
        keep_back(proposal).is_none()
    }

    #[test]
    fn proposals_are_kept_back_in_order_and_only_while_their_batch_is_polled() {
        assert!(!is_kept(1));
        let (were_kept, proposals) = gather(|| is_kept(3) && is_kept(2));
        assert!(were_kept);
        assert_eq!(proposals.iter().map(|one| one.group.0).collect::<Vec<_>>(), [3, 2]);
        assert!(!is_kept(4));
    }
}
