//! A network that loses, delays, reorders and duplicates, and can be cut. Data of
//! snapshots takes longer, and may not arrive at all.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use raft_lite::{FetchReply, GroupId, NodeId, RaftMessage, Transport};
use rand::{RngExt, rngs::SmallRng};

/// The longest delay of a message that comes late: ten election timeouts.
const LATEST: Duration = Duration::from_secs(2);

/// A message in flight.
struct Travelling {
    arrives: Duration,
    from: NodeId,
    to: NodeId,
    bytes: Vec<u8>,
}

/// Snapshot data in flight.
struct Fetch {
    arrives: Duration,
    from: NodeId,
    to: NodeId,
    data: Bytes,
    reply: FetchReply,
}

/// Messages under way, encoded as they would be on a wire.
#[derive(Default)]
pub(crate) struct Network {
    nodes: Vec<NodeId>,
    /// Messages sent so far that belong to a group.
    pub(crate) sent_of_groups: u64,
    /// Questions and answers of term checks sent so far.
    pub(crate) sent_checks: u64,
    /// Bytes of messages sent so far to each node.
    pub(crate) sent_bytes: BTreeMap<NodeId, usize>,
    /// Sent since messages were last delivered.
    sent: Vec<(NodeId, NodeId, Vec<u8>)>,
    asked: Vec<(NodeId, NodeId, Bytes, FetchReply)>,
    under_way: Vec<Travelling>,
    fetches: Vec<Fetch>,
    /// Directions that are cut: from, to.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// Nodes that crashed and have not started again.
    pub(crate) down: BTreeSet<NodeId>,
    /// Nodes that lose half of the messages that they send.
    pub(crate) lossy: BTreeSet<NodeId>,
    pub(crate) loss: f64,
    pub(crate) duplication: f64,
    pub(crate) most_delay: Duration,
    /// The least time that the fetch of a snapshot takes.
    pub(crate) fetch_time: Duration,
    /// How likely a message is to come much later, after other leaders were elected.
    pub(crate) late: f64,
}

impl Network {
    pub(crate) fn new(nodes: Vec<NodeId>) -> Self {
        Network { nodes, ..Default::default() }
    }

    /// Schedules newly sent messages, and returns those that arrive by the true time `now`.
    pub(crate) fn due(
        &mut self,
        now: Duration,
        rng: &mut SmallRng,
    ) -> Vec<(NodeId, NodeId, RaftMessage)> {
        for (from, to, bytes) in std::mem::take(&mut self.sent) {
            let loss = if self.lossy.contains(&from) { 0.5 } else { self.loss };
            if self.cut.contains(&(from, to)) || rng.random_bool(loss) {
                continue;
            }
            let copies = if rng.random_bool(self.duplication) { 2 } else { 1 };
            for _ in 0..copies {
                let is_late = self.late > 0.0 && rng.random_bool(self.late);
                let most_delay = if is_late { LATEST } else { self.most_delay };
                let delay = most_delay.mul_f64(rng.random::<f64>());
                let bytes = bytes.clone();
                self.under_way.push(Travelling { arrives: now + delay, from, to, bytes });
            }
        }
        let (mut due, later): (Vec<Travelling>, _) =
            std::mem::take(&mut self.under_way).into_iter().partition(|m| m.arrives <= now);
        self.under_way = later;
        due.sort_by_key(|message| message.arrives);
        due.into_iter()
            .map(|m| (m.from, m.to, RaftMessage::decode(m.bytes.as_slice()).unwrap()))
            .collect()
    }

    /// Completes or fails the snapshot fetches that are due by `now`.
    pub(crate) fn end_fetches(&mut self, now: Duration, rng: &mut SmallRng) {
        for (from, to, data, reply) in std::mem::take(&mut self.asked) {
            let arrives = now + self.fetch_time + 5 * self.most_delay.mul_f64(rng.random::<f64>());
            self.fetches.push(Fetch { arrives, from, to, data, reply });
        }
        let (due, later): (Vec<Fetch>, _) =
            std::mem::take(&mut self.fetches).into_iter().partition(|f| f.arrives <= now);
        self.fetches = later;
        for fetch in due {
            let is_cut = self.cut.contains(&(fetch.from, fetch.to));
            let result = match is_cut || rng.random_bool(self.loss) {
                true => Err("the connection broke".to_owned()),
                false => Ok(fetch.data),
            };
            (fetch.reply)(result);
        }
    }

    /// Drops the messages that a node has just sent.
    pub(crate) fn drop_sent_by(&mut self, node: NodeId) {
        self.sent.retain(|(from, ..)| *from != node);
    }

    /// Drops all messages that have not arrived.
    pub(crate) fn drop_all(&mut self) {
        self.sent.clear();
        self.under_way.clear();
    }

    pub(crate) fn cut(&mut self, from: NodeId, to: NodeId) {
        self.cut.insert((from, to));
    }

    pub(crate) fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Isolates a node in both directions.
    pub(crate) fn isolate(&mut self, node: NodeId, others: impl Iterator<Item = NodeId>) {
        for other in others {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Ends all partitions.
    pub(crate) fn mend(&mut self) {
        self.cut.clear();
    }

    /// Ends the partitions between these nodes.
    pub(crate) fn mend_among(&mut self, nodes: &BTreeSet<NodeId>) {
        self.cut.retain(|(from, to)| !nodes.contains(from) || !nodes.contains(to));
    }

    /// Ends the faults that all links share.
    pub(crate) fn calm_down(&mut self) {
        self.loss = 0.0;
        self.late = 0.0;
        self.duplication = 0.0;
        self.most_delay = Duration::from_millis(1);
    }
}

pub(crate) struct SimTransport {
    from: NodeId,
    others: Vec<NodeId>,
    network: Arc<Mutex<Network>>,
}

impl SimTransport {
    pub(crate) fn new(from: NodeId, network: Arc<Mutex<Network>>) -> Self {
        let mut others = network.lock().unwrap().nodes.clone();
        others.retain(|node| *node != from);
        SimTransport { from, others, network }
    }
}

impl Transport for SimTransport {
    fn send(&self, to: NodeId, messages: Vec<RaftMessage>) {
        let mut network = self.network.lock().unwrap();
        for message in messages {
            let is_check = message.is_term_check();
            network.sent_of_groups += u64::from(!message.is_sign_of_life() && !is_check);
            network.sent_checks += u64::from(is_check);
            *network.sent_bytes.entry(to).or_default() += message.size();
            network.sent.push((self.from, to, message.encode_to_vec()));
        }
    }

    fn peers(&self) -> Vec<NodeId> {
        self.others.clone()
    }

    fn is_connected(&self, node: NodeId) -> bool {
        let network = self.network.lock().unwrap();
        !network.down.contains(&node) && !network.is_cut(self.from, node)
    }

    fn fetch_snapshot(&self, from: NodeId, _group: GroupId, data: Bytes, reply: FetchReply) {
        self.network.lock().unwrap().asked.push((from, self.from, data, reply));
    }
}
