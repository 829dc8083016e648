//! The preview of rebuilding a shard that has no leader from one of its replicas.

use raft_kv_controller::{Found, Replica, Survey};
use serde::Serialize;

use super::ShardFront;
use crate::{ServiceError, view::views};

/// The starting point and possible data loss of rebuilding a shard from one replica.
#[derive(Clone, Debug, Serialize, utoipa::ToSchema)]
pub struct RebuildPreview {
    /// The shard.
    pub shard_id: String,
    /// The node whose replica it would be rebuilt from.
    pub from: String,
    /// All replicas.
    pub replicas: Vec<ReplicaView>,
    /// Descriptions of the possible losses; empty if the nodes know of none.
    pub may_be_lost: Vec<String>,
}

views! {
    /// A replica of a shard, as its node describes it.
    #[derive(Clone, Debug)]
    pub struct ReplicaView as ShardReplica {
        /// Its node.
        pub node_id: String,
        /// `working`, `halted`, `missing` or `unreachable`.
        pub state: &'static str,
        /// Why it is halted.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reason: Option<String>,
        /// The last entry in its state.
        pub applied_index: u64,
        /// The last entry that it knows to be committed.
        pub commit_index: u64,
        /// The last entry in its log.
        pub last_index: u64,
        /// Rolling hash over everything applied, in hex.
        pub state_hash: String,
    }
}

impl ShardFront {
    /// Previews rebuilding a shard from a node's replica, without changing anything.
    ///
    /// # Errors
    /// If it can not be rebuilt from there.
    pub async fn try_rebuild(
        &self,
        shard: &str,
        from: &str,
        force: bool,
    ) -> Result<RebuildPreview, ServiceError> {
        let copy = self.meta.copy().clone();
        let group = copy.shard_named(shard)?.group;
        copy.node_named(from)?;
        let gone = || ServiceError::NotFound { what: "shard".to_owned(), name: shard.to_owned() };
        let survey = self.orders.survey(&copy, group).await.ok_or_else(gone)?;
        let refused = survey.check(from, force);
        refused.map_err(|message| ServiceError::Conflict { message })?;
        Ok(preview(&survey, from))
    }
}

fn preview(survey: &Survey, from: &str) -> RebuildPreview {
    let view = |(node, found): (&String, &Found)| {
        let replica = match found {
            Found::Here(replica) => (**replica).clone(),
            _ => Replica::default(),
        };
        let state = match found {
            Found::Unreachable => "unreachable",
            Found::Missing { .. } => "missing",
            Found::Here(replica) if replica.halted.is_empty() => "working",
            Found::Here(_) => "halted",
        };
        ReplicaView {
            node_id: node.clone(),
            state,
            reason: Some(replica.halted).filter(|reason| !reason.is_empty()),
            applied_index: replica.applied,
            commit_index: replica.commit,
            last_index: replica.last,
            state_hash: format!("{:016x}", replica.state_hash),
        }
    };
    RebuildPreview {
        shard_id: survey.shard.name.clone(),
        from: from.to_owned(),
        replicas: survey.replicas.iter().map(view).collect(),
        may_be_lost: survey.may_be_lost(from),
    }
}
