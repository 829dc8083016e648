//! A cluster of node processes: the initial members, and nodes that join later.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    ops::Range,
    time::Duration,
};

use raft_kv_client::RaftKVClient;
use raft_kv_proto::{
    message,
    v1::{ChecksumRequest, StatusRequest, StatusResponse},
};
use rand::rngs::StdRng;

use crate::{
    BadDisk, WallClock, chaos,
    disk::Loss,
    grpc, http,
    node::{Node, NodeOptions},
    proxy::Proxy,
    view::ClusterView,
    wait::{eventually, wait_for},
};

/// The deadline for the replicas of an idle cluster to converge.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);
/// The deadline for all nodes to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// How to start a cluster.
#[derive(Clone, Debug)]
#[must_use = "options do nothing until a cluster is started"]
pub struct ClusterOptions {
    nodes: usize,
    node: NodeOptions,
    proxies: bool,
    faulty: bool,
}

impl ClusterOptions {
    /// Three nodes with the defaults of the program.
    pub fn new() -> Self {
        Self { nodes: 3, node: NodeOptions::new(), proxies: false, faulty: false }
    }

    /// Sets the number of nodes.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Sets the options of every node.
    pub fn node(mut self, node: NodeOptions) -> Self {
        self.node = node;
        self
    }

    /// Puts a proxy into each link between two nodes.
    pub fn proxies(mut self) -> Self {
        self.proxies = true;
        self
    }

    /// Adds proxies, and gives each initial node a [`BadDisk`] and a [`WallClock`].
    pub fn faulty(mut self) -> Self {
        self.faulty = true;
        self.proxies()
    }

    /// Starts the cluster and waits until all nodes are ready and connected.
    ///
    /// # Panics
    /// If they do not get ready.
    pub fn start(self) -> Cluster {
        let mut cluster = self.create();
        cluster.launch_all();
        cluster.wait_until_ready();
        cluster.wait_for_connections();
        cluster
    }

    /// The cluster, with no node started.
    ///
    /// # Panics
    /// If a port or temporary folder cannot be allocated.
    pub fn create(self) -> Cluster {
        let mut nodes: Vec<Node> = (0..self.nodes).map(|_| self.node.clone().create()).collect();
        let list: Vec<String> = nodes
            .iter()
            .enumerate()
            .map(|(place, node)| format!("{}={}", id(place), node.address()))
            .collect();
        let mut links = BTreeMap::new();
        for place in 0..nodes.len() {
            nodes[place].add_argument("--node-id");
            nodes[place].add_argument(id(place));
            if self.proxies {
                let others = (0..nodes.len()).filter(|other| *other != place);
                let proxies: BTreeMap<usize, Proxy> =
                    others.map(|other| (other, Proxy::before(nodes[other].address()))).collect();
                let lines = proxies
                    .iter()
                    .map(|(other, proxy)| format!("{} = \"{}\"\n", id(*other), proxy.address()));
                let file = nodes[place].folder().join("config.toml");
                let text = format!("[peers]\n{}", lines.collect::<String>());
                fs::write(&file, text).expect("the folder is writable");
                nodes[place].add_argument("--config");
                nodes[place].add_argument(&file);
                links.extend(proxies.into_iter().map(|(other, proxy)| ((place, other), proxy)));
            }
        }
        let faulty = nodes.iter_mut().filter(|_| self.faulty);
        let (disks, clocks) = faulty.map(|node| (BadDisk::of(node), WallClock::of(node))).unzip();
        Cluster { nodes, list, links, disks, clocks, options: self.node }
    }
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self::new()
    }
}

/// The id of the node with this index.
fn id(place: usize) -> String {
    format!("node{}", place + 1)
}

/// A cluster. Nodes are addressed by their index (`place`), from 0.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// The initial members, as `--cluster` lists them.
    list: Vec<String>,
    /// How each node is started.
    options: NodeOptions,
    /// The proxies, by source and destination.
    links: BTreeMap<(usize, usize), Proxy>,
    pub(crate) disks: Vec<BadDisk>,
    pub(crate) clocks: Vec<WallClock>,
}

impl Cluster {
    /// Starts three nodes with the defaults and waits until they are ready.
    ///
    /// # Panics
    /// If they do not get ready.
    pub fn start() -> Self {
        ClusterOptions::new().start()
    }

    /// The value of `--cluster`.
    pub fn list(&self) -> String {
        self.list.join(",")
    }

    pub fn node(&self, place: usize) -> &Node {
        &self.nodes[place]
    }

    pub fn node_mut(&mut self, place: usize) -> &mut Node {
        &mut self.nodes[place]
    }

    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Starts a node without waiting for it.
    pub fn launch(&mut self, place: usize) {
        let list = self.list();
        self.launch_with(place, &list);
    }

    /// Starts a node with this for `--cluster`.
    pub fn launch_with(&mut self, place: usize, list: &str) {
        let node = &mut self.nodes[place];
        node.add_argument("--cluster");
        node.add_argument(list);
        node.launch();
        node.remove_last_arguments(2);
    }

    /// Starts all nodes that do not run.
    pub fn launch_all(&mut self) {
        for place in 0..self.nodes.len() {
            if !self.nodes[place].is_running() {
                self.launch(place);
            }
        }
    }

    /// Waits until all nodes that run are ready.
    ///
    /// # Panics
    /// If one ends instead, or takes too long.
    pub fn wait_until_ready(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.is_running()) {
            wait_for("the nodes to be ready", READY_WITHIN, || {
                if let Some(status) = node.exit_status() {
                    panic!("a node ended with {status} instead of getting ready");
                }
                node.is_ready().then_some(())
            });
        }
    }

    /// Waits until each running node is connected to the other running nodes, and has noticed that the
    /// rest are down. Readiness implies neither.
    ///
    /// # Panics
    /// If that takes too long.
    pub fn wait_for_connections(&self) {
        let running: BTreeSet<String> = self.running().map(id).collect();
        for place in self.running() {
            wait_for(format!("{} to be connected to {running:?}", id(place)), READY_WITHIN, || {
                let status = self.try_get(place, "/status")?.json();
                let nodes = status["nodes"].as_array()?.iter();
                let connected: BTreeSet<String> = nodes
                    .filter(|node| node["connected"] == true)
                    .filter_map(|node| node["node_id"].as_str().map(str::to_owned))
                    .collect();
                (connected == running).then_some(())
            });
        }
    }

    /// A node's answer to a GET, if the node listens and answers with 200.
    fn try_get(&self, place: usize, target: &str) -> Option<http::Response> {
        let mut node = http::Connection::open(self.nodes[place].address()).ok()?;
        node.get(target).ok().filter(|answer| answer.status == 200)
    }

    /// Kills a node as a crash would.
    pub fn kill(&mut self, place: usize) {
        self.nodes[place].kill();
    }

    /// Cuts the power of these nodes at once. Requires [`NodeOptions::power_cuts`].
    pub fn cut_power(&mut self, places: Range<usize>, loss: Loss, rng: &mut StdRng) {
        chaos::cut_power(&mut self.nodes[places], loss, rng);
    }

    /// Restarts a member without waiting for it.
    pub fn restart(&mut self, place: usize) {
        self.nodes[place].launch();
    }

    /// Starts a new node that joins through node `by`, and returns its index without waiting. It
    /// has the next id, and no proxies.
    pub fn join(&mut self, by: usize) -> usize {
        self.join_with(by, |_| {})
    }

    /// Like [`Cluster::join`], with further settings for the new node.
    pub fn join_with(&mut self, by: usize, prepare: impl FnOnce(&mut Node)) -> usize {
        let (place, mut node) = (self.nodes.len(), self.options.clone().create());
        prepare(&mut node);
        node.add_argument("--node-id");
        node.add_argument(id(place));
        self.nodes.push(node);
        self.join_again(place, by);
        place
    }

    /// Starts a node without a data folder, to join through node `by`. Does not wait.
    pub fn join_again(&mut self, place: usize, by: usize) {
        let at = self.nodes[by].address().to_string();
        let node = &mut self.nodes[place];
        node.forget_birth();
        node.add_argument("--join");
        node.add_argument(at);
        node.launch();
        node.remove_last_arguments(2);
    }

    /// Sends an HTTP request without extra headers to a node.
    ///
    /// # Panics
    /// If it does not answer.
    pub fn request(&self, place: usize, method: &str, target: &str, body: &str) -> http::Response {
        let answer = self.nodes[place].http().request(method, target, body.as_bytes());
        answer.unwrap_or_else(|error| panic!("{method} {target} at {}: {error}", id(place)))
    }

    /// Turns off automatic rebalancing and replacement of replicas.
    ///
    /// # Panics
    /// If the first node refuses.
    pub fn stop_balancer(&self) {
        self.set_balancer(false);
    }

    /// Turns the balancer on or off. The request is idempotent, and is repeated if a leader change
    /// interrupts it.
    ///
    /// # Panics
    /// If the first node refuses.
    pub fn set_balancer(&self, enabled: bool) {
        let body = format!(r#"{{"enabled": {enabled}}}"#);
        let answer = wait_for("the balancer to be set", SETTLED_WITHIN, || {
            let answer = self.request(0, "PUT", "/admin/balancer", &body);
            (!matches!(answer.status, 503 | 504)).then_some(answer)
        });
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    /// One node's view of the cluster.
    ///
    /// # Panics
    /// If it does not answer.
    pub fn view_at(&self, place: usize) -> ClusterView {
        ClusterView::of(&self.request(place, "GET", "/admin/cluster", ""))
    }

    /// The first running node's view of the cluster.
    ///
    /// # Panics
    /// If it does not answer.
    pub fn view(&self) -> ClusterView {
        self.view_at(self.running().next().expect("a node runs"))
    }

    /// The cluster, once all running nodes have the same version of its state and that version has every
    /// change that a replica has applied. An operation can be done before either holds.
    ///
    /// # Panics
    /// If the nodes do not agree in time.
    pub fn agreed_view(&self) -> ClusterView {
        wait_for("the nodes to agree on the cluster's state", SETTLED_WITHIN, || {
            let view = ClusterView::of(&self.try_get(self.running().next()?, "/admin/cluster")?);
            for place in self.running() {
                let status = self.try_get(place, "/status")?.json();
                let shards = view.json()["shards"].as_array()?;
                let is_ahead = status["shards"].as_array()?.iter().any(|replica| {
                    let known = shards.iter().find(|shard| shard["group"] == replica["group"]);
                    known.is_some_and(|shard| shard["epoch"].as_u64() < replica["epoch"].as_u64())
                });
                let own = ClusterView::of(&self.try_get(place, "/admin/cluster")?);
                if is_ahead || own.version() != view.version() {
                    return None;
                }
            }
            Some(view)
        })
    }

    /// The endpoints of all nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(Node::endpoint).collect()
    }

    /// A client of all nodes, with a long timeout.
    ///
    /// # Panics
    /// If no node takes connections.
    pub async fn client(&self) -> RaftKVClient {
        let builder = RaftKVClient::builder().endpoints(self.endpoints());
        let client = builder.request_timeout(REQUEST_TIMEOUT).connect().await;
        client.expect("a node that is ready takes connections")
    }

    /// A node's own status.
    ///
    /// # Panics
    /// If it does not answer.
    pub async fn status(&self, place: usize) -> StatusResponse {
        let mut admin = grpc::admin(self.nodes[place].channel().await);
        admin.status(StatusRequest::default()).await.expect("a node answers").into_inner()
    }

    /// Waits until all running nodes with a replica agree on a shard's leader, and returns its
    /// index.
    ///
    /// # Panics
    /// If they do not in time.
    pub async fn leader_of(&self, shard: &str) -> usize {
        eventually(format!("a leader of {shard}"), SETTLED_WITHIN, async || {
            let mut leaders = BTreeSet::new();
            for place in self.running() {
                let status = self.status(place).await;
                let found = status.shards.into_iter().find(|found| found.name == shard);
                leaders.extend(found.map(|found| found.leader));
            }
            let leader =
                leaders.pop_first().filter(|leader| leaders.is_empty() && !leader.is_empty())?;
            let place = self.place_of(&leader)?;
            self.nodes[place].is_running().then_some(place)
        })
        .await
    }

    /// The index of the node with this id.
    pub fn place_of(&self, node: &str) -> Option<usize> {
        (0..self.size()).find(|place| id(*place) == node)
    }

    fn running(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.size()).filter(|place| self.nodes[*place].is_running())
    }

    /// Cuts the link from one node to another: nothing the first sends arrives.
    pub fn cut(&self, from: usize, to: usize) {
        self.links[&(from, to)].cut();
    }

    /// The two proxies between two nodes.
    pub fn link(&self, one: usize, other: usize) -> [&Proxy; 2] {
        [&self.links[&(one, other)], &self.links[&(other, one)]]
    }

    /// The disk of a node of a [faulty](ClusterOptions::faulty) cluster.
    pub fn disk(&self, place: usize) -> &BadDisk {
        &self.disks[place]
    }

    /// Cuts all links of a node.
    pub fn isolate(&self, place: usize) {
        for other in (0..self.size()).filter(|other| *other != place) {
            self.cut(place, other);
            self.cut(other, place);
        }
    }

    /// Restores all links.
    pub fn heal(&self) {
        for proxy in self.links.values() {
            proxy.mend();
        }
    }

    /// Waits until each shard's replicas have the same applied index, and compares their state. The
    /// cluster view provides the shards and their replicas.
    ///
    /// # Panics
    /// If they differ, or one does not catch up in time.
    pub async fn assert_replicas_identical(&self) {
        let mut view = self.view();
        for shard in view.shard_ids() {
            let held = eventually(format!("the replicas of {shard}"), SETTLED_WITHIN, async || {
                let held = self.held_by_all(&view, &shard).await;
                if held.is_none() {
                    view = self.view();
                }
                held
            })
            .await;
            assert!(held.iter().all(|replica| *replica == held[0]), "{shard}: {held:?}");
        }
    }

    /// The state of each replica, if all are voters and have the same applied index.
    async fn held_by_all(
        &self,
        view: &ClusterView,
        shard: &str,
    ) -> Option<Vec<(u64, String, String)>> {
        if !view.learners(shard)?.is_empty() {
            return None;
        }
        let mut held = Vec::new();
        for node in view.replicas(shard)? {
            let place = self.place_of(&node).filter(|place| self.nodes[*place].is_running())?;
            held.push(self.held(place, shard).await?);
        }
        let index = held.first()?.0;
        held.iter().all(|replica| replica.0 == index).then_some(held)
    }

    /// Waits until the running nodes' replicas and the cluster view agree that each slot has
    /// exactly one owner.
    ///
    /// # Panics
    /// If they do not in time.
    pub async fn assert_every_slot_is_owned_once(&self) {
        let mut last = String::new();
        let limit = SETTLED_WITHIN.as_secs();
        let owned = tokio::time::timeout(SETTLED_WITHIN, async {
            while let Err(wrong) = self.owned_once().await {
                last = wrong;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        });
        let is_so = owned.await.is_ok();
        assert!(is_so, "{limit} s later: {last}");
    }

    async fn owned_once(&self) -> Result<(), String> {
        let view = self.view();
        let mut replicas: BTreeMap<u64, (u64, Vec<(u32, u32)>)> = BTreeMap::new();
        for place in self.running() {
            for shard in self.status(place).await.shards {
                let slots = shard.slots.iter().map(|range| (range.start, range.end)).collect();
                let newest = replicas.entry(shard.group).or_default();
                if shard.epoch >= newest.0 {
                    *newest = (shard.epoch, slots);
                }
            }
        }
        let held: BTreeMap<u64, Vec<(u32, u32)>> =
            replicas.into_iter().map(|(group, (_, slots))| (group, slots)).collect();
        let known = view.slots_of_groups();
        if held != known {
            return Err(format!("replicas own {held:?}, the cluster says {known:?}"));
        }
        view.owned_once()
    }

    /// A replica's applied index, checksum and state hash, if all three describe the same state.
    async fn held(&self, place: usize, shard: &str) -> Option<(u64, String, String)> {
        let mut admin = grpc::admin(self.nodes[place].channel().await);
        let request = message!(ChecksumRequest { shard: shard.to_owned() });
        let checksum = admin.checksum(request).await.ok()?.into_inner();
        let status = admin.status(StatusRequest::default()).await.ok()?.into_inner();
        let status = status.shards.into_iter().find(|found| found.name == shard)?;
        let index = checksum.applied_index;
        (index == status.applied_index && index == status.commit_index).then_some((
            index,
            checksum.checksum,
            status.state_hash,
        ))
    }
}
