//! Activations and rollbacks of plugins, under faults.

use raft_kv_topology::{
    PluginId,
    meta::{Activation, Canary, OperationId, Outcome, Request, RollBackRequest},
};

use super::{
    cluster::{Cluster, FIRST_PLUGIN},
    harness::{Harness, is_done, sweep, with_late_call},
};

const NEW_PLUGIN: PluginId = [2; 32];
const SHARDS: [&str; 2] = ["shard_0", "shard_1"];
const CANARY_MS: u64 = 200;

/// Activates the new plugin on both shards. `canary` may be empty.
fn begin(canary: &str) -> (Harness, OperationId) {
    let mut harness = Harness::new(3, 2);
    harness.cluster().add_plugin(NEW_PLUGIN, "2");
    harness.cluster().named_mut("shard_1").figures.plugin_commands = 1;
    let canary = (!canary.is_empty()).then(|| Canary { shard: canary.into(), watch_ms: CANARY_MS });
    let terms =
        Activation { plugin: "kv".into(), version: "2".into(), canary, ..Activation::default() };
    let request = Request::ActivatePlugin(terms);
    let id = harness.begin(request);
    (harness, id)
}

fn switches(cluster: &Cluster, shard: &str) -> Vec<PluginId> {
    cluster.named(shard).switches.iter().map(|(plugin, _)| *plugin).collect()
}

/// Each shard was switched once; or it is as it was, and was switched there and back at most once.
fn check(cluster: &Cluster, is_done: bool) {
    for shard in SHARDS {
        let (switches, previous) = (switches(cluster, shard), cluster.named(shard).record.previous);
        if is_done {
            assert_eq!(switches, [NEW_PLUGIN]);
            assert_eq!(previous, Some(FIRST_PLUGIN));
        } else {
            assert!(switches.is_empty() || switches == [NEW_PLUGIN, FIRST_PLUGIN], "{switches:?}");
            assert_eq!(previous, None);
        }
    }
}

#[test]
fn an_activation_switches_all_shards_or_none_whatever_fault_any_call_meets() {
    sweep(|| begin(""), |cluster, operation, _| check(cluster, is_done(operation)));
}

#[test]
fn a_canary_runs_the_plugin_alone_for_its_time_whatever_fault_any_call_meets() {
    sweep(
        || begin("shard_1"),
        |cluster, operation, _| {
            check(cluster, is_done(operation));
            if let Some((_, other_ms)) = cluster.named("shard_0").switches.first() {
                let (_, canary_ms) = cluster.named("shard_1").switches[0];
                assert!(*other_ms >= canary_ms + CANARY_MS);
            }
        },
    );
}

#[test]
fn a_canary_that_fails_is_switched_back_and_spares_the_others_whatever_fault_any_call_meets() {
    let begin_failing = || {
        let (mut harness, id) = begin("shard_1");
        harness.cluster().named_mut("shard_1").figures.plugin_faults = 1;
        (harness, id)
    };
    sweep(begin_failing, |cluster, operation, _| {
        assert_eq!(operation.outcome, Outcome::RolledBack);
        assert!(
            operation.cancelled || operation.message.contains("on the canary"),
            "{operation:?}"
        );
        check(cluster, false);
        assert!(switches(cluster, "shard_0").is_empty());
    });
}

#[test]
fn a_canary_that_has_only_refused_requests_is_switched_back() {
    let (mut harness, id) = begin("shard_1");
    harness.cluster().named_mut("shard_1").figures.plugin_refusals = 1;
    harness.end_as(id, Outcome::RolledBack);
    check(harness.cluster(), false);
}

#[test]
fn a_rollback_switches_all_shards_back_or_none_whatever_fault_any_call_meets() {
    let begin_rollback = || {
        let (mut harness, id) = begin("");
        harness.end_as(id, Outcome::Done);
        let request = Request::RollBackPlugin(RollBackRequest {
            keyspace: Default::default(),
            plugin: "kv".into(),
            shards: Vec::new(),
            force: false,
        });
        let id = harness.begin(request);
        (harness, id)
    };
    sweep(begin_rollback, |cluster, operation, _| {
        for shard in SHARDS {
            let switches = switches(cluster, shard);
            if is_done(operation) {
                assert_eq!(switches, [NEW_PLUGIN, FIRST_PLUGIN]);
                assert_eq!(cluster.named(shard).record.previous, None);
            } else {
                let is_undone = switches == [NEW_PLUGIN, FIRST_PLUGIN, NEW_PLUGIN];
                assert!(is_undone || switches == [NEW_PLUGIN], "{switches:?}");
                assert_eq!(cluster.named(shard).record.previous, Some(FIRST_PLUGIN));
            }
        }
    });
}

#[test]
fn a_shard_that_refuses_the_trial_keeps_all_from_switching() {
    let (mut harness, id) = begin("");
    harness.cluster().named_mut("shard_1").trial.refusal = "its migration fails".to_owned();
    harness.end_as(id, Outcome::RolledBack);
    let cluster = harness.cluster();
    assert!(SHARDS.iter().all(|shard| switches(cluster, shard).is_empty()));
}

#[test]
fn a_shard_that_refuses_only_after_the_rehearsal_has_the_others_switched_back() {
    let (mut harness, id) = begin("");
    harness.run_until("the first switch", |cluster| !switches(cluster, "shard_0").is_empty());
    harness.cluster().named_mut("shard_1").trial.refusal = "its migration fails".to_owned();
    harness.end_as(id, Outcome::RolledBack);
    assert_eq!(switches(harness.cluster(), "shard_0"), [NEW_PLUGIN, FIRST_PLUGIN]);
    assert!(switches(harness.cluster(), "shard_1").is_empty());
}

#[test]
fn a_cancelled_retreat_is_reported_as_a_partial_undo() {
    let (mut harness, id) = begin("");
    harness.cluster().named_mut("shard_0").trial.must_retreat = true;
    harness.run_until_call("retreat: true");
    harness.cancel(id);
    assert_eq!(crate::partly_undone_in(&harness.finish(id).message), ["shard_0"]);
}

#[test]
fn the_breaks_of_all_shards_are_reported_whatever_fault_any_call_meets() {
    let begin_breaking = || {
        let (mut harness, id) = begin("shard_1");
        for shard in SHARDS {
            harness.cluster().named_mut(shard).trial.breaks = vec!["both".into(), shard.into()];
        }
        (harness, id)
    };
    sweep(begin_breaking, |_, operation, _| {
        let breaks = crate::breaks_in(&operation.message);
        assert!(!is_done(operation) || breaks == ["both", "shard_0", "shard_1"], "{operation:?}");
    });
}

#[test]
fn a_cancelled_activation_does_not_take_effect_when_its_entry_arrives_late() {
    let (mut harness, id) = with_late_call(|| begin(""), ": Activate {");
    harness.cancel(id);
    harness.end_as(id, Outcome::RolledBack);
    check(harness.cluster(), false);
}
