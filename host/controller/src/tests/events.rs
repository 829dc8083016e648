//! The controller's contract with its driver: time limits, lost calls and late answers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_formats::peer::order::Kind;
use raft_kv_topology::meta::{Activation, Begin, Change, Origin, Outcome, Request, SplitRequest};

use super::{
    cluster::{Cluster, FIRST_PLUGIN},
    world::World,
};
use crate::{
    ANSWER_WITHIN, Action, Answer, BalancerConfig, Call, CallId, Controller, Event, Now,
    Observation,
};

/// A controller that has observed the cluster, its first actions, and the time.
fn started(cluster: &Cluster) -> (Controller, Vec<Action>, Now) {
    let now = Now { instant: Instant::now(), unix_ms: cluster.now_ms };
    let mut controller = Controller::new(BalancerConfig::default(), FIRST_PLUGIN, now);
    let actions = controller.next(observed(cluster), now);
    (controller, actions, now)
}

fn observed(cluster: &Cluster) -> Event {
    let (state, reachable) =
        (Arc::new(cluster.meta.clone()), cluster.meta.nodes.keys().cloned().collect());
    Event::Observed(Observation { state, reachable, ..Observation::default() })
}

fn calls(actions: Vec<Action>) -> Vec<(CallId, Call)> {
    let call = |action| match action {
        Action::Call(id, call) => Some((id, *call)),
        _ => None,
    };
    actions.into_iter().filter_map(call).collect()
}

#[test]
fn reports_that_take_too_long_are_abandoned_and_their_late_answers_count_for_no_later_round() {
    let (mut controller, actions, mut now) = started(&Cluster::new(3, 1));
    let (began, first) = (now.instant, calls(actions));
    assert_eq!(first.len(), 3);
    let mut tick = |controller: &mut Controller| {
        now.instant = controller.wake_at();
        (controller.next(Event::Tick, now), now)
    };
    let abandoned =
        |actions: &[Action]| actions.iter().filter(|a| matches!(a, Action::Abandon(_))).count();
    let (actions, at) =
        (0..100).map(|_| tick(&mut controller)).find(|(a, _)| abandoned(a) > 0).unwrap();
    assert_eq!((abandoned(&actions), at.instant - began), (3, ANSWER_WITHIN));

    let (second, at) = tick(&mut controller);
    assert_eq!(calls(second).len(), 3);
    for (id, _) in first {
        controller.next(Event::Answer(id, Ok(Answer::Response(Box::default()))), at);
    }
    assert!((0..100).any(|_| abandoned(&tick(&mut controller).0) == 3));
}

#[test]
fn a_split_passes_its_failpoint_after_the_flush_and_is_tried_again_after_a_lost_call() {
    let mut world = World { cluster: Cluster::new(3, 1), ..World::default() };
    let request =
        Request::Split(SplitRequest { shard: "shard_0".into(), new_shard: "half".into() });
    world.cluster.tell_meta(Change::Begin(Begin::new(request, 0, &Origin::Operator))).unwrap();
    let (mut controller, actions, mut now) = started(&world.cluster);
    let mut open = calls(actions);
    open.retain(|(id, _)| id.operation().is_some());
    let mut made = Vec::new();
    while let Some((id, call)) = open.pop() {
        let (name, event) = match call {
            Call::Change { .. } => ("change", Event::Lost(id)),
            Call::Failpoint(name) => (name, Event::Answer(id, Ok(Answer::Done))),
            Call::Look { .. } => ("look", Event::Answer(id, world.perform(call))),
            _ => ("order", Event::Answer(id, world.perform(call))),
        };
        made.push(name);
        open.extend(calls(controller.next(event, now)));
    }
    // The orders after the lost change are the survey.
    assert_eq!(made.join(" "), "look order order order split change order order order");
    assert_eq!(controller.wake_at() - now.instant, Duration::from_millis(100));
    now.instant = controller.wake_at();
    assert!(matches!(calls(controller.next(Event::Tick, now))[..], [(_, Call::Look { .. })]));
}

#[test]
fn a_cancelled_activation_ends_without_the_answer_to_its_trial() {
    // The first trial is the rehearsal's, and the second one comes right before the switch.
    for held in [1, 2] {
        let mut world = World { cluster: Cluster::new(3, 1), ..World::default() };
        world.cluster.add_plugin([2; 32], "2");
        let terms =
            Activation { plugin: "kv".into(), version: "2".into(), ..Activation::default() };
        let begin = Begin::new(Request::ActivatePlugin(terms), 0, &Origin::Operator);
        let id = world.cluster.tell_meta(Change::Begin(begin)).unwrap().begun();
        let (mut controller, actions, mut now) = started(&world.cluster);
        let (mut open, mut trials) = (calls(actions), 0);
        for _ in 0..200 {
            let event = match open.pop() {
                Some((_, Call::OrderLeader { kind: Kind::TrySwitch(_), .. }))
                    if trials + 1 == held =>
                {
                    trials += 1;
                    world.cluster.tell_meta(Change::Cancel(id.0)).unwrap();
                    Event::Tick
                }
                Some((call_id, call)) => {
                    if matches!(call, Call::OrderLeader { kind: Kind::TrySwitch(_), .. }) {
                        trials += 1;
                    }
                    Event::Answer(call_id, world.perform(call))
                }
                None => {
                    now.instant = controller.wake_at();
                    Event::Tick
                }
            };
            open.extend(calls(controller.next(observed(&world.cluster), now)));
            open.extend(calls(controller.next(event, now)));
        }
        let operation = &world.cluster.meta.operations[&id];
        assert_eq!((trials, operation.outcome), (held, Outcome::RolledBack), "{operation:?}");
        assert!(world.cluster.named("shard_0").switches.is_empty());
    }
}
