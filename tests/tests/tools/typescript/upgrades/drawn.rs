//! Random changes of a schema: each keeps every value through an upgrade and a rollback under writes, or is
//! named before anything changes.
//!
//! A build takes seconds, so one version has many changes, each to a field or a table of its own. Those that
//! are named get corrected, as an author would do, and all others go live as they were drawn.

use std::{
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use super::Shop;

const PARTS: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    None,
    Add,
    Remove,
    Rename,
    Retype,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Step {
    Right,
    Missing,
    Misspelt,
    Rounding,
    WrongDown,
}

/// The field `pNN`, or for an odd number that member in the rows of the table `pNNs`.
#[derive(Clone, Copy, Debug)]
struct Part {
    number: usize,
    change: Change,
    step: Step,
}

impl Part {
    fn name(self) -> String {
        format!("p{:02}", self.number)
    }

    fn is_field(self) -> bool {
        self.number.is_multiple_of(2)
    }

    /// Its declaration, a statement that stores `n`, and an expression that reads that.
    fn code(self) -> [String; 3] {
        let old = self.name();
        let name = match self.change {
            Change::Rename => format!("{old}new"),
            Change::Remove => format!("{old}other"),
            _ => old.clone(),
        };
        let (kind, value) =
            if self.change == Change::Retype { ("string", "String(n)") } else { ("number", "n") };
        let added = |text: &str| {
            if self.change == Change::Add { format!("{old}more{text}") } else { String::new() }
        };
        match self.is_field() {
            true => [
                format!("{name}?: {kind}; {}", added(" = 0;")),
                format!("this.{name} = {value};"),
                format!("Number(this.{name} ?? -1),"),
            ],
            false => [
                format!("{old}s = new Table<Int, {{ {name}?: {kind}; {} }}>();", added(": number")),
                format!("this.{old}s.set(0, {{ {name}: {value}, {} }});", added(": 0")),
                format!("Number(this.{old}s.get(0)?.{name} ?? -1),"),
            ],
        }
    }

    /// Its statements in `up` and in `down`.
    fn steps(self) -> [String; 2] {
        let old = self.name();
        let named = if self.step == Step::Misspelt { format!("{old}typo") } else { old.clone() };
        let new = if self.change == Change::Rename { format!("{old}new") } else { old.clone() };
        let up = if self.step == Step::Rounding { "Math.round(v)" } else { "v" };
        let up =
            if self.change == Change::Retype { format!("String({up})") } else { up.to_owned() };
        let down = if self.step == Step::WrongDown { "Number(v) * 2" } else { "Number(v)" };
        let more = if self.change == Change::Add { format!("{old}more: 0") } else { String::new() };
        let convert = |from: &str, to: &str, value: &str, more: &str| match self.is_field() {
            true => format!(
                "row.field('{from}', (v: any) => {value}); row.renameField('{from}', '{to}');"
            ),
            false => format!(
                "row.table('{old}s', ({{ {from}: v, ...rest }}: any) => ({{ ...rest, {to}: {value}, {more} }}));"
            ),
        };
        match (self.change, self.step) {
            (Change::None, _) | (_, Step::Missing) => Default::default(),
            (Change::Remove, _) if self.is_field() => {
                [format!("row.removeField('{named}');"), String::new()]
            }
            (Change::Remove, _) => [convert(&named, &named, "undefined", ""), String::new()],
            _ => [convert(&named, &new, &up, &more), convert(&new, &old, down, "")],
        }
    }
}

fn source(parts: &[Part], is_gradual: Option<bool>) -> String {
    let [members, writes, reads] =
        [0, 1, 2].map(|at| String::from_iter(parts.iter().map(|part| part.code()[at].clone())));
    let [up, down] =
        [0, 1].map(|at| String::from_iter(parts.iter().map(|part| part.steps()[at].clone())));
    let options = is_gradual.map_or_else(String::new, |is_gradual| {
        format!("static options: Options = {{ layout: 2, steps: [{{ layout: 2, gradual: {is_gradual}, up: (row) => {{ {up} }}, down: (row) => {{ {down} }} }}] }};")
    });
    format!(
        "{options} {members} put(cx: Cx, n: number): void {{ {writes} }} all(): number[] {{ return [{reads}]; }}"
    )
}

/// Objects 0 to `written` - 1 have their number and a quarter in each part.
struct Writer<'a> {
    shop: &'a Shop,
    written: AtomicU32,
}

impl Writer<'_> {
    fn write(&self) {
        let key = self.written.fetch_add(1, Ordering::Relaxed);
        self.shop.call(&format!("{key}/put"), &json!({ "n": f64::from(key) + 0.25 }));
    }

    fn switch_and_verify(&self, words: &str, parts: &[Part]) {
        thread::scope(|scope| {
            let switching = scope.spawn(|| self.shop.plugin(words).unwrap());
            while !switching.is_finished() && self.written.load(Ordering::Relaxed) < 300 {
                self.write();
                thread::sleep(Duration::from_millis(50));
            }
        });
        self.write();
        for key in 0..self.written.load(Ordering::Relaxed) {
            let expected = Value::from(vec![f64::from(key) + 0.25; PARTS]);
            assert_eq!(
                self.shop.call(&format!("{key}/all"), &json!({})),
                expected,
                "{words}: {parts:?}"
            );
        }
    }
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn each_change_keeps_every_value_or_is_named_before_anything_changes() {
    let mut random = raft_kv_tests::generator();
    let mut parts = Vec::from_iter((0..PARTS).map(|number| Part {
        number,
        change: Change::None,
        step: Step::Right,
    }));
    let shop = Shop::start(&source(&parts, None), "--shards 2");
    let writer = Writer { shop: &shop, written: AtomicU32::new(0) };
    (0..8).for_each(|_| writer.write());
    let mut versions = (0..).map(|patch| format!("2.0.{patch}"));
    for is_gradual in [false, true] {
        for part in &mut parts {
            part.change = *[Change::Add, Change::Remove, Change::Rename, Change::Retype]
                .choose(&mut random)
                .unwrap();
            part.step =
                *[Step::Right, Step::Missing, Step::Misspelt, Step::Rounding, Step::WrongDown]
                    .choose(&mut random)
                    .unwrap();
        }
        let before = shop.rows();
        let version = loop {
            let version = versions.next().unwrap();
            shop.upload(&version, &source(&parts, Some(is_gradual)));
            let (Ok(said) | Err(said)) = shop.plugin(&format!("activate shop {version} --dry-run"));
            assert_eq!(shop.rows(), before);
            // Samples of rows have the names in quotes.
            let named = Vec::from_iter(
                parts.iter_mut().filter(|part| said.contains(&format!(" {}", part.name()))),
            );
            if named.is_empty() {
                break version;
            }
            for part in named {
                assert!(
                    part.step != Step::Right || part.change == Change::Remove,
                    "a false alarm for {part:?}: {said}"
                );
                part.step = Step::Right;
                if part.change == Change::Remove {
                    part.change = Change::None;
                }
            }
        };
        writer.switch_and_verify(&format!("activate shop {version}"), &parts);
        writer.switch_and_verify("rollback shop", &parts);
    }
}
