//! Access ends with its keyspace, though the keyspace's name is used again.

use raft_kv_tests::web::WebFile;

use super::{Caller, Users, node, path, reloaded, send};

#[test]
fn roles_end_with_their_keyspace_and_come_back_only_with_its_restore() {
    let mut node = node();
    let root = Caller::root(&node);
    root.ok("keyspace create shop");
    let old = root.issue("user add old --keyspace shop --admin --read a");
    let left = root.issue("user add left --keyspace shop --write=");
    old.ok("--keyspace shop put key first");
    let backup = path(node.folder(), "backup");
    old.ok(&format!("--keyspace shop backup create {backup}"));
    let status =
        |node: &_, user: &Caller| send(node, &user.token, "GET /ks/shop/kv/key", "").status;

    let refused = root.run("keyspace delete shop");
    assert!(
        format!("{}{}", refused.text(), refused.stderr).contains("with --force"),
        "{refused:?}"
    );
    root.ok("keyspace delete shop --force");
    assert!(!root.ok("user list").contains("in shop"));
    old.says("status", 5, "monitor");
    assert!(send(&node, &old.token, "GET /ks/shop/kv/key", "").text().contains("unknown_keyspace"));
    root.ok("user revoke left --keyspace shop --write=");
    node.kill();
    node.restart();
    root.ok(&format!("restore {backup}"));
    assert_eq!([&old, &left].map(|user| status(&node, user)), [200, 403]);

    root.ok("keyspace delete shop --force");
    let new = root.issue("user add new --keyspace shop --write=");
    root.ok("keyspace create shop");
    new.ok("--keyspace shop put key second");
    assert_eq!([&old, &new].map(|user| status(&node, user)), [403, 200]);

    // The backup has the first tenant's data.
    root.ok("keyspace delete shop --force");
    root.says(&format!("restore {backup}"), 3, "(new)");
    root.ok(&format!("restore {backup} --keep-access"));
    assert_eq!([&old, &new].map(|user| status(&node, user)), [403, 200]);
}

#[test]
fn restored_users_get_no_roles_in_another_tenants_keyspace() {
    let node = node();
    let root = Caller::root(&node);
    for name in ["shop", "kept"] {
        root.ok(&format!("keyspace create {name} --shards 1"));
    }
    let old = root.issue("user add old --keyspace shop --write=");
    root.ok("user grant old --keyspace kept --write=");
    let set = path(node.folder(), "set");
    root.ok(&format!("backup create {set} --all-keyspaces"));
    let only_users = format!("restore {set} --only-users");
    let access = || {
        ["shop", "kept"]
            .map(|name| send(&node, &old.token, &format!("GET /ks/{name}/kv/key"), "").status)
    };

    root.ok("keyspace delete shop");
    root.ok("user remove old");
    root.says(&only_users, 0, "roles in keyspace shop are not restored");
    root.ok("keyspace create shop --shards 1");
    assert_eq!(access(), [403, 404]);

    let new = root.issue("user add new --keyspace shop --write=");
    root.says(&format!("restore {set} --users"), 3, "user new has roles");
    new.ok("--keyspace shop put key second");
    root.says(&only_users, 0, "roles in keyspace shop are not restored");
    assert_eq!(access(), [403, 404]);
    root.ok(&format!("{only_users} --keep-access"));
    assert_eq!(access(), [200, 404]);
    root.ok(&only_users);
    assert_eq!(access(), [200, 404], "roles that it has now stay");

    let other = self::node();
    let stranger = Caller::stranger(&other);
    stranger.ok(&format!("restore {set} --allow-open"));
    stranger.ok(&only_users);
    assert_eq!(send(&other, &old.token, "GET /ks/shop/kv/key", "").status, 404);
}

#[test]
fn a_name_is_not_used_again_while_a_file_opens_it() {
    let (users, web) = (Users::new(), WebFile::open_to("talk", ""));
    let old = users.edit("add old --keyspace shop --write=");
    let node = users.node().arg("--web-file").arg(web.path()).start();
    let root = Caller::stranger(&node).with(&users.root);
    for (name, entry) in [("shop", "(user old)"), ("talk", "(the web file)")] {
        root.ok(&format!("keyspace create {name}"));
        root.ok(&format!("keyspace delete {name}"));
        root.says(&format!("keyspace create {name}"), 3, entry);
    }
    root.ok("keyspace create talk --keep-access");
    reloaded(&node, || users.edit("revoke old --keyspace shop --write="));
    root.ok("keyspace create shop");
    assert_eq!(send(&node, &old, "GET /ks/shop/kv/key", "").status, 403);
}

#[test]
fn a_tenants_admin_reads_only_its_own_configuration() {
    let node = node();
    let root = Caller::root(&node);
    for name in ["own", "other"] {
        root.ok(&format!("keyspace create {name} --config of-{name}"));
    }
    for (roles, sees_all) in [("tenant --keyspace own --admin", false), ("watcher --monitor", true)]
    {
        let user = root.issue(&format!("user add {roles}"));
        let over_http = send(&node, &user.token, "GET /admin/keyspace", "").text();
        for list in [over_http, user.ok("keyspace list --output json")] {
            assert_eq!(["of-own", "of-other"].map(|one| list.contains(one)), [true, sees_all]);
        }
    }
}
