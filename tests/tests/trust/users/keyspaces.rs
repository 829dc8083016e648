//! Roles in keyspaces, and home keyspaces.

use raft_kv_client::Error;
use raft_kv_tests::wait_for;

use super::{PATIENCE, Users, client, send};

#[tokio::test]
async fn a_role_holds_in_its_keyspace_alone() {
    let users = Users::new();
    let old = users.edit("add old --write=");
    let tenant = users.edit("add tenant --keyspace shop --write a --home shop");
    let owner = users.edit("add owner --keyspace shop --admin");
    assert!(users.run("add wide --home shop --admin").stderr.contains("the whole cluster"));
    let node = users.node().start();
    let created = send(&node, &users.root, "POST /admin/keyspace", r#"{"keyspace": "shop"}"#);
    assert!(created.status == 200 && created.text().contains("tenant"), "{}", created.text());
    let shown = send(&node, &owner, "GET /admin/keyspace/shop", "").json();
    let version = &shown["plugin"]["version"];
    let activation = &format!(r#"{{"version": {version}, "config": "x"}}"#)[..];
    let foreign = &format!(r#"{{"version": {version}, "config": "x", "shards": ["shard_0"]}}"#)[..];
    for (token, route, body, status) in [
        (&old, "PUT /kv/a", "of default", 200),
        (&old, "GET /ks/shop/kv/a", "", 403),
        (&old, "GET /ks/missing/kv/a", "", 403),
        (&tenant, "PUT /kv/a", "of shop", 200),
        (&tenant, "PUT /kv/b", "", 403),
        (&tenant, "GET /kv", "", 403),
        (&tenant, "GET /ks/default/kv/a", "", 403),
        (&tenant, "POST /admin/plugin/kv/activate", activation, 403),
        (&owner, "GET /kv/a", "", 403),
        (&owner, "POST /admin/plugin/kv/activate", activation, 403),
        (&owner, "POST /ks/shop/admin/plugin/kv/activate", foreign, 409),
        (&owner, "POST /ks/shop/admin/plugin/kv/activate", activation, 200),
        (&owner, "POST /ks/shop/admin/shard", r#"{"shard_id": "more"}"#, 403),
        (&owner, "POST /admin/keyspace/shop/quota", r#"{"max_rate": 0}"#, 403),
        (&owner, "DELETE /admin/keyspace/shop", "", 403),
        (&owner, "PUT /admin/keyspace/shop/grants/keyspace/default", "", 403),
        (&owner, "PUT /admin/keyspace/default/grants/keyspace/shop", "", 403),
        (&users.root, "PUT /admin/keyspace/shop/grants/endpoint/pay", "", 200),
        (&owner, "DELETE /admin/keyspace/shop/grants/endpoint/pay", "", 403),
        (&owner, "GET /admin/keyspace/shop/grants", "", 200),
    ] {
        let answer = send(&node, token, route, body);
        assert_eq!(answer.status, status, "{route} {body}: {}", answer.text());
    }
    assert_eq!(send(&node, &owner, "GET /ks/shop/kv/a", "").text(), "of shop");
    assert_eq!(send(&node, &old, "GET /kv/a", "").text(), "of default");
    wait_for("the audit line", PATIENCE, || node.stderr().find("keyspace shop: "));
    wait_for("the grant's line", PATIENCE, || node.stderr().find("shop, grant endpoint pay"));

    let is_denied = |error: Error| matches!(error, Error::PermissionDenied { .. });
    let shop = client(&node, &owner).await.keyspace("shop");
    assert!(is_denied(shop.apply_making_room("a", "").await.unwrap_err()));
    assert!(is_denied(
        client(&node, &old).await.keyspace("shop").current_keyspace().await.unwrap_err()
    ));
    let at_home = client(&node, &tenant).await;
    assert_eq!(at_home.get("a").await.unwrap().unwrap(), "of shop");
    assert_eq!(users.run("revoke tenant --write a").code, 2);
    let left = users.change(&node, "revoke tenant --keyspace shop --write a");
    assert_eq!(left, "tenant: 1 token, home shop");
    assert!(is_denied(at_home.get("a").await.unwrap_err()));
}

#[test]
fn a_first_answer_goes_only_to_its_user_and_requires_the_role() {
    let users = Users::new();
    let [ada, bob] = ["ada", "bob"].map(|name| users.edit(&format!("add {name} --write a")));
    let node = users.node().start();
    let put = |token: &str| {
        let headers = [("authorization", &*format!("Bearer {token}")), ("idempotency-key", "1")];
        node.http().request_with_headers("PUT", "/kv/a", &headers, b"").unwrap().status
    };
    assert_eq!(put(&ada), 200);
    let version = raft_kv_tests::shipped_version("lock");
    let takeover = format!(r#"{{"version": "{version}", "force": true}}"#);
    assert_eq!(send(&node, &users.root, "POST /admin/plugin/lock/activate", &takeover).status, 200);
    assert_eq!((put(&bob), put(&ada)), (409, 200));
    users.change(&node, "revoke ada --write a");
    assert_eq!(put(&ada), 403);
}
