//! The byte quotas. After each round of reports, meta is told of the keyspaces that have become full or
//! have room again. It compares the sizes itself, since a quota may change meanwhile.

use std::collections::BTreeMap;

use raft_kv_topology::meta::{Change, NoteSizes};

use crate::{
    call::Call,
    context::Context,
    exchange::{Exchange, Job},
};

#[derive(Default)]
struct Size {
    bytes: u64,
    /// Some shard has not reported. The size can then prove that the keyspace is full, but not the opposite.
    is_partial: bool,
}

pub(crate) fn check(cx: &Context, exchange: &mut Exchange) {
    let copy = &cx.newest.state;
    let limited = copy.keyspaces.values().filter(|row| row.quota.max_bytes != 0);
    let mut sizes: BTreeMap<_, _> = limited.map(|row| (row.keyspace.id, Size::default())).collect();
    for shard in copy.user_shards() {
        let Some(size) = sizes.get_mut(&shard.keyspace.id) else { continue };
        match cx.observed.data_bytes_of(shard, cx.now) {
            Some(bytes) => size.bytes = size.bytes.saturating_add(bytes),
            None => size.is_partial = true,
        }
    }
    sizes.retain(|id, size| {
        let row = &copy.keyspaces[id];
        let is_full = row.quota.is_exceeded_by(size.bytes);
        is_full != row.is_full && (is_full || !size.is_partial)
    });
    if !sizes.is_empty() {
        let bytes = sizes.into_iter().map(|(id, size)| (id.0, size.bytes)).collect();
        // The call of the last round may still be open.
        exchange.close(Job::Quotas);
        exchange.call(Job::Quotas, Call::TellMeta(Change::NoteSizes(NoteSizes { bytes })));
    }
}
