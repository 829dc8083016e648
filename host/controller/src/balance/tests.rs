mod at_once;
mod leaders;
mod skipped;

use raft_kv_formats::peer::{NodeReport, ReplicaReport};
use raft_kv_topology::{
    ShardDescriptor, Slot, SlotRange,
    meta::{
        META_GROUP, META_NAME, MoveRequest, Movement, NodeEntry, OperationKind, Outcome,
        RebuildRequest, RebuildShardRequest, RebuildShardStep, RebuildStep, RemoveNodeRequest,
        SplitRequest,
    },
    node_number, without,
};
use raft_lite::{Epoch, Membership, ReplicaId};

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// The interval between reports.
const ROUND: Duration = Duration::from_secs(5);
const MIB: u64 = 1 << 20;

/// A cluster as its balancer sees it, and a clock.
struct Scene {
    copy: MetaState,
    observed: Observed,
    balancer: Balancer,
    now: Instant,
    /// Nodes that do not answer.
    dead: Vec<String>,
    /// Those whose disks have no room left.
    full: Vec<String>,
    /// Which node leads each shard.
    leaders: BTreeMap<u64, String>,
    /// Bytes and operations answered so far, of each shard.
    sizes: BTreeMap<u64, u64>,
    answered: BTreeMap<u64, u64>,
    /// Operations answered between two reports.
    load: BTreeMap<u64, u64>,
}

fn node(n: u64) -> String {
    format!("node{n}")
}

fn migrate(shard: &str, from: &str, to: &str) -> Request {
    let movement = Movement::Migrate { from: from.to_owned(), to: to.to_owned() };
    Request::Move(MoveRequest::new(shard, movement))
}

fn shard(group: u64, nodes: &[u64]) -> ShardDescriptor {
    let members = nodes.iter().map(|n| (ReplicaId((group << 16) + n), node_number(&node(*n))));
    let start = (group as u32 - 1) * 8;
    ShardDescriptor {
        group: GroupId(group),
        name: format!("shard_{}", group - 1),
        epoch: Epoch(1),
        slots: vec![SlotRange { start: Slot(start), end: Slot(start + 8) }],
        membership: Membership::of_voters(members.collect()),
        nodes: nodes.iter().map(|n| (node_number(&node(*n)), node(*n))).collect(),
        ..ShardDescriptor::default()
    }
}

/// Assigns leaders round-robin.
fn leader_of(shard: &ShardDescriptor) -> String {
    let voters: Vec<_> = shard.membership.voters.values().collect();
    shard.nodes[voters[shard.group.0 as usize % voters.len()]].clone()
}

impl Scene {
    /// A cluster of `nodes` nodes, with a shard on each given set. All nodes have reported twice.
    fn new(nodes: u64, shards: &[&[u64]]) -> Self {
        let config = BalancerConfig { replace_after: 10 * SECOND, ..BalancerConfig::default() };
        let shards = (1..).zip(shards).map(|(group, nodes)| (GroupId(group), shard(group, nodes)));
        let shards: BTreeMap<GroupId, ShardDescriptor> = shards.collect();
        let copy = MetaState {
            slots: 8 * shards.len() as u32,
            next_group: GroupId(shards.len() as u64 + 1),
            next_operation: OperationId(1),
            balancer: true,
            nodes: (1..=nodes).map(|n| (node(n), NodeEntry::default())).collect(),
            shards: shards.into_iter().collect(),
            ..MetaState::default()
        };
        let now = Instant::now();
        let mut scene = Scene {
            leaders: copy.shards.values().map(|shard| (shard.group.0, leader_of(shard))).collect(),
            copy,
            observed: Observed::new(now),
            balancer: Balancer::new(config),
            now,
            dead: Vec::new(),
            full: Vec::new(),
            sizes: BTreeMap::new(),
            answered: BTreeMap::new(),
            load: BTreeMap::new(),
        };
        scene.round();
        scene.round();
        scene
    }

    /// Whether a node leads a shard: the assigned leader does, or else the first live voter.
    fn leads(&self, shard: &ShardDescriptor, id: &str) -> bool {
        let is_up = |node: &&String| !self.dead.contains(node);
        let voters = shard.membership.voters.values().map(|on| &shard.nodes[on]);
        let leader = self.leaders.get(&shard.group.0).filter(is_up);
        leader.or_else(|| voters.into_iter().find(is_up)).is_some_and(|leader| leader == id)
    }

    fn report(&self, id: &str) -> NodeReport {
        let here = self.copy.shards.values().filter(|s| s.nodes.values().any(|on| on == id));
        let replicas = here.map(|record| {
            let group = record.group.0;
            let replica = record.membership.replica_on(node_number(id)).unwrap();
            let leads = self.leads(record, id);
            let answered = self.answered.get(&group).copied().unwrap_or(0);
            ReplicaReport {
                record: record.clone().into_record(replica).encode().into(),
                leads,
                bytes: self.sizes.get(&group).copied().unwrap_or(0),
                operations: if leads { answered } else { 0 },
                ..ReplicaReport::default()
            }
        });
        let is_full = self.full.iter().any(|full| full == id);
        NodeReport {
            disk_full: is_full,
            disk_room_bytes: if is_full { 0 } else { 100 * MIB },
            replicas: replicas.collect(),
            ..NodeReport::default()
        }
    }

    fn look(&mut self) {
        let dead = &self.dead;
        let is_connected = |node: &str| !dead.iter().any(|dead| dead == node);
        self.observed.note_links(&self.copy, is_connected, self.now);
        self.observed.note_operations(&self.copy, self.now);
    }

    /// Time passes, and the nodes that live report.
    fn round(&mut self) {
        for second in 1..=ROUND.as_secs() {
            self.now += SECOND;
            if second < ROUND.as_secs() {
                self.look();
            }
        }
        for (group, more) in &self.load {
            *self.answered.entry(*group).or_default() += more;
        }
        let alive = self.copy.nodes.keys().filter(|node| !self.dead.contains(node));
        let reports = alive.map(|node| (node.clone(), self.report(node))).collect();
        self.observed.note_reports(&reports, self.now);
        self.look();
        self.balancer.note(&self.observed, &self.copy, self.now);
    }

    fn decide(&mut self) -> Option<Decision> {
        self.balancer.decide(&self.observed, &self.copy, self.now).into_iter().next()
    }

    /// Describes the first decision within `rounds` rounds.
    fn first_within(&mut self, rounds: u32) -> Option<String> {
        (0..rounds).find_map(|_| {
            let decision = self.decide();
            self.round();
            decision.map(|decision| match decision {
                Decision::Begin(request, ..) => request.to_string(),
                Decision::Transfer { shard, to, .. } => format!("{to} leads {shard}"),
            })
        })
    }

    /// An operation is under way.
    fn begin(&mut self, request: Request, origin: Origin) -> OperationId {
        let begin = Begin::new(request, 0, &origin);
        let reply = self.copy.apply(&Change::Begin(begin).to_bytes(), 0).checked();
        reply.unwrap().begun()
    }

    fn hopeless(&self, operation: OperationId) -> Option<String> {
        let operation = &self.copy.operations[&operation];
        self.observed.hopeless(
            &self.copy,
            operation,
            self.balancer.rules.config.patience(),
            self.now,
        )
    }

    /// A shard is split as its logs would have it, at the balancer's wish or a user's.
    fn split(&mut self, parent: u64, origin: Origin) {
        let child = self.copy.next_group.0;
        let name = self.copy.shards[&GroupId(parent)].name.clone();
        let new_shard = format!("{name}-part{child}");
        let id = self.begin(
            Request::Split(SplitRequest { shard: name, new_shard: new_shard.clone() }),
            origin,
        );
        let operation = self.copy.operations.get_mut(&id).unwrap();
        let slots = operation.kind.new_shard().unwrap().1.to_vec();
        operation.outcome = Outcome::Done;
        let before = self.copy.shards.get_mut(&GroupId(parent)).unwrap();
        before.epoch = before.epoch.next();
        before.slots = without(&before.slots, &slots);
        let (name, group) = (new_shard, GroupId(child));
        let after = ShardDescriptor { group, name, slots, ..before.clone() };
        self.leaders.insert(child, leader_of(&after));
        self.copy.shards.insert(group, after);
    }
}

#[test]
fn a_cluster_that_is_well_is_left_alone() {
    let mut scene = Scene::new(3, &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]]);
    assert_eq!(scene.first_within(100), None);
}

#[test]
fn operations_that_nothing_comes_of_keep_the_balancer_from_nothing() {
    let mut scene = Scene::new(5, &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 4]]);
    scene.sizes = [(1, 200 * MIB), (2, 200 * MIB)].into();
    for shard in ["shard_0", "shard_1"] {
        let request = migrate(shard, "node1", "node5");
        scene.begin(request, Origin::Balancer("node1 has more".into()));
    }
    scene.round();
    assert_eq!(scene.decide(), None, "two at once are enough");
    scene.dead = vec![node(5), node(4)];
    let decided = scene.first_within(20);
    assert_eq!(decided.as_deref(), Some("migrate shard_2 from node4 to node3"));
}

#[test]
fn a_node_that_is_gone_is_replaced_everywhere_without_waiting_again() {
    let mut scene = Scene::new(4, &[&[1, 2, 3]]);
    let (name, slots) = (META_NAME.to_owned(), Vec::new());
    let meta = ShardDescriptor { group: META_GROUP, name, slots, ..shard(1, &[1, 2, 3]) };
    scene.copy.shards.insert(META_GROUP, meta);
    scene.balancer.rules.config.replace_after = 300 * SECOND;
    scene.dead = vec![node(3)];
    assert_eq!(scene.first_within(100).as_deref(), Some("migrate meta from node3 to node4"));
    scene.begin(migrate(META_NAME, "node3", "node4"), Origin::Operator);
    assert_eq!(scene.first_within(1).as_deref(), Some("migrate shard_0 from node3 to node4"));
}

#[test]
fn a_move_to_a_node_that_is_gone_leaving_or_full_is_undone() {
    let scene = || {
        let mut scene = Scene::new(5, &[&[1, 2, 3]]);
        let id = scene.begin(migrate("shard_0", "node1", "node5"), Origin::Operator);
        scene.round();
        assert_eq!(scene.hopeless(id), None);
        (scene, id)
    };
    let (mut gone, id) = scene();
    gone.dead = vec![node(5)];
    gone.round();
    assert_eq!(gone.hopeless(id), None, "a node may restart meanwhile");
    (0..6).for_each(|_| gone.round());
    let why = gone.hopeless(id).unwrap();
    assert!(why.starts_with("node node5 has been out of reach for 3"), "{why}");

    let (mut leaving, id) = scene();
    leaving.begin(
        Request::RemoveNode(RemoveNodeRequest { node: "node5".into(), replicas: None }),
        Origin::Operator,
    );
    assert_eq!(leaving.hopeless(id).as_deref(), Some("node node5 is being removed"));

    let (mut full, id) = scene();
    full.full = vec![node(5)];
    full.round();
    assert_eq!(full.hopeless(id).as_deref(), Some("the disk of node node5 is nearly full"));

    let mut rebuilt = Scene::new(3, &[&[1, 2, 3]]);
    let id = rebuilt.begin(
        Request::Rebuild(RebuildRequest { shard: "shard_0".into(), node: node(3) }),
        Origin::Guard { reason: "it differs".into(), differed_at: None },
    );
    rebuilt.full = vec![node(3)];
    rebuilt.round();
    assert_eq!(rebuilt.hopeless(id), None, "its replica goes all the same");
    if let OperationKind::Rebuild(rebuild) = &mut rebuilt.copy.operations.get_mut(&id).unwrap().kind
    {
        rebuild.step = RebuildStep::Readmit;
    }
    assert_eq!(rebuilt.hopeless(id).as_deref(), Some("the disk of node node3 is nearly full"));

    let (mut idle, id) = scene();
    (0..119).for_each(|_| idle.round());
    assert_eq!(idle.hopeless(id), None);
    (0..2).for_each(|_| idle.round());
    assert!(idle.hopeless(id).unwrap().starts_with("nothing has come of it for 10 min"));
}

#[test]
fn a_rebuild_that_nothing_comes_of_is_undone_unless_the_new_group_may_have_taken_writes() {
    let mut scene = Scene::new(3, &[&[1, 2, 3]]);
    let id = scene.begin(
        Request::RebuildShard(RebuildShardRequest {
            shard: "shard_0".into(),
            from: node(3),
            force: false,
        }),
        Origin::Operator,
    );
    (0..122).for_each(|_| scene.round());
    assert!(scene.hopeless(id).unwrap().starts_with("nothing has come of it for 10 min"));
    if let OperationKind::RebuildShard(rebuild) =
        &mut scene.copy.operations.get_mut(&id).unwrap().kind
    {
        rebuild.step = RebuildShardStep::Respread;
    }
    (0..122).for_each(|_| scene.round());
    assert_eq!(scene.hopeless(id), None);
}

#[test]
fn leaders_go_to_nodes_that_live_and_stay() {
    let nodes: &[u64] = &[1, 2, 3];
    let shards = &[nodes; 12];
    let mut scene = Scene::new(3, shards);
    let led = |scene: &mut Scene, nodes: &[u64]| {
        let nodes = nodes.iter().cycle().map(|n| node(*n));
        scene.leaders = (1..=12).zip(nodes).collect();
        scene.round();
    };
    // The other nodes took over node3's leaderships when it died.
    led(&mut scene, &[1, 2, 3]);
    scene.dead = vec![node(3)];
    led(&mut scene, &[1, 2]);
    assert_eq!(scene.first_within(100), None);
    scene.dead.clear();
    let handed = scene.first_within(10).unwrap();
    assert!(handed.starts_with("node3 leads"), "{handed}");

    let mut scene = Scene::new(3, shards);
    led(&mut scene, &[1, 2]);
    scene.copy.nodes.get_mut("node3").unwrap().draining = true;
    assert_eq!(scene.first_within(100), None);
}

#[test]
fn a_node_that_a_user_names_needs_room_for_the_shard_and_for_those_on_their_way() {
    let mut scene = Scene::new(4, &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]]);
    scene.sizes.extend([(1, 60 * MIB), (2, 60 * MIB), (3, 101 * MIB)]);
    scene.round();
    let why = |scene: &Scene, group: u64| {
        let shard = scene.copy.shards.get(&GroupId(group));
        scene.observed.why_no_room(&scene.copy, "node4", shard, scene.now)
    };
    assert_eq!(why(&scene, 2), None);
    assert!(why(&scene, 3).unwrap().contains("need 101 MiB"));
    scene.begin(migrate("shard_0", "node3", "node4"), Origin::Operator);
    assert!(why(&scene, 2).unwrap().contains("need 120 MiB"));
}

#[test]
fn replicas_go_only_where_there_is_room() {
    let shards: &[&[u64]] = &[&[1, 2, 3], &[1, 2, 3]];
    let mut scene = Scene::new(4, shards);
    scene.full = vec![node(4)];
    scene.round();
    assert_eq!(scene.first_within(30), None);
    scene.dead = vec![node(3)];
    assert_eq!(scene.first_within(30), None);
    scene.full.clear();
    scene.sizes = [(1, 60 * MIB), (2, 101 * MIB)].into();
    scene.round();
    assert_eq!(scene.first_within(30).as_deref(), Some("migrate shard_0 from node3 to node4"));
    // Incoming replicas need room, too.
    scene.begin(migrate("shard_0", "node3", "node4"), Origin::Operator);
    scene.sizes = [(1, 60 * MIB), (2, 60 * MIB)].into();
    scene.round();
    assert_eq!(scene.first_within(30), None);
}

#[test]
fn new_shards_go_to_nodes_that_are_up() {
    let mut scene = Scene::new(5, &[&[1, 2, 3], &[1, 2, 3]]);
    let nodes = |scene: &Scene| scene.observed.nodes_of_new(&scene.copy, 3, scene.now);
    assert_eq!(nodes(&scene), [node(4), node(5), node(1)]);
    scene.dead = vec![node(5)];
    scene.full = vec![node(1)];
    scene.round();
    assert_eq!(nodes(&scene), [node(4), node(2), node(3)]);
}

#[test]
fn a_shard_is_split_once_for_one_reason() {
    let mut scene = Scene::new(3, &[&[1, 2, 3]]);
    scene.balancer.rules.config.split_bytes = 8 * MIB;
    scene.sizes = [(1, 10 * MIB)].into();
    // The node's last report shows the shard as large.
    scene.round();
    scene.dead = vec![node(3)];
    assert_eq!(
        scene.first_within(1).as_deref(),
        Some("split shard_0 into shard_0 and shard_0-part2")
    );
    scene.split(1, Origin::Balancer("it has 10485760 bytes".into()));
    assert_eq!(scene.decide(), None, "nobody has said how large it is now");
    scene.sizes = [(1, 5 * MIB), (2, 5 * MIB)].into();
    assert_eq!(scene.first_within(20), None);
}

#[test]
fn a_busy_shard_is_split_and_stays_so_until_both_are_idle() {
    let mut scene = Scene::new(3, &[&[1, 2, 3]]);
    scene.balancer.rules.config.split_operations = 60;
    scene.load = [(1, 500)].into();
    let decided = scene.first_within(10);
    assert_eq!(decided.as_deref(), Some("split shard_0 into shard_0 and shard_0-part2"));
    scene.split(1, Origin::Balancer("it answers many operations".into()));
    scene.load = [(1, 250), (2, 250)].into();
    assert_eq!(scene.first_within(500), None);
    scene.load.clear();
    assert_eq!(scene.first_within(50), None, "it may come back");
    assert_eq!(scene.first_within(50).as_deref(), Some("merge shard_0-part2 into shard_0"));
}

#[test]
fn shards_that_users_made_are_never_merged_for_their_names() {
    let mut scene = Scene::new(3, &[&[1, 2, 3]]);
    scene.split(1, Origin::Operator);
    assert!(scene.copy.shard_named("shard_0-part2").is_ok());
    assert_eq!(scene.first_within(500), None);
}

#[test]
fn what_was_refused_is_not_asked_for_again_at_once() {
    let mut scene = Scene::new(4, &[&[1, 2], &[1, 2]]);
    let (first, second) =
        ("add a replica of shard_0 on node3", "add a replica of shard_1 on node3");
    assert_eq!(scene.first_within(10).as_deref(), Some(first));
    scene.balancer.refused.insert(first.to_owned(), scene.now);
    assert_eq!(scene.first_within(1).as_deref(), Some(second));
}

#[test]
fn replicas_that_nobody_brings_along_go() {
    let mut scene = Scene::new(3, &[&[1, 2, 3]]);
    let record = scene.copy.shards.get_mut(&GroupId(1)).unwrap();
    let (replica, on) = record.membership.voters.pop_last().unwrap();
    record.membership.learners.insert(replica, on);
    assert_eq!(scene.first_within(10).as_deref(), Some("remove the replica of shard_0 on node3"));
}

#[test]
fn a_node_is_emptied_without_giving_up_replicas_that_have_a_place() {
    let drains = |scene: &mut Scene| {
        scene.begin(
            Request::RemoveNode(RemoveNodeRequest { node: "node1".into(), replicas: None }),
            Origin::Operator,
        );
        let (copy, stuck_after) = (&scene.copy, 30 * SECOND);
        let (requests, obstacle) =
            scene.observed.next_drains(copy, "node1", stuck_after, scene.now);
        (requests.iter().map(Request::to_string).collect::<Vec<_>>(), obstacle)
    };
    let shards: &[&[u64]] = &[&[1, 2, 3], &[1, 2, 3], &[1, 2, 3]];
    let mut scene = Scene::new(4, shards);
    let moves = [0, 1, 2].map(|n| format!("migrate shard_{n} from node1 to node4"));
    assert_eq!(drains(&mut scene).0, moves);

    let mut full = Scene::new(4, shards);
    full.full = vec![node(4)];
    full.round();
    let (requests, obstacle) = drains(&mut full);
    assert_eq!(requests, [""; 0]);
    assert_eq!(obstacle.as_deref(), Some("no other node has room for a replica of shard_2"));

    // There is no fourth node, and will be none.
    let removed = [0, 1, 2].map(|n| format!("remove the replica of shard_{n} on node1"));
    assert_eq!(drains(&mut Scene::new(3, shards)).0, removed);

    // A new controller does not know yet which nodes are up.
    let mut scene = Scene::new(4, shards);
    scene.observed = Observed::new(scene.now);
    scene.look();
    assert_eq!(drains(&mut scene).0, [""; 0]);
}
