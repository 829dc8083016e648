//! Clients that continuously overwrite and read keys, with long timeouts. No node fault may cause
//! them an error.

use std::{
    str,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use raft_kv_client::RaftKVClient;
use tokio::task::JoinSet;

use crate::{Pace, history::History};

/// The clients and their history.
#[derive(Debug)]
pub struct Registers {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    keys: usize,
    history: History,
    stop: AtomicBool,
    pace: Pace,
    /// The longest that a request took, in milliseconds.
    longest: AtomicU64,
}

impl Registers {
    /// Starts one writer per key, and `readers` readers of all keys, each with its own client.
    ///
    /// # Panics
    /// If the nodes take no connections.
    pub async fn start(
        endpoints: &[String],
        keys: usize,
        readers: usize,
        patience: Duration,
    ) -> Self {
        let mut clients = Vec::new();
        for _ in 0..keys + readers {
            let builder = RaftKVClient::builder().endpoints(endpoints.to_vec());
            let client = builder.request_timeout(patience).connect().await;
            clients.push(client.expect("a node that is ready takes connections"));
        }
        Self::start_on(clients, keys)
    }

    /// The first `keys` clients write, and the others read.
    pub fn start_on(clients: Vec<RaftKVClient>, keys: usize) -> Self {
        let shared = Arc::new(Shared {
            keys,
            history: History::new(keys),
            stop: AtomicBool::new(false),
            pace: Pace::new(clients.len()),
            longest: AtomicU64::new(0),
        });
        let mut tasks = JoinSet::new();
        for (number, client) in clients.into_iter().enumerate() {
            let shared = Arc::clone(&shared);
            if number < keys {
                tasks.spawn(write(client, number, shared));
            } else {
                tasks.spawn(read(client, number, shared));
            }
        }
        Registers { shared, tasks }
    }

    /// Checks that no client has failed.
    ///
    /// # Panics
    /// If one has seen an error.
    pub fn check_clients(&mut self) {
        if let Some(ended) = self.tasks.try_join_next() {
            ended.expect("no client sees an error");
        }
    }

    /// Stops the clients and checks their history.
    ///
    /// # Panics
    /// If a client failed, or the history is not linearizable.
    pub async fn finish(mut self) {
        self.shared.stop.store(true, SeqCst);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no client sees an error");
        }
        let (writes, reads) = self.shared.history.counts();
        let longest = self.shared.longest.load(SeqCst);
        println!("{writes} writes and {reads} reads, the longest took {longest} ms");
        self.shared.history.check();
    }
}

impl Shared {
    fn took(&self, began: Instant) {
        self.longest.fetch_max(began.elapsed().as_millis() as u64, SeqCst);
    }
}

fn key(number: usize) -> String {
    format!("register/{number}")
}

async fn write(client: RaftKVClient, number: usize, all: Arc<Shared>) {
    while !all.stop.load(SeqCst) {
        all.pace.rest().await;
        let value = all.history.send(number);
        let began = Instant::now();
        let written = client.put(key(number), value.to_string()).await;
        written.unwrap_or_else(|error| panic!("a write of {}: {error}", key(number)));
        all.took(began);
        all.history.acknowledge(number);
    }
}

async fn read(client: RaftKVClient, first: usize, all: Arc<Shared>) {
    let mut number = first % all.keys;
    while !all.stop.load(SeqCst) {
        all.pace.rest().await;
        number = (number + 1) % all.keys;
        let began = Instant::now();
        let read = client.get(key(number)).await;
        let read = read.unwrap_or_else(|error| panic!("a read of {}: {error}", key(number)));
        let value = read.map_or(0, |value| str::from_utf8(&value).unwrap().parse().unwrap());
        all.took(began);
        all.history.read(number, began, value);
    }
}
