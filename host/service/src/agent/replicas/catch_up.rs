//! Waiting until the nodes know of a change of a shard, for changes that they act on without asking the
//! shard's leader.

use std::time::Duration;

use futures::future::join_all;
use raft_kv_engine::Machine;
use raft_kv_pacing::Backoff;
use raft_kv_peer::Call;
use raft_kv_proto::v1::CatchUpOrder;
use raft_kv_storage::{ShardDescriptor, node_number};
use raft_lite::{GroupId, RequestError};
use tokio::time::timeout;

use crate::{MetaWatch, Routing, agent::Orders};

/// A node that takes longer is not waited for.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(5);

/// Returns once every node that answers in time knows the shard at this epoch.
pub(crate) async fn catch_up_everywhere(
    orders: &Orders,
    meta: &MetaWatch,
    shard: &ShardDescriptor,
) {
    let order = CatchUpOrder { group: shard.group.0, epoch: shard.epoch.0 };
    let nodes: Vec<_> = meta.copy().nodes.keys().map(|node| node_number(node)).collect();
    let ask = |node| timeout(CATCH_UP_WITHIN, orders.order(node, order.into_order()));
    // The others learn of the change later.
    join_all(nodes.into_iter().map(ask)).await;
}

/// Waits until the routing table has reached an epoch of a shard, and so has the replica here, if any.
pub(in crate::agent) async fn catch_up_here(
    routing: &Routing,
    machine: &Machine,
    order: CatchUpOrder,
) -> Result<(), RequestError> {
    let group = GroupId(order.group);
    let is_behind = || {
        routing.table().group(group).is_none_or(|route| route.epoch.0 < order.epoch)
            || machine.shard(group).is_some_and(|here| here.record().epoch.0 < order.epoch)
    };
    let caught_up = async {
        let mut backoff = Backoff::constant(PAUSE);
        while is_behind() {
            backoff.wait().await;
        }
    };
    let late = |_| RequestError::Unavailable("it has not heard of the change yet".to_owned());
    timeout(CATCH_UP_WITHIN, caught_up).await.map_err(late)
}
