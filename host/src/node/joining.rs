//! How a node joins a cluster that is running.

use std::{fmt, time::Duration};

use raft_kv_pacing::Backoff;
use raft_kv_peer::{Introduction, PROTOCOL, Route, describe_status, is_loopback, join_cluster};
use raft_kv_proto::{
    FeatureLevel,
    v1::{self, JoinRequest, JoinResponse},
};
use raft_kv_tls::TlsError;
use raft_kv_topology::{MAX_KEYSPACE_SLOTS, meta::FolderNoted};
use tonic::Code;

use super::{
    NodeConfig, NodeError, founding,
    identity::{DataFolder, Identity, MemberRecord},
    server::serve_birth,
    tls,
};
use crate::ingress::Listener;

/// Delay between retries.
const PAUSE: Duration = Duration::from_millis(300);

/// The settings of joins.
#[derive(Clone, Debug, Default)]
pub struct Joining {
    /// `host:port` of a node of a running cluster that this one is to join.
    pub through: Option<String>,
    /// The token with which this node joins, or comes back with a new data folder.
    pub token: Option<JoinSecret>,
    /// Another node joins through this one only with a token or a node's certificate.
    pub requires_token: bool,
}

/// The text of a join token, which `Debug` does not show.
#[derive(Clone)]
pub struct JoinSecret(pub String);

impl fmt::Debug for JoinSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("JoinSecret(..)")
    }
}

impl Joining {
    pub(super) fn token_to_send(&self) -> String {
        self.token.as_ref().map(|token| token.0.clone()).unwrap_or_default()
    }
}

/// Sends join requests to a member until it answers, and persists the reply.
pub(super) async fn join(
    config: &NodeConfig,
    at: &str,
    folder: &mut DataFolder,
    listener: &Listener,
) -> Result<(), NodeError> {
    let introduction = Introduction::joining(founding::me(config, folder.number()));
    let route = tls::dialer(config, listener).route(None, at);
    let asking = ask(config, at, &route, folder.number(), &introduction);
    let answer =
        serve_birth(&introduction, listener, &config.allowed_hosts, &config.auth, asking).await;
    let answer = answer.map_err(|error| NodeError::Server(error.to_string()))??;
    if answer.replaces_member {
        tracing::warn!(
            "this node replaces the member {}, which was down, and its earlier replicas are \
             discarded: do not start that member with its old data folder",
            config.node_id
        );
    }
    let identity = identity(config, folder.number(), answer)?;
    tracing::info!("node {} belongs to cluster {}", config.node_id, identity.cluster_id);
    folder.join(identity)?;
    Ok(())
}

async fn ask(
    config: &NodeConfig,
    at: &str,
    route: &Route,
    folder: u64,
    introduction: &Introduction,
) -> Result<JoinResponse, NodeError> {
    let me = v1::Member { node_id: config.node_id.clone(), address: config.advertised(), folder };
    let request = JoinRequest {
        protocol: PROTOCOL,
        newest_level: FeatureLevel::NEWEST.to_wire(),
        from: Some(me),
        election_timeout_ms: config.raft.election_timeout().as_millis() as u64,
        cluster_id: String::new(),
        token: config.join.token_to_send(),
    };
    let mut backoff = Backoff::constant(PAUSE);
    loop {
        let status = match join_cluster(route, request.clone()).await {
            Ok(answer) => return Ok(answer),
            Err(status) => status,
        };
        if matches!(status.code(), Code::FailedPrecondition | Code::InvalidArgument) {
            return Err(NodeError::Config(format!("--join {at}: {}", status.message())));
        }
        let is_silent = raft_kv_proto::never_connected(&status)
            && TlsError::handshake_behind(&status).is_none();
        let advice = match is_silent && !is_loopback(at) {
            true => "; a node that was started without --host listens only on 127.0.0.1",
            false => "",
        };
        introduction.set_missing(vec![format!("{at} ({}{advice})", describe_status(&status))]);
        backoff.wait().await;
    }
}

fn identity(config: &NodeConfig, folder: u64, answer: JoinResponse) -> Result<Identity, NodeError> {
    if answer.cluster_id.is_empty() || !(1..=MAX_KEYSPACE_SLOTS).contains(&answer.slots) {
        return Err(NodeError::Config("--join: the answer cannot be decoded".to_owned()));
    }
    let member = |member: v1::Member| MemberRecord {
        folder: if member.node_id == config.node_id { folder } else { member.folder },
        node_id: member.node_id,
        address: member.address,
    };
    let mut members: Vec<MemberRecord> = answer.members.into_iter().map(member).collect();
    if !members.iter().any(|member| member.node_id == config.node_id) {
        // The answering node's member list does not include this node yet.
        let address = config.advertised();
        members.push(MemberRecord { node_id: config.node_id.clone(), address, folder });
    }
    Ok(Identity {
        node_id: config.node_id.clone(),
        cluster_id: answer.cluster_id,
        slots: answer.slots,
        shards: answer.shards,
        plugin: answer.plugin,
        members,
        first_level: answer.level,
        came_back: false,
        joined: true,
        noted: Some(FolderNoted { fresh_from: answer.fresh_from, since: answer.since }),
        has_begun: false,
        history: 0,
        moved: 0,
        doubted: None,
        moving_to: None,
        arriving: None,
        alone: None,
    })
}
