//! The number of replicas that a shard should have, and the refusal of removals that leave fewer.
//!
//! No number is stored. The nodes that stay fall below [`REPLICAS`] only by a removal that asked for that,
//! so their count is the number that an operator has accepted.

use super::{MetaError, MetaState, Movement, NodeEntry, REPLICAS, Request, begin::conflict};
use crate::node_number;

impl MetaState {
    /// The replicas that each shard should have. It stays at [`REPLICAS`] when nodes are removed.
    pub fn replicas_wanted(&self) -> usize {
        match self.nodes.len() + self.removed_nodes.len() {
            REPLICAS.. => REPLICAS,
            _ => self.nodes.len(),
        }
    }

    /// The voters that the removal of a node leaves in each group that has as many.
    pub fn replicas_kept(&self) -> usize {
        REPLICAS.min(self.staying_nodes().count())
    }

    /// The nodes that are not being removed, without those that were only registered.
    pub fn staying_nodes(&self) -> impl Iterator<Item = &str> {
        let votes = |node| {
            self.shards.values().any(|it| it.membership.voters.values().any(|on| *on == node))
        };
        let stays = move |(id, node): &(&String, &NodeEntry)| {
            !node.draining && (node.folder.is_some() || votes(node_number(id)))
        };
        self.nodes.iter().filter(stays).map(|(id, _)| id.as_str())
    }

    /// The checks of an operator's removal of a node or a replica. Other requests pass.
    ///
    /// # Errors
    /// If a precondition fails, or it leaves fewer replicas than it accepts.
    pub fn check_removal(&self, request: &Request) -> Result<(), MetaError> {
        let (before, left, accepted, remedy) = match request {
            Request::RemoveNode(removal) => {
                let others = self.staying_nodes().filter(|node| *node != removal.node);
                let remedy = "have another node join first";
                (self.staying_nodes().count(), others.count(), removal.replicas, remedy)
            }
            Request::Move(moved) if let Movement::Remove { from } = &moved.movement => {
                let voters = &self.shard_named(&moved.shard)?.membership.voters;
                let others = voters.values().filter(|on| **on != node_number(from));
                let remedy = "migrate the replica, or add another first";
                (voters.len(), others.count(), moved.replicas, remedy)
            }
            _ => return Ok(()),
        };
        if let Some(accepted) = accepted.filter(|accepted| accepted.get() as usize > REPLICAS) {
            let message = format!(
                "cannot {request}: --replicas (`replicas` in the API) accepts fewer replicas than the \
                 usual {REPLICAS}, so it cannot be {accepted}; leave it out, or give 1 to {REPLICAS}"
            );
            return Err(MetaError::Invalid { field: "replicas", message });
        }
        super::begin::check(self, request.clone())?;
        let wanted = REPLICAS.min(before);
        if left >= accepted.map_or(wanted, |accepted| wanted.min(accepted.get() as usize)) {
            return Ok(());
        }
        let subject = request.shard().unwrap_or("each shard");
        conflict(match left {
            0 => format!("cannot {request}: no other node has joined; {remedy}"),
            _ => format!(
                "cannot {request}: {subject} would keep only {left} of {wanted} replicas, and stop if one of \
                 them fails; {remedy}, or accept that with --replicas {left} (`replicas` in the API)"
            ),
        })
    }
}
