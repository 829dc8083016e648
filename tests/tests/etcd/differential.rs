//! The same random requests go to a real etcd and to RaftKV. Responses, errors and events have to be equal.

mod auth;
mod lists;
mod probes;
mod recipes;
mod snapshots;
mod watches;

use std::net::SocketAddr;

use etcd_client::{WatchFilterType, WatchOptions, WatchStream};
use raft_kv_tests::{Etcd, Node, generator, http::Connection};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use crate::support::*;

const ROUNDS: usize = 30;
const CALLS_A_ROUND: usize = 100;
const WATCHES_A_ROUND: usize = 4;
/// No more than twelve, because etcd's sort keeps equal pairs in order only up to that number.
const KEYS: [&[u8]; 11] =
    [b"\0", b"a", b"a\0", b"a/1", b"a/2", b"a\xff", b"b", b"ba", b"c", b"\xff", b"\xff\xff"];

struct Requests {
    random: StdRng,
    revision: i64,
    compacted: i64,
}

impl Requests {
    fn chance(&mut self, percent: u32) -> bool {
        self.random.random_ratio(percent, 100)
    }

    fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).unwrap()
    }

    fn key(&mut self) -> String {
        base64(if self.random.random_ratio(1, 200) { b"" } else { self.one_of(&KEYS) })
    }

    fn range_end(&mut self, percent: u32) -> String {
        base64(if self.chance(percent) { self.one_of(&KEYS) } else { b"" })
    }

    /// Some are too long for the reply to a command.
    fn value(&mut self) -> String {
        base64(self.one_of(&["", "x", "y", "z"]).repeat(self.one_of(&[1, 1, 1, 2, 9000])))
    }

    fn lease(&mut self) -> i64 {
        self.one_of(&[1, 2, 3, -4, i64::MAX])
    }

    /// A revision near the kept ones, or else 0.
    fn revision(&mut self, percent: u32) -> i64 {
        let near = self.random.random_range((self.compacted - 2).max(1)..=self.revision + 2);
        if self.chance(percent) { near } else { 0 }
    }

    fn range(&mut self) -> Value {
        let key = if self.chance(30) { base64(b"\0") } else { self.key() };
        json!({
            "key": key, "range_end": self.range_end(70), "revision": self.revision(30),
            "limit": self.one_of(&[0, 0, 1, 2, 5]), "serializable": self.chance(20),
            "sort_order": self.one_of(&[0, 0, 1, 2]), "sort_target": self.one_of(&[0, 0, 1, 2, 3, 4]),
            "keys_only": self.chance(20), "count_only": self.chance(10),
            "min_mod_revision": self.revision(10), "max_mod_revision": self.revision(10),
            "min_create_revision": self.revision(10), "max_create_revision": self.revision(10),
        })
    }

    fn put(&mut self) -> Value {
        let (ignore_value, ignore_lease) = (self.chance(8), self.chance(8));
        let value = if ignore_value && self.chance(90) { String::new() } else { self.value() };
        let has_lease = self.chance(if ignore_lease { 5 } else { 25 });
        json!({
            "key": self.key(), "value": value, "lease": if has_lease { self.lease() } else { 0 },
            "prev_kv": self.chance(50), "ignore_value": ignore_value, "ignore_lease": ignore_lease,
        })
    }

    fn delete(&mut self) -> Value {
        json!({ "key": self.key(), "range_end": self.range_end(25), "prev_kv": self.chance(50) })
    }

    fn compare(&mut self) -> Value {
        let (target, field, operand) = match self.random.random_range(0..5) {
            0 => ("VERSION", "version", json!(self.random.random_range(0..4))),
            1 => ("CREATE", "create_revision", json!(self.revision(60))),
            2 => ("MOD", "mod_revision", json!(self.revision(60).to_string())),
            3 => ("VALUE", "value", json!(self.value())),
            _ => ("LEASE", "lease", json!(self.one_of(&[0, 1, 2]))),
        };
        let result = self.one_of(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]);
        let (key, range_end) = (self.key(), self.range_end(25));
        json!({ "key": key, "range_end": range_end, "target": target, "result": result, field: operand })
    }

    fn list(&mut self, most: usize, mut item: impl FnMut(&mut Self) -> Value) -> Vec<Value> {
        (0..self.random.random_range(0..=most)).map(|_| item(self)).collect()
    }

    fn txn(&mut self, depth: usize) -> Value {
        let operation = |this: &mut Self| match this.random.random_range(0..8) {
            0..3 => json!({ "request_put": this.put() }),
            3 => json!({ "request_delete_range": this.delete() }),
            4 if depth < 2 => json!({ "request_txn": this.txn(depth + 1) }),
            _ => json!({ "request_range": this.range() }),
        };
        let (success, failure) = (self.list(4, operation), self.list(3, operation));
        json!({ "compare": self.list(2, Self::compare), "success": success, "failure": failure })
    }

    fn call(&mut self) -> (&'static str, Value) {
        match self.random.random_range(0..100) {
            0..22 => ("kv/put", self.put()),
            22..44 => ("kv/range", self.range()),
            44..50 => ("kv/deleterange", self.delete()),
            50..84 => ("kv/txn", without_puts_that_need_deleted_keys(self.txn(0))),
            84 => {
                let operations =
                    vec![json!({ "request_range": { "key": "YQ==" } }); self.one_of(&[128, 129])];
                ("kv/txn", json!({ "failure": operations }))
            }
            85..92 => {
                let ttl = self.one_of(&[3600_i64, 7200, 3600, 9_000_000_001]);
                ("lease/grant", json!({ "ID": self.lease(), "TTL": ttl }))
            }
            92..94 => ("lease/revoke", json!({ "ID": self.lease() })),
            94..96 => ("lease/keepalive", json!({ "ID": self.lease() })),
            96..99 => ("lease/timetolive", json!({ "ID": self.lease(), "keys": self.chance(70) })),
            _ => ("lease/leases", json!({})),
        }
    }

    /// A key and options. The start is above the compacted revision, whose deletes older etcds lose.
    fn watch(&mut self) -> (&'static [u8], WatchOptions) {
        let (key, end) = (self.one_of(&KEYS), self.one_of(&KEYS));
        let mut options = WatchOptions::new();
        if self.chance(80) {
            options = if end > key { options.with_range(end) } else { options.with_from_key() };
        }
        if self.chance(60) {
            let start = self.random.random_range(self.compacted + 1..=self.revision + 1);
            options = options.with_start_revision(start);
        }
        if self.chance(30) {
            options = options
                .with_filters([self.one_of(&[WatchFilterType::NoPut, WatchFilterType::NoDelete])]);
        }
        (key, if self.chance(60) { options.with_prev_key() } else { options })
    }
}

/// etcd panics if a put keeps the value or lease of a key that its transaction has deleted.
fn without_puts_that_need_deleted_keys(txn: Value) -> Value {
    let mut text = txn.to_string();
    if text.contains("request_delete_range") {
        for flag in ["ignore_value", "ignore_lease"] {
            text = text.replace(&format!(r#""{flag}":true"#), &format!(r#""{flag}":false"#));
        }
    }
    serde_json::from_str(&text).unwrap()
}

/// Normalizes server ids, countdowns, and lists that etcd does not order.
fn normalize(path: &str, mut answer: Value) -> Value {
    let body = if answer.get("result").is_some() { &mut answer["result"] } else { &mut answer };
    if let Some(header) = body.get_mut("header") {
        *header = header["revision"].take();
    }
    if path == "lease/timetolive" && body["TTL"] != "-1" {
        body["TTL"] = json!(body["TTL"].as_str().unwrap().parse::<i64>().unwrap() > 3000);
    }
    for unordered in ["keys", "leases"] {
        if let Some(Value::Array(items)) = body.get_mut(unordered) {
            items.sort_by_key(Value::to_string);
        }
    }
    answer
}

struct Both([Connection; 2]);

impl Both {
    /// Sends a request to both servers, compares the responses, and returns one.
    fn call(&mut self, path: &str, request: &Value) -> Value {
        let [theirs, ours] = self.0.each_mut().map(|connection| {
            let answer =
                connection.request("POST", &format!("/v3/{path}"), request.to_string().as_bytes());
            let answer = answer.unwrap();
            (answer.status, normalize(path, answer.json()))
        });
        // A put can lack both its key and its lease. etcd names the key only within a transaction.
        let lacks_both = path == "kv/put"
            && theirs.1["message"] == "etcdserver: requested lease not found"
            && ours.1["message"] == "etcdserver: key not found";
        let short = |value: &Value| {
            value
                .to_string()
                .replace("eHh4eHh4", "")
                .replace("eXl5eXl5", "")
                .replace("enp6enp6", "")
        };
        assert!(
            theirs == ours || lacks_both,
            "{path} {}\netcd   {} {}\nRaftKV {} {}",
            short(request),
            theirs.0,
            short(&theirs.1),
            ours.0,
            short(&ours.1)
        );
        theirs.1
    }

    fn revision_after(&mut self, path: &str, request: &Value) -> i64 {
        self.call(path, request)["header"].as_str().unwrap().parse().unwrap()
    }
}

async fn open(address: SocketAddr, key: &[u8], options: WatchOptions) -> WatchStream {
    let mut watches = connect(address).await.watch_client().max_decoding_message_size(usize::MAX);
    let mut stream = watches.watch(key, Some(options)).await.unwrap();
    assert!(next(&mut stream).await.created());
    stream
}

/// The events before a revision. The watch has to get one from that revision on.
async fn events_before(stream: &mut WatchStream, revision: i64) -> Vec<String> {
    let mut events = Vec::new();
    loop {
        for event in next(stream).await.events() {
            if event.kv().unwrap().mod_revision() >= revision {
                return events;
            }
            events.push(format!("{event:?}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn random_requests_get_the_answers_and_events_of_etcd() {
    compare_random_requests(&node()).await;
}

/// A member of etcd applies a write before it answers, so even its serializable reads show that write.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn a_follower_gives_the_answers_and_events_of_etcd() {
    let cluster = cluster(|_| String::new());
    let follower = (cluster.leader_of("one.0").await + 1) % cluster.size();
    compare_random_requests(cluster.node(follower)).await;
}

async fn compare_random_requests(node: &Node) {
    let etcd = Etcd::start();
    let addresses = [etcd.address(), etcd_address(node)];
    let mut both = Both(addresses.map(|address| Connection::open(address).unwrap()));
    let mut requests = Requests { random: generator(), revision: 1, compacted: 0 };
    let (mut errors, mut events) = (0, 0);
    for _ in 0..ROUNDS {
        let mut watches = Vec::new();
        for (key, options) in (0..WATCHES_A_ROUND).map(|_| requests.watch()) {
            let theirs = open(addresses[0], key, options.clone()).await;
            watches.push((key, options.clone(), theirs, open(addresses[1], key, options).await));
        }
        for _ in 0..CALLS_A_ROUND {
            let (path, request) = requests.call();
            match both.call(path, &request)["header"].as_str() {
                Some(revision) => requests.revision = revision.parse().unwrap(),
                None => errors += usize::from(path != "lease/keepalive"),
            }
        }
        for (key, options, mut theirs, mut ours) in watches {
            let marker = json!({ "key": base64(key) });
            let end = both.revision_after("kv/put", &marker);
            requests.revision = both.revision_after("kv/deleterange", &marker);
            let expected = events_before(&mut theirs, end).await;
            assert_eq!(events_before(&mut ours, end).await, expected, "{key:?} {options:?}");
            events += expected.len();
        }
        let revision = requests.revision(100);
        if both.call("kv/compaction", &json!({ "revision": revision, "physical": true }))["header"]
            .is_string()
        {
            requests.compacted = revision;
        }
    }
    let calls = ROUNDS * CALLS_A_ROUND;
    println!("{calls} equal answers, {errors} of them errors, and {events} equal events");
    assert!((calls / 20..calls / 2).contains(&errors) && events > calls / 10);
}
