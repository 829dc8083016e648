//! Lasting faults that are drawn from a seed: a resource of node1, how it fails, and when.
//!
//! *Invariant:* [`SETTLED_AFTER`] a fault began, each request through a ready node succeeds without a retry, the other
//! two nodes are ready, `status` names node1, and the leaders stay. A slow disk can make a start take longer than
//! that, and a node has to run before its disk is judged. So the time for `status` then counts from the end of the start.

use std::{
    io,
    ops::RangeInclusive,
    sync::{
        atomic::{AtomicBool, Ordering::Relaxed},
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, Proxy, Signal, http, sized};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::Value;

use crate::site::{BYSTANDER, NODES, VICTIM, id};

/// The time that `docs/operate/faults.md` states.
const SETTLED_AFTER: Duration = Duration::from_secs(30);
/// Enough to meet every shard.
const KEYS: usize = 12;
const VALUE_BYTES: [usize; 2] = [10, 20_000];
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
enum Resource {
    /// The connections that node1 dials, those that it accepts, or both; with one other node or with both.
    Links {
        outward: bool,
        inward: bool,
        others: usize,
        harm: Harm,
    },
    /// Each sync of at least this many bytes takes this much longer.
    Disk(u64, Duration),
    Process,
}

#[derive(Clone, Copy, Debug)]
enum Harm {
    Cut,
    Lossy,
    StallsAbove(usize),
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    resource: Resource,
    /// For how long it fails, and then works; none if it fails steadily.
    rhythm: Option<[Duration; 2]>,
    /// Whether node1 starts while the fault lasts.
    is_at_start: bool,
}

impl Fault {
    pub fn draw(random: &mut StdRng) -> Self {
        let size = random.random_range(1400..9000);
        let harm = *[Harm::Cut, Harm::Lossy, Harm::StallsAbove(size)].choose(random).unwrap();
        let (outward, inward) =
            *[(true, true), (true, false), (false, true)].choose(random).unwrap();
        let links = Resource::Links { outward, inward, others: random.random_range(1..=2), harm };
        let mut time = |ms: RangeInclusive<u64>| Duration::from_millis(random.random_range(ms));
        let (slow, rhythm) = (time(600..=1200), [time(4000..=6000), time(1500..=3000)]);
        let least_bytes = if random.random() { random.random_range(4000..16_000) } else { 0 };
        let disks = [Duration::MAX, slow].map(|delay| Resource::Disk(least_bytes, delay));
        let all = [links, links, links, links, links, disks[0], disks[1], Resource::Process];
        let resource = *all.choose(random).unwrap();
        // A process that is stopped at its start is a dead one.
        let is_at_start = random.random_ratio(1, 3) && !matches!(resource, Resource::Process);
        Fault { resource, rhythm: random.random::<bool>().then_some(rhythm), is_at_start }
    }

    fn set(self, cluster: &Cluster, is_failing: bool) {
        match self.resource {
            Resource::Links { .. } if !is_failing => cluster.heal(),
            Resource::Links { outward, inward, others, harm } => {
                let links = (1..=others).flat_map(|other| cluster.link(VICTIM, other));
                for (link, _) in links.zip([outward, inward].iter().cycle()).filter(|it| *it.1) {
                    harm.strike(link);
                }
            }
            Resource::Disk(bytes, delay) => {
                cluster
                    .disk(VICTIM)
                    .slow_from(bytes, if is_failing { delay } else { Duration::ZERO });
            }
            Resource::Process => {
                cluster.node(VICTIM).signal(if is_failing { Signal::STOP } else { Signal::CONT });
            }
        }
    }

    /// Follows the rhythm until the sender of `end` is dropped, and then mends the resource.
    fn last(self, cluster: &Cluster, end: &Receiver<()>) {
        let phases = self.rhythm.unwrap_or([Duration::from_hours(1); 2]);
        for (time, is_failing) in phases.into_iter().zip([true, false]).cycle() {
            self.set(cluster, is_failing);
            if end.recv_timeout(time) != Err(RecvTimeoutError::Timeout) {
                break;
            }
        }
        self.set(cluster, false);
    }
}

impl Harm {
    fn strike(self, link: &Proxy) {
        match self {
            Harm::Cut => link.cut(),
            Harm::Lossy => link.lose_packets(),
            Harm::StallsAbove(bytes) => link.stall_above(bytes),
        }
    }
}

#[tokio::main(worker_threads = 2)]
pub async fn check(fault: Fault) {
    println!("{fault:?}");
    let node = NodeOptions::new().shards(3).env("RAFT_KV_BALANCER_SETTLE", "2s");
    let mut cluster = ClusterOptions::new().node(node).faulty().start();
    let client = cluster.client().await;
    for place in NODES {
        client.transfer_leader(&format!("shard_{place}"), &id(place)).await.unwrap();
    }
    if fault.is_at_start {
        cluster.kill(VICTIM);
        fault.set(&cluster, true);
        cluster.launch(VICTIM);
    }
    let (cluster_in_use, is_over) = (&cluster, &AtomicBool::new(false));
    let settled = Instant::now() + SETTLED_AFTER;
    let failures = thread::scope(|scope| {
        let (end, ended) = mpsc::channel();
        scope.spawn(move || fault.last(cluster_in_use, &ended));
        let callers =
            NODES.map(|place| scope.spawn(move || call(cluster_in_use, place, settled, is_over)));
        if matches!(fault.resource, Resource::Disk(_, delay) if delay < Duration::MAX) {
            let answer = || ask(cluster_in_use, VICTIM, ["GET", "/readyz"], "").ok();
            // A panic here would leave the callers running.
            let deadline = Instant::now() + 4 * SETTLED_AFTER;
            while answer().is_none() && Instant::now() < deadline {
                thread::sleep(PAUSE);
            }
        }
        thread::sleep(SETTLED_AFTER);
        let mut failures =
            Vec::from_iter(watch_status(cluster_in_use).err().map(|it| it.to_string()));
        is_over.store(true, Relaxed);
        drop(end);
        failures.extend(callers.into_iter().flat_map(|caller| caller.join().unwrap()));
        failures
    });
    assert!(failures.is_empty(), "{fault:?}:\n{}", failures.join("\n"));
    cluster.assert_replicas_identical().await;
}

fn ask(cluster: &Cluster, place: usize, line: [&str; 2], body: &str) -> io::Result<http::Response> {
    http::Connection::open(cluster.node(place).address())?.request(
        line[0],
        line[1],
        body.as_bytes(),
    )
}

/// Acts as a load balancer's client. Returns the failures from `settled` on.
fn call(cluster: &Cluster, place: usize, settled: Instant, is_over: &AtomicBool) -> Vec<String> {
    let is_ready = || ask(cluster, place, ["GET", "/readyz"], "").is_ok_and(|it| it.status == 200);
    let mut failures = Vec::new();
    for turn in (0..usize::MAX).take_while(|_| !is_over.load(Relaxed)) {
        thread::sleep(PAUSE);
        let began = Instant::now();
        let failure = match is_ready() {
            true => put_and_get(cluster, place, turn).err().map(|error| error.to_string()),
            false => (place != VICTIM).then(|| "it is not ready".to_owned()),
        };
        if let Some(failure) = failure.filter(|_| began >= settled) {
            failures.push(format!("{:.1?} later, {}: {failure}", began - settled, id(place)));
        }
    }
    failures.truncate(10);
    failures
}

fn put_and_get(cluster: &Cluster, place: usize, turn: usize) -> io::Result<()> {
    let path = format!("/kv/{place}-{}", turn % KEYS);
    let value = format!("{turn:0width$}", width = VALUE_BYTES[turn / KEYS % 2]);
    let put = ask(cluster, place, ["PUT", &path], &value)?;
    if put.status >= 300 {
        return Err(io::Error::other(format!("a put got {}", put.text())));
    }
    match ask(cluster, place, ["GET", &path], "")?.text() {
        found if found == value => Ok(()),
        found => Err(io::Error::other(format!("a get of {turn} got {found:.300}"))),
    }
}

/// For longer than a fault's period, the healthy node has to name node1 and see the same leaders.
fn watch_status(cluster: &Cluster) -> io::Result<()> {
    let (began, mut first_terms) = (Instant::now(), None);
    while began.elapsed() < Duration::from_secs(sized(10, 40)) {
        let shards = ask(cluster, BYSTANDER, ["GET", "/status"], "")?.json()["shards"].take();
        let terms = Vec::from_iter((0..NODES.len()).map(|shard| shards[shard]["term"].clone()));
        if *first_terms.get_or_insert_with(|| terms.clone()) != terms {
            return Err(io::Error::other(format!("the terms {first_terms:?} became {terms:?}")));
        }
        let faults: Value =
            ask(cluster, BYSTANDER, ["GET", "/admin/cluster"], "")?.json()["faults"].take();
        if !faults.to_string().contains(&id(VICTIM)) {
            return Err(io::Error::other(format!("status does not name node1: {faults}")));
        }
        thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}
