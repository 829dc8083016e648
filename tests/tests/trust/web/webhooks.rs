//! Signatures, keys and bounds of webhooks.

use base64::{Engine, prelude::BASE64_STANDARD as BASE64};
use raft_kv_tests::{
    NodeOptions,
    http::Response,
    web::{SECRET, WebFile, hmac, now, token},
};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::{COUNT, Site, assert_refused, mirrored};
use crate::users::Users;

const FILE: &str = r#"
[keyspaces.default.webhooks]
github = { method = "Room.paid", key = "hall", signature = "github", secret = ["old", "s3cr3t"], headers = ["X-Event", "absent"] }
stripe = { method = "paid", key = "hall", signature = "stripe", secret = "s3cr3t" }
standard = { method = "paid", key = "hall", signature = "standard", secret = "whsec_czNjcjN0" }
plain = { method = "paid", key = "hall", signature = "hmac-sha256", signature-header = "x-mac", secret = "s3cr3t" }
open = { method = "paid", key-from = "/order/id", signature = "none", body-bytes = 100 }
pasted = { method = "paid", key = "hall", signature = "github", secret = ["s3cr3t\n", " "] }
encoded = { method = "paid", key = "hall", signature = "standard", secret = " whsec_czNjcjN0\r\n" }
unpadded = { method = "paid", key = "hall", signature = "standard", secret = "v1,whsec_czNjcjN0IQ" }
padded = { method = "paid", key = "hall", signature = "standard", secret = "czNjcjN0IQ==" }
listed = { method = "paid", key-from = "/a~1b/1/~0", signature = "none" }
hashed = { method = "paid", key = "hall", signature = "github", secret = "s3cr3t", id-from = "body" }
forms = { method = "paid", key-from = "/id", without-key = "ignore", forms = "json", signature = "none", challenge = "c" }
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

fn post(site: &Site, name: &str, secret: &str, id: &str) -> Response {
    let signatures = signatures(secret, now());
    let headers = signatures.each_ref().map(|(name, value)| (*name, &**value));
    let headers = [&headers[..], &[("x-github-delivery", id)]].concat();
    site.send(&format!("POST /webhooks/{name}"), &headers, BODY)
}

#[test]
fn a_secret_works_as_it_is_pasted_and_leaves_no_empty_one() {
    let site = Site::start(WebFile::open_to("default", FILE));
    for (name, secret, status) in [
        ("pasted", "s3cr3t", 200),
        ("pasted", "s3cr3t\n", 200),
        ("pasted", "", 401),
        ("encoded", "s3cr3t", 200),
        ("unpadded", "s3cr3t!", 200),
        ("padded", "s3cr3t!", 200),
    ] {
        assert_eq!(post(&site, name, secret, "1").status, status, "{name} {secret:?}");
    }
    site.edit(SECRET, "another-another-another-another-another");
    site.wait_for_status(&token("ada", 600), 401);
    site.edit("another-another-another-another-another", &format!("{SECRET}\\n"));
    site.wait_for_status(&token("ada", 600), 200);
}

#[test]
fn the_key_is_found_whatever_the_rest_of_the_json_holds() {
    let site = Site::start(WebFile::new(FILE));
    let post = |rest: &str, key: &str| {
        let body = format!(r#" {{"a\/b": [{rest}, {{"~": 0, "\ud83d": 0, "~": {key} }}]}} "#);
        site.send("POST /webhooks/listed", &[], body.as_bytes())
    };
    let deep = "[".repeat(200) + &"]".repeat(200);
    for (rest, key) in [
        (r#""cut \ud83d""#, r#""a""#),
        ("1e999", "-7"),
        (&deep, "340282366920938463463374607431768211456"),
    ] {
        assert_eq!(post(rest, key).status, 200, "{rest}");
        let count = format!("GET /objects/{}/count", key.trim_matches('"'));
        assert_eq!(site.send(&count, &[], b"").text(), "1");
    }
    for key in ["1.5", "1e3", "null", "\"\"", "[]", r#""\ud83d""#] {
        assert_refused(&post("0", key), 400, "a string or an integer");
    }
}

#[test]
fn the_hash_of_the_body_is_an_id_that_a_replay_cannot_change() {
    let site = Site::start(WebFile::new(FILE));
    for unsigned_id in ["1", "2"] {
        let (_, head, _) = mirrored(&post(&site, "hashed", "s3cr3t", unsigned_id));
        let id = hex::encode(Sha256::digest(BODY));
        assert_eq!(head["webhook"]["headers"], json!({"raftkv-delivery-id": id}));
    }
}

#[test]
fn forms_missing_keys_and_challenges_count_only_where_the_file_says_so() {
    let site = Site::start(WebFile::new(FILE));
    let form = [("content-type", "Application/X-WWW-Form-Urlencoded; charset=utf-8")];
    let post =
        |name, body: &str| site.send(&format!("POST /webhooks/{name}"), &form, body.as_bytes());
    for (sent, got) in [
        ("id=7&n=2&n=1&n=%22", r#"{"id":"7","n":["2","1","\""]}"#),
        ("id=7&payload=1", r#"{"id":"7","payload":"1"}"#),
        (r#"{"id": 7}"#, r#"{"id": 7}"#),
    ] {
        assert_eq!(mirrored(&post("forms?a=1", sent)).2, format!("paid {got}").as_bytes());
    }
    assert_eq!(post("open", "\u{feff}{\"order\":{\"id\":8}}").status, 200);
    assert_refused(&post("open", "order=7"), 400, "forms = ");
    assert_refused(&post("open", "{}"), 400, "without-key = ");
    assert_refused(&site.send("POST /webhooks/forms", &[], b"{"), 400, "must be JSON");

    let get = |target: &str| site.send(&format!("GET /webhooks/{target}"), &[], b"");
    let echoed = get("forms?c=%3Cb%3E");
    let headers = ["content-type", "x-content-type-options"].map(|name| echoed.header(name));
    assert_eq!(headers, [Some("text/plain; charset=utf-8"), Some("nosniff")]);
    assert_eq!((echoed.text().as_str(), get("forms").status), ("<b>", 200));
    for odd in ["%1B".to_owned(), "a".repeat(1025)] {
        assert_refused(&get(&format!("forms?c={odd}")), 400, "1,024 printable");
    }
    assert_refused(&get("open?c=1"), 405, "set challenge");
    assert_eq!(site.send("GET /objects/7/count", &[], b"").text(), "3");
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
