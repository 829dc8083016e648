//! Random changes of users and roles, and random requests by those users.

use raft_kv_tests::{Etcd, generator};
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};

use super::normalize;
use crate::support::*;

const CALLS: usize = 1500;
const USERS: [&str; 3] = ["root", "ann", "bob"];
/// Each has its own start: etcd can keep two permissions for one range if another begins at the same key.
const GRANTED: [(&str, &str); 6] =
    [("a", "c"), ("b", ""), ("b\0", "d"), ("c", "e"), ("d", ""), ("e", "\0")];
const ASKED: [(&str, &str); 8] =
    [("a", ""), ("b", ""), ("d", ""), ("f", ""), ("a", "c"), ("a", "e"), ("b", "d"), ("c", "f")];

fn management(random: &mut StdRng) -> (&'static str, Value) {
    let user = *["ann", "ann", "bob", "bob", "eve"].choose(random).unwrap();
    let role = *["red", "green", "blue"].choose(random).unwrap();
    let (key, end) = *GRANTED.choose(random).unwrap();
    let (key, end, kind) = (base64(key), base64(end), random.random_range(0..3));
    let perm = json!({ "permType": kind, "key": key, "range_end": end });
    match random.random_range(0..30) {
        0 => ("auth/user/add", json!({ "name": user, "options": { "no_password": true } })),
        1 => ("auth/user/delete", json!({ "name": "eve" })),
        2 => ("auth/user/list", json!({})),
        3 => ("auth/role/list", json!({})),
        4 => ("auth/role/delete", json!({ "role": role })),
        5 => ("auth/user/revoke", json!({ "name": user, "role": role })),
        6..8 => ("auth/role/revoke", json!({ "role": role, "key": key, "range_end": end })),
        8..10 => ("auth/user/get", json!({ "name": user })),
        10..13 => ("auth/role/get", json!({ "role": role })),
        13..16 => ("auth/role/add", json!({ "name": role })),
        16..21 => ("auth/user/grant", json!({ "user": user, "role": role })),
        _ => ("auth/role/grant", json!({ "name": role, "perm": perm })),
    }
}

fn use_of_keys(random: &mut StdRng) -> (&'static str, Value) {
    let (key, end) = *ASKED.choose(random).unwrap();
    let (key, end, prev_kv) = (base64(key), base64(end), random.random_bool(0.3));
    let put = json!({ "request_put": { "key": base64("b") } });
    match random.random_range(0..4) {
        0 => ("kv/range", json!({ "key": key, "range_end": end })),
        1 => ("kv/put", json!({ "key": key, "prev_kv": prev_kv })),
        2 => ("kv/deleterange", json!({ "key": key, "range_end": end, "prev_kv": prev_kv })),
        _ => ("kv/txn", json!({ "compare": [{ "key": key, "range_end": end }], "failure": [put] })),
    }
}

#[test]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
fn users_and_roles_permit_and_refuse_as_in_etcd() {
    let (etcd, node) = (Etcd::start(), node());
    let addresses = [etcd.address(), etcd_address(&node)];
    let send = |side: usize, token: &str, path: &str, request: &Value| {
        let headers = Vec::from_iter((!token.is_empty()).then_some(("authorization", token)));
        let (status, answer) = post(addresses[side], &format!("/v3/{path}"), &headers, request);
        (status, normalize(path, answer))
    };
    let compare = |tokens: &[String; 2], (path, request): (&str, Value)| {
        let [theirs, ours] = [0, 1].map(|side| send(side, &tokens[side], path, &request));
        assert_eq!(ours, theirs, "{path} {request}");
        theirs.0 == 200
    };
    let login = |name| json!({ "name": name, "password": name });
    let (enable, get) = (("auth/enable", json!({})), ("kv/range", json!({ "key": base64("a") })));
    for call in [
        enable.clone(),
        ("auth/authenticate", login("root")),
        ("auth/user/add", login("")),
        ("auth/role/add", json!({})),
        ("auth/user/add", login("root")),
        ("auth/user/add", login("ann")),
        ("auth/user/add", login("bob")),
        enable.clone(),
        ("auth/user/grant", json!({ "user": "root", "role": "root" })),
        enable.clone(),
        enable,
        get.clone(),
        ("auth/authenticate", login("eve")),
        ("auth/authenticate", json!({ "name": "ann", "password": "bob" })),
    ] {
        compare(&Default::default(), call);
    }
    let tokens = USERS.map(|name| {
        let answers = [0, 1].map(|side| send(side, "", "auth/authenticate", &login(name)).1);
        answers.map(|answer| answer["token"].as_str().unwrap().to_owned())
    });
    let (mut random, mut permitted) = (generator(), 0);
    for _ in 0..CALLS {
        let user = &tokens[random.random_range(1..USERS.len())];
        match random.random_range(0..10) {
            0..4 => _ = compare(&tokens[0], management(&mut random)),
            4 => _ = compare(user, management(&mut random)),
            _ => permitted += usize::from(compare(user, use_of_keys(&mut random))),
        }
    }
    println!("{CALLS} equal answers; {permitted} permitted a user's request for keys");
    assert!((CALLS / 50..CALLS * 45 / 100).contains(&permitted));
    for call in [
        ("auth/user/delete", json!({ "name": "root" })),
        ("auth/user/revoke", json!({ "name": "root", "role": "root" })),
        ("auth/role/delete", json!({ "role": "root" })),
        ("auth/user/changepw", login("nobody")),
        ("auth/user/changepw", login("ann")),
        ("auth/user/delete", json!({ "name": "bob" })),
    ] {
        compare(&tokens[0], call);
    }
    assert_eq!(tokens.each_ref().map(|user| compare(user, get.clone())), [true, false, false]);
    assert!(compare(&tokens[0], ("auth/disable", json!({}))) && compare(&Default::default(), get));
}
