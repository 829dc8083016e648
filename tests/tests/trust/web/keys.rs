//! Public keys from files and URLs. Node.js made the fixture's keys and tokens.

use std::{
    fs,
    sync::{Arc, Mutex},
    time::Instant,
};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine};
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

fn in_standard_base64(jwk: &Value) -> Value {
    let mut jwk = jwk.clone();
    for name in ["n", "e", "x", "y"] {
        if let Some(Value::String(number)) = jwk.get_mut(name) {
            *number = BASE64_STANDARD.encode(BASE64_URL_SAFE_NO_PAD.decode(&*number).unwrap());
        }
    }
    jwk
}

#[test]
fn every_algorithm_is_verified_against_jwks_and_pem() {
    let keys = keys();
    let mut jwks = vec![json!({"kty": "future"}), json!({"kty": "oct", "k": "cHVibGlj"})];
    jwks.extend(keys.iter().map(|key| key.jwk.clone()));
    let pem = String::from_iter(keys.iter().map(|key| key.pem.replace('\n', "\r\n")));
    let padded = Vec::from_iter(keys.iter().map(|key| in_standard_base64(&key.jwk)));
    for text in [json!({"keys": jwks}).to_string(), json!({"keys": padded}).to_string(), pem] {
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

#[test]
fn a_token_with_an_unknown_key_is_refused_only_by_a_later_fetch() {
    let (keys, start) = (keys(), Instant::now());
    let published = Arc::new(Mutex::new(vec![keys[0].jwk.clone()]));
    let shown = Arc::clone(&published);
    let provider = MockEndpoint::start(move |_| {
        Some(Response::new(200).with_body(json!({"keys": *shown.lock().unwrap()}).to_string()))
    });
    let site = Site::start(issuer(&format!("keys-url = {:?}", provider.url())));
    let [old, new, retired] = [0, 1, 2].map(|place| &keys[place].tokens[0]);
    site.wait_for_status(old, 200);
    assert!(provider.requests()[0].header("user-agent").is_some(), "firewalls require one");
    assert_refused(&site.call(retired, COUNT, &[], ""), 503, "yet to fetch");
    site.wait_for_status(retired, 401);

    // The fetch that refused it has just ended.
    published.lock().unwrap().push(keys[1].jwk.clone());
    wait_for("the new key", PATIENCE, || {
        assert_eq!(site.call(retired, COUNT, &[], "").status, 401);
        let answer = site.call(new, COUNT, &[], "");
        assert!(matches!(answer.status, 200 | 503), "{}", answer.text());
        (answer.status == 200).then_some(())
    });
    let fetches = provider.requests().len() as u64;
    assert!(fetches <= 1 + start.elapsed().as_secs() / 5, "unknown keys cause no fetch each");
}

#[test]
fn the_answer_says_why_the_keys_cannot_be_fetched_and_names_no_host() {
    let token = &keys()[0].tokens[0];
    let provider = MockEndpoint::start_tls(|request| match &*request.path {
        "/comma" => Some(Response::new(200).with_body(r#"{"keys": [],}"#)),
        _ => Some(Response::new(404)),
    });
    let (url, ca) = (provider.url(), provider.ca());
    let site = Site::start(issuer(&format!("keys-url = \"{url}/comma\"\nca = {ca:?}")));
    for (from, to, words) in [
        ("/comma", "/comma", "keys-url: it is not valid JSON: trailing comma"),
        ("/comma", "/s3cr3t", "keys-url: it answered 404"),
        ("127.0.0.1", "localhost", "keys-url: invalid peer certificate"),
    ] {
        site.edit(from, to);
        let call =
            || Some(site.call(token, COUNT, &[], "")).filter(|one| one.text().contains(words));
        let answer = wait_for(words, PATIENCE, call);
        assert_refused(&answer, 503, words);
        assert!(!["localhost", "127.0.0.1"].iter().any(|host| answer.text().contains(host)));
    }
}
