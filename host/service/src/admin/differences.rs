//! Compares the nodes' files and settings, and reports the differences as faults.
//!
//! The comparing node makes a new salt, and asks each node that is up for one fingerprint of each file. If
//! they disagree, it asks one node of each version for the file's entries. A node that does not answer is
//! left out.
//!
//! A node runs one comparison at a time, and at most one a second.

mod findings;
mod fingerprints;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use raft_kv_common::beat::next_beat;
use raft_kv_controller::ANSWER_WITHIN;
use raft_kv_storage::node_number;
use raft_kv_topology::meta::META_GROUP;
use tokio::{task::block_in_place, time::timeout};

use super::faults::Fault;
use crate::{Inventory, ServiceError, part::part};
use findings::Version;
use fingerprints::{Fingerprints, Part, Question};

/// The age up to which a result is given to further callers.
const REUSED_FOR: Duration = Duration::from_secs(1);
/// How often the leader of meta compares, for its metric.
const COMPARE_EVERY: Duration = Duration::from_secs(5);
/// The most versions of a file whose entries are fetched.
const MAX_VERSIONS: usize = 5;

part! {
    /// Compares the nodes' inventories.
    pub struct Differences {
        uses network, info, meta, routing;
        takes inventory: Arc<dyn Fn() -> Inventory + Send + Sync>;
        owns
            turn: tokio::sync::Mutex<()>,
            /// The last result, with the time of its end.
            last: Mutex<Option<(Instant, Vec<Fault>)>>;
    }
}

impl Differences {
    /// The files and settings that differ between nodes. Asks all nodes: not for a hot path.
    pub async fn differences(&self) -> Vec<Fault> {
        let _turn = self.turn.lock().await;
        if let Some(faults) = self.result_within(REUSED_FOR) {
            return faults;
        }
        let mut nodes = Vec::from_iter(self.meta.copy().nodes.keys().cloned());
        nodes.retain(|node| {
            *node == self.info.node_id || self.network.can_compare(node_number(node))
        });
        let faults = compare(&nodes, |node, question| self.ask(node, question)).await;
        *self.last.lock() = Some((Instant::now(), faults.clone()));
        faults
    }

    /// Keeps the metric of differences current whenever this node leads meta.
    pub async fn keep_comparing(self: Arc<Self>) {
        loop {
            next_beat(COMPARE_EVERY).await;
            if self.routing.leads(META_GROUP) && self.meta.copy().nodes.len() > 1 {
                self.differences().await;
            }
        }
    }

    /// The number of nodes that have each difference, by its entry and its first node. Only the leader of meta
    /// reports any, so that a cluster has each series once.
    pub(super) fn difference_figures(&self) -> BTreeMap<(String, String), usize> {
        let recent = self.result_within(3 * COMPARE_EVERY);
        let faults = recent.filter(|_| self.routing.leads(META_GROUP)).unwrap_or_default();
        let faults = faults.into_iter().filter(|one| one.kind == "differs");
        faults.map(|one| ((one.entry, one.node_id), one.nodes.len())).collect()
    }

    /// Answers another node's comparison.
    ///
    /// # Errors
    /// If the question is malformed.
    pub fn fingerprints(&self, question: Bytes) -> Result<Bytes, ServiceError> {
        let answer = Question::decode(question).ok().map(|it| self.answer(&it));
        let message = "this node cannot answer the comparison".to_owned();
        Ok(answer.ok_or(ServiceError::Conflict { message })?.encode_to_vec().into())
    }

    async fn ask(&self, node: String, question: Question) -> Option<Fingerprints> {
        if node == self.info.node_id {
            return Some(self.answer(&question));
        }
        let answer = self.network.compare(node_number(&node), question.encode_to_vec().into());
        Fingerprints::decode(timeout(ANSWER_WITHIN, answer).await.ok()?.ok()?).ok()
    }

    fn result_within(&self, age: Duration) -> Option<Vec<Fault>> {
        let last = self.last.lock();
        last.as_ref().filter(|(at, _)| at.elapsed() < age).map(|(_, faults)| faults.clone())
    }

    fn answer(&self, question: &Question) -> Fingerprints {
        block_in_place(|| question.answer(&(self.inventory)()))
    }
}

/// Compares these nodes, which are sorted. `ask` gives a node's answer, if it has one.
async fn compare<F: Future<Output = Option<Fingerprints>>>(
    nodes: &[String],
    ask: impl Fn(String, Question) -> F,
) -> Vec<Fault> {
    let question = Question::with_new_salt();
    let mut asked = Vec::new();
    for node in nodes {
        asked.push(ask(node.clone(), question.clone()));
    }
    let answers = nodes.iter().cloned().zip(join_all(asked).await);
    let answers = Vec::from_iter(answers.filter_map(|(node, answer)| Some((node, answer?))));
    let mut faults = findings::refusals(&answers);
    faults.extend(findings::without_users(&answers));
    for part in Part::ALL {
        let mut versions = findings::versions(part, &answers);
        if versions.len() < 2 {
            continue;
        }
        let mut asked = Vec::new();
        for Version { nodes, .. } in versions.iter().take(MAX_VERSIONS) {
            asked.push(ask(nodes[0].clone(), question.listing(part)));
        }
        let listings = join_all(asked).await;
        for (version, listing) in versions.iter_mut().zip(listings) {
            // After a reload, the node no longer speaks for the others of its version.
            version.listing = listing.filter(|it| it.of(part) == Some(version.fingerprint));
        }
        faults.extend(block_in_place(|| findings::of_part(part, &versions)));
    }
    faults
}
