//! The author's tool on real state: `test` and `bench` from a backup, and the share of `deploy`'s canary.

use std::{
    fs,
    process::{Child, Command},
};

use raft_kv_tests::{
    Node, NodeOptions, binary,
    reruns::{WITHIN, beside, post},
    wait_for,
};

use crate::{
    reports::{says, shop, start},
    shadow::{self, succeeds},
};

const STORES: &str = "(call $store (global.get $len))";
/// Answers the slot's price, and traps if there is none.
const ANSWERS: &str = "(call $respond (i32.const 100) (call $load))";

/// The step to layout 2 multiplies each price by 100.
fn prices(version: &str, layout: u32, command: &str) -> Vec<u8> {
    let text = include_str!("../../fixtures/prices.wat").replace("VERSION", version);
    let text = text.replace("LINES", &format!(r"abi=1.1\nlayout={layout}"));
    let text = text.replace("EXPORT", if layout > 1 { r#"(export "migrate")"# } else { "" });
    assert!(text.contains(STORES));
    wat::parse_str(text.replace(STORES, command)).unwrap()
}

/// Runs `raft-kv-plugin` in the node's folder, and checks its exit code and some words of its output.
#[track_caller]
fn tool(node: &Node, line: &str, code: i32, words: &str) -> String {
    let mut tool = Command::new(binary("raft-kv-plugin"));
    tool.current_dir(node.folder()).env("RAFT_KV_ENDPOINTS", node.endpoint());
    let ran = tool.args(line.split(' ')).output().unwrap();
    let said = String::from_utf8_lossy(&[&ran.stdout[..], &ran.stderr].concat()).into_owned();
    assert!(ran.status.code() == Some(code) && said.contains(words), "{line}: {ran:?}");
    said
}

fn write(node: &Node, name: &str, content: impl AsRef<[u8]>) {
    fs::write(node.folder().join(name), content).unwrap();
}

#[test]
fn commands_begin_with_the_rows_of_a_backup_in_the_modules_layout() {
    let node = start("prices", [prices("0.1.0", 1, STORES), prices("0.2.0", 2, STORES)]);
    let back_up = |name: &str, more: &str| {
        says(&node, &format!("backup create {}{more}", node.folder().join(name).display()), 0, "");
    };
    for (key, price) in [("seat", 25), ("box", 70), ("stall", 9)] {
        says(&node, &format!("call {key} {price}"), 0, "");
    }
    back_up("first", "");
    back_up("series", " --keep 2");
    says(&node, "plugin activate prices 0.2.0", 0, "");
    says(&node, "call box 7100", 0, "");
    back_up("series", " --keep 2");

    write(&node, "1.wasm", prices("0.1.1", 1, ANSWERS));
    write(&node, "2.wasm", prices("0.2.1", 2, ANSWERS));
    write(&node, "shop.wasm", shop("1"));
    for (name, seat, in_box) in [("euros", 25, 70), ("cents", 2500, 7000), ("later", 2500, 7100)] {
        write(
            &node,
            name,
            format!("@key seat\n?\n@answers {seat}\n@key box\n?\n@answers {in_box}"),
        );
    }
    write(&node, "commands.txt", "?");
    for (line, code, words) in [
        ("test 1.wasm --commands euros", 1, "2 unexpected results"),
        ("test 1.wasm --commands euros --from first", 0, "(prices 0.1.0): 2 rows in 2 of"),
        ("test 2.wasm --commands cents --from first", 0, "2 assertions passed"),
        ("test 2.wasm --commands cents --from first --determinism", 0, "(0 failing)"),
        ("test 2.wasm --commands later --from series", 0, "2 assertions passed"),
        ("test 1.wasm --from first", 0, "name real keys with @key"),
        ("test 1.wasm --from series", 2, "the backup has layout 2"),
        ("test shop.wasm --from first", 2, "rows of the plugin prices, and this module is shop"),
        ("test 1.wasm --from missing", 2, "cannot use missing"),
        ("test 1.wasm --from first --compare", 2, "cannot be used with"),
        ("test --from first", 2, "MODULE"),
        ("bench --native --from first", 2, "cannot be used with"),
    ] {
        tool(&node, line, code, words);
    }
    let line = "bench 2.wasm --commands cents --from first --duration 100ms --output json";
    let said = tool(&node, line, 0, "2 rows");
    assert_eq!(said.matches(r#""failed":0.0"#).count(), 3, "{said}");

    for file in fs::read_dir(node.folder().join("first")).unwrap() {
        let file = file.unwrap().path();
        if file.extension().is_some_and(|extension| extension == "rows") {
            let altered = Vec::from_iter(fs::read(&file).unwrap().iter().map(|byte| byte ^ 1));
            fs::write(file, altered).unwrap();
        }
    }
    tool(&node, "test 1.wasm --commands euros --from first", 2, "the backup cannot be used");
}

/// A process that is killed when this is dropped.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn commands_begin_with_an_encrypted_backup_or_the_newest_moment_of_a_continuous_backup() {
    let node = start("prices", [prices("0.1.0", 1, STORES), prices("0.2.0", 2, STORES)]);
    #[allow(deprecated, reason = "`age-keygen` makes X25519 keys by default")]
    let key = age::x25519::Identity::generate();
    #[allow(deprecated, reason = "as above")]
    let (public, secret) = (key.to_public().to_string(), key.to_string());
    write(&node, "public", public);
    write(&node, "secret", age::secrecy::ExposeSecret::expose_secret(&secret));
    write(&node, "1.wasm", prices("0.1.1", 1, ANSWERS));
    let backup = |words: &str| {
        let mut client = Command::new(binary("raft-kv-client"));
        client.current_dir(node.folder()).env("RAFT_KV_ENDPOINTS", node.endpoint());
        client.args(format!("--keyspace a backup {words} --recipients public").split(' '));
        client
    };
    says(&node, "call seat 25", 0, "");
    succeeds(&mut backup("create single"));
    let follower = Running(backup("follow copy").spawn().unwrap());
    let test = |price: u8, from: &str| format!("test 1.wasm --commands at{price} --from {from}");
    // The copy's backup has the first price, and only its changes have the second.
    for price in [25, 30] {
        says(&node, &format!("call seat {price}"), 0, "");
        write(&node, &format!("at{price}"), format!("@key seat\n?\n@answers {price}"));
        wait_for(format!("the price {price} in the copy"), WITHIN, || {
            let ran = shadow::tool(&node, &test(price, "copy --identity secret")).output();
            ran.unwrap().status.success().then_some(())
        });
    }
    drop(follower);
    for (price, from) in [(25, "single"), (30, "copy")] {
        tool(&node, &test(price, &format!("{from} --identity secret")), 0, "1 row in 1 of");
        tool(&node, &test(price, from), 2, "it is encrypted");
    }
}

#[test]
fn deploy_says_beforehand_that_its_canary_is_the_whole_keyspace() {
    let node = NodeOptions::new().shards(1).start();
    write(&node, "1.wasm", prices("0.1.0", 1, STORES));
    write(&node, "2.wasm", prices("0.1.1", 1, STORES));
    tool(&node, "deploy 1.wasm --shadow 1s", 0, "no shadow trial: a new keyspace");
    let said = tool(&node, "deploy 2.wasm --dry-run", 0, "the canary is the whole keyspace");
    assert!(said.contains("100 % of the slots") && said.contains("deploy --shadow"), "{said}");

    says(&node, "keyspace create a --plugin prices --shards 4", 0, "");
    let said = tool(&node, "deploy 2.wasm --keyspace a --dry-run", 0, "25 % of the slots");
    assert!(!said.contains("--shadow"), "{said}");
}

#[test]
fn deploy_says_afterwards_that_no_live_call_has_reached_its_canary() {
    let node = NodeOptions::new().shards(1).start();
    for number in ["1", "2", "3"] {
        write(&node, &format!("{number}.wasm"), shop(number));
    }
    tool(&node, "deploy 1.wasm", 0, "the new keyspace");
    let deploy = |number: u8, words: &str| {
        tool(&node, &format!("deploy {number}.wasm --allow-breaking --canary-time 1s"), 0, words)
    };
    deploy(2, "no live call succeeded");
    let call = |_: u64| drop(post(&node, "shop/query/k", "?"));
    let said = beside(call, || deploy(3, "runs shop 0.3.0"));
    assert!(!said.contains("no live call"), "{said}");
}

#[test]
fn a_trial_without_calls_stops_the_deployment_and_frees_the_versions_number() {
    let node = start("prices", [prices("0.1.0", 1, STORES), prices("0.2.0", 2, STORES)]);
    for (command, more) in [(STORES, ""), (ANSWERS, " --dry-run")] {
        write(&node, "next.wasm", prices("0.1.1", 1, command));
        let line = format!("deploy next.wasm --keyspace a --shadow 1s --accept-all{more}");
        let said = tool(&node, &line, 3, "the shadow trial saw no call");
        assert!(said.contains("deleted prices 0.1.1 again"), "{said}");
    }
    tool(&node, "deploy next.wasm --accept add", 2, "--shadow");
    let typo = "deploy next.wasm --keyspace a --shadow 1s --accept nonesuch";
    let said = tool(&node, typo, 2, "neither version has the accepted method");
    assert!(!said.contains("uploading"), "{said}");
}
