//! Looking at all nodes every now and then, for those who go by what they see.

use std::{
    collections::BTreeMap,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::NodeReport;
use raft_kv_topology::node_number;

use crate::{
    context::Context,
    orders,
    port::ClusterPort,
    runtime::{Runtime, Spawned, timeout},
};

/// Between two rounds.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The same while there are nodes that were never heard.
const LOOK_SOON: Duration = Duration::from_millis(500);
/// Within this a node answers, or is not seen.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// What the nodes said that could be reached, and when they were asked.
pub(crate) struct Seen {
    pub(crate) at: Instant,
    pub(crate) nodes: BTreeMap<String, NodeReport>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Reports {
    looked: Option<Instant>,
    looking: Option<Spawned<BTreeMap<String, NodeReport>>>,
}

impl Reports {
    /// What a round has seen, once; begins the next round when it is time.
    pub(crate) fn next(&mut self, cx: &Arc<Context>) -> Option<Seen> {
        let every = if cx.observed.read().lacks_reports() { LOOK_SOON } else { LOOK_EVERY };
        let seen = match self.looking.as_mut().map(Spawned::take_result) {
            None | Some(Poll::Pending) => None,
            Some(Poll::Ready(nodes)) => {
                self.looking = None;
                let at = self.looked.unwrap_or_else(|| cx.now());
                Some(Seen { at, nodes: nodes.unwrap_or_default() })
            }
        };
        if self.looking.is_none() && self.looked.is_none_or(|at| cx.since(at) >= every) {
            self.looked = Some(cx.now());
            let own = Arc::clone(cx);
            let round = async move { reports(&*own.cluster, &*own.runtime).await };
            self.looking = Some(Spawned::new(&*cx.runtime, round));
        }
        seen
    }
}

/// The reports of all nodes that can be reached.
pub async fn reports(
    cluster: &dyn ClusterPort,
    runtime: &dyn Runtime,
) -> BTreeMap<String, NodeReport> {
    reports_within(cluster, runtime, ANSWER_WITHIN).await
}

/// The reports of the nodes that answer within this time.
pub async fn reports_within(
    cluster: &dyn ClusterPort,
    runtime: &dyn Runtime,
    within: Duration,
) -> BTreeMap<String, NodeReport> {
    let mut nodes: Vec<String> = cluster.state().nodes.keys().cloned().collect();
    nodes.retain(|node| cluster.is_reachable(node));
    let asked = nodes.into_iter().map(|node| async move {
        let order = cluster.order(node_number(&node), orders::report());
        let answer = timeout(runtime, within, order).await?.ok()?;
        Some((node, answer.report?))
    });
    futures::future::join_all(asked).await.into_iter().flatten().collect()
}
