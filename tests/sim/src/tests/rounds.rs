//! Batching in a worker's rounds. The tests run each round explicitly, with time stopped.

use raft_lite::Work;

use super::*;

/// Three idle nodes, one of which leads two groups.
struct Scene {
    sim: Sim,
    leader: NodeId,
    followers: Vec<NodeId>,
    groups: Vec<GroupId>,
}

impl Scene {
    fn new() -> Scene {
        let mut sim = sleep::asleep(1);
        (0..20).for_each(|_| sim.step());
        sim.network.lock().unwrap().most_delay = Duration::ZERO;
        let led_by = |node: NodeId| -> Vec<GroupId> {
            let groups = sim.groups.iter().copied();
            groups.filter(|group| sim.leader(*group).unwrap().0 == node).collect()
        };
        let leader = sim.node_ids().into_iter().max_by_key(|node| led_by(*node).len()).unwrap();
        let groups = led_by(leader)[..2].to_vec();
        let followers = sim.node_ids().into_iter().filter(|node| *node != leader).collect();
        let mut scene = Scene { sim, leader, followers, groups };
        for group in scene.groups.clone() {
            // Wakes the group.
            scene.write(group);
            (0..4).for_each(|_| scene.exchange());
        }
        scene
    }

    fn write(&mut self, group: GroupId) {
        self.sim.write_to(group, self.leader);
    }

    /// Delivers pending messages and runs one round of a node. Returns the work done.
    fn round(&mut self, node: NodeId) -> Work {
        self.sim.deliver();
        let raft = self.sim.nodes.get_mut(&node).unwrap().raft.as_mut().unwrap();
        let before = raft.work();
        raft.begin_round().unwrap();
        raft.end_round();
        raft.apply(raft.unapplied_tasks());
        let after = raft.work();
        Work {
            synced_rounds: after.synced_rounds - before.synced_rounds,
            turns: after.turns - before.turns,
            proposed_entries: after.proposed_entries - before.proposed_entries,
            proposed_commands: after.proposed_commands - before.proposed_commands,
            ..Work::default()
        }
    }

    /// One round of the leader. Gives the entries and commands that it proposed.
    fn proposed(&mut self) -> (u64, u64) {
        let work = self.round(self.leader);
        (work.proposed_entries, work.proposed_commands)
    }

    /// One round of each follower, then of the leader.
    fn exchange(&mut self) {
        for node in self.followers.clone().into_iter().chain([self.leader]) {
            self.round(node);
        }
    }
}

#[test]
fn the_proposal_of_an_idle_caller_goes_in_the_same_round() {
    let mut scene = Scene::new();
    for group in scene.groups.repeat(3) {
        scene.write(group);
        assert_eq!(scene.proposed(), (1, 1));
        scene.exchange();
    }
}

#[test]
fn an_acknowledgement_that_changes_nothing_makes_no_turn_and_no_log_write() {
    let mut scene = Scene::new();
    let (leader, group) = (scene.leader, scene.groups[0]);
    scene.write(group);
    assert_eq!(scene.round(leader).synced_rounds, 1);
    scene.round(scene.followers[0]);
    assert_eq!(scene.round(leader), Work { turns: 1, ..Work::default() }, "it commits");
    let written = scene.sim.nodes[&leader].log_state(group);
    assert_eq!(scene.round(scene.followers[1]).synced_rounds, 1);
    assert_eq!(scene.round(leader), Work::default());
    assert_eq!(scene.sim.nodes[&leader].log_state(group), written);
}
