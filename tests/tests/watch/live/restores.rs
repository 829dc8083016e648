//! `object restore` with the rows that the SDK really stores.

use raft_kv_tests::{NodeOptions, cli, wait_for};

use super::{PATIENCE, run};
use crate::fixture::build;

#[test]
#[ignore = "needs a compiler for wasm32: make test runs it if there is one"]
fn a_restored_object_has_its_index_and_fires_its_overdue_timer() {
    let module = build("scores", "1.0.0", include_str!("../../../fixtures/scores.rs")).unwrap();
    let node = NodeOptions::new().shards(1).plugin_module(module).start();
    let call = |words: &str| run(&node, &format!("object call a {words}"), 0).text();
    let has_rung_once = || (call("rung") == "1\n").then_some(());
    let mark = || Some(cli::run(&node.endpoint(), ["history", "mark"])).filter(|it| it.code == 0);
    wait_for("history", PATIENCE, mark);
    for words in ["set name=ada points=2", "set name=bob points=1", "arm"] {
        call(words);
    }
    let good = wait_for("a moment", PATIENCE, mark).text();
    wait_for("the timer", PATIENCE, has_rung_once);
    for words in ["ring", "set name=bob points=3", "set name=eve points=4"] {
        call(words);
    }

    run(&node, &format!("object restore a --before {}", good.trim()), 0);
    assert_eq!([call("leads name=ada"), call("leads name=eve")], ["true\n", "false\n"]);
    wait_for("the restored timer", PATIENCE, has_rung_once);
}
