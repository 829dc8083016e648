//! Creating a keyspace. Its first shard is founded with all slots, and the others are split off it.
//!
//! The keyspace takes no requests before the operation is done, so a rollback only has meta end its groups.

use raft_kv_topology::meta::{CreateKeyspace, CreateKeyspaceRequest};

use super::{
    create,
    founding::{make_replicas, put_on_record, quorum_of},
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
    let needs_all = quorum_of(copy, operation).is_none();
    if needs_all && let Some(node) = nodes.iter().find(is_away) {
        return undone(format!("node {node} is out of reach: create the keyspace again"));
    }
    let first = creation.first_shard();
    if !copy.shards.contains_key(&creation.first) {
        let nodes: Vec<&String> = nodes.iter().collect();
        return spread(at, (plugin, version), &nodes, undone, put_on_record(at, &first));
    }
    make_replicas(at, &first, create::place(at, &first, split_next(at, creation)))
}

fn split_next(at: &Attempt<'_>, creation: &CreateKeyspace) -> Next {
    let missing = creation.other_shards().find(|(group, ..)| !at.copy.shards.contains_key(group));
    if let Some((child, name, slots)) = missing {
        return split::look(Cut { parent: creation.first, child, name, slots: vec![slots] });
    }
    let subject = format!("keyspace {}", creation.terms.name);
    let created = create::created(at, &creation.first_shard(), &subject);
    // A node gets the last child only once its replica of the parent is past all splits.
    match creation.other_shards().last() {
        Some((child, ..)) => split::once_on_majority(child, created),
        None => created,
    }
}
