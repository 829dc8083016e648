//! The course of one row.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures::future::{join_all, try_join_all};
use raft_kv_client::RaftKVClient;
use raft_kv_tests::{
    Cluster, Registers,
    chaos::{FaultKind, assert_no_replica_failed},
    generator, sized,
};
use tokio::time::sleep;

use crate::{
    features::{Cell, FEATURES},
    operations,
    report::{Outcome, PATIENCE, Report, require, same, until},
    site::{BYSTANDER, NODES, Site, VICTIM, id, terms},
};

/// A failover, which may take two elections, and the balancer's answer to it.
const MOST_TERMS: u64 = 4;
const REGISTERS: usize = 6;
/// Of the registers, so that the fault meets their requests under way.
const HEAD_START: Duration = Duration::from_millis(100);

#[tokio::main(worker_threads = 2)]
pub async fn check(fault: FaultKind) {
    let started = Instant::now();
    let say = |stage| println!("{fault:?} at {:.1?}: {stage}", started.elapsed());
    let (mut cluster, site) = Site::start().await;
    let report = Report::default();
    let mut ready = NODES.to_vec();
    ready.retain(|place| *place != VICTIM || !fault.takes_down());

    site.assign_roles(&cluster).await;
    // Both rounds' streams and locks are older than the fault. A third round opens new ones.
    let prepare = |round| {
        try_join_all(
            cells(&site, &ready, round)
                .map(async |cell| cell.prepare().await.map(|check| report.cell(name(cell), check))),
        )
    };
    let (first, second) = (prepare(0).await.unwrap(), prepare(1).await.unwrap());
    site.assign_roles(&cluster).await;
    cluster.set_balancer(true);
    let clients = register_clients(&cluster, &site, &ready).await;
    let before = terms(&cluster).await;

    say("the fault begins");
    let registers = Registers::start_on(clients, REGISTERS);
    sleep(HEAD_START).await;
    fault.begin(&mut cluster, VICTIM, &mut generator());
    tokio::join!(
        join_all(first),
        report.cell("Readiness", readiness(&cluster, fault, &ready)),
        report.cell("Leaders leave", leaders_leave(&site, fault)),
        sleep(Duration::from_secs(sized(0, 30))),
    );
    say("it lasts");
    let third = cells(&site, &ready, 2)
        .map(|cell| report.cell(name(cell), async move { cell.prepare().await?.await }));
    tokio::join!(join_all(second), join_all(third));
    report.cell("Leaders stay", leaders_stay(&cluster, before)).await;
    say("operations");
    operations::check(&site, &ready, &report).await;
    say("repair");
    report.cell("Repair", operations::repair(&site, &mut cluster, fault, &ready)).await;
    report.cell("Linearizability", async { Ok(tokio::spawn(registers.finish()).await?) }).await;
    report.assert_all_passed();

    say("it ends");
    site.clients[BYSTANDER].admin().set_balancer(false).await.unwrap();
    fault.end(&mut cluster, VICTIM);
    cluster.wait_until_ready();
    cluster.agreed_view();
    cluster.assert_replicas_identical().await;
    assert_no_replica_failed(&cluster);
}

fn cells<'a>(site: &'a Site, ready: &'a [usize], round: usize) -> impl Iterator<Item = Cell<'a>> {
    let ways = ready.iter().flat_map(|&through| NODES.map(|led| (through, led)));
    ways.flat_map(move |(through, led)| {
        FEATURES.map(|feature| Cell { site, feature, through, led, round })
    })
}

fn name(Cell { feature, through, led, round, .. }: Cell<'_>) -> String {
    let when = ["as the fault begins", "later", "begun later"][round];
    format!("{feature:?} through {} on {}'s shard, {when}", id(through), id(led))
}

/// Writers and readers at each node, and some that go to the leaders by themselves.
async fn register_clients(cluster: &Cluster, site: &Site, ready: &[usize]) -> Vec<RaftKVClient> {
    let direct = RaftKVClient::builder().endpoints(cluster.endpoints()).request_timeout(PATIENCE);
    let direct = direct.connect().await.unwrap();
    let clients = ready.iter().map(|place| site.clients[*place].clone()).chain([direct]);
    clients.cycle().take(REGISTERS + ready.len() + 1).collect()
}

/// The nodes that the row uses are exactly those that say they are ready.
async fn readiness(cluster: &Cluster, fault: FaultKind, ready: &[usize]) -> Outcome {
    let is_silent = matches!(fault, FaultKind::Kill | FaultKind::Pause);
    until(async || {
        let asked = NODES.into_iter().filter(|place| *place != VICTIM || !is_silent);
        let says = |place: &usize| cluster.request(*place, "GET", "/readyz", "").status == 200;
        same(Vec::from_iter(asked.filter(says)), ready)
    })
    .await
}

/// All shards have leaders, and none is on a node that is down or has a bad disk.
async fn leaders_leave(site: &Site, fault: FaultKind) -> Outcome {
    let is_unfit = fault.takes_down() || fault == FaultKind::SlowDisk;
    until(async || {
        site.clients[BYSTANDER].status().await?.shards.iter().try_for_each(|shard| {
            let is_bad = shard.leader.is_empty() || is_unfit && shard.leader == id(VICTIM);
            require(!is_bad, format!("the leader of {} is '{}'", shard.name, shard.leader))
        })
    })
    .await
}

/// Leaders flap if one group has many elections, or if the mean is above one and a half.
async fn leaders_stay(cluster: &Cluster, before: BTreeMap<String, u64>) -> Outcome {
    let now = terms(cluster).await;
    let added = BTreeMap::from_iter(before.iter().map(|(group, term)| (group, now[group] - term)));
    let sum: u64 = added.values().sum();
    println!("{sum} new terms in {} groups", added.len());
    let is_calm =
        added.values().all(|terms| *terms <= MOST_TERMS) && 2 * sum <= 3 * added.len() as u64;
    require(is_calm, format!("new terms: {added:?}"))
}
