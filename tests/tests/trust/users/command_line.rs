//! The command line on the cluster's replicated users, and those users in backups.

mod names;
mod switch;

use std::{fs, path::Path, process::Command, thread};

use raft_kv_proto::{
    message,
    v1::{RestoreShardRequest, restore_shard_request::Step},
};
use raft_kv_tests::{
    ClusterOptions, Node, NodeOptions, Signal, binary,
    cli::{self, Ran},
    wait_for,
};
use serde_json::{Value, json};

use super::{PATIENCE, Users, reloaded, send};

/// The command line with one token, at one node.
struct Caller {
    endpoint: String,
    token: String,
}

impl Caller {
    fn stranger(node: &Node) -> Self {
        Caller { endpoint: node.endpoint(), token: String::new() }
    }

    /// Makes the first admin, and requires authentication.
    fn root(node: &Node) -> Self {
        let stranger = Self::stranger(node);
        let added = stranger.run("user add root --admin");
        assert!(
            added.code == 0 && added.stderr.contains("no user is checked on node1"),
            "{added:?}"
        );
        assert!(stranger.ok("auth on").starts_with("required   yes"));
        stranger.with(added.text().trim())
    }

    fn with(&self, token: &str) -> Self {
        Caller { endpoint: self.endpoint.clone(), token: token.to_owned() }
    }

    fn at(&self, node: &Node) -> Self {
        Self::stranger(node).with(&self.token)
    }

    fn run(&self, line: &str) -> Ran {
        let options = ["--timeout", "60s", "--no-direct", "--token", &self.token];
        cli::run(&self.endpoint, options.into_iter().chain(line.split(' ')))
    }

    fn ok(&self, line: &str) -> String {
        let ran = self.run(line);
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
        ran.text().trim().to_owned()
    }

    fn json(&self, line: &str) -> Value {
        self.ok(&format!("{line} --output json")).lines().last().unwrap().parse().unwrap()
    }

    /// Runs a command that prints a token.
    fn issue(&self, line: &str) -> Self {
        self.with(&self.ok(line))
    }

    fn says(&self, line: &str, code: i32, text: &str) -> Ran {
        let ran = self.run(line);
        assert!(ran.code == code && ran.stderr.contains(text), "{line}: {} {ran:?}", ran.text());
        ran
    }

    fn is_known(&self) -> bool {
        let ran = self.run("whoami");
        assert!(matches!(ran.code, 0 | 5), "{ran:?}");
        ran.code == 0
    }
}

fn node() -> Node {
    NodeOptions::new().default_plugin().shards(1).start()
}

fn path(folder: &Path, name: &str) -> String {
    folder.join(name).to_str().unwrap().to_owned()
}

#[test]
fn roles_are_granted_and_revoked_and_a_mistake_does_not_pass_for_a_revocation() {
    let node = node();
    assert!(Caller::stranger(&node).ok("whoami").starts_with("no user"));
    Caller::stranger(&node).says("auth on", 3, "admin");
    let root = Caller::root(&node);
    root.with("").says("get key", 5, "no credentials");

    let shop = root.issue("user add shop --write orders/ --read prices/");
    root.says("user grant shop --keyspace missing --admin --read sold/", 0, "no keyspace missing");
    let roles = r#"read "prices/", write "orders/", read "sold/" in missing, admin in missing"#;
    assert_eq!(root.ok("user list"), format!("root: token 1, admin\nshop: token 1, {roles}"));
    let me = shop.json("whoami");
    assert_eq!([&me["user"], &me["source"], &me["node_id"]], ["shop", "cluster", "node1"]);
    assert_eq!(me["write"], json!(["orders/"]));
    shop.ok("put orders/1 tea");
    shop.says("user list", 5, "admin");

    root.says("user revoke shop --write orders/1", 2, r#"wider role write "orders/" in default"#);
    root.says("user revoke shop --write order/", 2, r#"does not have write "order/""#);
    root.says("user revoke shop --read sold/", 2, r#"does not have read "sold/""#);
    let mistyped = r#"{"roles": {"keyspaces": {"default": {"write": ["orders/", "order/"]}}}}"#;
    assert_eq!(send(&node, &root.token, "POST /admin/user/shop/revoke", mistyped).status, 400);
    root.says("user revoke nobody --admin", 1, "no user nobody");
    root.says("user remove nobody", 1, "nobody");
    root.says("user grant shop", 2, "give --read");
    root.says("user add shop", 3, "exists");
    root.says("user add a/b", 2, "name");
    root.says("user remove root", 3, "admin");
    shop.ok("put orders/1 tea");
    let revoked = root.json("user revoke shop --keyspace default --write orders/");
    assert_eq!([&revoked["changed"], &revoked["write"]], [&json!(true), &json!([])]);
    assert_eq!(revoked["confirmation"]["confirmed"], json!(["node1"]));
    shop.says("put orders/1 tea", 5, "lacks the role write");
    assert_eq!(root.json("user add billing --certificate billing")["token"], Value::Null);

    assert_eq!(root.json("auth status")["max_age_ms"], 900_000);
    assert_eq!(root.ok("auth max-age 5m"), "required   yes\nmax age    5m\nconfirmed  node1");
    root.says("auth max-age 5ms", 2, "at least 1s");
    assert_eq!(root.json("auth max-age off")["max_age_ms"], Value::Null);
    root.says("auth off", 0, "no user is checked on node1");
    root.with("").ok("get orders/1");
}

#[test]
fn tokens_expire_and_rotate_with_or_without_an_overlap() {
    let node = node();
    let root = Caller::root(&node);
    let first = root.issue("user add shop --expires 30d");
    assert!(first.ok("whoami").contains("until 2"));
    let second = root.issue("user rotate shop --overlap 1h");
    let third = root.issue("user rotate shop --keep-old");
    let tokens = &root.json("user list")["token_details"];
    let lasts = tokens[0]["expires_unix_ms"].as_u64().unwrap()
        - tokens[1]["created_unix_ms"].as_u64().unwrap();
    assert_eq!(lasts, 3_600_000);
    for token in [&tokens[1], &tokens[2]] {
        let [made, ends] = ["created_unix_ms", "expires_unix_ms"].map(|time| token[time].as_u64());
        assert_eq!(ends, made.map(|made| made + 30 * 86_400_000), "it keeps the lifetime");
    }
    let known = || [&first, &second, &third].map(Caller::is_known);
    assert_eq!(known(), [true; 3]);
    root.ok("user revoke shop --token-id 2");
    assert_eq!(known(), [true, false, true]);
    root.says("user revoke shop --token-id 2", 1, "no token 2 of user shop");
    assert!(root.ok("user rotate shop --finish").starts_with("shop: token 3 (until"));
    assert_eq!(known(), [false, false, true]);

    let brief = root.issue("user rotate shop --overlap 1ms --expires 1ms");
    wait_for("the expiry", PATIENCE, || (!brief.is_known() && !third.is_known()).then_some(()));
    brief.says("whoami", 5, "expired");
    assert!(root.ok("user list").contains("token 4 (expired 2"));
    root.ok("user revoke shop --token-id 4");
    root.says("user rotate shop", 2, "--expires");
    root.ok("user rotate shop --expires never");
    assert!(root.ok("user list").ends_with("shop: token 5"));

    let new_root = root.issue("user rotate root");
    assert!(new_root.is_known() && !root.is_known());
    assert_eq!(root.says("user rotate root", 5, "token").text(), "");
}

#[test]
fn a_revocation_names_the_node_that_it_has_not_reached_until_that_is_back() {
    let options = NodeOptions::new().default_plugin().shards(1);
    let mut cluster = ClusterOptions::new().node(options).start();
    let root = Caller::root(cluster.node(0));
    let shop = root.issue("user add shop --read prices/");
    root.ok("keyspace grant default --endpoint payments");
    assert!(shop.at(cluster.node(2)).is_known());
    cluster.node_mut(2).stop();

    let ran = root.says("user remove shop", 3, "not confirmed by node3");
    assert_eq!(ran.text(), "removed shop\n");
    assert!(!shop.is_known() && !shop.at(cluster.node(1)).is_known());
    let again = root.says("user remove shop --output json", 3, r#""code":"unconfirmed""#);
    assert!(again.stderr.contains(r#""retryable":true"#), "{again:?}");
    assert_eq!(again.json()[0]["confirmation"]["unconfirmed"][0]["node_id"], "node3");
    root.says("keyspace revoke default --endpoint payments", 3, "not confirmed by node3");
    root.says("user add late", 0, "not confirmed by node3");
    let rotated = root.says("user rotate late", 3, "node3");
    assert!(root.with(rotated.text().trim()).is_known());
    root.says("auth status", 3, "node3");

    cluster.node_mut(2).restart();
    wait_for("node3 to confirm", PATIENCE, || (root.run("auth status").code == 0).then_some(()));
    assert!(!shop.at(cluster.node(2)).is_known());
    root.says("user remove shop", 0, "nothing to revoke");
}

#[test]
fn the_only_admin_gets_its_new_token_although_the_answer_is_lost() {
    let options = NodeOptions::new().default_plugin().shards(1);
    let mut cluster = ClusterOptions::new().node(options).start();
    let root = Caller::root(cluster.node(0));
    let at_second = root.at(cluster.node(1));
    let both = Caller { endpoint: format!("{},{}", root.endpoint, at_second.endpoint), ..root };
    // The first node holds its answer back while it waits for the third.
    cluster.node(2).signal(Signal::STOP);
    let ran = thread::scope(|scope| {
        let rotation = scope.spawn(|| both.run("user rotate root"));
        wait_for("the old token to end", PATIENCE, || (!at_second.is_known()).then_some(()));
        cluster.kill(0);
        cluster.node(2).signal(Signal::CONT);
        rotation.join().unwrap()
    });
    assert!(ran.code == 3 && at_second.with(ran.text().trim()).is_known(), "{ran:?}");
}

#[test]
fn a_file_is_imported_and_a_new_name_in_it_is_the_way_back_in() {
    let users = Users::new();
    let token = users.edit("add shop --read prices/ --home jobs");
    users.edit("grant shop --keyspace jobs --write a/");
    let refused = users.run("add guest --expires 1h");
    assert!(refused.code == 2 && refused.stderr.contains("leave out --auth-file"), "{refused:?}");
    let node = users.node().start();
    let root = Caller::stranger(&node).with(&users.root);
    let (shop, file) = (root.with(&token), users.file());
    let import = format!("user import {}", file.display());
    assert!(users.run("list").stderr.contains("these are the users of"));

    assert!(root.ok(&format!("{import} --dry-run")).contains("added user shop"));
    assert_eq!(shop.json("whoami")["source"], "file");
    assert_eq!(root.ok(&import), "added user root\nadded user shop");
    assert_eq!(root.ok(&import), "unchanged user root\nunchanged user shop");
    assert_eq!(root.ok("user list"), users.edit("list").replace("1 token", "token 1"));
    assert_eq!(shop.json("whoami")["source"], "cluster");
    root.says("user import missing.toml", 2, "cannot read missing.toml");

    let mut forgetful = Command::new(binary("raft-kv-client"));
    forgetful.env("RAFT_KV_AUTH_FILE", &file).args("user grant root --monitor --json".split(' '));
    let said = String::from_utf8(reloaded(&node, || forgetful.output().unwrap()).stderr).unwrap();
    assert!(said.contains("unset RAFT_KV_AUTH_FILE"), "{said}");

    root.ok("user remove shop");
    root.says(&import, 3, "shop was removed");
    assert!(!shop.is_known());
    assert!(root.ok(&format!("{import} --replace")).contains("brought back user shop"));
    assert!(shop.is_known());

    root.ok("auth on");
    root.ok("user rotate root");
    let rescue = root.with(&users.change(&node, "add rescue --admin"));
    assert!(!root.is_known());
    assert!(rescue.issue("user rotate root").is_known());
}

#[test]
fn a_restore_brings_users_back_only_when_asked_and_names_their_tokens() {
    let (source, target) = (node(), node());
    let root = Caller::root(&source);
    let job = root.issue("user add job --backup");
    let old = root.issue("user add shop --write orders/");
    let shop = root.issue("user rotate shop --overlap 1h");
    let gone = root.issue("user add gone --write orders/");
    root.ok("user remove gone");
    shop.ok("put orders/1 tea");
    let [set, single] = ["set", "single"].map(|name| path(source.folder(), name));
    job.ok(&format!("backup create {set} --all-keyspaces"));
    job.ok(&format!("backup create {single}"));
    assert_eq!(job.json(&format!("backup list {set}"))["users"], 3);
    let listed = root.ok("user list");

    let stranger = Caller::stranger(&target);
    stranger.says(&format!("restore {single} --users"), 2, "has no users");
    stranger.ok(&format!("restore {set} --allow-open"));
    assert_eq!(stranger.ok("user list"), "");
    let ran = stranger.says(&format!("restore {set} --users"), 0, "revoked after the backup");
    assert!(ran.text().contains("restored token 2 of shop"), "{}", ran.text());
    assert_eq!(root.at(&target).ok("user list"), listed);
    let known = [&stranger, &gone, &old, &shop].map(|one| one.at(&target).is_known());
    assert_eq!(known, [false, false, true, true]);

    let (root, shop) = (root.at(&target), shop.at(&target));
    root.ok("user revoke shop --token-id 2");
    root.ok(&format!("restore {set}"));
    assert!(!shop.is_known());
    let restored = &root.json(&format!("restore {set} --users"))["users"];
    assert_eq!(restored["replaced"], json!(["shop"]));
    assert_eq!(restored["tokens"].as_array().unwrap().len(), 1);
    assert_eq!(shop.ok("get orders/1"), "tea");

    let in_use = root.at(&source);
    in_use.ok("put orders/2 coffee");
    in_use.ok("user remove job");
    assert!(in_use.ok(&format!("restore {set} --only-users")).contains("brought back user job"));
    assert_eq!(in_use.ok("get orders/2"), "coffee");

    let index = Path::new(&set).join("keyspaces.json");
    let mut damaged: Value = fs::read_to_string(&index).unwrap().parse().unwrap();
    damaged["users"]["list_base64"] = "".into();
    fs::write(&index, damaged.to_string()).unwrap();
    root.says(&format!("backup verify {set}"), 4, "keyspaces.json");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_of_a_cluster_with_users_is_never_open_after_a_restore() {
    let (source, target) = (node(), node());
    let (root, stranger) = (Caller::root(&source), Caller::stranger(&target));
    let [set, single] = ["set", "single"].map(|name| path(source.folder(), name));
    root.ok("keyspace create vault --shards 1");
    let app = root.issue("user add app --keyspace vault --read key");
    for line in [
        "--keyspace vault put key secret",
        "put key secret",
        &format!("backup create {set} --all-keyspaces"),
        &format!("--keyspace vault backup create {single}"),
    ] {
        root.ok(line);
    }
    for backup in [&set, &single, &format!("{set}/default")] {
        stranger.says(&format!("restore {backup}"), 3, "would serve its data to anyone");
    }
    assert!(!stranger.ok("keyspace list").contains("vault"));
    let admin = target.client().await.admin();
    let (group, step) = (admin.cluster().await.unwrap().shards[0].group, Step::Begin.into());
    let refused =
        admin.restore_shard(message!(RestoreShardRequest { group, step, needs_users: true }));
    assert!(refused.await.unwrap_err().to_string().contains("would serve its data to anyone"));

    // A refusal of the data leaves the users alone.
    stranger.ok("put key mine");
    stranger.says(&format!("restore {set} --users"), 3, "has data");
    assert_eq!(stranger.ok("user list"), "");
    stranger.ok("delete key");

    thread::scope(|scope| {
        let restore = scope.spawn(|| stranger.ok(&format!("restore {set} --users")));
        while !restore.is_finished() {
            for key in ["/kv/key", "/ks/vault/kv/key"] {
                assert_ne!(target.http().get(key).unwrap().status, 200, "{key}");
            }
        }
    });
    assert!(!stranger.is_known());
    assert_eq!(app.at(&target).ok("--keyspace vault get key"), "secret");
    assert_eq!(root.at(&target).ok("user list"), root.ok("user list"));
}

#[test]
fn the_users_of_an_encrypted_backup_are_encrypted() {
    let (source, target) = (node(), node());
    let root = Caller::root(&source);
    let [set, public, secret] = ["set", "public", "secret"].map(|name| path(source.folder(), name));
    #[allow(deprecated, reason = "`age-keygen` makes X25519 keys by default")]
    let key = age::x25519::Identity::generate();
    #[allow(deprecated, reason = "as above")]
    let (public_key, secret_key) = (key.to_public().to_string(), key.to_string());
    fs::write(&public, public_key).unwrap();
    fs::write(&secret, age::secrecy::ExposeSecret::expose_secret(&secret_key)).unwrap();
    root.ok(&format!("backup create {set} --all-keyspaces --recipients {public}"));
    let index = fs::read_to_string(Path::new(&set).join("keyspaces.json")).unwrap();
    let stored = &index.parse::<Value>().unwrap()["users"]["list_base64"];
    // The base64 of "age-encryption.".
    assert!(stored.as_str().unwrap().starts_with("YWdlLWVuY3J5cHRpb24u"), "{stored}");

    let stranger = Caller::stranger(&target);
    stranger.says(&format!("restore {set} --users"), 2, "--identity");
    stranger.ok(&format!("restore {set} --users --identity {secret}"));
    assert_eq!(root.at(&target).ok("user list"), "root: token 1, admin");
}

#[tokio::test]
async fn the_grants_after_a_revocation_equal_those_that_are_listed() {
    let node = node();
    let admin = node.client().await.admin();
    let pay = || raft_kv_client::Grantee::endpoint("pay");
    admin.grant("default", pay()).await.unwrap();
    let mut left = admin.revoke("default", pay()).await.unwrap();
    assert!(left.confirmation.take().is_some());
    assert_eq!(left, admin.grants("default").await.unwrap());
}
