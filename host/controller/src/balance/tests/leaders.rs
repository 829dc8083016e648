//! The pace of leader transfers, and the shards and nodes that they avoid.

use std::{collections::BTreeMap, time::Duration};

use raft_kv_formats::peer::NodeReport;

use super::{Scene, node};
use crate::{Answer, ControlError, balance::Decision};

/// Forty shards on three nodes. `node1` and `node2` have led half of them each for the settle time.
fn node3_leads_none() -> Scene {
    let on: &[u64] = &[1, 2, 3];
    let mut scene = Scene::new(3, &[on; 40]);
    scene.leaders = (1..=40).map(|group| (group, node(1 + group % 2))).collect();
    scene.round();
    assert_eq!(scene.decide(), None);
    scene.round();
    scene.round();
    scene
}

/// The groups that the next review transfers. The transfers of those in `failing` fail.
fn batch(scene: &mut Scene, failing: impl Fn(u64) -> bool) -> Vec<u64> {
    scene.now += Duration::from_millis(250);
    scene.balancer.acting = scene.balancer.decide(&scene.observed, &scene.copy, scene.now);
    let (mut groups, mut answers) = (Vec::new(), Vec::new());
    for decision in &scene.balancer.acting {
        let Decision::Transfer { group, to, .. } = decision else { panic!("{decision:?}") };
        groups.push(group.0);
        if failing(group.0) {
            answers.push(Err(ControlError::lost()));
        } else {
            scene.leaders.insert(group.0, to.clone());
            answers.push(Ok(Answer::Done));
        }
    }
    scene.balancer.conclude(answers, scene.now);
    groups
}

#[test]
fn batches_of_eight_transfers_wait_for_no_reports_and_do_not_overshoot() {
    let mut scene = node3_leads_none();
    assert_eq!([(); 3].map(|()| batch(&mut scene, |_| false).len()), [8, 5, 0]);
    assert_eq!(scene.first_within(20), None);
}

#[test]
fn a_failed_transfer_is_made_up_for_with_another_shard() {
    let mut scene = node3_leads_none();
    assert!(batch(&mut scene, |group| group == 1).contains(&1));
    let next = batch(&mut scene, |_| false);
    assert!(next.len() == 6 && !next.contains(&1), "{next:?}");
}

#[test]
fn transfers_wait_for_the_settle_time_after_a_whole_batch_has_failed() {
    let mut scene = node3_leads_none();
    let failed = batch(&mut scene, |_| true);
    assert_eq!(batch(&mut scene, |_| false), [0; 0]);
    scene.round();
    scene.round();
    let next = batch(&mut scene, |_| false);
    assert!(next.len() == 8 && next.iter().all(|group| !failed.contains(group)), "{next:?}");
}

#[test]
fn a_replica_that_is_halted_or_far_behind_is_not_asked_to_lead() {
    let mut scene = node3_leads_none();
    let mut reports: BTreeMap<String, NodeReport> =
        (1..=3).map(|n| (node(n), scene.report(&node(n)))).collect();
    for (id, report) in &mut reports {
        for (group, replica) in (1..).zip(&mut report.replicas) {
            let is_target = *id == node(3);
            replica.applied_index = if is_target && group > 4 { 100 } else { 5000 };
            if is_target && group <= 2 {
                replica.halted = "its disk broke".to_owned();
            }
        }
    }
    scene.observed.note_reports(&reports, scene.now);
    assert_eq!(batch(&mut scene, |_| false), [3, 4]);
}

#[test]
fn the_last_report_of_a_leader_that_is_out_of_reach_causes_no_transfers() {
    let mut scene = node3_leads_none();
    scene.dead = vec![node(2)];
    scene.look();
    assert_eq!(batch(&mut scene, |_| false), [0; 0]);
}

#[test]
fn a_node_that_is_unfit_to_lead_gets_no_leaders() {
    let mut scene = node3_leads_none();
    scene.observed.unfit_to_lead = [node(3)].into();
    assert!(batch(&mut scene, |_| false).is_empty());
}
