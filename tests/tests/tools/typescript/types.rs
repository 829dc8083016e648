//! Several object types in one plugin: on a node, in the test kit, and in the build.

use std::{fs, thread, time::Duration};

use raft_kv_tests::{NodeOptions, wait_for};

use super::Project;
use crate::{objects::client, stdout_of};

const WITHIN: Duration = Duration::from_secs(60);

/// Builds `1.wasm` with one type, `2.wasm` with three, and `3.wasm` with steps for two of them.
fn versions() -> Project {
    let project = Project::new("shop");
    let third = include_str!("types/cart.ts");
    let second = third.replace("layout: 2, steps }", "}");
    let first = "import { Shelf } from './shelf.js'; export default class Cart extends Shelf {}";
    let shelf = include_str!("types/shelf.ts");
    let (base, _) = shelf.split_once("class SoldOut").unwrap();
    for (number, source, shelf) in [(1, first, base), (2, &second, shelf), (3, third, shelf)] {
        fs::write(project.folder.join("src/shelf.ts"), shelf).unwrap();
        project.write(source);
        stdout_of(&mut project.tool("build"));
        let kept = project.folder.join(format!("{number}.wasm"));
        fs::copy(project.folder.join("target/shop.wasm"), kept).unwrap();
        let [this, next] = [number, number + 1].map(|minor| format!("\"0.{minor}.0\""));
        project.edit("package.json", &this, &next);
    }
    project
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_deployed_plugin_adds_types_and_keeps_their_data_through_a_rollback() {
    let project = versions();
    fs::remove_file(project.folder.join("tests/counter.test.ts")).unwrap();
    fs::write(project.folder.join("tests/types.test.ts"), include_str!("types/types.test.ts"))
        .unwrap();
    thread::scope(|scope| {
        scope.spawn(|| stdout_of(&mut project.tool("test")));
        on_a_node(&project);
    });
}

fn on_a_node(project: &Project) {
    let node = NodeOptions::new().shards(1).start();
    let endpoint = node.endpoint();
    let run = |words: &str| client(&endpoint, &format!("--keyspace shop {words}"));
    let deploy = |number: u32| {
        stdout_of(
            &mut project.tool(&format!("deploy {number}.wasm --endpoints {endpoint} --no-canary")),
        )
    };
    let totals = |of: &str| -> [u64; 3] {
        serde_json::from_str(&run(&format!("object call tea {of}totals"))).unwrap()
    };
    deploy(1);
    run("object call tea fill rows=200 price=1");
    deploy(2);
    run("object call tea Stock.fill rows=200 price=2");
    run("object call tea Order.fill rows=200 price=3");
    run("object call tea Stock.remind delayMs=1");
    wait_for("the timer of Stock", WITHIN, || (totals("Stock.")[2] == 1).then_some(()));
    deploy(3);

    let before = [[1, 200, 0], [2, 400, 1], [3, 600, 0]];
    let after = [[10, 2000, 0], [200, 40_000, 1], [3, 600, 0]];
    for (words, expected) in [
        ("rollback shop", &before[..]),
        ("activate shop 0.1.0 --allow-breaking", &before[..1]),
        ("activate shop 0.3.0 --allow-breaking", &after),
    ] {
        run(&format!("plugin {words}"));
        for (of, expected) in ["", "Stock.", "Order."].into_iter().zip(expected) {
            assert_eq!(totals(of), *expected, "{of} after {words}");
        }
    }
}

/// Has the end of the source, the options of `Cart`, whether it builds, and a part of the output.
type Case<'a> = (&'a str, &'a str, bool, &'a str);

const TYPES: &str = "export const types = { Stock };";

fn expect_builds(project: &Project, cases: &[Case<'_>]) {
    for (end, options, builds, part) in cases {
        project.write(&format!(
            "import type {{ Cx, Options }} from 'raftkv-plugin'; const up = () => {{}};\n\
             class Stock {{ reserve(cx: Cx) {{}} }}\n\
             export default class Cart {{ static options: Options = {{ {options} }}; }}\n{end}"
        ));
        let output = project.tool("build").output().unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == *builds && said.contains(part), "{end}: {said}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn the_build_names_mistakes_in_types() {
    let project = Project::new("shop");
    let peek = "class Order { pay(cx: Cx) { new Stock().reserve(cx); } } export const types = { Stock, Order };";
    let heir = "class Wishlist extends Cart {} export const types = { Wishlist };";
    let forgotten = "class Order { pay(cx: Cx<string>) {} } class Bill { pay(cx: Cx<number>) {} }";
    let own_layout =
        "class Order { static options = { layout: 2 }; } export const types = { Order };";
    let mixed =
        "layout: 2, steps: [{ layout: 2, up }, { layout: 2, of: Stock, up, gradual: true }]";
    expect_builds(
        &project,
        &[
            ("export const types = [Stock];", "", false, "4:14: error: `types` lists the classes"),
            ("export const types = { stock: Stock };", "", false, "\"stock\" cannot name a type"),
            ("export const types = { Cart, Stock };", "", false, "Cart is the main type"),
            (heir, "layout: 2, steps: [{ layout: 2, up }]", false, "Wishlist inherits step 2"),
            (forgotten, "", false, "4:7: error: Order has commands, but is not in the export"),
            (own_layout, "", false, "move it from Order to the default class"),
            (TYPES, mixed, false, "make all of them gradual, or none"),
            (
                "",
                "layout: 2, steps: [{ layout: 2, of: Stock, up }]",
                false,
                "2:7: warning: Stock has commands",
            ),
        ],
    );
    expect_builds(&project, &[(peek, "", false, "4:29: error: `new` gives no stored Stock")]);
}
