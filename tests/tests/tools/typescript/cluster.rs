//! TypeScript on real nodes: restarts, upgrades, steps, and `dev`.

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use raft_kv_client::RaftKVClient;
use raft_kv_tests::{Cluster, ReservedPort, cli, eventually};
use tokio::task::AbortHandle;

use super::Project;
use crate::objects::{Language, Running, client, deploy_seats, refusal, stub};
use crate::stdout_of;

const WITHIN: Duration = Duration::from_secs(120);

/// Guests become records, in the background.
const NEXT_LAYOUT: &str = r#"storedAs: { soldSeats: "sold" }, layout: 2, steps: [{ layout: 2, gradual: true,
    up: (row) => row.table("seats", (seat: { who: string }) => ({ ...seat, who: { name: seat.who } })),
    down: (row) => row.table("seats", (seat: Seat) => ({ ...seat, who: seat.who.name })) }]"#;

#[derive(Default)]
struct BoxOffice {
    /// The show and the seat of each acknowledged sale. The guest is named after the seat.
    sales: Mutex<Vec<(String, String)>>,
    is_closed: AtomicBool,
    seller: OnceLock<AbortHandle>,
}

impl BoxOffice {
    async fn sell(self: Arc<Self>, client: RaftKVClient) {
        let shows = stub::Objects::new(&client.keyspace("seats"));
        for sale in (0..).take_while(|_| !self.is_closed.load(Ordering::Relaxed)) {
            let (key, seat) = (format!("show-{}", sale % 7), format!("{sale:06}"));
            let token = shows.at(&key).hold(&seat, &seat, None).await.unwrap();
            shows.at(&key).confirm(&seat, &token).await.unwrap();
            self.sales.lock().unwrap().push((key, seat));
            // The rate is bounded, so that compiling has the processor.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn sells_more(&self) {
        let sold = || self.sales.lock().unwrap().len();
        let goal = sold() + 15;
        eventually("more sales", WITHIN, async || {
            assert!(!self.seller.get().unwrap().is_finished(), "a sale has failed");
            (sold() >= goal).then_some(())
        })
        .await;
    }

    async fn roll(&self, cluster: &mut Cluster, end: fn(&mut Cluster, usize)) {
        for place in 0..3 {
            self.sells_more().await;
            end(cluster, place);
            cluster.restart(place);
            cluster.wait_until_ready();
        }
        self.sells_more().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs other tools: make test-tools"]
async fn seats_go_from_rust_to_typescript_and_a_new_layout_through_restarts_with_equal_replicas() {
    let (mut cluster, project) = (Cluster::start(), Project::seats());
    let endpoints = cluster.endpoints().join(",");
    let deploy = |more: &str| {
        project.tool(&format!("deploy --endpoints {endpoints} --canary-time 1s{more}"))
    };
    deploy_seats(Language::Rust, &endpoints);
    let (connected, office) = (cluster.client().await, Arc::<BoxOffice>::default());
    let selling = tokio::spawn(Arc::clone(&office).sell(connected.clone()));
    office.seller.set(selling.abort_handle()).unwrap();
    let shows = stub::Objects::new(&connected.keyspace("seats"));
    let held_in_rust = shows.at("early").hold("A1", "ada", Some(3600)).await.unwrap();
    office.sells_more().await;

    // Rust lists all errors of the enum for both methods, and that is all that differs.
    project.edit("package.json", "0.1.0", "0.2.0");
    let said = stdout_of(&mut deploy(" --allow-breaking"));
    let breaks = Vec::from_iter(said.lines().filter(|line| line.contains("from 0.1.0")));
    assert!(
        breaks.len() == 3 && breaks.iter().all(|line| line.contains("no longer fails with")),
        "{said}"
    );
    office.roll(&mut cluster, |cluster, place| cluster.node_mut(place).stop()).await;

    project.edit("package.json", "0.2.0", "0.3.0");
    project.edit("src/index.ts", "  who: string;", "  who: { name: string };");
    project.edit("src/index.ts", "{ who, token,", "{ who: { name: who }, token,");
    project.edit("src/index.ts", "?.who", "?.who.name");
    project.edit("src/index.ts", r#"storedAs: { soldSeats: "sold" }"#, NEXT_LAYOUT);
    stdout_of(&mut deploy(""));
    office.roll(&mut cluster, Cluster::kill).await;
    let shown = client(&endpoints, "--output json --keyspace seats object show early");
    assert!(shown.contains(r#""who":{"name":"ada"}"#) && shown.contains("release"), "{shown}");
    client(&endpoints, "--keyspace seats plugin rollback seats");
    office.sells_more().await;

    office.is_closed.store(true, Ordering::Relaxed);
    selling.await.unwrap();
    shows.at("early").confirm("A1", &held_in_rust).await.unwrap();
    let sales = office.sales.lock().unwrap().clone();
    for (key, seat) in &sales {
        assert_eq!(shows.at(key).guest(seat).await.unwrap().as_ref(), Some(seat), "{key}");
    }
    let of_first = sales.iter().filter(|(key, _)| key == "show-0").count();
    assert_eq!(shows.at("show-0").sold().await.unwrap() as usize, of_first);
    let refused =
        cli::run(&endpoints, "--keyspace seats object call a hold seat= who=b".split(' '));
    assert!(refused.code == 4 && refused.stderr.contains("seat: Too small"), "{refused:?}");
    cluster.assert_replicas_identical().await;
}

#[test]
#[ignore = "needs other tools: make test-tools"]
fn dev_swaps_after_each_save_and_deploy_stops_a_changed_type() {
    let (project, port) = (Project::new("visits"), ReservedPort::take());
    let endpoint = format!("127.0.0.1:{}", port.number());
    let mut dev = project.tool(&format!("dev --port {}", port.number()));
    let mut dev = Running::start(&mut dev, project.folder.join("log"));
    let call = |words| client(&endpoint, &format!("--keyspace visits object call a {words}"));
    dev.wait_for("serving keyspace visits", 1);
    assert_eq!(call("add amount=2"), "2\n");
    project.edit("src/index.ts", "+= amount", "+= amont");
    assert!(dev.wait_for("not swapped", 1).contains("src/index.ts:11:17: error: Cannot find name"));

    project.edit("src/index.ts", "+= amont", "+= amount * 100; console.log('at', this.sum)");
    let step = "static options = { layout: 2, steps: [{ layout: 2, up: (row: StoredRow) => row.field('sum', (sum: Int) => sum * 100) }] };";
    project.edit("src/index.ts", "private sum", &format!("{step} private sum"));
    project.edit("src/index.ts", "type Int", "type Int, type StoredRow");
    assert!(dev.wait_for("serving keyspace visits", 2).contains("has no `down`"));
    assert_eq!(call("add amount=1"), "300\n");
    dev.wait_for("at 300", 1);
    drop(dev);

    let (node, words) = (raft_kv_tests::Node::start(), "deploy --endpoints");
    stdout_of(&mut project.tool(&format!("{words} {}", node.endpoint())));
    project.edit("src/index.ts", "total(): Int", "total(): number");
    project.edit("package.json", "0.1.0", "0.2.0");
    let said = refusal(&mut project.tool(&format!("{words} {}", node.endpoint())));
    assert!(said.contains("the result of total has changed"), "{said}");

    client(&node.endpoint(), "--keyspace visits object call a add amount=1");
    let steps = "static options = { layout: 3, steps: [{ layout: 3, up: (row: StoredRow) => row.field('sum', (sum: Int) => sum / 3), down: (row: StoredRow) => row.field('sum', (sum: Int) => sum * 3) }] };";
    project.edit("src/index.ts", step, steps);
    project.edit("src/index.ts", "total(): number", "total(): Int");
    project.edit("package.json", "0.2.0", "0.3.0");
    let said = refusal(&mut project.tool(&format!("{words} {}", node.endpoint())));
    assert!(said.contains("after the steps, the field sum is not of its type"), "{said}");
}
