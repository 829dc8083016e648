//! The columns that an operator uses. Each covers the shards of all three leaders.

use futures::future::try_join_all;
use raft_kv_backup::Options;
use raft_kv_client::{Activation, Admin, Change, Error, NewKeyspace, RaftKVClient, Rollback};
use raft_kv_tests::{Cluster, chaos::FaultKind};

use crate::{
    report::{Outcome, PATIENCE, Report, require, same, until},
    site::{BYSTANDER, NODES, Site, VICTIM, id, postman},
};

/// The nodes take turns where their operations would conflict.
pub async fn check(site: &Site, ready: &[usize], report: &Report) {
    let operators = || ready.iter().map(|&through| Operator { site, through });
    let plugins = async {
        for operator in operators() {
            report.cell(operator.name("Deploy"), operator.deploy()).await;
            report.cell(operator.name("Rollback"), operator.roll_back()).await;
        }
    };
    let keyspaces = async {
        for operator in operators() {
            report.cell(operator.name("Create"), operator.create()).await;
        }
    };
    let shards = async {
        for operator in operators() {
            report.cell(operator.name("Backup"), operator.back_up()).await;
            report.cell(operator.name("Split"), operator.split()).await;
        }
    };
    tokio::join!(plugins, keyspaces, shards);
}

struct Operator<'a> {
    site: &'a Site,
    through: usize,
}

impl Operator<'_> {
    fn name(&self, feature: &str) -> String {
        format!("{feature} through {}", id(self.through))
    }

    fn client(&self, keyspace: &str) -> RaftKVClient {
        self.site.clients[self.through].keyspace(keyspace)
    }

    fn admin(&self, keyspace: &str) -> Admin {
        self.client(keyspace).admin().timeout(PATIENCE)
    }

    async fn deploy(&self) -> Outcome {
        let plugin = self.admin("app").upload(postman(self.through + 1)).await?.plugin;
        let activation = Activation::new(plugin.name, plugin.version);
        self.admin("app").change(Change::ActivatePlugin(activation)).await?;
        for led in NODES {
            self.client("app").apply(self.site.key("app", led, ""), "!").await?;
        }
        Ok(())
    }

    async fn roll_back(&self) -> Outcome {
        self.admin("app").change(Change::RollBack(Rollback::new("postman"))).await?;
        for led in NODES {
            let answer = self.client("app").apply(self.site.key("app", led, ""), "!").await;
            require(
                matches!(answer, Err(Error::Plugin { .. })),
                format!("not refused: {answer:?}"),
            )?;
        }
        Ok(())
    }

    async fn create(&self) -> Outcome {
        let name = format!("new{}", self.through);
        self.admin("default").create_keyspace(NewKeyspace::new(&name)).await?;
        same(self.client(&name).increment("count", 1).await?, 1)
    }

    async fn back_up(&self) -> Outcome {
        let (folder, options) = (tempfile::tempdir()?, Options::new());
        let client = self.client("default");
        let manifest = raft_kv_backup::create(&client, folder.path(), None, &options).await?;
        raft_kv_backup::verify(folder.path(), &options).await?;
        let moment = manifest.consistency.unwrap_or_default();
        require(moment.one_moment, format!("it is not one moment: {}", moment.reason))
    }

    async fn split(&self) -> Outcome {
        let (client, admin) = (self.client("default"), self.admin("default"));
        let before = client.scan("Put").collect().await?;
        try_join_all(NODES.map(|led| {
            let shard = self.site.shard("default", led).shard_id.clone();
            let new_shards = vec![shard.clone(), format!("part_{}_{led}", self.through)];
            admin.change(Change::SplitShard { shard, new_shards })
        }))
        .await?;
        same(client.scan("Put").collect().await?, before)
    }
}

/// A new node takes over replicas of the victim: all by itself if the victim is down, or else those that the
/// operator moves.
pub async fn repair(
    site: &Site,
    cluster: &mut Cluster,
    fault: FaultKind,
    ready: &[usize],
) -> Outcome {
    let admin = site.clients[BYSTANDER].admin();
    admin.set_balancer(fault.takes_down()).await?;
    let spare = cluster.join(BYSTANDER);
    until(async || require(cluster.node(spare).is_ready(), "the new node is not ready")).await?;
    if !fault.takes_down() {
        try_join_all(NODES.into_iter().zip(ready.iter().cycle()).map(async |(led, &through)| {
            let shard = site.shard("seats", led).shard_id.clone();
            let change = Change::MigrateShard { shard, from: id(VICTIM), to: id(spare) };
            Operator { site, through }.admin("seats").change(change).await
        }))
        .await?;
    }
    until(async || {
        let shards = admin.cluster().await?.shards.into_iter();
        for mut shard in shards.filter(|shard| fault.takes_down() || shard.keyspace == "seats") {
            shard.replicas.sort();
            let is_whole = shard.replicas == [1, BYSTANDER, spare].map(id);
            require(is_whole, format!("{} is on {:?}", shard.shard_id, shard.replicas))?;
        }
        Ok(())
    })
    .await
}
