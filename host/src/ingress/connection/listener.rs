//! The ports that a node listens on.

use std::{
    future::poll_fn,
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::Poll,
};

use tokio::net::{TcpListener, TcpStream};

use crate::ingress::NodeTls;

/// A node's ports, and the certificates for them.
pub struct Listener {
    /// For clients, and for other nodes unless these have their own.
    pub clients: TcpListener,
    /// For other nodes only.
    pub peers: Option<TcpListener>,
    /// For clients of etcd only.
    etcd: Vec<(TcpListener, EtcdPort)>,
    /// The etcd port to poll first. It rotates, so that a busy port does not starve the others.
    turn: AtomicUsize,
    /// Shared by all ports.
    pub tls: Arc<NodeTls>,
}

/// A port that is bound to a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EtcdPort {
    pub(crate) keyspace: Arc<str>,
    /// Offset from the main port's number, wrapping.
    pub(crate) distance: u16,
}

/// The port on which a connection arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Port {
    /// The main port, which other nodes use too.
    Shared,
    Clients,
    Peers,
    Etcd(EtcdPort),
}

impl Listener {
    pub(crate) fn new(
        clients: TcpListener,
        peers: Option<TcpListener>,
        etcd: Vec<(TcpListener, EtcdPort)>,
        tls: Arc<NodeTls>,
    ) -> Self {
        Listener { clients, peers, etcd, turn: AtomicUsize::new(0), tls }
    }

    pub(crate) fn etcd_ports(&self) -> impl Iterator<Item = &EtcdPort> {
        self.etcd.iter().map(|(_, port)| port)
    }

    /// The next connection on any port. It is cancel safe.
    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, Port)> {
        let main = if self.peers.is_some() { Port::Clients } else { Port::Shared };
        let of_peer = async { Some(self.peers.as_ref()?.accept().await) };
        tokio::select! {
            Some(accepted) = of_peer => Ok((accepted?.0, Port::Peers)),
            accepted = self.clients.accept() => Ok((accepted?.0, main)),
            accepted = self.accept_etcd() => accepted,
        }
    }

    async fn accept_etcd(&self) -> io::Result<(TcpStream, Port)> {
        let (earlier, later) =
            self.etcd.split_at(self.turn.fetch_add(1, Relaxed) % (self.etcd.len() + 1));
        poll_fn(|context| {
            for (listener, port) in later.iter().chain(earlier) {
                if let Poll::Ready(accepted) = listener.poll_accept(context) {
                    return Poll::Ready(Ok((accepted?.0, Port::Etcd(port.clone()))));
                }
            }
            Poll::Pending
        })
        .await
    }
}
