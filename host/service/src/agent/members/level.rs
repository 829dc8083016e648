//! Raises and holds the cluster's feature level.
//!
//! A raise has three steps. All nodes on record report that they support the next level. Then each
//! prepares its data folder. Then one entry of meta raises the level, if exactly those folders are still
//! on record. Nothing enters meta's log before that, so nodes of the older release may lead it meanwhile.
//!
//! The rise to [`FeatureLevel::OLDEST`] has only the last step, and so needs only a majority: no older node gets a
//! link, and each folder is prepared before its first link carries anything.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use raft_kv_controller::ANSWER_WITHIN;
use raft_kv_peer::{Network, reply_to};
use raft_kv_proto::{
    FeatureLevel,
    v1::{LevelOrder, LevelReport, Order, level_order::Action, order::Kind},
};
use raft_kv_storage::node_number;
use raft_kv_topology::meta::{Change, FolderId, PutNode, RaiseLevel};
use raft_lite::RequestError;
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

use crate::{
    MetaWatch, ServiceError,
    agent::{Orders, control::is_in_control},
    meta_client::AdminCall,
    part::part,
    view::views,
};

/// Interval between checks of whether the level can rise.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The same while the cluster serves nothing for lack of its level.
const RISE_EVERY: Duration = Duration::from_millis(20);
/// Stands for the folder of a node that has never started. The node replaces it when it joins.
const NO_FOLDER_YET: u64 = u64::MAX;
/// Time for an order that writes to the disk.
const WRITTEN_WITHIN: Duration = Duration::from_secs(5);

views! {
    /// The cluster's feature level, and why it does not rise.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct LevelView as LevelStatus {
        /// The cluster's level.
        #[prost(uint32, tag = "1")]
        pub level: u32,
        /// The highest level that the answering node supports.
        #[prost(uint32, tag = "2")]
        pub newest_level: u32,
        /// Whether a node holds the level, so that it does not rise by itself.
        #[prost(bool, tag = "3")]
        pub held: bool,
        /// The reasons why it does not rise to `newest_level` by itself now, in sentences.
        #[prost(string, repeated, tag = "4")]
        pub waiting_for: Vec<String>,
    }
}

/// Each node's id, and its answer to one order. The error is a sentence without its subject.
struct Answers(Vec<(String, Result<LevelReport, String>)>);

impl Answers {
    fn reports(&self) -> impl Iterator<Item = (&String, &LevelReport)> {
        self.0.iter().filter_map(|(node, answer)| Some((node, answer.as_ref().ok()?)))
    }

    /// The nodes that cannot go beyond a level, with their reasons.
    fn obstacles(&self, level: FeatureLevel) -> Vec<String> {
        let obstacle = |(node, answer): &(String, Result<LevelReport, String>)| match answer {
            Ok(report) if report.newest_level > level.number() => None,
            Ok(_) => Some(format!("node {node} runs an older release: upgrade it")),
            Err(reason) => Some(format!("node {node} {reason}")),
        };
        self.0.iter().filter_map(obstacle).collect()
    }

    fn view(&self, level: FeatureLevel) -> LevelView {
        let holders: Vec<&str> = self
            .reports()
            .filter(|(_, report)| report.holds)
            .map(|(node, _)| node.as_str())
            .collect();
        let mut waiting_for = Vec::new();
        if level < FeatureLevel::NEWEST {
            waiting_for = self.obstacles(level);
            let youngest = self.reports().max_by_key(|(_, report)| report.settles_in_ms);
            if !holders.is_empty() {
                let holders = holders.join(", ");
                waiting_for.push(format!("a level hold is set on {holders}: {RAISE}"));
            } else if let Some((node, report)) = youngest.filter(|(_, r)| r.settles_in_ms > 0) {
                let seconds = report.settles_in_ms.div_ceil(1000);
                waiting_for.push(format!("node {node} has to run for another {seconds} s"));
            }
            let prepared = self.reports().find(|(_, r)| r.prepared_level > level.number());
            if let Some((node, _)) = prepared.filter(|_| !waiting_for.is_empty()) {
                waiting_for.push(format!(
                    "a raise was interrupted: node {node} cannot go back to the older release"
                ));
            }
        }
        LevelView {
            level: level.number(),
            newest_level: FeatureLevel::NEWEST.number(),
            held: !holders.is_empty(),
            waiting_for,
        }
    }
}

const RAISE: &str = "`raft-kv-client cluster raise-level` raises it";

part! {
    /// Shows, holds and raises the feature level.
    pub struct LevelKeeper {
        uses raft, info, meta, routing, meta_client;
        takes orders: Arc<Orders>;
    }
}

impl LevelKeeper {
    /// Raises the level once nothing stands in the way, while this node leads meta.
    pub async fn keep_level(self: Arc<Self>) {
        let mut last_error = String::new();
        while !self.meta.has_served_level() {
            if !is_in_control(&self.raft, &self.routing) {
                sleep(RISE_EVERY).await;
            } else if let Err(error) = self.rise().await {
                tracing::warn!("cannot raise the feature level: {error}");
                sleep(CHECK_EVERY).await;
            }
        }
        while self.meta.level() < FeatureLevel::NEWEST {
            sleep(CHECK_EVERY).await;
            if !is_in_control(&self.raft, &self.routing) {
                continue;
            }
            let view = self.view().await;
            if view.level < view.newest_level
                && view.waiting_for.is_empty()
                && let Err(error) =
                    self.raise_from(FeatureLevel::from_wire(view.level), Action::Prepare).await
                && error.to_string() != last_error
            {
                last_error = error.to_string();
                tracing::warn!("{last_error}");
            }
        }
        std::future::pending().await
    }

    /// The level and its obstacles. Asks all nodes, unless this node knows no higher level.
    pub async fn view(&self) -> LevelView {
        let level = self.meta.level();
        let mut nodes = self.listed_nodes();
        nodes.retain(|node| level < FeatureLevel::NEWEST || *node == self.info.node_id);
        self.ask_all(nodes, Action::Report, level).await.view(level)
    }

    /// Keeps the level from rising by itself. All nodes that can store the hold do; one is enough.
    ///
    /// # Errors
    /// If no node has stored it, or the level rose meanwhile.
    pub async fn hold(&self) -> Result<LevelView, ServiceError> {
        let call = AdminCall::new(&self.meta_client, "hold level", &[]);
        call.perform(Ok(()), |()| self.hold_now()).await
    }

    async fn hold_now(&self) -> Result<LevelView, ServiceError> {
        let level = self.meta.level();
        let answers = self.ask_all(self.listed_nodes(), Action::Hold, level).await;
        let message = match answers.reports().find(|(_, r)| r.prepared_level > level.number()) {
            Some((node, _)) => format!(
                "the raise from feature level {level} has begun: node {node} cannot go back to the \
                 older release; {RAISE}"
            ),
            None if answers.reports().next().is_some() => return Ok(answers.view(level)),
            None => format!(
                "no node has stored the level hold: {}",
                answers.obstacles(level).join("; ")
            ),
        };
        Err(ServiceError::Conflict { message })
    }

    /// Raises the level to the highest that all nodes support, despite holds and the settling time, and
    /// lifts the stored holds.
    ///
    /// # Errors
    /// If a node on record is down or runs an older release; nothing has changed then.
    pub async fn raise(&self) -> Result<LevelView, ServiceError> {
        let call = AdminCall::new(&self.meta_client, "raise level", &[]);
        call.perform(Ok(()), |()| self.raise_now()).await
    }

    async fn raise_now(&self) -> Result<LevelView, ServiceError> {
        let mut level = self.meta.level();
        if level < FeatureLevel::NEWEST {
            let answers = self.ask_all(self.listed_nodes(), Action::Report, level).await;
            check(level, &answers)?;
            while level < FeatureLevel::NEWEST && answers.obstacles(level).is_empty() {
                self.raise_from(level, Action::PrepareDespiteHold).await?;
                level = level.next();
            }
        }
        Ok(self.ask_all(self.listed_nodes(), Action::Release, level).await.view(level))
    }

    /// Takes one step towards [`FeatureLevel::OLDEST`]. A node of 0.3.0 may apply these entries too, so they
    /// keep its rules.
    async fn rise(&self) -> Result<(), ServiceError> {
        let levels = Arc::clone(&self.meta.levels);
        let prepared = spawn_blocking(move || levels.prepare_for(FeatureLevel::OLDEST)).await;
        prepared.unwrap_or_else(|error| Err(error.to_string())).map_err(ServiceError::Internal)?;
        let copy = self.meta.copy().clone();
        // A raise has to name a folder for each node, and no request could remove one that has never started.
        if let Some((node, entry)) = copy.nodes.iter().find(|(_, entry)| entry.folder.is_none()) {
            let put = PutNode {
                node: node.clone(),
                address: entry.address.clone(),
                folder: NO_FOLDER_YET,
                was_known: true,
                newest_level: FeatureLevel::NEWEST.to_wire(),
                ..PutNode::default()
            };
            return self.meta_client.tell_meta(Change::PutNode(put)).await.map(drop);
        }
        let level = copy.level.next().min(FeatureLevel::OLDEST);
        let nodes = copy.nodes.iter();
        let folders =
            nodes.map(|(id, node)| (id.clone(), FolderId::to_wire(node.folder))).collect();
        let raise = RaiseLevel { level: level.number(), folders };
        self.meta_client.tell_meta(Change::RaiseLevel(raise)).await?;
        tracing::info!("the cluster has feature level {level}");
        Ok(())
    }

    /// The last two steps of a raise.
    async fn raise_from(&self, level: FeatureLevel, prepare: Action) -> Result<(), ServiceError> {
        let answers = self.ask_all(self.listed_nodes(), prepare, level).await;
        check(level, &answers)?;
        let folders = answers.reports().map(|(node, report)| (node.clone(), report.folder));
        let raise = RaiseLevel { level: level.next().number(), folders: folders.collect() };
        raft_kv_common::failpoint::hit("level-prepared").await;
        match self.meta_client.tell_meta(Change::RaiseLevel(raise)).await {
            Ok(_) => {
                tracing::info!("the cluster has feature level {}", level.next());
                Ok(())
            }
            Err(ServiceError::Conflict { .. }) => Err(ServiceError::Conflict {
                message: format!(
                    "the feature level stays at {level}: a node joined or got another data folder \
                     during the raise; try again"
                ),
            }),
            Err(error) => Err(error),
        }
    }

    fn listed_nodes(&self) -> Vec<String> {
        self.meta.copy().nodes.keys().cloned().collect()
    }

    async fn ask_all(&self, nodes: Vec<String>, action: Action, level: FeatureLevel) -> Answers {
        let order = LevelOrder { action: action.into(), level: level.number() };
        let mut asked = Vec::new();
        for node in &nodes {
            asked.push(self.ask_node(node, order));
        }
        let answers = join_all(asked).await;
        Answers(nodes.into_iter().zip(answers).collect())
    }

    async fn ask_node(&self, node: &str, order: LevelOrder) -> Result<LevelReport, String> {
        if !self.routing.is_reachable(node) {
            return Err("is down: start it, or remove it from the cluster".to_owned());
        }
        let within = if order.action() == Action::Report { ANSWER_WITHIN } else { WRITTEN_WITHIN };
        let asked = self.orders.order(node_number(node), Order { kind: Some(Kind::Level(order)) });
        let answer = timeout(within, asked).await.map_err(|_| "does not answer".to_owned())?;
        answer.and_then(reply_to::<LevelOrder>).map_err(|error| match error {
            RequestError::Unavailable(reason) => format!("is not ready: {reason}"),
            error => format!("does not answer: {error}"),
        })
    }
}

/// Carries out an order.
pub(in crate::agent) async fn level_here(
    meta: &MetaWatch,
    network: &Network,
    order: LevelOrder,
) -> Result<LevelReport, RequestError> {
    let levels = Arc::clone(&meta.levels);
    let done = spawn_blocking(move || levels.carry_out(order)).await;
    let report = done.unwrap_or_else(|error| Err(error.to_string()));
    let folder = network.folder().0;
    Ok(LevelReport { folder, ..report.map_err(RequestError::Unavailable)? })
}

/// Fails unless all nodes can go beyond a level.
fn check(level: FeatureLevel, answers: &Answers) -> Result<(), ServiceError> {
    let obstacles = answers.obstacles(level).join("; ");
    if obstacles.is_empty() {
        return Ok(());
    }
    let message = format!("the feature level stays at {level}: {obstacles}");
    Err(ServiceError::Conflict { message })
}
