//! The cluster of a row. For each feature, each node leads one shard.

use std::{collections::BTreeMap, process::Command};

use futures::future::{join_all, try_join_all};
use raft_kv_client::{ClusterShard, Grantee, NewKeyspace, RaftKVClient};
use raft_kv_sdk::http::Response;
use raft_kv_tests::{
    Cluster, ClusterOptions, Metrics, MockEndpoint, NodeOptions, ReservedPort, chaos::ENDS_WITHIN,
    workspace,
};

use crate::report::{PATIENCE, same, until};

pub const NODES: [usize; 3] = [0, 1, 2];
pub const VICTIM: usize = 0;
/// No fault touches this node or its links.
pub const BYSTANDER: usize = 2;
const SLOTS: u32 = 48;

pub fn id(place: usize) -> String {
    format!("node{}", place + 1)
}

/// Version `1.MINOR.0` of `postman.wat`. Only version 1.0.0 refuses the command `!`.
pub fn postman(minor: usize) -> Vec<u8> {
    let mut text = include_str!("../../fixtures/postman.wat").to_owned();
    if minor > 0 {
        text = text.replace("(call $is (i32.const 33))", "(i32.const 0)");
    }
    wat::parse_str(text.replace("1.0.0", &format!("1.{minor}.0"))).unwrap()
}

/// `plugins/seats` with `fixtures/orders.rs`, as a release built it.
fn seats() -> Vec<u8> {
    let archive = workspace().join("tests/fixtures/level-4.tar.xz");
    let output = Command::new("tar").arg("-xOf").arg(archive).arg("./seats.wasm").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// The ways into the cluster.
pub struct Site {
    /// Each uses only its own node.
    pub clients: Vec<RaftKVClient>,
    /// For each node, the ports of the keyspaces `etcd0` to `etcd2`.
    pub etcd_ports: [[ReservedPort; 3]; 3],
    pub payments: MockEndpoint,
    /// With their leaders before the fault.
    shards: Vec<ClusterShard>,
}

impl Site {
    pub async fn start() -> (Cluster, Site) {
        let payments = MockEndpoint::start(|_| Some(Response::new(201)));
        let node = NodeOptions::new().default_plugin().shards(3);
        let node = node.arg("--slots").arg(SLOTS.to_string());
        let node = node.arg("--endpoints-file").arg(payments.file("payments", ""));
        // An eager balancer shows within a row whether it makes leaders flap.
        let node = node.arg("--replace-after=2s").env("RAFT_KV_BALANCER_SETTLE", "2s");
        let mut cluster = ClusterOptions::new().node(node).faulty().create();
        let etcd_ports = NODES.map(|place| {
            let ports = NODES.map(|_| ReservedPort::take());
            let list = NODES.map(|led| format!("etcd{led}={}", ports[led].address().port()));
            cluster.node_mut(place).add_argument(format!("--etcd-ports={}", list.join(",")));
            ports
        });
        cluster.launch_all();
        cluster.wait_until_ready();
        cluster.wait_for_connections();
        cluster.stop_balancer();
        let clients = try_join_all(cluster.endpoints().into_iter().map(|endpoint| {
            let builder = RaftKVClient::builder().endpoints(endpoint).direct(false);
            builder.request_timeout(PATIENCE).connect()
        }));
        let clients = clients.await.unwrap();
        create_keyspaces(&clients[BYSTANDER]).await;
        cluster.agreed_view();
        let mut shards = clients[BYSTANDER].admin().cluster().await.unwrap().shards;
        shards.sort_by_key(|shard| (shard.keyspace.clone(), shard.group));
        for (shard, place) in shards.iter_mut().zip(NODES.into_iter().cycle()) {
            shard.leader = Some(id(place));
        }
        (cluster, Site { clients, etcd_ports, payments, shards })
    }

    /// Returns when all nodes are seen in their roles.
    pub async fn assign_roles(&self, cluster: &Cluster) {
        let client = &self.clients[BYSTANDER];
        let assigned = until(async || {
            let shards = self.shards.iter();
            try_join_all(
                shards
                    .map(|one| client.transfer_leader(&one.shard_id, one.leader.as_ref().unwrap())),
            )
            .await?;
            client.transfer_leader("meta", &id(VICTIM)).await?;
            let seen = client.status().await?.shards;
            for shard in &self.shards {
                let seen = seen.iter().find(|seen| seen.group == shard.group).unwrap();
                same(
                    (Some(&seen.leader), seen.replicas.len()),
                    (shard.leader.as_ref(), NODES.len()),
                )?;
            }
            same(Metrics::of(cluster.node(VICTIM)).sum("raftkv_meta_leader", &[]), 1.0)
        });
        assigned.await.unwrap();
    }

    /// The shard of a keyspace that this node led.
    pub fn shard(&self, keyspace: &str, led: usize) -> &ClusterShard {
        let mut shards = self.shards.iter();
        shards.find(|shard| shard.keyspace == keyspace && shard.leader == Some(id(led))).unwrap()
    }

    /// A key with this prefix in that shard.
    pub fn key(&self, keyspace: &str, led: usize, prefix: &str) -> String {
        let slots = &self.shard(keyspace, led).slots;
        let is_owned = |key: &String| {
            let slot = raft_kv_proto::slot_of(key.as_bytes(), SLOTS);
            slots.iter().any(|range| (range.start..range.end).contains(&slot))
        };
        (0..u32::MAX).map(|number| format!("{prefix}{number}")).find(is_owned).unwrap()
    }
}

/// The term of each group.
pub async fn terms(cluster: &Cluster) -> BTreeMap<String, u64> {
    let meta = Metrics::of(cluster.node(BYSTANDER)).sum("raftkv_meta_term", &[]) as u64;
    let shards = cluster.status(BYSTANDER).await.shards.into_iter();
    shards.map(|shard| (shard.name, shard.term)).chain([("meta".to_owned(), meta)]).collect()
}

async fn create_keyspaces(client: &RaftKVClient) {
    // The first row compiles the modules.
    let admin = client.admin().timeout(3 * ENDS_WITHIN);
    try_join_all([seats(), postman(0)].map(|module| admin.upload(module))).await.unwrap();
    let sharded = [("seats", "seats"), ("locks", "lock"), ("app", "postman")]
        .map(|(name, plugin)| NewKeyspace::new(name).plugin(plugin).slots(SLOTS).shards(3));
    // Both plugins work on one fixed key, so each leader gets a keyspace.
    let single = ["etcd", "postman"].into_iter().flat_map(|plugin| {
        NODES.map(|led| NewKeyspace::new(format!("{plugin}{led}")).plugin(plugin).shards(1))
    });
    try_join_all(single.chain(sharded).map(|new| admin.create_keyspace(new))).await.unwrap();
    admin.grant("seats", Grantee::endpoint("payments")).await.unwrap();
    admin.grant("seats", Grantee::keyspace("default")).await.unwrap();
    join_all(NODES.map(async |from| {
        for to in NODES.into_iter().filter(|to| *to != from) {
            let to = Grantee::keyspace(format!("postman{to}"));
            admin.grant(&format!("postman{from}"), to).await.unwrap();
        }
    }))
    .await;
}
