//! Public keys from files and URLs. Node.js made the fixture's keys and tokens.

use std::{
    fs,
    sync::{Arc, Mutex},
};

use raft_kv_sdk::http::Response;
use raft_kv_tests::{
    Metrics, MockEndpoint, wait_for,
    web::{ISSUER, WebFile, claims, sign, token},
};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{COUNT, PATIENCE, Site, assert_refused};

#[derive(Deserialize)]
struct Key {
    jwk: Value,
    pem: String,
    tokens: Vec<String>,
}

fn keys() -> Vec<Key> {
    serde_json::from_str(include_str!("../../../fixtures/issuer-keys.json")).unwrap()
}

fn issuer(keys: &str) -> WebFile {
    let table = "[[keyspaces.default.issuers]]";
    WebFile::new(&format!("{table}\nissuer = {ISSUER:?}\naudience = \"app\"\n{keys}"))
}

#[test]
fn every_algorithm_is_verified_against_jwks_and_pem() {
    let keys = keys();
    let mut jwks = vec![json!({"kty": "future"}), json!({"kty": "oct", "k": "cHVibGlj"})];
    jwks.extend(keys.iter().map(|key| key.jwk.clone()));
    let pem = String::from_iter(keys.iter().map(|key| key.pem.replace('\n', "\r\n")));
    for text in [json!({"keys": jwks}).to_string(), pem] {
        let file = issuer("keys = \"keys\"");
        let path = file.path().with_file_name("keys");
        fs::write(&path, format!("\u{feff}{text}")).unwrap();
        let site = Site::start(file);
        for valid in keys.iter().flat_map(|key| &key.tokens) {
            assert_eq!(site.call(valid, COUNT, &[], "").text(), "0", "{valid}");
            let payload = |token: &str| token.split('.').nth(1).unwrap().to_owned();
            let altered = valid.replace(&payload(valid), &payload(&token("eve", 600)));
            assert_refused(&site.call(&altered, COUNT, &[], ""), 401, "signature");
        }
        for public in ["public", &keys[0].pem] {
            let answer = site.call(&sign(public, &claims("eve", 600)), COUNT, &[], "");
            assert_refused(&answer, 401, "signature");
        }
        fs::write(&path, &keys[1].pem).unwrap();
        site.wait_for_status(&keys[0].tokens[0], 401);
    }
}

#[test]
fn fetched_keys_follow_a_rotation_and_outlast_an_outage() {
    let keys = keys();
    let published = Arc::new(Mutex::new(keys[0].jwk.clone()));
    let shown = Arc::clone(&published);
    let provider = MockEndpoint::start_tls(move |_| {
        Some(Response::new(200).with_body(json!({"keys": [*shown.lock().unwrap()]}).to_string()))
    });
    let settings = format!("keys-url = \"{}/jwks?p=1\"\nca = {:?}", provider.url(), provider.ca());
    let site = Site::start(issuer(&settings));
    let (old, new) = (&keys[0].tokens[0], &keys[1].tokens[0]);
    site.wait_for_status(old, 200);
    *published.lock().unwrap() = keys[1].jwk.clone();
    site.wait_for_status(new, 200);
    assert!(provider.requests().len() <= 3, "unknown keys cause no fetch each");
    site.wait_for_status(old, 401);

    *published.lock().unwrap() = Value::Null;
    site.edit("\"app\"", "[\"app\"]");
    let failures = || Metrics::of(&site.node).sum("raftkv_web_key_failures_total", &[]);
    wait_for("a failed fetch", PATIENCE, || (failures() > 0.0).then_some(()));
    assert_eq!(site.call(new, COUNT, &[], "").status, 200);
    assert_refused(&site.call(&keys[2].tokens[0], COUNT, &[], ""), 503, "yet to fetch");
}
