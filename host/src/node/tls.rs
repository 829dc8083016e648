//! A node's TLS: its settings, and what they mean for listening and for calls to other nodes.

use std::{fs::File, net::SocketAddr, sync::Arc};

use raft_kv_peer::{Address, Dialer};
use raft_kv_tls::{Certificates, Files, TlsError};

use super::{NodeConfig, NodeError, stored_copy};
use crate::ingress::{Listener, NodeTls, TlsMode};

/// How a node's connections are protected.
#[derive(Clone, Debug, Default)]
pub struct TlsSettings {
    /// The certificate presented to clients, and the CAs that verify theirs.
    pub clients: Option<Files>,
    /// The certificate presented to other nodes, and the CAs that verify theirs.
    pub peers: Option<Files>,
    /// Whether plain text is still accepted and sent.
    pub mode: TlsMode,
    /// How far above its advertised port each node serves other nodes; 0 for the same port.
    pub peer_port_offset: u16,
    /// The operator accepts plain text and unauthenticated clients beyond loopback.
    pub insecure: bool,
}

impl TlsSettings {
    /// Whether a node without users refuses clients that have no certificate. Plain text needs none.
    pub(super) fn requires_certificates(&self) -> bool {
        let has_ca = self.clients.as_ref().is_some_and(|files| files.ca.is_some());
        has_ca && self.mode == TlsMode::Require
    }

    /// Refuses to take plain text from other machines, unless the operator accepts that.
    fn check_plain_text(&self, bound: SocketAddr) -> Result<(), NodeError> {
        let missing = match (&self.clients, &self.peers) {
            _ if self.insecure => return Ok(()),
            (None, None) => "set --tls-cert and --tls-key, and ca, cert and key under [peers]",
            (None, Some(_)) => "set --tls-cert and --tls-key for clients",
            (Some(_), None) => "set ca, cert and key under [peers] for other nodes",
            _ if self.mode != TlsMode::Require => "set --tls-mode require",
            _ => return Ok(()),
        };
        Err(NodeError::Config(format!(
            "this node would accept plain text on {bound}, so everyone who reaches it could read and \
             change all data: {missing} (docs/operate/tls.md), or accept the risk with --insecure"
        )))
    }
}

/// Makes sure that other machines need TLS and a credential, now and while the node runs.
pub(super) fn check_beyond_loopback(
    config: &NodeConfig,
    bound: SocketAddr,
) -> Result<(), NodeError> {
    let tls = &config.tls;
    tls.check_plain_text(bound)?;
    if tls.insecure || tls.clients.as_ref().is_some_and(|files| files.ca.is_some()) {
        return Ok(());
    }
    // Such a node has yet to learn whether its cluster requires authentication.
    let is_joining = config.join.through.is_some() && stored_copy(&config.data_dir).is_none();
    if !config.auth.checks_users() && !is_joining {
        return Err(NodeError::Config(format!(
            "this node would authenticate no client on {bound}, so everyone who reaches it could read \
             and change all data: set --auth-file or --tls-client-ca (docs/operate/users.md), or \
             accept the risk with --insecure. With an empty data folder, --join a cluster that \
             requires authentication"
        )));
    }
    config.auth.keep_closed();
    Ok(())
}

/// Loads the certificates, and follows their files from now on.
pub(super) fn load(config: &NodeConfig, advertised: &Address) -> Result<Arc<NodeTls>, NodeError> {
    let TlsSettings { clients, peers, mode, .. } = config.tls.clone();
    let cas = clients.iter().chain(&peers).filter_map(|files| files.ca.as_ref());
    let mut keys = cas.map(|ca| ca.with_file_name("ca.key"));
    if let Some(key) = keys.find(|key| key.is_file() && File::open(key).is_ok()) {
        tracing::warn!(
            "this node can read {}, which can issue a certificate for any node or client: keep the \
             CA's key on another machine",
            key.display()
        );
    }
    let has_client_ca = clients.as_ref().is_some_and(|files| files.ca.is_some());
    let unusable =
        |whom: &str, error: TlsError| NodeError::Config(format!("TLS for {whom}: {error}"));
    let clients = clients.map(Certificates::for_clients).transpose();
    let clients = clients.map_err(|error| unusable("clients", error))?;
    let clients = clients.map(|own| own.keeping_host(advertised.host()));
    let peers = peers.map(|files| Certificates::for_peers(files, &config.node_id)).transpose();
    let peers = peers.map_err(|error| unusable("peers", error))?;
    if clients.as_ref().is_some_and(|own| !own.covers(advertised.host())) {
        tracing::warn!(
            "--tls-cert does not name {}, which this node advertises: clients that follow the \
             routing table will refuse it",
            advertised.host()
        );
    }
    if (clients.is_some() || config.auth.file.is_some()) && peers.is_none() {
        tracing::warn!(
            "other nodes are not authenticated, so any caller can pose as one and read and change \
             all data: set ca, cert and key under [peers]"
        );
    }
    NodeTls::start(clients, peers, mode, has_client_ca).map_err(NodeError::Config)
}

/// How this node calls others. In the first step of a change to TLS they may know neither TLS nor the peer port.
pub(super) fn dialer(config: &NodeConfig, listener: &Listener) -> Dialer {
    let detours = config.peers.routes.clone();
    if config.tls.mode == TlsMode::Allow {
        return Dialer { detours, ..Dialer::default() };
    }
    Dialer { tls: listener.tls.peers(), port_offset: config.tls.peer_port_offset, detours }
}
