//! Creating a keyspace. Its first shard is created with all slots and brought to its nodes. The others are
//! split off it, which needs no further snapshots.
//!
//! The keyspace takes no requests before the operation is done, so a rollback only has meta end its groups.

use raft_kv_topology::meta::{CreateKeyspace, CreateKeyspaceRequest};

use super::{
    create,
    split::{self, Cut},
    spread::spread,
};
use crate::attempt::{Attempt, Next, undone};

pub(crate) fn begin(at: &Attempt<'_>, creation: &CreateKeyspace) -> Next {
    let Attempt { cx, copy, operation, .. } = at;
    let CreateKeyspaceRequest { plugin, version, nodes, .. } = &creation.terms;
    if operation.is_undone() {
        return undone(operation.why_undone());
    }
    let is_away =
        |node: &&String| cx.observed.silence(node, cx.now) >= cx.balancer.patience().silence;
    if let Some(node) = nodes.iter().find(is_away) {
        return undone(format!("node {node} is out of reach: create the keyspace again"));
    }
    let first = creation.first_shard();
    if !copy.shards.contains_key(&creation.first) {
        let nodes: Vec<&String> = nodes.iter().collect();
        return spread(at, (plugin, version), &nodes, undone, create::order_founding(at, &first));
    }
    create::place(at, &first, split_next(at, creation))
}

fn split_next(at: &Attempt<'_>, creation: &CreateKeyspace) -> Next {
    match creation.other_shards().find(|(group, ..)| !at.copy.shards.contains_key(group)) {
        Some((child, name, slots)) => {
            split::look(Cut { parent: creation.first, child, name, slots: vec![slots] })
        }
        None => create::created(
            at,
            &creation.first_shard(),
            &format!("keyspace {}", creation.terms.name),
        ),
    }
}
