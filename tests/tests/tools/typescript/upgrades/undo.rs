//! An undo and a rollback report the data that the old version cannot read, until it is mended.

use std::thread;

use raft_kv_proto::slot_of;
use raft_kv_tests::{NodeOptions, cli, wait_for};
use serde_json::json;

use super::{Project, Shop, WITHIN, assert_says, client, stdout_of};

const UNREADABLE: &str = "shop.0 has data that its version cannot read";

fn status(shop: &Shop) -> String {
    cli::run(&shop.node.endpoint(), ["status"]).stderr
}

fn key_on(shard: u32, stem: &str) -> String {
    let mut keys = (0..100).map(|number| format!("{stem}{number}"));
    keys.find(|key| slot_of(key.as_bytes(), 16) / 8 == shard).unwrap()
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn an_unreadable_row_run_and_message_are_reported_until_they_are_mended() {
    let mut shop =
        Shop { node: NodeOptions::new().shards(1).start(), project: Project::new("shop") };
    shop.upload_source("1.0.0", include_str!("undo-v1.ts"));
    client(&shop.node.endpoint(), "keyspace create shop --plugin shop --shards 2 --slots 16");
    shop.upload_source("2.0.0", include_str!("undo-v2.ts"));
    let [row, run, payer] = ["row", "run", "payer"].map(|stem| key_on(0, stem));
    let said = thread::scope(|scope| {
        let words = "activate shop 2.0.0 --canary shop.0 --canary-time 2m";
        let activation = scope.spawn(|| shop.plugin(words));
        let call = |key: &str, method: &str| shop.try_call(&format!("{key}/{method}"), &json!({}));
        wait_for("the switch", WITHIN, || {
            (activation.is_finished() || call(&row, "version").unwrap() == "new").then_some(())
        });
        call(&row, "mark").unwrap();
        call(&run, "place").unwrap();
        shop.call(&format!("{payer}/pay"), &json!({"to": key_on(1, "payee")}));
        call(&row, "bug").unwrap_err();
        activation.join().unwrap().unwrap_err()
    });
    assert_says(&said, &["partly undone: shop.0 could", "a bug", &row, &run, "deposit"]);
    shop.node.kill();
    shop.node.restart();
    assert_says(&status(&shop), &[UNREADABLE, &row, &run, "deposit"]);

    // Each way forward warns of the union's new value.
    let warned = ["warning: ", "status"];
    assert_says(&shop.plugin("activate shop 2.0.0 --dry-run").unwrap(), &warned);
    assert_says(&shop.plugin("activate shop 2.0.0").unwrap(), &warned);
    wait_for("the recheck", WITHIN, || (!status(&shop).contains(UNREADABLE)).then_some(()));

    assert_says(&shop.plugin("rollback shop").unwrap(), &["cannot read all data"]);
    assert_says(&status(&shop), &[UNREADABLE, &row]);
    let mut deploy = shop.project.tool("deploy");
    deploy.args(["--no-canary", "--endpoints", &shop.node.endpoint()]);
    assert_says(&stdout_of(&mut deploy), &warned);
}
