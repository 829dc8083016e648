//! Indexes on a real node, through an upgrade, a rollback and two more upgrades.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, wait_for};
use serde_json::{Value, json};

use super::{Project, upgrades::Shop};
use crate::objects::client;

const BOARD: &str = include_str!("indexes/board.ts");
const WITHIN: Duration = Duration::from_secs(120);
const ROWS: usize = 3000;
const NEGATE: &str = "layout: 2, steps: [{ layout: 2, gradual: true,
    up: (row) => row.table('players', (player: Player) => ({ ...player, score: -player.score })),
    down: (row) => row.table('players', (player: Player) => ({ ...player, score: -player.score })) }]";

fn without_indexes() -> String {
    let writers = BOARD.split_once("// The methods from here on").unwrap().0;
    let lines = writers.lines().map(|line| line.split(".index(").next().unwrap());
    Vec::from_iter(lines.chain(["}"])).join("\n").replace("function names", "export function names")
}

fn enter(shop: &Shop, key: &str, (name, score, team, second): (&str, usize, Option<&str>, u32)) {
    let player =
        json!({ "score": score, "team": team, "at": format!("1970-01-01T00:00:0{second}Z") });
    shop.call(&format!("{key}/enter"), &json!({ "name": name, "player": player }));
}

/// The first answer that is no refusal of an unfinished index.
fn top(shop: &Shop) -> Value {
    wait_for("the index", WITHIN, || {
        let answer = shop.try_call("large/top", &json!({ "count": 2 }));
        answer.inspect_err(|said| assert!(said.contains("index_building"), "{said}")).ok()
    })
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn an_index_is_added_to_a_full_table_and_is_right_after_each_switch() {
    let shop = Shop { node: NodeOptions::new().shards(1).start(), project: Project::new("shop") };
    shop.upload_source("1.0.0", &without_indexes());
    client(&shop.node.endpoint(), "keyspace create shop --plugin shop");
    shop.upload_source("2.0.0", BOARD);
    shop.upload_source("3.0.0", &BOARD.replace("layout: 1", NEGATE));
    for from in (0..ROWS).step_by(250) {
        shop.call("large/fill", &json!({ "from": from, "to": from + 250 }));
    }
    shop.plugin("activate shop 2.0.0").unwrap();
    enter(&shop, "large", ("ada", ROWS, None, 0));
    assert_eq!(top(&shop), format!("ada p{}", ROWS - 1));
    assert_eq!(shop.call("large/rank", &json!({ "name": "p1" })), ROWS);
    assert_eq!(shop.call("large/promoteLast", &json!({})), json!([1]));
    reads_ranges_of_each_kind(&shop);

    shop.plugin("rollback shop").unwrap();
    enter(&shop, "large", ("p7", ROWS + 1, None, 0));
    shop.plugin("activate shop 2.0.0").unwrap();
    assert_eq!(top(&shop), "p0 p7");

    shop.plugin("activate shop 3.0.0").unwrap();
    shop.call("guests/invite", &json!({ "from": "large" }));
    assert_eq!(top(&shop), "p1 p2");
    wait_for("a message that waited for the index", WITHIN, || {
        (shop.call("guests/top", &json!({ "count": 1 })) == "p1").then_some(())
    });
    shop.plugin("rollback shop").unwrap();
    assert_eq!(top(&shop), "p0 p7");
}

fn reads_ranges_of_each_kind(shop: &Shop) {
    let red = Some("red");
    for player in [("a", 5, red, 1), ("b", 5, red, 2), ("c", 1, red, 3), ("d", 10, None, 0)] {
        enter(shop, "small", player);
    }
    let samples = json!(["a b", "b a", "a b c", "b a", [3, 3, 0], [["d", 10], ["a", 5]]]);
    assert_eq!(shop.call("small/samples", &json!({})), samples);
    assert_eq!(shop.call("small/rank", &json!({ "name": "nobody" })), Value::Null);
    let refusal = shop.try_call("small/top", &json!({ "count": -1 })).unwrap_err();
    assert!(refusal.contains("a whole number from 0"), "{refusal}");
}
