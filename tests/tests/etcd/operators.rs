//! The probes and metrics of a bound port, and `hasleader`.

use std::{collections::BTreeSet, fs, net::SocketAddr, process::Command};

use etcd_client::{Client, ConnectOptions};
use raft_kv_tests::{NodeOptions, ReservedPort, binary, http::Connection, wait_for, workspace};
use serde_json::json;
use tokio::time::timeout;
use tonic::Code;

use crate::support::*;

pub fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let answer = Connection::open(address).unwrap().get(path).unwrap();
    (answer.status, answer.text())
}

/// The value of the first series that begins with a text.
pub fn sample(address: SocketAddr, series: &str) -> Option<u64> {
    let (status, text) = get(address, "/metrics");
    assert_eq!(status, 200, "{text}");
    let line = text.lines().find(|line| line.starts_with(series))?;
    Some(line.rsplit_once(' ').unwrap().1.parse().unwrap())
}

fn wait_for_health(address: SocketAddr, status: u16, text: &str) {
    wait_for(format!("the health {text}"), PATIENCE, || {
        Some(get(address, "/health")).filter(|found| found.0 == status && found.1.contains(text))
    });
}

#[test]
fn probes_and_metrics_describe_only_the_keyspace_of_their_port() {
    let (mut node, port) = (NodeOptions::new().shards(1).create(), ReservedPort::take());
    add_ports(&mut node, &format!("two={}", port.address().port()));
    node.restart();
    let (one, two) = (etcd_address(&node), port.address());
    let probes = |address| ["/health", "/livez", "/readyz"].map(|path| get(address, path).0);
    assert_eq!(probes(one), [200, 503, 503]);
    assert_eq!(get(node.address(), "/health").0, 200);
    run(&node, "keyspace create one --plugin etcd --max-bytes 1000");
    run(&node, "keyspace create two --plugin etcd --max-rate 1");
    for address in [one, two] {
        wait_for_health(address, 200, "true");
    }
    for (path, expected) in [
        ("/readyz", "ok\n"),
        ("/livez?verbose", "[+]serializable_read ok\nok\n"),
        ("/livez?verbose&exclude=%ff&exclude=serializable_read", "ok\n"),
        ("/readyz/non_learner?verbose=1", "[+]non_learner ok\nok\n"),
    ] {
        assert_eq!(get(one, path), (200, expected.to_owned()), "{path}");
    }
    assert_eq!([get(one, "/livez/non_learner").0, get(one, "/ks/two/metrics").0], [404; 2]);
    assert_eq!(Connection::open(one).unwrap().request("POST", "/readyz", b"").unwrap().status, 405);

    let put = json!({ "key": base64("k"), "value": base64([0; 2000]) });
    assert_eq!(post(one, "/v3/kv/put", &[], &put).0, 200);
    wait_for_health(one, 503, "ALARM NOSPACE");
    assert_eq!([probes(one), probes(two)], [[503, 200, 200], [200; 3]]);
    assert_eq!(get(one, "/health?exclude=NOSPACE").0, 200);
    assert_eq!(post(one, "/v3/kv/put", &[], &put).0, 429);
    assert!(sample(one, "etcd_mvcc_db_total_size_in_bytes") > Some(2000));
    for (series, expected) in [
        (r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put""#, [Some(1), None]),
        (r#"grpc_server_handled_total{grpc_code="ResourceExhausted""#, [Some(1), None]),
        ("grpc_server_handling_seconds_count", [Some(2), None]),
        ("etcd_server_quota_backend_bytes", [Some(1000), None]),
        ("etcd_debugging_mvcc_current_revision", [Some(2), Some(1)]),
        ("raftkv_", [None, None]),
    ] {
        assert_eq!([one, two].map(|address| sample(address, series)), expected, "{series}");
    }
    run(&node, "keyspace quota one --max-bytes 0");
    wait_for_health(one, 200, "true");

    for (path, body) in [
        ("user/add", json!({ "name": "root", "options": { "no_password": true } })),
        ("user/grant", json!({ "user": "root", "role": "root" })),
        ("enable", json!({})),
    ] {
        assert_eq!(post(one, &format!("/v3/auth/{path}"), &[], &body).0, 200, "{path}");
    }
    assert_eq!(probes(one), [200; 3]);
    assert_eq!(sample(one, "etcd_debugging_mvcc_current_revision"), Some(2));
}

#[test]
fn metrics_need_a_user_of_the_keyspace_or_a_monitor_and_probes_need_none() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("users.toml");
    let users =
        ["root --admin", "m --monitor", "a --keyspace one --read=", "b --keyspace two --read="];
    let tokens = users.map(|words| {
        let mut command = Command::new(binary("raft-kv-client"));
        command.args(["user", "add"]).args(words.split(' ')).arg("--auth-file").arg(&file);
        stdout_of(&mut command).trim().to_owned()
    });
    let node = bare_node(NodeOptions::new().arg("--auth-file").arg(&file));
    run(&node, &format!("--token {} keyspace create one --plugin etcd", tokens[0]));
    let address = etcd_address(&node);
    wait_for_health(address, 200, "true");
    assert_eq!(["/livez", "/readyz", "/metrics"].map(|path| get(address, path).0), [200, 200, 400]);
    let scrape = |token: String| {
        let (mut connection, bearer) =
            (Connection::open(address).unwrap(), format!("Bearer {token}"));
        let headers = [("authorization", bearer.as_str())];
        connection.request_with_headers("GET", "/metrics", &headers, b"").unwrap().status
    };
    assert_eq!(tokens.map(scrape), [200, 200, 200, 403]);
}

fn assert_metrics_are_documented(address: SocketAddr) {
    for late in ["etcd_mvcc_db_total_size_in_bytes", "etcd_server_quota_backend_bytes"] {
        wait_for(late, PATIENCE, || sample(address, late));
    }
    let text = get(address, "/metrics").1;
    let served = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next());
    let page = fs::read_to_string(workspace().join("docs/etcd/operate.md")).unwrap();
    let rows =
        page.lines().filter(|row| row.starts_with("| `etcd_") || row.starts_with("| `grpc_"));
    let listed = rows.flat_map(|row| row.split('|').nth(1).unwrap().split('`').skip(1).step_by(2));
    assert_eq!(BTreeSet::from_iter(served), BTreeSet::from_iter(listed));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_shows_in_probes_metrics_and_calls_that_need_a_leader() {
    let mut cluster = cluster(|_| String::new());
    run(cluster.node(0), "keyspace quota one --max-bytes 1GiB");
    let leader = cluster.leader_of("one.0").await;
    let address = etcd_address(cluster.node((leader + 1) % 3));
    wait_for_health(address, 200, "true");
    let options = ConnectOptions::new().with_require_leader(true);
    let mut client = Client::connect([address.to_string()], Some(options)).await.unwrap();
    let lease = client.lease_grant(600, None).await.unwrap().id();
    // An idle stream of keep-alives has no request that could fail.
    let (_keeper, mut renewals) = client.lease_keep_alive(lease).await.unwrap();
    let mut watch = client.watch("k", None).await.unwrap();
    assert!(next(&mut watch).await.created());
    assert_metrics_are_documented(address);
    let changes = sample(address, "etcd_server_leader_changes_seen_total");

    cluster.kill(leader);
    cluster.kill((leader + 2) % 3);
    wait_for_health(address, 503, "RAFT NO LEADER");
    let (status, report) = get(address, "/readyz");
    assert!(status == 503 && report.contains("[-]linearizable_read failed"), "{report}");
    for path in ["/livez", "/health?serializable=true", "/readyz?exclude=linearizable_read"] {
        assert_eq!(get(address, path).0, 200, "{path}");
    }
    let stale = json!({ "key": base64("k"), "serializable": true });
    let read = |headers: &[_]| post(address, "/v3/kv/range", headers, &stale).0;
    assert_eq!([read(&[]), read(&[("grpc-metadata-hasleader", "true")])], [200, 503]);
    let no_leader = (Code::Unavailable, "etcdserver: no leader".to_owned());
    assert_eq!(refusal(client.put("k", "", None).await), no_leader);
    assert_eq!(refusal(timeout(PATIENCE, watch.message()).await.unwrap()), no_leader);
    assert_eq!(refusal(timeout(PATIENCE, renewals.message()).await.unwrap()), no_leader);
    assert_eq!(sample(address, "etcd_server_has_leader"), Some(0));
    assert_eq!(sample(address, "etcd_server_proposals_failed_total"), Some(1));
    assert!(sample(address, "etcd_network_peer_sent_failures_total") > Some(0));

    cluster.restart(leader);
    wait_for_health(address, 200, "true");
    assert!(sample(address, "etcd_server_leader_changes_seen_total") > changes);
    assert!(next(&mut client.watch("k", None).await.unwrap()).await.created());
}
