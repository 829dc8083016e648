//! A bank goes from euros to cents while drawn payments are under way in every carrier, on several shards: through
//! a failed canary, an upgrade and a rollback. Each balance stays right, or the switch is refused first.

use std::{fs, path::PathBuf, thread, time::Duration};

use raft_kv_tests::{Node, NodeOptions, cli, wait_for};
use rand::{RngExt, rngs::StdRng, seq::SliceRandom};
use serde_json::{Value, json};

use super::{Language, client, edit, refusal, tool};
use crate::stdout_of;

const WITHIN: Duration = Duration::from_secs(120);
const ACCOUNTS: usize = 12;
const WAYS: [&str; 8] = [
    "message",
    "delayed",
    "timer",
    "callback",
    "delayed callback",
    "dead letter",
    "run",
    "transaction",
];
/// The calls in the step's `pending`, each with the words by which the check misses it.
const DECLARATIONS: [(&str, &str); 7] = [
    (r#"work.argument("credit", "sum", up, down);"#, "messages will pass to credit"),
    (r#"work.argument("knock", "sum", up, down);"#, "messages will pass to knock"),
    (r#"work.argument("forward", "sum", up, down);"#, "timers will pass to forward"),
    (r#"work.argument("echoed", "sum", up, down);"#, "replies will pass to echoed"),
    (r#"work.signal("more", up, down);"#, r#"the signal "more" brings"#),
    (r#"work.unchanged("echo"); work.unchanged_result("echo");"#, "echo returns"),
    (
        r#"work.argument("hold", "sum", up, down); work.result("hold", up, down); work.unchanged("hold");"#,
        "runs will pass to hold",
    ),
];

/// The source in euros, or with a step's `pending` and whether it is gradual, in cents.
fn source(language: Language, step: Option<(&str, bool)>) -> String {
    let [rust, typescript] =
        [include_str!("../../../fixtures/bank.rs"), include_str!("../../../fixtures/bank.ts")];
    match (language, step) {
        (Language::Rust, None) => format!("{rust} bank!(1,);"),
        (Language::TypeScript, None) => typescript.to_owned(),
        (Language::Rust, Some((pending, is_gradual))) => format!(
            r#"{rust}
            bank!(100, layout = 2, step(2, of = Account, up = ups, down = downs, pending = pending, {}));
            fn up(sum: i64) -> i64 {{ sum * 100 }}
            fn down(sum: i64) -> i64 {{ sum / 100 }}
            fn ups(row: &mut StoredRow) -> Result {{ row.field("cash", up) }}
            fn downs(row: &mut StoredRow) -> Result {{ row.field("cash", down) }}
            fn pending(work: &mut raft_kv_sdk::object::Pending) {{ {pending} }}"#,
            if is_gradual { "gradual" } else { "" }
        ),
        (Language::TypeScript, Some((pending, is_gradual))) => {
            let unit = "UNIT = 100, up = (n: number) => n * 100, down = (n: number) => Math.trunc(n / 100)";
            let options = format!(
                "Options = {{ layout: 2, steps: [{{ layout: 2, of: Account, gradual: {is_gradual},
                up: (row) => row.field('cash', up), down: (row) => row.field('cash', down),
                pending(work) {{ {pending} }} }}] }}"
            );
            typescript
                .replace("UNIT = 1", unit)
                .replace("Options = {}", &options.replace("_result", "Result"))
        }
    }
}

struct Bank {
    node: Node,
    language: Language,
    project: PathBuf,
}

impl Bank {
    /// Builds version 0.`minor`.0, which follows the one before.
    fn build(&self, minor: u32, step: Option<(&str, bool)>) {
        let (code, manifest) = match self.language {
            Language::Rust => ("src/lib.rs", "Cargo.toml"),
            Language::TypeScript => ("src/index.ts", "package.json"),
        };
        fs::write(self.project.join(code), source(self.language, step)).unwrap();
        let [before, after] = [(minor - 1).max(1), minor].map(|minor| format!("\"0.{minor}.0\""));
        edit(&self.project, manifest, &before, &after);
        stdout_of(&mut tool(&self.project, "build"));
    }

    fn deploy(&self, canary_time: &str) -> std::process::Command {
        let endpoint = self.node.endpoint();
        tool(
            &self.project,
            &format!("deploy target/bank.wasm --endpoints {endpoint} --canary-time {canary_time}"),
        )
    }

    fn run(&self, words: &str) -> String {
        client(&self.node.endpoint(), &format!("--keyspace bank {words}"))
    }

    fn try_call(&self, key: usize, method: &str, arguments: &Value) -> Result<Value, String> {
        let (target, body) = (format!("/ks/bank/objects/{key}/{method}"), arguments.to_string());
        let response = self.node.http().request("POST", &target, body.as_bytes()).unwrap();
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    }

    fn of_all(&self, method: &str) -> Vec<Value> {
        (0..ACCOUNTS).map(|key| self.try_call(key, method, &json!({})).unwrap()).collect()
    }
}

struct Customers<'a> {
    bank: &'a Bank,
    random: StdRng,
    payments: usize,
    expected: [i64; ACCOUNTS],
    /// The account and the arguments that collect each run's result.
    runs: Vec<(usize, Value)>,
}

impl Customers<'_> {
    fn pay(&mut self, way: &str, from: usize, cents: i64) {
        self.payments += 1;
        let id = self.payments.to_string();
        let (to, ms) = (self.random.random_range(0..ACCOUNTS), self.random.random_range(0..8000));
        if way == "transaction" {
            let [debit, credit] = [(from, -cents), (to, cents)]
                .map(|(key, cents)| format!("{key} Account.add cents={cents}"));
            let ran = cli::run(
                &self.bank.node.endpoint(),
                ["--keyspace", "bank", "transact", &debit, &credit],
            );
            assert_eq!(ran.code, 0, "{ran:?}");
        } else {
            let arguments =
                json!({"way": way, "id": id, "to": to.to_string(), "cents": cents, "ms": ms});
            self.bank.try_call(from, "Account.pay", &arguments).unwrap();
        }
        self.runs.extend((way == "run").then(|| (from, json!({"id": id, "to": to.to_string()}))));
        let total = if way == "run" { 5 * cents } else { cents };
        self.expected[from] -= total;
        self.expected[to] += total;
    }

    fn pay_euros(&mut self, rounds: usize) {
        for way in WAYS.repeat(rounds) {
            let (from, euros) =
                (self.random.random_range(0..ACCOUNTS), self.random.random_range(1..90));
            self.pay(way, from, 100 * euros);
            thread::sleep(Duration::from_millis(30));
        }
    }

    /// Pays until a switch has ended. `on_canary` gets an account of the first shard that counts cents.
    fn during(
        &mut self,
        switch: impl FnOnce() -> String + Send,
        on_canary: impl FnOnce(&mut Self, usize),
    ) -> String {
        self.pay_euros(2);
        thread::scope(|scope| {
            let (switching, mut on_canary) = (scope.spawn(switch), Some(on_canary));
            while !switching.is_finished() {
                self.pay_euros(1);
                if let Some(key) = self.bank.of_all("unit").iter().position(|unit| unit == 100)
                    && let Some(on_canary) = on_canary.take()
                {
                    on_canary(self, key);
                }
            }
            switching.join().unwrap()
        })
    }

    fn collect(&mut self, count: usize) {
        for (key, arguments) in self.runs.drain(..count) {
            wait_for("a run's result", WITHIN, || {
                (self.bank.try_call(key, "Account.collect", &arguments).unwrap() == true)
                    .then_some(())
            });
        }
    }
}

fn keeps_each_balance(language: Language) {
    let (folder, mut random) = (tempfile::tempdir().unwrap(), raft_kv_tests::generator());
    match language {
        Language::Rust => super::new_project(folder.path(), "bank"),
        Language::TypeScript => {
            drop(stdout_of(&mut tool(folder.path(), "new bank --lang typescript")))
        }
    }
    let bank = &Bank {
        node: NodeOptions::new().shards(1).start(),
        language,
        project: folder.path().join("bank"),
    };
    fs::remove_dir_all(bank.project.join("tests")).ok();
    fs::remove_file(bank.project.join("commands.txt")).ok();
    bank.build(1, None);
    let endpoint = bank.node.endpoint();
    client(
        &endpoint,
        &format!("plugin upload {}", bank.project.join("target/bank.wasm").display()),
    );
    client(&endpoint, "keyspace create bank --plugin bank --shards 3");

    let (mut declarations, is_gradual) = (DECLARATIONS, random.random());
    declarations.shuffle(&mut random);
    let pending =
        |count| String::from_iter(declarations[..count].iter().map(|(call, _): &(&str, _)| *call));
    let given = random.random_range(1..declarations.len());
    let mut customers =
        Customers { bank, random, payments: 0, expected: [0; ACCOUNTS], runs: Vec::new() };
    customers.pay("dead letter", 0, 700);
    let lossy =
        pending(given).replace(r#""knock", "sum", up, down"#, r#""knock", "sum", down, up"#);
    let mistyped = match language {
        Language::Rust => r#"work.argument("hold", "ms", |ms: f64| ms + 0.5, |ms| ms - 0.5);"#,
        Language::TypeScript => {
            r#"work.argument("hold", "ms", (ms: number) => ms + 0.5, Math.trunc);"#
        }
    };
    bank.build(2, Some((&format!("{lossy}{mistyped}"), is_gradual)));
    let said = refusal(&mut bank.deploy("1s"));
    for (place, (_, words)) in declarations.iter().enumerate() {
        assert_eq!(said.contains(words), place >= given, "{words}: {said}");
    }
    assert_eq!(
        said.contains("lose values on their way to Account.knock"),
        lossy.contains("knock"),
        "{said}"
    );
    assert!(said.contains(r#"gives hold {"ms":123.5} on the way up"#), "{said}");
    bank.build(3, Some((&pending(declarations.len()), is_gradual)));

    let said = customers.during(
        || refusal(&mut bank.deploy("2m")),
        |customers, key| {
            customers.pay_euros(4);
            WAYS.iter().for_each(|way| customers.pay(way, key, 700));
            bank.try_call(key, "crash", &json!({})).unwrap_err();
        },
    );
    assert!(said.contains("on purpose") && !said.contains("partly"), "{said}");
    customers.during(|| stdout_of(&mut bank.deploy("3s")), |_, _| ());
    assert_eq!(bank.of_all("unit"), [100; ACCOUNTS]);
    customers.collect(2);
    customers.during(|| bank.run("plugin rollback bank"), |_, _| ());
    assert_eq!(bank.of_all("unit"), [1; ACCOUNTS]);
    customers.collect(customers.runs.len() / 2);

    // Odd cents have no form in euros, so their messages wait for the other shards.
    customers.during(
        || stdout_of(&mut bank.deploy("5s")),
        |customers, key| {
            for way in WAYS.repeat(3).into_iter().filter(|way| *way != "transaction") {
                customers.pay(way, key, 37);
            }
        },
    );
    let said = bank.run("plugin rollback bank --dry-run");
    assert!(said.contains("would fail to call Account.knock"), "{said}");

    bank.of_all("Account.open");
    customers.collect(customers.runs.len());
    wait_for("the balances", WITHIN, || {
        bank.run("outbox retry --all");
        let balances = bank.of_all("Account.cents");
        println!("{} should become {:?}", json!(balances), customers.expected);
        (balances == customers.expected).then_some(())
    });

    let edited = pending(declarations.len())
        .replace(r#""credit", "sum", up, down"#, r#""credit", "sum", down, up"#);
    bank.build(4, Some((&edited, is_gradual)));
    let said = refusal(&mut bank.deploy("1s"));
    assert!(
        said.contains("`pending` of step 2 was changed after it ran, and converts credit"),
        "{said}"
    );
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn money_under_way_keeps_its_value_in_rust() {
    keeps_each_balance(Language::Rust);
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn money_under_way_keeps_its_value_in_typescript() {
    keeps_each_balance(Language::TypeScript);
}
