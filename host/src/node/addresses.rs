//! Where a node listens, and which address it advertises to peers and clients.

use std::{collections::BTreeMap, io::ErrorKind, net::SocketAddr};

use raft_kv_peer::{Address, host_and_port, is_loopback};
use socket2::SockRef;
use tokio::net::TcpListener;

use super::{
    NodeConfig, NodeError,
    identity::{DataFolder, Identity},
    stored_copy, tls,
};
use crate::ingress::{EtcdPort, Listener};

/// How to get an address that other machines can reach.
const BEYOND_LOOPBACK: &str =
    "start it with --host and an address of this machine, or with --host 0.0.0.0 and --advertise";

/// Connections that may wait to be accepted, as when all clients reconnect at once. The kernel lowers this to
/// `net.core.somaxconn`.
const BACKLOG: i32 = 16_384;

impl NodeConfig {
    /// The address advertised to peers and clients. [`listen`] determines it.
    pub(super) fn advertised(&self) -> String {
        let listening = || host_and_port(&self.host, self.port);
        self.advertise.as_ref().map_or_else(listening, Address::to_string)
    }
}

/// Binds a port. `option` is the setting that chooses it.
async fn bind(
    host: &str,
    port: u16,
    option: Setting,
) -> Result<(TcpListener, SocketAddr), NodeError> {
    let failed = |source: std::io::Error| NodeError::Listen {
        address: host_and_port(host, port),
        advice: match (source.kind(), option) {
            (_, Setting::PortOffset) => "choose another peers.port-offset, the same on all nodes",
            (_, Setting::EtcdPorts) => "choose another port in --etcd-ports, or stop what uses it",
            (ErrorKind::AddrInUse, _) => "choose another port with --port, or stop what uses it",
            (ErrorKind::PermissionDenied, _) => "choose a port above 1023 with --port",
            _ => "--host must be an address or a name of this machine",
        },
        source,
    };
    let listener = TcpListener::bind((host, port)).await.map_err(failed)?;
    SockRef::from(&listener).listen(BACKLOG).map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

#[derive(Clone, Copy)]
enum Setting {
    Port,
    PortOffset,
    EtcdPorts,
}

/// Binds the port for other nodes, if they have one of their own.
async fn bind_for_peers(bound: SocketAddr, offset: u16) -> Result<Option<TcpListener>, NodeError> {
    if offset == 0 {
        return Ok(None);
    }
    let port = bound.port().checked_add(offset).ok_or_else(|| {
        NodeError::Config(format!("peers.port-offset {offset}: the port would be above 65535"))
    })?;
    let (listener, bound) = bind(&bound.ip().to_string(), port, Setting::PortOffset).await?;
    tracing::info!("other nodes are served on {bound}");
    Ok(Some(listener))
}

/// Binds the ports and loads the certificates. Fills in the advertised address if none was given.
pub(super) async fn listen(config: &mut NodeConfig) -> Result<(Listener, SocketAddr), NodeError> {
    let (clients, bound) = bind(&config.host, config.port, Setting::Port).await?;
    let advertised = choose(config, bound).map_err(NodeError::Config)?;
    check_join(config, &advertised)?;
    let is_local = bound.ip().to_canonical().is_loopback();
    if is_local && !advertised.is_loopback() {
        tracing::warn!(
            "this node advertises {advertised} but listens only on {bound}: set --host, unless a \
             proxy on this machine forwards to it"
        );
    }
    if !is_local {
        tls::check_beyond_loopback(config, bound)?;
    }
    let tls = tls::load(config, &advertised)?;
    let peers = bind_for_peers(bound, config.tls.peer_port_offset).await?;
    let mut etcd = Vec::new();
    for (port, keyspace) in &config.etcd_ports {
        let (listener, at) = bind(&bound.ip().to_string(), *port, Setting::EtcdPorts).await?;
        tracing::info!("clients of etcd reach keyspace {keyspace} on {at}");
        let (keyspace, distance) = (keyspace.as_str().into(), port.wrapping_sub(bound.port()));
        etcd.push((listener, EtcdPort { keyspace, distance }));
    }
    config.advertise = Some(advertised);
    Ok((Listener::new(clients, peers, etcd, tls), bound))
}

/// `--advertise`, else this node's entry in `--cluster`, else the listen address.
fn choose(config: &NodeConfig, bound: SocketAddr) -> Result<Address, String> {
    if let Some(advertise) = &config.advertise {
        return Ok(advertise.clone());
    }
    let ip = bound.ip().to_canonical();
    if let Some(listed) = config.cluster.as_ref().and_then(|list| list.get(&config.node_id)) {
        let listed = listed.parse::<Address>().map_err(|error| format!("--cluster: {error}"))?;
        let is_here = listed.port() == bound.port() && listed.ip().is_none_or(|own| own == ip);
        if is_here || ip.is_unspecified() {
            return Ok(listed);
        }
        return Err(format!(
            "--cluster lists this node at {listed}, but it listens on {bound}: add --advertise \
             {bound} if it has moved, or --advertise {listed} if that address is forwarded to it"
        ));
    }
    if ip.is_unspecified() {
        return Err(format!(
            "--host {} cannot be published to other nodes and clients: add --advertise HOST:{} \
             with the address at which they reach this machine",
            config.host,
            bound.port()
        ));
    }
    // A name that resolves to loopback here means something else on other machines.
    let host = if ip.is_loopback() { ip.to_string() } else { config.host.clone() };
    let listening = host_and_port(&host, bound.port()).parse::<Address>();
    listening.map_err(|error| format!("--host: {error}; add --advertise HOST:PORT"))
}

/// The contacted member repeats this check, which also covers a `--join` by host name.
fn check_join(config: &NodeConfig, advertised: &Address) -> Result<(), NodeError> {
    let Some(at) = config.join.through.as_ref().and_then(|at| at.parse::<Address>().ok()) else {
        return Ok(());
    };
    if advertised.is_loopback() && at.ip().is_some_and(|ip| !ip.is_loopback()) {
        return Err(NodeError::Config(format!(
            "--join {at}: this node would advertise {advertised}, which other machines cannot \
             reach: {BEYOND_LOOPBACK}"
        )));
    }
    Ok(())
}

/// The cluster's nodes and their addresses, as the data folder last knew them.
pub(super) fn recorded(config: &NodeConfig, identity: &Identity) -> BTreeMap<String, String> {
    match stored_copy(&config.data_dir) {
        Some(copy) => copy.nodes.into_iter().map(|(id, node)| (id, node.address)).collect(),
        None => identity.members.iter().map(|m| (m.node_id.clone(), m.address.clone())).collect(),
    }
}

/// Refuses a move to loopback if other nodes are not on loopback: `--host` was probably forgotten.
pub(super) fn check_move(config: &NodeConfig, folder: &DataFolder) -> Result<(), NodeError> {
    let Some(identity) = folder.identity() else { return Ok(()) };
    let mut nodes = recorded(config, identity);
    let Some(before) = nodes.remove(&config.node_id) else { return Ok(()) };
    let now = config.advertised();
    if before == now {
        return Ok(());
    }
    let all_move_here = config.join.through.as_deref().is_some_and(is_loopback)
        || config.cluster.as_ref().is_some_and(|list| list.values().all(|at| is_loopback(at)));
    if is_loopback(&now)
        && !is_loopback(&before)
        && !all_move_here
        && let Some((other, at)) = nodes.iter().find(|(_, at)| !is_loopback(at))
    {
        return Err(NodeError::Config(format!(
            "this node was at {before} and would now advertise {now}, which node {other} at {at} \
             cannot reach: {BEYOND_LOOPBACK}"
        )));
    }
    tracing::info!("this node was at {before} and now advertises {now}");
    Ok(())
}
