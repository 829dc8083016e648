//! An edit is stored or refused, and a version keeps the members of another.

use std::time::Duration;

use raft_kv_tests::{NodeOptions, cli, wait_for};

use super::Project;
use crate::stdout_of;

const SOURCE: &str = include_str!("state.ts");

/// The steps of one command on a new row, and a part of its refusal or of the row after it.
const EDITS: [(&str, &str); 21] = [
    ("direct", "1/ba1/1/0"),
    ("helper", "1/ba/1/0"),
    ("function", "1/ba/1/0"),
    ("assign", "5/ba/1/0"),
    ("sort", "0/ab/1/0"),
    ("length", "0//1/0"),
    ("date", "0/ba/20/0"),
    ("tuple", "0/ba/1/1"),
    ("iterate", "1/ba/1/0"),
    ("helper,iterate,helper,sort", "3/ab/1/0"),
    ("helper,set", "0/ba/1/0"),
    ("set,other,helper,date", "10/ba/20/0"),
    ("set,date", "0/ba/20/0"),
    ("helper,delete", "not_found"),
    ("iterate,clear", "not_found"),
    ("helper,field,end", "not_found"),
    ("nan", "the value for accounts is not of its type"),
    ("cut", "cut an emoji in half"),
    ("end,set", "after `cx.delete()`"),
    ("end,helper", "after `cx.delete()`"),
    ("end,field", "after `cx.delete()`"),
];

/// Calls, each with a part of its outcome.
const CALLS: [(&str, &str); 16] = [
    ("identity", "the field id starts as a random value"),
    ("timers", "0 rang"),
    ("open", "null"),
    ("sneak", "a query cannot change a row of the table accounts"),
    ("token", "a query has no random numbers"),
    ("dice", "a query has no random numbers"),
    ("redeem coupon=TEN", "undefined"),
    ("redeem", "TEN"),
    ("redeem", "undefined"),
    (r#"order order={"lines":[],"adress":"x"}"#, "the unknown member adress"),
    (r#"put at=2030-01-01T00:00:00Z value={"id":-1234567890123456789}"#, "null"),
    ("put at=2030-01-01T00:00:00Z amount=20000000000000000", "-1234567890123456789"),
    ("put at=2030-01-01T00:00:00.000000Z", "20000000000000000"),
    ("put at=2030-01-01T00:00:00Z amount=9007199254740993", "a number that is not rounded"),
    ("put at=2030-01-01T00:00:00.0001Z", "finer than a millisecond"),
    ("arm count=200", "null"),
];

/// The same for version 2.
const LATER_CALLS: [(&str, &str); 3] = [
    ("trial", "the field ends starts as a random value or a time"),
    ("account", "0/ba/1/0"),
    (
        r#"order order={"address":"home","lines":[{"sku":"a","count":1,"note":"A"},{"sku":"b","count":1,"note":"B"}]}"#,
        "null",
    ),
];

#[test]
#[ignore = "needs other tools: make test-tools"]
fn edits_are_stored_or_refused_and_a_rollback_keeps_unknown_members() {
    let (node, project) = (NodeOptions::new().shards(1).start(), Project::new("state"));
    let endpoint = node.endpoint();
    let deploy = format!("deploy --endpoints {endpoint} --canary-time 1s");
    let run = |words: &str| {
        let ran = cli::run(&endpoint, format!("--keyspace state {words}").split(' '));
        (ran.text() + &ran.stderr).replace(['"', '\\'], "")
    };
    let call = |words: &str| run(&format!("object call {words}"));
    let mut wrong = Vec::new();
    let mut expect = |what: &str, said: &str, part: &str| {
        wrong.extend((!said.contains(part)).then(|| format!("{what}: no {part:?} in {said}")));
    };

    project.write(SOURCE);
    stdout_of(&mut project.tool(&deploy));
    for (how, part) in EDITS {
        call("b open");
        expect(how, &(call(&format!("b edit how={how}")) + &call("b account")), part);
    }
    CALLS.iter().for_each(|(words, part)| expect(words, &call(&format!("a {words}")), part));
    let rung = || Some(call("a timers")).filter(|said| said.contains("200 rang"));
    expect("timers", &wait_for("the timers", Duration::from_secs(120), rung), " 1 in one memory");
    let identity = call("a identity");
    assert_ne!(identity, call("b identity"));

    project.write(&SOURCE.replace("// Version 2: ", ""));
    project.edit("package.json", "0.1.0", "0.2.0");
    stdout_of(&mut project.tool(&deploy));
    LATER_CALLS.iter().for_each(|(words, part)| expect(words, &call(&format!("a {words}")), part));
    assert_eq!((call("a identity"), call("a trial")), (identity, call("a trial")));

    // Its timer fails until the rollback.
    call(r#"planned plan order={"address":"away","lines":[{"sku":"late","count":1}]}"#);

    run("plugin rollback state");
    let has_fired = || run("object show planned --table orders").contains("late").then_some(());
    wait_for("the later version's timer", Duration::from_secs(120), has_fired);
    expect("rollback", &call("a trial"), "no method");
    call("a reorder");
    let shown = cli::run(&endpoint, "--output json --keyspace state object show a".split(' '));
    let shown = shown.json().remove(0);
    let line = |sku: &str, count| serde_json::json!({"sku": sku, "count": count, "note": sku.to_uppercase()});
    for (order, lines) in [
        (&shown["fields"]["last"], vec![line("b", 1)]),
        (&shown["tables"]["orders"]["rows"][0]["value"], vec![line("b", 7), line("a", 7)]),
    ] {
        let is_kept = *order == serde_json::json!({"address": "home", "lines": lines});
        wrong.extend((!is_kept).then(|| format!("after the rollback: {order}")));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
