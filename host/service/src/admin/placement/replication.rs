//! Keeps a creation from lowering replication silently: it waits for missing nodes, and warns if they
//! stay away.

use std::time::{Duration, Instant};

use raft_kv_controller::creation_warning;
use raft_kv_topology::meta::{OperationId, OperationKind, Outcome, REPLICAS};
use tokio::time::{sleep, timeout};

use super::Placement;
use crate::caller;

/// The longest wait for nodes that are starting or reconnecting.
const NODES_WITHIN: Duration = Duration::from_secs(5);
/// All creations within this time share one wait. A restore may create thousands of keyspaces.
const OUTAGE_LASTS: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);

impl Placement {
    /// Waits briefly until the missing nodes would give a new group neither more replicas nor more zones.
    pub(crate) async fn wait_for_nodes(&self) {
        let began = self.outage.lock().filter(|at| at.elapsed() < OUTAGE_LASTS);
        let began = began.filter(|_| self.lacks_nodes()).unwrap_or_else(Instant::now);
        // Half of the caller's time is left for the creation.
        let within = caller::in_time(2 * NODES_WITHIN.saturating_sub(began.elapsed())) / 2;
        let arrival = async {
            self.zones.learn_zones().await;
            while self.lacks_nodes() {
                sleep(POLL).await;
                self.zones.learn_zones().await;
            }
        };
        let is_in_vain = timeout(within, arrival).await.is_err();
        *self.outage.lock() = is_in_vain.then_some(began);
    }

    /// Adds an unreachable node to a choice that is one short. As a voter from the start, it gets its replica
    /// when it returns, and can then stand in for either of the others.
    pub(crate) fn with_absent_voter(&self, mut nodes: Vec<String>) -> Vec<String> {
        let (copy, zones) = (self.meta.copy().clone(), self.meta.zones());
        if nodes.len() + 1 == REPLICAS {
            let members = copy.nodes.iter().filter(|(_, it)| !it.draining && it.folder.is_some());
            let others = members.map(|(node, _)| node).filter(|node| !nodes.contains(node));
            let absent = others.filter(|node| !self.routing.is_reachable(node));
            let best = absent.min_by_key(|node| zones.sharing(node, &nodes));
            nodes.extend(best.cloned());
        }
        nodes
    }

    fn lacks_nodes(&self) -> bool {
        let (copy, zones) = (self.meta.copy().clone(), self.meta.zones());
        let replicas_and_zones = |nodes: Vec<String>| {
            let chosen = zones.choose(nodes, REPLICAS);
            let is_first = |at: &usize| zones.sharing(&chosen[*at], &chosen[..*at]) == 0;
            (chosen.len(), (0..chosen.len()).filter(is_first).count())
        };
        let staying = copy.nodes.iter().filter(|(_, entry)| !entry.draining);
        let all: Vec<String> = staying.map(|(node, _)| node.clone()).collect();
        let reachable = all.iter().filter(|node| self.routing.is_reachable(node));
        replicas_and_zones(reachable.cloned().collect()) < replicas_and_zones(all)
    }

    /// The warning for an operation that creates a keyspace with too few replicas or zones. Its message
    /// says the same, but only once it is done.
    pub fn replication_warning(&self, operation: u64) -> Option<String> {
        let copy = self.meta.copy().clone();
        let operation = copy.operations.get(&OperationId(operation))?;
        let OperationKind::CreateKeyspace(creation) = &operation.kind else { return None };
        let subject = format!("keyspace {}", creation.terms.name);
        let mut present = creation.terms.nodes.clone();
        // A retry gets the first answer, whichever nodes are up by then.
        if operation.is_running() {
            present.retain(|node| self.routing.is_reachable(node));
        } else if operation.outcome == Outcome::Done && !operation.message.is_empty() {
            return Some(operation.message.clone());
        }
        creation_warning(&copy, &self.meta.zones(), &subject, &present)
            .filter(|_| operation.outcome != Outcome::RolledBack)
    }
}
