//! Changes that nodes and the operator send to shard leaders. They may be delayed and duplicated.
//! The sender learns the outcome from the answer, if one arrives, or by inspecting the shard.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_topology::{Refusal, ShardChange, ShardRecord};
use raft_lite::{CommandOutcome, Epoch, GroupId, Index, NodeId, RequestError};
use rand::RngExt;

use crate::Sim;

/// The outcome of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Applied,
    Refused(Refusal),
}

struct Order {
    due: Duration,
    node: NodeId,
    group: GroupId,
    epoch: Epoch,
    change: Bytes,
    /// The node that is told the answer.
    sender: Option<NodeId>,
}

/// The latest answers, by sender, group and encoded change.
type Answers = BTreeMap<(NodeId, GroupId, Bytes), Answer>;

#[derive(Default)]
pub(crate) struct Orders {
    under_way: Vec<Order>,
    answers: Arc<Mutex<Answers>>,
    /// Leaders confirmed by a quorum, with the node's start count at that time.
    confirmed: Arc<Mutex<BTreeMap<GroupId, (NodeId, u64)>>>,
}

impl Orders {
    pub(crate) fn is_empty(&self) -> bool {
        self.under_way.is_empty()
    }

    /// The latest answer that `sender` received for this change.
    pub(crate) fn answer(
        &self,
        sender: NodeId,
        group: GroupId,
        change: &ShardChange,
    ) -> Option<Answer> {
        self.answers.lock().get(&(sender, group, change.encode())).copied()
    }

    /// Drops the answers of a sender that has crashed.
    pub(crate) fn forget(&self, sender: NodeId) {
        self.answers.lock().retain(|(by, ..), _| *by != sender);
    }
}

fn answer_of(result: Result<Vec<CommandOutcome>, RequestError>) -> Option<Answer> {
    match result.as_deref() {
        Ok([CommandOutcome::Applied(_)]) => Some(Answer::Applied),
        Ok([CommandOutcome::Failed(failure)]) => {
            Some(Answer::Refused(Refusal::from_number(failure.code).unwrap()))
        }
        // The shard has changed or the outcome is unknown, so the sender inspects it again.
        _ => None,
    }
}

impl Sim {
    /// A shard's leader and its record: immediately if the leader holds a lease, otherwise once a
    /// quorum has confirmed it.
    pub(crate) fn inspect(&mut self, group: GroupId) -> Option<(NodeId, Arc<ShardRecord>)> {
        let found = self.nodes.iter().find_map(|(id, node)| {
            let (_, reads_locally) = node.status(group)?;
            let record = node.machine.record(group)?;
            (node.is_at_work() && reads_locally).then_some((*id, record))
        });
        if found.is_some() {
            return found;
        }
        let confirmed = self.orders.confirmed.lock().remove(&group);
        if let Some((id, start)) = confirmed
            && let node = &self.nodes[&id]
            && node.starts == start
            && node.is_at_work()
        {
            return Some((id, node.machine.record(group)?));
        }
        let (leader, _) = self.leader(group)?;
        let (confirmed, start) = (Arc::clone(&self.orders.confirmed), self.nodes[&leader].starts);
        let reply = move |result: Result<Index, RequestError>| {
            if result.is_ok() {
                confirmed.lock().insert(group, (leader, start));
            }
        };
        self.ask(group, leader, Box::new(reply));
        None
    }

    /// Sends a change for the shard's current epoch.
    pub(crate) fn change_now(&mut self, sender: NodeId, group: GroupId, change: &ShardChange) {
        if let Some((leader, record)) = self.inspect(group) {
            self.order(Some(sender), leader, &record, change);
        }
    }

    /// Sends a change for the epoch of `record` to the last known leader, occasionally twice.
    pub(crate) fn order(
        &mut self,
        sender: Option<NodeId>,
        node: NodeId,
        record: &ShardRecord,
        change: &ShardChange,
    ) {
        let (group, epoch, change) = (record.group, record.epoch, change.encode());
        let most_delay = self.network.lock().unwrap().most_delay;
        let due = self.now + most_delay.mul_f64(self.rng.random());
        if self.chance(self.climate.orders_again) {
            let due = self.now + Duration::from_millis(self.rng.random_range(0..3000));
            let change = change.clone();
            let again = Order { due, node, group, epoch, change, sender: None };
            self.orders.under_way.push(again);
        }
        self.orders.under_way.push(Order { due, node, group, epoch, change, sender });
    }

    pub(crate) fn deliver_orders(&mut self) {
        let now = self.now;
        let due: Vec<Order> =
            self.orders.under_way.extract_if(.., |order| order.due <= now).collect();
        for Order { node, group, epoch, change, sender, .. } in due {
            let answers = Arc::clone(&self.orders.answers);
            let key = change.clone();
            let reply = move |result| {
                if let Some((sender, answer)) = sender.zip(answer_of(result)) {
                    answers.lock().insert((sender, group, key), answer);
                }
            };
            self.with_raft(node, |raft| raft.change_group(group, epoch, change, Box::new(reply)));
        }
    }
}
