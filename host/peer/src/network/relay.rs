//! Relays: a node passes the bytes of a connection between two others that cannot reach each other.
//!
//! The caller connects to the relay as for a link, but sends [`RELAY_PREFACE`], and names the target
//! in its hello's `others`. After the relay's answer both leave their TLS session, and the socket
//! leads to the target's port. The target need not know of relays.
//!
//! Invariants:
//! - the caller and the target do their own handshake, so a relay can speak for neither;
//! - a relay dials only members, by its own route, and only those that it has a direct link to. So no
//!   path has two relays;
//! - a relayed connection ends with that link.

use std::{io, sync::Arc};

use futures::future::BoxFuture;
use raft_kv_proto::v1::{Hello, Member};
use raft_kv_tls::Tunnel;
use raft_kv_topology::node_number;
use rand::seq::IteratorRandom;
use tokio::{
    io::{BufReader, copy_buf},
    net::TcpStream,
};
use tonic::Status;

use super::{
    Network, Peer, Route, check_certificate, dial, expelled,
    link::{ByteStream, Link},
    peer::Path,
};

/// How a connection to a relay begins. A node that cannot relay refuses it as bad HTTP.
pub const RELAY_PREFACE: &[u8; 16] = b"\0raftkv pass\r\n\r\n";
/// The relays that are asked at once.
const CANDIDATES: usize = 3;
/// The buffer of each direction.
const BUFFER_BYTES: usize = 64 << 10;

/// A tunnel through one node to another.
#[derive(Debug)]
struct Relay {
    route: Route,
    hello: Hello,
}

impl Tunnel for Relay {
    fn open(&self) -> BoxFuture<'_, io::Result<TcpStream>> {
        Box::pin(async {
            let failed = |status: Status| {
                io::Error::other(format!("the relay {}: {}", self.hello.to, status.message()))
            };
            let mut link = dial::open_link(&self.route).await.map_err(failed)?;
            link.greet_with(RELAY_PREFACE, self.hello.clone()).await.map_err(failed)?;
            Ok(link.into_socket())
        })
    }
}

impl Network {
    /// Paths to `target` through a few random nodes that may have a direct link to it.
    pub(super) fn relays_to(&self, target: &Peer) -> Vec<Path> {
        let node_id = &target.config.node_id;
        let peers = self.peers.read().clone();
        let able = peers.values().filter(|peer| {
            let reaches = peer.vitals().is_some_and(|its| !its.broken_links.contains_key(node_id));
            reaches && peer.config.node_id != *node_id && peer.is_direct()
        });
        let path = |peer: &Arc<Peer>| {
            let others = vec![Member { node_id: node_id.clone(), ..Member::default() }];
            let hello = Hello { others, ..self.hello(&peer.config.node_id) };
            let relay = Relay { route: peer.config.dial.clone(), hello };
            Path::new(target.config.dial.through(relay), Some(peer.config.node_id.clone()))
        };
        able.sample(&mut rand::rng(), CANDIDATES).into_iter().map(path).collect()
    }

    /// Relays a connection until it ends. `accepted` is called once its hello is accepted.
    pub(super) async fn relay(self: Arc<Self>, stream: ByteStream, accepted: impl FnOnce()) {
        let certified = stream.certified.clone();
        let mut link = Link::new(stream);
        let opening = async {
            let hello = link.hello().await?;
            check_certificate(certified.as_deref(), &hello.from)?;
            let from = self.check_hello(&hello)?;
            accepted();
            let named = hello.others.first().map(|target| node_number(&target.node_id));
            let target = named.and_then(|node| self.peers.read().get(&node).cloned());
            let unknown = || Status::unavailable("it has no direct link to that node");
            let target = target.filter(|target| target.is_direct()).ok_or_else(unknown)?;
            let far = target.config.dial.socket().await;
            let far = far.map_err(|error| Status::unavailable(error.to_string()))?;
            Ok::<_, Status>((from, target, far))
        };
        let opened = opening.await;
        let sent = link.send_first(opened.as_ref().map(|_| Hello::default())).await;
        let (Ok((from, target, mut far)), Ok(())) = (opened, sent) else { return };
        let unlinked = target.unlinked.notified();
        if !target.is_direct() {
            return;
        }
        let mut near = link.into_socket();
        let ((from_near, mut to_near), (from_far, mut to_far)) = (near.split(), far.split());
        let [mut from_near, mut from_far] =
            [from_near, from_far].map(|half| BufReader::with_capacity(BUFFER_BYTES, half));
        let mut hung_up = self.hung_up.subscribe();
        tokio::select! {
            _ = copy_buf(&mut from_near, &mut to_far) => {}
            _ = copy_buf(&mut from_far, &mut to_near) => {}
            () = unlinked => {}
            _ = hung_up.wait_for(|hung_up| *hung_up) => {}
            () = expelled(Arc::clone(&self), from) => {}
        }
    }
}
