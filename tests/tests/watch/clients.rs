//! Watches, locks and elections through the Rust client and the command line.

use std::{process::Stdio, time::Duration};

use raft_kv_client::{
    Error, EventKind, LockOptions, NewKeyspace, RaftKVClient, Watch, WatchOptions,
};
use raft_kv_tests::{ClusterOptions, Node, NodeOptions, Signal, binary, cli, eventually};
use rustix::process::{Pid, kill_process};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

const LIMIT: Duration = Duration::from_secs(60);
/// A TTL that does not end during a test.
const HOUR: Duration = Duration::from_secs(3600);

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(LIMIT, future).await.expect("it happens in time")
}

async fn create_locks(client: &RaftKVClient) -> RaftKVClient {
    client.admin().create_keyspace(NewKeyspace::new("locks").plugin("lock")).await.unwrap();
    client.keyspace("locks")
}

/// Reads the increments of a counter that stood at `from`.
async fn assert_counts(watch: &mut Watch, mut from: i64, to: i64) {
    while from < to {
        for event in soon(watch.next()).await.unwrap() {
            from += 1;
            assert_eq!((event.kind, event.value), (EventKind::Put, from.to_string().into()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_an_election_outlive_the_kill_of_their_node_and_leader() {
    let node = NodeOptions::new().default_plugin().shards(1);
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let writer = cluster.client().await;
    create_locks(&writer).await;
    let victim = cluster.leader_of("shard_0").await;
    let id = cluster.status(victim).await.node_id;
    let endpoint = cluster.node(victim).endpoint();
    for shard in cluster.view().shard_ids() {
        let ran = cli::run(&endpoint, ["shard", "transfer-leader", &shard, &id]);
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    let client = cluster.node(victim).client().await;

    writer.increment("n", 1).await.unwrap();
    let mut of_key = client.watch_key("n").await.unwrap();
    let count = async || {
        for _ in 0..20 {
            writer.increment("n", 1).await.unwrap();
        }
    };
    let (listed, ()) = tokio::join!(client.list_and_watch(""), count());
    let (pairs, mut after_list) = listed.unwrap();
    assert_counts(&mut of_key, 1, 21).await;
    let stored = WatchOptions::key("n").resume(of_key.token());

    let election = client.keyspace("locks").election("boss").ttl(HOUR);
    let mut observer = election.observe();
    assert_eq!(observer.next().await.unwrap(), None);
    let ann = soon(election.campaign("ann")).await.unwrap();
    let rival = election.clone();
    let bob = tokio::spawn(async move { rival.campaign("bob").await.unwrap() });
    let first = soon(observer.next()).await.unwrap().unwrap();
    assert_eq!((&*first.owner, first.token), ("ann", ann.token()));

    cluster.kill(victim);
    count().await;
    assert_counts(&mut of_key, 21, 41).await;
    assert!(of_key.resumes() > 0);
    let shown = String::from_utf8_lossy(&pairs[0].value).parse().unwrap();
    assert_counts(&mut after_list, shown, 41).await;
    assert_counts(&mut client.watch_with(stored).await.unwrap(), 21, 41).await;

    assert_eq!(election.leader().await.unwrap(), Some(first.clone()));
    assert!(ann.is_held() && !bob.is_finished());
    ann.resign().await.unwrap();
    let bob = soon(bob).await.unwrap();
    assert!(bob.token() > first.token);
    assert_eq!(soon(observer.next()).await.unwrap().unwrap().owner, "bob");
    drop(bob);
    assert_eq!(soon(observer.next()).await.unwrap(), None);
}

#[tokio::test]
async fn a_lock_is_renewed_survives_cancelled_calls_and_is_lost_without_its_cluster() {
    let node = NodeOptions::new().default_plugin().start();
    let client = node.client().await;
    let locks = create_locks(&client).await;

    // The call is dropped as soon as the cluster has granted the lock, if not before.
    let mut events = locks.watch_topic("gate").await.unwrap();
    let mut call = Box::pin(locks.lock_with("gate", LockOptions::default().ttl(HOUR)));
    let gate = locks.election("gate");
    eventually("the grant", LIMIT, async || {
        let is_done = futures::poll!(&mut call).is_ready();
        (is_done || gate.leader().await.unwrap().is_some()).then_some(())
    })
    .await;
    drop(call);
    let mut seen = Vec::new();
    while seen.len() < 2 {
        for event in soon(events.next()).await.unwrap() {
            seen.push(serde_json::from_slice::<Value>(&event.value).unwrap()["event"].take());
        }
    }
    assert_eq!(seen, ["acquired", "released"]);

    let ttl = Duration::from_secs(3);
    let ann = locks.lock_with("door", LockOptions::default().owner("ann").ttl(ttl)).await.unwrap();
    let refused = locks.lock_with("door", LockOptions::default().wait(ttl + ttl / 6)).await;
    assert!(
        matches!(&refused, Err(Error::LockHeld { owner, .. }) if owner == "ann"),
        "{refused:?}"
    );
    assert!(ann.is_held());
    node.signal(Signal::STOP);
    soon(ann.lost()).await;
    node.signal(Signal::CONT);
    let bob = soon(locks.lock("door")).await.unwrap();
    assert!(bob.token() > ann.token() && !ann.is_held());
    ann.release().await.unwrap();
    assert_eq!(locks.election("door").leader().await.unwrap().unwrap().token, bob.token());

    client.admin().delete_keyspace("locks", true).await.unwrap();
    let ended = soon(events.next()).await;
    assert!(matches!(ended, Err(Error::NotFound { .. })), "{ended:?}");
}

/// A running `raft-kv-client`.
struct Program {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Program {
    fn start<'a>(node: &Node, arguments: impl IntoIterator<Item = &'a str>) -> Self {
        let mut command = Command::new(binary("raft-kv-client"));
        command.env("RAFT_KV_ENDPOINTS", node.endpoint()).args(arguments).kill_on_drop(true);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
        Self { lines: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// `None` once all processes that share its stdout have ended.
    async fn line(&mut self) -> Option<String> {
        soon(self.lines.next_line()).await.unwrap()
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.child.id().unwrap() as i32).unwrap(), signal).unwrap();
    }

    /// Closes its stdout, and gives its exit code.
    async fn close(mut self) -> Option<i32> {
        drop(self.lines);
        soon(self.child.wait()).await.unwrap().code()
    }
}

#[tokio::test]
async fn the_watch_command_lists_follows_resumes_and_ends_with_its_reader() {
    let node = NodeOptions::new().default_plugin().start();
    let client = node.client().await;
    let run = |line: &str| cli::run(&node.endpoint(), line.split(' '));
    client.put("{a}1", "old").await.unwrap();
    let start = run("watch {a} --prefix --print-tokens --count 0").text();
    let token = start.trim_end().strip_prefix("token\t").unwrap();

    let mut live = Program::start(&node, "watch {a} --prefix --list".split(' '));
    assert_eq!(live.line().await.unwrap(), "list\t{a}1\told");
    client.atomic().put("{a}2", b"\x1b\n\xff").delete("{a}1").send().await.unwrap();
    assert_eq!(live.line().await.unwrap(), "put\t{a}2\t\\x1b\\n\\xff");
    assert_eq!(live.line().await.unwrap(), "delete\t{a}1");
    assert_eq!(live.close().await, Some(0));

    let again =
        |more: &str| run(&format!("watch {{a}} --prefix --resume {token} --count 1 {more}"));
    assert_eq!(again("--keys-only").text(), "put\t{a}2\n");
    assert_eq!(again("--kind delete,expire").text(), "delete\t{a}1\n");
    let version = client.get_with_version("{a}2").await.unwrap().unwrap().version.to_string();
    let lines = again("--print-tokens --output json").json();
    let [.., put, delete, last] = &lines[..] else { panic!("{lines:?}") };
    assert_eq!((&put["value_base64"], &last["kind"]), (&json!("Gwr/"), &json!("token")));
    assert_eq!(*delete, json!({ "kind": "delete", "key": "{a}1", "version": version }));
    for bad in ["--resume damaged", "--resume=", "--topic --list", "--progress 2m"] {
        assert_eq!(run(&format!("watch k --count 0 {bad}")).code, 2, "{bad}");
    }
}

#[tokio::test]
async fn the_lock_command_runs_its_command_only_while_it_holds_the_lock() {
    let node = NodeOptions::new().default_plugin().start();
    let run = |line: &str| cli::run(&node.endpoint(), line.split(' '));
    for line in ["lock l -- echo ran", "--keyspace default lock l -- echo ran"] {
        let ran = run(line);
        assert_eq!((ran.code, &*ran.text()), (3, ""), "{ran:?}");
        assert!(ran.stderr.contains("`raft-kv-client keyspace create locks --plugin lock`"));
    }
    create_locks(&node.client().await).await;
    assert!(run("--keyspace locks watch l --count 0").stderr.contains("add --topic"));
    let start =
        |ttl, script| Program::start(&node, ["lock", "l", "--ttl", ttl, "--", "sh", "-c", script]);
    assert_eq!(run("lock l --ttl 1h -- /no/such/program").code, 127);
    assert_eq!(start("1h", "exit 42").close().await, Some(42));

    let mut holder = start("1h", "echo $RAFT_KV_FENCING_TOKEN; exec sleep 100");
    let token = holder.line().await.unwrap();
    let refused = run("lock l --wait 0 -- echo ran");
    assert_eq!((refused.code, &*refused.text()), (4, ""), "{refused:?}");
    let query = r#"--keyspace locks call l {"op":"holder","lock":"l"} --query --after-index"#;
    let held = run(&format!("{query} 0 --output json")).json().remove(0);
    assert_eq!(held["response_json"]["holder"]["token"].to_string(), token);
    let mut waiting =
        Program::start(&node, format!("{query} {} --wait 5m", held["index"]).split(' '));
    holder.signal(Signal::TERM);
    assert_eq!(holder.close().await, Some(128 + 15));
    assert_eq!(waiting.line().await.unwrap(), r#"{"holder":null}"#);

    let cleaned = node.folder().join("cleaned");
    let script = format!(
        "(trap 'sleep 1; touch {}' TERM; sleep 100 & echo began; wait); true",
        cleaned.display()
    );
    let mut shell = start("1h", &script);
    assert_eq!(shell.line().await.unwrap(), "began");
    shell.signal(Signal::TERM);
    assert_eq!(run(&format!("lock l -- test -e {}", cleaned.display())).code, 0);

    let mut killed = start("2s", "echo began; exec sleep 100");
    assert_eq!(killed.line().await.unwrap(), "began");
    killed.signal(Signal::KILL);
    assert_eq!(killed.line().await, None);

    let mut stubborn = start("2s", "trap '' TERM; sleep 100 & echo began; wait");
    assert_eq!(stubborn.line().await.unwrap(), "began");
    node.signal(Signal::STOP);
    assert_eq!(stubborn.line().await, None);
    node.signal(Signal::CONT);
    assert_eq!(stubborn.close().await, Some(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_watch_command_warns_while_the_majority_is_lost_and_then_misses_nothing() {
    let mut cluster =
        ClusterOptions::new().node(NodeOptions::new().default_plugin().shards(1)).start();
    let mut command = Command::new(binary("raft-kv-client"));
    command.env("RAFT_KV_ENDPOINTS", cluster.node(0).endpoint()).kill_on_drop(true);
    command.args(["watch", "k", "--print-tokens"]).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut warnings = BufReader::new(child.stderr.take().unwrap()).lines();
    soon(lines.next_line()).await.unwrap();
    (1..3).for_each(|place| cluster.kill(place));
    let warning = soon(warnings.next_line()).await.unwrap().unwrap();
    assert!(warning.contains("no node serves the watch"), "{warning}");
    cluster.restart(1);
    cluster.node(0).client().await.put("k", "back").await.unwrap();
    while !soon(lines.next_line()).await.unwrap().unwrap().ends_with("back") {}
}
