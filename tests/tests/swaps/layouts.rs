//! Each migration runs once, and only on data that it is meant for.

use raft_kv_tests::{Node, NodeOptions, cli};

fn prices(version: &str, lines: &str, migrates: bool) -> Vec<u8> {
    let export = if migrates { r#"(export "migrate")"# } else { "" };
    let text = include_str!("../../fixtures/prices.wat").replace("VERSION", version);
    let text = text.replace("LINES", lines).replace("EXPORT", export);
    wat::parse_str(text).unwrap()
}

const UNNUMBERED: &str = "abi=1";
const LAYOUT_1: &str = r"abi=1.1\nlayout=1";
const LAYOUT_2: &str = r"abi=1.1\nlayout=2";

struct Shop(Node);

impl Shop {
    /// A node with version 0.1.0 and a price of 25.
    fn open() -> Self {
        let shop = Shop(
            NodeOptions::new().shards(1).plugin_module(prices("0.1.0", UNNUMBERED, false)).start(),
        );
        shop.run("call seat 25");
        shop
    }

    #[track_caller]
    fn upload(&self, version: &str, lines: &str, migrates: bool) {
        let module = prices(version, lines, migrates);
        let answer = self.0.http().request("POST", "/admin/plugin", &module).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text());
    }

    #[track_caller]
    fn run(&self, line: &str) -> String {
        let ran = cli::run(&self.0.endpoint(), line.split(' '));
        assert_eq!(ran.code, 0, "{line}: {}", ran.stderr);
        ran.text()
    }

    #[track_caller]
    fn refuses(&self, line: &str, reason: &str) {
        let ran = cli::run(&self.0.endpoint(), line.split(' '));
        assert!(
            ran.code != 0 && ran.stderr.contains(reason),
            "{line}: {}{}",
            ran.text(),
            ran.stderr
        );
    }

    #[track_caller]
    fn price_after(&self, line: &str) -> u64 {
        self.run(line);
        self.run("call seat ? --query").trim().parse().unwrap()
    }
}

#[test]
fn a_step_runs_once_and_a_release_with_the_same_layout_changes_no_row() {
    let shop = Shop::open();
    for version in ["0.2.0", "0.2.1", "0.3.0"] {
        shop.upload(version, LAYOUT_2, true);
        assert_eq!(shop.price_after(&format!("plugin activate prices {version}")), 2_500);
    }
    assert_eq!(shop.price_after("plugin rollback prices"), 2_500);
    assert_eq!(shop.price_after("plugin activate prices 0.1.0"), 25);
}

#[test]
fn a_migration_without_a_layout_number_is_repeated_only_by_force() {
    let shop = Shop::open();
    shop.upload("0.2.0", UNNUMBERED, true);
    assert_eq!(shop.price_after("plugin activate prices 0.2.0"), 2_500);
    for version in ["0.2.1", "0.3.0"] {
        shop.upload(version, UNNUMBERED, true);
        shop.refuses(&format!("plugin activate prices {version} --dry-run"), "seems to repeat");
        shop.refuses(&format!("plugin activate prices {version}"), "seems to repeat");
    }
    assert_eq!(shop.price_after("plugin activate prices 0.3.0 --force"), 250_000);
    shop.refuses("plugin rollback prices", "seems to repeat");
    assert_eq!(shop.price_after("plugin rollback prices --force"), 2_500);
}

#[test]
fn a_switch_whose_steps_are_in_doubt_is_refused() {
    let shop = Shop::open();
    shop.upload("0.2.0", UNNUMBERED, true);
    shop.upload("0.2.1", LAYOUT_1, true);
    shop.upload("0.3.0", LAYOUT_2, true);
    shop.upload("0.4.0", UNNUMBERED, true);
    shop.upload("0.5.0", r"abi=1.1\nlayout=3", false);
    shop.run("plugin activate prices 0.2.0");
    shop.refuses("plugin activate prices 0.3.0", "a step might run twice");
    assert_eq!(shop.price_after("plugin activate prices 0.2.1"), 2_500);
    assert_eq!(shop.price_after("plugin activate prices 0.3.0"), 250_000);
    shop.refuses("plugin activate prices 0.4.0", "the newer prices 0.4.0 has none");
    shop.refuses("plugin activate prices 0.5.0", "has layout 2 and needs layout 3");
    assert_eq!(shop.price_after("plugin activate prices 0.4.0 --force"), 250_000);
}

#[test]
fn a_dry_run_shows_rows_before_and_after() {
    let shop = Shop::open();
    shop.upload("0.2.0", UNNUMBERED, true);
    let line = "plugin activate prices 0.2.0 --dry-run";
    let shown = shop.run(line);
    assert!(shown.contains("key price\n  before  25\n  after   2500\n"), "{shown}");
    let slot = raft_kv_proto::slot_of(b"seat", 256);
    let rows = serde_json::json!([{"slot": slot, "key": "price", "before": "25", "after": "2500"}]);
    let printed: serde_json::Value = shop.run(&format!("--output json {line}")).parse().unwrap();
    assert_eq!(printed["samples"], rows);
    let body = br#"{"version": "0.2.0", "dry_run": true}"#;
    let answer = shop.0.http().request("POST", "/admin/plugin/prices/activate", body).unwrap();
    assert_eq!(answer.json()["trials"][0]["samples"], rows);
    assert_eq!(shop.price_after(line), 25);
}

#[test]
fn the_data_of_another_plugin_is_taken_over_only_if_that_is_declared_or_forced() {
    let shop = Shop(NodeOptions::new().shards(1).start());
    shop.run("put a 1");
    for (version, lines) in
        [("0.2.0", UNNUMBERED), ("0.3.0", r"abi=1.1\nlayout=2\ntakes-over=lock")]
    {
        shop.upload(version, lines, true);
        shop.refuses(&format!("plugin activate prices {version}"), "does not declare");
        shop.run(&format!("plugin activate prices {version} --force"));
        shop.run("plugin rollback prices --force");
        shop.refuses("plugin rollback kv --force", "rolled back to it already");
        assert_eq!(shop.run("get a"), "1\n");
    }
    shop.upload("0.4.0", r"abi=1.1\nlayout=2\ntakes-over=lock,kv\ninstances=reuse", true);
    shop.run("plugin activate prices 0.4.0");
    let status = shop.run("plugin status").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(status.contains("layout 2 takes over lock, kv instances reuse"), "{status}");
    assert!(status.contains("layout - takes over - instances clean"), "{status}");
}

#[test]
fn a_failed_canary_does_not_hand_converted_rows_back_to_the_former_plugin() {
    let shop = Shop(NodeOptions::new().shards(1).start());
    shop.run("put a 1");
    shop.upload("0.4.0", r"abi=1.1\nlayout=1\ntakes-over=kv", true);
    let activation = "plugin activate prices 0.4.0 --canary shard_0 --canary-time 1s";
    shop.refuses(activation, "shard shard_0 stays with it");
    assert_eq!(shop.price_after("call seat 25"), 25);
}
