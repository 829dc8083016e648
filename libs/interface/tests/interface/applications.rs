//! Workflows, and the marks for end users and webhooks.

use raft_kv_interface::Interface;
use serde_json::{Value, json};

fn shop(change: impl FnOnce(&mut Value)) -> Result<Interface, String> {
    let text = json!({"type": "string"});
    let mut order = json!({
        "name": "Order",
        "methods": [
            {"name": "state", "kind": "query", "web": true, "arguments": [], "result": text},
            {"name": "paid", "kind": "timer", "webhook": true, "arguments": [], "result": text},
        ],
        "workflows": [{"name": "checkout", "description": "Pays.", "result": text, "arguments": [
            {"name": "sku", "required": true, "schema": text},
        ]}],
    });
    change(&mut order);
    let section =
        json!({"format": 1, "name": "Cart", "layout": 1, "methods": [], "types": [order]});
    Interface::parse(section.to_string().as_bytes())
}

#[test]
fn lost_marks_and_changed_workflows_are_breaks() {
    let old = shop(|_| ()).unwrap();
    assert_eq!(old.broken_by(&old), [""; 0]);
    for (path, value, expected) in [
        ("/methods/0/web", json!(false), "end users cannot call state any more"),
        ("/methods/0/name", json!("other"), "the method state is removed"),
        ("/methods/1/name", json!("other"), "webhooks cannot call paid any more"),
        ("/methods/1/webhook", json!(false), "webhooks cannot call paid any more"),
        ("/workflows", json!([]), "the workflow checkout is removed, so its runs cannot go on"),
        ("/workflows/0/arguments", json!([]), "the workflow checkout no longer takes sku"),
        ("/workflows/0/result", json!(true), "the result of the workflow checkout has changed"),
    ] {
        let new = shop(|order| *order.pointer_mut(path).unwrap() = value).unwrap();
        assert_eq!(old.broken_by(&new), [format!("Order: {expected}")]);
    }
}

#[test]
fn webhooks_and_public_methods_are_found_apart() {
    let shop = shop(|_| ()).unwrap();
    assert!(shop.webhook("Order.paid").is_some() && shop.method("Order.paid").is_none());
    assert!(shop.webhook("Order.state").is_none() && shop.webhook("paid").is_none());
}

#[test]
fn the_name_of_a_workflow_must_be_an_identifier() {
    let error = shop(|order| order["workflows"][0]["name"] = "a\nb".into()).unwrap_err();
    assert!(error.contains("no identifier"), "{error}");
}

#[test]
fn summary_and_openapi_show_marks_and_workflows() {
    let with = shop(|_| ()).unwrap();
    let lines = [
        "query    Order.state() -> string  [web]",
        "webhook  Order.paid() -> string",
        "workflow Order.checkout(sku: string) -> string",
        "           Pays.",
    ];
    assert_eq!(Vec::from_iter(with.summary().lines()), lines);
    let paths = &with.openapi("shop", "1")["paths"];
    assert_eq!(paths["/ks/shop/objects/{key}/Order.state"]["get"]["x-raftkv-web"], true);
    assert!(paths["/ks/shop/objects/{key}/Order.paid"].is_null());
    assert!(paths["/ks/shop/workflows"].to_string().contains("#/components/schemas/raftkv.Run"));
    let without = shop(|order| order["workflows"] = json!([])).unwrap();
    assert!(!without.openapi("shop", "1").to_string().contains("workflows"));
}
