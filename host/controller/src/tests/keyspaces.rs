//! Keyspaces under faults: their creation, deletion, activations and quotas.

use bytes::Bytes;
use raft_kv_topology::{
    BackupId, Phase, PluginId, count,
    meta::{
        Activation, Begin, Change, CreateKeyspaceRequest, CreateRequest, DeleteKeyspaceRequest,
        DeleteRequest, FeatureLevel, KeyspaceEntry, KeyspaceState, MergeRequest, MoveRequest,
        Movement, OperationId, Origin, Outcome, Quota, Request, RollBackRequest, SplitRequest,
    },
};

use super::{
    cluster::{Cluster, FIRST_PLUGIN},
    harness::{Harness, is_done, sweep, with_late_call},
};

const NODES: [&str; 3] = ["node3", "node4", "node5"];
const SHARDS: [&str; 3] = ["jobs.0", "jobs.1", "jobs.2"];
const NEW_PLUGIN: PluginId = [2; 32];

fn creation(name: &str) -> Request {
    Request::CreateKeyspace(CreateKeyspaceRequest {
        name: name.into(),
        plugin: "kv".into(),
        version: "1".into(),
        slots: 7,
        shards: 3,
        nodes: NODES.map(str::to_owned).into(),
        config: "old".into(),
        quota: Quota { max_rate: 0, max_bytes: 100 },
        ..CreateKeyspaceRequest::default()
    })
}

fn deletion(force: bool) -> Request {
    Request::DeleteKeyspace(DeleteKeyspaceRequest { name: "jobs".into(), force })
}

fn begin_creation() -> (Harness, OperationId) {
    let mut harness = Harness::new(5, 1);
    harness.cluster().meta.level = FeatureLevel::PLATFORM;
    let id = harness.begin(creation("jobs"));
    (harness, id)
}

fn with_keyspace() -> Harness {
    let (mut harness, id) = begin_creation();
    harness.end_as(id, Outcome::Done);
    harness
}

fn begin_deletion(has_data: bool, force: bool) -> (Harness, OperationId) {
    let mut harness = with_keyspace();
    harness.cluster().named_mut("jobs.2").has_data = has_data;
    let id = harness.begin(deletion(force));
    (harness, id)
}

fn carry_out(harness: &mut Harness, request: Request) {
    let id = harness.begin(request);
    harness.end_as(id, Outcome::Done);
}

fn begin_as_balancer(harness: &mut Harness, request: Request) -> OperationId {
    let begin = Begin::new(request, 0, &Origin::Balancer("a test".into()));
    harness.cluster().tell_meta(Change::Begin(begin)).unwrap().begun()
}

fn row(cluster: &Cluster) -> KeyspaceEntry {
    cluster.meta.keyspace_named("jobs").unwrap()
}

/// The keyspace is whole and serves, or nothing is left of it.
fn check(cluster: &Cluster, exists: bool) {
    assert!(cluster.meta.unborn.is_empty());
    if !exists {
        assert!(cluster.meta.keyspaces.is_empty());
        return assert_eq!(cluster.shards(), ["shard_0"]);
    }
    assert_eq!(row(cluster).state, KeyspaceState::Serving);
    assert_eq!(SHARDS.map(|name| count(&cluster.named(name).record.slots)), [2, 2, 3]);
    for shard in SHARDS.map(|name| cluster.named(name)) {
        assert_eq!(shard.voters(), NODES);
        assert_eq!(shard.record.keyspace, row(cluster).keyspace);
    }
    check_runs(cluster, FIRST_PLUGIN, "old");
}

/// The keyspace's row and all its shards have this plugin and configuration, and `default` has its own.
fn check_runs(cluster: &Cluster, plugin: PluginId, config: &str) {
    let (row, expected) = (row(cluster), (plugin, config.as_bytes()));
    assert_eq!((row.plugin, &row.config[..]), expected);
    for shard in cluster.meta.shards_of(row.keyspace.id) {
        assert_eq!((shard.plugin, &shard.config[..]), expected, "{}", shard.name);
    }
    let other = &cluster.named("shard_0").record;
    assert_eq!((other.plugin, other.config.len()), (FIRST_PLUGIN, 0));
}

#[test]
fn a_keyspace_is_created_whole_or_not_at_all_whatever_fault_any_call_meets() {
    sweep(begin_creation, |cluster, operation, _| check(cluster, is_done(operation)));
}

#[test]
fn a_creation_is_rolled_back_if_any_of_its_nodes_stays_away() {
    for node in NODES {
        let (mut harness, id) = begin_creation();
        harness.run_until("the first shard", |cluster| cluster.shards().len() == 2);
        harness.cluster().dead.insert(node.to_owned());
        harness.end_as(id, Outcome::RolledBack);
        check(harness.cluster(), false);
    }
}

#[test]
fn a_creation_waits_until_its_nodes_have_the_module() {
    let (mut harness, id) = begin_creation();
    harness.cluster().meta.nodes.get_mut("node5").unwrap().folder = None;
    harness.run_for(3);
    assert_eq!(harness.cluster().shards(), ["shard_0"]);
    harness.cluster().add_plugin(FIRST_PLUGIN, "1");
    harness.end_as(id, Outcome::Done);
}

#[test]
fn creations_run_side_by_side_and_sit_out_no_pauses() {
    let (mut harness, _) = begin_creation();
    for number in 1..20 {
        harness.begin(creation(&format!("other{number}")));
    }
    harness.settle();
    assert_eq!(harness.cluster().shards().len(), 1 + 20 * 3);
    for operation in harness.cluster().meta.operations.values() {
        // In virtual time. Its eight changes would be followed by 400 ms of pauses.
        assert!(operation.ended_ms - operation.started_ms < 250, "{operation:?}");
    }
}

#[test]
fn a_keyspace_is_deleted_whole_or_not_at_all_whatever_fault_any_call_meets() {
    for force in [false, true] {
        sweep(
            || begin_deletion(force, force),
            |cluster, operation, _| check(cluster, !is_done(operation)),
        );
    }
}

#[test]
fn a_keyspace_with_data_in_its_last_shard_stays_whole_whatever_fault_any_call_meets() {
    sweep(
        || begin_deletion(true, false),
        |cluster, operation, _| {
            assert!(
                operation.cancelled || operation.message.contains("not empty"),
                "{operation:?}"
            );
            check(cluster, true);
        },
    );
}

#[test]
fn a_shard_that_a_cancelled_deletion_closes_late_is_opened_by_its_leader() {
    let (mut harness, id) = with_late_call(|| begin_deletion(false, false), ": Close {");
    harness.cancel(id);
    harness.run_until("the late entry", |cluster| cluster.named("jobs.0").record.is_frozen());
    harness.end_as(id, Outcome::RolledBack);
    check(harness.cluster(), true);
}

#[test]
fn only_force_deletes_a_keyspace_with_a_leaderless_or_half_restored_shard() {
    let lose: fn(&mut Cluster) = |cluster| {
        cluster.halt("jobs.1", "node4", "its disk broke");
        cluster.dead.insert("node5".into());
    };
    let restore: fn(&mut Cluster) = |cluster| {
        let phase = Phase::Restoring { backup: BackupId(7), is_sealed: false };
        cluster.named_mut("jobs.1").record.phase = phase;
    };
    for (spoil, reason) in [(lose, "shard jobs.1 is unavailable"), (restore, "not empty")] {
        let (mut harness, id) = begin_deletion(false, false);
        spoil(harness.cluster());
        assert!(harness.finish(id).message.contains(reason));
        assert!(!harness.cluster().meta.shard_named("jobs.0").unwrap().is_frozen());
        carry_out(&mut harness, deletion(true));
        check(harness.cluster(), false);
    }
}

#[test]
fn a_deletion_copes_with_an_operation_of_the_balancer_at_any_stage() {
    let movement = Movement::Migrate { from: "node3".into(), to: "node1".into() };
    for request in [
        Request::Split(SplitRequest { shard: "jobs.0".into(), new_shard: "part".into() }),
        Request::Merge(MergeRequest { shard: "jobs.1".into(), sources: vec!["jobs.0".into()] }),
        Request::Move(MoveRequest::new("jobs.0", movement)),
    ] {
        for (calls, force) in (0..25).flat_map(|calls| [(calls, false), (calls, true)]) {
            println!("{request} after {calls} calls, force: {force}");
            let mut harness = with_keyspace();
            let other = begin_as_balancer(&mut harness, request.clone());
            for _ in 0..calls {
                if harness.cluster().meta.operations[&other].is_running() {
                    harness.run_until_call("");
                }
            }
            carry_out(&mut harness, deletion(force));
            check(harness.cluster(), false);
        }
    }
}

fn begin_activation(version: &str, config: Option<&'static str>) -> (Harness, OperationId) {
    let mut harness = with_keyspace();
    harness.cluster().add_plugin(NEW_PLUGIN, "2");
    let terms = Activation {
        keyspace: row(harness.cluster()).keyspace.id,
        plugin: "kv".into(),
        version: version.into(),
        config: config.map(Bytes::from),
        ..Activation::default()
    };
    let id = harness.begin(Request::ActivatePlugin(terms));
    (harness, id)
}

#[test]
fn a_configuration_reaches_all_shards_of_its_keyspace_or_none_whatever_fault_any_call_meets() {
    sweep(
        || begin_activation("1", Some("new")),
        |cluster, operation, _| {
            check_runs(cluster, FIRST_PLUGIN, if is_done(operation) { "new" } else { "old" });
        },
    );
}

#[test]
fn an_activation_keeps_or_replaces_the_configuration_and_a_rollback_restores_it() {
    for config in [None, Some("new"), Some("")] {
        let (mut harness, id) = begin_activation("2", config);
        harness.end_as(id, Outcome::Done);
        check_runs(harness.cluster(), NEW_PLUGIN, config.unwrap_or("old"));
        let keyspace = row(harness.cluster()).keyspace.id;
        let back = RollBackRequest { keyspace, plugin: "kv".into(), ..RollBackRequest::default() };
        carry_out(&mut harness, Request::RollBackPlugin(back));
        check(harness.cluster(), true);
    }
}

#[test]
fn a_new_shard_takes_the_slots_and_the_plugin_of_its_own_keyspace() {
    let (mut harness, id) = begin_activation("2", Some("new"));
    harness.end_as(id, Outcome::Done);
    let freed = harness.cluster().named("jobs.1").record.slots.clone();
    carry_out(
        &mut harness,
        Request::Delete(DeleteRequest { shard: "jobs.1".into(), force: false }),
    );
    let jobs = row(harness.cluster()).keyspace.id;
    for (keyspace, name) in [(Default::default(), "half"), (jobs, "gap"), (jobs, "part")] {
        let request = CreateRequest { keyspace, shard: name.into(), nodes: vec!["node3".into()] };
        carry_out(&mut harness, Request::Create(request));
        assert_eq!(harness.cluster().named(name).record.keyspace.id, keyspace);
    }
    assert_eq!(harness.cluster().named("gap").record.slots, freed);
    check_runs(harness.cluster(), NEW_PLUGIN, "new");
}

#[test]
fn the_guard_keeps_the_configuration_when_it_orders_fresh_instances() {
    let mut harness = with_keyspace();
    for node in ["node4", "node5"] {
        let shard = harness.cluster().named_mut("jobs.0");
        shard.hashes.insert(shard.replica_on(node).unwrap(), 7);
        harness.run_for(30);
    }
    assert!(harness.cluster().named("jobs.0").record.allowance.fresh_instances);
    check_runs(harness.cluster(), FIRST_PLUGIN, "old");
}

#[test]
fn a_keyspace_is_full_while_its_shards_together_exceed_the_quota() {
    let mut harness = with_keyspace();
    harness.cluster().named_mut("shard_0").figures.data_bytes = Some(1000);
    let mut is_full_with = |bytes, dead: &[&str]| {
        for shard in SHARDS {
            harness.cluster().named_mut(shard).figures.data_bytes = bytes;
        }
        harness.cluster().dead = dead.iter().map(|node| (*node).to_owned()).collect();
        harness.run_for(20);
        row(harness.cluster()).is_full
    };
    assert!(!is_full_with(Some(33), &[]));
    assert!(is_full_with(Some(34), &[]));
    assert!(is_full_with(None, &[]), "the nodes have not counted yet");
    assert!(is_full_with(Some(0), &NODES), "silence is no proof of room");
    assert!(!is_full_with(Some(33), &["node5"]));
}
