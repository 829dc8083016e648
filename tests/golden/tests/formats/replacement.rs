//! The bytes that restores in place and pauses add at feature level 6.

use raft_kv_golden::{Samples, check_stored};
use raft_kv_topology::{
    BackupId, Clearing, Generation, Phase, ReplaceStep, RestoreTerms, ShardChange, ShardDescriptor,
    meta::{Change, Replace, ReplaceStage, Replacement},
};

#[test]
fn bytes_of_restores_in_place_stay_as_they_are() {
    let terms = RestoreTerms {
        plugin: [9; 32],
        fresh_instances: true,
        shown_index: 3,
        time_ms: 4,
        generation: Generation(8),
        is_paused: true,
    };
    let clearing =
        Clearing { backup: BackupId(7), terms, fuel: 5, memory_bytes: 6, config: "c".into() };
    let mut samples = Samples::new();
    for (name, change) in [
        ("change: clear", ShardChange::Replace(ReplaceStep::Clear(clearing))),
        ("change: hold", ShardChange::Replace(ReplaceStep::Hold)),
        ("change: release", ShardChange::Replace(ReplaceStep::Release)),
        ("change: resume", ShardChange::Resume),
    ] {
        samples.insert(name, change.encode().to_vec());
        assert_eq!(ShardChange::decode(&samples[name]), Ok(change));
    }
    let asked = Replacement {
        stage: ReplaceStage::Clearing as i32,
        run: 2,
        backup: 3,
        generation: 4,
        plugins: vec!["p".into()],
        saved: "s".into(),
    };
    let command = Change::Replace(Replace { keyspace: 1, asked });
    samples.insert("meta: replace", command.to_bytes().to_vec());
    let held = ShardDescriptor { phase: Phase::Held, is_paused: true, ..Default::default() };
    samples.insert("record: held and paused", held.encode());
    check_stored("stored_replacement", &samples);
}
