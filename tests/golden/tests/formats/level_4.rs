//! The bytes that grants add at feature level 4.

use raft_kv_formats::FeatureLevel;
use raft_kv_golden::{Samples, check_stored};
use raft_kv_topology::{
    Keyspace, KeyspaceId, Slot,
    meta::{Grantee, KeyspaceEntry, MetaState, SetGrant},
};

use super::level_2::rows_of;

#[test]
fn stored_bytes_stay_as_they_are() {
    let keyspace = Keyspace { id: KeyspaceId(3), first: Slot(20_000), slots: 4 };
    let mut meta = MetaState {
        level: FeatureLevel::APPLICATIONS,
        keyspaces: [(keyspace.id, KeyspaceEntry { keyspace, ..Default::default() })].into(),
        ..MetaState::default()
    };
    let mut samples = Samples::new();
    for (name, source, to, is_granted) in [
        ("meta: grant a keyspace", KeyspaceId::DEFAULT, Grantee::Keyspace(keyspace.id), true),
        ("meta: grant an endpoint", keyspace.id, Grantee::Endpoint("a".into()), true),
        ("meta: revoke", keyspace.id, Grantee::Keyspace(KeyspaceId::DEFAULT), false),
    ] {
        let command = SetGrant::new(source, to, is_granted).to_bytes();
        meta.apply(&command, 7).checked().unwrap();
        samples.insert(name, command.to_vec());
    }
    samples.extend([("meta", meta.encode()), ("rows of meta", rows_of(&meta))]);
    check_stored("stored_level_4", &samples);
    assert_eq!(MetaState::decode(&samples["meta"]), Ok(meta));
}
