//! An enum's values keep their meaning across a switch, or that is a break.

use raft_kv_interface::{Holder, Interface};
use serde_json::{Map, Value, json};

/// As the TypeScript builder writes `enum { … }` without initialisers.
fn counted(names: &str) -> Value {
    let member = |(number, name): (usize, &str)| json!({"type": "integer", "const": number, "x-raftkv-names": {name: number}, "x-raftkv-counted": true});
    json!({"anyOf": Vec::from_iter(names.split(' ').enumerate().map(member))})
}

fn valued(names: Value) -> Value {
    let values = Vec::from_iter(names.as_object().unwrap().values());
    json!({"enum": values, "x-raftkv-names": names})
}

/// A version that has the enum in every carrier.
fn version(status: &Value, change: impl FnOnce(&mut Value)) -> Interface {
    let (one, nothing) = (json!({"$ref": "#/$defs/Status"}), json!({"type": "null"}));
    let arguments = json!([{"name": "status", "required": true, "schema": one}]);
    let history = json!({"type": "array", "items": {"anyOf": [one, nothing]}});
    let mut json = json!({
        "format": 1, "name": "Shop", "layout": 1,
        "methods": [
            {"name": "swap", "kind": "command", "result": one, "arguments": arguments},
            {"name": "expire", "kind": "timer", "timer": true, "result": nothing, "arguments": arguments},
        ],
        "workflows": [{"name": "ship", "result": one, "arguments": arguments}],
        "signals": {"moved": one},
        "events": {"type": "object", "additionalProperties": one},
        "fields": {"last": one},
        "tables": {"orders": {
            "key": {"type": "string"},
            "namedKey": one,
            "value": {"type": "object", "properties": {"history": history, "sum": {"type": "integer"}}},
        }},
        "$defs": {"Status": status},
    });
    change(&mut json);
    Interface::parse(json.to_string().as_bytes()).unwrap()
}

fn breaks(old: &Value, new: &Value) -> Vec<String> {
    version(old, |_| ()).broken_by(&version(new, |_| ()))
}

const CARRIERS: [&str; 10] = [
    "the argument status of swap",
    "the result of swap",
    "the argument status of expire",
    "the argument status of the workflow ship",
    "the result of the workflow ship",
    "an event",
    "the signal \"moved\"",
    "the stored field last",
    "a stored row of orders",
    "a key of the table orders",
];

#[track_caller]
fn assert_in_all_carriers(found: &[String], problem: &str) {
    let is_each = found
        .iter()
        .zip(CARRIERS)
        .all(|(line, what)| line.starts_with(what) && line.contains(problem));
    assert!(is_each && found.len() == CARRIERS.len(), "{found:#?}");
}

#[test]
fn a_value_that_stands_for_another_member_is_a_break_in_every_carrier() {
    let old = counted("New Paid Sent");
    assert_in_all_carriers(&breaks(&old, &counted("New Sent Paid")), "Paid was 1 and is now 2");
    assert_in_all_carriers(
        &breaks(&old, &counted("New Lost Paid Sent")),
        "Paid was 1 and is now 2",
    );
    assert_in_all_carriers(&breaks(&old, &counted("New Paid Lost")), "2 was Sent and is now Lost");
    let [one, other] = [json!({"A": "a", "B": "b"}), json!({"A": "b", "B": "a"})].map(valued);
    assert_in_all_carriers(&breaks(&one, &other), r#"A was "a" and is now "b""#);
    assert!(breaks(&old, &counted("New Sent Paid"))[8].contains("changed at history: Paid"));
}

#[test]
fn values_that_keep_their_members_are_no_break() {
    for (old, new) in [
        (counted("New Paid"), valued(json!({"Paid": 1, "New": 0}))),
        (counted("New Paid"), valued(json!({"New": 0, "Paid": 1, "Settled": 1}))),
        (valued(json!({"New": 0, "Paid": 1, "Settled": 1})), counted("New Settled")),
        (valued(json!({"Paid": "paid"})), valued(json!({"Settled": "paid"}))),
    ] {
        assert_eq!(breaks(&old, &new), [""; 0]);
    }
}

#[test]
fn a_version_without_names_is_followed_only_by_written_numbers() {
    let unnamed =
        json!({"anyOf": [{"type": "integer", "const": 0}, {"type": "integer", "const": 1}]});
    assert_in_all_carriers(
        &breaks(&unnamed, &counted("New Paid")),
        "write out each member's number",
    );
    assert_eq!(breaks(&unnamed, &valued(json!({"New": 0, "Paid": 1}))), [""; 0]);
    assert_eq!(breaks(&counted("New Paid"), &unnamed), [""; 0]);
}

#[test]
fn the_tags_of_a_union_and_the_keys_of_a_map_are_compared() {
    let tagged = |names: [&str; 2]| {
        let case = |(name, tag): (&str, &str)| json!({"type": "object", "properties": {"kind": valued(json!({name: tag}))}});
        json!({"oneOf": Vec::from_iter(names.into_iter().zip(["a", "b"]).map(case))})
    };
    assert_in_all_carriers(&breaks(&tagged(["A", "B"]), &tagged(["B", "A"])), "kind: A was");
    let [old, new] = ["New Paid", "Paid New"].map(|names| {
        let names =
            Map::from_iter(names.split(' ').zip(0_u8..).map(|(name, at)| (name.into(), at.into())));
        version(&json!(true), |json| json["$defs"]["Key"] = valued(names.into()))
    });
    assert_eq!(old.broken_by(&new), ["the enum Key has changed: New was 0 and is now 1"]);
}

#[test]
fn a_step_has_to_move_the_values_of_each_row_that_it_converts() {
    let old = version(&counted("New Paid Sent"), |_| ());
    let new = version(&counted("New Sent Paid"), |json| {
        let calls = json!([["table", "orders"], ["field", "last"]]);
        json["layout"] = 2.into();
        json["steps"] = json!([{"layout": 2, "up": calls, "down": calls}]);
        json["pending"] =
            json!([{"layout": 2, "of": "", "part": "signal", "name": "moved", "argument": ""}]);
    });
    assert!(
        old.broken_by(&new).iter().all(|line| !line.contains("stored") && !line.contains("signal"))
    );
    assert!(old.moves_stored_names(&new) && !old.moves_stored_names(&old));
    let misread = |holder, before: &str, after: &str| {
        old.misread_in(&new, holder, [before, after].map(str::as_bytes))
    };
    let (orders, row) = (Holder::Table("orders"), r#"{"history":[0,null,1],"sum":1}"#);
    assert_eq!(misread(orders, row, r#"{"history":[0,null,2],"sum":1}"#), [""; 0]);
    assert_eq!(
        misread(orders, row, r#"{"history":[0,null,1],"sum":100}"#),
        ["a row of the table orders would be misread at history: Paid was 1 and is now 2"]
    );
    assert_eq!(
        misread(Holder::Fields, r#"{"last":2}"#, r#"{"last":2}"#),
        ["the field last would be misread: Sent was 2 and is now 1"]
    );
}
