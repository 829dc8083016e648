//! Keys move from a real etcd.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs::{self, File},
    os::unix::ffi::OsStrExt,
};

use raft_kv_tests::{Etcd, Node, cli};
use tempfile::NamedTempFile;

use crate::stdout_of;

fn put(etcd: &Etcd, key: &[u8], value: &[u8]) {
    let mut put = etcd.command(&["put", "--"]);
    put.arg(OsStr::from_bytes(key));
    // Only stdin can carry a NUL, and only an argument can be empty.
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, value).unwrap();
    match value.is_empty() {
        true => stdout_of(put.arg("")),
        false => stdout_of(put.stdin(File::open(&file).unwrap())),
    };
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn keys_exported_from_etcd_are_imported_byte_for_byte() {
    let (etcd, node) = (Etcd::start(), Node::start());
    let mut keys: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::from([
        ("/app/empty".into(), Vec::new()),
        ("/app/folder/".into(), "\u{feff}Zoë 𝄞\r\n".into()),
        ("YQ==".into(), "MQ==".into()),
        ("{tag} \"quoted\"\n".into(), r#"{"kvs":[]}"#.into()),
        ((1..=255).collect(), (0..=255).collect()),
        ("large".into(), (0..=250).cycle().take(1 << 20).collect()),
    ]);
    for (key, value) in &keys {
        put(&etcd, key, value);
    }
    let granted = stdout_of(&mut etcd.command(&["lease", "grant", "3600"]));
    let lease = granted.split(' ').nth(1).unwrap();
    stdout_of(&mut etcd.command(&["put", "--lease", lease, "leased", "held"]));
    keys.insert("leased".into(), "held".into());

    let export = stdout_of(&mut etcd.command(&["get", "--prefix", "", "-w", "json"]));
    let import = ["import", "--lease-ttl", "1h"];
    let ran = cli::run_with_stdin(&node.endpoint(), import, export.as_bytes());
    let said =
        "keys imported: 7\nformat: etcd\nkeys with an etcd lease: 1 (they get a TTL of 1h)\n";
    assert_eq!(ran.text(), said, "{}", ran.stderr);

    let client = node.client().await;
    let stored = client.scan("").collect().await.unwrap();
    assert!(stored.iter().map(|pair| (pair.key.to_vec(), pair.value.to_vec())).eq(keys));
    for pair in stored {
        let ttl = client.get_with_version(&pair.key).await.unwrap().unwrap().ttl;
        assert_eq!(ttl.is_some(), pair.key == "leased");
    }
}
