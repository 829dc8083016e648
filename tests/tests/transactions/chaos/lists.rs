//! Appends to lists and reads of them, alone and in transactions, with their history.

use std::{
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt, stream};
use raft_kv_client::{Call, RaftKVClient};
use rand::{RngExt, rngs::StdRng};

use super::checker::{Access, Committed, Lists, check};

/// Calls choose from a window of keys that moves on, so that lists stay short and contended.
const WINDOW: u32 = 8;
const IDS_PER_KEY: u32 = 32;
/// The plugin's code for an empty command.
const REFUSED: u32 = 7;

pub struct Appends {
    pub began: Instant,
    ids: AtomicU32,
    history: Mutex<Vec<Committed>>,
}

impl Appends {
    pub fn new() -> Self {
        Self { began: Instant::now(), ids: AtomicU32::new(0), history: Mutex::default() }
    }

    pub fn window(&self) -> Range<u32> {
        let first = self.ids.load(Relaxed) / IDS_PER_KEY;
        first..first + WINDOW
    }

    /// Sends a plain call, or a transaction of up to four. Some get a further call that fails.
    pub async fn call(&self, client: &RaftKVClient, rng: &mut StdRng) {
        let (id, start) = (self.ids.fetch_add(1, Relaxed), self.began.elapsed());
        let count = if rng.random_bool(0.4) { 1 } else { rng.random_range(2..=4) };
        let calls: Vec<(u32, bool)> =
            (0..count).map(|_| (rng.random_range(self.window()), rng.random())).collect();
        let answers: Vec<Bytes> = match calls[..] {
            [(key, true)] => vec![client.apply(key.to_string(), id.to_le_bytes()).await.unwrap()],
            [(key, false)] => vec![client.query(key.to_string(), "").await.unwrap()],
            _ => {
                let mut transaction =
                    Vec::from_iter(calls.iter().map(|(key, appends)| match appends {
                        true => Call::command(key.to_string(), id.to_le_bytes()),
                        false => Call::query(key.to_string(), ""),
                    }));
                if rng.random_bool(0.1) {
                    transaction
                        .push(Call::command(rng.random_range(self.window()).to_string(), ""));
                    let failed = client.transact(transaction).await.unwrap_err();
                    let found = (failed.call, failed.error.plugin_code());
                    return assert_eq!(found, (Some(count), Some(REFUSED)), "{failed}");
                }
                client.transact(transaction).await.unwrap()
            }
        };
        let time = start..self.began.elapsed();
        let access = |((key, appends), answer)| Access { key, appends, list: decode(answer) };
        let accesses = calls.into_iter().zip(&answers).map(access).collect();
        self.history.lock().unwrap().push(Committed { id, time, accesses });
    }

    /// Records a restored backup as one read of these keys, at the time of the backup.
    pub async fn record_backup(
        &self,
        copy: &RaftKVClient,
        keys: Range<u32>,
        time: Range<Duration>,
    ) {
        let lists = read(copy, keys).await.into_iter();
        let accesses = lists.map(|(key, list)| Access { key, appends: false, list }).collect();
        self.history.lock().unwrap().push(Committed { id: u32::MAX, time, accesses });
    }

    /// Checks the history, and that it fails with one transaction torn. Gives its length.
    pub async fn check(&self, client: &RaftKVClient) -> usize {
        let last = read(client, 0..self.window().end).await;
        let mut history = self.history.lock().unwrap();
        check(&history, &last).unwrap_or_else(|anomaly| panic!("{anomaly}"));

        let has_two_writes = |one: &&Committed| matches!(&one.accesses[..], [a, b, ..] if a.appends && b.appends && a.key != b.key);
        let mut reader = history.iter().rfind(has_two_writes).unwrap().clone();
        reader.accesses.truncate(2);
        reader.accesses.iter_mut().for_each(|access| access.appends = false);
        reader.accesses[1].list.pop();
        history.push(reader);
        assert!(check(&history, &last).unwrap_err().starts_with("no serial order"));
        history.pop();
        history.len()
    }
}

async fn read(client: &RaftKVClient, keys: Range<u32>) -> Lists {
    let list =
        |key: u32| async move { (key, decode(&client.query(key.to_string(), "").await.unwrap())) };
    stream::iter(keys).map(list).buffered(64).collect().await
}

fn decode(answer: &Bytes) -> Vec<u32> {
    answer.chunks(4).map(|id| u32::from_le_bytes(id.try_into().unwrap())).collect()
}
