//! One node: rotations, retries, imports, refusals, limits and the audit log.

use std::fs;

use raft_kv_proto::v1::{self, users_client::UsersClient};
use raft_kv_tests::wait_for;
use tonic::Code;

use super::*;

const HOUR_MS: u64 = 3_600_000;

fn start() -> Node {
    let node = options().start();
    require_users(&node);
    node
}

fn listed(name: &str, tokens: &[&str]) -> Value {
    let tokens: Value = tokens.iter().map(|token| json!({"hash": hash(token)})).collect();
    json!({"name": name, "tokens": tokens, "roles": {"monitor": true}})
}

#[test]
fn no_retry_doubles_a_token_extends_an_overlap_or_undoes_a_later_change() {
    let mut node = start();
    let (add, rotate) = ("POST /admin/user/shop", "POST /admin/user/shop/token");
    let added = once(&node, "add", add, writer("shop1"));
    assert_eq!(ok(&node, add, writer("shop1"))["user"], added["user"]);
    refused(&node, add, writer("other"), (409, "user shop exists already"));
    let second = json!({"token_hash": hash("shop2"), "overlap_ms": HOUR_MS});
    let tokens = once(&node, "second", rotate, &second)["user"]["tokens"].clone();
    assert_eq!(
        tokens[0]["expires_unix_ms"],
        tokens[1]["created_unix_ms"].as_u64().unwrap() + HOUR_MS
    );
    node.kill();
    node.restart();
    let (repeated, retried) = (ok(&node, rotate, &second), once(&node, "second", rotate, &second));
    assert_eq!([&repeated["user"]["tokens"], &retried["user"]["tokens"]], [&tokens; 2]);
    assert_eq!([&repeated["changed"], &retried["changed"]], [false, true]);
    assert_eq!(["shop1", "shop2"].map(|token| is_known(&node, token)), [true, true]);

    ok(&node, rotate, json!({"token_hash": hash("shop3"), "keep_old": true}));
    let left = ok(&node, "DELETE /admin/user/shop/token/2", "");
    assert_eq!(column(&left["user"]["tokens"], "id"), json!([1, 3]));
    once(&node, "second", rotate, &second);
    assert_eq!(["shop1", "shop2"].map(|token| is_known(&node, token)), [true, false]);
    let left = ok(&node, "POST /admin/user/shop/finish-rotation", "");
    assert_eq!(column(&left["user"]["tokens"], "id"), json!([3]));

    ok(&node, "DELETE /admin/user/shop", "");
    assert_eq!(once(&node, "add", add, writer("shop1"))["user"], Value::Null);
    let anew = ok(&node, add, json!({"token_hash": hash("shop4")}));
    assert_eq!(column(&anew["user"]["tokens"], "id"), json!([4]));
    assert_eq!(
        ["shop1", "shop3", "shop4"].map(|token| is_known(&node, token)),
        [false, false, true]
    );
    assert_eq!(send(&node, "shop4", "PUT /kv/a", "b").status, 403);

    ok(&node, rotate, json!({"token_hash": hash("shop5"), "valid_for_ms": 1, "keep_old": true}));
    wait_for("the expiry", PATIENCE, || (!is_known(&node, "shop5")).then_some(()));
    refused(&node, "POST /admin/user/shop/finish-rotation", "", (409, "has expired"));
}

#[test]
fn concurrent_changes_of_one_user_are_all_kept() {
    let node = &start();
    ok(node, "POST /admin/user/shop", writer("shop"));
    let roles = |prefix: &str| json!({"roles": {"keyspaces": {"default": {"write": [prefix]}}}});
    std::thread::scope(|scope| {
        for (verb, prefix) in [("grant", "a"), ("revoke", ""), ("grant", "b"), ("grant", "c")] {
            scope.spawn(move || ok(node, &format!("POST /admin/user/shop/{verb}"), roles(prefix)));
        }
    });
    let shop = &ok(node, "GET /admin/user", "")["users"][1];
    assert_eq!(shop["roles"]["keyspaces"]["default"]["write"], json!(["a", "b", "c"]));
    assert_eq!(
        ["PUT /kv/a", "PUT /kv/d"].map(|put| send(node, "shop", put, "").status < 300),
        [true, false]
    );
}

#[test]
fn a_refusal_says_why_and_changes_nothing() {
    let node = start();
    ok(&node, "POST /admin/user/shop", json!({"token_hash": hash("shop"), "certificates": ["c"]}));
    ok(&node, "POST /admin/user/root/grant", json!({"certificates": ["never-issued"]}));
    let before = ok(&node, "GET /admin/auth/users", "");
    let (new, admin) = (hash("new"), json!({"roles": {"admin": true}}));
    let last = (409, "needs an admin");
    for (route, body, refusal) in [
        ("DELETE root", json!(null), last),
        ("DELETE root/token/1", json!(null), last),
        ("POST root/revoke", admin.clone(), last),
        ("POST root/token", json!({"token_hash": new, "valid_for_ms": HOUR_MS}), last),
        ("POST root/token", json!({"token_hash": new, "valid_for_ms": 9, "overlap_ms": 9}), last),
        ("POST root/token", json!({"token_hash": "rkv_a"}), (400, "has to be the SHA-256")),
        ("POST root/token", json!({"token_hash": hash("")}), (400, "an empty token")),
        ("POST root/token", json!({"token_hash": hash("shop")}), (409, "the same token")),
        (
            "POST root/token",
            json!({"token_hash": new, "keep_old": true, "overlap_ms": 1}),
            (400, "either"),
        ),
        ("POST root/grant", json!({"certificates": ["c"]}), (409, "the certificate name \"c\"")),
        ("POST root/grant", json!({"roles": {"home": "B"}}), (400, "a keyspace's name")),
        ("POST root/revoke", json!({}), (400, "names no role")),
        ("POST root/revoke", json!({"admin": true}), (400, "unknown field `admin`")),
        ("POST nobody/grant", admin, (404, "nobody")),
        ("DELETE nobody", json!(null), (404, "users files have it")),
        ("DELETE shop/token/2", json!(null), (404, "2 of user shop")),
        ("DELETE shop/token/0", json!(null), (400, "from 1")),
        ("POST a%20b", json!({}), (400, "1 to 64 letters")),
        ("POST new", json!({"valid_for_ms": 1}), (400, "token_hash")),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        refused(&node, &route.replace(' ', " /admin/user/"), body, refusal);
    }
    refused(&node, "PUT /admin/auth", json!({"max_age_ms": 999}), (400, "at least 1000"));
    assert_eq!(ok(&node, "GET /admin/auth/users", ""), before);
}

#[test]
fn an_import_is_atomic_and_says_which_tokens_it_brings_back() {
    const IMPORT: &str = "POST /admin/auth/users";
    let node = start();
    let file =
        json!({"users": [listed("a", &["a1", "a2"]), listed("b", &["b"]), listed("c", &["c"])]});
    assert_eq!(ok(&node, IMPORT, &file)["added"], json!(["a", "b", "c"]));
    assert_eq!(ok(&node, IMPORT, &file)["unchanged"], json!(["a", "b", "c"]));
    ok(&node, "POST /admin/user/c/token", json!({"token_hash": hash("c2"), "overlap_ms": HOUR_MS}));
    ok(&node, "POST /admin/user/gone", "{}");
    ok(&node, "DELETE /admin/user/gone", "");
    let export = ok(&node, "GET /admin/auth/users", "");
    assert!(!ok(&node, "GET /admin/user", "").to_string().contains("sha256"));
    let mut backup = json!({"users": export["users"], "removed": export["removed"]});
    let other = start();
    assert_eq!(ok(&other, IMPORT, &backup)["unchanged"], json!(["root"]));
    let restored = ok(&other, "GET /admin/auth/users", "");
    assert_eq!(
        restored["users"].as_array().unwrap()[..3],
        export["users"].as_array().unwrap()[..3]
    );
    assert_eq!(restored["removed"], json!(["gone"]));

    ok(&node, "DELETE /admin/user/a/token/1", "");
    ok(&node, "DELETE /admin/user/b", "");
    backup["users"].as_array_mut().unwrap().push(listed("new", &[]));
    refused(&node, IMPORT, &backup, (409, "(a differs, b was removed)"));
    let shared = json!({"users": [listed("new", &[]), listed("thief", &["a2"])]});
    refused(&node, IMPORT, shared, (409, "a and thief would have the same token"));
    let twice = json!({"users": [listed("new", &[]), listed("new", &[])]});
    refused(&node, IMPORT, twice, (400, "user new is listed twice"));
    let summary = |report: Value| {
        let lists = ["added", "replaced", "brought_back"].map(|list| report[list].clone());
        json!([lists, column(&report["tokens"], "user")])
    };
    let expected = json!([[["new"], ["a"], ["b"]], ["a", "b"]]);
    (backup["replace"], backup["dry_run"]) = (true.into(), true.into());
    assert_eq!(summary(ok(&node, IMPORT, &backup)), expected);
    assert_eq!(["a1", "a2", "b"].map(|token| is_known(&node, token)), [false, true, false]);
    backup["dry_run"] = false.into();
    for _ in 0..2 {
        assert_eq!(summary(once(&node, "restore", IMPORT, &backup)), expected);
    }
    assert_eq!(["a1", "a2", "b"].map(|token| is_known(&node, token)), [true; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_the_limits_only_additions_are_refused() {
    let node = start();
    let users: Value = (1..10_000).map(|n| listed(&format!("u{n}"), &[&format!("u{n}")])).collect();
    once(&node, "import", "POST /admin/auth/users", json!({"users": users}));
    assert!(is_known(&node, "u9999"));
    refused(&node, "POST /admin/user/more", "{}", (409, "more than 10000 users"));
    let tokens: Vec<String> = (0..16).map(|n| format!("token{n}")).collect();
    let tokens: Vec<&str> = tokens.iter().map(String::as_str).collect();
    ok(&node, "POST /admin/auth/users", json!({"users": [listed("u1", &tokens)], "replace": true}));
    let kept = json!({"token_hash": hash("new"), "keep_old": true});
    refused(&node, "POST /admin/user/u1/token", kept, (409, "more than 16 tokens"));
    let wide = |letter: &str| json!({"certificates": [letter.repeat(900_000)]});
    ok(&node, "POST /admin/user/u2/grant", wide("a"));
    refused(&node, "POST /admin/user/u2/grant", wide("b"), (409, "more than 2 MiB"));
    // With the limit on answers that gRPC libraries have by default.
    let mut grpc = UsersClient::new(node.channel().await);
    let export = grpc.export(signed(ROOT, v1::ListUsersRequest::default())).await.unwrap();
    assert_eq!(export.get_ref().users.len(), 10_000);

    // Each refusal's receipt keeps the long name.
    let fill = format!("DELETE /admin/node/{}", "x".repeat(4_000));
    let is_full = |n: usize| send_once(&node, &n.to_string(), &fill, "").status == 429;
    assert!((0..1_000).any(is_full));
    let backup = json!({"roles": {"backup": true}});
    assert_eq!(send_once(&node, "grant", "POST /admin/user/u3/grant", backup).status, 429);
    once(&node, "remove", "DELETE /admin/user/u3", "");
    once(&node, "rotate", "POST /admin/user/u1/token", json!({"token_hash": hash("new")}));
    assert_eq!(["u3", "token0", "new"].map(|token| is_known(&node, token)), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_audit_log_names_the_user_and_the_change_but_no_token_or_hash() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("audit.log");
    let node = options().arg("--audit-file").arg(&file).start();
    require_users(&node);
    let mut grpc = UsersClient::new(node.channel().await);
    let token = format!("rkv_{}", "5a".repeat(32));
    let (mut add, mut roles) = (v1::AddUserRequest::default(), v1::UserRoles::default());
    (roles.monitor, roles.home) = (true, "jobs".into());
    (add.name, add.token_hash, add.valid_for_ms) = ("shop".into(), hash(&token), HOUR_MS);
    add.roles = Some(roles.clone());
    let added = grpc.add(signed(ROOT, add)).await.unwrap().into_inner().user.unwrap();
    let own = grpc.who_am_i(signed(&token, v1::WhoAmIRequest::default())).await.unwrap();
    let v1::WhoAmIResponse { user, roles: has, source, expires_unix_ms, .. } = own.into_inner();
    assert_eq!((&*user, has, &*source), ("shop", Some(roles), "cluster"));
    assert_eq!(expires_unix_ms, added.tokens[0].expires_unix_ms);
    for (caller, name, code) in
        [(&*token, "root", Code::PermissionDenied), (ROOT, &*token, Code::InvalidArgument)]
    {
        let mut remove = v1::RemoveUserRequest::default();
        remove.name = name.into();
        let refusal = grpc.remove(signed(caller, remove)).await.unwrap_err();
        assert_eq!((refusal.code(), refusal.message().contains(&token)), (code, false));
    }
    refused(&node, &format!("DELETE /admin/user/{token}"), "", (400, "rkv_…"));
    let write = json!({"roles": {"keyspaces": {"jobs": {"write": ["a\n"]}}}});
    ok(&node, "POST /admin/user/shop/grant", write);
    ok(&node, "POST /admin/user/shop/token", json!({"token_hash": hash("2"), "overlap_ms": 5}));
    ok(&node, "GET /admin/auth/users", "");
    ok(&node, "POST /admin/auth/users", json!({"users": [listed("a", &["a"])]}));
    let expected = [
        json!([null, "add user root: a token, admin"]),
        json!([null, "required true"]),
        json!(["root", "add user shop: a token for 3600000 ms, monitor, home jobs"]),
        json!(["shop", "user root"]),
        json!(["root", "remove user rkv_…"]),
        json!(["root", "remove user rkv_…"]),
        json!(["root", r#"grant to user shop: write ["a\n"] in jobs"#]),
        json!(["root", "rotate user shop: a token, the old ones end within 5 ms"]),
        json!(["root", "export 2 users"]),
        json!(["root", "import 1 users and 0 removed names: a"]),
    ];
    let text = wait_for("the audit log", PATIENCE, || {
        fs::read_to_string(&file).ok().filter(|text| text.matches('\n').count() >= expected.len())
    });
    let summary = |line: &str| {
        let line: Value = serde_json::from_str(line).unwrap();
        json!([line["user"], line["detail"]])
    };
    assert_eq!(text.lines().map(summary).collect::<Vec<_>>(), expected);
    for log in [text, node.stderr()] {
        assert!(!log.contains(&token[4..]) && !log.contains(&hash(&token)[7..]), "{log}");
    }
}
