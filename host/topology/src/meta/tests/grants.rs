//! Grants: their level, their bounds, and their end.

use super::{
    keyspaces::{add, platform, remove},
    *,
};
use crate::{
    KeyspaceId,
    meta::grant::{MAX_GRANTS, MAX_KEYSPACE_GRANTS},
};

const DEFAULT: KeyspaceId = KeyspaceId::DEFAULT;

fn applications() -> MetaState {
    MetaState { level: FeatureLevel::APPLICATIONS, ..platform() }
}

fn endpoint(number: usize) -> Grantee {
    Grantee::Endpoint(number.to_string())
}

fn set(state: &mut MetaState, source: KeyspaceId, to: Grantee, on: bool) -> Result<(), String> {
    let reply = state.apply(&SetGrant::new(source, to, on).to_bytes(), 7);
    reply.checked().map(drop).map_err(|error| error.to_string())
}

#[test]
fn below_level_4_a_grant_is_an_unknown_command() {
    let mut state = platform();
    let grant = SetGrant::new(DEFAULT, endpoint(0), true).to_bytes();
    assert_eq!(state.apply(&grant, 7), state.apply(&Default::default(), 7));
    assert_eq!(state, platform());
}

#[test]
fn a_grant_ends_with_either_keyspace_in_every_copy() {
    let mut state = applications();
    let [a, b] = ["a", "b"].map(|name| add(&mut state, name, 1).keyspace.id);
    let without = state.clone();
    for (source, target) in [(a, b), (b, a), (b, DEFAULT), (DEFAULT, a)] {
        set(&mut state, source, Grantee::Keyspace(target), true).unwrap();
    }
    set(&mut state, a, endpoint(0), true).unwrap();
    let granted = state.clone();
    remove(&mut state, "a");
    assert_eq!(Vec::from_iter(state.grants().iter().cloned()), [(b, Grantee::Keyspace(DEFAULT))]);
    assert!(set(&mut state, b, Grantee::Keyspace(a), true).is_err());
    for (before, after) in [(&without, &granted), (&granted, &state)] {
        assert_eq!(before.with_delta(&after.delta_since(before)).as_ref(), Ok(after));
        let rows = Vec::from_iter(after.rows().into_values().flatten());
        for bytes in [rows, after.encode()] {
            assert_eq!(MetaState::decode(&bytes).unwrap().grants(), after.grants());
        }
    }
}

#[test]
fn at_a_limit_only_a_new_grant_is_refused() {
    for (holder, most) in [(DEFAULT, MAX_KEYSPACE_GRANTS), (KeyspaceId(9), MAX_GRANTS)] {
        let state = &mut applications();
        (1..most).for_each(|number| state.keyspaces.grants.set((holder, endpoint(number)), true));
        set(state, DEFAULT, endpoint(0), true).unwrap();
        let refusal = set(state, DEFAULT, endpoint(most), true).unwrap_err();
        assert!(refusal.contains(&format!("has {most} grants")), "{refusal}");
        for (number, is_granted) in [(0, true), (0, false), (most, true)] {
            set(state, DEFAULT, endpoint(number), is_granted).unwrap();
        }
    }
}
