//! The cluster's history: marks, the moments that they make, and purges. Each node keeps its own, so every
//! question goes to all nodes, and the node that asks keeps nothing.
//!
//! Roles go by a keyspace's name, and history by its id. A role on a name opens only the history of the keyspace that
//! has the name now.

mod follow;
mod marker;
mod open;
mod purge;
mod reading;
mod timeline;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_peer::{Call, reply_to};
use raft_kv_proto::{
    FeatureLevel,
    keyspace::DEFAULT_KEYSPACE,
    message,
    v1::{self, CutOrder, HistoryMark, PastOrder, PastReport, cut_order::Purpose},
};
use raft_kv_storage::node_number;
use raft_kv_topology::meta::{META_NAME, Request};
use raft_kv_users::Role;
use tokio::{
    sync::Mutex,
    time::{sleep, timeout},
};

use super::{BackupFront, keyspace::check_name};
use crate::{
    Caller, KeyspaceId, ServiceError,
    agent::{Cuts, Orders},
    caller, current_keyspace,
    part::part,
};
pub use follow::ChangeStream;
pub use reading::OpenMoment;
use timeline::Timeline;

/// A node that takes longer counts as missing.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// A mark that someone waits for may pause writes this long in each attempt.
const ASKED_PAUSE_MS: u32 = 500;
const ATTEMPT_EVERY: Duration = Duration::from_millis(100);
/// The time for a mark that a caller asks for, and for that before an operation.
const MARKED_WITHIN: Duration = Duration::from_secs(5);
const MARKED_BEFORE_OPERATION_WITHIN: Duration = Duration::from_secs(2);
const MOST_SPANS: usize = 1000;

part! {
    /// Handles requests about history, and takes marks.
    pub struct HistoryFront {
        uses raft, network, machine, metrics, info, meta, routing, admission, reads, meta_client;
        takes orders: Arc<Orders>, cuts: Arc<Cuts>, backups: Arc<BackupFront>;
        owns
            /// Held while marks are gathered. Days of a busy keyspace's marks are too large to have many times.
            gathering: Mutex<()>;
    }
}

/// The history of a name that the caller may see.
struct Access {
    name: String,
    /// The keyspace that has the name now.
    current: Option<KeyspaceId>,
    /// Whether the caller also sees the keyspaces that had the name before.
    has_cluster_role: bool,
}

impl Access {
    fn is_deleted(&self, keyspace: u64) -> bool {
        self.current != Some(KeyspaceId(keyspace))
    }
}

impl HistoryFront {
    /// The spans of a keyspace's moments.
    ///
    /// # Errors
    /// If the caller lacks the role, or this node cannot reach meta.
    pub async fn list(&self, keyspace: &str) -> Result<v1::ListHistoryResponse, ServiceError> {
        let access = self.access(keyspace).await?;
        let timeline = self.timeline(&access).await;
        let mut spans = timeline.spans();
        if spans.is_empty() && access.current.is_none() {
            return Err(no_keyspace(&access.name));
        }
        let omitted = spans.len().saturating_sub(MOST_SPANS);
        spans.drain(..omitted);
        for span in &mut spans {
            span.is_deleted = access.is_deleted(span.keyspace_id);
        }
        Ok(message!(v1::ListHistoryResponse {
            keyspace: access.name,
            spans,
            omitted_spans: omitted as u64,
            missing_nodes: timeline.missing_nodes,
        }))
    }

    /// Keeps the present state of a keyspace as a moment, and returns its time.
    ///
    /// # Errors
    /// If the caller lacks the role, history is off, or a shard does not serve.
    pub async fn mark(&self, keyspace: &str) -> Result<u64, ServiceError> {
        self.mark_now(&self.access(keyspace).await?).await
    }

    /// The time of the oldest point on any node that this one hears from; 0 if there is none.
    pub fn reach(&self) -> u64 {
        let all = self.network.vitals().into_values().chain([self.network.own_vitals()]);
        all.map(|vitals| vitals.history_from_ms).filter(|from| *from != 0).min().unwrap_or(0)
    }

    /// Marks the keyspace whose data an operation may harm, and returns the time. The operation does not depend on
    /// that, so it gets at most a quarter of the caller's time.
    pub(super) async fn mark_before(&self, request: &Request) -> Option<u64> {
        let table = self.routing.table();
        let keyspace = match request {
            Request::ActivatePlugin(activation) => activation.keyspace,
            Request::RollBackPlugin(rollback) => rollback.keyspace,
            Request::DeleteKeyspace(deletion) => self.routing.keyspace_named(&deletion.name)?,
            Request::Delete(deletion) => table.named(&deletion.shard).ok()?.keyspace,
            _ => return None,
        };
        self.mark_ahead_of(keyspace, request.name()).await
    }

    /// The same before a restore in place closes the call's keyspace. A keyspace that is closed already gets no mark.
    pub async fn mark_before_restore(&self) {
        self.mark_ahead_of(current_keyspace(), "replace_keyspace").await;
    }

    async fn mark_ahead_of(&self, keyspace: KeyspaceId, operation: &str) -> Option<u64> {
        self.check_level().ok()?;
        let within = caller::in_time(4 * MARKED_BEFORE_OPERATION_WITHIN) / 4;
        let marking = self.mark_within(keyspace, operation, within);
        timeout(within, marking).await.ok()?.ok()
    }

    async fn mark_now(&self, access: &Access) -> Result<u64, ServiceError> {
        let keyspace = access.current.ok_or_else(|| no_keyspace(&access.name))?;
        self.mark_within(keyspace, "", caller::in_time(MARKED_WITHIN)).await
    }

    async fn mark_within(
        &self,
        keyspace: KeyspaceId,
        before_operation: &str,
        within: Duration,
    ) -> Result<u64, ServiceError> {
        let terms =
            CutOrder { before_operation: before_operation.to_owned(), ..CutOrder::default() };
        Ok(self.mark_with(keyspace, terms, within).await?.moment_unix_ms)
    }

    /// Takes a mark that someone waits for. The answer's `cut` is the mark's id.
    async fn mark_with(
        &self,
        keyspace: KeyspaceId,
        terms: CutOrder,
        within: Duration,
    ) -> Result<v1::TakeCutResponse, ServiceError> {
        let refusal = |cause: &str| format!("the keyspace's present state cannot be kept: {cause}");
        if let Some(cause) = self.why_not_whole(keyspace) {
            return Err(ServiceError::Conflict { message: refusal(cause) });
        }
        let terms =
            CutOrder { purpose: Purpose::Mark.into(), max_pause_ms: ASKED_PAUSE_MS, ..terms };
        // The caller may have no role in the keyspaces that grants join with it, so those do not pause.
        let (began, alone) = (Instant::now(), BTreeSet::from([keyspace]));
        loop {
            let taken = self.backups.take_mark(&alone, terms.clone()).await?;
            if taken.moment_unix_ms != 0 {
                return Ok(taken);
            } else if !taken.retryable {
                return Err(ServiceError::Conflict { message: refusal(&taken.failure) });
            } else if began.elapsed() + ATTEMPT_EVERY >= within {
                let (shard, reason) = (String::new(), refusal(&taken.failure));
                return Err(ServiceError::ShardUnavailable { shard, reason });
            }
            sleep(ATTEMPT_EVERY).await;
        }
    }

    /// Why no attempt at a mark can succeed until an operator acts, if so.
    fn why_not_whole(&self, keyspace: KeyspaceId) -> Option<&'static str> {
        // The end of a restore waits for the routing tables, and not for meta.
        let is_restoring = self.is_restoring(keyspace);
        let copy = self.meta.copy();
        let is_changing = || copy.operations.values().any(|operation| operation.is_running());
        if is_restoring {
            Some("a backup is being restored into it")
        } else if !copy.unowned_in(keyspace).is_empty() && !is_changing() {
            Some("some of its slots have no shard")
        } else {
            None
        }
    }

    /// Whether a restore keeps clients from one of a keyspace's shards. No moment may have such a state.
    fn is_restoring(&self, keyspace: KeyspaceId) -> bool {
        self.routing.table().shards_of(keyspace).any(|route| route.is_restoring)
    }

    fn check_level(&self) -> Result<(), ServiceError> {
        let (level, least) = (self.meta.level(), FeatureLevel::DEFAULTS);
        if level >= least {
            return Ok(());
        }
        let message = format!(
            "history requires feature level {least}, and the cluster is at level {level}: \
             `raft-kv-client cluster level` shows what it waits for"
        );
        Err(ServiceError::Conflict { message })
    }

    /// Checks the caller's role for a name, and learns of the latest purge.
    async fn access(&self, name: &str) -> Result<Access, ServiceError> {
        let user = caller::user();
        let home = user.and_then(Caller::home);
        let name = if name.is_empty() { home.as_deref().unwrap_or(DEFAULT_KEYSPACE) } else { name };
        check_name(name)?;
        let checked = self.routing.keyspace_named(name);
        user.map_or(Ok(()), |user| user.check_role_in(name, Role::Backup))?;
        self.check_level()?;
        self.meta_client.catch_up_with_meta().await?;
        let current = self.routing.keyspace_named(name);
        let of_cluster = user.map_or(Ok(()), |user| user.check_role(Role::Backup));
        let has_cluster_role = of_cluster.is_ok();
        if current.is_none() {
            of_cluster?;
        }
        if !has_cluster_role && current != checked {
            let reason = format!("keyspace {name} was created just now: try again");
            return Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason });
        }
        Ok(Access { name: name.to_owned(), current, has_cluster_role })
    }

    /// The marks of all nodes that answer.
    async fn timeline(&self, access: &Access) -> Timeline {
        let _turn = self.gathering.lock().await;
        let only = access.current.filter(|_| !access.has_cluster_role).map(|id| id.0);
        let order = PastOrder { name: access.name.clone(), keyspace: only, ..PastOrder::default() };
        let nodes = self.nodes();
        let answers = join_all(nodes.iter().map(|node| self.marks_of(node, order.clone()))).await;
        let (mut notes, mut missing) = (Vec::new(), Vec::new());
        for (node, answer) in nodes.into_iter().zip(answers) {
            match answer {
                Some(marks) => notes.extend(marks),
                None => missing.push(node),
            }
        }
        Timeline::new(notes, missing)
    }

    async fn marks_of(&self, node: &str, mut order: PastOrder) -> Option<Vec<HistoryMark>> {
        let mut marks = Vec::new();
        loop {
            let page = self.ask(node, order.clone()).await?;
            marks.extend(page.marks);
            let Some(next) = page.next else { return Some(marks) };
            order.cursor = Some(next);
        }
    }

    /// The ids of the nodes that have joined, this one first.
    fn nodes(&self) -> Vec<String> {
        let (copy, own) = (self.meta.copy(), &self.info.node_id);
        let others = copy.nodes.iter().filter(|(id, node)| *id != own && node.folder.is_some());
        [own].into_iter().chain(others.map(|(id, _)| id)).cloned().collect()
    }

    /// A node's answer; none if it gives none in time.
    async fn ask(&self, node: &str, order: PastOrder) -> Option<PastReport> {
        if node != self.info.node_id && !self.routing.is_reachable(node) {
            return None;
        }
        let purges = self.meta.copy().history_purges;
        let order = PastOrder { purges, ..order }.into_order();
        let answer = timeout(ANSWER_WITHIN, self.orders.order(node_number(node), order)).await;
        answer.ok()?.and_then(reply_to::<PastOrder>).ok()
    }
}

fn no_keyspace(name: &str) -> ServiceError {
    let message = format!("there is no keyspace {name}: `raft-kv-client keyspace list` shows all");
    ServiceError::NoKeyspace { name: name.to_owned(), message }
}
