//! Backups and restores, exports and imports.

mod audit;
mod cut_streams;
mod expired;
mod files;
mod in_place;
mod lines;
mod lost;
mod moment;
mod numbers;
pub(crate) mod retries;
mod stormy;
mod unfinished;

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
};

use futures::{StreamExt, stream};
use raft_kv_backup::{Manifest, Options, Progress, Stage};
use raft_kv_client::{Operation, RaftKVClient};
use raft_kv_tests::{Node, NodeOptions};
use rand::{Rng, SeedableRng, rngs::StdRng};
use tempfile::TempDir;
use tokio::sync::watch;

const VALUE_BYTES: usize = 1 << 10;
const KEYS_A_BATCH: u64 = 256;

/// Puts `kib` KiB of random values under `data/`, in batches of 256.
async fn fill(client: &RaftKVClient, kib: u64) {
    let batches = stream::iter(0..kib / KEYS_A_BATCH).map(|batch| {
        let mut random = StdRng::seed_from_u64(batch);
        let put = |number| {
            let mut value = vec![0; VALUE_BYTES];
            random.fill_bytes(&mut value);
            Operation::put(format!("data/{batch:06}/{number:03}"), value)
        };
        client.batch((0..KEYS_A_BATCH).map(put).collect::<Vec<_>>())
    });
    let mut answers = batches.buffer_unordered(8);
    while let Some(outcomes) = answers.next().await {
        for outcome in outcomes.unwrap() {
            outcome.unwrap();
        }
    }
}

/// A digest of `data/` as clients see it, independent of the backup's checksums.
#[derive(Debug, Default, PartialEq, Eq)]
struct Seen {
    keys: u64,
    /// Of all keys, values and versions.
    hash: u64,
    highest_version: u64,
}

async fn seen(client: &RaftKVClient) -> Seen {
    let (mut seen, mut hasher) = (Seen::default(), DefaultHasher::new());
    let mut pairs = client.scan("data/").stream();
    while let Some(pair) = pairs.next().await {
        let pair = pair.unwrap();
        (&pair.key, &pair.value, pair.version).hash(&mut hasher);
        seen.keys += 1;
        seen.highest_version = seen.highest_version.max(pair.version.0);
    }
    Seen { hash: hasher.finish(), ..seen }
}

/// Options whose progress can be waited for.
struct Watched {
    options: Options,
    progress: watch::Receiver<Option<Progress>>,
}

impl Watched {
    fn new(bytes_per_second: u64) -> Self {
        let (sender, progress) = watch::channel(None);
        let options = Options::new().rate(bytes_per_second).on_progress(move |progress| {
            sender.send_replace(Some(progress));
        });
        Watched { options, progress }
    }

    /// Drives a backup or restore to the given progress. It then pauses until it is polled again.
    async fn run_until<T: std::fmt::Debug>(
        &self,
        work: impl Future<Output = raft_kv_backup::Result<T>>,
        stage: Stage,
        percent: u64,
    ) {
        let is_there = |now: &Option<Progress>| {
            now.is_some_and(|now| now.stage == stage && now.percent.unwrap_or(0) >= percent)
        };
        let mut progress = self.progress.clone();
        tokio::select! {
            biased;
            reached = progress.wait_for(is_there) => assert!(reached.is_ok()),
            ended = work => panic!("it ended before {percent} % of {stage}: {ended:?}"),
        }
    }
}

/// A node with two shards and 512 KiB of data, and its backup.
struct Small {
    node: Node,
    client: RaftKVClient,
    manifest: Manifest,
    folders: TempDir,
}

impl Small {
    async fn new() -> Self {
        let node = NodeOptions::new().shards(2).start();
        let (client, folders) = (node.client().await, tempfile::tempdir().unwrap());
        fill(&client, 512).await;
        let manifest = backup(&client, &folders.path().join("first"), None).await;
        Small { node, client, manifest, folders }
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.folders.path().join(name)
    }
}

async fn backup(client: &RaftKVClient, folder: &Path, base: Option<&Path>) -> Manifest {
    raft_kv_backup::create(client, folder, base, &Options::new()).await.unwrap()
}

async fn restore(client: &RaftKVClient, folder: &Path) -> Result<Manifest, String> {
    raft_kv_backup::restore(client, folder, &Options::new())
        .await
        .map_err(|error| error.to_string())
}
