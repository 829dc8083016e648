//! Shipped plugins of earlier releases, which later versions have replaced. Their modules are those of the records.

use std::{fs, path::PathBuf};

use raft_kv_tests::{Node, NodeOptions, cli, files::files_with_suffix, shipped_version, workspace};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{recorded::run, unpack};

/// Each plugin's versions in the releases 089484e1 and 667976ef.
const RELEASED: [(&str, [&str; 2]); 5] = [
    ("kv", ["0.5.0", "0.5.1"]),
    ("lock", ["0.1.2", "0.1.3"]),
    ("queue", ["0.1.2", "0.1.3"]),
    ("ledger", ["0.1.1", "0.1.2"]),
    ("etcd", ["0.1.0", "0.1.1"]),
];

fn records() -> [TempDir; 2] {
    ["level-3.tar.xz", "level-4.tar.xz"].map(unpack)
}

/// The name, version and file of each module.
fn released_modules(records: &[TempDir; 2]) -> Vec<(&'static str, &'static str, PathBuf)> {
    let mut modules = Vec::new();
    for (name, versions) in RELEASED {
        let keyspace = if name == "kv" { "default" } else { name };
        for (record, version) in records.iter().zip(versions) {
            let backup = record.path().join("data-backup").join(keyspace);
            modules.push((name, version, files_with_suffix(&backup, "wasm").remove(0)));
        }
    }
    modules
}

fn options() -> NodeOptions {
    NodeOptions::new().default_plugin().shards(1)
}

fn version_of(node: &Node, keyspace: &str) -> Value {
    let answer = node.http().request("GET", &format!("/admin/keyspace/{keyspace}"), b"");
    answer.unwrap().json()["plugin"]["version"].take()
}

#[test]
fn a_keyspace_is_created_with_a_released_version_upgraded_and_rolled_back() {
    let node = options().start();
    for (name, released, file) in released_modules(&records()) {
        run(&node, &format!("plugin upload {}", file.display()));
        let keyspace = format!("{name}-{}", released.replace('.', "-"));
        run(&node, &format!("keyspace create {keyspace} --plugin {name} --version {released}"));
        assert_eq!(version_of(&node, &keyspace), released);
        let newest = shipped_version(name);
        run(&node, &format!("plugin activate {name} {newest} --keyspace {keyspace}"));
        assert_eq!(version_of(&node, &keyspace), newest);
        run(&node, &format!("plugin rollback {name} --keyspace {keyspace}"));
        assert_eq!(version_of(&node, &keyspace), released);
    }
}

#[test]
fn a_released_version_is_activated_on_new_data() {
    let node = options().start();
    for (name, _) in RELEASED {
        run(&node, &format!("keyspace create {name} --plugin {name}"));
        assert_eq!(version_of(&node, name), shipped_version(name));
    }
    run(&node, "--keyspace kv put k v --ttl 1h");
    run(
        &node,
        r#"--keyspace lock call a {"op":"acquire","lock":"a","owner":"ann","ttl_ms":600000}"#,
    );
    run(&node, r#"--keyspace queue call k {"op":"send","body":"a"}"#);
    run(&node, r#"--keyspace ledger call k {"op":"open","account":"a","deposit":1}"#);
    for (name, released, file) in released_modules(&records()) {
        run(&node, &format!("plugin upload {}", file.display()));
        run(&node, &format!("plugin activate {name} {released} --keyspace {name}"));
        assert_eq!(version_of(&node, name), released);
    }
    assert_eq!(run(&node, "--keyspace kv get k"), "v\n");
    assert_eq!(balance(&node, "ledger", "k"), Ok(1));
}

/// The answer, or the plugin's code.
fn call(node: &Node, (keyspace, key): (&str, &str), way: &str, body: Value) -> Result<Value, u64> {
    let target = format!("/ks/{keyspace}/{way}/{key}");
    let answer = node.http().request("POST", &target, body.to_string().as_bytes()).unwrap();
    let code = || answer.json()["error"]["plugin_code"].as_u64().unwrap();
    if answer.status == 200 { Ok(answer.json()) } else { Err(code()) }
}

fn balance(node: &Node, keyspace: &str, key: &str) -> Result<u64, u64> {
    let answer = call(node, (keyspace, key), "query", json!({"op": "balance", "account": "a"}))?;
    Ok(answer["balance"].as_u64().unwrap())
}

/// A node whose keyspace `new` runs a shipped plugin, and `old` the last superseded version of it.
fn new_and_old(name: &str, slots: u32) -> (Node, &'static str) {
    let (node, records) = (options().start(), records());
    let (_, released, file) =
        released_modules(&records).into_iter().rfind(|it| it.0 == name).unwrap();
    run(&node, &format!("keyspace create new --plugin {name} --slots {slots}"));
    run(&node, &format!("plugin upload {}", file.display()));
    run(
        &node,
        &format!("keyspace create old --plugin {name} --slots {slots} --version {released}"),
    );
    (node, released)
}

#[test]
fn ledgers_of_one_slot_are_separate_and_an_older_keyspace_keeps_its_accounts() {
    let (node, released) = new_and_old("ledger", 1);
    let open = |at, account: &str, deposit: u64| {
        call(&node, at, "apply", json!({"op": "open", "account": account, "deposit": deposit}))
    };
    let pay = |at| {
        let transfer = json!({"op": "transfer", "id": "t", "from": "a", "to": "b", "amount": 1});
        call(&node, at, "apply", transfer).map(|done| done["repeated"] == true)
    };
    for keyspace in ["new", "old"] {
        open((keyspace, "acme"), "a", 900).unwrap();
        open((keyspace, "acme"), "b", 0).unwrap();
        assert_eq!(pay((keyspace, "acme")), Ok(false));
    }
    assert_eq!((balance(&node, "new", "other"), pay(("new", "other"))), (Err(1), Err(1)));
    open(("new", "other"), "a", 5).unwrap();
    open(("new", "other"), "b", 0).unwrap();
    assert_eq!(pay(("new", "other")), Ok(false));
    let words = format!("--keyspace new plugin activate ledger {released}");
    let refused = cli::run(&node.endpoint(), words.split(' '));
    assert!(refused.code == 3 && refused.stderr.contains("would mix"), "{refused:?}");

    run(&node, &format!("--keyspace old plugin activate ledger {}", shipped_version("ledger")));
    assert_eq!(pay(("old", "acme")), Ok(true));
    for (at, sum) in [(("new", "acme"), 900), (("new", "other"), 5), (("old", "acme"), 900)] {
        let audit = call(&node, at, "query", json!({"op": "audit"})).unwrap();
        assert_eq!(audit, json!({"accounts": 2, "sum": sum, "deposited": sum}));
        assert_eq!(balance(&node, at.0, at.1), Ok(sum - 1));
    }
    run(&node, "--keyspace old plugin rollback ledger");
    assert_eq!(balance(&node, "old", "acme"), Ok(899));
}

#[test]
fn a_lock_has_one_holder_under_any_routing_key_and_an_older_keyspace_keeps_its_keys() {
    let (node, _) = new_and_old("lock", 16);
    let acquire = |at, lock: &str| {
        let command = json!({"op": "acquire", "lock": lock, "owner": "ann", "ttl_ms": 600_000});
        call(&node, at, "apply", command).map(drop)
    };
    let keys = Vec::from_iter((0..64).map(|number| format!("k{number}")));
    let granted = keys.iter().filter(|key| acquire(("new", key.as_str()), "door").is_ok());
    assert_eq!(granted.count(), 1);
    assert_eq!(acquire(("new", "door"), "door"), Err(1));

    let foreign = keys.iter().find(|key| acquire(("new", key.as_str()), "door") == Err(4)).unwrap();
    assert_eq!(acquire(("old", foreign), "gate"), Ok(()));
    run(&node, &format!("--keyspace old plugin activate lock {}", shipped_version("lock")));
    assert_eq!(acquire(("old", foreign), "gate"), Err(1));
    assert_eq!(acquire(("old", foreign), "door"), Ok(()));
}

#[test]
fn a_node_restarts_after_a_package_has_replaced_the_module_that_it_names() {
    let dist = workspace().join("plugins/dist");
    for (name, released, file) in released_modules(&records()) {
        let module = tempfile::NamedTempFile::new().unwrap();
        fs::copy(file, &module).unwrap();
        let mut node = options().plugin(module.path()).start();
        node.stop();
        fs::copy(dist.join(format!("{name}.wasm")), &module).unwrap();
        node.restart();
        assert_eq!(version_of(&node, "default"), released);
    }
}
