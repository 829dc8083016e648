//! Finds out which nodes enforce a change of users or grants: by asking them, or from their vitals.

use std::time::Duration;

use futures::future::join_all;
use raft_kv_proto::{
    message,
    v1::{self, ConfirmAccessResponse},
};
use raft_kv_storage::node_number;
use raft_kv_topology::meta::META_NAME;
use tokio::time::timeout;

use super::faults::Fault;
use crate::{ServiceError, caller, part::part};

/// A node that takes longer is named as not reached.
const CONFIRM_WITHIN: Duration = Duration::from_secs(4);
/// A connected node has this long to confirm a change before it counts as lagging.
const GRACE_MS: u64 = 3_000;

part! {
    /// Finds the nodes that enforce a change of users or grants.
    pub struct Confirmations {
        uses network, info, meta, routing, admission, meta_client;
    }
}

impl Confirmations {
    /// Brings this node's copy of meta up to date, and returns its version.
    pub(super) async fn current_version(&self) -> Result<u64, ServiceError> {
        if timeout(self.admission.limits.timeout, self.meta_client.ask_meta()).await == Ok(true) {
            return Ok(self.meta.copy().version);
        }
        let reason = "this node cannot learn the current users: try another node".to_owned();
        Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason })
    }

    /// Waits until all nodes enforce a version of meta, or the time is over.
    pub(super) async fn confirm_access(&self, version: u64) -> v1::Confirmation {
        let nodes = self.meta.copy().nodes.clone();
        let within = caller::in_time(CONFIRM_WITHIN);
        // The rest is for the reason to arrive.
        let wait = within * 3 / 4;
        let ask = async |node: &String| match *node == self.info.node_id {
            true => Ok(self.confirm_access_here(version, wait).await),
            false => self.network.confirm_access(node_number(node), version, wait, within).await,
        };
        let answers = join_all(nodes.keys().map(ask)).await;
        let mut all = message!(v1::Confirmation { version });
        for ((node_id, node), answer) in nodes.into_iter().zip(answers) {
            let reason = match answer {
                Ok(answer) if answer.hindrance.is_empty() => {
                    all.open.extend((!answer.checks_users).then(|| node_id.clone()));
                    if !answer.checks_users && answer.requires_certificates {
                        all.requiring_certificates.push(node_id.clone());
                    }
                    all.confirmed.push(node_id);
                    continue;
                }
                // It has never joined, and learns everything before it serves.
                _ if node.folder.is_none() => continue,
                Ok(answer) => answer.hindrance,
                Err(reason) => reason,
            };
            all.unconfirmed.push(message!(v1::UnconfirmedNode { node_id, reason }));
        }
        all
    }

    /// Waits until this node enforces a version of meta.
    pub async fn confirm_access_here(&self, version: u64, wait: Duration) -> ConfirmAccessResponse {
        let enforcement = &self.meta.enforcement;
        let confirmed = enforcement.confirm(version, wait.min(CONFIRM_WITHIN)).await;
        message!(ConfirmAccessResponse {
            hindrance: confirmed.err().unwrap_or_default(),
            checks_users: enforcement.checks_users(),
            requires_certificates: enforcement.entrance().requires_certificates(),
        })
    }

    /// The nodes that may not enforce the last change of users, or the last revocation of a grant.
    pub(super) fn lagging_nodes(&self) -> Vec<Fault> {
        let copy = self.meta.copy().clone();
        let change = copy.last_access_change();
        if change.version == 0 {
            return Vec::new();
        }
        let is_due = self.routing.unix_ms() > change.at_ms.saturating_add(GRACE_MS);
        let lags = |node: &String| {
            let (confirmed, is_connected) = match *node == self.info.node_id {
                true => (self.meta.enforcement.confirmed(), true),
                false => self.network.confirmed_by(node_number(node)),
            };
            confirmed < change.version && (is_due || !is_connected)
        };
        let fault = |node: &String| {
            let message = format!("{node} has not confirmed the last change of users or grants");
            let advice = "If it runs, it may still allow what was revoked. Reconnect it or stop \
                          it, and check its disk.";
            Fault::new("stale_access", node.clone(), message, advice)
        };
        let joined = copy.nodes.iter().filter(|(_, node)| node.folder.is_some());
        joined.map(|(id, _)| id).filter(|node| lags(node)).map(fault).collect()
    }
}
