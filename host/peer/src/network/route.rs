//! How this node reaches another: at which address, and whether with TLS.

use std::{collections::BTreeMap, fmt, net::SocketAddr, sync::Arc, time::Duration};

use raft_kv_tls::{Certificates, Connector, TlsError, Tunnel};
use tokio::net::TcpStream;

use super::{Address, host_and_port};

/// The timeout for connecting, including the handshake. Name lookup has its own.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// Makes the [`Route`] of every call to another node.
#[derive(Clone, Debug, Default)]
pub struct Dialer {
    /// This node's certificates; none for plain text.
    pub tls: Option<Arc<Certificates>>,
    /// How far the nodes' peer ports are above their advertised ports.
    pub port_offset: u16,
    /// Dial address overrides, by node id. No port offset is added to these.
    pub detours: BTreeMap<String, String>,
}

/// The address and connector for one node. Displayed as `host:port`.
#[derive(Clone, Debug)]
pub struct Route {
    pub(super) address: String,
    pub(super) connector: Connector,
}

impl Dialer {
    /// The route to the node that advertises `address`. With TLS, the callee must have the certificate of `node`,
    /// or of any node if its id is not known.
    pub fn route(&self, node: Option<&str>, address: &str) -> Route {
        let detour = node.and_then(|node| self.detours.get(node)).cloned();
        let connector = match &self.tls {
            Some(own) => Connector::to_node(Arc::clone(own), node, CONNECT_WITHIN),
            None => Connector::new(None, CONNECT_WITHIN),
        };
        Route { address: detour.unwrap_or_else(|| self.peer_port_of(address)), connector }
    }

    fn peer_port_of(&self, address: &str) -> String {
        match address.parse::<Address>() {
            Ok(at) if self.port_offset > 0 => {
                host_and_port(at.host(), at.port().saturating_add(self.port_offset))
            }
            _ => address.to_owned(),
        }
    }
}

impl Route {
    /// The route to the same node through a tunnel.
    pub(super) fn through(&self, tunnel: impl Tunnel + 'static) -> Route {
        Route { address: self.address.clone(), connector: self.connector.through(Arc::new(tunnel)) }
    }

    /// A connection without a handshake.
    pub(super) async fn socket(&self) -> Result<TcpStream, TlsError> {
        Ok(Connector::new(None, CONNECT_WITHIN).stream(&self.address).await?.into_parts().0)
    }

    /// A route to each address of this one's name, which may stand for several nodes.
    pub(super) async fn each_address(&self) -> Result<Vec<(SocketAddr, Route)>, TlsError> {
        let pinned = self.connector.each_address(&self.address).await?;
        let route = |(at, connector)| (at, Route { address: self.address.clone(), connector });
        Ok(pinned.into_iter().map(route).collect())
    }
}

impl fmt::Display for Route {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_is_added_to_advertised_ports_and_not_to_detours() {
        let detours = [("node3".to_owned(), "proxy:7".to_owned())].into();
        let dialer = Dialer { tls: None, port_offset: 100, detours };
        assert_eq!(dialer.route(Some("node2"), "[::1]:5001").to_string(), "[::1]:5101");
        assert_eq!(dialer.route(Some("node3"), "c:5001").to_string(), "proxy:7");
    }
}
