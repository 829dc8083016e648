//! The reports of activations at feature level 5, and their leftovers.

use raft_kv_interface::{Finding, FindingKind};
use raft_kv_topology::{
    KeyspaceId, PluginId,
    meta::{
        Activation, Canary, FeatureLevel, MetaState, OperationId, Outcome, Request,
        RollBackRequest, SplitRequest,
    },
};

use super::{
    cluster::{Cluster, FIRST_PLUGIN},
    harness::{Harness, is_done, sweep},
};

const NEW_PLUGIN: PluginId = [2; 32];

fn activation(version: &str, canary: Option<Canary>) -> Request {
    let (plugin, version) = ("kv".into(), version.into());
    Request::ActivatePlugin(Activation { plugin, version, canary, ..Activation::default() })
}

/// A canary fails, because it gets no request.
fn begin(level: FeatureLevel, canary: Option<&str>) -> (Harness, OperationId) {
    let mut harness = Harness::new(3, 2);
    harness.cluster().meta.level = level;
    harness.cluster().add_plugin(NEW_PLUGIN, "2");
    let id = harness
        .begin(activation("2", canary.map(|shard| Canary { shard: shard.into(), watch_ms: 1 })));
    (harness, id)
}

/// The check of the switch to `lossy` has a finding, and a row is unreadable afterwards.
fn begin_failing(lossy: PluginId, kind: FindingKind) -> (Harness, OperationId) {
    let (mut harness, id) = begin(FeatureLevel::SAFETY, Some("shard_1"));
    let canary = harness.cluster().named_mut("shard_1");
    canary.findings.insert(lossy, vec![Finding::new(kind, "cents")]);
    canary.unreadable = vec!["a row".into()];
    (harness, id)
}

fn left(cluster: &Cluster) -> Vec<String> {
    let all = cluster.meta.leftovers_of(KeyspaceId::DEFAULT).map_or(&[][..], |left| left.all());
    all.iter().flat_map(|one| one.lines.clone()).collect()
}

#[test]
fn an_undo_reports_all_that_it_leaves_whatever_fault_any_call_meets() {
    for (lossy, kind) in [(NEW_PLUGIN, FindingKind::Numbers), (FIRST_PLUGIN, FindingKind::Loss)] {
        sweep(
            || begin_failing(lossy, kind),
            |cluster, operation, _| {
                let shards = &cluster.meta.report_of(operation.id).unwrap().partly_undone;
                if cluster.named("shard_1").switches.is_empty() {
                    assert!(shards.is_empty() && left(cluster).is_empty(), "{operation:?}");
                } else {
                    assert_eq!(*shards, ["shard_1"]);
                    assert_eq!(left(cluster), ["cents", "a row"]);
                }
            },
        );
    }
}

#[test]
fn a_long_check_ends_with_all_findings_although_each_controller_makes_only_three_calls() {
    let (mut harness, id) = begin(FeatureLevel::SAFETY, None);
    let shards = ["shard_0", "shard_1"];
    for name in shards {
        let shard = harness.cluster().named_mut(name);
        shard.further_checks = 5;
        shard.findings.insert(NEW_PLUGIN, vec![Finding::new(FindingKind::Loss, name)]);
    }
    let checks =
        |cluster: &Cluster| shards.map(|it| cluster.named(it).checks).iter().sum::<usize>();
    let report = |cluster: &Cluster| cluster.meta.report_of(id).unwrap().clone();
    let mut controllers = 0;
    while report(harness.cluster()).breaks.is_empty() {
        let before = checks(harness.cluster());
        harness.run_until("three calls", |it| {
            checks(it) > before + 2 || !report(it).breaks.is_empty()
        });
        harness.restart_controller();
        controllers += 1;
        assert!(controllers < 20, "the check makes no progress");
    }
    // The operation's end clears them.
    assert_eq!(report(harness.cluster()).losses.all().len(), 2);
    harness.end_as(id, Outcome::Done);
    let report = report(harness.cluster());
    assert_eq!((report.breaks, report.rehearsed), (shards.map(String::from).into(), None));
}

#[test]
fn leftovers_outlast_their_operation_and_a_split_until_they_are_mended() {
    let (mut harness, id) = begin_failing(NEW_PLUGIN, FindingKind::Loss);
    let mut copy = harness.cluster().meta.clone();
    let mut follow = |meta: &MetaState| {
        copy = copy.with_delta(&meta.delta_since(&copy)).unwrap();
        assert_eq!(copy.encode(), meta.encode());
    };
    harness.end_as(id, Outcome::RolledBack);
    follow(&harness.cluster().meta);
    while harness.cluster().meta.operations.contains_key(&id) {
        let other = harness.begin(activation("2", None));
        harness.cancel(other);
        harness.finish(other);
    }
    assert_eq!(harness.cluster().meta.report_of(id), None);
    harness
        .begin(Request::Split(SplitRequest { shard: "shard_1".into(), new_shard: "half".into() }));
    harness.run_until("the child", |cluster| cluster.meta.shard_named("half").is_ok());
    harness.cluster().named_mut("shard_1").unreadable.clear();
    harness.cluster().named_mut("half").unreadable = vec!["moved".into()];
    harness.run_until("the recheck", |cluster| left(cluster) == ["cents", "moved"]);
    harness.cluster().named_mut("half").unreadable.clear();
    harness.run_until("the repair", |cluster| left(cluster) == ["cents"]);
    let Request::ActivatePlugin(running) = activation("1", None) else { unreachable!() };
    let with_fuel = || Request::ActivatePlugin(Activation { fuel: 200_000_000, ..running.clone() });
    let limits = harness.begin(with_fuel());
    harness.end_as(limits, Outcome::Done);
    assert_eq!(left(harness.cluster()), ["cents"]);
    let same = harness.begin(with_fuel());
    harness.end_as(same, Outcome::Done);
    assert!(left(harness.cluster()).is_empty());
    follow(&harness.cluster().meta);
}

#[test]
fn a_rollback_records_its_leftovers_whatever_fault_any_call_meets() {
    let begin_rollback = || {
        let (mut harness, id) = begin(FeatureLevel::SAFETY, None);
        harness.end_as(id, Outcome::Done);
        harness.cluster().named_mut("shard_0").unreadable = vec!["a row".into()];
        let (keyspace, plugin) = (KeyspaceId::DEFAULT, "kv".into());
        let request = RollBackRequest { keyspace, plugin, shards: Vec::new(), force: false };
        let id = harness.begin(Request::RollBackPlugin(request));
        (harness, id)
    };
    let (mut harness, id) = begin_rollback();
    harness.run_until("the inspection", |cluster| !left(cluster).is_empty());
    harness.cancel(id);
    harness.end_as(id, Outcome::Done);
    sweep(begin_rollback, |cluster, operation, _| {
        if is_done(operation) {
            assert_eq!(left(cluster), ["a row"]);
            assert!(operation.message.contains("cannot read all data"), "{operation:?}");
        }
    });
}

#[test]
fn a_warning_is_shown_and_is_no_break_also_if_the_level_rises_meanwhile() {
    for level in [FeatureLevel::APPLICATIONS, FeatureLevel::SAFETY] {
        let (mut harness, id) = begin(level, None);
        harness.cluster().meta.level = FeatureLevel::SAFETY;
        let found = vec![
            Finding::new(FindingKind::Loss, "lost"),
            Finding::new(FindingKind::Warning, "wider"),
        ];
        harness.cluster().named_mut("shard_0").findings.insert(NEW_PLUGIN, found);
        let message = harness.finish(id).message;
        assert!(message.ends_with("; warning: wider; it breaks: lost"), "{message}");
        let breaks = harness.cluster().meta.report_of(id).map(|report| report.breaks.concat());
        assert_eq!(breaks.as_deref(), (level == FeatureLevel::SAFETY).then_some("lost"));
    }
}

#[test]
fn a_cancelled_retreat_is_in_the_report() {
    let (mut harness, id) = begin(FeatureLevel::SAFETY, None);
    harness.cluster().named_mut("shard_0").trial.must_retreat = true;
    harness.run_until_call("retreat: true");
    harness.cancel(id);
    harness.finish(id);
    assert_eq!(harness.cluster().meta.report_of(id).unwrap().partly_undone, ["shard_0"]);
}
