//! The requests about one shard that begin no operation: leader transfers, its time, checksums and previews.

mod checksum;
mod set_time;
mod survey;

use std::{sync::Arc, time::Duration};

use raft_kv_proto::v1::TransferOrder;
use raft_kv_storage::node_number;

use crate::{ServiceError, agent::Orders, meta_client::AdminCall, part::part};

pub use checksum::Checksum;
pub(super) use set_time::LAST_UNIX_MS;
pub use set_time::TimeChange;
pub use survey::{RebuildPreview, ReplicaView};

/// Timeout for finding the current leader in a leader transfer.
const HAND_OVER_WITHIN: Duration = Duration::from_secs(8);

part! {
    /// Handles operators' requests about one shard.
    pub struct ShardFront {
        uses machine, meta, routing, admission, proposals, meta_client;
        takes orders: Arc<Orders>;
    }
}

impl ShardFront {
    /// Transfers a shard's leadership to a node's replica.
    ///
    /// # Errors
    /// If the shard or the node does not exist, the node has no vote, or does not take over
    /// in time.
    pub async fn transfer_leader(&self, shard: &str, node: &str) -> Result<u64, ServiceError> {
        let call =
            AdminCall::new(&self.meta_client, "transfer", &[shard.as_bytes(), node.as_bytes()]);
        call.perform(self.voter_on(shard, node), |replica| async move {
            let table = self.routing.table();
            let route = table.named(shard)?;
            let order = TransferOrder { group: route.group.0, to: node.to_owned() };
            let Err(error) = self.orders.call_leader(route.group, order, HAND_OVER_WITHIN).await
            else {
                return Ok(replica);
            };
            let copy = self.meta.copy().clone();
            let survey = self.orders.survey(&copy, route.group).await;
            match survey.and_then(|survey| survey.why_lost()) {
                Some(message) => Err(ServiceError::Conflict { message }),
                None => Err(self.routing.request_error(error, route)),
            }
        })
        .await
    }

    /// The number of a node's voting replica of a shard.
    ///
    /// # Errors
    /// If the shard or the node does not exist, or the node has no vote.
    pub fn voter_on(&self, shard: &str, node: &str) -> Result<u64, ServiceError> {
        let table = self.routing.table();
        let route = table.named(shard)?;
        let copy = self.meta.copy().clone();
        copy.node_named(node)?;
        let number = node_number(node);
        let voters = copy.shards.get(&route.group).map(|shard| &shard.membership.voters);
        let voter = voters.into_iter().flatten().find(|(_, on)| **on == number);
        let Some((replica, _)) = voter else {
            let message = format!("node {node} has no voting replica of shard {shard}");
            return Err(ServiceError::Conflict { message });
        };
        Ok(replica.0)
    }
}
