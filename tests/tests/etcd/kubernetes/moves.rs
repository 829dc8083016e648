//! A Kubernetes moves from etcd to RaftKV and back. `RAFTKV_TEST_OBJECTS` sets the number of its Secrets of 10 kB.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use etcd_client::{Txn, TxnOp, WatchOptions};
use raft_kv_tests::{Etcd, NodeOptions, ReservedPort, etcdctl};
use serde_json::{Value, json};
use tokio::{sync::oneshot, time::timeout};

use super::{ApiServer, poll};
use crate::support::*;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const STORED: &str = "/registry/secrets/default";
const FIRST: &str = "secret-0000000";
const ONLY_METADATA: &str =
    "accept: application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// The resource version of each Secret.
type Versions = BTreeMap<String, i64>;

fn version_of(object: &Value) -> i64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.unwrap_or_else(|| panic!("{object}")).parse().unwrap()
}

fn start(store: SocketAddr) -> ApiServer {
    let mut server = ApiServer::start("moved", &[store], true);
    server.wait_until_ready();
    server
}

/// Creates one Secret through Kubernetes, and copies it within etcd, which is much quicker.
async fn fill(etcd: &Etcd, count: usize) -> Versions {
    let secret =
        json!({ "metadata": { "name": FIRST }, "data": { "blob": base64([b'='; 10_000]) } });
    let created = start(etcd.address()).call(SECRETS, &["-d", &secret.to_string()]);
    let mut versions = Versions::from([(FIRST.to_owned(), version_of(&created))]);
    let mut client = connect(etcd.address()).await;
    let mut value =
        client.get(format!("{STORED}/{FIRST}"), None).await.unwrap().kvs()[0].value().to_vec();
    let place_of = |part: &[u8]| value.windows(part.len()).position(|one| one == part).unwrap();
    let (name_at, blob_at) = (place_of(FIRST.as_bytes()), place_of(&[b'='; 10_000]));
    for names in Vec::from_iter((1..count).map(|number| format!("secret-{number:07}"))).chunks(25) {
        let puts = Vec::from_iter(names.iter().map(|name| {
            value[name_at..][..name.len()].copy_from_slice(name.as_bytes());
            rand::fill(&mut value[blob_at..][..10_000]);
            TxnOp::put(format!("{STORED}/{name}"), value.clone(), None)
        }));
        let revision =
            client.txn(Txn::new().and_then(puts)).await.unwrap().header().unwrap().revision();
        versions.extend(names.iter().map(|name| (name.clone(), revision)));
    }
    versions
}

/// Starts a kube-apiserver. It has to list these versions, update by one of them, and report that to a watch.
fn serve(stage: &str, store: SocketAddr, versions: &mut Versions) {
    let began = Instant::now();
    let mut server = start(store);
    let list = server.call(SECRETS, &["-H", ONLY_METADATA]);
    println!("{stage}: listed {:.1?} after its start", began.elapsed());
    let entry =
        |item: &Value| (item["metadata"]["name"].as_str().unwrap().to_owned(), version_of(item));
    assert!(
        Versions::from_iter(list["items"].as_array().unwrap().iter().map(entry)) == *versions,
        "{stage}"
    );

    let mut update = |version: i64| {
        let metadata = json!({ "name": FIRST, "resourceVersion": version.to_string() });
        let secret = json!({ "metadata": metadata, "data": { "blob": base64(stage) } });
        server.call(&format!("{SECRETS}/{FIRST}"), &["-X", "PUT", "-d", &secret.to_string()])
    };
    assert_eq!(update(versions[FIRST] - 1)["reason"], "Conflict");
    let updated = version_of(&update(versions[FIRST]));
    assert!(versions.values().all(|version| *version < updated));
    versions.insert(FIRST.to_owned(), updated);
    let watch = format!("{SECRETS}?watch=true&resourceVersion={}", version_of(&list));
    let watch = Background::start(&mut server.curl(&watch));
    let event: Value = poll("the update's event", || serde_json::from_str(&watch.output()).ok());
    assert_eq!(version_of(&event["object"]), updated);
}

/// Writes a key until it is told to stop. Gives the times from each put to its event, sorted.
async fn watch_as_neighbour(store: SocketAddr, mut stop: oneshot::Receiver<()>) -> Vec<Duration> {
    let (mut client, mut delays) = (connect(store).await, Vec::new());
    let mut watch =
        client.watch("beat", Some(WatchOptions::new().with_start_revision(1))).await.unwrap();
    assert!(next(&mut watch).await.created());
    while timeout(Duration::from_millis(100), &mut stop).await.is_err() {
        let began = Instant::now();
        let revision = client.put("beat", "", None).await.unwrap().header().unwrap().revision();
        assert_eq!(next(&mut watch).await.events()[0].kv().unwrap().mod_revision(), revision);
        delays.push(began.elapsed());
    }
    delays.sort();
    delays
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: scripts/test-etcd.sh"]
async fn kubernetes_moves_in_and_back_with_its_resource_versions() {
    let count = std::env::var("RAFTKV_TEST_OBJECTS").map_or(300, |count| count.parse().unwrap());
    let etcd = Etcd::start();
    let mut versions = fill(&etcd, count).await;
    serve("restarted on etcd", etcd.address(), &mut versions);

    let (mut node, other) = (NodeOptions::new().shards(1).create(), ReservedPort::take());
    add_ports(&mut node, &format!("two={}", other.number()));
    node.restart();
    run(&node, "keyspace create two --plugin etcd");
    let (stop, stopped) = oneshot::channel();
    let neighbour = tokio::spawn(watch_as_neighbour(other.address(), stopped));
    let began = Instant::now();
    let summary = run(&node, &format!("--keyspace one import http://{}", etcd.address()));
    println!("{summary}imported in {:.1?}", began.elapsed());
    drop(etcd);
    serve("moved to RaftKV", etcd_address(&node), &mut versions);
    serve("restarted on RaftKV", etcd_address(&node), &mut versions);

    let (file, began) = (node.folder().join("back.db"), Instant::now());
    stdout_of(
        etcdctl(etcd_address(&node), &["--command-timeout=10m", "snapshot", "save"]).arg(&file),
    );
    println!("saved in {:.1?}; the node has {} MiB", began.elapsed(), node.resident_bytes() >> 20);
    drop(stop);
    let delays = neighbour.await.unwrap();
    let [median, high, longest] =
        [50, 99, 100].map(|percent| delays[(delays.len() - 1) * percent / 100]);
    println!("the neighbour's events: median {median:.1?}, 99 % {high:.1?}, longest {longest:.1?}");
    let etcd = Etcd::restore(&file);
    serve("back on etcd", etcd.address(), &mut versions);
}
