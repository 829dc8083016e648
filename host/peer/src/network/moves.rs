//! Following nodes that restart at another address.
//!
//! A node that moved still dials the others, and its hello names its address. They dial it there
//! at once, without waiting for the cluster's state. Nodes that moved at the same time cannot
//! dial each other: they try hints, from a third node's hello, `--cluster` or `--join`.
//!
//! An address never identifies a node: every call checks cluster and node id in both directions.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use raft_kv_common::beat::next_beat;
use raft_kv_proto::v1::{Hello, Member};
use raft_kv_topology::node_number;
use raft_lite::NodeId;
use tokio::time::{sleep, timeout};

use super::{Address, Network, Peer, PeerConfig, dial, hello::Refused};
use crate::supervisor::supervise;

/// The interval between rounds of trying hints.
const SEARCH_EVERY: Duration = Duration::from_millis(500);
/// Time to look a hint up, and again to connect to it and get its hello.
const PROBE_WITHIN: Duration = Duration::from_secs(3);
/// Time in which a removed node can still learn how its removal ended.
const FAREWELL: Duration = Duration::from_secs(2);

impl Network {
    /// Takes note of which nodes the cluster's state records, by their ids and addresses.
    pub fn set_nodes<'a>(&self, nodes: impl Iterator<Item = (&'a str, &'a str)>) {
        self.directory.record(nodes.filter(|(node, _)| *node != self.config.node_id));
        self.update_peers();
    }

    /// Synchronizes the peers with the directory.
    fn update_peers(&self) {
        let mut peers = self.peers.write();
        let mut gone = std::mem::take(&mut *peers);
        let mut moved = Vec::new();
        for Member { node_id, address, .. } in self.directory.members() {
            let number = node_number(&node_id);
            let peer = match gone.remove(&number) {
                Some(peer) if peer.config.address == address => peer,
                known => {
                    moved.extend(known);
                    let dial = self.config.dialer.route(Some(&node_id), &address);
                    let config = PeerConfig { node_id, number, address, dial };
                    let peer = Arc::new(Peer::new(config, self.config.queue_bytes));
                    if self.raft.get().is_some() {
                        self.dial(&peer);
                    }
                    peer
                }
            };
            peers.insert(number, peer);
        }
        drop(peers);
        self.members.send_replace(());
        moved.iter().for_each(|peer| peer.hang_up("it has moved to another address"));
        gone.values().for_each(|peer| peer.hang_up("it is not a node of the cluster any more"));
    }

    /// The hello of the call that carries Raft messages. Orders do without the address.
    pub(super) fn hello_with_address(&self, to: &str) -> Hello {
        Hello { address: self.config.address.clone(), ..self.hello(to) }
    }

    /// Refuses a second process with the id of a running node, and a move to the address of
    /// a running node. A connection to a node that is gone breaks within seconds.
    pub(super) fn check_address(&self, hello: &Hello) -> Result<(), Refused> {
        let Hello { from, address, .. } = hello;
        if address.is_empty() {
            return Ok(());
        }
        let peers = self.peers.read();
        let Some(caller) = peers.get(&node_number(from)) else { return Ok(()) };
        if let Some(running) = caller.running_at().filter(|running| running != address) {
            return Err(Refused::Duplicate { from: from.clone(), running });
        }
        if caller.config.address == *address {
            return Ok(());
        }
        let holder = if self.config.address == *address {
            Some(&self.config.node_id)
        } else {
            let others = peers.values().filter(|peer| peer.config.node_id != *from);
            let mut there = others.filter(|peer| peer.running_at().as_ref() == Some(address));
            there.next().map(|peer| &peer.config.node_id)
        };
        holder.map_or(Ok(()), |holder| {
            let (from, address, holder) = (from.clone(), address.clone(), holder.clone());
            Err(Refused::AddressTaken { from, address, holder })
        })
    }

    /// Dials a node at the address in its hello from now on. The hello must have been checked.
    pub(super) fn follow(&self, hello: &Hello) {
        let Hello { from, address, .. } = hello;
        if address.parse::<Address>().is_ok() && self.directory.announce(from, address) {
            tracing::info!("node {from} has moved to {address}");
            self.update_peers();
        }
    }

    /// Looks for disconnected nodes at the addresses that hints name, until it is dropped.
    pub fn keep_searching(self: &Arc<Self>) -> impl Future<Output = ()> + Send + use<> {
        let network = Arc::clone(self);
        supervise("search", move || Arc::clone(&network).search())
    }

    async fn search(self: Arc<Self>) {
        loop {
            next_beat(SEARCH_EVERY).await;
            let mut probes = Vec::new();
            for (node, address) in self.places_to_try() {
                probes.push(self.probe(node, address));
            }
            join_all(probes).await;
        }
    }

    /// Ids of disconnected nodes, each with an address to try.
    fn places_to_try(&self) -> Vec<(String, String)> {
        // One connection is enough to get hints for all other nodes.
        let seed = self.config.seed.as_ref().filter(|_| self.any_peer().is_none());
        let mut places = Vec::new();
        for peer in self.peers() {
            let node = peer.node_id;
            if peer.connected && !peer.is_relayed {
                self.directory.forget_hints(&node, &peer.address);
            } else if !self.config.dialer.detours.contains_key(&node) {
                let hints = self.directory.hints(&node).into_iter().chain(seed.cloned());
                let others = hints.filter(|hint| *hint != peer.address);
                places.extend(others.map(|hint| (node.clone(), hint)));
            }
        }
        places
    }

    /// Exchanges hellos with a node, if it is at this address. Both then know where the other is.
    async fn probe(&self, node: String, address: String) {
        let route = self.config.dialer.route(Some(&node), &address);
        // A late answer is kept for the next round.
        let Ok(Ok(routes)) = timeout(PROBE_WITHIN, route.each_address()).await else { return };
        for (_, route) in routes {
            let greeting = dial::greet(&route, self.hello_with_address(&node));
            if let Ok(Some(theirs)) = timeout(PROBE_WITHIN, greeting).await
                && theirs.from == node
                && self.check_hello(&theirs).is_ok()
            {
                return self.follow(&theirs);
            }
        }
    }
}

/// Resolves shortly after a node has left the cluster, so that its calls can be ended. The refusal of its next
/// call then tells it, also if it hung during its removal.
pub async fn expelled(network: Arc<Network>, node: NodeId) {
    let mut members = network.members.subscribe();
    while network.peer(node).is_some() {
        members.changed().await.expect("the network holds the sender");
    }
    sleep(FAREWELL).await;
}

impl Peer {
    /// The address that the node at the other end of the connection advertises, if connected.
    fn running_at(&self) -> Option<String> {
        let advertised = self.advertised.lock().clone();
        (self.connected.load(Ordering::Relaxed) && !advertised.is_empty()).then_some(advertised)
    }
}
