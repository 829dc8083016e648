//! Signatures, keys and bounds of webhooks.

use base64::{Engine, prelude::BASE64_STANDARD as BASE64};
use raft_kv_tests::{
    NodeOptions,
    web::{WebFile, hmac, now},
};
use serde_json::json;

use super::{COUNT, Site, assert_refused, mirrored};
use crate::users::Users;

const FILE: &str = r#"
[keyspaces.default.webhooks]
github = { method = "Room.paid", key = "hall", signature = "github", secret = ["old", "s3cr3t"], headers = ["X-Event", "absent"] }
stripe = { method = "paid", key = "hall", signature = "stripe", secret = "s3cr3t" }
standard = { method = "paid", key = "hall", signature = "standard", secret = "whsec_czNjcjN0" }
plain = { method = "paid", key = "hall", signature = "hmac-sha256", signature-header = "x-mac", secret = "s3cr3t" }
open = { method = "paid", key-from = "/order/id", signature = "none", body-bytes = 100 }
unmarked = { method = "say", key = "hall", signature = "none" }
"#;
const BODY: &[u8] = b"\xef\xbb\xbf any\r\nbytes \xff\n";

/// The headers of all schemes for [`BODY`].
fn signatures(secret: &str, time: i64) -> [(&'static str, String); 7] {
    let tag = |prefix: &str| hmac(secret, [prefix.as_bytes(), BODY].concat());
    [
        ("x-event", "push".to_owned()),
        ("x-hub-signature-256", format!("sha256={}", hex::encode(tag("")))),
        ("x-mac", BASE64.encode(tag(""))),
        (
            "stripe-signature",
            format!("t={time},v1=00,v1={}", hex::encode(tag(&format!("{time}.")))),
        ),
        ("webhook-id", "m1".to_owned()),
        ("webhook-timestamp", time.to_string()),
        ("webhook-signature", format!("v1,AA== v1,{}", BASE64.encode(tag(&format!("m1.{time}."))))),
    ]
}

#[test]
fn a_method_gets_the_raw_body_only_with_a_fitting_signature() {
    let users = Users::new();
    let site = Site::on(users.node(), WebFile::new(FILE));
    for (count, name) in (1..).zip(["github", "stripe", "standard", "plain"]) {
        let route = format!("POST /ks/default/webhooks/{name}");
        let send = |secret, time, body| {
            let headers = signatures(secret, time);
            site.send(&route, &headers.each_ref().map(|(name, value)| (*name, &**value)), body)
        };
        assert_refused(&site.send(&route, &[], BODY), 401, "requires a signature");
        assert_refused(&send("other", now(), BODY), 401, "does not fit");
        assert_refused(&send("s3cr3t", now(), &BODY[1..]), 401, "does not fit");
        if matches!(name, "stripe" | "standard") {
            assert_refused(&send("s3cr3t", now() - 400, BODY), 401, "5 minutes");
        }
        let headers = if name == "github" { json!({"x-event": "push"}) } else { json!({}) };
        let head = json!({"webhook": {"name": name, "headers": headers}});
        let rest = [b"paid ", BODY].concat();
        assert_eq!(mirrored(&send("s3cr3t", now(), BODY)), (count, head, &rest[..]));
    }
}

#[test]
fn the_key_comes_from_the_body_and_unfinished_bodies_keep_nobody_out() {
    let node = NodeOptions::new().shards(1).config("[server]\nmax-requests = 16\n");
    let site = Site::on(node, WebFile::new(FILE));
    let mut stalled = Vec::from_iter((0..140).map(|_| site.node.raw_http()));
    for http in &mut stalled {
        let head = "POST /webhooks/github HTTP/1.1\r\nhost: localhost\r\ncontent-length: 9\r\n\r\n";
        http.send(head.as_bytes()).unwrap();
    }
    let post = |path: &str, body: &str| site.send(&format!("POST {path}"), &[], body.as_bytes());
    assert_eq!(post("/webhooks/open", r#"{"order":{"id":7}}"#).status, 200);
    assert_eq!(post("/webhooks/open", r#"{"order":{"id":"7"}}"#).status, 200);
    assert_eq!(site.send("GET /objects/7/count", &[], b"").text(), "2");
    assert_refused(&post("/webhooks/open", "{}"), 400, "/order/id");
    assert_refused(&post("/webhooks/open", &" ".repeat(4 << 20)), 413, "100 bytes");
    assert_refused(&post("/webhooks/unmarked", ""), 403, "for webhooks");
    assert_refused(&post("/webhooks/absent", ""), 404, "no such webhook");
    assert_refused(&post("/ks/other/webhooks/open", ""), 404, "no such webhook");
    let page = [("origin", "https://other.example")];
    assert_refused(&site.send("POST /webhooks/open", &page, b""), 403, "cross_site");
    assert_eq!(site.send(COUNT, &[], b"").text(), "0");
}
