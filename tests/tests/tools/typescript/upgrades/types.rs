//! A plugin adds a type with the keys, fields and methods of its main one. Each API and each check of a
//! switch keeps the two apart.

use raft_kv_client::{RaftKVClient, WatchOptions};
use raft_kv_tests::{NodeOptions, cli, wait_for};
use serde_json::json;
use tokio::time::timeout;

use super::{Project, Shop, WITHIN, assert_says, client};

const KNOWN: &str = "its types are Cart, Stock";
const MEMBERS: &str = "private count = 0;
    add(cx: Cx<number>, n: number): number { cx.emit(n); return this.count += n; }
    named(text: string): string { return text + String(this.count); }
    doom(cx: Cx<number>): void { cx.timer('doomed').after(0, this.refuse, 1); }
    private refuse(cx: Cx<number>, n: number): void { throw new Conflict(cx.key + String(n)); }";
const LOSSY_STEP: &str = "static options: Options = { layout: 2, steps: [{ layout: 2, of: Stock,
    up: (row) => row.field('count', (count: number) => Math.floor(count / 10)),
    down: (row) => row.field('count', (tens: number) => tens * 10) }] };";

fn source(main: &str, added: Option<&str>, options: &str) -> String {
    let added = added
        .map(|name| format!("class {name} {{ {MEMBERS} }}\nexport const types = {{ {name} }};"));
    format!(
        "import {{ Conflict, type Cx, type Options }} from 'raftkv-plugin';\n\
         export type Used = Options;\n{}\nexport default class {main} {{ {options} {MEMBERS} }}",
        added.unwrap_or_default()
    )
}

impl Shop {
    /// Each row has a path for GET or a command, its status or exit code, and a part of its answer.
    fn expect(&self, rows: &[(&str, i32, &str)]) {
        let wrong = rows.iter().filter_map(|&(asked, code, part)| {
            let got = if asked.starts_with('/') {
                let response = self.node.http().get(&format!("/ks/shop{asked}")).unwrap();
                (i32::from(response.status), response.text())
            } else {
                let ran =
                    cli::run(&self.node.endpoint(), format!("--keyspace shop {asked}").split(' '));
                (ran.code, ran.text() + &ran.stderr)
            };
            (got.0 != code || !got.1.contains(part)).then(|| format!("{asked}: {got:?}"))
        });
        let wrong = Vec::from_iter(wrong);
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn each_api_and_each_check_keeps_types_apart() {
    let shop = Shop { node: NodeOptions::new().shards(1).start(), project: Project::new("shop") };
    shop.upload_source("1.0.0", &source("Cart", None, ""));
    client(&shop.node.endpoint(), "keyspace create shop --plugin shop --shards 2");
    shop.call("ada/add", &json!({"n": 1}));
    shop.upload_source("2.0.0", &source("Cart", Some("Stock"), ""));
    shop.plugin("activate shop 2.0.0").unwrap();
    calls_lists_and_states(&shop);
    watches(&shop, &shop.node.client().await.keyspace("shop")).await;
    shop.call("ada/doom", &json!({}));
    shop.call("ada/Stock.doom", &json!({}));
    switches(&shop);
    wait_for("both timers to fail", WITHIN, || {
        let listed = client(&shop.node.endpoint(), "--keyspace shop timer list");
        listed.contains("2 failing").then_some(())
    });
    shop.expect(&[
        ("timer list --type Stok", 2, KNOWN),
        ("timer drop ada --type Cart", 0, "1 failing timer dropped"),
        ("timer list", 0, "ada (Stock)"),
        ("/admin/timer?type=Stock", 200, r#""type":"Stock""#),
        ("timer drop --type Stock", 0, "1 failing timer dropped"),
    ]);
}

fn calls_lists_and_states(shop: &Shop) {
    shop.expect(&[
        ("object call ada Stock.add n=25", 0, "25"),
        ("object call tea Stock.add n=30", 0, "30"),
        ("object call ada Cart.named text=7", 0, r#""71""#),
        ("object call ada Stok.add n=1", 4, "Stock"),
        ("object methods", 0, "Stock.add(n: number)"),
        ("object list --type Stock", 0, "ada\ntea\n"),
        ("object list --type Stok", 2, KNOWN),
        ("object show ada --type Stock", 0, "25"),
        ("object show tea", 1, "tea"),
        ("object show gin --type Stock", 1, "gin"),
        ("watch ada --topic --type Stok", 2, KNOWN),
        ("/objects/ada/Stock.named?text=7", 200, r#""725""#),
        ("/objects/ada/Cart.named?text=7", 200, r#""71""#),
        ("/objects/ada/Stock.add?n=1", 405, "POST"),
        ("/objects/ada/Stok.named", 404, KNOWN),
        ("/objects", 200, r#"["ada"]"#),
        ("/objects?type=Cart", 200, r#"["ada"]"#),
        ("/objects?type=Stock", 200, r#"["ada","tea"]"#),
        ("/objects?type=", 400, KNOWN),
        ("/objects/ada?type=Stock", 200, r#""count":25"#),
        ("/objects/ada?type=Stok", 400, KNOWN),
        ("/watch?topic=ada&type=Stok", 400, KNOWN),
        ("/watch?topic=&type=Stock", 400, "the topic is empty"),
        ("/watch?key=ada&type=Stock", 400, "only a watch of topics"),
        ("/openapi.json", 200, r#""operationId":"Stock.named.get""#),
    ]);
}

async fn watches(shop: &Shop, client: &RaftKVClient) {
    let (all, one) =
        (WatchOptions::topic_prefix(""), WatchOptions::topic("eve").routing_key("eve"));
    let mut watches = Vec::new();
    for (options, expected) in [
        (all.clone(), "eve=10 eve=30 "),
        (all.clone().of_type("Cart"), "eve=10 eve=30 "),
        (all.of_type("Stock"), "eve=20 eve=40 "),
        (one.of_type("Stock"), "eve=20 eve=40 "),
    ] {
        watches.push((client.watch_with(options).await.unwrap(), expected));
    }
    let stock = client.objects().of_type("Stock");
    for n in [10, 30] {
        shop.call("eve/add", &json!({"n": n}));
        stock.call("eve", "add", &json!({"n": n + 10}).to_string()).await.unwrap();
    }
    for (mut watch, expected) in watches {
        let mut seen = String::new();
        while seen.len() < expected.len() {
            for event in timeout(WITHIN, watch.next()).await.unwrap().unwrap() {
                seen += &format!("{}={} ", event.key.escape_ascii(), event.value.escape_ascii());
            }
        }
        assert_eq!(seen, expected);
    }
}

fn switches(shop: &Shop) {
    shop.upload_source("3.0.0", &source("Stock", Some("Cart"), ""));
    let said = shop.plugin("activate shop 3.0.0 --allow-breaking").unwrap_err();
    assert_says(&said, &["Stock would get the objects of Cart: keep Cart as the main type"]);

    shop.upload_source("4.0.0", &source("Cart", Some("Stock"), LOSSY_STEP));
    let said = shop.plugin("activate shop 4.0.0 --dry-run").unwrap_err();
    assert_says(
        &said,
        &["the field count of Stock", "where 25 returns as 20", "Stock: the steps change numbers"],
    );
    assert!(!said.contains("of object"), "{said}");

    let said = shop.plugin("rollback shop").unwrap();
    assert_says(&said, &["the type Stock is removed", "Stock: timers would not fire"]);
    shop.expect(&[
        ("/objects?type=Stock", 400, "its types are Cart\""),
        ("plugin activate shop 2.0.0", 0, ""),
        ("/objects/ada?type=Stock", 200, r#""count":25"#),
    ]);
}
