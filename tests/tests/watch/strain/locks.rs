//! Rivals for one lock, of whom one never releases it. No two hold it at once, and its tokens rise.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures::future::join_all;
use raft_kv_client::{Error, LockOptions, RaftKVClient};
use serde_json::{Value, json};

use super::{Run, Situation, pause};

const NAME: &str = "door";
const RIVALS: usize = 4;
const ABANDONED_MS: u64 = 500;

/// For each token, the first and the last moment at which its holder was sure of the lock.
type Tenures = Mutex<BTreeMap<u64, (Instant, Instant)>>;

fn record(tenures: &Tenures, token: u64, tenure: (Instant, Instant)) {
    assert!(tenures.lock().unwrap().insert(token, tenure).is_none(), "token {token} came twice");
}

fn last_token(tenures: &Tenures) -> Option<u64> {
    tenures.lock().unwrap().keys().next_back().copied()
}

async fn contend(client: &RaftKVClient, run: &Run, tenures: &Tenures) {
    while !run.is_over() {
        let (before, options) = (last_token(tenures), LockOptions::default());
        let lock = client.lock_with(NAME, options.ttl(Duration::from_secs(1))).await.unwrap();
        if last_token(tenures) > before {
            run.note(Situation::LockContended);
        }
        let (from, mut until) = (Instant::now(), None);
        // Every eighth holder needs a renewal.
        for _ in 0..if lock.token().is_multiple_of(8) { 50 } else { 3 } {
            let now = Instant::now();
            until = lock.is_held().then_some(now).or(until);
            pause(10).await;
        }
        if let Some(until) = until {
            record(tenures, lock.token(), (from, until));
        }
        lock.release().await.unwrap();
        pause(150).await;
    }
}

/// Acts like a holder that crashes.
async fn abandon(client: &RaftKVClient, run: &Run, tenures: &Tenures) {
    let acquire = json!({"op": "acquire", "lock": NAME, "owner": "gone", "ttl_ms": ABANDONED_MS});
    while !run.is_over() {
        // A shard's time may run a tenth fast.
        let until = Instant::now() + Duration::from_millis(ABANDONED_MS * 8 / 10);
        let lease: Value = match client.apply(NAME, acquire.to_string()).await {
            Ok(lease) => serde_json::from_slice(&lease).unwrap(),
            Err(Error::Plugin { code: 1, .. }) => {
                pause(20).await;
                continue;
            }
            Err(error) => panic!("acquire: {error:?}"),
        };
        let (token, from) = (lease["token"].as_u64().unwrap(), Instant::now());
        if from < until {
            record(tenures, token, (from, until));
        }
        pause(4 * ABANDONED_MS).await;
        if last_token(tenures) > Some(token) {
            run.note(Situation::LeaseExpired);
        }
    }
}

pub(super) async fn work(client: RaftKVClient, run: Arc<Run>) {
    let tenures = Tenures::default();
    let rivals = join_all([(); RIVALS].map(|()| contend(&client, &run, &tenures)));
    tokio::join!(rivals, abandon(&client, &run, &tenures));
    let tenures = tenures.into_inner().unwrap();
    for ((token, (_, until)), (next, (from, _))) in tenures.iter().zip(tenures.iter().skip(1)) {
        assert!(until < from, "token {token} was held {:?} after {next} began", *until - *from);
    }
}
