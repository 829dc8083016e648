use raft_lite::{GroupId, NodeId, ReplicaId};

use super::*;
use crate::{
    Allowance, Clearing, INDEXES_SKIPPED, MergeId, ReplaceStep, ShardChange, ShardRecord, SlotRange,
};

const BACKUP: BackupId = BackupId(7);
const TERMS: RestoreTerms = RestoreTerms {
    plugin: [1; 32],
    fresh_instances: true,
    shown_index: 900,
    time_ms: 5_000,
    generation: Generation(7),
    is_paused: false,
};

/// A replica that applies changes as they come out of a log.
struct Replica {
    record: ShardRecord,
    state: ApplyState,
    is_empty: bool,
}

impl Surroundings for Replica {
    fn shard(&self, _: GroupId) -> Option<ShardRecord> {
        None
    }

    fn last_removed(&self, _: GroupId) -> Option<ReplicaId> {
        None
    }

    fn is_empty(&self, _: &ShardDescriptor) -> Result<bool, String> {
        Ok(self.is_empty)
    }
}

impl Replica {
    fn new() -> Self {
        let slots = vec![SlotRange { start: Slot(0), end: Slot(4) }];
        let (plugin, previous) = (TERMS.plugin, Some([2; 32]));
        let shard = ShardDescriptor { slots, plugin, previous, ..ShardDescriptor::default() };
        let record = shard.into_record(ReplicaId(1));
        Replica { record, state: ApplyState::INITIAL, is_empty: true }
    }

    fn change(&mut self, change: &ShardChange) -> Result<(), Refusal> {
        assert_eq!(&ShardChange::decode(&change.encode()).unwrap(), change);
        let changed = change.applied_to(&self.record, self.state, self).unwrap()?;
        let stored = ShardRecord::decode(&changed.record.encode()).unwrap();
        assert_eq!(stored.phase, changed.record.phase);
        (self.record, self.state) = (changed.record, changed.state);
        Ok(())
    }

    fn step(&mut self, step: RestoreStep) -> Result<(), Refusal> {
        self.change(&ShardChange::Restore { backup: BACKUP, step })
    }
}

#[test]
fn a_restore_begins_only_in_an_empty_shard_with_the_plugin_of_the_backup() {
    let mut full = Replica { is_empty: false, ..Replica::new() };
    assert_eq!(full.step(RestoreStep::Begin(TERMS)), Err(Refusal::NotEmpty));
    let other = RestoreStep::Begin(RestoreTerms { plugin: [3; 32], ..TERMS });
    assert_eq!(Replica::new().step(other), Err(Refusal::OtherPlugin));
}

#[test]
fn index_and_time_go_on_above_those_of_the_backup_and_never_back() {
    let mut replica = Replica::new();
    replica.step(RestoreStep::Begin(TERMS)).unwrap();
    assert_eq!((replica.record.index_base, replica.state.time_ms), (900, 5_000));
    assert!(replica.record.allowance.fresh_instances && replica.record.previous.is_none());
    replica.step(RestoreStep::Abort).unwrap();
    let older = RestoreTerms { shown_index: 1, time_ms: 1, ..TERMS };
    replica.step(RestoreStep::Begin(older)).unwrap();
    assert_eq!((replica.record.index_base, replica.state.time_ms), (900, 5_000));
}

#[test]
fn rows_are_taken_only_of_the_named_backup_and_only_before_the_seal() {
    let rows = |backup: BackupId, slot| backup.rows_command(Slot(slot), Bytes::new());
    let of_client = Command { slot: 1, sequence: BACKUP.0, ..Command::default() };
    let mut replica = Replica::new();
    replica.step(RestoreStep::Begin(TERMS)).unwrap();
    assert_eq!(replica.record.check_rows(&rows(BACKUP, 1)), Ok(Slot(1)));
    assert_eq!(replica.record.check_rows(&rows(BACKUP, 4)), Err(Rejection::SlotNotOwned));
    assert_eq!(replica.record.check_rows(&rows(BackupId(8), 1)), Err(Rejection::Frozen));
    assert_eq!(replica.record.check_rows(&of_client), Err(Rejection::Frozen));
    assert_eq!(replica.step(RestoreStep::Open), Err(Refusal::Busy));
    replica.step(RestoreStep::Seal).unwrap();
    assert_eq!(replica.record.check_rows(&rows(BACKUP, 1)), Err(Rejection::Frozen));
    assert_eq!(replica.step(RestoreStep::Abort), Err(Refusal::Busy));
    replica.step(RestoreStep::Open).unwrap();
    assert_eq!(replica.record.check(&rows(BACKUP, 1), 0), Err(Rejection::SlotNotOwned));
    assert_eq!(replica.record.check(&of_client, 0), Ok(()));
}

#[test]
fn a_shard_keeps_its_slots_its_plugin_and_its_backup_during_a_restore() {
    let mut replica = Replica::new();
    replica.step(RestoreStep::Begin(TERMS)).unwrap();
    let slots = vec![SlotRange { start: Slot(2), end: Slot(4) }];
    let allowance = Allowance::default();
    for change in [
        ShardChange::Split { child: GroupId(9), name: "b".into(), slots },
        ShardChange::Activate {
            plugin: [3; 32],
            allowance,
            config: Default::default(),
            force: true,
            restores: None,
        },
        ShardChange::Restore { backup: BackupId(8), step: RestoreStep::Begin(TERMS) },
        ShardChange::Restore { backup: BackupId(8), step: RestoreStep::Seal },
        ShardChange::Restore { backup: BackupId(8), step: RestoreStep::Abort },
    ] {
        assert_eq!(replica.change(&change), Err(Refusal::Busy), "{change:?}");
    }
}

#[test]
fn the_record_names_the_backup_from_the_seal_until_the_next_restore_begins() {
    let mut replica = Replica::new();
    for (step, restored_from) in [
        (RestoreStep::Begin(TERMS), None),
        (RestoreStep::Seal, Some(BACKUP)),
        (RestoreStep::Open, Some(BACKUP)),
        (RestoreStep::Begin(TERMS), None),
        (RestoreStep::Abort, None),
    ] {
        replica.step(step).unwrap();
        assert_eq!(replica.record.lineage.restored_from, restored_from, "{step:?}");
    }
}

#[test]
fn a_deletion_during_a_restore_requires_force_and_does_not_wait() {
    let retire = |force| ShardChange::Retire { deletion: MergeId(1), force };
    for steps in [&[RestoreStep::Begin(TERMS)][..], &[RestoreStep::Begin(TERMS), RestoreStep::Seal]]
    {
        let mut replica = Replica::new();
        for step in steps {
            replica.step(*step).unwrap();
        }
        assert_eq!(replica.change(&retire(false)), Err(Refusal::NotEmpty));
        replica.change(&retire(true)).unwrap();
        assert_eq!(replica.record.phase, Phase::Retired);
    }
}

#[test]
fn a_deletion_during_a_restore_waits_for_a_joint_membership_but_not_for_a_learner() {
    let mut replica = Replica::new();
    replica.step(RestoreStep::Begin(TERMS)).unwrap();
    let mut shard = replica.record.shard.clone();
    shard.membership.learners.insert(ReplicaId(2), NodeId(2));
    assert_eq!(shard.check_deletion(true), Ok(()));
    shard.membership.outgoing.insert(ReplicaId(3), NodeId(3));
    assert_eq!(shard.check_deletion(true), Err(Refusal::Unsettled));
}

fn clear() -> ShardChange {
    let terms = RestoreTerms { plugin: [3; 32], is_paused: true, ..TERMS };
    let clearing = Clearing { backup: BACKUP, terms, fuel: 5, memory_bytes: 6, config: "c".into() };
    ShardChange::Replace(ReplaceStep::Clear(clearing))
}

#[test]
fn a_held_shard_takes_neither_commands_nor_rows_and_is_released_as_it_was() {
    let mut replica = Replica { is_empty: false, ..Replica::new() };
    let (before, of_client) = (replica.record.shard.clone(), Command::default());
    assert_eq!(replica.change(&clear()), Err(Refusal::Busy));
    replica.change(&ShardChange::Replace(ReplaceStep::Hold)).unwrap();
    assert_eq!(replica.record.check(&of_client, 0), Err(Rejection::Frozen));
    let rows = BACKUP.rows_command(Slot(1), Bytes::new());
    assert_eq!(replica.record.check_rows(&rows), Err(Rejection::Frozen));
    for step in [RestoreStep::Begin(TERMS), RestoreStep::Abort, RestoreStep::Open] {
        assert_eq!(replica.step(step), Err(Refusal::Busy), "{step:?}");
    }
    replica.change(&ShardChange::Replace(ReplaceStep::Release)).unwrap();
    assert_eq!(replica.record.shard, ShardDescriptor { epoch: replica.record.epoch, ..before });
}

#[test]
fn a_cleared_shard_has_the_backups_plugin_and_higher_indexes_and_is_paused_until_it_is_resumed() {
    let mut replica = Replica { is_empty: false, ..Replica::new() };
    replica.change(&ShardChange::Replace(ReplaceStep::Hold)).unwrap();
    replica.change(&clear()).unwrap();
    let shard = replica.record.shard.clone();
    assert_eq!((shard.plugin, shard.previous, &shard.config[..]), ([3; 32], None, &b"c"[..]));
    assert_eq!((shard.index_base, shard.lineage.generation), (INDEXES_SKIPPED, Generation(7)));
    for late in [ShardChange::Replace(ReplaceStep::Release), ShardChange::Resume] {
        assert_eq!(replica.change(&late), Err(Refusal::Busy), "{late:?}");
    }
    replica.step(RestoreStep::Seal).unwrap();
    replica.step(RestoreStep::Open).unwrap();
    assert!(ShardRecord::decode(&replica.record.encode()).unwrap().is_paused);
    replica.change(&ShardChange::Resume).unwrap();
    assert!(!replica.record.is_paused);
}
