//! Work under way across a step, and the values that a rollback could not read.

use raft_kv_interface::{Finding, FindingKind, Interface, Numbers};
use serde_json::{Value, json};

fn version(change: impl FnOnce(&mut Value)) -> Interface {
    let (number, nothing) = (json!({"type": "integer"}), json!({"type": "null"}));
    let sum = json!([{"name": "sum", "required": true, "schema": number}]);
    let mut json = json!({
        "format": 1, "name": "Account", "layout": 1,
        "methods": [
            {"name": "credit", "kind": "timer", "message": true, "result": number, "arguments": sum},
            {"name": "expire", "kind": "timer", "timer": true, "result": number, "arguments": sum},
            {"name": "add", "kind": "command", "result": nothing, "arguments": sum},
        ],
        "workflows": [{"name": "hold", "result": nothing, "arguments": []}],
        "fields": {"cash": number, "state": {"enum": ["new", "paid"]}},
    });
    change(&mut json);
    Interface::parse(json.to_string().as_bytes()).unwrap()
}

/// Layout 2, whose step converts a field. Each declaration is a part, a name and an argument.
fn stepped(field: &str, pending: &[[&str; 3]]) -> Interface {
    let declared = |[part, name, argument]: &[&str; 3]| json!({"layout": 2, "of": "", "part": part, "name": name, "argument": argument});
    version(|json| {
        json["layout"] = 2.into();
        json["steps"] =
            json!([{"layout": 2, "up": [["field", field]], "down": [["field", field]]}]);
        json["pending"] = pending.iter().map(declared).collect();
    })
}

#[track_caller]
fn assert_found(found: &[Finding], expected: &[&str]) {
    let is_each = found.iter().zip(expected).all(|(one, words)| one.text.contains(words));
    assert!(is_each && found.len() == expected.len(), "{found:#?}");
}

const SUM: [&str; 3] = ["argument", "credit", "sum"];

#[test]
fn numbers_are_named_until_each_is_converted_or_declared() {
    let old = version(|_| ());
    let all =
        ["messages will pass to credit (sum)", "credit returns", "timers will pass to expire"];
    for (new, seen, expected) in [
        (stepped("cash", &[]), &[][..], &all[..]),
        (stepped("state", &[]), &[], &[]),
        (stepped("state", &[]), &[String::new()], &all),
        (stepped("state", &[SUM, ["unchanged", "credit", ""]]), &[], &all[1..]),
        (
            stepped("cash", &[SUM, ["unchangedResult", "credit", ""], ["unchanged", "expire", ""]]),
            &[],
            &[],
        ),
    ] {
        assert_found(&Numbers::between(&old, &new, seen).in_types(), expected);
        assert_found(&Numbers::between(&new, &old, seen).in_types(), expected);
    }
    assert!(Numbers::between(&old, &stepped("state", &[]), &[]).doubt().is_some());
}

#[test]
fn signals_with_computed_names_are_found_in_journals() {
    let journal = br#"{"signals":[["kept","[4]"],["go","true"],["known","1"]],
        "steps":[{"kind":"signal","target":"awaited","end":null},{"kind":"signal","target":"taken","end":[9,{"done":{"text":"4"}}]}]}"#;
    let (old, new) = (version(|_| ()), stepped("cash", &[["signal", "known", ""]]));
    assert_found(
        &Numbers::between(&old, &new, &[]).in_journal(None, journal),
        &["awaited", "kept", "taken"],
    );
}

#[test]
fn a_conversion_that_cannot_work_is_a_break() {
    let (old, new) = (version(|_| ()), stepped("cash", &[SUM]));
    assert_found(&old.breaks_in(&new), &[]);
    for (pending, expected) in [
        (&[["argument", "credit", "amount"]][..], "which neither version has"),
        (&[["result", "credit", ""]], "which is no workflow"),
        (&[["argument", "add", "sum"]], "this public method"),
        (&[SUM, SUM], "twice"),
    ] {
        assert_found(&old.breaks_in(&stepped("cash", pending)), &[expected]);
    }
    assert_found(&new.breaks_in(&stepped("cash", &[SUM, ["unchanged", "expire", ""]])), &[]);
    let timer = ["argument", "expire", "sum"];
    assert_found(&new.breaks_in(&stepped("cash", &[SUM, timer])), &["does not run again"]);
    let without_step = version(|json| json["layout"] = 3.into());
    assert_found(&stepped("cash", &[SUM, timer]).breaks_in(&without_step), &["would misread"]);
}

#[test]
fn a_message_fits_a_version_that_has_its_layout_and_arguments() {
    let versions = [version(|_| ()), stepped("cash", &[SUM])];
    for (message, expected) in [
        (r#"credit {"sum":4}"#, [true, true]),
        (r#"credit {"sum":0.5}"#, [false, true]),
        (r#"credit {"sum":4,"$layout":2}"#, [false, true]),
        (r#"credit {"sum":4,"memo":""}"#, [false, false]),
        (r#"expire {"sum":4}"#, [false, false]),
        (r#"Stock.credit {"sum":4}"#, [false, false]),
    ] {
        let fits = versions.each_ref().map(|one| one.refused_message(message.as_bytes()).is_none());
        assert_eq!(fits, expected, "{message}");
    }
}

#[test]
fn wider_types_are_warnings_and_no_breaks() {
    let old = version(|_| ());
    let new = version(|json| {
        json["fields"]["state"]["enum"] = json!(["new", "paid", "review"]);
        json["fields"]["note"] = json!({"type": "string"});
        for method in [0, 2] {
            let memo = json!({"name": "memo", "required": false, "schema": true});
            json["methods"][method]["arguments"].as_array_mut().unwrap().push(memo);
        }
    });
    assert_found(&old.breaks_in(&new), &[]);
    assert_found(
        &old.widened_in(&new),
        &["memo in messages for credit", "new values of the field state"],
    );
}

#[test]
fn public_methods_and_test_kits_get_a_break_only_for_work_that_waits() {
    let old = version(|json| json["methods"][2]["timer"] = true.into());
    let new = stepped("cash", &[SUM, ["unchangedResult", "credit", ""]]);
    for (waiting, has_clients, expected) in [
        ("", true, &["expire"][..]),
        ("add", true, &["expire", "add"]),
        ("", false, &[]),
        ("expire", false, &["expire"]),
    ] {
        let mut found =
            Numbers::between(&old, &new, &[]).judged(&[waiting.to_owned()], has_clients);
        assert_eq!(found.len(), 2);
        found.retain(|one| one.kind != FindingKind::Warning);
        assert_found(&found, expected);
    }
}

#[test]
fn a_result_is_converted_in_parents_or_the_switch_breaks() {
    let [older_sdk, present] = [false, true].map(|in_parents| {
        version(|json| {
            json["layout"] = 2.into();
            json["steps"] = json!([{"layout": 2, "up": [], "down": []}]);
            json["pending"] = json!([{"layout": 2, "of": "", "part": "result", "name": "hold", "argument": "", "inParents": in_parents}]);
        })
    });
    let (first, without_step) = (version(|_| ()), version(|json| json["layout"] = 3.into()));
    assert_found(&first.breaks_in(&present), &[]);
    assert_found(&first.breaks_in(&older_sdk), &["not in the runs that await it"]);
    assert_found(&older_sdk.breaks_in(&older_sdk), &[]);
    assert_found(&older_sdk.breaks_in(&present), &["sends to a parent unconverted"]);
    assert_found(&present.breaks_in(&without_step), &["would misread"]);
    let refuses = |message: &[u8]| [&first, &present].map(|one| one.refuses_result(message));
    assert_eq!(
        [refuses(b"$ended []\n1"), refuses(b"$layout 2 $ended []\n1")],
        [[false; 2], [true, false]]
    );
}
