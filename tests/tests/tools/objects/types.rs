//! A deployed plugin gains a type whose keys, fields and timers have the names of the main one's.

use std::{fs, path::Path, process::Command, time::Duration};

use raft_kv_tests::{Cluster, binary, cli, wait_for};
use serde_json::{Value, json};

use super::{Running, client, edit, tool};
use crate::stdout_of;

const ONE: &str = include_str!("../../../../sdk/tests/sdk/types/one.rs");
const TWO: &str = include_str!("../../../../sdk/tests/sdk/types/two.rs");
const WITHIN: Duration = Duration::from_secs(60);
const ROWS: u64 = 2000;

/// The keyspace, by its endpoint.
struct Shop(String);

impl Shop {
    fn run(&self, words: &str) -> String {
        client(&self.0, &format!("--keyspace shop {words}"))
    }

    fn call(&self, words: &str) -> Value {
        serde_json::from_str(&self.run(&format!("--output json object call {words}"))).unwrap()
    }

    fn deploy(&self, project: &Path, source: &str) {
        fs::write(project.join("src/lib.rs"), source).unwrap();
        stdout_of(&mut tool(project, &format!("deploy --endpoints {} --canary-time 1s", self.0)));
    }

    /// The numbers of failing timers of carts and of stocks.
    fn failing(&self, selection: &str) -> [usize; 2] {
        let listed = self.run(&format!("timer list{selection}"));
        ["the Cart is closed", "the Stock is closed"].map(|error| listed.matches(error).count())
    }

    fn watch(&self, flags: &[&str], log: &Path) -> Running {
        let mut command = Command::new(binary("raft-kv-client"));
        command.args(["--endpoints", &self.0, "--keyspace", "shop", "--output", "json"]);
        command.args(["watch", "", "--topic", "--prefix", "--print-tokens"]).args(flags);
        let mut watch = Running::start(&mut command, log.to_owned());
        watch.wait_for("token", 1);
        watch
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn an_added_type_survives_a_rollback_during_a_gradual_step() {
    let (cluster, folder) = (Cluster::start(), tempfile::tempdir().unwrap());
    super::new_project(folder.path(), "shop");
    let (shop, project) = (Shop(cluster.node(0).endpoint()), folder.path().join("shop"));
    let fill = |of: &str, other: &str, price: u64| {
        shop.call(&format!("tea {of}fill rows={ROWS} price={price}"));
        for key in ["tea", other] {
            shop.call(&format!("{key} {of}remind name=bell after=0"));
        }
    };
    shop.deploy(&project, ONE);
    fill("", "{tea}cart", 2);
    edit(&project, "Cargo.toml", "0.1.0", "0.2.0");
    shop.deploy(&project, TWO);
    fill("Stock.", "{tea}stock", 30);
    wait_for("failing timers", WITHIN, || (shop.failing("") == [2, 2]).then_some(()));

    // This row holds the next conversions in the middle of the added type's table.
    shop.call("tea Stock.set row=1000 price=1000000");
    let said = shop.run("plugin rollback shop");
    assert!(said.contains("Stock"), "{said}");
    let said = cli::run(&shop.0, "--keyspace shop plugin activate shop 0.2.0".split(' '));
    assert!(said.code != 0 && said.stderr.contains("Stock \"tea\""), "{}", said.stderr);
    shop.run("plugin activate shop 0.2.0 --allow-breaking --force");
    wait_for("a held conversion", WITHIN, || shop.run("plugin logs").find("the next row failed"));
    shop.call("tea Stock.set row=1999 price=40");
    // The conversion pauses for 10 s before it looks at this row again.
    shop.call("tea Stock.set row=1000 price=30");

    shop.run("plugin rollback shop");
    assert_eq!(shop.call("tea state"), json!([2, 2 * ROWS, 0]));
    assert_eq!(shop.run("object list"), "tea\n{tea}cart\n");
    assert_eq!(shop.failing(""), [2, 0]);
    shop.run("plugin activate shop 0.2.0");

    for (selection, expected) in
        [("", [2, 2]), (" tea", [1, 1]), (" --type Stock", [0, 2]), (" --type Cart", [2, 0])]
    {
        assert_eq!(shop.failing(selection), expected, "{selection}");
    }
    let mut carts = shop.watch(&[], &project.join("carts"));
    let mut stocks = shop.watch(&["--type", "Stock"], &project.join("stocks"));
    // Each watcher's last event follows one of the other type in its slot.
    for (call, left) in
        [("tea Stock.open", [2, 1]), ("tea open", [1, 1]), ("{tea}stock Stock.open", [1, 0])]
    {
        shop.call(call);
        shop.run("timer retry --all");
        wait_for(call, WITHIN, || (shop.failing("") == left).then_some(()));
    }
    assert!(!carts.wait_for("Cart", 1).contains("Stock"));
    assert!(!stocks.wait_for("{tea}stock", 1).contains("Cart"));

    shop.call("{tea}cart Stock.remind name=bell after=0");
    wait_for("a failing timer", WITHIN, || (shop.failing("") == [1, 1]).then_some(()));
    shop.run("timer drop {tea}cart --type Stock");
    assert_eq!(shop.failing(""), [1, 0]);
    assert!(!shop.run("object show {tea}cart --type Stock").contains("bell"));
    assert!(shop.run("object show {tea}cart").contains("bell"));
    shop.call("{tea}cart Stock.delete");

    for (of, flag, state, keys) in [
        ("", "", [200, 200 * ROWS, 1], "tea\n{tea}cart\n"),
        ("Stock.", " --type Stock", [30, 30 * ROWS + 10, 1], "tea\n{tea}stock\n"),
    ] {
        assert_eq!(shop.call(&format!("tea {of}state")), json!(state));
        assert_eq!(shop.run(&format!("object list{flag}")), keys);
    }
    cluster.assert_replicas_identical().await;
}
