//! A plugin in ordinary Rust, built by the author's tool, keeps three replicas equal.

use std::{
    fs,
    path::Path,
    process::Command,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Cluster, ClusterOptions, NodeOptions, binary, eventually};

use crate::stdout_of;

const SEATS_OF_A_SHOW: usize = 20;
const WITHIN: Duration = Duration::from_secs(60);

/// The same source as 0.1.0 and as 0.1.1.
fn releases() -> [Vec<u8>; 2] {
    let folder = tempfile::tempdir().unwrap();
    let tool = |folder: &Path, arguments: &[&str]| {
        stdout_of(Command::new(binary("raft-kv-plugin")).current_dir(folder).args(arguments))
    };
    tool(folder.path(), &["new", "seats", "--bytes"]);
    let project = folder.path().join("seats");
    fs::write(project.join("src/lib.rs"), include_str!("seats/lib.rs.txt")).unwrap();
    let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
    ["0.1.0", "0.1.1"].map(|version| {
        fs::write(project.join("Cargo.toml"), manifest.replacen("0.1.0", version, 1)).unwrap();
        tool(&project, &["build"]);
        fs::read(project.join("target/seats.wasm")).unwrap()
    })
}

#[derive(Default)]
struct BoxOffice {
    /// The show and the answer of each acknowledged sale.
    sales: Mutex<Vec<(String, String)>>,
    is_closed: AtomicBool,
}

impl BoxOffice {
    async fn sell(self: Arc<Self>, client: RaftKVClient, counter: usize) {
        for sale in (0..).take_while(|_| !self.is_closed.load(Ordering::Relaxed)) {
            let show = format!("show-{counter}-{}", sale / SEATS_OF_A_SHOW);
            let answer = client.apply(&show, format!("customer-{sale}")).await.unwrap();
            self.sales.lock().unwrap().push((show, String::from_utf8(answer.to_vec()).unwrap()));
        }
    }

    async fn sells_more(&self) {
        let sold = || self.sales.lock().unwrap().len();
        let goal = sold() + 100;
        eventually("more sales", WITHIN, async || (sold() >= goal).then_some(())).await;
    }
}

/// Restarts each node, and has it lead.
async fn roll(cluster: &mut Cluster, office: &BoxOffice, end: fn(&mut Cluster, usize)) {
    for place in 0..3 {
        office.sells_more().await;
        end(cluster, place);
        cluster.restart(place);
        cluster.wait_until_ready();
        let body = format!(r#"{{"to": "node{}"}}"#, place + 1);
        eventually("the restarted node to lead", WITHIN, async || {
            let answer =
                cluster.request(place, "POST", "/admin/shard/shard_0/transfer-leader", &body);
            (answer.status == 200).then_some(())
        })
        .await;
    }
    office.sells_more().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn a_hash_map_and_a_static_lose_no_sale_in_restarts_transfers_and_a_patch_release() {
    let [first, patch] = releases();
    let node = NodeOptions::new().shards(1).plugin_module(first);
    let mut cluster = ClusterOptions::new().node(node).start();
    cluster.stop_balancer();
    let (client, office) = (cluster.client().await, Arc::<BoxOffice>::default());
    let counters =
        [0, 1, 2, 3].map(|counter| tokio::spawn(Arc::clone(&office).sell(client.clone(), counter)));

    roll(&mut cluster, &office, |cluster, place| cluster.node_mut(place).stop()).await;
    let uploaded = cluster.node(0).http().request("POST", "/admin/plugin", &patch).unwrap();
    assert_eq!(uploaded.status, 200, "{}", uploaded.text());
    let body = r#"{"version": "0.1.1", "shards": "all"}"#;
    let activated = cluster.request(0, "POST", "/admin/plugin/seats/activate", body);
    assert_eq!(activated.status, 200, "{}", activated.text());
    roll(&mut cluster, &office, Cluster::kill).await;

    office.is_closed.store(true, Ordering::Relaxed);
    for counter in counters {
        counter.await.unwrap();
    }
    let sales = office.sales.lock().unwrap().clone();
    for (show, sale) in &sales {
        let stored = client.query(show, "").await.unwrap();
        assert!(
            str::from_utf8(&stored).unwrap().lines().any(|line| line == sale),
            "{show} lost {sale}"
        );
        assert_eq!(sale.split(' ').nth(1), Some("1"), "the static outlived a command");
    }
    cluster.assert_replicas_identical().await;
    let operations = cluster.request(0, "GET", "/admin/operation", "");
    assert!(!operations.text().contains("guard"), "{}", operations.text());
}
