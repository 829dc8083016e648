//! Changes of the shards themselves.

mod signal;

use super::*;

pub(super) const CHILD: GroupId = GroupId(2);
const MERGE: MergeId = MergeId(7);

fn slots(start: u32, end: u32) -> Vec<SlotRange> {
    vec![SlotRange { start: Slot(start), end: Slot(end) }]
}

pub(super) fn node1() -> std::collections::BTreeSet<String> {
    ["node1".to_owned()].into()
}

impl Fixture {
    /// Applies a change of a shard at an epoch, as its next entry.
    pub(super) fn change(
        &self,
        group: GroupId,
        epoch: u64,
        change: &ShardChange,
    ) -> (CommandOutcome, Effects) {
        let applied = self.machine.shard(group).unwrap().applied().applied;
        let kind = EntryKind::Structural as i32;
        let structural = change.encode();
        let position = LogPosition { index: applied.index.next(), term: Term(6) };
        let entries =
            vec![Entry { position, kind, epoch, time_ms: 1, structural, ..Entry::default() }];
        let mut effects = Effects::default();
        self.machine.apply(&[GroupEntries { group, entries }], &mut effects).unwrap();
        (effects.outcomes.remove(0), effects)
    }

    fn record(&self, group: GroupId) -> ShardRecord {
        self.machine.shard(group).unwrap().record().clone()
    }

    pub(super) fn split(&self) {
        let split = ShardChange::Split { child: CHILD, name: "b".into(), slots: slots(5, 10) };
        let (outcome, effects) = self.change(GROUP, 1, &split);
        assert!(matches!(outcome, CommandOutcome::Applied(_)), "{outcome:?}");
        assert_eq!((effects.epochs[&GROUP], effects.born.len()), (Epoch(2), 1));
        assert_eq!(effects.born[0].group, CHILD);
    }
}

#[test]
fn each_follower_gets_all_replicas_first_and_then_only_those_that_have_changed() {
    let fixture = fixture();
    let groups = |shards: Vec<Arc<Shard>>| Vec::from_iter(shards.iter().map(|it| it.record.group));
    let (one, other) = (fixture.machine.replica_changes(), fixture.machine.replica_changes());
    assert_eq!(groups(one.take([])), [GROUP]);
    fixture.apply(vec![entry(6, 7, vec![put(1, "a", "1")])]);
    assert!(one.take([]).is_empty());
    fixture.split();
    for follower in [&one, &other] {
        assert_eq!(groups(follower.take([])), [GROUP, CHILD]);
        assert_eq!(groups(follower.take([CHILD, GroupId(9)])), [CHILD]);
    }
}

#[test]
fn a_split_hands_slots_over_with_what_is_in_them_and_is_on_disk_then() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 7, vec![put(1, "a", "1"), put(9, "b", "2")])]);
    fixture.split();
    let Fixture { machine, folder } = fixture;
    // Nothing more is flushed: this is what a crash would leave.
    drop(machine);
    let (machine, _) = open(folder.path());
    let fixture = Fixture { machine, folder };
    let (parent, child) = (fixture.record(GROUP), fixture.record(CHILD));
    assert_eq!((parent.slots.clone(), parent.epoch), (slots(0, 5), Epoch(2)));
    assert_eq!((child.slots.clone(), child.epoch), (slots(5, 10), Epoch(2)));
    // The index and the time that the plugin sees continue across the split.
    let first = child.shown_index(raft_lite::INITIAL_POSITION.index);
    assert!(first > parent.shown_index(fixture.state().applied.index));
    assert_eq!(fixture.machine.shard(CHILD).unwrap().applied().time_ms, 7);
    let of_others = fixture.apply(vec![entry(8, 8, vec![put(9, "b", "3")])]);
    assert_eq!(of_others, [CommandOutcome::Rejected(Rejection::SlotNotOwned)]);
    let reader = fixture.machine.reader(CHILD, Freshness::Latest).unwrap();
    let request = KvQuery::Get { key: b"b" }.encode().into();
    let reply = reader
        .query(&[Query { slot: Slot(9), request, key: None, caller: None }], true)
        .unwrap()
        .replies
        .remove(0);
    assert!(matches!(reply, QueryReply::Done(Ok(found)) if !found.is_empty()));
}

#[test]
fn a_child_that_came_by_a_snapshot_without_its_slots_stays_as_it_is_when_its_split_is_applied() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 7, vec![put(1, "a", "1"), put(9, "b", "2")])]);
    // It was ended meanwhile.
    let ended = ShardDescriptor {
        group: CHILD,
        epoch: Epoch(3),
        slots: Vec::new(),
        membership: Membership::of_voters([(first_replica(CHILD), node_number("node1"))].into()),
        phase: Phase::Retired,
        ..fixture.record(GROUP).shard
    };
    let ended = ended.into_record(first_replica(CHILD));
    fixture.machine.found_shard(ended.clone(), 7).unwrap();
    assert_eq!(fixture.machine.time_ms(ended.group), 7);
    let split = ShardChange::Split { child: CHILD, name: "b".into(), slots: slots(5, 10) };
    let (outcome, effects) = fixture.change(GROUP, 1, &split);
    assert!(matches!(outcome, CommandOutcome::Applied(_)), "{outcome:?}");
    assert!(effects.born.is_empty());
    assert_eq!((fixture.record(CHILD), fixture.record(GROUP).shard.slots), (ended, slots(0, 5)));
    assert_eq!(fixture.get(1, "a").unwrap(), "1");
    let left = ShardDescriptor { slots: slots(5, 10), ..fixture.record(GROUP).shard };
    assert!(raft_kv_topology::Surroundings::is_empty(&*fixture.machine, &left).unwrap());
}

#[test]
fn a_merge_takes_effect_only_while_it_is_prepared_and_of_what_is_frozen() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 7, vec![put(1, "a", "1"), put(9, "b", "2")])]);
    fixture.split();
    let merge = MergeId(7);
    let absorb = |index| {
        let frozen_at = Index(index);
        ShardChange::Absorb { merge, source: CHILD, frozen_at }
    };
    let refused = |(outcome, _): (CommandOutcome, Effects), refusal: Refusal| {
        assert!(
            matches!(&outcome, CommandOutcome::Failed(f) if f.code == refusal as u32),
            "{outcome:?}"
        );
    };
    let applied = |(outcome, effects): (CommandOutcome, Effects)| {
        assert!(matches!(outcome, CommandOutcome::Applied(_)), "{outcome:?}");
        effects
    };
    refused(fixture.change(GROUP, 2, &absorb(6)), Refusal::Cancelled);
    let prepare = ShardChange::Prepare { merge, nodes: node1() };
    applied(fixture.change(GROUP, 2, &prepare));
    let freeze = ShardChange::Freeze { merge, target: GROUP, nodes: node1() };
    applied(fixture.change(CHILD, 2, &freeze));
    // Neither changes in any other way, and the source takes nothing.
    let split = ShardChange::Split { child: GroupId(9), name: "c".into(), slots: slots(0, 1) };
    refused(fixture.change(GROUP, 3, &split), Refusal::Busy);
    let retire = ShardChange::Retire { deletion: MergeId(99), force: true };
    refused(fixture.change(CHILD, 3, &retire), Refusal::Busy);
    let reader = fixture.machine.reader(CHILD, Freshness::Latest);
    assert!(matches!(reader, Err(QueryError::Frozen)));
    assert!(fixture.machine.reader(CHILD, Freshness::Any).is_ok());
    // A stale epoch or a cancelled merge has no effect.
    let frozen_at = fixture.machine.shard(CHILD).unwrap().applied().applied.index.0 - 1;
    let (stale, _) = fixture.change(GROUP, 2, &absorb(frozen_at));
    assert_eq!(stale, CommandOutcome::Rejected(Rejection::StaleEpoch));
    let effects = applied(fixture.change(GROUP, 3, &absorb(frozen_at)));
    assert_eq!(effects.gone, [(CHILD, first_replica(CHILD))]);
    assert_eq!(effects.epochs[&GROUP], Epoch(4));
    let record = fixture.record(GROUP).shard;
    assert_eq!((record.slots, record.absorbed), (slots(0, 10), vec![CHILD]));
    assert!(fixture.machine.shard(CHILD).is_none());
    assert_eq!(fixture.get(9, "b").unwrap(), "2");
    let cancel = ShardChange::Cancel { merge, source: CHILD };
    refused(fixture.change(GROUP, 4, &cancel), Refusal::Absorbed);
    let Fixture { machine, folder } = fixture;
    drop(machine);
    let (machine, _) = open(folder.path());
    assert_eq!(machine.last_destroyed(CHILD), Some(first_replica(CHILD)));
    assert_eq!(machine.shards().len(), 1);
}

#[test]
fn a_cancelled_merge_is_over_for_good() {
    let fixture = fixture();
    fixture.split();
    let merge = MergeId(7);
    let change = |group, epoch, change: &ShardChange| fixture.change(group, epoch, change).0;
    let applied = |outcome| assert!(matches!(outcome, CommandOutcome::Applied(_)), "{outcome:?}");
    applied(change(GROUP, 2, &ShardChange::Prepare { merge, nodes: node1() }));
    let freeze = ShardChange::Freeze { merge, target: GROUP, nodes: node1() };
    applied(change(CHILD, 2, &freeze));
    let frozen_at = fixture.machine.shard(CHILD).unwrap().applied().applied.index;
    applied(change(GROUP, 3, &ShardChange::Cancel { merge, source: CHILD }));
    let late = change(GROUP, 4, &ShardChange::Absorb { merge, source: CHILD, frozen_at });
    assert!(matches!(late, CommandOutcome::Failed(f) if f.code == Refusal::Cancelled as u32));
    applied(change(CHILD, 3, &ShardChange::Unfreeze { merge }));
    assert_eq!(fixture.record(CHILD).phase, Phase::Serving);
    // A freeze that was in flight has no effect.
    assert_eq!(change(CHILD, 3, &freeze), CommandOutcome::Rejected(Rejection::StaleEpoch));
}

#[test]
fn a_shard_with_data_is_retired_by_force_alone() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 7, vec![put(1, "a", "1")])]);
    let retire =
        |force| fixture.change(GROUP, 1, &ShardChange::Retire { deletion: MergeId(99), force }).0;
    let refused = retire(false);
    assert!(matches!(refused, CommandOutcome::Failed(f) if f.code == Refusal::NotEmpty as u32));
    assert!(matches!(retire(true), CommandOutcome::Applied(_)));
    let frozen = fixture.apply(vec![Entry {
        position: LogPosition { index: Index(9), term: Term(6) },
        ..entry(9, 8, vec![put(1, "a", "2")])
    }]);
    assert_eq!(frozen, [CommandOutcome::Rejected(Rejection::Frozen)]);
}

#[test]
fn a_snapshot_is_not_taken_in_while_another_replica_owns_its_slots() {
    let source = fixture();
    source.split();
    let snapshot = source.snapshot(CHILD);
    // Here the parent has not heard of the split.
    let lagging = fixture();
    assert!(!lagging.machine.admits_snapshot(CHILD, ReplicaId(1), &snapshot));
    lagging.split();
    assert!(lagging.machine.admits_snapshot(CHILD, ReplicaId(1), &snapshot));
}

impl Fixture {
    #[track_caller]
    pub(super) fn changed(&self, group: GroupId, change: &ShardChange) {
        let (outcome, _) = self.change(group, self.record(group).epoch.0, change);
        assert!(matches!(outcome, CommandOutcome::Applied(_)), "{change:?}: {outcome:?}");
    }

    /// Two shards, of which the second is frozen to be merged into the first. Gives the index of
    /// the entry that froze it.
    pub(super) fn freeze_child(&self) -> Index {
        self.split();
        self.changed(GROUP, &ShardChange::Prepare { merge: MERGE, nodes: node1() });
        let freeze = ShardChange::Freeze { merge: MERGE, target: GROUP, nodes: node1() };
        self.changed(CHILD, &freeze);
        self.machine.shard(CHILD).unwrap().applied().applied.index
    }

    fn is_empty(&self, slots: Vec<SlotRange>) -> bool {
        let record = ShardDescriptor { slots, ..self.record(GROUP).shard };
        raft_kv_topology::Surroundings::is_empty(&*self.machine, &record).unwrap()
    }
}

#[test]
fn a_frozen_shard_goes_with_a_snapshot_of_its_target_though_that_was_split_since() {
    const THIRD: GroupId = GroupId(3);
    // The absorbed shard had slots 5 to 9.
    for given_away in [slots(5, 10), slots(7, 10), slots(0, 5)] {
        let data = || (0..10).map(|slot| put(slot, "a", "1")).collect();
        let (source, lagging) = (fixture(), fixture());
        for fixture in [&source, &lagging] {
            fixture.apply(vec![entry(6, 7, data())]);
            fixture.freeze_child();
        }
        let frozen_at = source.machine.shard(CHILD).unwrap().applied().applied.index;
        source.changed(GROUP, &ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at });
        let split =
            ShardChange::Split { child: THIRD, name: "c".into(), slots: given_away.clone() };
        source.changed(GROUP, &split);
        for group in [GROUP, THIRD] {
            let replica = source.record(group).local.replica;
            let snapshot = source.snapshot(group);
            assert!(lagging.machine.admits_snapshot(group, replica, &snapshot), "{given_away:?}");
            let files = fetched(source.send(&snapshot, &lagging.machine));
            lagging.machine.install_snapshot(group, replica, &snapshot, &files).unwrap();
            assert!(lagging.machine.shard(CHILD).is_none());
            assert_eq!(lagging.machine.last_destroyed(CHILD), Some(first_replica(CHILD)));
            assert_eq!(lagging.is_empty(given_away.clone()), group == GROUP, "{given_away:?}");
        }
        assert_eq!(lagging.record(THIRD).slots, given_away);
    }
}

#[test]
fn a_write_takes_effect_once_though_the_time_is_set_back_and_its_outcome_was_forgotten() {
    const AHEAD: u64 = 1_000_000;
    const RIGHT: u64 = 1_000;
    let fixture = fixture();
    let at = |index, epoch, time_ms, command: Command| {
        let mut entry = entry(index, time_ms, vec![command]);
        entry.epoch = epoch;
        fixture.apply(vec![entry]).remove(0)
    };
    let once = |sequence, not_after_ms| {
        let command = put(1, "a", "1");
        Command { session: 9, sequence, not_after_ms, ..command }
    };
    let time = || fixture.machine.shard(GROUP).unwrap().applied().time_ms;
    let expired = CommandOutcome::Rejected(Rejection::Expired);
    let late = once(1, RIGHT + 60);
    let first = at(7, 1, RIGHT, late.clone());
    assert!(matches!(first, CommandOutcome::Applied(_)), "{first:?}");
    let recent = once(2, AHEAD + 60);
    let second = at(8, 1, AHEAD, recent.clone());
    fixture.changed(GROUP, &ShardChange::SetTime { time_ms: RIGHT });
    assert_eq!(time(), RIGHT);
    assert_eq!(at(10, 1, AHEAD + 1, late), expired, "its outcome may be forgotten");
    assert_eq!(time(), RIGHT, "it was proposed before");
    assert_eq!(at(11, 2, RIGHT + 1, recent), second, "it is answered as before");
    assert_eq!(time(), RIGHT + 1);
    fixture.changed(GROUP, &ShardChange::SetTime { time_ms: 2 * AHEAD });
    assert_eq!((time(), fixture.record(GROUP).session_ahead_ms), (2 * AHEAD, 0));
}

#[test]
fn what_a_shard_takes_in_is_as_the_freeze_left_it_on_every_node() {
    let (one, other) = (fixture(), fixture());
    let frozen_at = one.freeze_child();
    other.freeze_child();
    // An earlier merge attempt is rolled back late, and only one node has applied that.
    let late = [
        ShardChange::Unfreeze { merge: MergeId(6) },
        ShardChange::Cancel { merge: MergeId(6), source: GroupId(9) },
    ];
    for late in late {
        let before = one.record(CHILD);
        let (outcome, _) = one.change(CHILD, before.epoch.0, &late);
        assert!(
            matches!(&outcome, CommandOutcome::Failed(f) if f.code == Refusal::Busy as u32),
            "{outcome:?}"
        );
        assert_eq!(one.record(CHILD), before);
    }
    for fixture in [&one, &other] {
        fixture.changed(GROUP, &ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at });
    }
    assert_eq!(one.record(GROUP), other.record(GROUP));
}

#[test]
fn a_reader_notices_that_the_shard_lost_its_slots_though_it_has_them_again() {
    let fixture = fixture();
    fixture.apply(vec![entry(6, 7, vec![put(9, "b", "2")])]);
    let reader = fixture.machine.reader(GROUP, Freshness::Latest).unwrap();
    let frozen_at = fixture.freeze_child();
    fixture.changed(GROUP, &ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at });
    assert_eq!(fixture.record(GROUP).slots, slots(0, 10));
    assert!(matches!(reader.checksum(), Err(QueryError::NoShard(GROUP))));
}

#[test]
fn fresh_instances_outlast_a_change_of_limits_and_a_merge() {
    let fixture = fixture();
    let limit = |group, fuel, fresh_instances| {
        let plugin = fixture.record(group).plugin;
        let allowance = Allowance { fuel, memory_bytes: 0, fresh_instances };
        let change = ShardChange::Activate {
            plugin,
            allowance,
            force: false,
            config: Bytes::new(),
            restores: None,
        };
        fixture.changed(group, &change);
    };
    let is_fresh = |group| {
        let shard = fixture.machine.shard(group).unwrap();
        let limits = shard.plugin.as_ref().unwrap().limits;
        (shard.record.allowance.fresh_instances, limits.fresh_instances)
    };
    fixture.split();
    limit(CHILD, 0, true);
    for group in [GROUP, CHILD] {
        limit(group, 5_000_000, false);
    }
    assert_eq!([GROUP, CHILD].map(is_fresh), [(false, false), (true, true)]);
    fixture.changed(GROUP, &ShardChange::Prepare { merge: MERGE, nodes: node1() });
    fixture.changed(CHILD, &ShardChange::Freeze { merge: MERGE, target: GROUP, nodes: node1() });
    let frozen_at = fixture.machine.shard(CHILD).unwrap().applied().applied.index;
    fixture.changed(GROUP, &ShardChange::Absorb { merge: MERGE, source: CHILD, frozen_at });
    assert_eq!(is_fresh(GROUP), (true, true));
}
