//! A few nodes in one process, with one group on all of them.

use std::sync::Weak;

use super::*;
use crate::{FetchReply, Role, Transport};

/// The group that all nodes have a replica of, each by the node's own number.
const GROUP: GroupId = GroupId(1);

type Nodes = Arc<Mutex<BTreeMap<NodeId, Weak<MultiRaft>>>>;

/// One node's transport.
struct Link {
    from: NodeId,
    nodes: Nodes,
}

impl Transport for Link {
    fn send(&self, to: NodeId, messages: Vec<RaftMessage>) {
        let node = self.nodes.lock().get(&to).and_then(Weak::upgrade);
        if let Some(node) = node {
            node.deliver(self.from, messages);
        }
    }

    fn peers(&self) -> Vec<NodeId> {
        self.nodes.lock().keys().copied().filter(|node| *node != self.from).collect()
    }

    fn fetch_snapshot(&self, _from: NodeId, _group: GroupId, _data: Bytes, reply: FetchReply) {
        reply(Err("nobody lags behind".to_owned()));
    }
}

struct Cluster(BTreeMap<NodeId, Fixture>);

impl Cluster {
    fn start(config: &Config) -> Cluster {
        let members = (1..=3).map(|node| (ReplicaId(node), NodeId(node))).collect();
        Cluster::start_of(config, &Membership::of_voters(members))
    }

    fn start_of(config: &Config, membership: &Membership) -> Cluster {
        let nodes = Nodes::default();
        let start = |node: u64| {
            let link = Link { from: NodeId(node), nodes: Arc::clone(&nodes) };
            let descriptor = GroupDescriptor {
                group: GROUP,
                replica: ReplicaId(node),
                membership: membership.clone(),
                ..descriptor(GROUP.0, false)
            };
            let config = Config { seed: node, ..config.clone() };
            let fixture = start_on(config, vec![descriptor], Arc::new(link));
            nodes.lock().insert(NodeId(node), Arc::downgrade(&fixture.raft));
            (NodeId(node), fixture)
        };
        Cluster(membership.members().into_values().map(|node| node.0).map(start).collect())
    }

    /// Waits for a leader, other than one that is not wanted.
    fn await_leader(&self, unwanted: Option<NodeId>) -> NodeId {
        let began = Instant::now();
        let leads = |(node, fixture): (&NodeId, &Fixture)| {
            let status = fixture.raft.status(GROUP).unwrap();
            (Some(*node) != unwanted && status.role == Role::Leader).then_some(*node)
        };
        loop {
            if let Some(leader) = self.0.iter().find_map(leads) {
                return leader;
            }
            assert!(began.elapsed() < PATIENCE, "nobody leads");
            thread::yield_now();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A runtime thread may briefly hold a node's last reference, and cannot shut it down.
        self.0.values().for_each(|fixture| fixture.raft.shutdown());
    }
}

#[test]
fn a_leader_that_can_not_apply_hands_its_leadership_over() {
    // It knows that it lacks something, and so does not wait this long.
    let patience = Duration::from_secs(3600);
    let cluster = Cluster::start(&Config { apply_patience: patience, ..Config::default() });
    let leader = cluster.await_leader(None);
    let machine = &cluster.0[&leader].machine;
    machine.lacking.lock().insert(GROUP);
    let _waiting = cluster.0[&leader].begin_change(GROUP.0, 1, &[]);
    let next = cluster.await_leader(Some(leader));
    // The change took effect elsewhere, and what comes after it does.
    let answer = cluster.0[&next].propose(GROUP.0, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(answer, echo(&[b"x"]));
    // The worker publishes the epoch in its next round, which may come after the answer.
    wait_until("the epoch is 2", || cluster.0[&next].raft.status(GROUP).unwrap().epoch == Epoch(2));
    machine.lacking.lock().clear();
}

#[test]
fn the_full_disk_of_a_learner_ends_no_writes() {
    let (voter, learner) = (NodeId(1), NodeId(2));
    let membership = Membership {
        learners: BTreeMap::from([(ReplicaId(2), learner)]),
        next_replica: ReplicaId(3),
        ..Membership::of_voters(BTreeMap::from([(ReplicaId(1), voter)]))
    };
    let cluster = Cluster::start_of(&Config::default(), &membership);
    assert_eq!(cluster.await_leader(None), voter);
    cluster.0[&learner].raft.set_disk_full(true);
    let (leader, began) = (&cluster.0[&voter], Instant::now());
    while leader.raft.liveness.full_disk(voter, || vec![learner]).is_none() {
        assert!(began.elapsed() < PATIENCE, "the leader does not hear of the full disk");
        thread::yield_now();
    }
    let answer = leader.propose(GROUP.0, &[b"x"]).recv_timeout(PATIENCE).unwrap();
    assert_eq!(answer, echo(&[b"x"]));
}
