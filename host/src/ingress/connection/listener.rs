//! The ports that a node listens on.

use std::{io, sync::Arc};

use tokio::net::{TcpListener, TcpStream};

use crate::ingress::NodeTls;

/// A node's ports, and the certificates for them.
pub struct Listener {
    /// For clients, and for other nodes unless these have their own.
    pub clients: TcpListener,
    /// For other nodes only.
    pub peers: Option<TcpListener>,
    /// For both.
    pub tls: Arc<NodeTls>,
}

/// The port on which a connection arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// The node has only one.
    Shared,
    Clients,
    Peers,
}

impl Listener {
    /// The next connection on any port. It is cancel safe.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, Port)> {
        let Some(peers) = &self.peers else {
            return Ok((self.clients.accept().await?.0, Port::Shared));
        };
        tokio::select! {
            accepted = peers.accept() => Ok((accepted?.0, Port::Peers)),
            accepted = self.clients.accept() => Ok((accepted?.0, Port::Clients)),
        }
    }
}
