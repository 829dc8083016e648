//! Rejoins a member whose data folder the cluster does not know.
//!
//! The node may have been a voter with another folder, and has lost its votes and acknowledged
//! entries. Only the result of the meta entry that registers the new folder says which groups are
//! affected: any single node's view may predate the lost state. So the node starts no group, grants
//! no vote and accepts no snapshot until that result is on disk. This requires a majority of
//! members with intact data; until then the node reports which nodes it waits for.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use raft_kv_pacing::Backoff;
use raft_kv_peer::{Dialer, Introduction, PROTOCOL, describe_status, join_cluster};
use raft_kv_proto::{
    FeatureLevel,
    v1::{self, JoinRequest},
};
use raft_kv_topology::meta::FolderNoted;
use tonic::Code;

use super::{
    NodeConfig, NodeError, format, founding,
    identity::{DataFolder, Identity},
    origin,
    server::serve_birth,
    stored_copy, tls,
};
use crate::ingress::Listener;

/// Delay between rounds of requests.
const PAUSE: Duration = Duration::from_millis(200);
/// Stands for the id of the node that `--join` names, which is not known.
const SEED: &str = "the node of --join";

/// Waits until the cluster has registered the folder, and persists the result.
pub(super) async fn come_back(
    config: &NodeConfig,
    identity: &Identity,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let introduction = founding::introduction(folder, identity);
    let what = identity.doubted.as_ref().map_or("is new", |doubted| &doubted.reason);
    introduction.set_hindrance(format!("the data folder of node {} {what}", identity.node_id));
    let dialer = tls::dialer(config, listener);
    let asking = ask(config, &dialer, identity, folder.number(), &introduction);
    let noted =
        serve_birth(&introduction, listener, &config.allowed_hosts, &config.auth, asking).await;
    let noted = noted.map_err(|error| NodeError::Server(error.to_string()))?;
    let (noted, level) = noted?;
    format::raise(folder.path(), level).map_err(|source| folder.error(source))?;
    folder.note(noted)?;
    // Any copied data has been set aside.
    origin::mark(folder.path()).map_err(|source| folder.error(source))?;
    tracing::info!("the cluster has taken note of the new data folder of this node");
    Ok(())
}

/// Asks all other nodes, again and again, until one of them has the cluster's answer, which
/// includes the feature level.
async fn ask(
    config: &NodeConfig,
    dialer: &Dialer,
    identity: &Identity,
    folder: u64,
    introduction: &Introduction,
) -> Result<(FolderNoted, FeatureLevel), NodeError> {
    let mut addresses: BTreeMap<String, String> =
        identity.members.iter().map(|m| (m.node_id.clone(), m.address.clone())).collect();
    if let Some(copy) = stored_copy(&config.data_dir) {
        addresses.extend(copy.nodes.into_iter().map(|(id, node)| (id, node.address)));
    }
    let mut addresses: BTreeSet<(String, String)> = addresses.into_iter().collect();
    // The others may have moved since the folder was written.
    addresses.extend(config.cluster.clone().unwrap_or_default());
    addresses.retain(|(node, _)| *node != identity.node_id);
    if let Some(at) = &config.join.through
        && addresses.iter().all(|(_, known)| known != at)
    {
        addresses.insert((SEED.to_owned(), at.clone()));
    }
    let from =
        v1::Member { node_id: identity.node_id.clone(), address: config.advertised(), folder };
    let request = JoinRequest {
        protocol: PROTOCOL,
        newest_level: FeatureLevel::NEWEST.to_wire(),
        from: Some(from),
        election_timeout_ms: config.raft.election_timeout().as_millis() as u64,
        cluster_id: identity.cluster_id.clone(),
        token: config.join.token_to_send(),
    };
    let mut backoff = Backoff::constant(PAUSE);
    loop {
        let asked = addresses.iter().map(|(node, address)| {
            let dial = dialer.route(Some(node.as_str()).filter(|node| *node != SEED), address);
            let request = request.clone();
            async move { (node, address, join_cluster(&dial, request).await) }
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let (mut missing, mut refusals) = (Vec::new(), BTreeSet::new());
        while let Some((node, address, answer)) = asked.next().await {
            let status = match answer {
                Ok(v1::JoinResponse { fresh_from, since, level, .. }) => {
                    return Ok((FolderNoted { fresh_from, since }, FeatureLevel::from_wire(level)));
                }
                Err(status) => status,
            };
            if status.code() == Code::NotFound {
                return Err(NodeError::Config(format!(
                    "node {} was removed from the cluster: to bring it back, delete its data \
                     folder and start it with --join",
                    identity.node_id
                )));
            }
            if status.code() == Code::FailedPrecondition {
                refusals.insert(status.message().to_owned());
            }
            missing.push(format!("{node} at {address} ({})", describe_status(&status)));
        }
        missing.sort();
        introduction.set_refusal(refusals.pop_first());
        introduction.set_missing(missing);
        backoff.wait().await;
    }
}
