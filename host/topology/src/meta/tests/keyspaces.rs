//! The rows of keyspaces, and the requests that must stay within one.

use super::*;
use crate::{EventMode, Keyspace, KeyspaceId, MAX_KEYSPACE_SLOTS, MAX_SLOTS};

pub(super) fn platform() -> MetaState {
    let plugin = vec![7; 32].into();
    let description = PluginDescription { plugin, name: "p".into(), ..Default::default() };
    let plugins = [([7; 32], PluginEntry::held_by(description, Default::default()))].into();
    MetaState { level: FeatureLevel::PLATFORM, plugins, ..state() }
}

fn terms(name: &str, slots: u32) -> CreateKeyspaceRequest {
    let (name, plugin, nodes) = (name.into(), "p".into(), vec!["node1".into()]);
    CreateKeyspaceRequest { name, plugin, slots, shards: 1, nodes, ..Default::default() }
}

fn deletion(name: &str, force: bool) -> Request {
    Request::DeleteKeyspace(DeleteKeyspaceRequest { name: name.into(), force })
}

fn activation(keyspace: KeyspaceId) -> Activation {
    Activation { keyspace, plugin: "p".into(), ..Activation::default() }
}

fn conclude(state: &mut MetaState, id: OperationId, outcome: Outcome) -> Result<(), MetaError> {
    let after = Operation { outcome, ..state.operations[&id].clone() };
    tell(state, Change::Step(Step::to(&after))).map(drop)
}

/// Creates a keyspace, and returns its shard.
pub(super) fn add(state: &mut MetaState, name: &str, slots: u32) -> ShardDescriptor {
    let id = begin(state, Request::CreateKeyspace(terms(name, slots))).unwrap();
    let OperationKind::CreateKeyspace(create) = &state.operations[&id].kind else { panic!() };
    let closed = create.first_shard().first_record(state, MergeId(1), "node1", [0; 32]);
    let shard = ShardDescriptor { phase: Phase::Serving, ..closed };
    observe(state, std::slice::from_ref(&shard));
    conclude(state, id, Outcome::Done).unwrap();
    shard
}

pub(super) fn remove(state: &mut MetaState, name: &str) {
    let id = begin(state, deletion(name, true)).unwrap();
    assert!(conclude(state, id, Outcome::Done).is_err(), "the range is freed last");
    assert!(conclude(state, id, Outcome::RolledBack).is_err());
    assert!(tell(state, Change::Cancel(id.0)).is_err());
    let group = state.shard_named(&format!("{name}.0")).unwrap().group;
    tell(state, end(group.0)).unwrap();
    conclude(state, id, Outcome::Done).unwrap();
}

#[track_caller]
fn check_refused(state: &MetaState, request: Request, words: &str) {
    let mut after = state.clone();
    let error = begin(&mut after, request).unwrap_err().to_string();
    assert!(error.contains(words), "{error}");
    assert_eq!(after, *state);
}

#[test]
fn a_keyspace_gets_a_new_id_and_the_shortest_free_range_that_fits() {
    let state = &mut platform();
    for (name, slots) in [("a", 8), ("b", 1), ("c", 4), ("d", 1)] {
        add(state, name, slots);
    }
    remove(state, "a");
    remove(state, "c");
    let placed =
        [("a", 3), ("e", 9), ("f", 8)].map(|(name, slots)| add(state, name, slots).keyspace);
    assert_eq!(placed.map(|it| (it.id.0, it.first.0)), [(5, 25), (6, 30), (7, 16)]);
    for name in ["g", "h", "i"] {
        add(state, name, MAX_KEYSPACE_SLOTS);
    }
    let left = MAX_SLOTS - 39 - 3 * MAX_KEYSPACE_SLOTS;
    let words = format!("the longest free range has {left} ({} of", left + 1);
    check_refused(state, Request::CreateKeyspace(terms("j", left + 1)), &words);
    assert_eq!(add(state, "j", left).keyspace.range().end, Slot(MAX_SLOTS));
}

#[test]
fn a_bad_creation_or_deletion_is_refused_and_changes_nothing() {
    let state = &mut platform();
    add(state, "a", 4);
    begin(state, Request::CreateKeyspace(terms("new", 4))).unwrap();
    begin(state, split("shard_0", "taken.0")).unwrap();
    for (request, words) in [
        (terms("A\n", 4), "\"A\\n\": a keyspace's name"),
        (terms("a", 4), "keyspace a already"),
        (terms("default", 4), "keyspace default already"),
        (terms("new", 4), "is being created"),
        (terms("taken", 4), "a shard taken.0"),
        (terms("b", 0), "slots is 0"),
        (terms("b", u32::MAX), "1 to 16384"),
        (CreateKeyspaceRequest { shards: 5, ..terms("b", 4) }, "1 to 4"),
        (CreateKeyspaceRequest { plugin: "q".into(), ..terms("b", 4) }, "no plugin q"),
        (CreateKeyspaceRequest { nodes: vec![], ..terms("b", 4) }, "needs a node"),
        (CreateKeyspaceRequest { config: vec![0; 4097].into(), ..terms("b", 4) }, "most 4096"),
    ] {
        check_refused(state, Request::CreateKeyspace(request), words);
    }
    check_refused(state, split("shard_1", "new.0"), "is making a shard");
    check_refused(state, deletion("default", true), "cannot be deleted");
    check_refused(state, deletion("b", true), "no keyspace b");
    check_refused(state, deletion("new", true), "under way");
    state
        .keyspaces
        .extend((3..=MAX_KEYSPACES as u64).map(|id| (KeyspaceId(id), Default::default())));
    check_refused(state, Request::CreateKeyspace(terms("b", 4)), "at most 4096 keyspaces");
}

#[test]
fn below_level_3_the_new_commands_get_the_replies_of_unknown_ones() {
    let before = MetaState { level: FeatureLevel::TRUST, ..platform() };
    let configure = Activation { config: Some("c".into()), ..activation(KeyspaceId::DEFAULT) };
    for request in [
        Request::CreateKeyspace(terms("a", 4)),
        deletion("a", true),
        Request::ActivatePlugin(configure),
    ] {
        check_refused(&before, request, "it asks for nothing");
    }
    let mut state = before.clone();
    let quota = SetQuota { keyspace: 0, max_rate: Some(1), max_bytes: None, events: None };
    for change in [Change::SetQuota(quota), Change::NoteSizes(NoteSizes::default())] {
        assert_eq!(state.apply(&change.to_bytes(), 7), state.apply(&Default::default(), 7));
    }
    assert_eq!(state, before);
}

#[test]
fn merges_activations_and_rollbacks_stay_within_a_keyspace() {
    let state = &mut platform();
    let [a, b] = ["a", "b"].map(|name| add(state, name, 4).keyspace.id);
    check_refused(state, merge("a.0", "b.0"), "different keyspaces");
    let (shards, canary) =
        (vec!["b.0".to_owned()], Some(Canary { shard: "b.0".into(), watch_ms: 1 }));
    for request in [
        Request::ActivatePlugin(Activation { shards: shards.clone(), ..activation(a) }),
        Request::ActivatePlugin(Activation { canary, ..activation(a) }),
        Request::RollBackPlugin(RollBackRequest { keyspace: a, shards, ..Default::default() }),
    ] {
        check_refused(state, request, "belongs to keyspace b");
    }
    for keyspace in [a, b, KeyspaceId::DEFAULT] {
        begin(state, Request::ActivatePlugin(activation(keyspace))).unwrap();
        check_refused(state, Request::ActivatePlugin(activation(keyspace)), "under way");
    }
    check_refused(state, deletion("a", false), "under way");
    remove(state, "a");
    assert_eq!(state.operations.values().filter(|it| it.is_running()).count(), 2);
    check_refused(state, Request::ActivatePlugin(activation(a)), "no keyspace");
    observe(state, &[ShardDescriptor { config: "c".into(), ..record(1, 2, &[(0, 8)]) }]);
    check_refused(state, merge("shard_0", "shard_1"), "different configurations");
}

#[test]
fn a_deletion_without_force_becomes_final_only_with_all_shards_closed_and_no_cancellation() {
    let state = &mut platform();
    let shard = add(state, "a", 4);
    let late = begin(state, split("a.0", "late")).unwrap();
    conclude(state, late, Outcome::RolledBack).unwrap();
    let id = begin(state, deletion("a", false)).unwrap();
    check_refused(state, Request::ActivatePlugin(activation(shard.keyspace.id)), "under way");
    let mut after = state.operations[&id].clone();
    let OperationKind::DeleteKeyspace(delete) = &mut after.kind else { panic!() };
    delete.step = DeleteKeyspaceStep::Retire;
    let goes_on = |state: &MetaState, shard: ShardDescriptor| {
        let state = &mut state.clone();
        observe(state, &[ShardDescriptor { epoch: Epoch(9), ..shard }]);
        tell(state, Change::Step(Step::to(&after))).is_ok()
    };
    let closed = |deletion| ShardDescriptor { phase: Phase::Closed { deletion }, ..shard.clone() };
    assert!(goes_on(state, closed(after.merge())));
    assert!(!goes_on(state, shard.clone()));
    assert!(!goes_on(state, closed(MergeId(1))), "an earlier deletion has closed it");
    let parent = ShardDescriptor { slots: vec![range(16, 18)], ..closed(after.merge()) };
    assert!(!goes_on(state, parent), "its child may have data");
    tell(state, Change::Cancel(id.0)).unwrap();
    assert!(!goes_on(state, closed(after.merge())));
}

#[test]
fn a_shard_of_a_deleted_keyspace_that_meta_never_heard_of_takes_no_slot_of_the_next() {
    let state = &mut platform();
    let old = add(state, "a", 4);
    let unheard =
        ShardDescriptor { group: state.next_group, epoch: Epoch(u64::MAX), ..old.clone() };
    let late = begin(state, split("a.0", "late")).unwrap();
    conclude(state, late, Outcome::RolledBack).unwrap();
    remove(state, "a");
    let new = add(state, "a", 4);
    assert!(new.slots == old.slots && new.epoch > old.epoch);
    observe(state, std::slice::from_ref(&unheard));
    assert!(state.is_gone(&unheard));
    assert_eq!(state.shards_seen_with([&unheard.into_record(ReplicaId(1))])[&new.group], new);
}

#[test]
fn the_module_of_a_keyspace_without_shards_is_kept() {
    let state = &mut platform();
    let id = begin(state, Request::CreateKeyspace(terms("a", 4))).unwrap();
    let drop = || Change::DropPlugin(vec![7; 32].into());
    assert!(tell(state, drop()).unwrap_err().to_string().contains("keyspace a"));
    conclude(state, id, Outcome::RolledBack).unwrap();
    tell(state, drop()).unwrap();
}

#[test]
fn default_has_a_row_only_with_a_quota_and_a_higher_quota_makes_room_at_once() {
    let state = &mut platform();
    let set = |max_rate, max_bytes| {
        Change::SetQuota(SetQuota { keyspace: 0, max_rate, max_bytes, events: None })
    };
    let size = || Change::NoteSizes(NoteSizes { bytes: [(0, 11), (9, 11)].into() });
    for (change, is_full) in [
        (set(None, Some(10)), false),
        (size(), true),
        (set(Some(5), None), true),
        (set(None, Some(11)), false),
        (size(), false),
        (set(Some(0), Some(0)), false),
    ] {
        tell(state, change).unwrap();
        let all: Vec<_> = state.all_keyspaces().map(|it| (it.keyspace.slots, it.is_full)).collect();
        assert_eq!(all, [(16, is_full)]);
        assert_eq!(MetaState::decode(&state.encode()).as_ref(), Ok(&*state));
    }
    assert!(state.keyspaces.is_empty());
}

#[test]
fn an_event_mode_is_stored_and_outlasts_a_change_of_quotas() {
    let state = &mut platform();
    let creation = CreateKeyspaceRequest { events: EventMode::Off, ..terms("a", 4) };
    begin(state, Request::CreateKeyspace(creation)).unwrap();
    let set =
        |events| Change::SetQuota(SetQuota { events, max_rate: Some(0), ..SetQuota::default() });
    assert!(tell(state, set(Some(3))).is_err());
    for (events, mode, rows) in
        [(Some(1), EventMode::Keys, 2), (None, EventMode::Keys, 2), (Some(0), EventMode::Values, 1)]
    {
        let version = state.version;
        tell(state, set(events)).unwrap();
        assert_eq!(state.version > version, events.is_some());
        let modes: Vec<_> = state.all_keyspaces().map(|it| it.events).collect();
        assert_eq!((modes, state.keyspaces.len()), (vec![mode, EventMode::Off], rows));
        assert_eq!(MetaState::decode(&state.encode()).as_ref(), Ok(&*state));
    }
}

#[test]
fn a_record_outside_its_keyspace_is_not_read() {
    for (id, first, slots, is_valid) in [
        (1, 16, 4, true),
        (1, 17, 4, false),
        (0, 16, 4, false),
        (1, 0, 0, false),
        (1, u32::MAX, 4, false),
    ] {
        let keyspace = Keyspace { id: KeyspaceId(id), first: Slot(first), slots };
        let shard = ShardDescriptor { keyspace, ..record(3, 1, &[(16, 20)]) };
        assert_eq!(ShardDescriptor::decode(&shard.encode()).is_ok(), is_valid, "{keyspace:?}");
    }
}
