//! Fifty clients read and write while shards split, merge, move and change leaders, and nodes are
//! killed, drained and replaced, and lose power alone or together. No acknowledged write may be lost,
//! the history must be linearizable, and no client may see an error.
//!
//! `RAFTKV_TEST_CHAOS` sets the duration in seconds (default: 12, or 20 at full size), and `RAFTKV_TEST_SEED` the seed.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

use std::{
    collections::BTreeMap,
    fs,
    time::{Duration, Instant},
};

use raft_kv_client::{Change, ClusterState, Error, OperationState, RaftKVClient};
use raft_kv_proto::{
    message,
    v1::{ChecksumRequest, StatusRequest},
};
use raft_kv_tests::{
    Loss, Node, NodeOptions, Registers,
    chaos::{cut_power, duration, write_through},
    eventually, generator, grpc, sized,
};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};

const NODES: usize = 4;
const KEYS: usize = 20;
const READERS: usize = 30;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The deadline for an operation to complete or roll back.
const ENDS_WITHIN: Duration = Duration::from_secs(120);
const MOST_SHARDS: usize = 10;

/// The nodes of the cluster, by their ids.
struct Fleet {
    nodes: BTreeMap<String, Node>,
    born: u32,
}

impl Fleet {
    fn start() -> Self {
        let options = NodeOptions::new().arg("--replace-after").arg("600").power_cuts();
        let kinds = [options.clone(), options.several_threads()];
        let nodes: Vec<Node> = (0..NODES).map(|place| kinds[place % 2].clone().create()).collect();
        let id = |place: usize| format!("node{}", place + 1);
        let list: Vec<String> = nodes
            .iter()
            .enumerate()
            .map(|(n, node)| format!("{}={}", id(n), node.address()))
            .collect();
        let mut fleet = Fleet { nodes: BTreeMap::new(), born: NODES as u32 };
        for (place, mut node) in nodes.into_iter().enumerate() {
            node.add_argument("--node-id");
            node.add_argument(id(place));
            node.add_argument("--cluster");
            node.add_argument(list.join(","));
            node.launch();
            node.remove_last_arguments(2);
            fleet.nodes.insert(id(place), node);
        }
        fleet.nodes.values_mut().for_each(Node::wait_until_ready);
        fleet
    }

    fn endpoints(&self) -> Vec<String> {
        self.nodes.values().map(Node::endpoint).collect()
    }

    fn ids(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// Starts a new node that joins through `by`.
    fn join(&mut self, by: &str) -> String {
        self.born += 1;
        let id = format!("node{}", self.born);
        let mut node = NodeOptions::new().arg("--replace-after").arg("600").power_cuts().create();
        node.add_argument("--node-id");
        node.add_argument(&id);
        node.add_argument("--join");
        node.add_argument(self.nodes[by].address().to_string());
        node.launch();
        node.wait_until_ready();
        self.nodes.insert(id.clone(), node);
        id
    }
}

async fn client(endpoints: &[String]) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(endpoints.to_vec());
    builder.request_timeout(REQUEST_TIMEOUT).connect().await.unwrap()
}

/// Applies random faults and admin operations to the cluster.
struct Chaos {
    rng: StdRng,
    fleet: Fleet,
    client: RaftKVClient,
    shards_born: u32,
    /// The node that is down, and when it comes back.
    down: Option<(String, Instant)>,
    done: BTreeMap<String, (u32, u32)>,
}

impl Chaos {
    async fn step(&mut self) {
        self.bring_back().await;
        let state = match self.client.admin().cluster().await {
            Ok(state) => state,
            Err(error) => panic!("the cluster does not say how it is: {error}"),
        };
        match self.rng.random_range(0..100) {
            0..2 => self.black_out().await,
            2..12 if self.down.is_none() => self.kill(),
            12..17 if self.down.is_none() => self.replace().await,
            choice => {
                let Some(change) = self.change(&state, choice) else { return };
                self.carry_out(change).await;
            }
        }
    }

    /// Starts the node that is down again, if it is time to.
    async fn bring_back(&mut self) {
        if let Some((node, _)) = self.down.take_if(|(_, until)| Instant::now() >= *until) {
            self.write_and_launch(&node).await;
        }
    }

    /// The others have to serve before the node is back.
    async fn write_and_launch(&mut self, down: &str) {
        let others = self.fleet.nodes.values().filter(|node| node.is_running());
        write_through(others.map(Node::endpoint).collect()).await;
        self.fleet.nodes.get_mut(down).unwrap().launch();
    }

    fn kill(&mut self) {
        let victim = self.fleet.ids().choose(&mut self.rng).unwrap().clone();
        let node = self.fleet.nodes.get_mut(&victim).unwrap();
        node.kill();
        let pause = Duration::from_millis(self.rng.random_range(200..2500));
        println!("killed {victim} for {pause:?}");
        if self.rng.random_ratio(2, 3) {
            cut_power([node], Loss::random(&mut self.rng), &mut self.rng);
        }
        self.down = Some((victim, Instant::now() + pause));
    }

    async fn black_out(&mut self) {
        println!("all nodes lose power");
        cut_power(self.fleet.nodes.values_mut(), Loss::random(&mut self.rng), &mut self.rng);
        self.down = None;
        let last = self.fleet.ids().choose(&mut self.rng).unwrap().clone();
        let majority = self.fleet.nodes.iter_mut().filter(|(id, _)| **id != last);
        majority.for_each(|(_, node)| node.launch());
        self.write_and_launch(&last).await;
        self.fleet.nodes.values_mut().for_each(Node::wait_until_ready);
    }

    /// A node leaves and a new one comes.
    async fn replace(&mut self) {
        let ids = self.fleet.ids();
        let leaver = ids.choose(&mut self.rng).unwrap().clone();
        let by = ids.iter().find(|id| **id != leaver).unwrap();
        let comer = self.fleet.join(by);
        println!("{comer} joined, {leaver} leaves");
        if self.carry_out(Change::RemoveNode { node: leaver.clone() }).await {
            self.fleet.nodes.remove(&leaver);
        }
    }

    fn change(&mut self, state: &ClusterState, choice: u32) -> Option<Change> {
        let shard = state.shards.choose(&mut self.rng)?;
        let name = shard.shard_id.clone();
        Some(match choice {
            17..37 if state.shards.len() < MOST_SHARDS => {
                self.shards_born += 1;
                let new_shards = vec![name.clone(), format!("part_{}", self.shards_born)];
                Change::SplitShard { shard: name, new_shards }
            }
            37..57 if state.shards.len() > 2 => {
                let others: Vec<&str> = state
                    .shards
                    .iter()
                    .map(|s| s.shard_id.as_str())
                    .filter(|n| *n != name)
                    .collect();
                let source = (*others.choose(&mut self.rng)?).to_owned();
                Change::MergeShards { sources: vec![source, name.clone()], target: name }
            }
            57..77 => {
                let ids = self.fleet.ids();
                let from = shard.replicas.choose(&mut self.rng)?.clone();
                let free: Vec<&String> =
                    ids.iter().filter(|id| !shard.replicas.contains(id)).collect();
                let to = (*free.choose(&mut self.rng)?).clone();
                Change::MigrateShard { shard: name, from, to }
            }
            _ => {
                let client = self.client.clone();
                let to = shard.replicas.choose(&mut self.rng)?.clone();
                // The transfer may fail, depending on the cluster's state.
                tokio::spawn(async move { drop(client.transfer_leader(&name, &to).await) });
                return None;
            }
        })
    }

    /// Returns whether the change was made.
    async fn carry_out(&mut self, change: Change) -> bool {
        let kind = format!("{change:?}").split([' ', '{']).next().unwrap_or_default().to_owned();
        let began = Instant::now();
        let admin = self.client.admin();
        let mut operation = match admin.begin(change.clone()).await {
            Ok(operation) => operation,
            // The cluster has changed since this operation was chosen.
            Err(error @ (Error::Conflict { .. } | Error::NotFound { .. })) => {
                println!("{change:?}: {error}");
                self.done.entry(kind).or_default().1 += 1;
                return false;
            }
            Err(error) => panic!("{change:?}: {error}"),
        };
        while operation.state == OperationState::Running {
            assert!(began.elapsed() < ENDS_WITHIN, "{operation:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
            self.bring_back().await;
            match admin.operation(operation.id).await {
                // A node that has just come back may not have heard of it yet.
                Err(Error::NotFound { .. }) => {}
                known => operation = known.unwrap(),
            }
        }
        let (state, message) = (operation.state, operation.message);
        println!("{change:?}: {state:?} {message} after {:?}", began.elapsed());
        let counts = self.done.entry(kind).or_default();
        match state {
            OperationState::Done => counts.0 += 1,
            _ => counts.1 += 1,
        }
        state == OperationState::Done
    }

    /// Restarts any stopped node, and waits until the cluster is stable.
    async fn settle(&mut self) -> ClusterState {
        if let Some((node, _)) = self.down.take() {
            self.fleet.nodes.get_mut(&node).unwrap().launch();
        }
        self.fleet.nodes.values_mut().for_each(Node::wait_until_ready);
        self.client.admin().set_balancer(false).await.unwrap();
        eventually("all operations to end", ENDS_WITHIN, async || {
            let state = self.client.admin().cluster().await.ok()?;
            let runs = state.operations.iter().any(|o| o.state == OperationState::Running);
            let serves = state.shards.iter().all(|shard| shard.state == "serving");
            // A node that still shows the balancer as on lags behind.
            (!state.balancer && !runs && serves).then_some(state)
        })
        .await
    }
}

/// Checks that each slot has one owner, and that all replicas of each shard hold the same.
async fn check(fleet: &Fleet, state: &ClusterState) {
    let mut owners = vec![0; state.slots as usize];
    for slots in state.shards.iter().flat_map(|shard| &shard.slots) {
        owners[slots.start as usize..slots.end as usize].iter_mut().for_each(|owners| *owners += 1);
    }
    assert!(owners.iter().all(|owners| *owners == 1), "{:?}", state.shards);
    for shard in &state.shards {
        let name = &shard.shard_id;
        let same =
            eventually(format!("the replicas of {name}"), Duration::from_secs(60), async || {
                let mut held = Vec::new();
                for node in &shard.replicas {
                    held.push(held_by(&fleet.nodes[node], name).await?);
                }
                held.iter().all(|replica| replica.0 == held[0].0).then_some(held)
            })
            .await;
        assert!(same.iter().all(|replica| *replica == same[0]), "{name}: {same:?}");
    }
}

/// A replica's applied index, checksum and state hash, if all three describe the same state.
async fn held_by(node: &Node, shard: &str) -> Option<(u64, String, String)> {
    let mut admin = grpc::admin(node.channel().await);
    let request = message!(ChecksumRequest { shard: shard.to_owned() });
    let checksum = admin.checksum(request).await.ok()?.into_inner();
    let status = admin.status(StatusRequest::default()).await.ok()?.into_inner();
    let status = status.shards.into_iter().find(|found| found.name == shard)?;
    let index = checksum.applied_index;
    (index == status.applied_index).then_some((index, checksum.checksum, status.state_hash))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shards_drift_and_clients_notice_nothing() {
    let rng = generator();
    let fleet = Fleet::start();
    let endpoints = fleet.endpoints();
    let mut clients = Registers::start(&endpoints, KEYS, READERS, REQUEST_TIMEOUT).await;
    let mut chaos = Chaos {
        rng,
        client: client(&endpoints).await,
        fleet,
        shards_born: 0,
        down: None,
        done: BTreeMap::new(),
    };
    let end = Instant::now() + duration(sized(12, 20));
    while Instant::now() < end {
        chaos.step().await;
        clients.check_clients();
        tokio::time::sleep(Duration::from_millis(chaos.rng.random_range(0..300))).await;
    }
    let settling = Instant::now();
    let state = chaos.settle().await;
    println!("settled after {:?}", settling.elapsed());
    clients.finish().await;
    println!("done and refused or rolled back: {:?}", chaos.done);
    println!("{:?} after the end of the storm", settling.elapsed());
    check(&chaos.fleet, &state).await;
}

/// Saves the nodes' logs for debugging.
impl Drop for Fleet {
    fn drop(&mut self) {
        let Ok(folder) = std::env::var("RAFTKV_TEST_LOGS") else { return };
        for (id, node) in &self.nodes {
            // Best effort.
            let _ = fs::write(format!("{folder}/{id}.log"), node.stderr());
        }
    }
}
