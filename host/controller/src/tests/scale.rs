//! The controller in a large cluster that loses a node. `make balancer-scale` runs the large form.
//!
//! Calls take no time and a new replica has caught up at once, so the time to heal is the least that the
//! controller allows. Its copy of meta is renewed once a tick. The shards own no slots: a cluster has
//! fewer slots than the large form has shards.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem::take,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::{OrderResponse, order::Kind};
use raft_kv_topology::{
    ShardDescriptor,
    meta::{
        Change, META_GROUP, META_REPLICAS, Movement, NodeEntry, Observe, OperationId,
        OperationKind, Outcome,
    },
    node_number,
};
use raft_lite::{Epoch, GroupId, MembershipChange, NodeId};

use super::{
    cluster::{Cluster, FIRST_PLUGIN},
    world::World,
};
use crate::{Action, Answer, BalancerConfig, Call, Controller, Event, Metric, Now, Observation};

/// The controller reviews the cluster once in each tick.
const TICK: Duration = Duration::from_millis(250);
/// A tenth of the default: nothing happens during that time.
const REPLACE_AFTER: Duration = Duration::from_secs(30);
/// The balancer is at rest if it decides nothing for this long: three times as long as an imbalance must last.
const REST: Duration = Duration::from_secs(30);

fn node(place: u64) -> String {
    format!("node{}", place + 1)
}

/// All nodes have equally many replicas and leaders, and each shares its shards evenly with the others.
fn even_cluster(nodes: u64, shards: u64) -> Cluster {
    let mut cluster = Cluster::new(nodes, 0);
    let meta = cluster.groups[&META_GROUP].record.clone();
    cluster.put(meta, (0..nodes).take(META_REPLICAS).map(node).collect());
    for n in 0..shards {
        let (group, name, plugin) = (GroupId(n + 1), format!("shard_{n}"), FIRST_PLUGIN);
        let record = ShardDescriptor { group, name, plugin, epoch: Epoch(1), ..Default::default() };
        let follower = |place: u64| (n + 1 + (n / nodes + place) % (nodes - 1)) % nodes;
        cluster.put(record, [n % nodes, follower(0), follower(1)].map(node).into());
        cluster.group_mut(group).preferred = node(n % nodes);
    }
    cluster.meta.next_group = GroupId(shards + 1);
    cluster.tell_meta(Change::Balancer(true)).unwrap();
    cluster
}

struct Run {
    world: World,
    controller: Controller,
    now: Instant,
    observation: Observation,
    /// Answers that wait for the copy of meta that shows their effect.
    told: Vec<Event>,
    /// The balancer's decisions, by their rule.
    decisions: Vec<&'static str>,
    /// The operations below this id were looked at.
    checked: OperationId,
    /// The replicas that moves have brought, by group and node.
    brought: BTreeSet<(GroupId, String)>,
    /// The replicas in all reports so far.
    replicas_sent: usize,
    /// The wall time of each review.
    reviews: Vec<Duration>,
    /// The controller's wall time for all other events, which is mostly that for reports.
    besides: Duration,
}

impl Run {
    fn new(cluster: Cluster) -> Self {
        let now = Now { instant: Instant::now(), unix_ms: cluster.now_ms };
        let config = BalancerConfig { replace_after: REPLACE_AFTER, ..BalancerConfig::default() };
        Run {
            checked: cluster.meta.next_operation,
            world: World { cluster, ..World::default() },
            controller: Controller::new(config, FIRST_PLUGIN, now),
            now: now.instant,
            observation: Observation::default(),
            told: Vec::new(),
            decisions: Vec::new(),
            brought: BTreeSet::new(),
            replicas_sent: 0,
            reviews: Vec::new(),
            besides: Duration::ZERO,
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        self.world.calls.clear();
        let cluster = &mut self.world.cluster;
        cluster.now_ms += TICK.as_millis() as u64;
        announce(cluster);
        if cluster.meta.version != self.observation.state.version {
            self.observation.state = Arc::new(cluster.meta.clone());
        }
        let alive = cluster.meta.nodes.keys().filter(|node| !cluster.dead.contains(*node));
        self.observation.reachable = alive.cloned().collect();
        let mut events = VecDeque::from(take(&mut self.told));
        events.push_front(Event::Observed(self.observation.clone()));
        events.push_back(Event::Tick);
        while let Some(event) = events.pop_front() {
            events.extend(self.feed(event));
        }
        self.check_operations();
    }

    /// Gives the answers that are due at once.
    fn feed(&mut self, event: Event) -> Vec<Event> {
        let now = Now { instant: self.now, unix_ms: self.world.cluster.now_ms };
        let (is_review, began) = (matches!(event, Event::Tick), Instant::now());
        let actions = self.controller.next(event, now);
        match is_review {
            true => self.reviews.push(began.elapsed()),
            false => self.besides += began.elapsed(),
        }
        let (mut answers, mut groups) = (Vec::new(), None);
        for action in actions {
            match action {
                Action::Call(id, call)
                    if let Call::Order { node, kind: Kind::Report(order) } = *call =>
                {
                    let cluster = &self.world.cluster;
                    let groups = groups.get_or_insert_with(|| groups_by_node(cluster));
                    let (node, groups) = &groups[&node];
                    let report = cluster.node_report(node, groups.iter()).answering(order);
                    self.replicas_sent += report.replicas.len();
                    let report = Some(report);
                    let response = Box::new(OrderResponse { report, ..OrderResponse::default() });
                    answers.push(Event::Answer(id, Ok(Answer::Response(response))));
                }
                Action::Call(id, call) => {
                    let is_told = matches!(*call, Call::TellMeta(_));
                    let queue = if is_told { &mut self.told } else { &mut answers };
                    queue.push(Event::Answer(id, self.world.perform(*call)));
                }
                Action::Record(Metric::Decision { reason, .. }) => self.decisions.push(reason),
                Action::Record(Metric::Restarted { job }) => panic!("the {job} has panicked"),
                Action::Record(_) | Action::Abandon(_) => {}
            }
        }
        answers
    }

    /// Panics unless all operations are moves that succeed, of replicas that were not moved before.
    fn check_operations(&mut self) {
        let meta = &self.world.cluster.meta;
        for operation in meta.operations.values() {
            assert_ne!(operation.outcome, Outcome::RolledBack, "{operation:?}");
        }
        for operation in meta.operations.values().filter(|operation| operation.id >= self.checked) {
            let OperationKind::Move(moved) = &operation.kind else { panic!("{operation:?}") };
            let Movement::Migrate { from, to } = &moved.movement else { panic!("{operation:?}") };
            let is_again = self.brought.contains(&(moved.group, from.clone()));
            assert!(!is_again, "a replica is moved twice: {operation:?}");
            self.brought.insert((moved.group, to.clone()));
        }
        self.checked = meta.next_operation;
    }

    /// Lets time pass until the condition holds; gives that time.
    fn until(&mut self, within: Duration, condition: impl Fn(&Run) -> bool) -> Duration {
        let began = self.now;
        while !condition(self) {
            assert!(self.now - began < within, "no end after {} decisions", self.decisions.len());
            self.tick();
        }
        self.now - began
    }

    /// Lets [`REST`] pass; gives the number of decisions meanwhile.
    fn rest(&mut self) -> usize {
        let (before, end) = (self.decisions.len(), self.now + REST);
        self.until(2 * REST, |run| run.now >= end);
        self.decisions.len() - before
    }
}

/// Each node's id and groups. Without this list, each report would walk over all groups.
fn groups_by_node(cluster: &Cluster) -> BTreeMap<NodeId, (String, Vec<GroupId>)> {
    let nodes = cluster.meta.nodes.keys().map(|id| (node_number(id), (id.clone(), Vec::new())));
    let mut nodes: BTreeMap<_, _> = nodes.collect();
    for (id, group) in &cluster.groups {
        for node in group.record.nodes.keys() {
            nodes.get_mut(node).unwrap().1.push(*id);
        }
    }
    nodes
}

/// The leaders' duties, for the groups of running operations only.
fn announce(cluster: &mut Cluster) {
    let running = cluster.meta.operations.values().filter(|operation| operation.is_running());
    let groups: Vec<GroupId> = running.flat_map(|operation| operation.kind.groups()).collect();
    for group in groups {
        let known = cluster.meta.shards[&group].epoch;
        let record = &mut cluster.group_mut(group).record;
        if let Some(after) = record.with_members(record.epoch, &MembershipChange::leave_joint()) {
            *record = after;
        }
        if record.epoch > known {
            let records = vec![record.encode().into()];
            cluster.tell_meta(Change::Observe(Observe { records })).unwrap();
        }
    }
}

/// Loses the last node of an even cluster, checks that it heals and comes to rest, and prints the figures.
fn lose_a_node(nodes: u64, shards: u64) {
    let mut run = Run::new(even_cluster(nodes, shards));
    let began = run.now;
    assert_eq!(run.rest(), 0, "an even cluster is left as it is");

    let lost = node(nodes - 1);
    let replicas = run.world.cluster.meta.replicas_on(&lost);
    // Each of its shards is led by the follower with the lowest replica id next.
    for group in run.world.cluster.groups.values_mut().filter(|group| group.preferred == lost) {
        let successor = group.record.membership.voters.values().nth(1).unwrap();
        group.preferred = group.record.nodes[successor].clone();
    }
    run.world.cluster.dead.insert(lost.clone());
    let waited = run.until(2 * REPLACE_AFTER, |run| !run.decisions.is_empty());
    let first_review = run.reviews.len();
    // Each review begins one move for every five nodes. The last few take some more ticks.
    let reviews = replicas as u32 / ((nodes as u32 - 1) / 5).max(1);
    let healed = run.until(TICK * (reviews + 20), |run| {
        run.world.cluster.meta.shards_on(&lost).next().is_none()
    });
    assert_eq!(run.decisions, vec!["gone"; replicas]);
    let mut healing = run.reviews[first_review..].to_vec();

    let rests = (0..nodes).any(|_| run.rest() == 0);
    assert!(rests, "it does not come to rest: {:?}", &run.decisions[replicas..]);
    assert_eq!(run.rest(), 0, "it has begun again");
    let cluster = &run.world.cluster;
    let counts: BTreeSet<usize> = cluster.meta.replica_counts().into_values().collect();
    assert!(counts.last().unwrap() - counts.first().unwrap() <= 1, "{counts:?}");
    assert!(cluster.has_kept_voters(3));
    let further = run.brought.len() - replicas;
    assert!(further < nodes as usize, "{further} further moves");

    healing.sort();
    let (median, longest) = (healing[healing.len() / 2], healing.last().unwrap());
    let busy = run.reviews.iter().sum::<Duration>() + run.besides;
    println!("{nodes} nodes, {shards} shards; the lost node had {replicas} replicas");
    println!("simulated: {waited:.1?} until the first move (replace-after is {REPLACE_AFTER:?})");
    let rate = replicas as f64 / healed.as_secs_f64();
    println!("simulated: {healed:.1?} more to heal, at {rate:.1} decisions a second");
    let transfers = run.decisions.len() - run.brought.len();
    println!("afterwards: {further} moves and {transfers} leader transfers, then none");
    println!("wall time of a review while healing: median {median:.1?}, longest {longest:.1?}");
    let share = 100.0 * busy.div_duration_f64(run.now - began);
    println!("wall time of the controller, reports included: {share:.1} % of the simulated time");
}

#[test]
fn ten_nodes_with_a_thousand_shards_heal_a_lost_node_and_rest_without_moving_a_replica_twice() {
    lose_a_node(10, 1000);
}

#[test]
fn idle_nodes_send_their_replicas_once_to_each_controller_and_again_after_a_change() {
    let mut run = Run::new(even_cluster(5, 20));
    // Twelve shards and meta.
    let of_one_node = 13;
    assert_eq!((run.rest(), run.replicas_sent), (0, 5 * of_one_node));

    run.world.cluster.group_mut(GroupId(1)).figures.bytes += 1;
    assert_eq!((run.rest(), run.replicas_sent), (0, (5 + 3) * of_one_node));

    let mut next = Run::new(run.world.cluster);
    assert_eq!((next.rest(), next.replicas_sent), (0, 5 * of_one_node));
}

#[test]
fn thirty_one_nodes_heal_a_lost_node_with_six_moves_a_review() {
    lose_a_node(31, 620);
}

/// The fullest and the emptiest node change with each move and each transfer.
#[test]
fn ten_new_nodes_get_their_replicas_within_half_a_minute_and_then_their_leaders() {
    let mut cluster = even_cluster(20, 300);
    cluster.meta.nodes.extend((20..30).map(|place| (node(place), NodeEntry::default())));
    let mut run = Run::new(cluster);
    run.until(Duration::from_secs(30), |run| run.brought.len() == 300);
    assert!((0..10).any(|_| run.rest() == 0), "it does not come to rest");

    let cluster = &run.world.cluster;
    assert_eq!(run.brought.len(), 300);
    assert_eq!(cluster.meta.replica_counts().into_values().collect::<Vec<_>>(), [30; 30]);
    let mut led: BTreeMap<String, usize> = BTreeMap::new();
    for shard in cluster.meta.user_shards() {
        *led.entry(cluster.leader(shard.group).unwrap()).or_default() += 1;
    }
    assert!(led.len() == 30 && led.values().all(|led| (8..=12).contains(led)), "{led:?}");
    let transfers = run.decisions.len() - 300;
    assert!(transfers <= 120, "{transfers} transfers for 100 leaders");
}

#[test]
fn a_thousand_leaders_are_even_within_half_a_minute_and_with_the_fewest_transfers() {
    // After a bootstrap, and after a restart of the second node.
    for led in [[322, 11, 667], [500, 0, 500]] {
        let mut cluster = even_cluster(3, 1000);
        let leaders = (0..).zip(led).flat_map(|(place, count)| vec![node(place); count]);
        for (group, leader) in (1..).zip(leaders) {
            cluster.group_mut(GroupId(group)).preferred = leader;
        }
        let version = cluster.meta.version;
        let mut run = Run::new(cluster);
        assert_eq!((run.rest(), run.rest()), (333, 0));

        let cluster = &run.world.cluster;
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for shard in cluster.meta.user_shards() {
            *counts.entry(cluster.leader(shard.group).unwrap()).or_default() += 1;
        }
        assert!(counts.values().all(|count| (333..=334).contains(count)), "{counts:?}");
        assert_eq!(cluster.meta.version, version);
    }
}

#[test]
#[ignore = "takes long: make balancer-scale"]
fn a_large_cluster_heals_a_lost_node_and_rests_without_moving_a_replica_twice() {
    let setting = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    lose_a_node(setting("RAFTKV_TEST_NODES", 100), setting("RAFTKV_TEST_SHARDS", 100_000));
}
