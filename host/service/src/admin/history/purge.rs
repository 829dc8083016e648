//! Purges: a counter in meta, which each node obeys when it learns of it. `raft-kv-storage` has the steps.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_proto::{
    message,
    v1::{self, PastOrder, PastReport, past_order::Step},
};
use raft_kv_topology::meta::Change;
use raft_lite::GroupId;
use tokio::{task::spawn_blocking, time::sleep};

use super::HistoryFront;
use crate::{CallOptions, ServiceError, caller, meta_client::AdminCall};

/// A request waits this long for the nodes that answer to finish.
const POLL_FOR: Duration = Duration::from_secs(3);
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The time for one attempt of the replicas to catch up, and the pause after it.
const CATCH_UP_WITHIN: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The replicas that catch up at once.
const CATCH_UP_TOGETHER: usize = 64;

impl HistoryFront {
    /// Begins a purge if `purge` is 0, and tells how it stands on each node.
    ///
    /// # Errors
    /// If this node cannot reach meta, or there is no such purge.
    pub async fn purge(&self, mut purge: u64) -> Result<v1::PurgeHistoryResponse, ServiceError> {
        self.check_level()?;
        self.meta_client.catch_up_with_meta().await?;
        let next = self.meta.copy().history_purges + 1;
        if purge == 0 {
            let call = AdminCall::new(&self.meta_client, "purge history", &[]);
            purge = call.commit(Ok((Change::PurgeHistory(next), next))).await?.1;
        } else if purge >= next {
            let (what, name) = ("purge".to_owned(), purge.to_string());
            return Err(ServiceError::NotFound { what, name });
        }
        let (deadline, mut ids) = (Instant::now() + caller::in_time(POLL_FOR), self.nodes());
        ids.sort();
        let order = PastOrder { step: Step::Purge.into(), ..PastOrder::default() };
        loop {
            let reports = join_all(ids.iter().map(|node| self.ask(node, order.clone()))).await;
            let nodes = ids.iter().zip(reports).map(|(id, report)| standing(id, report, purge));
            let nodes = Vec::from_iter(nodes);
            let is_settled = nodes.iter().all(|node| node.is_finished || node.is_absent);
            if is_settled || Instant::now() >= deadline {
                return Ok(message!(v1::PurgeHistoryResponse { purge, nodes }));
            }
            sleep(LOOK_EVERY).await;
        }
    }

    /// After each purge, has this node's replicas apply the deletes that preceded it, and drops the recorded calls
    /// and the events in its memory; the events' budget is `event_bytes`. Its scrub waits for that, and while
    /// `hindrance` names a copy from before the purge.
    pub async fn follow_purges(
        self: Arc<Self>,
        event_bytes: usize,
        hindrance: impl Fn(u64) -> Option<String>,
    ) {
        let history = self.machine.storage().history();
        let (mut copies, mut known) = (self.meta.subscribe(), history.purge_progress().0);
        loop {
            let asked = copies.borrow_and_update().history_purges;
            if asked <= known {
                if copies.changed().await.is_err() {
                    return;
                }
            } else if let Some(step) = hindrance(asked) {
                history.note_purge_step(step);
                sleep(RETRY_AFTER).await;
            } else if let Some(shard) = self.lagging_shard().await {
                history
                    .note_purge_step(format!("its replica of shard {shard} has yet to catch up"));
                sleep(RETRY_AFTER).await;
            } else {
                self.drop_events(event_bytes);
                for space in self.routing.table().keyspaces() {
                    self.machine.forget_calls(space.keyspace.id.0);
                }
                history.note_caught_up(asked);
                known = asked;
            }
        }
    }

    /// A watcher that has read all events goes on. The budget falls by halves, since the store evicts in steps that
    /// are a part of it, and searches all keyspaces for each.
    fn drop_events(&self, event_bytes: usize) {
        let events = self.machine.events();
        let mut left = events.bytes();
        while left > 0 {
            left /= 2;
            events.set_budget(left);
        }
        events.set_budget(event_bytes);
    }

    /// Has all replicas catch up, and names one that cannot. That of a deleted shard has to be removed.
    async fn lagging_shard(&self) -> Option<String> {
        let machine = Arc::clone(&self.machine);
        let Ok(shards) = spawn_blocking(move || machine.settled_shards()).await else {
            return Some(String::new());
        };
        for some in shards.chunks(CATCH_UP_TOGETHER) {
            let groups = Vec::from_iter(some.iter().map(|shard| shard.record().group));
            let caught_up = join_all(groups.into_iter().map(|group| self.catch_up(group))).await;
            if let Some(place) = caught_up.iter().position(Option::is_none) {
                return Some(some[place].record().name.clone());
            }
        }
        None
    }

    async fn catch_up(&self, group: GroupId) -> Option<()> {
        let (route, deadline) =
            (self.routing.route_of(group).ok()?, Instant::now() + CATCH_UP_WITHIN);
        let options = CallOptions { deadline: Some(deadline), ..CallOptions::default() };
        self.reads.read_barrier(&route, options).await.ok()?;
        (!self.meta.copy().has_ended(group)).then_some(())
    }
}

fn standing(node: &str, report: Option<PastReport>, purge: u64) -> v1::PurgingNode {
    let is_finished = report.as_ref().is_some_and(|report| report.purged >= purge);
    message!(v1::PurgingNode {
        node_id: node.to_owned(),
        is_finished,
        is_absent: report.is_none(),
        step: report.filter(|_| !is_finished).map(|report| report.hindrance).unwrap_or_default(),
    })
}
