//! Logs that contradict each other.
//!
//! Two replicas can know different entries to be committed at the same index, or a leader
//! can lack what is committed, only if some disk has lost what it had acknowledged, for
//! example because an older copy of a data folder was put back. No replica can tell which
//! side is right, and whatever went on would acknowledge writes that the other side does
//! not have, or overwrite some that were acknowledged. So the whole group stops, with both
//! sides named, until a person has decided.
//!
//! `raft` does not check this: it acknowledges appends below its commit index without comparing
//! them, so the leader assumes that the follower holds the same log.
//!
//! A delayed message cannot trigger this. The compared entry is committed here, and the claim comes
//! from a leader of the current or a later term, whose log holds all earlier commits (Raft paper,
//! section 5.4), or from a follower in this leader's term.

use std::fmt;

use raft::eraftpb::{self, MessageType};

use super::{GroupError, Replica, is_echo};
use crate::types::{Index, LogPosition, NodeId, ReplicaId, Term};

/// An entry that is committed on one replica and missing on another that should have it.
#[derive(Debug)]
pub(crate) struct Dispute {
    committed: LogPosition,
    /// The replica that knows it.
    ahead: Side,
    /// The one that has something else there, or nothing.
    behind: Side,
    /// The term of its entry at that index.
    found: Option<Term>,
}

/// A replica and its node, as far as known.
#[derive(Debug)]
struct Side(ReplicaId, Option<NodeId>);

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replica {}", self.0)?;
        self.1.map_or(Ok(()), |node| write!(f, " on node {node}"))
    }
}

impl fmt::Display for Dispute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Dispute { committed: LogPosition { index, term }, ahead, behind, found } = self;
        write!(f, "{ahead} knows entry {index} of term {term} to be committed, but {behind} has ")?;
        match found {
            Some(found) => write!(f, "one of term {found} there")?,
            None => write!(f, "none there")?,
        }
        write!(
            f,
            ": one of their nodes lost data, or an older copy of its folder was put back. The \
             group is stopped so that no acknowledged write is overwritten: find out which \
             replica is right, and remove the other"
        )
    }
}

/// Fails if a message shows that its sender's log and this one contradict each other.
pub(super) fn check_agreement(
    replica: &Replica,
    message: &eraftpb::Message,
) -> Result<(), GroupError> {
    let raft = &replica.node.raft;
    if message.term < raft.term {
        return Ok(());
    }
    if is_echo(message.get_msg_type()) {
        return check_follower(replica, message);
    }
    // If the last of the entries that both have is the same, so are all before it.
    let committed = raft.raft_log.committed;
    let claimed = match message.get_msg_type() {
        MessageType::MsgAppend => committed.checked_sub(message.index).map(|shared| {
            let last = (shared as usize).min(message.entries.len());
            let entry = last.checked_sub(1).map(|place| &message.entries[place]);
            entry.map_or((message.index, message.log_term), |entry| (entry.index, entry.term))
        }),
        MessageType::MsgSnapshot => {
            let meta = message.get_snapshot().get_metadata();
            Some((meta.index, meta.term))
        }
        // A leader answers reads only at entries of its own term.
        MessageType::MsgReadIndexResp => Some((message.index, message.term)),
        _ => None,
    };
    let Some((index, theirs)) = claimed.filter(|(index, _)| *index <= committed) else {
        return Ok(());
    };
    // An entry that either side has truncated cannot be compared.
    let own = raft.raft_log.term(index)?;
    if own == theirs || own == 0 || theirs == 0 {
        return Ok(());
    }
    Err(GroupError::Dispute(Box::new(Dispute {
        committed: LogPosition { index: Index(index), term: Term(own) },
        ahead: side(replica, raft.id),
        behind: side(replica, message.from),
        found: Some(Term(theirs)),
    })))
}

/// Checks the commit position of a follower in this leader's term. From the term's first entry on,
/// it must have this term.
fn check_follower(replica: &Replica, message: &eraftpb::Message) -> Result<(), GroupError> {
    let raft = &replica.node.raft;
    let is_own = message.commit_term == raft.term
        || message.commit_term == 0
        || message.commit < replica.shared.lead_start().0;
    if !replica.is_leader() || message.term != raft.term || is_own {
        return Ok(());
    }
    let found = raft.raft_log.term(message.commit)?;
    Err(GroupError::Dispute(Box::new(Dispute {
        committed: LogPosition { index: Index(message.commit), term: Term(message.commit_term) },
        ahead: side(replica, message.from),
        behind: side(replica, raft.id),
        found: (found != 0).then_some(Term(found)),
    })))
}

fn side(replica: &Replica, id: u64) -> Side {
    Side(ReplicaId(id), replica.node_of(ReplicaId(id)))
}
