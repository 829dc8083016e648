//! What the console asks without a token, and about its user.

use serde_json::json;

use super::{Users, send};

#[test]
fn the_console_is_open_and_a_user_learns_its_own_roles_and_reads_only_its_own_plugin_log() {
    let users = Users::new();
    let shop = users.edit("add shop --write orders/ --read prices/ --read orders/old/");
    let owner = users.edit("add owner --keyspace jobs --admin --home jobs");
    let node = users.node().start();
    for (route, status) in [("GET /console/", 200), ("GET /console/x", 404), ("PUT /console/", 401)]
    {
        assert_eq!(send(&node, "", route, "").status, status, "{route}");
    }
    let roles = json!({"read": ["orders/", "prices/"], "write": ["orders/"], "backup": false, "admin": false});
    assert_eq!(
        send(&node, &shop, "GET /whoami", "").json(),
        json!({"user": "shop", "home": "default", "monitor": false, "backup": false, "admin": false,
               "keyspaces": {"default": roles}})
    );
    let me = send(&node, &owner, "GET /whoami", "").json();
    let all = json!({"read": [""], "write": [""], "backup": true, "admin": true});
    assert_eq!((&me["keyspaces"], &me["admin"]), (&json!({"jobs": all}), &json!(false)));

    let created = send(&node, &users.root, "POST /admin/keyspace", r#"{"keyspace": "jobs"}"#);
    assert_eq!(created.status, 200, "{}", created.text());
    assert_eq!(send(&node, &owner, "GET /admin/plugin-log", "").status, 200);
    assert_eq!(send(&node, &owner, "GET /ks/default/admin/plugin-log", "").status, 403);
}
