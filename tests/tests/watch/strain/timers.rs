//! A healthy timer fires once and not early, beside the failing ones of its slot. A failing timer leaves no
//! write and stays set, and fires once after its repair.

use std::{sync::Arc, time::Instant};

use futures::future::join_all;
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{chaos::ENDS_WITHIN, cli};

use super::{Run, Situation, pause};

const KEYS: [&str; 4] = ["a", "b", "c", "d"];

struct Timer {
    key: &'static str,
    name: String,
    due_ms: u64,
}

impl Timer {
    async fn set(client: &RaftKVClient, key: &'static str, name: String, delay_ms: usize) -> Self {
        let answer = client.apply(key, format!("{name} {delay_ms}")).await.unwrap();
        Timer { key, name, due_ms: serde_json::from_slice(&answer).unwrap() }
    }

    fn is_healthy(&self) -> bool {
        self.name.starts_with("healthy")
    }

    /// Waits until it has fired, or else until it has failed.
    async fn expect(&self, client: &RaftKVClient, fires: bool) {
        let Timer { key, name, due_ms } = self;
        let began = Instant::now();
        loop {
            let answer = client.query(*key, name.clone()).await.unwrap();
            match serde_json::from_slice::<[u64; 3]>(&answer).unwrap() {
                [1, fired_ms, 0] if fires && fired_ms >= *due_ms => return,
                [0, 0, next_ms] if !fires && next_ms > *due_ms => return,
                [0, 0, (1..)] if began.elapsed() < ENDS_WITHIN => pause(100).await,
                state => panic!("{name} of {key}, due at {due_ms}, has the state {state:?}"),
            }
        }
    }
}

async fn set_and_check(client: &RaftKVClient, run: &Run, key: &'static str) -> Vec<Timer> {
    let mut all = Vec::new();
    while !run.is_over() {
        let (first, delay_ms) = (all.len(), 200 + all.len() * 37 % 1000);
        let mut round = Vec::new();
        for (number, kind) in (first..).zip(["fail", "healthy", "panic", "healthy", "healthy"]) {
            round.push(Timer::set(client, key, format!("{kind}{number}"), delay_ms));
        }
        for timer in join_all(round).await {
            let fires = timer.is_healthy();
            timer.expect(client, fires).await;
            run.note(if fires { Situation::TimerFired } else { Situation::TimerFailed });
            all.push(timer);
        }
    }
    for timer in &all {
        timer.expect(client, timer.is_healthy()).await;
    }
    client.apply(key, "repair").await.unwrap();
    all
}

pub(super) async fn work(client: RaftKVClient, run: Arc<Run>, endpoint: String) {
    let all = join_all(KEYS.map(|key| set_and_check(&client, &run, key))).await;
    let retry = move || cli::run(&endpoint, "--keyspace timers timer retry --all".split(' '));
    let retried = tokio::task::spawn_blocking(retry).await.unwrap();
    assert_eq!(retried.code, 0, "{}", retried.stderr);
    for of_key in &all {
        for timer in of_key {
            timer.expect(&client, true).await;
        }
    }
}
