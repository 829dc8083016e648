//! Messages in backups, restores, deletions and quotas.

use std::thread;

use raft_kv_proto::{
    message,
    rows::{MAIL_MARK, push_row},
};
use raft_kv_tests::{MockEndpoint, shipped_version, wait_for};

use super::*;
use crate::requests::{PATIENCE, assert_error, ok, send};

/// A command that begins with `0`, `1` or `2` sends its rest to the own keyspace, to the keyspace `sink` or to the
/// endpoint `sink`. `+` counts, `!` fails, and others do nothing. A query gives the count as a digit.
const RELAY: &str = r#"(module
    (@custom "raftkv" "name=relay\nversion=1.0.0\nabi=1\n")
    (import "raftkv_v1" "next_command" (func $next (param i32 i32) (result i64)))
    (import "raftkv_v1" "key" (func $key (param i32 i32) (result i64)))
    (import "raftkv_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
    (import "raftkv_v1" "put" (func $put (param i32 i32 i32 i32)))
    (import "raftkv_v1" "fail" (func $fail (param i32 i32 i32)))
    (import "raftkv_v1" "respond" (func $respond (param i32 i32)))
    (import "raftkv_v1" "send" (func $send (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32) (result i32)))
    (memory (export "memory") 5)
    (data (i32.const 0) "sinkPOST /")
    (func $count (i32.store8 (i32.const 16) (i32.const 48))
        (drop (call $get (i32.const 0) (i32.const 1) (i32.const 16) (i32.const 1))))
    (func (export "apply") (local $length i32) (local $kind i32) (loop $again
        (local.set $length (i32.wrap_i64 (call $next (i32.const 128) (i32.const 262144))))
        (br_if 1 (i32.lt_s (local.get $length) (i32.const 0)))
        (local.set $kind (i32.sub (i32.load8_u (i32.const 128)) (i32.const 48)))
        (if (i32.lt_u (local.get $kind) (i32.const 3)) (then (drop (call $send
            (local.get $kind) (i32.const 0) (select (i32.const 4) (i32.const 0) (local.get $kind))
            (i32.const 4) (i32.const 6) (i32.const 129) (i32.sub (local.get $length) (i32.const 1))
            (i32.const 32) (i32.wrap_i64 (call $key (i32.const 32) (i32.const 64))) (i32.const 0) (i32.const 0)))))
        (if (i32.eq (local.get $kind) (i32.const -5 (;+;))) (then (call $count)
            (i32.store8 (i32.const 16) (i32.add (i32.load8_u (i32.const 16)) (i32.const 1)))
            (call $put (i32.const 0) (i32.const 1) (i32.const 16) (i32.const 1))))
        (if (i32.eq (local.get $kind) (i32.const -15 (;!;)))
            (then (call $fail (i32.const 1) (i32.const 0) (i32.const 4))))
        (br $again)))
    (func (export "query") (loop $again
        (br_if 1 (i64.lt_s (call $next (i32.const 128) (i32.const 64)) (i64.const 0)))
        (call $count) (call $respond (i32.const 16) (i32.const 1))
        (br $again))))"#;

/// A node with the plugin and the keyspace `sink`.
struct Relay {
    shell: Shell,
    node: Node,
}

impl Relay {
    fn start(options: NodeOptions) -> Self {
        let relay = Relay { shell: Shell::new(), node: options.start() };
        fs::write(relay.shell.path("relay.wasm"), wat::parse_str(RELAY).unwrap()).unwrap();
        relay.ok("plugin upload ~/relay.wasm");
        relay.ok("keyspace create sink --plugin relay --slots 1");
        relay
    }

    fn ok(&self, words: &str) -> cli::Ran {
        self.shell.ok(&self.node, words)
    }

    fn refuses(&self, words: &str, message: &str) {
        let ran = self.shell.run(&self.node, words);
        let said = ran.text() + &ran.stderr;
        assert!(ran.code != 0 && said.contains(message), "{words}: {} {said}", ran.code);
    }

    fn apply(&self, keyspace: &str, command: &str) {
        ok(&self.node, &format!("POST /ks/{keyspace}/apply/k"), command);
    }

    /// Waits for these numbers of waiting messages and dead letters.
    fn await_outbox(&self, keyspace: &str, counts: [usize; 2]) {
        wait_for(format!("{counts:?} messages in {keyspace}"), PATIENCE, || {
            let all = self.ok(&format!("--keyspace {keyspace} --output json outbox list")).json();
            let count = |state: &str| all.iter().filter(|one| one["state"] == state).count();
            (["waiting", "dead"].map(count) == counts).then_some(())
        });
    }

    fn count(&self) -> String {
        ok(&self.node, "POST /ks/sink/query/k", "?").text()
    }
}

#[test]
fn restored_messages_take_effect_once_and_later_ones_are_not_taken_for_repeats() {
    let relay = Relay::start(small_node());
    relay.ok("keyspace create shop --plugin relay");
    // Several blocks of waiting messages, and a dead letter.
    (0..6).for_each(|_| relay.apply("shop", &format!("1{}", "+".repeat(200_000))));
    relay.apply("shop", "0!");
    relay.await_outbox("shop", [6, 1]);
    relay.ok("shard split shop.0 --into shop.0,shop.1");
    relay.ok("backup create ~/base --all-keyspaces");
    relay.ok("backup create ~/early --all-keyspaces --base ~/base");
    let has_messages = |name| relay.shell.manifest(name).parts.iter().any(|part| part.has_messages);
    assert_eq!(["early/shop", "early/sink"].map(has_messages), [true, false]);
    let torn = relay.ok("--keyspace shop backup create ~/torn --no-pause");
    for ran in [torn, relay.ok("--keyspace torn restore ~/torn")] {
        assert!(ran.stderr.contains("may lose a message"), "{ran:?}");
    }
    relay.ok("shard merge --sources torn.1 --target torn.0");
    relay.ok("--keyspace torn backup compare ~/torn");
    assert_eq!(relay.ok("--keyspace shop plugin rows").text(), "");
    relay.refuses("--keyspace sink restore ~/early/shop", "keyspace sink has 1");

    // The keyspace that is put back, its backup, and the count after one more message.
    for (keyspace, backup, count) in
        [("shop", "early/shop", "7"), ("sink", "after-7", "8"), ("shop", "early/shop", "9")]
    {
        relay.ok(&format!("keyspace delete {keyspace} --force"));
        relay.ok(&format!("restore ~/{backup}"));
        relay.apply("shop", "1+");
        relay.ok("keyspace grant shop --to sink");
        wait_for("the messages", PATIENCE, || {
            relay
                .ok("--keyspace shop --output json outbox list --waiting")
                .json()
                .is_empty()
                .then_some(())
        });
        assert_eq!(relay.count(), count);
        relay.ok(&format!("--keyspace sink backup create ~/after-{count}"));
    }
    relay.await_outbox("torn", [6, 1]);
}

#[test]
fn waiting_messages_and_dead_letters_are_data_and_ended_ones_are_not() {
    let (relay, lock) = (Relay::start(small_node()), shipped_version("lock"));
    relay.ok("--keyspace sink backup create ~/empty");
    let check = |name: &str, command: &str, counts: [usize; 2]| {
        relay.ok(&format!("keyspace create {name} --plugin relay --slots 1"));
        let switch = format!("--keyspace {name} plugin activate lock {lock}");
        let losses = [
            (format!("--keyspace {name} restore ~/empty"), "has data"),
            (format!("{switch} --dry-run"), "waiting messages or dead letters"),
            (switch, "waiting messages or dead letters"),
            (format!("keyspace delete {name}"), "data and messages"),
        ];
        relay.apply(name, command);
        relay.await_outbox(name, counts);
        if counts == [0, 0] {
            relay.ok(&losses[0].0);
            // The restore has removed the head and the mark.
            relay.ok(&format!("--keyspace {name} backup compare ~/empty"));
            relay.apply(name, command);
            relay.await_outbox(name, counts);
            return losses[1..].iter().for_each(|(words, _)| drop(relay.ok(words)));
        }
        losses.iter().for_each(|(words, message)| relay.refuses(words, message));
        relay.refuses(&format!("shard delete {name}.0"), "data and messages");
        relay.ok(&format!("{} --force", losses[2].0));
        relay.await_outbox(name, counts);
        // A keyspace in the same slots finds nothing.
        relay.ok(&format!("keyspace delete {name} --force"));
        relay.ok(&format!("keyspace create {name} --plugin relay --slots 1"));
        relay.ok(&format!("--keyspace {name} backup compare ~/empty"));
    };
    thread::scope(|scope| {
        for (name, command, counts) in
            [("waiting", "1+", [1, 0]), ("dead", "0!", [0, 1]), ("ended", "0.", [0, 0])]
        {
            scope.spawn(move || check(name, command, counts));
        }
    });
}

#[test]
fn waiting_messages_fill_the_byte_quota_until_they_are_delivered() {
    let relay = Relay::start(small_node());
    relay.ok("keyspace create shop --plugin relay --max-bytes 50000");
    let await_full = |is_full: bool| {
        let view = || ok(&relay.node, "GET /admin/keyspace/shop", "").json();
        wait_for("the quota", PATIENCE, || (view()["full"] == is_full).then_some(()));
    };
    relay.apply("shop", &format!("1{}", "+".repeat(100_000)));
    await_full(true);
    assert_error(&send(&relay.node, "POST /ks/shop/apply/k", &[], "1+"), 507, "quota");
    relay.ok("keyspace grant shop --to sink");
    await_full(false);
    assert_eq!(relay.count(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_runs_during_a_restore_and_an_abort_removes_all() {
    let endpoint = MockEndpoint::start(|_| Some(raft_kv_sdk::http::Response::new(200)));
    let relay = Relay::start(small_node().arg("--endpoints-file").arg(endpoint.file("sink", "")));
    relay.ok("--keyspace sink backup create ~/empty");
    let grant = |name: &str| {
        relay.ok(&format!("keyspace grant {name} --to sink"));
        relay.ok(&format!("keyspace grant {name} --endpoint sink"));
    };
    for name in ["shop", "copy"] {
        relay.ok(&format!("keyspace create {name} --plugin relay --slots 1"));
    }
    relay.apply("shop", "1+");
    relay.apply("shop", "2\n");
    relay.ok("--keyspace shop backup create ~/shop");
    grant("copy");

    // A client that does not ask for messages gets no rows.
    let client = relay.node.client().await;
    let refused = client.keyspace("shop").admin().read_shard(ReadShardRequest::default()).await;
    assert!(refused.unwrap_err().to_string().contains("a backup by this client would lose"));

    let (copy, folder) = (client.keyspace("copy"), relay.shell.path("shop"));
    let (options, compared) = watch_for(Stage::Comparing);
    run_until(compared, raft_kv_backup::restore(&copy, &folder, &options)).await;
    let (backup, mut rows) = (relay.shell.manifest("shop").id.0, Vec::new());
    push_row(&mut rows, b"h", b"\xff");
    let damaged = message!(RestoreRowsRequest { backup, slot: MAIL_MARK, rows: rows.into() });
    let refused = copy.admin().restore_rows(damaged).await;
    assert!(matches!(refused, Err(Error::InvalidArgument { .. })), "{refused:?}");
    // A start makes the couriers look at all shards.
    let Relay { shell, mut node } = relay;
    node.stop();
    node.restart();
    let relay = Relay { shell, node };
    relay.apply("sink", "0.");
    relay.await_outbox("sink", [0, 0]);
    relay.ok("--keyspace copy backup compare ~/shop");
    relay.ok("--keyspace copy restore --abort");
    relay.ok("--keyspace copy backup compare ~/empty");
    assert_eq!((relay.count().as_str(), endpoint.requests().len()), ("0", 0));

    relay.ok("--keyspace copy restore ~/shop");
    relay.await_outbox("copy", [0, 0]);
    assert_eq!((relay.count().as_str(), endpoint.requests().len()), ("1", 1));
}

#[test]
fn no_message_leaves_or_enters_a_keyspace_between_its_restore_in_place_and_its_resume() {
    let endpoint = MockEndpoint::start(|_| Some(raft_kv_sdk::http::Response::new(200)));
    let mut relay =
        Relay::start(small_node().arg("--endpoints-file").arg(endpoint.file("sink", "")));
    let waiting =
        |relay: &Relay| relay.ok("--keyspace shop --output json outbox list --waiting").json();
    let await_delivery = |relay: &Relay| {
        wait_for("the messages", PATIENCE, || waiting(relay).is_empty().then_some(()));
    };
    relay.ok("keyspace create shop --plugin relay");
    relay.apply("shop", "1+");
    relay.apply("shop", "2\n");
    relay.ok("--keyspace shop backup create ~/shop");
    relay.ok("keyspace grant shop --to sink");
    relay.ok("keyspace grant shop --endpoint sink");
    await_delivery(&relay);

    relay.ok("restore ~/shop --replace --save-to ~/saved");
    relay.ok("shard split shop.0 --into shop.0,shop.1");
    relay.node.stop();
    relay.node.restart();
    relay.apply("shop", "1+");
    // The couriers are at work.
    relay.apply("sink", "0.");
    relay.await_outbox("sink", [0, 0]);
    let advice = "raft-kv-client keyspace resume shop";
    let errors = Vec::from_iter(waiting(&relay).iter().map(|one| one["error"].to_string()));
    assert!(errors.len() == 3 && errors.iter().all(|error| error.contains(advice)), "{errors:?}");
    assert!(relay.ok("keyspace list").text().contains("serving, paused"));
    assert!(relay.ok("keyspace show shop").text().contains(advice));
    assert_eq!((relay.count().as_str(), endpoint.requests().len()), ("1", 1));

    assert!(relay.ok("keyspace resume shop").text().contains("old idempotency keys"));
    await_delivery(&relay);
    let requests = endpoint.requests();
    assert_eq!((relay.count().as_str(), requests.len()), ("2", 2));
    assert_eq!(requests[0].header("idempotency-key"), requests[1].header("idempotency-key"));

    relay.ok("--keyspace sink backup create ~/sink");
    relay.ok("restore ~/sink --replace --save-to ~/saved");
    relay.apply("shop", "1+");
    wait_for("the refusal", PATIENCE, || {
        waiting(&relay).first()?["error"].as_str()?.find("keyspace resume sink")
    });
    assert_eq!(relay.count(), "2");
    relay.ok("keyspace resume sink");
    await_delivery(&relay);
    assert_eq!(relay.count(), "3");
}
