//! Reading interfaces, arguments as text, and breaking changes.

use raft_kv_interface::{Holder, Interface};
use serde_json::{Value, json};

fn base() -> Value {
    let named = |name| json!({"$ref": format!("#/$defs/{name}")});
    json!({
        "format": 1, "name": "Show", "layout": 1,
        "methods": [
            {"name": "hold", "kind": "command", "result": named("Seat"), "arguments": [
                {"name": "seat", "required": true, "schema": {"type": "string"}},
                {"name": "count", "required": false, "schema": {"type": ["integer", "null"], "format": "uint32"}},
                {"name": "class", "required": true, "schema": named("Class")},
            ]},
            {"name": "taken", "kind": "query", "errors": [{"name": "shut", "status": 412}], "result": {"type": "null"}, "arguments": []},
            {"name": "release", "kind": "timer", "timer": true, "result": {"type": "null"}, "arguments": []},
        ],
        "fields": {"sold": {"type": "integer", "format": "uint32"}},
        "tables": {"seats": {"key": {"type": "string"}, "value": named("Seat")}},
        "$defs": {
            "Class": {"type": "string", "enum": ["first", "second"]},
            "Seat": {"type": "object", "required": ["who"], "properties": {
                "who": {"type": "string"}, "next": {"anyOf": [named("Seat"), {"type": "null"}]},
            }},
        },
    })
}

fn parse(interface: &Value) -> Result<Interface, String> {
    Interface::parse(interface.to_string().as_bytes())
}

fn breaks(change: impl FnOnce(&mut Value)) -> Vec<String> {
    let mut next = base();
    change(&mut next);
    parse(&base()).unwrap().broken_by(&parse(&next).unwrap())
}

#[test]
fn additions_break_nothing() {
    let found = breaks(|next| {
        next["$defs"]["Class"]["enum"] = json!(["first", "second", "third"]);
        next["$defs"]["Seat"]["properties"]["note"] = json!({"type": ["string", "null"]});
        next["methods"][0]["arguments"][1]["schema"]["format"] = json!("uint64");
        next["methods"][1]["arguments"] =
            json!([{"name": "all", "required": false, "schema": true}]);
        next["methods"][1]["result"] = json!({"type": "string"});
        next["fields"]["more"] = json!(true);
    });
    assert_eq!(found, [""; 0]);
}

#[test]
fn each_kind_of_break_is_named() {
    for (path, value, expected) in [
        ("/methods/1/name", json!("gone"), &["the method taken is removed"][..]),
        ("/methods/1/kind", json!("command"), &["taken is no longer a query"]),
        ("/methods/1/errors/0/status", json!(409), &["taken no longer fails with shut (412)"]),
        ("/methods/2/name", json!("free"), &["timers that are set cannot call release any more"]),
        (
            "/methods/0/arguments/1/required",
            json!(true),
            &["the argument count of hold is now required"],
        ),
        ("/methods/0/arguments/1/name", json!("n"), &["hold no longer takes count"]),
        (
            "/methods/0/arguments/1/schema/format",
            json!("int32"),
            &["the argument count of hold has changed"],
        ),
        ("/$defs/Class/enum", json!(["first"]), &["the argument class of hold has changed"]),
        ("/$defs/Seat/required", json!([]), &["the result of hold has changed at who"]),
        (
            "/$defs/Seat/required",
            json!(["who", "next"]),
            &["a stored row of seats has changed at next, and the layout is still 1"],
        ),
        (
            "/fields",
            json!({}),
            &["the stored field sold is no longer read, and the layout is still 1"],
        ),
        (
            "/tables/seats/key",
            json!({"type": "integer"}),
            &["the keys of the table seats have another type"],
        ),
    ] {
        assert_eq!(breaks(|next| *next.pointer_mut(path).unwrap() = value), expected, "{path}");
    }
    let with_step = breaks(|next| (next["fields"], next["layout"]) = (json!({}), json!(2)));
    assert_eq!(with_step, [""; 0]);
    let one_way = breaks(|next| (next["irreversible"], next["layout"]) = (json!([1, 2]), json!(2)));
    assert!(
        matches!(&one_way[..], [line] if line.contains("layout 2 has no `down`")),
        "{one_way:?}"
    );
}

#[test]
fn stored_callbacks_and_delayed_messages_are_checked_like_timers() {
    let mut with_callback = base();
    with_callback["methods"][2]["callback"] = true.into();
    let [with, without] = [with_callback, base()].map(|one| parse(&one).unwrap());
    let delayed = r#"$send {"to":"own","payload":{"text":"pay {\"sum\":5}"},"reply":null}"#;
    for (interface, holder, row, fits) in [
        (&with, Holder::Callback, "release {}", true),
        (&with, Holder::Callback, r#"release {"seat":1}"#, false),
        (&without, Holder::Callback, "release {}", false),
        (&with, Holder::Timer, "release {}", false),
        (&with, Holder::Timer, delayed, true),
    ] {
        assert_eq!(interface.misfits(holder, row.as_bytes()).is_empty(), fits, "{row}");
    }
    assert_eq!(Interface::timer_with_number(delayed.as_bytes()), Some("delayed messages"));
}

#[test]
fn messages_under_way_need_their_answers_read_and_a_version_that_sends() {
    let (mut old, mut calling) = (base(), base());
    calling["endpoints"] = json!(["payments"]);
    old["methods"][1]["message"] = true.into();
    (old["methods"][2]["callback"], old["methods"][2]["timer"]) = (true.into(), false.into());
    let mut answering = old.clone();
    answering["methods"][1]["result"] = json!({"type": "integer"});
    for (old, new, words) in [(old, answering, "the result of taken"), (calling, base(), "delayed")]
    {
        let lines = parse(&old).unwrap().broken_by(&parse(&new).unwrap());
        assert!(matches!(&lines[..], [line] if line.contains(words)), "{lines:?}");
    }
}

#[test]
fn members_beside_a_reference_or_alternatives_and_the_keys_of_maps_are_compared() {
    let tagged = |tag| json!({"$ref": "#/$defs/Seat", "properties": {"type": {"const": tag}}});
    let flattened = |kind| json!({"properties": {"id": {"type": kind}}, "oneOf": [tagged("a")]});
    let by_text = json!({"type": "object", "additionalProperties": true});
    let by_number = json!({"type": "object", "patternProperties": {"^\\d+$": true}});
    for pair in [
        [tagged("a"), tagged("b")],
        [flattened("string"), flattened("integer")],
        [by_text, by_number],
    ] {
        let [old, new] = pair.map(|schema| {
            let mut interface = base();
            interface["fields"]["sold"] = schema;
            parse(&interface).unwrap()
        });
        assert_eq!(
            (old.broken_by(&old).len(), old.broken_by(&new).len()),
            (0, 1),
            "{:?}",
            new.fields
        );
    }
}

#[test]
fn schemas_that_explode_or_loop_are_compared_within_a_bound() {
    let mut interface = base();
    for level in 0..40 {
        let next = json!({"$ref": format!("#/$defs/T{}", level + 1)});
        interface["$defs"][format!("T{level}")] =
            json!({"type": "object", "properties": {"a": next, "b": next}});
    }
    interface["$defs"]["Seat"] = json!({"$ref": "#/$defs/T0"});
    interface["$defs"]["Class"] =
        json!({"anyOf": [{"$ref": "#/$defs/Class"}, {"$ref": "#/$defs/Class"}]});
    let interface = parse(&interface).unwrap();
    assert_eq!(interface.broken_by(&interface), ["the types are too large to be compared in full"]);
    assert!(
        interface
            .summary()
            .contains("hold(seat: string, count?: integer | null, class: Class) -> Seat")
    );
}

#[test]
fn a_text_stays_a_string_where_the_method_takes_one() {
    let texts = [("seat", "12"), ("count", "12"), ("class", "first"), ("other", "1,\"seat\":2")];
    assert_eq!(
        parse(&base()).unwrap().arguments("hold", texts),
        r#"{"seat":"12","count":12,"class":"first","other":"1,\"seat\":2"}"#
    );
}

#[test]
fn a_malformed_interface_is_refused_with_its_fault() {
    for (path, value, expected) in [
        ("/format", json!(2), "format 2"),
        ("/methods/0/name", json!("a b"), "\"a b\""),
        ("/methods/0/name", json!("taken"), "repeated"),
        ("/methods/0/kind", json!("other"), "unknown variant"),
        ("/name", json!("x".repeat(300_000)), "the limit is 262144"),
    ] {
        let mut interface = base();
        *interface.pointer_mut(path).unwrap() = value;
        assert!(parse(&interface).unwrap_err().contains(expected), "{path}");
    }
}

/// The base with a copy of its type, and a step for that.
fn with_hall() -> Value {
    let mut both = base();
    both["types"] = json!([base()]);
    both["types"][0]["name"] = json!("Hall");
    both["types"][0]["$defs"] = json!({});
    both["layout"] = json!(2);
    both["steps"] = json!([{"layout": 2, "of": "Hall", "up": [["field", "sold"]], "down": []}]);
    both
}

#[test]
fn breaks_are_found_type_by_type() {
    let text = json!({"type": "string"});
    for (from_layout, changes, expected) in [
        (2, json!({"/types/0/methods/1/name": "x"}), &["Hall: the method taken is removed"][..]),
        (2, json!({"/$defs/Class/enum": ["first"]}), &["the argument class", "Hall: the argument"]),
        (2, json!({"/types": []}), &["the type Hall is removed"]),
        (
            2,
            json!({"/types": [], "/steps/0/of": "X"}),
            &["the type Hall", "step 2 of Hall", "step 2 of X does not run"],
        ),
        (1, json!({"/steps/0/of": "X"}), &["step 2 of X names a type", "Hall: step 2 was"]),
        (2, json!({"/types": [], "/name": "Hall"}), &["the added type Hall becomes", "the type"]),
        (2, json!({"/steps/0/of": null}), &["step 2 was changed", "Hall: step 2 was changed"]),
        (1, json!({"/types/0/fields/sold": text}), &[]),
        (1, json!({"/fields/sold": text}), &["the stored field sold has changed, and no step"]),
    ] {
        let (mut old, mut next) = (with_hall(), with_hall());
        old["layout"] = json!(from_layout);
        for (path, value) in changes.as_object().unwrap() {
            *next.pointer_mut(path).unwrap() = value.clone();
        }
        let found = parse(&old).unwrap().broken_by(&parse(&next).unwrap());
        let is_same = found.iter().zip(expected).all(|(line, start)| line.starts_with(start));
        assert!(is_same && found.len() == expected.len(), "{changes}: {found:?}");
    }
}

#[test]
fn a_wrong_added_type_is_refused() {
    let named = |name| json!({"name": name, "methods": []});
    for (types, expected) in [
        (vec![named("Show")], "is repeated"),
        (vec![named("A.b")], "no identifier"),
        (vec![named("Käse")], "must be ASCII"),
        (vec![named("A"); 32], "the limit is 31"),
        (vec![json!({"name": "A"})], "types[0]: missing field `methods`"),
    ] {
        let mut section = base();
        section["types"] = types.into();
        let error = parse(&section).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}
