//! `status`: the cluster's state, with every fault and backlog that the nodes report.

use raft_kv_client::{BacklogsResponse, ClusterFault, ClusterState, Error};

use super::{
    backup::utc,
    cluster::now,
    keyspace::warn_of_keyspaces,
    slot_locks::old_lock,
    workflow::{describe_failed_runs, describe_held_runs},
};
use crate::{Printer, Remote, Result, args::Output, json, text};

pub async fn node_status(remote: &Remote, printer: &mut Printer) -> Result {
    let status = remote.connect().await?.status().await?;
    printer.print(&text::status(&status), [json::of(&status)])
}

pub async fn cluster_status(remote: &Remote, printer: &mut Printer) -> Result {
    let cluster = remote.cluster().await?;
    let (faults, backlogs, lock, reach, ()) = tokio::join!(
        faults(remote, printer,),
        backlogs(remote, printer, &cluster),
        old_lock(remote, printer,),
        history_reach(remote),
        check_keyspaces(remote, printer,)
    );
    let BacklogsResponse { keyspaces: backlogs, failed_runs, .. } =
        backlogs.unwrap_or_else(|error| {
            printer.warn(&format!("the outboxes are not shown: {error}"));
            BacklogsResponse::default()
        });
    let mut text =
        text::cluster::overview(&cluster, &faults, now()) + &text::outbox::backlogs(&backlogs);
    text += &describe_held_runs(remote, printer, &backlogs).await;
    text += &describe_failed_runs(&failed_runs);
    let mut object = json::cluster::state(&cluster);
    if !faults.is_empty() {
        object["faults"] = json::of(&faults);
    }
    if !backlogs.is_empty() {
        object["outboxes"] = json::of(&backlogs);
    }
    if !failed_runs.is_empty() {
        object["failed_runs"] = json::of(&failed_runs);
    }
    if let Some(lock) = lock {
        text += &text::slot_locks::oldest(&lock);
        object["oldest_lock"] = json::of(&lock);
    }
    if let Some(from) = reach {
        text += &format!("\nhistory reaches back to {}\n", utc(from));
        object["history_from_unix_ms"] = from.into();
    }
    printer.print(&text, [object])
}

/// None from a node of 0.3.0 too. The faults tell if a node's history has failed.
async fn history_reach(remote: &Remote) -> Option<u64> {
    remote.admin().await.ok()?.history_reach().await.ok()?
}

async fn faults(remote: &Remote, printer: &Printer) -> Vec<ClusterFault> {
    async { remote.admin().await?.faults().await }.await.unwrap_or_else(|error| {
        printer.warn(&format!("the faults of links and disks are not shown: {error}"));
        Vec::new()
    })
}

async fn check_keyspaces(remote: &Remote, printer: &Printer) {
    if printer.output == Output::Json {
        return;
    }
    match async { remote.admin().await?.keyspaces().await }.await {
        Ok(keyspaces) => warn_of_keyspaces(printer, &keyspaces),
        Err(error) => printer.warn(&format!("the keyspaces' warnings are not shown: {error}")),
    }
}

async fn backlogs(
    remote: &Remote,
    printer: &Printer,
    cluster: &ClusterState,
) -> Result<BacklogsResponse, Error> {
    let totals = remote.connect().await?.backlogs().await?;
    let mut silent = totals.missing_nodes.clone();
    silent.retain(|node| cluster.shards.iter().any(|shard| shard.leader.as_ref() == Some(node)));
    if !silent.is_empty() {
        printer.warn(&format!(
            "the outboxes of the shards led by {} are not shown",
            silent.join(", ")
        ));
    }
    Ok(totals)
}
