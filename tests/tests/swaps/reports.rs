//! The reports of activations and rollbacks over every API, and who may read them.

use std::{fs, process::Command, time::Duration};

use raft_kv_tests::{Node, NodeOptions, binary, cli, http, wait_for};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::module::{Migrate, Version};

const WITHIN: Duration = Duration::from_secs(30);

pub fn shop(number: &str) -> Vec<u8> {
    wat::parse_str(include_str!("../../fixtures/one-method.wat").replace("NUMBER", number)).unwrap()
}

/// A node with two modules, whose keyspace `a` runs the first on two shards.
pub fn start(name: &str, modules: [Vec<u8>; 2]) -> Node {
    start_with(NodeOptions::new(), name, modules)
}

fn start_with(options: NodeOptions, name: &str, modules: [Vec<u8>; 2]) -> Node {
    let node = options.shards(1).start();
    for module in modules {
        let answer = node.http().request("POST", "/admin/plugin", &module).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    says(&node, &format!("keyspace create a --plugin {name} --version 0.1.0 --shards 2"), 0, "");
    node
}

#[track_caller]
pub fn says(node: &Node, line: &str, code: i32, words: &str) {
    let ran = cli::run(&node.endpoint(), ["--keyspace", "a"].into_iter().chain(line.split(' ')));
    let said = ran.text() + &ran.stderr;
    assert!(ran.code == code && said.contains(words), "{line}: {}: {said}", ran.code);
}

#[track_caller]
fn post(node: &Node, path: &str, body: &Value, status: u16) -> Value {
    let target = format!("/ks/a/admin/plugin/{path}");
    let answer = node.http().request("POST", &target, body.to_string().as_bytes()).unwrap();
    assert_eq!(answer.status, status, "{}", answer.text());
    answer.json()
}

pub fn get(node: &Node, path: &str) -> Value {
    node.http().get(&format!("/admin/{path}")).unwrap().json()
}

/// The only break that a dry run finds, which names the method `lost`.
#[track_caller]
fn dry_run_breaks(node: &Node, path: &str, mut body: Value, lost: &str) -> Value {
    body["dry_run"] = true.into();
    let tried = post(node, path, &body, 200);
    let breaks = tried["breaks"].as_array().unwrap();
    assert!(breaks.len() == 1 && breaks[0].to_string().contains(lost), "{tried}");
    assert_eq!(tried["trials"][1]["breaks"], tried["breaks"]);
    assert_eq!(tried["trials"][1]["complete"], true);
    assert_eq!(tried["findings"][0]["text"], breaks[0]);
    tried["breaks"].clone()
}

#[test]
fn a_breaking_activation_needs_consent_and_its_rollback_does_not() {
    // Below level 6, the node checks before it begins the operation.
    let held = NodeOptions::new().env("RAFT_KV_UPGRADE_HOLD_LEVEL", "5");
    for (level, options) in [(6, NodeOptions::new()), (5, held)] {
        let node = start_with(options, "shop", [shop("1"), shop("2")]);
        let runs = || get(&node, "keyspace/a")["plugin"]["version"].clone();
        let last_breaks = || {
            get(&node, "operation")["operations"].as_array().unwrap().last().unwrap()["breaks"]
                .clone()
        };
        let (line, body) = ("plugin activate shop 0.2.0", json!({"version": "0.2.0"}));
        let breaks = dry_run_breaks(&node, "shop/activate", body.clone(), "m1");
        let refusal = post(&node, "shop/activate", &body, 409).to_string();
        assert!(refusal.contains("m1") && refusal.contains("allow_breaking"), "{refusal}");
        assert_eq!(refusal.contains("rolled_back"), level == 6, "{refusal}");
        for (flags, code) in
            [("", 3), (" --force", 3), (" --dry-run", 4), (" --dry-run --allow-breaking", 0)]
        {
            says(&node, &format!("{line}{flags}"), code, "m1");
        }
        assert!(!node.stderr().contains("instead of shop"), "a shard has switched");
        assert_eq!(runs(), "0.1.0");
        says(&node, &format!("{line} --allow-breaking"), 0, "m1");
        assert_eq!((runs(), last_breaks()), ("0.2.0".into(), breaks));

        let breaks = dry_run_breaks(&node, "shop/rollback", json!({}), "m2");
        says(&node, "plugin rollback shop --dry-run", 0, "m2");
        says(&node, "plugin rollback shop", 0, "m2");
        assert_eq!((runs(), last_breaks()), ("0.1.0".into(), breaks));
        says(&node, "keyspace create b --plugin shop", 0, "while the others run 0.1.0");
        post(&node, "shop/activate", &json!({"version": "0.2.0", "allow_breaking": true}), 200);
    }
}

#[test]
fn deploy_stops_at_a_break() {
    let node = start("shop", [shop("1"), shop("2")]);
    let file = node.folder().join("shop.wasm");
    fs::write(&file, shop("2")).unwrap();
    for (flag, runs) in [(None, "0.1.0"), (Some("--allow-breaking"), "0.2.0")] {
        let mut tool = Command::new(binary("raft-kv-plugin"));
        tool.args(["deploy", "--no-canary", "--keyspace", "a", "--endpoints", &node.endpoint()]);
        let output = tool.arg(&file).args(flag).output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(said.matches(" m1").count(), 1, "{said}");
        // The line is missing if the mark took too long.
        let undo = format!("raft-kv-client --endpoints {} --keyspace a restore", node.endpoint());
        assert_eq!(said.contains(&undo), said.contains(" --replace"), "{said}");
        assert_eq!(get(&node, "keyspace/a")["plugin"]["version"], runs, "{said}");
    }
}

#[test]
fn limits_survive_an_activation_that_names_none() {
    let node = start("vers", [1, 2].map(|number| Version::new(number).module()));
    says(&node, "plugin activate vers 0.2.0", 0, "");
    says(&node, "keyspace show a", 0, "2000000000, memory 64");
    says(&node, "plugin activate vers 0.1.0 --fuel 7000000 --memory-bytes 32MiB", 0, "");
    says(&node, "plugin activate vers 0.1.0 --fuel 8000000 --shards a.1", 0, "");
    says(&node, "plugin activate vers 0.2.0", 0, "");
    post(&node, "vers/activate", &json!({"version": "0.1.0"}), 200);
    says(&node, "keyspace show a", 0, "8000000, memory 32");
    says(&node, "plugin activate vers 0.1.0 --fuel 0", 0, "");
    says(&node, "keyspace show a", 0, "100000000, memory 32");
}

#[test]
fn a_partial_undo_is_reported_with_the_versions_that_run() {
    let picky = Version { migrate: Migrate::TrapsAbove(0), ..Version::new(2) };
    let node = start("vers", [Version::new(1).module(), picky.module()]);
    let mut keys = (0..100).map(|number| format!("k{number}"));
    let key = keys.find(|key| raft_kv_proto::slot_of(key.as_bytes(), 16) < 8).unwrap();
    std::thread::scope(|scope| {
        let line = "plugin activate vers 0.2.0 --canary a.0 --canary-time 1m";
        scope.spawn(|| says(&node, line, 3, "only partly rolled back: partly undone: a.0 "));
        wait_for("the canary", WITHIN, || {
            get(&node, "shard/a.0").to_string().contains("0.2.0").then_some(())
        });
        // A row that cannot be converted back, and then a trap.
        for command in ["i", "t"] {
            node.http().request("POST", &format!("/ks/a/apply/{key}"), command.as_bytes()).unwrap();
        }
    });
    assert!(get(&node, "operation").to_string().contains(r#""partly_undone":["a.0"]"#));
    says(&node, "operation list", 0, "  partly undone  ");
    says(&node, "keyspace list", 0, "vers 0.1.0, vers 0.2.0");
    says(&node, "status", 0, "a.0 is not as it was: it was not switched back");
    says(&node, "plugin activate vers 0.2.0", 0, "none were compared");
    assert_eq!(get(&node, "keyspace/a")["warnings"], Value::Null);
}

#[test]
fn a_stored_text_does_not_change_the_result_of_an_operation() {
    let source = include_str!("../../fixtures/quoting.wat");
    let node =
        start("notes", ["1", "2"].map(|n| wat::parse_str(source.replace("NUMBER", n)).unwrap()));
    let text = "x; shard a.1 stays with it: it breaks: A | B";
    node.http().request("POST", "/ks/a/apply/k", text.as_bytes()).unwrap();
    says(&node, "plugin activate notes 0.2.0", 3, "was rolled back");
    let activate = || {
        let (target, key) = ("/ks/a/admin/plugin/notes/activate", [("idempotency-key", "once")]);
        node.http()
            .request_with_headers("POST", target, &key, br#"{"version": "0.2.0"}"#)
            .unwrap()
            .text()
    };
    let first = activate();
    assert!(first.contains(text) && !first.contains("partly"), "{first}");
    let listed = get(&node, "operation")["operations"].as_array().unwrap().last().cloned().unwrap();
    for view in [get(&node, &format!("operation/{}", listed["id"])), listed] {
        assert!(view["partly_undone"].is_null() && view["breaks"].is_null(), "{view}");
    }
    // The operation leaves the list, and its receipt answers.
    for _ in 0..100 {
        post(&node, "notes/activate", &json!({"version": "0.1.0"}), 200);
    }
    assert_eq!(activate(), first);
}

#[test]
fn a_rollback_in_the_wrong_keyspace_names_the_flag() {
    let node = start("shop", [shop("1"), shop("2")]);
    let ran = cli::run(&node.endpoint(), ["plugin", "rollback", "shop"]);
    assert!(ran.stderr.contains("add --keyspace NAME"), "{ran:?}");
}

#[test]
fn the_texts_of_an_activation_reach_only_readers_of_its_keyspace() {
    let mut node = start("shop", [shop("1"), shop("2")]);
    // One operation is rolled back with a plugin's fault, and one is done with a break.
    let texts = ["units of fuel", " m1"];
    says(&node, "plugin activate shop 0.1.0 --fuel 1", 3, texts[0]);
    says(&node, "plugin activate shop 0.2.0 --allow-breaking", 0, "");
    let users = [
        ("root", "admin = true"),
        ("reader", "monitor = true\nkeyspaces.a.read = ['']"),
        ("prefix", "monitor = true\nkeyspaces.a.read = ['x']"),
        ("other", "keyspaces.b.admin = true"),
    ];
    let entries = users.map(|(name, roles)| {
        format!(
            "[users.{name}]\ntokens = ['sha256:{}']\n{roles}\n",
            hex::encode(Sha256::digest(name))
        )
    });
    let file = node.folder().join("users.toml");
    fs::write(&file, entries.concat()).unwrap();
    node.stop();
    node.add_env("RAFT_KV_AUTH_FILE", file.display().to_string());
    node.launch();
    wait_for("the node to be ready", WITHIN, || {
        let answer = http::Connection::open(node.address()).ok()?.get("/readyz").ok()?;
        (answer.status == 200).then_some(())
    });
    let assert_shown_to = |allowed: &[&str]| {
        for (user, _) in users.into_iter().rev() {
            let bearer = format!("Bearer {user}");
            let headers = [("authorization", bearer.as_str())];
            let get =
                |path| node.http().request_with_headers("GET", path, &headers, b"").unwrap().text();
            let grpc = cli::run(
                &node.endpoint(),
                ["--token", user, "--output", "json", "operation", "list"],
            );
            for view in [get("/admin/operation"), get("/admin/cluster"), grpc.text()] {
                assert!(view.contains("activate_plugin"), "{user}: {view}");
                assert_eq!(
                    texts.map(|text| view.contains(text)),
                    [allowed.contains(&user); 2],
                    "{user}: {view}"
                );
            }
        }
    };
    assert_shown_to(&["root", "reader"]);
    says(&node, "--token root keyspace delete a --force", 0, "");
    says(&node, "--token root keyspace create a --plugin shop --keep-access", 0, "");
    assert_shown_to(&["root"]);
}

#[test]
fn the_retry_of_a_rollback_gets_its_first_answer() {
    let node = start("vers", [1, 2].map(|number| Version::new(number).module()));
    says(&node, "plugin activate vers 0.2.0", 0, "from index");
    let roll_back = || {
        let (target, key) = ("/ks/a/admin/plugin/vers/rollback", [("idempotency-key", "once")]);
        node.http().request_with_headers("POST", target, &key, b"{}").unwrap().json()
    };
    let first = roll_back();
    assert_eq!(first["state"], "done", "{first}");
    assert_eq!(roll_back(), first);
}
