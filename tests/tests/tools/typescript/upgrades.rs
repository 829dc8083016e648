//! Upgrades and rollbacks that would damage data are refused or named, and the others keep all of it.

mod drawn;
mod types;
mod undo;

use std::{fs, thread, time::Duration};

use raft_kv_tests::{Node, NodeOptions, cli, wait_for};
use serde_json::{Value, json};

use super::Project;
use crate::{objects::client, stdout_of};

const WITHIN: Duration = Duration::from_secs(120);

/// A node with the keyspace `shop`, and the project of its plugin.
pub struct Shop {
    pub node: Node,
    pub project: Project,
}

impl Shop {
    fn start(members: &str, options: &str) -> Self {
        let shop =
            Shop { node: NodeOptions::new().shards(1).start(), project: Project::new("shop") };
        shop.upload("1.0.0", members);
        client(&shop.node.endpoint(), &format!("keyspace create shop --plugin shop {options}"));
        shop
    }

    fn upload(&self, version: &str, members: &str) {
        self.upload_source(
            version,
            &format!(
                "import {{ type Cx, type Int, type Options, Table }} from 'raftkv-plugin';\n\
             export type Used = [Int, Options];\nexport default class Shop {{ {members} }}"
            ),
        );
    }

    pub fn upload_source(&self, version: &str, source: &str) {
        self.project.write(source);
        let path = self.project.folder.join("package.json");
        let mut package: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        package["version"] = version.into();
        fs::write(path, package.to_string()).unwrap();
        stdout_of(&mut self.project.tool("build"));
        let module = self.project.folder.join("target/shop.wasm");
        let ran = cli::run(&self.node.endpoint(), ["plugin", "upload", module.to_str().unwrap()]);
        assert_eq!(ran.code, 0, "{ran:?}");
    }

    pub fn try_call(&self, path: &str, arguments: &Value) -> Result<Value, String> {
        let (target, body) = (format!("/ks/shop/objects/{path}"), arguments.to_string());
        let response = self.node.http().request("POST", &target, body.as_bytes()).unwrap();
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    }

    pub fn call(&self, path: &str, arguments: &Value) -> Value {
        self.try_call(path, arguments).unwrap()
    }

    /// All that `raft-kv-client plugin` prints.
    pub fn plugin(&self, words: &str) -> Result<String, String> {
        let ran =
            cli::run(&self.node.endpoint(), format!("--keyspace shop plugin {words}").split(' '));
        let said = ran.text() + &ran.stderr;
        if ran.code == 0 { Ok(said) } else { Err(said) }
    }

    fn rows(&self) -> String {
        self.plugin("rows --limit 10000").unwrap()
    }

    /// Activates 2.0.0 on the only shard as a canary, and makes that fail after `meanwhile`.
    fn fail_canary(&self, meanwhile: impl FnOnce()) -> String {
        let cluster = self.node.http().get("/admin/cluster").unwrap().json();
        let shard =
            cluster["shards"].as_array().unwrap().iter().find(|shard| shard["keyspace"] == "shop");
        let words = format!(
            "activate shop 2.0.0 --allow-breaking --canary {} --canary-time 2m",
            shard.unwrap()["shard_id"].as_str().unwrap()
        );
        thread::scope(|scope| {
            let activation = scope.spawn(|| self.plugin(&words));
            wait_for("the switch", WITHIN, || {
                (activation.is_finished() || self.call("a/unit", &json!({})) == 100).then_some(())
            });
            meanwhile();
            self.try_call("a/crash", &json!({})).unwrap_err();
            activation.join().unwrap().unwrap_err()
        })
    }
}

#[track_caller]
fn assert_says(said: &str, all: &[&str]) {
    for words in all {
        assert!(said.contains(words), "{words:?} is not in:\n{said}");
    }
}

/// Prices in euros, or with a step in cents. That cannot convert a negative one.
fn prices(is_gradual: Option<bool>) -> String {
    let (unit, options) = is_gradual.map_or((1, String::new()), |is_gradual| {
        (100, format!(
            "static options: Options = {{ layout: 2, steps: [{{ layout: 2, gradual: {is_gradual},
               up: (row) => row.table('prices', (euros: number) => euros < 0 ? 'debt' : Math.round(euros * 100)),
               down: (row) => row.table('prices', (cents: number) => cents / 100) }}] }};"
        ))
    });
    format!(
        "{options} private prices = new Table<Int, number>();
         stock(cx: Cx, count: Int, euros: number): void {{ for (let i = 0; i < count; i++) this.prices.set(i, euros * {unit}); }}
         sum(): number {{ return [...this.prices.values()].reduce((sum, price) => sum + price, 0) / {unit}; }}
         unit(): Int {{ return {unit}; }}
         crash(): void {{ throw new Error('on purpose'); }}"
    )
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_row_that_cannot_be_converted_refuses_the_upgrade_before_any_shard_switches() {
    let shop = Shop::start(&prices(None), "--shards 4");
    shop.upload("2.0.0", &prices(Some(false)));
    shop.upload("2.1.0", &prices(Some(true)));
    let stock =
        |key, euros| shop.call(&format!("{key}/stock"), &json!({"count": 1, "euros": euros}));
    (0..16).for_each(|key| drop(stock(key, 0.004)));
    for version in ["2.0.0", "2.1.0"] {
        for key in 0..6 {
            stock(key, -1.0);
            let (before, said) =
                (shop.rows(), shop.plugin(&format!("activate shop {version} --allow-breaking")));
            assert_eq!(shop.rows(), before);
            assert_says(&said.unwrap_err(), &["cannot be converted"]);
            stock(key, 0.004);
        }
        let said = shop.plugin(&format!("activate shop {version}")).unwrap_err();
        assert_says(
            &said,
            &["`down` does not give back rows of the table prices", "0.004 returns as 0"],
        );
    }
    assert!(!shop.node.stderr().contains("instead of shop"), "a shard has switched");
    assert_says(
        &shop.plugin("activate shop 2.1.0 --allow-breaking").unwrap(),
        &["0.004 returns as 0"],
    );
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn a_failed_canary_is_undone_at_any_size_and_says_if_that_loses_values() {
    const OBJECTS: usize = 300;
    let shop = Shop::start(&prices(None), "--slots 1");
    shop.upload("2.0.0", &prices(Some(true)));
    shop.call("a/stock", &json!({"count": 1, "euros": 0.004}));
    let conversions = || shop.node.stderr().matches("is converted to layout 2").count();
    let converted =
        |count| wait_for("the conversion", WITHIN, || (conversions() == count).then_some(()));
    assert_says(
        &shop.fail_canary(|| converted(1)),
        &["partly", "is not as it was", "0.004 returns as 0"],
    );

    for key in 0..OBJECTS {
        shop.call(&format!("{key}/stock"), &json!({"count": 500, "euros": 1.25}));
    }
    let said = shop.fail_canary(|| converted(2));
    assert!(said.contains("on purpose") && !said.contains("partly"), "{said}");
    assert_eq!(shop.call("a/unit", &json!({})), 1);
    for key in 0..OBJECTS {
        assert_eq!(shop.call(&format!("{key}/sum"), &json!({})), 625, "{key}");
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn what_a_step_leaves_out_a_changed_step_and_the_breaks_of_a_rollback_are_named() {
    let first = "private balance = 0; private points = 0;
        private people = new Table<string, { phone?: string }>();
        private items = new Table<Int, { qty: number }>();
        fill(cx: Cx): void {
          [this.balance, this.points] = [12, 500];
          this.people.set('ada', { phone: '1' });
          for (let i = 0; i < 40; i++) this.items.set(i, { qty: i === 26 ? 1.5 : 1 });
          cx.timer('due').after(1e9, this.charge, 12);
        }
        private charge(cx: Cx, euros: number): void { this.balance -= euros; }";
    let step = |name: &str, factor: u32| {
        format!(
            "static options: Options = {{ layout: 2, steps: [{{ layout: 2,
               up: (row) => row.field('{name}', (n: number) => n * {factor}),
               down: (row) => row.field('{name}', (n: number) => n / {factor}) }}] }};"
        )
    };
    let shop = Shop::start(first, "--slots 1");
    shop.call("a/fill", &json!({}));
    let careless = first
        .replace("points", "credits")
        .replace("phone", "mobile")
        .replace("qty: number", "qty: Int");
    shop.upload("2.0.0", &(step("ballance", 100) + &careless));
    assert_says(
        &shop.plugin("activate shop 2.0.0 --dry-run").unwrap_err(),
        &[
            "`up` of step 2 names the field ballance",
            "the field points would be ignored",
            "the member phone in a row of the table people would be ignored",
            "a row of the table items cannot be read at qty (1 row",
            "a stored row of items has changed at qty, and no step converts it",
        ],
    );

    let wider = first.replace("qty: number", "qty: number | 'none'")
        + "sellOut(cx: Cx): void { this.items.set(0, { qty: 'none' }); cx.timer('again').after(1e9, this.sellOut); }";
    shop.upload("2.1.0", &(step("balance", 100) + &wider));
    assert_says(
        &shop.plugin("activate shop 2.1.0 --allow-breaking").unwrap(),
        &["timers will pass to charge"],
    );
    shop.call("a/sellOut", &json!({}));
    shop.upload("2.2.0", &(step("balance", 1000) + &wider));
    let before = shop.rows();
    for (words, expected) in [
        ("activate shop 2.0.0", &["step 2 was changed after it ran (field ballance)"][..]),
        ("activate shop 2.2.0", &["step 2 was changed after it ran, and gives other values"]),
    ] {
        assert_says(&shop.plugin(words).unwrap_err(), expected);
    }
    assert_says(
        &shop.plugin("rollback shop --dry-run").unwrap(),
        &[
            "items cannot be read at qty",
            "would fail to call sellOut (1 row",
            "the method sellOut is removed",
        ],
    );
    assert_eq!(shop.rows(), before);
    assert_says(&shop.plugin("rollback shop").unwrap(), &["warning", "would fail to call sellOut"]);
}
