//! The rounds in which all nodes are asked for their reports.
//!
//! A node leaves its replicas out if they are as in the last round. They are put back here, so the rest of
//! the controller sees whole reports only.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::NodeReport;
use raft_kv_topology::node_number;

use crate::{
    call::{ANSWER_WITHIN, Call},
    context::Context,
    exchange::{Ask, Exchange, Job, Reply},
};

/// Between two rounds.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// The same while some node has never reported.
const LOOK_SOON: Duration = Duration::from_millis(500);

/// The reports of one round, and the time at which it began.
pub(crate) struct Seen {
    pub(crate) at: Instant,
    pub(crate) nodes: BTreeMap<String, NodeReport>,
}

#[derive(Default)]
pub(crate) struct Reports {
    began: Option<Instant>,
    /// The nodes of the round under way.
    asked: Option<Vec<String>>,
    /// The last round that has ended. The orders of the round under way name its digests.
    last: Option<Seen>,
}

impl Reports {
    pub(crate) fn begin_if_due(&mut self, cx: &Context, exchange: &mut Exchange) {
        let every = if cx.observed.lacks_reports() { LOOK_SOON } else { LOOK_EVERY };
        if self.asked.is_some() || self.began.is_some_and(|at| cx.since(at) < every) {
            return;
        }
        let nodes = cx.newest.state.nodes.keys().filter(|node| cx.is_reachable(node));
        let nodes: Vec<String> = nodes.cloned().collect();
        let known = |node: &str| self.last.as_ref()?.nodes.get(node)?.replicas_digest;
        let calls = nodes.iter().map(|node| Call::report_since(node_number(node), known(node)));
        let calls = calls.collect();
        exchange.ask(Job::Reports, Ask::All(calls, Some(cx.now + ANSWER_WITHIN)), cx.now);
        (self.began, self.asked) = (Some(cx.now), Some(nodes));
    }

    /// Ends the round under way.
    pub(crate) fn finish(&mut self, reply: Reply) -> Option<&Seen> {
        let answers = self.asked.take()?.into_iter().zip(reply.responses());
        let mut before = self.last.take().map(|seen| seen.nodes).unwrap_or_default();
        let nodes = answers.filter_map(|(node, answer)| {
            let mut report = answer.ok()?.report?;
            if let Some(known) = before.remove(&node) {
                report.complete_from(known);
            }
            Some((node, report))
        });
        Some(self.last.insert(Seen { at: self.began?, nodes: nodes.collect() }))
    }
}
