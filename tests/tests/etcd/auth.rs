//! etcd's own users and roles within a keyspace.

use std::{net::SocketAddr, process::Command};

use etcd_client::{Client, ConnectOptions, WatchOptions};
use raft_kv_plugin_etcd::protocol::{
    LeaseIds, Request, UNCHECKED,
    auth::{LoadAccounts, MAX_ACCOUNTS_BYTES, MAX_ACCOUNTS_ITEMS, Permission, Role, User},
    call_bytes,
    import::{Begin, Finish},
    request_bytes,
};
use raft_kv_tests::{NodeOptions, cli, wait_for};
use serde_json::{Value, json};
use tonic::Code;

use crate::support::*;

const OK: &str = "";
const DENIED: &str = "etcdserver: permission denied";
const NO_USER: &str = "etcdserver: user name is empty";
const INVALID_TOKEN: &str = "etcdserver: invalid auth token";
const LOGIN_FAILED: &str = "etcdserver: authentication failed, invalid user ID or password";

/// A client of the JSON gateway.
#[derive(Clone)]
struct Caller {
    address: SocketAddr,
    keyspace: &'static str,
    token: String,
}

impl Caller {
    fn new(address: SocketAddr) -> Self {
        Caller { address, keyspace: "one", token: String::new() }
    }

    fn at(&self, address: SocketAddr) -> Self {
        Caller { address, ..self.clone() }
    }

    fn call(&self, path: &str, request: &Value) -> Value {
        let headers = [("raftkv-keyspace", self.keyspace), ("authorization", &self.token)];
        post(self.address, &format!("/v3/{path}"), &headers, request).1
    }

    fn outcome(&self, path: &str, request: &Value) -> String {
        outcome_of(&self.call(path, request))
    }

    #[track_caller]
    fn manage(&self, path: &str, request: &Value) {
        assert_eq!(self.outcome(&format!("auth/{path}"), request), OK, "{path}");
    }

    fn put(&self, key: &str) -> String {
        self.outcome("kv/put", &range(key, ""))
    }

    fn get(&self, key: &str, end: &str) -> String {
        self.outcome("kv/range", &range(key, end))
    }

    fn log_in(&self, name: &str) -> Self {
        let answer = self.call("auth/authenticate", &login(name));
        let token = answer["token"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned();
        Caller { token, ..self.clone() }
    }

    fn grant(&self, kind: &str, key: &str, end: &str) {
        let perm = json!({ "permType": kind, "key": base64(key), "range_end": base64(end) });
        self.manage("role/grant", &json!({ "name": "app", "perm": perm }));
    }

    fn revoke(&self, key: &str, end: &str) {
        let request = json!({ "role": "app", "key": base64(key), "range_end": base64(end) });
        self.manage("role/revoke", &request);
    }

    /// Adds `root`, and `app` with the prefix `app/`.
    fn enable(&self) {
        self.manage("role/add", &json!({ "name": "app" }));
        self.grant("READWRITE", "app/", "app0");
        for name in ["root", "app"] {
            self.manage("user/add", &login(name));
            self.manage("user/grant", &json!({ "user": name, "role": name }));
        }
        self.manage("enable", &json!({}));
    }
}

fn outcome_of(answer: &Value) -> String {
    let success = answer.get("header").map(|_| OK);
    answer["message"].as_str().or(success).unwrap_or_else(|| panic!("{answer}")).to_owned()
}

fn login(name: &str) -> Value {
    json!({ "name": name, "password": "pässword" })
}

fn range(key: &str, end: &str) -> Value {
    json!({ "key": base64(key), "range_end": base64(end) })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_rights_holds_at_once_on_every_node() {
    let mut cluster = cluster(|_| String::new());
    let [first, second, third] = [0, 1, 2].map(|place| etcd_address(cluster.node(place)));
    let anonymous = Caller::new(second);
    assert_eq!(anonymous.put("app/k"), OK);
    let mut early = connect(third).await.watch("app/k", None).await.unwrap();
    assert!(!next(&mut early).await.canceled());
    anonymous.at(first).enable();
    assert_eq!(anonymous.put("app/k"), NO_USER);
    let [root, app] = ["root", "app"].map(|name| anonymous.at(first).log_in(name));
    let app = app.at(second);
    assert_eq!(app.put("app/k"), OK);
    assert!(next(&mut early).await.cancel_reason().ends_with(NO_USER));

    assert_eq!(app.put("k"), DENIED);
    root.grant("WRITE", "k", "");
    assert_eq!(app.put("k"), OK);
    root.grant("READ", "other", "");
    assert_eq!(app.put("k"), OK);
    root.revoke("k", "");
    assert_eq!(app.put("k"), DENIED);
    assert_eq!(root.call("kv/range", &range("k", ""))["kvs"][0]["version"], "2");

    let options = ConnectOptions::new().with_user("app", "pässword");
    let mut client = Client::connect([third.to_string()], Some(options)).await.unwrap();
    let mut watch = client.watch("app/", Some(WatchOptions::new().with_prefix())).await.unwrap();
    assert!(!next(&mut watch).await.canceled());
    root.revoke("other", "");
    assert_eq!(root.put("app/seen"), OK);
    assert_eq!(next(&mut watch).await.events().len(), 1);
    root.revoke("app/", "app0");
    assert_eq!(root.put("app/hidden"), OK);
    let ended = next(&mut watch).await;
    assert!(ended.cancel_reason().ends_with(DENIED) && ended.events().is_empty(), "{ended:?}");

    let lease = client.lease_grant(3600, None).await.unwrap().id();
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await.unwrap();
    root.manage("user/changepw", &login("app"));
    assert_eq!(app.get("app/k", ""), INVALID_TOKEN);
    keeper.keep_alive().await.unwrap();
    assert_eq!(refusal(renewals.message().await).0, Code::Unauthenticated);

    // A token outlives a restart, and a serializable read needs no leader.
    (0..3).for_each(|place| cluster.node_mut(place).stop());
    cluster.node_mut(1).launch();
    let stale = json!({ "key": base64("k"), "serializable": true });
    wait_for("the read", PATIENCE, || {
        let is_up = cluster.node(1).is_listening() && std::net::TcpStream::connect(second).is_ok();
        (is_up && root.at(second).call("kv/range", &stale)["count"] == "1").then_some(())
    });
}

#[test]
fn permissions_add_up_and_guard_previous_values_leases_and_maintenance() {
    let node = node();
    let anonymous = Caller::new(etcd_address(&node));
    anonymous.enable();
    let [root, app] = ["root", "app"].map(|name| anonymous.log_in(name));
    for (key, end) in [("b", "d"), ("bb", "c"), ("d", ""), ("d\0", "f"), ("g", "h"), ("x", "\0")] {
        root.grant("READ", key, end);
    }
    for (key, end) in [("b", "f"), ("c", ""), ("g", "h"), ("y", "\0")] {
        assert_eq!(app.get(key, end), OK, "{key} {end}");
    }
    for (key, end) in [("b", "f\0"), ("f", ""), ("b", "h"), ("a", "c"), ("g", "\0")] {
        assert_eq!(app.get(key, end), DENIED, "{key} {end}");
    }
    assert_eq!(app.outcome("lease/grant", &json!({ "ID": 1, "TTL": 3600 })), OK);
    let leased = |key| json!({ "key": base64(key), "lease": 1 });
    root.grant("READWRITE", "z", "");
    for key in ["app/1", "z", "app/2"] {
        assert_eq!(app.outcome("kv/put", &leased(key)), OK);
    }
    assert_eq!(app.outcome("lease/leases", &json!({})), OK);
    assert_eq!(root.outcome("kv/put", &leased("secret")), OK);
    for (path, request) in [
        ("kv/put", leased("app/3")),
        ("kv/put", range("b", "")),
        ("kv/compaction", json!({ "revision": 1 })),
        ("lease/revoke", json!({ "ID": 1 })),
        ("lease/timetolive", json!({ "ID": 1, "keys": true })),
        ("lease/leases", json!({})),
        ("lock/lock", json!({ "name": base64("secret") })),
        ("election/leader", json!({ "name": base64("secret") })),
        ("election/observe", json!({ "name": base64("secret") })),
        ("maintenance/snapshot", json!({})),
        ("maintenance/hashkv", json!({})),
        ("auth/user/get", json!({ "name": "root" })),
        ("auth/user/grant", json!({ "user": "app", "role": "root" })),
        ("auth/disable", json!({})),
    ] {
        assert_eq!(app.outcome(path, &request), DENIED, "{path}");
        assert_eq!(anonymous.outcome(path, &request), NO_USER, "{path}");
    }
    root.grant("WRITE", "\0", "\0");
    assert_eq!(app.put("secret"), OK);
    for path in ["kv/range", "kv/put", "kv/deleterange"] {
        let request = json!({ "key": base64("secret"), "prev_kv": true });
        assert_eq!(app.outcome(path, &request), DENIED, "{path}");
    }

    let (name, signature) = (root.token.split('.').next(), app.token.split('.').nth(1));
    let mixed = Caller { token: format!("{}.{}", name.unwrap(), signature.unwrap()), ..app };
    assert_eq!(mixed.put("k"), INVALID_TOKEN);
    let costly = base64(format!("$2a$31${}", ".".repeat(53)));
    let request = json!({ "name": "app", "hashedPassword": costly });
    assert!(root.outcome("auth/user/changepw", &request).contains("a cost of at most 14"));
    let long_role = |letter: &str| json!({ "name": letter.repeat(1 << 20) });
    root.manage("role/add", &long_role("a"));
    assert!(root.outcome("auth/role/add", &long_role("b")).contains("at most 2097152 bytes"));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_hold_through_a_restore_a_full_quota_and_a_rollback() {
    let node = node();
    let anonymous = Caller::new(node.address());
    anonymous.enable();
    let before = anonymous.log_in("root");
    run(&node, "keyspace create two --plugin etcd");
    assert_eq!(Caller { keyspace: "two", ..anonymous.clone() }.put("k"), OK);

    let folder = node.folder().join("backup").display().to_string();
    let backup = format!("--keyspace one backup create {folder}");
    for line in [&*format!("{backup}-open"), "--keyspace one plugin rows etcd"] {
        let refused = cli::run(&node.endpoint(), line.split(' '));
        assert!(refused.code == 5 && refused.stderr.contains("etcd's users"), "{refused:?}");
    }
    let token = format!("--token {}", run(&node, "user add operator --admin").trim());
    for line in ["auth on", &backup, "auth off"] {
        run(&node, &format!("{token} {line}"));
    }
    run(&node, "keyspace delete one --force");
    run(&node, &format!("restore {folder} --allow-open"));
    assert_eq!([anonymous.get("k", ""), before.get("k", "")], [NO_USER, INVALID_TOKEN]);

    run(&node, "keyspace quota one --max-bytes 1");
    let root = anonymous.log_in("root");
    wait_for("the quota", PATIENCE, || root.put("k").contains("space exceeded").then_some(()));
    root.revoke("app/", "app0");
    root.manage("disable", &json!({}));
    anonymous.manage("enable", &json!({}));
    assert_eq!(root.get("k", ""), INVALID_TOKEN);
    let root = anonymous.log_in("root");

    run(&node, "keyspace quota one --max-bytes 0");
    raft_kv_tests::upload_released(&node, "etcd-0.1.0");
    let back = "--keyspace one plugin activate etcd 0.1.0";
    let refused = cli::run(&node.endpoint(), back.split(' '));
    assert!(refused.stderr.contains("auth disable"), "{refused:?}");
    assert_eq!(anonymous.get("k", ""), NO_USER);
    root.manage("disable", &json!({}));
    run(&node, back);
    let mut watch = connect(etcd_address(&node)).await.watch("k", None).await.unwrap();
    assert_eq!(next(&mut watch).await.cancel_reason(), "");
    assert_eq!(anonymous.get("k", ""), OK);
    assert!(anonymous.outcome("auth/enable", &json!({})).contains("plugin activate etcd"));
    assert!(anonymous.outcome("auth/authenticate", &login("root")).ends_with("is not enabled"));
}

#[test]
fn raw_requests_do_not_bypass_a_keyspaces_users_on_a_node_without_users() {
    let node = node();
    let send = |path: &str, body: &[u8]| {
        let headers = [("content-type", "application/json")];
        let headers = &headers[..usize::from(path == "transact")];
        node.http().request_with_headers("POST", &format!("/ks/one/{path}"), headers, body).unwrap()
    };
    let query = request_bytes(&Request::Status(()), UNCHECKED);
    let command = request_bytes(&Request::Renew(LeaseIds::default()), UNCHECKED);
    let transaction = |kind: &str, bytes: &[u8]| {
        json!({ "calls": [{ "key": "etcd", format!("{kind}_base64"): base64(bytes) }] }).to_string()
    };
    let answers = || {
        [
            send("query/etcd", &query),
            send("query/etcd?stale=true", &query),
            send("query/etcd?after_index=0&wait=1s", &query),
            send("apply/etcd", &command),
            send("transact", transaction("query", &query).as_bytes()),
            send("transact", transaction("command", &command).as_bytes()),
        ]
    };
    for answer in answers() {
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    let anonymous = Caller::new(node.address());
    anonymous.enable();
    let accounts = send("query/etcd", &call_bytes(&LoadAccounts::default(), UNCHECKED));
    for answer in answers().into_iter().chain([accounts]) {
        assert!(answer.text().contains("subject to etcd's users"), "{}", answer.text());
    }
    assert_eq!(anonymous.log_in("app").put("app/k"), OK);
}

#[test]
fn a_keyspaces_users_never_exceed_the_roles_of_the_nodes() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display();
    let offline = |words: String| {
        let ran = cli::run("127.0.0.1:1", words.split(' '));
        assert_eq!(ran.code, 0, "{}", ran.stderr);
        ran.text().trim().to_owned()
    };
    for words in ["init", "node node1", "client tenant"] {
        offline(format!("certs {words} --dir {dir}"));
    }
    let user = |words| offline(format!("user add {words} --auth-file {dir}/users.toml"));
    let [admin, app, narrow] =
        ["boss --admin", "app --keyspace one --write=", "narrow --keyspace one --write app/"]
            .map(user);
    user("tenants --keyspace one --write app/a --write b --home one --certificate tenant");
    let flags = format!(
        "--auth-file={dir}/users.toml --tls-mode=allow --tls-cert={dir}/node1.crt \
         --tls-key={dir}/node1.key --tls-client-ca={dir}/ca.crt"
    );
    let node = bare_node(flags.split(' ').fold(NodeOptions::new(), NodeOptions::arg));
    run(&node, &format!("--token {admin} keyspace create one --plugin etcd"));
    let anonymous = Caller::new(node.address());
    let [admin, app, narrow] =
        [admin, app, narrow].map(|token| Caller { token, ..anonymous.clone() });
    let raw_status = || {
        let headers = [("authorization", &*format!("Bearer {}", app.token))];
        let query = request_bytes(&Request::Status(()), UNCHECKED);
        node.http().request_with_headers("POST", "/ks/one/query/etcd", &headers, &query).unwrap()
    };
    assert_eq!(narrow.outcome("auth/user/add", &login("root")), DENIED);
    assert_eq!(raw_status().status, 200);
    app.enable();
    assert!(raw_status().text().contains("subject to etcd's users"));
    assert_eq!([app.put("app/k"), app.put("k"), narrow.put("app/k")], [OK, DENIED, DENIED]);
    let as_node_user = json!({ "name": "app", "password": app.token });
    assert_eq!(anonymous.call("auth/authenticate", &as_node_user)["token"], app.token);
    assert_eq!(anonymous.outcome("auth/authenticate", &login("root")), LOGIN_FAILED);

    admin.manage("user/add", &json!({ "name": "tenant", "options": { "no_password": true } }));
    admin.manage("user/grant", &json!({ "user": "tenant", "role": "app" }));
    let with_certificate = |token: &str, path: &str, request: &Value| -> Value {
        let mut curl = Command::new("curl");
        curl.current_dir(folder.path()).args(["-sS", "--noproxy", "*", "--cacert", "ca.crt"]);
        curl.args(["--cert", "tenant.crt", "--key", "tenant.key"]);
        curl.args(["-H", &format!("authorization: {token}"), "-d", &request.to_string()]);
        stdout_of(curl.arg(format!("https://{}/v3/{path}", node.address()))).parse().unwrap()
    };
    let puts = |token: &str| {
        ["app/a", "app/b", "b"]
            .map(|key| outcome_of(&with_certificate(token, "kv/put", &range(key, ""))))
    };
    assert_eq!(puts(""), [OK, DENIED, DENIED]);
    let empty = json!({ "name": "tenant" });
    assert_eq!(outcome_of(&with_certificate("", "auth/authenticate", &empty)), LOGIN_FAILED);
    let root = with_certificate("", "auth/authenticate", &login("root"));
    let root = root["token"].as_str().unwrap();
    assert_eq!(puts(root), [OK, DENIED, OK]);
    for path in ["auth/disable", "maintenance/snapshot"] {
        assert_eq!(outcome_of(&with_certificate(root, path, &json!({}))), DENIED, "{path}");
    }
    assert_eq!(Caller { token: root.to_owned(), ..anonymous }.put("b"), NO_USER);
}

#[test]
fn the_most_users_or_permissions_fit_the_default_fuel() {
    let node = node();
    run(&node, "keyspace create two --plugin etcd");
    for (keyspace, has_users) in [("one", true), ("two", false)] {
        let (mut begin, mut finish, mut role) =
            (Begin::default(), Finish::default(), Role::default());
        (begin.revision, role.name) = (1, "large".to_owned());
        // This leaves room for the role, and for the six items of `enable`.
        for number in 7..MAX_ACCOUNTS_ITEMS {
            let text = format!("z{number:00$}", MAX_ACCOUNTS_BYTES / MAX_ACCOUNTS_ITEMS / 2 - 6);
            if has_users {
                let mut user = User::default();
                (user.name, user.password) = (text.clone(), text.into());
                user.options.get_or_insert_default();
                finish.accounts.users.push(user);
            } else {
                role.permissions.push(Permission::new(2, text.clone().into(), (text + "0").into()));
            }
        }
        finish.accounts.roles.push(role);
        for command in [call_bytes(&begin, 0), call_bytes(&finish, 0)] {
            let path = format!("/ks/{keyspace}/apply/etcd");
            let answer = node.http().request("POST", &path, &command).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.text());
        }
        let anonymous = Caller { keyspace, ..Caller::new(node.address()) };
        anonymous.enable();
        let root = anonymous.log_in("root");
        assert!(root.outcome("auth/role/add", &json!({ "name": "more" })).contains("too many"));
        root.manage("role/delete", &json!({ "role": "app" }));
        root.manage("disable", &json!({}));
    }
}
