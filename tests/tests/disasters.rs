//! Clients read and write while nodes are killed, paused, wiped, restored from old copies and given
//! wrong clocks. While a majority of disks is intact, no acknowledged write may be lost, the
//! history must be linearizable, and every shard must recover unaided.
//!
//! `RAFTKV_TEST_DISASTERS` sets the duration in seconds (default: 10, or 15 at full size), `RAFTKV_TEST_SEED` the seed,
//! and `RAFTKV_TEST_LOGS` a folder for the nodes' logs.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "disasters/operator.rs"]
mod operator;

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::PathBuf,
    time::{Duration, Instant},
};

use raft_kv_tests::{
    Cluster, ClusterOptions, ClusterView, Load, LoadOptions, NodeOptions, Registers, Signal,
    WallClock, eventually, files::copy_folder, generator, http, sized,
};
use rand::{RngExt, rngs::StdRng};

const KEYS: usize = 8;
const READERS: usize = 8;
/// Longer than any outage here, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);
/// The deadline for full recovery.
const WHOLE_WITHIN: Duration = Duration::from_secs(120);
/// Faults continue this long after a disk loss, and then pause until the node has recovered.
/// Otherwise it would rarely recover, and few disks would be lost.
const STORM_AFTER_LOSS: Duration = Duration::from_secs(12);
/// By how much a wrong clock is off: a second, two minutes, two hours, a year.
const SHIFTS_MS: [i64; 4] = [1000, 120_000, 7_200_000, 31_536_000_000];

/// A node's process state.
#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Up,
    /// Paused until this time.
    Paused(Instant),
    /// Down until this time.
    Down(Instant),
}

struct Disasters {
    rng: StdRng,
    cluster: Cluster,
    cluster_id: String,
    states: Vec<State>,
    clocks: Vec<WallClock>,
    /// The nodes whose clocks are wrong.
    wrong: BTreeSet<usize>,
    /// The nodes of which there is an old copy of the data folder.
    copied: BTreeSet<usize>,
    /// The node that lost its disk: it counts as lost until all its replicas are voters again.
    lost: Option<usize>,
    lost_at: Instant,
    /// Whether the `lost` node has an empty folder and has not rejoined yet.
    is_new: bool,
    counts: BTreeMap<&'static str, u32>,
}

impl Disasters {
    fn new(mut rng: StdRng) -> Self {
        let nodes = rng.random_range(3..=5);
        let node = NodeOptions::new().shards(3).config("[balancer]\nsettle-ms = 500\n");
        let node = node.arg("--replace-after").arg("600");
        let mut cluster = ClusterOptions::new().nodes(nodes).node(node).create();
        let clocks = (0..nodes).map(|place| WallClock::of(cluster.node_mut(place))).collect();
        cluster.launch_all();
        cluster.wait_until_ready();
        println!("{nodes} nodes");
        Disasters {
            rng,
            cluster_id: cluster.view().json()["cluster_id"].to_string(),
            cluster,
            states: vec![State::Up; nodes],
            clocks,
            wrong: BTreeSet::new(),
            copied: BTreeSet::new(),
            lost: None,
            lost_at: Instant::now(),
            is_new: false,
            counts: BTreeMap::new(),
        }
    }

    /// The nodes that answer.
    fn up(&self) -> Vec<usize> {
        (0..self.states.len()).filter(|place| self.states[*place] == State::Up).collect()
    }

    fn any(&mut self, places: &[usize]) -> Option<usize> {
        (!places.is_empty()).then(|| places[self.rng.random_range(0..places.len())])
    }

    /// Resumes or restarts the nodes whose outage is over.
    fn revive(&mut self, now: Instant) {
        for place in 0..self.states.len() {
            match self.states[place] {
                State::Paused(until) if now >= until => {
                    self.cluster.node(place).signal(Signal::CONT);
                }
                State::Down(until) if now >= until => {
                    if self.lost == Some(place) && self.is_new {
                        let others: Vec<usize> =
                            (0..self.states.len()).filter(|other| *other != place).collect();
                        let by = self.any(&others).unwrap();
                        self.cluster.join_again(place, by);
                    } else {
                        self.cluster.restart(place);
                    }
                }
                _ => continue,
            }
            self.states[place] = State::Up;
        }
    }

    /// Injects at most one fault.
    fn strike(&mut self, now: Instant) {
        if let Some(place) = self.lost
            && now >= self.lost_at + STORM_AFTER_LOSS
        {
            let is_in_time = now < self.lost_at + STORM_AFTER_LOSS + WHOLE_WITHIN;
            assert!(is_in_time, "node{} is not whole: {:?}", place + 1, view_at(&self.cluster, 0));
            return;
        }
        // Now and then more than a minority is away for a while.
        let most = if self.rng.random_ratio(1, 5) { self.states.len() } else { self.minority() };
        let up = self.up();
        // Spares a wiped node until it has rejoined, since it could not restart unaided.
        let could: Vec<usize> =
            up.iter().copied().filter(|up| !self.is_new || self.lost != Some(*up)).collect();
        let until = now + Duration::from_millis(self.rng.random_range(100..2500));
        let Some(place) = self.any(&could) else { return };
        match self.rng.random_range(0..100) {
            0..3 if !self.is_new => {
                self.count("all nodes are killed", None);
                (0..self.states.len()).for_each(|place| self.kill(place, until));
            }
            3..15 => self.shift_clock(place),
            15..20 => self.copy(place),
            _ if self.states.len() - up.len() >= most => {}
            20..45 => {
                self.count("is killed", Some(place));
                self.kill(place, until);
            }
            45..70 => {
                self.count("stands still", Some(place));
                self.cluster.node(place).signal(Signal::STOP);
                self.states[place] = State::Paused(until);
            }
            70..90 if self.lost.is_none() => self.lose_disk(place, until),
            _ => {}
        }
    }

    fn count(&mut self, what: &'static str, place: Option<usize>) {
        match place {
            Some(place) => println!("node{} {what}", place + 1),
            None => println!("{what}"),
        }
        *self.counts.entry(what).or_default() += 1;
    }

    /// Skews a correct clock, or corrects a skewed one. A majority stays correct.
    fn shift_clock(&mut self, place: usize) {
        if self.wrong.remove(&place) {
            self.clocks[place].set_ahead(0);
        } else if self.wrong.len() < self.minority() {
            let ahead_ms = SHIFTS_MS[self.rng.random_range(0..SHIFTS_MS.len())];
            let sign = if self.rng.random() { 1 } else { -1 };
            self.count("has a wrong clock", Some(place));
            self.clocks[place].set_ahead(sign * ahead_ms);
            self.wrong.insert(place);
        }
    }

    /// Where the copy of a node's data folder lies.
    fn copy_of(&self, place: usize) -> PathBuf {
        self.cluster.node(place).folder().join("copy")
    }

    /// Copies a node's data folder as it is at one moment.
    fn copy(&mut self, place: usize) {
        if self.lost == Some(place) {
            return;
        }
        self.count("is copied", Some(place));
        let (node, copy) = (self.cluster.node(place), self.copy_of(place));
        node.signal(Signal::STOP);
        if self.copied.contains(&place) {
            fs::remove_dir_all(&copy).unwrap();
        }
        copy_folder(node.data_dir(), &copy);
        node.signal(Signal::CONT);
        self.copied.insert(place);
    }

    /// Deletes a node's data folder, and sometimes restores an old copy.
    fn lose_disk(&mut self, place: usize, until: Instant) {
        self.kill(place, until);
        let data_dir = self.cluster.node(place).data_dir();
        fs::remove_dir_all(data_dir).unwrap();
        // A copy that is left may come back after the node has joined once more.
        let comes_back = self.copied.contains(&place) && self.rng.random();
        if comes_back {
            self.copied.remove(&place);
            fs::rename(self.copy_of(place), data_dir).unwrap();
        }
        (self.lost, self.lost_at, self.is_new) = (Some(place), Instant::now(), !comes_back);
        let what = if comes_back { "gets its old disk back" } else { "loses its disk" };
        self.count(what, Some(place));
    }

    fn minority(&self) -> usize {
        (self.states.len() - 1) / 2
    }

    fn kill(&mut self, place: usize, until: Instant) {
        if !matches!(self.states[place], State::Down(_)) {
            self.cluster.kill(place);
            self.states[place] = State::Down(until);
        }
    }

    /// Checks whether the node that lost its disk has recovered.
    fn look(&mut self) {
        if let Some(place) = self.lost
            && self.states[place] == State::Up
        {
            self.is_new &= !self.cluster.node(place).is_ready();
            if let Some(view) = view_at(&self.cluster, place) {
                let served = view.json()["cluster_id"].to_string();
                assert_eq!(served, self.cluster_id, "node{} serves another cluster", place + 1);
            }
            if self.is_whole() {
                println!("node{} is whole again", place + 1);
                self.lost = None;
            }
        }
    }

    /// Whether all nodes are up, and every expected replica is a healthy voter.
    fn is_whole(&self) -> bool {
        if self.up().len() < self.states.len() {
            return false;
        }
        let Some(view) = view_at(&self.cluster, 0) else { return false };
        let nodes = view.node_ids();
        let metas = nodes.iter().filter(|node| view.node(node).unwrap()["meta"] == true).count();
        let is_served = |shard: &String| {
            let replicas = view.replicas(shard).unwrap();
            view.shard(shard).unwrap()["state"] == "serving"
                && view.learners(shard).unwrap().is_empty()
                && replicas.len() == 3
        };
        let is_caught_up = |node: &String| {
            view.node(node)
                .is_some_and(|node| node["state"] == "up" && node["catching_up"] == false)
        };
        // An operation may still be repairing the meta group.
        metas == if nodes.len() < 5 { 3 } else { 5 }
            && nodes.iter().all(is_caught_up)
            && view.running().is_empty()
            && view.shard_ids().iter().all(is_served)
    }
}

fn seconds() -> u64 {
    env::var("RAFTKV_TEST_DISASTERS").map_or(sized(10, 15), |text| text.parse().unwrap())
}

/// A node's view of the cluster, if it answers.
fn view_at(cluster: &Cluster, place: usize) -> Option<ClusterView> {
    let mut node = http::Connection::open(cluster.node(place).address()).ok()?;
    let answer = node.get("/admin/cluster").ok()?;
    (answer.status == 200).then(|| ClusterView::of(&answer))
}

/// Saves the nodes' logs for debugging.
impl Drop for Disasters {
    fn drop(&mut self) {
        let Ok(folder) = env::var("RAFTKV_TEST_LOGS") else { return };
        for place in 0..self.cluster.size() {
            let log = format!("{folder}/node{}.log", place + 1);
            // Best effort.
            let _ = fs::write(log, self.cluster.node(place).stderr());
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_acknowledged_is_lost_while_the_disks_of_a_majority_are_whole() {
    let mut disasters = Disasters::new(generator());
    let endpoints = disasters.cluster.endpoints();
    let options =
        LoadOptions { writers: 4, counters: 2, request_timeout: PATIENCE, errors_allowed: false };
    let mut load = Load::start_with(&endpoints, options).await;
    let mut clients = Registers::start(&endpoints, KEYS, READERS, PATIENCE).await;
    let end = Instant::now() + Duration::from_secs(seconds());
    while Instant::now() < end {
        let now = Instant::now();
        disasters.revive(now);
        disasters.strike(now);
        disasters.look();
        clients.check_clients();
        tokio::time::sleep(Duration::from_millis(disasters.rng.random_range(0..1000))).await;
    }
    let calm = Instant::now();
    eventually("every replica to be there and to work", WHOLE_WITHIN, async || {
        disasters.revive(Instant::now());
        disasters.is_whole().then_some(())
    })
    .await;
    println!("whole {:?} after the last disaster", calm.elapsed());
    load.wait_for_acknowledged(100).await;
    clients.finish().await;
    load.stop().await;
    let cluster = &disasters.cluster;
    load.check(&cluster.client().await).await;
    cluster.assert_every_slot_is_owned_once().await;
    cluster.assert_replicas_identical().await;
    let counts: Vec<String> =
        disasters.counts.iter().map(|(what, count)| format!("{count} × {what}")).collect();
    let (nodes, writes) = (cluster.size(), load.tally().acknowledged);
    println!("in all: {nodes} nodes, {writes} writes acknowledged; {}", counts.join(", "));
}
