//! Handles join requests, which any node accepts.

mod token;

use std::time::Duration;

use raft_kv_peer::{Address, PROTOCOL, is_loopback};
use raft_kv_proto::{
    FeatureLevel,
    v1::{self, JoinRequest, JoinResponse},
};
use raft_kv_sandbox::ModuleHash;
use raft_kv_topology::meta::{
    Change, FolderId, META_GROUP, META_NAME, MetaReply, PutNode, check_node_id,
};
use tokio::time::timeout;

use super::{OperationView, operation::done_at_once};
use crate::{NodeInfo, ServiceError, meta_client::AdminCall, part::part};

pub use token::{JoinProof, NewJoinToken};

/// Timeout for meta's reply.
const PATIENCE: Duration = Duration::from_secs(3);

part! {
    /// Lets nodes join the cluster.
    pub struct JoinFront {
        uses network, info, meta, routing, meta_client;
    }
}

impl JoinFront {
    /// Checks that the other nodes can dial a node at an address, as far as its text shows.
    fn check_address(&self, node: &str, address: &str) -> Result<(), ServiceError> {
        let invalid = |message: String| ServiceError::invalid("address", "host:port", &message);
        let address = address.parse::<Address>().map_err(|error| invalid(error.to_string()))?;
        let NodeInfo { node_id: me, address: mine, .. } = &self.info;
        if address.is_loopback() && !is_loopback(mine) {
            return Err(invalid(format!(
                "node {node} cannot have the loopback address {address}, because node {me} is at \
                 {mine}: it needs an address that other machines reach (--host or --advertise)"
            )));
        }
        let copy = self.meta.copy().clone();
        for (id, other) in copy.nodes.iter().filter(|(id, _)| id.as_str() != node) {
            if other.address.parse::<Address>().is_ok_and(|taken| taken.is_same(&address)) {
                let message = format!("node {id} has the address {}", other.address);
                return Err(ServiceError::Conflict { message });
            }
        }
        Ok(())
    }

    /// Adds a node to the cluster.
    ///
    /// # Errors
    /// If it lacks a proof, does not fit, or a node of its id is up; nothing has changed then.
    pub async fn join(
        &self,
        request: JoinRequest,
        proof: JoinProof<'_>,
    ) -> Result<JoinResponse, ServiceError> {
        let refuse = |message: String| Err(ServiceError::Conflict { message });
        let v1::Member { node_id: node, address, folder } = request.from.unwrap_or_default();
        if request.protocol != PROTOCOL {
            return refuse(format!(
                "node {node} speaks version {} of the protocol between nodes, this cluster version \
                 {PROTOCOL}: run the same version of RaftKV on all nodes",
                request.protocol
            ));
        }
        let newest = FeatureLevel::from_wire(request.newest_level);
        if let Err(message) = self.meta.level().admit(&node, newest) {
            return refuse(message);
        }
        let mine = self.network.election_timeout_ms();
        if request.election_timeout_ms != mine {
            return refuse(format!(
                "node {node} has an election timeout of {} ms, this cluster of {mine} ms: give all \
                 nodes the same tick-ms and election-ticks",
                request.election_timeout_ms
            ));
        }
        check_node_id(&node).map_err(|message| {
            ServiceError::invalid("node_id", "an id", &format!("node_id {message}"))
        })?;
        let comes_back = !request.cluster_id.is_empty();
        let put = PutNode {
            node: node.clone(),
            address: address.clone(),
            folder,
            joins: !comes_back,
            newest_level: request.newest_level,
            ..PutNode::default()
        };
        let change = self.admit_node(put, &request.token, proof).await?;
        if comes_back && request.cluster_id != self.info.cluster_id {
            let (theirs, mine) = (&request.cluster_id, &self.info.cluster_id);
            return refuse(format!("node {node} belongs to cluster {theirs}, not to {mine}"));
        }
        let known = self.meta.copy().nodes.get(&node).cloned();
        if known.as_ref().is_none_or(|known| known.address != address) {
            self.check_address(&node, &address)?;
        }
        let is_other = known.and_then(|known| known.folder).is_some_and(|known| known.0 != folder);
        // A node that counts as down for its disk still runs.
        let is_running = node == self.info.node_id
            || self.network.peers().iter().any(|peer| peer.node_id == node && peer.connected);
        if folder == 0 || (is_other && is_running) {
            return refuse(format!(
                "there is a node {node} in the cluster, and it is up: choose another --node-id"
            ));
        }
        let Ok(answer) = timeout(PATIENCE, self.meta_client.tell_meta(change)).await else {
            let (shard, missing) = (META_NAME.to_owned(), self.routing.missing_votes(META_GROUP));
            let reason = format!("there is no answer from a majority of its members{missing}");
            return Err(ServiceError::ShardUnavailable { shard, reason });
        };
        // This node's copy may predate the state that the joiner lost; meta's reply does not.
        let welcome = self.welcome(&answer?, is_other);
        if is_other {
            tracing::warn!(
                "node {node} has joined from {address} with another data folder: its earlier \
                 replicas are discarded"
            );
        }
        Ok(welcome)
    }

    /// The answer to a node whose folder is on record.
    fn welcome(&self, answer: &MetaReply, replaces_member: bool) -> JoinResponse {
        let noted = answer.folder_noted();
        let copy = self.meta.copy().clone();
        let member = |(id, entry): (&String, &raft_kv_topology::meta::NodeEntry)| v1::Member {
            node_id: id.clone(),
            address: entry.address.clone(),
            folder: FolderId::to_wire(entry.folder),
        };
        let plugin = ModuleHash(self.info.default_plugin).to_string();
        JoinResponse {
            cluster_id: self.info.cluster_id.clone(),
            slots: self.info.slots,
            fresh_from: noted.fresh_from,
            since: noted.since,
            level: answer.level,
            replaces_member,
            plugin,
            shards: copy.user_shards().count().max(1) as u32,
            members: copy.nodes.iter().map(member).collect(),
        }
    }

    /// Registers a node that is to join. This is one step and leaves no record, so the view has no id.
    pub async fn add_node(
        &self,
        node: String,
        address: String,
    ) -> Result<OperationView, ServiceError> {
        let call =
            AdminCall::new(&self.meta_client, "add node", &[node.as_bytes(), address.as_bytes()]);
        let done = done_at_once("add_node", format!("add {node}"));
        call.apply(self.check_new_node(node, address)).await?;
        Ok(done)
    }

    fn check_new_node(&self, node: String, address: String) -> Result<Change, ServiceError> {
        check_node_id(&node).map_err(|message| {
            ServiceError::invalid("node_id", "an id", &format!("node_id {message}"))
        })?;
        self.check_address(&node, &address)?;
        let known = self.meta.copy().nodes.get(&node).cloned();
        if known.is_some_and(|known| known.address != address || known.folder.is_some()) {
            return Err(ServiceError::Conflict {
                message: format!("there is a node {node} already"),
            });
        }
        Ok(Change::PutNode(PutNode { node, address, joins: true, ..PutNode::default() }))
    }
}
