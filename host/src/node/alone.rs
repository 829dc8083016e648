//! A node that begins a cluster by itself: at its first start, or on an old copy of its folder.
//!
//! Such a node cannot know whether it has lost a folder that other nodes know. It first listens for their
//! calls. A call that comes later stops it for good, because only its operator knows which of the two
//! clusters is wanted, and what becomes of the writes in between.

use std::future::pending;

use raft_kv_peer::{MemberCall, Network};
use serde::{Deserialize, Serialize};

use super::{
    NodeConfig, NodeError, founding,
    identity::{DataFolder, Identity},
    offline,
    server::serve_birth,
};
use crate::ingress::Listener;

/// The standing of a cluster that its only node began. It ends when the operator declares the folder as moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Alone {
    Undisputed,
    Called(MemberCall),
}

/// Refuses a folder whose node was called by another cluster.
pub(super) fn check(folder: &DataFolder) -> Result<(), NodeError> {
    match folder.identity().and_then(|identity| identity.alone.as_ref()) {
        Some(Alone::Called(call)) => Err(called(folder, call)),
        _ => Ok(()),
    }
}

/// Resolves once another cluster calls a node that began its own by itself.
pub(super) async fn disputed(began_alone: bool, network: &Network) -> MemberCall {
    if began_alone { network.called_by_other_cluster().await } else { pending().await }
}

/// Records the call, so that a restart serves nothing either. Returns why the node stops.
pub(super) fn give_way(folder: &mut DataFolder, call: MemberCall) -> NodeError {
    let error = called(folder, &call);
    let identity = folder.identity().cloned().expect("the folder belongs to a cluster");
    let recorded = folder.join(Identity { alone: Some(Alone::Called(call)), ..identity });
    recorded.map_or_else(NodeError::from, |()| error)
}

fn called(folder: &DataFolder, call: &MemberCall) -> NodeError {
    let MemberCall { cluster_id, address, .. } = call;
    NodeError::Refused(format!(
        "the data folder {} holds a cluster that this node began by itself, but {call}. To rejoin \
         that cluster, move the folder away and start with --join {address}; the writes that this \
         node has accepted by itself are only in that folder. If cluster {cluster_id} is obsolete, \
         stop its nodes, create an empty file folder-moved in the folder and start again",
        folder.path().display()
    ))
}

/// Makes a new cluster of a copy of the only node's folder. Clients may hold versions and fencing tokens
/// of writes that the copy lacks, and the original may still run.
pub(super) async fn renew(
    config: &NodeConfig,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let shown = config.data_dir.display();
    let identity = folder.identity().cloned().expect("only a cluster's folder can be a copy");
    let introduction = founding::introduction(folder, &identity);
    introduction.set_hindrance(format!("the data folder of node {} is a copy", identity.node_id));
    let listening = introduction.listen();
    let call =
        serve_birth(&introduction, listener, &config.allowed_hosts, &config.auth, listening).await;
    if let Some(call) = call.map_err(|error| NodeError::Server(error.to_string()))? {
        return Err(give_way(folder, call));
    }
    let cluster_id = offline::renew(folder).map_err(|error| {
        NodeError::Refused(format!(
            "the data folder {shown} is a copy, and cannot be used: {error}"
        ))
    })?;
    tracing::warn!(
        "the data folder {shown} is a copy, and lacks what was written since: it is the new cluster \
         {cluster_id}, with higher versions, and clients of cluster {} must reconnect",
        identity.cluster_id
    );
    Ok(())
}
