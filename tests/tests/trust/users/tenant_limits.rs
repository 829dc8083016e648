//! The caps on the plugin limits that a keyspace's admin sets.

use raft_kv_tests::{cli, shipped_version};

use super::{Users, send};

#[test]
fn a_tenant_keeps_its_limits_but_cannot_raise_them_above_the_caps() {
    let users = Users::new();
    let (root, owner) = (&users.root, &users.edit("add owner --keyspace default --admin"));
    let node = users.node().env("RAFT_KV_TENANT_LIMITS_FUEL", "200000000");
    let node = node.env("RAFT_KV_TENANT_LIMITS_MEMORY_BYTES", "128MiB").start();
    let module = raft_kv_tests::workspace().join("tests/fixtures/kv-0.5.0.wasm");
    let version = shipped_version("kv");
    for (token, words, cap) in [
        (owner, "activate kv NEW --fuel 200000001", "fuel"),
        (owner, "activate kv NEW --fuel 200000001 --dry-run", "fuel"),
        (owner, "activate kv NEW --memory-bytes 129MiB --force", "memory-bytes"),
        (owner, "activate kv NEW --fuel 200000000 --memory-bytes 128MiB", ""),
        (root, "activate kv NEW --fuel 900000000", ""),
        (owner, "activate kv NEW --config kept", ""),
        (owner, "activate kv NEW --fuel 900000001", "fuel"),
        (root, &format!("upload {}", module.display()), ""),
        (owner, "activate kv 0.5.0", ""),
        (root, "activate kv NEW --fuel 100000000", ""),
        (owner, "rollback kv", "fuel"),
        (owner, "rollback kv --dry-run", "fuel"),
        (root, "rollback kv", ""),
    ] {
        let line = format!("--token {token} plugin {}", words.replace("NEW", &version));
        let ran = cli::run(&node.endpoint(), line.split(' '));
        let is_capped = ran.stderr.contains(&format!("(tenant-limits.{cap})"));
        assert!(if cap.is_empty() { ran.code == 0 } else { is_capped }, "{words}: {}", ran.stderr);
    }
    let raise = format!(r#"{{"version": "{version}", "fuel": 4000000000}}"#);
    let answer = send(&node, owner, "POST /admin/plugin/kv/activate", &raise);
    assert!(answer.status == 403 && answer.text().contains("at most 900000000"));
}
