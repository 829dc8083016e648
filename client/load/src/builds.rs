//! Finds the development builds among the programs of a run, whose figures would mislead.

use std::time::Duration;

use raft_kv_text::build;
use tokio::time::timeout;

use crate::{
    args::{Args, Target},
    cluster,
};

/// The longest that the question delays a run.
const PATIENCE: Duration = Duration::from_secs(3);

/// Their names. Nodes are left out if the cluster does not show them to this caller in time.
pub async fn in_development(args: &Args) -> Vec<String> {
    let view = async {
        if args.target != Target::Raftkv {
            return None;
        }
        cluster::client(args).await.ok()?.admin().cluster().await.ok()
    };
    let view = timeout(PATIENCE.min(args.timeout), view).await.ok().flatten();
    let nodes = view.iter().flat_map(|view| &view.nodes);
    let nodes = nodes.map(|node| (node.node_id.as_str(), node.version.as_str()));
    build::in_development([("raft-kv-benchmark", build::VERSION)].into_iter().chain(nodes))
}
