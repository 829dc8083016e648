//! Commands about the cluster itself: its nodes, shards and operations.

use std::{
    cmp::Reverse,
    io::Write,
    time::{Duration, SystemTime},
};

use raft_kv_client::{
    Admin, Change, ClientBuilder, ClusterFault, ClusterOperation, ClusterState, Error,
    KeyspaceBacklog, RaftKVClient,
};
use raft_kv_proto::FeatureLevel;
use serde_json::Value;

use super::{Session, endpoints::disagreement, write_json};
use crate::{
    Failure,
    args::{
        BalancerCommand, NodeCommand, OperationCommand, Output, Replica, ShardChange, ShardCommand,
    },
    json, text,
};

impl<W: Write> Session<'_, W> {
    /// `builder` has no endpoints yet.
    pub(super) async fn cluster_status(
        self,
        builder: ClientBuilder,
        endpoints: &str,
    ) -> Result<(), Failure> {
        let cluster = self.cluster().await?;
        let level =
            FeatureLevel::from_wire(cluster.level.as_ref().map_or(0, |status| status.level));
        let applications = async {
            if level < FeatureLevel::APPLICATIONS {
                return (Ok(Vec::new()), None, ());
            }
            tokio::join!(self.backlogs(&cluster), self.old_lock(), self.check_keyspaces())
        };
        let (warning, faults, (backlogs, lock, ())) = tokio::join!(
            disagreement(builder, endpoints, self.timeout),
            self.faults(),
            applications
        );
        if let Some(warning) = &warning {
            self.warn(warning);
        }
        let backlogs = backlogs.unwrap_or_else(|error| {
            self.warn(&format!("the outboxes are not shown: {error}"));
            Vec::new()
        });
        let mut text =
            text::cluster::overview(&cluster, &faults, now()) + &text::outbox::backlogs(&backlogs);
        text += &self.held_runs(&backlogs).await;
        let mut object = json::cluster::state(&cluster);
        if let Some(warning) = warning {
            object["mixed_endpoints"] = warning.into();
        }
        if !faults.is_empty() {
            object["faults"] = json::of(&faults);
        }
        if !backlogs.is_empty() {
            object["outboxes"] = json::of(&backlogs);
        }
        if let Some(lock) = lock {
            text += &text::slot_locks::oldest(&lock);
            object["oldest_lock"] = json::of(&lock);
        }
        self.print(&text, [object])
    }

    async fn faults(&self) -> Vec<ClusterFault> {
        async { self.admin().await?.faults().await }.await.unwrap_or_else(|error| {
            // An older node lacks the call, and refuses it in one of these ways.
            if !matches!(error, Error::Unsupported { .. } | Error::PermissionDenied { .. }) {
                self.warn(&format!("the faults of links and disks are not shown: {error}"));
            }
            Vec::new()
        })
    }

    async fn check_keyspaces(&self) {
        if self.output == Output::Json {
            return;
        }
        match async { self.admin().await?.keyspaces().await }.await {
            Ok(keyspaces) => self.warn_of_keyspaces(&keyspaces),
            Err(error) => self.warn(&format!("the keyspaces' warnings are not shown: {error}")),
        }
    }

    async fn backlogs(&self, cluster: &ClusterState) -> Result<Vec<KeyspaceBacklog>, Error> {
        let totals = self.builder.clone().connect().await?.backlogs().await?;
        let mut silent = totals.missing_nodes;
        silent
            .retain(|node| cluster.shards.iter().any(|shard| shard.leader.as_ref() == Some(node)));
        if !silent.is_empty() {
            self.warn(&format!(
                "the outboxes of the shards led by {} are not shown",
                silent.join(", ")
            ));
        }
        Ok(totals.keyspaces)
    }

    pub(super) async fn shard(self, command: ShardCommand) -> Result<(), Failure> {
        if let Some((name, selected)) = command.changed_shard().zip(self.keyspace.as_deref()) {
            let ClusterState { shards, .. } = self.cluster().await?;
            let own = shards.iter().find(|shard| shard.shard_id == name).map(text::keyspace::of);
            if let Some(own) = own.filter(|own| *own != selected) {
                return Err(Failure::BadUsage(format!(
                    "shard {name} belongs to keyspace {own}, and {selected} is selected: give \
                     --keyspace {own}"
                )));
            }
        }
        match command {
            ShardCommand::List => self.list_shards().await,
            ShardCommand::Locks => self.slot_locks().await,
            ShardCommand::Show { shard } => self.show_shard(shard).await,
            ShardCommand::TransferLeader(to) => self.transfer_leader(to).await,
            ShardCommand::SetTime { shard, to, dry_run } => self.set_time(shard, to, dry_run).await,
            ShardCommand::Change(ShardChange::Rebuild { shard, from, force, dry_run: true }) => {
                self.try_rebuild(shard, from, force).await
            }
            ShardCommand::Change(change) => self.change(change.into()).await,
        }
    }

    pub(super) async fn node(self, command: NodeCommand) -> Result<(), Failure> {
        match command {
            NodeCommand::List => {
                let ClusterState { nodes, .. } = self.cluster().await?;
                self.print(&text::cluster::nodes(&nodes), nodes.iter().map(json::of))
            }
            NodeCommand::Add { node, address } => {
                self.change(Change::AddNode { node, address }).await
            }
            NodeCommand::Token { node, valid_for } => self.join_token(&node, valid_for).await,
            NodeCommand::Remove { node } => self.change(Change::RemoveNode { node }).await,
        }
    }

    pub(super) async fn operation(self, command: OperationCommand) -> Result<(), Failure> {
        match command {
            OperationCommand::List => {
                let ClusterState { mut operations, .. } = self.cluster().await?;
                operations.sort_by_key(|operation| Reverse(operation.id));
                let text = text::cluster::operations(&operations, now());
                self.print(&text, operations.iter().map(json::of))
            }
            OperationCommand::Show { id } => {
                let operation = self.admin().await?.operation(id).await?;
                let text = text::cluster::operation(&operation, now());
                self.print(&text, [json::of(&operation)])
            }
            OperationCommand::Begin(begin) => self.change(begin.into()).await,
            OperationCommand::Cancel { id } => {
                let ended = self.admin().await?.cancel(id).await;
                self.ended(ended)
            }
        }
    }

    pub(super) async fn balancer(self, command: BalancerCommand) -> Result<(), Failure> {
        let on = match command {
            BalancerCommand::Status => self.cluster().await?.balancer,
            BalancerCommand::On | BalancerCommand::Off => {
                let on = matches!(command, BalancerCommand::On);
                self.admin().await?.set_balancer(on).await?;
                on
            }
        };
        let text = format!("the balancer is {}\n", text::on_or_off(on));
        self.print(&text, [json::cluster::balancer(on)])
    }

    /// Text output is the token alone, for `$(...)`.
    async fn join_token(self, node: &str, valid_for: Duration) -> Result<(), Failure> {
        let token = self.admin().await?.create_join_token(node, valid_for).await?;
        if token.replaces_member {
            self.warn(&format!(
                "{node} is a member: a node that joins with this token takes its place, and its \
                 replicas are rebuilt"
            ));
        }
        self.print(&format!("{}\n", token.secret), [json::cluster::join_token(node, &token)])
    }

    async fn list_shards(self) -> Result<(), Failure> {
        let admin = self.admin().await?;
        let ClusterState { mut shards, .. } = admin.cluster().await?;
        if let Some(name) = &self.keyspace {
            shards.retain(|shard| text::keyspace::of(shard) == name);
            if shards.is_empty() {
                // Distinguishes a missing keyspace from one without shards.
                admin.keyspace(name).await?;
            }
        }
        self.print(&text::cluster::shards(&shards), shards.iter().map(json::of))
    }

    async fn show_shard(self, name: String) -> Result<(), Failure> {
        let ClusterState { shards, .. } = self.cluster().await?;
        match shards.iter().find(|shard| shard.shard_id == name) {
            Some(shard) => self.print(&text::cluster::shard(shard), [json::of(shard)]),
            None => Err(Failure::NoSuchShard(name)),
        }
    }

    async fn try_rebuild(self, shard: String, from: String, force: bool) -> Result<(), Failure> {
        let preview = self.admin().await?.try_rebuild(&shard, &from, force).await?;
        let text = text::cluster::rebuild_preview(&preview);
        self.print(&text, [json::cluster::rebuild_preview(&shard, &from, &preview)])
    }

    async fn transfer_leader(self, to: Replica) -> Result<(), Failure> {
        let Replica { shard, node } = to;
        let number = self.admin().await?.transfer_leader(&shard, &node).await?;
        let text = format!("{node} leads {shard} (replica {number})\n");
        self.print(&text, [json::leader(&shard, &node, number)])
    }

    async fn set_time(
        self,
        shard: String,
        to: Option<SystemTime>,
        dry_run: bool,
    ) -> Result<(), Failure> {
        let admin = self.admin().await?;
        let set = match dry_run {
            true => admin.try_set_time(&shard, to).await?,
            false => admin.set_time(&shard, to).await?,
        };
        let text = text::cluster::time_change(&shard, &set, dry_run);
        self.print(&text, [json::cluster::time_change(&shard, &set)])
    }

    pub(super) async fn change(self, change: Change) -> Result<(), Failure> {
        let ended = self.admin().await?.change(change).await;
        self.ended(ended)
    }

    /// Prints an operation's outcome, or that it is still running.
    pub(super) fn ended(self, ended: Result<ClusterOperation, Error>) -> Result<(), Failure> {
        self.ended_after(ended, &[])
    }

    /// The same without the breaking changes that the user has accepted at a prompt.
    pub(super) fn ended_after(
        self,
        ended: Result<ClusterOperation, Error>,
        accepted: &[String],
    ) -> Result<(), Failure> {
        let (operation, failure) = match ended {
            Ok(operation) => {
                for line in operation.breaks.iter().filter(|line| !accepted.contains(line)) {
                    self.warn(&format!("breaking change: {line}"));
                }
                let text = format!("{}\n", text::cluster::end(&operation));
                return self.print(&text, [json::of(&operation)]);
            }
            Err(Error::StillRunning { operation }) => {
                (operation.clone(), Failure::StillRunning(operation))
            }
            Err(Error::RolledBack { operation }) => {
                (operation.clone(), Error::RolledBack { operation }.into())
            }
            Err(error) => return Err(error.into()),
        };
        // JSON output has the whole operation; text output has only the error message.
        self.print("", [json::of(&operation)])?;
        Err(failure)
    }

    async fn cluster(&self) -> Result<ClusterState, Error> {
        self.admin().await?.cluster().await
    }

    pub(super) async fn admin(&self) -> Result<Admin, Error> {
        Ok(self.admin_of(&self.builder.clone().connect().await?))
    }

    pub(super) fn admin_of(&self, client: &RaftKVClient) -> Admin {
        let progress = self.progress.clone();
        let admin = client
            .admin()
            .on_progress(move |operation| progress.say(text::cluster::progress(operation)));
        match self.timeout {
            Some(timeout) => admin.timeout(timeout),
            None => admin,
        }
    }

    /// Writes an answer: text, or JSON objects on a line each.
    pub(super) fn print(
        self,
        text: &str,
        objects: impl IntoIterator<Item = Value>,
    ) -> Result<(), Failure> {
        match self.output {
            Output::Text => self.out.write_all(text.as_bytes())?,
            Output::Json => {
                objects.into_iter().try_for_each(|object| write_json(self.out, &object))?;
            }
        }
        Ok(())
    }
}

/// The time since 1970.
pub(super) fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}
