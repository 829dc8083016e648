//! A keyspace's warnings about the leftovers of undos and rollbacks.

use raft_kv_topology::{
    KeyspaceId,
    meta::{Leftover, MetaState},
};

use crate::admin::operation::{WITHHELD, may_read};

/// One for each leftover whose slots a shard owns.
pub(super) fn warnings(copy: &MetaState, keyspace: KeyspaceId) -> Vec<String> {
    let warning = |left: &Leftover| {
        let shards = copy.shards_of(keyspace).filter(|shard| left.concerns(&shard.slots));
        let shards = Vec::from_iter(shards.map(|shard| shard.name.as_str())).join(", ");
        let details = if may_read(copy, keyspace) { details(left) } else { WITHHELD.to_owned() };
        let (subject, advice) = match left.is_rechecked {
            true => (
                "has data that its version cannot read",
                "activate a version that reads it, or remove it",
            ),
            false => ("is not as it was", "the next completed activation ends this warning"),
        };
        (!shards.is_empty())
            .then(|| format!("after a rollback, {shards} {subject}: {details}; {advice}"))
    };
    copy.leftovers_of(keyspace)
        .into_iter()
        .flat_map(|left| left.all())
        .filter_map(warning)
        .collect()
}

fn details(left: &Leftover) -> String {
    let mut lines = left.lines.clone();
    if let omitted @ 1.. = left.count.saturating_sub(lines.len() as u64) {
        lines.push(format!("{omitted} not listed"));
    }
    lines.join(" | ")
}
