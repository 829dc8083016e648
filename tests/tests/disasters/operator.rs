//! An operator's mishaps, in a drawn order, on a cluster with users that has grown from one node. Meanwhile plain
//! HTTP callers, which pin no cluster, write through every node and read without credentials.
//! No acknowledged write may stray, no data may open, and no shard may lose a replica.

use std::{
    fs,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use raft_kv_client::{Change, Error, OperationState, RaftKVClient, Removal};
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions, Signal, cli, eventually, files::copy_folder, generator,
    http,
};
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};

use crate::{PATIENCE, WHOLE_WITHIN, seconds};

const NODES: usize = 3;
/// The one key that callers without credentials ask for.
const SECRET: &str = "secret";

#[derive(Clone, Copy, Debug)]
enum Mishap {
    LostFolder,
    OldCopy,
    CancelledRemoval,
    Restore,
}

#[derive(Default)]
struct Callers {
    acknowledged: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Callers {
    fn call(&self, address: SocketAddr, token: &str) {
        let bearer = format!("Bearer {token}");
        for number in (0..).take_while(|_| !self.is_over.load(Relaxed)) {
            thread::sleep(Duration::from_millis(30));
            assert_closed(address);
            let key = format!("{}-{number}", address.port());
            let put = http::Connection::open(address).and_then(|mut node| {
                let credentials = [("authorization", bearer.as_str())];
                node.request_with_headers("PUT", &format!("/kv/{key}"), &credentials, b"v")
            });
            if put.is_ok_and(|answer| answer.status == 200) {
                self.acknowledged.lock().unwrap().push(key);
            }
        }
    }

    fn keys(&self) -> Vec<String> {
        self.acknowledged.lock().unwrap().clone()
    }

    async fn wait_for_writes(&self) {
        let before = self.keys().len();
        let more = async || (self.keys().len() > before + NODES).then_some(());
        eventually("further writes", PATIENCE, more).await;
    }
}

/// A 404 would show that the node serves an empty cluster to anyone.
fn assert_closed(address: SocketAddr) {
    let target = format!("/kv/{SECRET}?stale=true");
    if let Ok(answer) = http::Connection::open(address).and_then(|mut node| node.get(&target)) {
        assert!(![200, 404].contains(&answer.status), "{address} is open: {answer:?}");
    }
}

async fn assert_has(client: &RaftKVClient, keys: &[String]) {
    let values = futures::future::try_join_all(keys.iter().map(|key| client.get(key))).await;
    for (key, value) in keys.iter().zip(values.unwrap()) {
        assert!(value.is_some(), "the acknowledged write {key} is missing");
    }
}

async fn connect(endpoints: Vec<String>, token: &str) -> RaftKVClient {
    let builder = RaftKVClient::builder().endpoints(endpoints).token(token);
    builder.request_timeout(PATIENCE).connect().await.unwrap()
}

fn small() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(2)
}

fn id(place: usize) -> String {
    format!("node{}", place + 1)
}

struct Operator {
    cluster: Cluster,
    client: RaftKVClient,
    token: String,
    callers: Arc<Callers>,
    rng: StdRng,
}

impl Operator {
    async fn new(rng: StdRng) -> Self {
        let mut cluster = ClusterOptions::new().nodes(1).node(small()).create();
        cluster.node_mut(0).restart();
        (1..NODES).for_each(|_| _ = cluster.join(0));
        cluster.wait_until_ready();
        let added = cli::run(&cluster.node(0).endpoint(), ["user", "add", "root", "--admin"]);
        let token = added.text().trim().to_owned();
        let client = connect(cluster.endpoints(), &token).await;
        let operator = Operator { cluster, client, token, callers: Arc::default(), rng };
        operator.wait_until_whole().await;
        operator.run(0, "auth on");
        operator.client.put(SECRET, "v").await.unwrap();
        operator
    }

    fn run(&self, place: usize, line: &str) -> String {
        let words = ["--token", &self.token].into_iter().chain(line.split(' '));
        let ran = cli::run(&self.cluster.node(place).endpoint(), words);
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
        ran.text().trim().to_owned()
    }

    async fn wait_until_whole(&self) {
        eventually("three voters in every group", WHOLE_WITHIN, async || {
            let state = self.client.admin().cluster().await.ok()?;
            // A node that has not answered is never shown as catching up.
            let is_whole = (0..NODES).all(|place| self.cluster.node(place).is_ready())
                && state.nodes.iter().all(|node| node.state == "up")
                && state.nodes.iter().filter(|node| node.meta && !node.catching_up).count()
                    == NODES
                && state.shards.iter().all(|shard| shard.replicas.len() == NODES)
                && state.operations.iter().all(|one| one.state != OperationState::Running);
            is_whole.then_some(())
        })
        .await;
    }

    async fn suffer(&mut self, mishap: Mishap) {
        // Only the first node's command line names no other node.
        let drawn = self.rng.random_range(0..NODES);
        let place = if matches!(mishap, Mishap::LostFolder) { 0 } else { drawn };
        println!("{mishap:?} at {}", id(place));
        match mishap {
            Mishap::LostFolder => self.replace_folder(place, false).await,
            Mishap::OldCopy => self.replace_folder(place, true).await,
            Mishap::CancelledRemoval => self.cancel_removal(place).await,
            Mishap::Restore => self.restore(place).await,
        }
        self.wait_until_whole().await;
        self.callers.wait_for_writes().await;
    }

    /// Restarts a node with its command line unchanged, on an empty folder or on an old copy.
    async fn replace_folder(&mut self, place: usize, has_copy: bool) {
        let node = self.cluster.node(place);
        let (folder, copy) = (node.data_dir().to_owned(), node.folder().join("copy"));
        if has_copy {
            node.signal(Signal::STOP);
            copy_folder(&folder, &copy);
            node.signal(Signal::CONT);
            self.callers.wait_for_writes().await;
        }
        let token = self.run(place, &format!("node token {}", id(place)));
        self.cluster.kill(place);
        fs::remove_dir_all(&folder).unwrap();
        if has_copy {
            fs::rename(copy, folder).unwrap();
        }
        self.cluster.node_mut(place).add_env("RAFT_KV_JOIN_TOKEN", token);
        self.cluster.restart(place);
    }

    /// Begins to remove a healthy node in place of the dead one.
    async fn cancel_removal(&mut self, dead: usize) {
        self.cluster.kill(dead);
        let (admin, removal) = (self.client.admin(), Removal::node(id((dead + 1) % NODES)));
        let unasked = admin.begin(Change::Remove(removal.clone())).await;
        assert!(matches!(unasked, Err(Error::Conflict { .. })), "{unasked:?}");
        // A quarter of the timeout passes before the operation's id is known.
        let hasty = admin.clone().timeout(Duration::from_secs(8));
        let begun = hasty.begin(Change::Remove(removal.replicas(2))).await.unwrap();
        self.callers.wait_for_writes().await;
        admin.cancel(begun.id).await.unwrap();
        let ended = admin.wait(begun.id).await;
        assert!(matches!(ended, Err(Error::RolledBack { .. })), "{ended:?}");
        self.cluster.restart(dead);
    }

    /// Restores a backup into a new node, which has no users.
    async fn restore(&self, place: usize) {
        let (spare, keys) = (small().start(), self.callers.keys());
        let backup = spare.folder().join("backup").display().to_string();
        self.run(place, &format!("backup create {backup} --all-keyspaces"));
        let open = cli::run(&spare.endpoint(), ["restore", &backup]);
        assert_eq!(open.code, 3, "{}", open.stderr);
        assert_eq!(spare.http().get(&format!("/kv/{SECRET}")).unwrap().status, 404);
        let closed = cli::run(&spare.endpoint(), ["restore", &backup, "--users"]);
        assert_eq!(closed.code, 0, "{}", closed.stderr);
        assert_closed(spare.address());
        assert_has(&connect(vec![spare.endpoint()], &self.token).await, &keys).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_strays_and_no_data_opens() {
    use Mishap::{CancelledRemoval, LostFolder, OldCopy, Restore};
    let mut operator = Operator::new(generator()).await;
    let threads = Vec::from_iter((0..NODES).map(|place| {
        let (callers, token) = (Arc::clone(&operator.callers), operator.token.clone());
        let address = operator.cluster.node(place).address();
        thread::spawn(move || callers.call(address, &token))
    }));
    let end = Instant::now() + Duration::from_secs(seconds());
    let mut mishaps = [LostFolder, OldCopy, CancelledRemoval, Restore];
    while Instant::now() < end {
        mishaps.shuffle(&mut operator.rng);
        for mishap in mishaps {
            operator.suffer(mishap).await;
        }
    }
    operator.callers.is_over.store(true, Relaxed);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    assert_has(&operator.client, &operator.callers.keys()).await;
}
