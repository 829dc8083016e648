//! A well-behaved client with a light load, and its latencies.

use std::{
    fmt,
    sync::{Arc, Mutex},
    thread,
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_client::RaftKVClient;
use raft_kv_tests::Cluster;
use tokio::{runtime, sync::watch, time::sleep};

use crate::attacks::keys_of_the_store;

/// A caller pauses for this long after each put and get.
const PAUSE: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug)]
pub struct Latencies {
    pub count: usize,
    pub p50: Duration,
    pub p99: Duration,
    pub most: Duration,
}

/// The running callers and their latencies.
pub struct Honest {
    took: Arc<Mutex<Vec<Duration>>>,
    stop: watch::Sender<bool>,
    callers: thread::JoinHandle<()>,
}

impl Honest {
    /// Starts the callers on their own thread, so that the attacker's tasks do not distort the
    /// measurement.
    pub fn start(cluster: &Cluster, callers: usize) -> Self {
        let took = Arc::new(Mutex::new(Vec::new()));
        let stop = watch::Sender::new(false);
        let builder = RaftKVClient::builder().endpoints(cluster.endpoints());
        let (noted, stopped) = (Arc::clone(&took), stop.subscribe());
        let calling = async move {
            let client = builder.connect().await.unwrap();
            let caller = |number| {
                let keys = keys_of_the_store(&format!("honest{number}-"), 64);
                call(client.clone(), keys, Arc::clone(&noted), stopped.clone())
            };
            join_all((0..callers).map(caller)).await;
        };
        let runtime = runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let callers = thread::spawn(move || runtime.block_on(calling));
        Honest { took, stop, callers }
    }

    /// The latencies since the previous call.
    pub fn latencies(&self) -> Latencies {
        let mut took = std::mem::take(&mut *self.took.lock().unwrap());
        took.sort_unstable();
        let at = |part: f64| took[((took.len() - 1) as f64 * part) as usize];
        Latencies { count: took.len(), p50: at(0.5), p99: at(0.99), most: at(1.0) }
    }

    /// Leaves the requests so far out of the latencies.
    pub fn forget(&self) {
        self.took.lock().unwrap().clear();
    }

    /// Stops the callers.
    ///
    /// # Panics
    /// If one failed.
    pub fn stop(self) {
        self.stop.send_replace(true);
        self.callers.join().unwrap();
    }
}

async fn call(
    client: RaftKVClient,
    keys: Vec<String>,
    took: Arc<Mutex<Vec<Duration>>>,
    stop: watch::Receiver<bool>,
) {
    for (number, key) in keys.iter().cycle().enumerate() {
        if *stop.borrow() {
            return;
        }
        let (value, asked) = (number.to_string(), Instant::now());
        client.put(key, value.clone()).await.unwrap();
        let (written, read) = (asked.elapsed(), Instant::now());
        assert_eq!(client.get(key).await.unwrap().unwrap(), value);
        took.lock().unwrap().extend([written, read.elapsed()]);
        sleep(PAUSE).await;
    }
}

impl fmt::Display for Latencies {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Latencies { count, p50, p99, most } = self;
        write!(formatter, "{count} requests, p50 {p50:.1?}, p99 {p99:.1?}, at most {most:.1?}")
    }
}
