//! Shared helpers: clusters with versions of the plugin, counting callers, and a record of each
//! shard's activations.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{
    Cluster, ClusterOptions, NodeOptions, Pace, eventually, http::Response, wait_for,
};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::module::{Answer, Version};

/// Slots of the clusters.
const SLOTS: u32 = 256;
/// The deadline for a caller's request, whatever happens to its shard.
const ANSWERED_WITHIN: Duration = Duration::from_secs(30);

/// Three nodes whose shards run this version.
pub fn three_nodes(version: &Version, shards: u32) -> Cluster {
    let node = NodeOptions::new().shards(shards).plugin_module(version.module());
    let cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    cluster
}

/// Sends a module to a node.
pub fn send(cluster: &Cluster, place: usize, module: &[u8]) -> Response {
    let mut node = cluster.node(place).http();
    node.request("POST", "/admin/plugin", module).unwrap()
}

/// Uploads a version, which must succeed.
#[track_caller]
pub fn upload(cluster: &Cluster, place: usize, version: &Version) {
    let answer = send(cluster, place, &version.module());
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.json()["operation"]["state"], "done", "{}", answer.text());
}

/// Has a node switch shards to a version.
pub fn activate(cluster: &Cluster, place: usize, version: &Version, more: &Value) -> Response {
    let mut body = json!({"version": version.text(), "shards": "all"});
    for (key, value) in more.as_object().into_iter().flatten() {
        body[key] = value.clone();
    }
    let target = format!("/admin/plugin/{}/activate?timeout=60", version.name);
    cluster.request(place, "POST", &target, &body.to_string())
}

/// Switches all shards to a version.
#[track_caller]
pub fn activated(cluster: &Cluster, place: usize, version: &Version) -> Value {
    let answer = activate(cluster, place, version, &json!({}));
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.json()["state"], "done", "{}", answer.text());
    answer.json()
}

/// Begins an activation, and waits until its canary, `shard_0`, is switched. Gives the operation's path.
pub fn watched_for(cluster: &Cluster, version: &Version, shards: &[&str], seconds: u64) -> String {
    let body = json!({
        "version": version.text(), "shards": shards, "canary": "shard_0", "canary_seconds": seconds,
    });
    let begun =
        cluster.request(0, "POST", "/admin/plugin/vers/activate?timeout=0", &body.to_string());
    assert_eq!(begun.status, 202, "{}", begun.text());
    wait_for("the canary to be switched", Duration::from_secs(20), || {
        let (runs, _) = active(cluster, 0).remove("shard_0")?;
        (runs == version.number).then_some(())
    });
    format!("/admin/operation/{}?timeout=60", begun.json()["id"])
}

/// The same for `shard_0` alone, which is watched for longer than a test takes.
pub fn watched(cluster: &Cluster, version: &Version) -> String {
    watched_for(cluster, version, &["shard_0"], 600)
}

/// Splits `child` off a shard.
#[track_caller]
pub fn split(cluster: &Cluster, shard: &str, child: &str) {
    let target = format!("/admin/shard/{shard}/split?timeout=60");
    let body = json!({"new_shards": [shard, child]}).to_string();
    let answer = cluster.request(0, "POST", &target, &body);
    assert_eq!(answer.status, 200, "{}", answer.text());
}

/// Each shard's plugin version and activation index, by shard name.
pub fn active(cluster: &Cluster, place: usize) -> BTreeMap<String, (u8, u64)> {
    // The cluster may hear of a switch after its operation is done.
    cluster.agreed_view();
    let answer = cluster.request(place, "GET", "/admin/plugin", "").json();
    let mut active = BTreeMap::new();
    for plugin in answer["plugins"].as_array().unwrap() {
        let digit = plugin["version"].as_str().unwrap().as_bytes()[2] - b'0';
        for shard in plugin["active"].as_array().unwrap() {
            let index = shard["index"].as_u64().unwrap();
            active.insert(shard["shard_id"].as_str().unwrap().to_owned(), (digit, index));
        }
    }
    active
}

/// The same, once the node has heard that all shards run this version.
pub fn active_as(cluster: &Cluster, place: usize, version: u8) -> BTreeMap<String, (u8, u64)> {
    wait_for(format!("all shards to run version {version}"), Duration::from_secs(20), || {
        let active = active(cluster, place);
        let is_so = !active.is_empty() && active.values().all(|(runs, _)| *runs == version);
        is_so.then_some(active)
    })
}

/// `count` keys, each in a different slot.
pub fn keys(count: usize) -> Vec<String> {
    let mut slots = BTreeSet::new();
    let candidates = (0..).map(|n| format!("key{n}"));
    let fresh =
        candidates.filter(|key| slots.insert(raft_kv_proto::slot_of(key.as_bytes(), SLOTS)));
    fresh.take(count).collect()
}

/// The shard of a key.
pub fn shard_of(cluster: &Cluster, key: &str) -> String {
    let slot = raft_kv_proto::slot_of(key.as_bytes(), SLOTS);
    let shards = cluster.request(0, "GET", "/admin/shard", "").json();
    let owns = |shard: &&Value| {
        let mut ranges = shard["slots"].as_array().unwrap().iter();
        ranges.any(|range| {
            let bound = |end: &str| range[end].as_u64().unwrap();
            (bound("start")..bound("end")).contains(&u64::from(slot))
        })
    };
    let shard = shards["shards"].as_array().unwrap().iter().find(owns).cloned();
    shard.unwrap()["shard_id"].as_str().unwrap().to_owned()
}

/// A caller's responses, whose counts are consecutive.
pub struct Counted {
    pub key: String,
    pub answers: Vec<Answer>,
    /// The longest that one command took.
    pub longest: Duration,
}

/// Callers that each increment a key in their own slot.
pub struct Callers {
    /// How often each has been answered.
    answered: Vec<Arc<AtomicUsize>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<Counted>>,
}

impl Callers {
    pub fn start(client: &RaftKVClient, count: usize) -> Self {
        Self::start_at(client, count, Pace::default())
    }

    pub fn start_at(client: &RaftKVClient, count: usize, pace: Pace) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let pace = Arc::new(pace);
        let answered: Vec<Arc<AtomicUsize>> = (0..count).map(|_| Arc::default()).collect();
        let call = |(key, answered): (String, &Arc<AtomicUsize>)| {
            let (client, stop) = (client.clone(), Arc::clone(&stop));
            let (answered, pace) = (Arc::clone(answered), Arc::clone(&pace));
            tokio::spawn(async move {
                let mut counted = Counted { key, answers: Vec::new(), longest: Duration::ZERO };
                while !stop.load(Ordering::Relaxed) {
                    let began = Instant::now();
                    let response = client.apply(&counted.key, "i").await;
                    let took = began.elapsed();
                    let response = response.unwrap_or_else(|e| panic!("{}: {e}", counted.key));
                    let answer = Answer::read(&response);
                    let before = counted.answers.last().map_or(0, |last| last.count);
                    assert_eq!(answer.count, before + 1, "{} after {before}", counted.key);
                    counted.answers.push(answer);
                    answered.fetch_add(1, Ordering::Relaxed);
                    counted.longest = counted.longest.max(took);
                    pace.rest().await;
                }
                counted
            })
        };
        let tasks = keys(count).into_iter().zip(&answered).map(call).collect();
        Callers { answered, stop, tasks }
    }

    /// Waits until each caller has completed commands that it sent after this call.
    pub async fn go_on(&self) {
        let counts = || self.answered.iter().map(|count| count.load(Ordering::Relaxed));
        // The first may have begun before.
        let goals: Vec<usize> = counts().map(|count| count + 3).collect();
        eventually("all callers to be answered", ANSWERED_WITHIN, async || {
            counts().zip(&goals).all(|(count, goal)| count >= *goal).then_some(())
        })
        .await;
    }

    /// Stops the callers, and returns their responses.
    ///
    /// # Panics
    /// If one of them got an error, or a count that is not one more than its last.
    pub async fn stop(self) -> Vec<Counted> {
        self.stop.store(true, Ordering::Relaxed);
        let mut counted = Vec::new();
        for task in self.tasks {
            counted.push(task.await.unwrap());
        }
        counted
    }
}

/// The recorded activations of each shard: the version by log index.
#[derive(Default)]
pub struct Record(BTreeMap<String, BTreeMap<u64, u8>>);

impl Record {
    /// Records the active versions. Call it after each activation.
    pub fn note(&mut self, active: BTreeMap<String, (u8, u64)>) {
        for (shard, (version, index)) in active {
            self.0.entry(shard).or_default().insert(index, version);
        }
    }

    /// Checks that each command ran under the version that its shard ran at its index.
    ///
    /// # Panics
    /// If one did not.
    pub fn check(&self, cluster: &Cluster, counted: &[Counted]) {
        for Counted { key, answers, .. } in counted {
            let shard = shard_of(cluster, key);
            for answer in answers {
                let (from, version) = self.0[&shard].range(..=answer.index).next_back().unwrap();
                assert_eq!(
                    answer.version, *version,
                    "{key} in {shard} at {}, where {version} ran from {from} on",
                    answer.index
                );
            }
        }
    }
}
