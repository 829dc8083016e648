//! The order of the steps of a restore in place.

use ReplaceStage::{Aborting, Clearing, Ended, Holding, Opening};

use super::{keyspaces::platform, *};
use crate::KeyspaceId;

fn current() -> MetaState {
    MetaState { level: FeatureLevel::DEFAULTS, ..platform() }
}

/// Asks for a stage of `default` in a run that restores this backup.
fn ask(state: &mut MetaState, stage: ReplaceStage, run: u64, backup: u64) -> Result<(), String> {
    let saved = format!("saved by {run}");
    let asked = Replacement { stage: stage as i32, run, backup, saved, ..Replacement::default() };
    let told = tell(state, Change::Replace(Replace { keyspace: 0, asked }));
    assert_eq!(MetaState::decode(&state.encode()).unwrap().keyspaces, state.keyspaces);
    told.map(drop).map_err(|error| error.to_string())
}

fn under_way(state: &MetaState) -> Replacement {
    state.replacement(KeyspaceId::DEFAULT).unwrap().clone()
}

#[test]
fn a_restore_in_place_requires_its_level_and_shards_at_rest() {
    assert!(ask(&mut platform(), Holding, 1, 7).is_err());
    let mut splitting = current();
    begin(&mut splitting, split("shard_0", "shard_9")).unwrap();
    assert!(ask(&mut splitting, Holding, 1, 7).is_err());

    let mut state = current();
    ask(&mut state, Holding, 1, 7).unwrap();
    for request in [split("shard_0", "shard_9"), merge("shard_0", "shard_1")] {
        let refusal = begin(&mut state, request).unwrap_err().to_string();
        assert!(refusal.contains("`restore --replace` of keyspace default"), "{refusal}");
    }
}

#[test]
fn an_abort_ends_a_run_that_has_cleared_nothing_and_leaves_no_trace() {
    let mut state = current();
    let before = state.keyspaces.clone();
    ask(&mut state, Holding, 1, 7).unwrap();
    assert!(ask(&mut state, Opening, 1, 7).is_err());
    assert!(ask(&mut state, Aborting, 2, 7).unwrap_err().contains("taken"));
    ask(&mut state, Aborting, 0, 0).unwrap();
    assert!(ask(&mut state, Clearing, 1, 7).unwrap_err().contains("aborted"));
    ask(&mut state, Ended, 1, 0).unwrap();
    assert_eq!(state.keyspaces, before);
}

#[test]
fn a_later_run_takes_over_and_keeps_the_saved_state_of_the_one_that_began_to_clear() {
    let mut state = current();
    ask(&mut state, Holding, 1, 7).unwrap();
    ask(&mut state, Holding, 2, 7).unwrap();
    assert!(ask(&mut state, Clearing, 1, 7).unwrap_err().contains("taken"));
    ask(&mut state, Clearing, 2, 7).unwrap();
    assert!(ask(&mut state, Aborting, 0, 0).unwrap_err().contains("cannot be aborted"));
    let first = under_way(&state);

    ask(&mut state, Holding, 3, 7).unwrap();
    ask(&mut state, Clearing, 3, 7).unwrap();
    assert_eq!(under_way(&state), Replacement { run: 3, ..first.clone() });
    ask(&mut state, Holding, 4, 8).unwrap();
    let other = under_way(&state);
    assert_eq!((other.stage(), other.backup, &*other.saved), (Clearing, 8, "saved by 2"));
    assert!(other.generation > first.generation);

    ask(&mut state, Opening, 4, 8).unwrap();
    ask(&mut state, Holding, 5, 9).unwrap();
    ask(&mut state, Ended, 4, 8).unwrap();
    assert_eq!(under_way(&state), Replacement { run: 5, stage: Opening as i32, ..other });
    ask(&mut state, Ended, 5, 8).unwrap();
    assert_eq!(state.replacement(KeyspaceId::DEFAULT), None);
}
