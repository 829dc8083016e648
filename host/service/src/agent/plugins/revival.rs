//! Has a shard's nodes compile an idle plugin version before its trial, so that no replica stalls at the switch.

use std::time::Duration;

use futures::future::join_all;
use raft_kv_controller::ANSWER_WITHIN;
use raft_kv_proto::v1::{MoveAnswer, Order, OrderResponse, TrySwitchOrder, order::Kind};
use raft_kv_storage::{PluginId, node_number};
use raft_lite::{GroupId, RequestError};
use tokio::time::timeout;

use super::Trials;
use crate::plugins::kept_compiled;

/// A trial for this group only has the plugin compiled, and `move` answers whether that is done.
const NO_GROUP: u64 = u64::MAX;
/// A node holds a trial up for no longer, since its disk may hang.
const PATIENCE: Duration = Duration::from_secs(20);
/// The caller repeats a trial at once.
const PAUSE: Duration = Duration::from_millis(100);

impl Trials {
    /// Carries out a trial, unless a node is still compiling its plugin.
    pub(crate) async fn revive_and_try(
        &self,
        order: TrySwitchOrder,
    ) -> Result<OrderResponse, RequestError> {
        if let Ok(plugin) = PluginId::try_from(order.plugin.as_ref()) {
            if order.group == NO_GROUP {
                let answer = MoveAnswer { done: self.revive_here(&plugin), message: String::new() };
                return Ok(OrderResponse { r#move: Some(answer), ..OrderResponse::default() });
            }
            let nodes = self.nodes_compiling(GroupId(order.group), plugin).await.join(", ");
            if !nodes.is_empty() {
                tokio::time::sleep(PAUSE).await;
                let reason =
                    format!("this version was idle, and is still being compiled on {nodes}");
                return Err(RequestError::Unavailable(reason));
            }
        }
        self.try_switch_here(order).await
    }

    async fn nodes_compiling(&self, group: GroupId, plugin: PluginId) -> Vec<String> {
        let copy = self.meta.copy().clone();
        let is_idle = kept_compiled(&copy).all(|kept| kept != plugin);
        let Some(shard) = copy.shards.get(&group).filter(|_| is_idle) else { return Vec::new() };
        let mut nodes = Vec::from_iter(shard.nodes.values().cloned());
        nodes.retain(|node| copy.has_plugin(node, &plugin) && self.routing.is_reachable(node));
        let hash = plugin.to_vec().into();
        let order = TrySwitchOrder { group: NO_GROUP, plugin: hash, ..Default::default() };
        let order = Order { kind: Some(Kind::TrySwitch(order)) };
        let answers =
            join_all(nodes.iter().map(|node| self.revive_on(node, &plugin, &order))).await;
        nodes.into_iter().zip(answers).filter_map(|(node, done)| (!done?).then_some(node)).collect()
    }

    /// Whether a node is done with a plugin; `None` if it does not answer.
    async fn revive_on(&self, node: &str, plugin: &PluginId, order: &Order) -> Option<bool> {
        if node == self.info.node_id {
            return Some(self.revive_here(plugin));
        }
        let asked = self.network.order(node_number(node), order.clone());
        Some(timeout(ANSWER_WITHIN, asked).await.ok()?.ok()?.r#move?.done)
    }

    fn revive_here(&self, plugin: &PluginId) -> bool {
        self.machine.plugins().revive(plugin).is_none_or(|it| it >= PATIENCE)
    }
}
