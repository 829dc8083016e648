//! Which fields and settings count as a difference, and which do not.

use super::*;

const ODD: &str = "on node3 differs from node1 and node2";

const ENDPOINTS: &str = "[endpoints.api]
url = 'https://api.invalid/v1'
headers = { Authorization = 's3cr3t', Accept = 'a' }
retry-statuses = [404, 423]
rate = '600/m'
ca = '../../ca.crt'";

const WEB: &str = "[keyspaces.shop]
origins = ['https://a.invalid', 'https://b.invalid']
[[keyspaces.shop.issuers]]
issuer = 'i'
audience = ['a', 'b']
keys = '../../keys.pem'
[keyspaces.shop.webhooks.paid]
method = 'paid'
key = 'k'
signature = 'github'
secret = ['s3cr3t-1', 's3cr3t-2']";

fn public_key() -> String {
    rcgen::KeyPair::generate().unwrap().public_key_pem()
}

/// Applies each replacement, which must occur in the text.
fn edited(text: &str, edits: &[(&str, &str)]) -> String {
    edits.iter().fold(text.to_owned(), |text, (old, new)| {
        assert_says(&text, old);
        text.replace(old, new)
    })
}

/// Gives node3 the same in other words, order and files, and with its own sizes.
fn respell(trio: &mut Trio, keys: &[String; 2]) {
    let ca = fs::read_to_string(trio.pki.file("ca.crt")).unwrap();
    let endpoints = "endpoints.api = { url = 'HTTPS://API.invalid:443/v1', timeout = '10000ms', \
                     headers = { accept = 'a', authorization = ' s3cr3t' }, rate = '10/s', \
                     retry_statuses = [423, 404], ca = 'other.pem', concurrency = 3 }";
    let web = edited(
        WEB,
        &[
            (
                "'https://a.invalid', 'https://b.invalid']",
                "'https://B.invalid/', 'https://a.invalid']\nrate = 50",
            ),
            ("'a', 'b'", "'b', 'a'"),
            ("../../keys.pem", "other-keys.pem"),
            ("'github'", "'hmac-sha256'\nsignature-header = 'X-Hub-Signature-256'"),
            ("'s3cr3t-1', 's3cr3t-2'", "'s3cr3t-2', 's3cr3t-1'"),
        ],
    );
    for (name, text) in [
        ("other.pem", format!("The CA\n{ca}{ca}").replace('\n', "\r\n")),
        ("other-keys.pem", format!("{}{}", keys[1], keys[0])),
        ("endpoints.toml", endpoints.to_owned()),
        ("web.toml", web),
    ] {
        fs::write(trio.file(2, name), text).unwrap();
    }
    trio.user(2, "grant shop --keyspace default --read orders/1");
    let files = ["endpoints.toml", "web.toml"].map(|name| trio.file(2, name));
    let node = trio.cluster.node_mut(2);
    node.add_env("RAFT_KV_ENDPOINTS_FILE", files[0].to_str().unwrap());
    node.add_env("RAFT_KV_WEB_FILE", files[1].to_str().unwrap());
    node.add_env("RAFT_KV_BALANCER_SETTLE", "10000ms");
    node.add_env("RAFT_KV_STORAGE_BLOCK_CACHE_BYTES", "17MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_what_is_in_force_is_compared_and_each_field_is_named() {
    let (mut trio, keys) = (Trio::new(NodeOptions::new()), [public_key(), public_key()]);
    trio.user(0, "add shop --write orders/");
    trio.copy_users(0);
    for place in [0, 1] {
        fs::write(trio.file(place, "keys.pem"), keys.concat()).unwrap();
    }
    trio.put(&[0, 1], "endpoints.toml", ENDPOINTS);
    trio.put(&[0, 1], "web.toml", WEB);
    respell(&mut trio, &keys);
    // This one real difference shows that node3 was compared.
    trio.user(2, "add extra --monitor");
    let trio = trio.start().await;
    trio.expect(&["users.extra is on node3, but not on node1 and node2"]).await;

    let edit = |name: &str, edits: &[(&str, &str)]| {
        let text = fs::read_to_string(trio.file(2, name)).unwrap();
        fs::write(trio.file(2, name), edited(&text, edits)).unwrap();
    };
    for words in ["remove extra", "rotate shop --keep-old", "grant shop --read prices/"] {
        trio.user(2, words);
    }
    edit("endpoints.toml", &[("s3cr3t", "s3cr3t!"), ("10/s", "11/s")]);
    edit("web.toml", &[("s3cr3t-1", "s3cr3t-3"), ("B.invalid", "c.invalid")]);
    fs::write(trio.file(2, "other-keys.pem"), &keys[0]).unwrap();
    fs::copy(Pki::new().file("ca.crt"), trio.file(2, "other.pem")).unwrap();
    trio.pki.certs(&["revoke", &trio.pki.file("node4.crt")]);
    fs::copy(trio.pki.file("ca.crt"), trio.file(2, "ca.crt")).unwrap();
    trio.expect_everywhere(&[
        &format!("users.shop {ODD} in its roles, tokens"),
        &format!("keyspaces.shop {ODD} in its origins"),
        &format!("keyspaces.shop.issuers.\"i\" {ODD} in its keys"),
        &format!("keyspaces.shop.webhooks.paid {ODD} in its secret"),
        &format!("endpoints.api {ODD} in its ca, headers, rate"),
        &format!("peers.ca {ODD} in its revocations"),
        &format!("tls-client-ca {ODD} in its revocations"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn settings_are_named_even_if_their_node_is_refused_for_its_election_timeout() {
    let mut trio = Trio::new(NodeOptions::new()).start().await;
    trio.cluster.kill(2);
    let port = raft_kv_tests::ReservedPort::take();
    for (name, value) in [
        ("RAFT_KV_REPLACE_AFTER", "1h"),
        ("RAFT_KV_CALLER_LIMITS_STREAMS", "1000"),
        ("RAFT_KV_ETCD_PORTS", &format!("k8s={}", port.address().port())),
        ("RAFT_KV_LIMITS_KEY_BYTES", "100"),
        ("RAFT_KV_RAFT_ELECTION_TICKS", "11"),
        ("RAFT_KV_TENANT_LIMITS_FUEL", "1000000"),
        ("RAFT_KV_TLS_MODE", "prefer"),
    ] {
        trio.cluster.node_mut(2).add_env(name, value);
    }
    trio.cluster.launch(2);
    trio.expect(&[
        &format!("balancer.replace-after {ODD}"),
        &format!("caller-limits {ODD} in its streams"),
        "etcd-ports.k8s is on node3, but not on node1 and node2",
        &format!("limits.key-bytes {ODD}"),
        &format!("raft.election-ticks {ODD} in its timeout"),
        &format!("tenant-limits.fuel {ODD}"),
        &format!("tls-mode {ODD}"),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_the_users_of_the_cluster_overrule_may_differ_or_be_missing() {
    let trio = Trio::new(NodeOptions::new());
    trio.user(0, "add shop --write orders/");
    let mut trio = trio.start().await;
    trio.expect(&["users.shop is on node1, but not on node2 and node3"]).await;
    trio.cli(&format!("user import {}", trio.file(0, "users.toml").display()));
    trio.cli("auth on");
    trio.cluster.kill(2);
    trio.cluster.node_mut(2).remove_env("RAFT_KV_AUTH_FILE");
    // This one real difference shows that node3 was compared.
    trio.cluster.node_mut(2).add_env("RAFT_KV_BALANCER_SETTLE", "11s");
    trio.cluster.launch(2);
    trio.expect(&[&format!("balancer.settle {ODD}")]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_all_nodes_refuse_is_named() {
    let trio = Trio::new(NodeOptions::new()).start().await;
    let valid = fs::read(trio.file(0, "users.toml")).unwrap();
    fs::write(trio.file(0, "users.toml"), "[user.root]").unwrap();
    trio.copy_users(0);
    trio.put(&ALL, "web.toml", "s3cr3t");
    trio.put(&[1], "endpoints.toml", "s3cr3t");
    let lines = [
        "node1, node2 and node3 refused a new users file",
        "node1, node2 and node3 refused a new web file",
        "node2 refused a new endpoints file",
    ];
    wait_for("the refusals", SOON, || {
        let status = trio.cli("status");
        lines.iter().all(|line| status.contains(line)).then_some(())
    });
    fs::write(trio.file(0, "users.toml"), valid).unwrap();
    trio.copy_users(0);
    wait_for("the correction", SOON, || (!trio.cli("status").contains("users file")).then_some(()));
}

#[test]
fn a_new_file_that_a_node_cannot_take_leaves_it_without_one() {
    let node = NodeOptions::new().shards(1).arg("--allowed-hosts").arg("db.example").start();
    let folder = node.data_dir().join("conf.d");
    fs::create_dir(&folder).unwrap();
    let files = ["endpoints.toml", "web.toml"].map(|name| folder.join(name));
    let wait_for_staleness = |expected: f64| {
        wait_for("the reloads", SOON, || {
            let metrics = raft_kv_tests::Metrics::of(&node);
            let gauges = ["raftkv_endpoints_file_stale", "raftkv_web_file_stale"];
            gauges.iter().all(|name| metrics.sum(name, &[]) == expected).then_some(())
        });
    };
    fs::write(&files[0], "s3cr3t").unwrap();
    fs::copy(web::WebFile::open_to("default", "").path(), &files[1]).unwrap();
    wait_for_staleness(1.0);
    wait_for_log(&node, "requires --auth-file on a node that other machines can reach");
    // With a web file, a node without users would refuse this.
    let proxied = node.http().request_with_headers("GET", "/status", &[("via", "a")], b"");
    assert_eq!(proxied.unwrap().status, 200);
    files.iter().for_each(|file| fs::remove_file(file).unwrap());
    wait_for_staleness(0.0);
}
