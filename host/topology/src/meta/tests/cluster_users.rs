//! The cluster's users: their level, their copies, and their tombstones.

use super::{keyspaces::platform, *};

fn safety() -> MetaState {
    MetaState { level: FeatureLevel::SAFETY, ..platform() }
}

fn add(name: &str) -> UserCommand {
    let user = EditUser { name: name.to_owned(), roles: ClusterUser::default() };
    UserCommand::Add(AddUser { user, hash: name.to_owned().into(), valid_for_ms: 5 })
}

fn import(users: &[&str], removed: Vec<String>) -> ImportUsers {
    let users = users.iter().map(|name| ((*name).to_owned(), ClusterUser::default())).collect();
    ImportUsers { users, removed, ..ImportUsers::default() }
}

/// Applies a command, and checks that every kind of copy has it. Returns the size of the delta.
fn change(state: &mut MetaState, command: &UserCommand) -> usize {
    let before = state.clone();
    state.apply(&command.to_bytes(), 7).checked().unwrap();
    assert_eq!([state.users().version(), state.last_access_change().version], [state.version; 2]);
    let delta = state.delta_since(&before);
    assert_eq!(before.with_delta(&delta).as_ref(), Ok(&*state));
    for bytes in [Vec::from_iter(state.rows().into_values().flatten()), state.encode()] {
        assert_eq!(MetaState::decode(&bytes).unwrap().keyspaces, state.keyspaces);
    }
    delta.len()
}

#[test]
fn below_level_5_a_change_of_users_is_an_unknown_command() {
    let before = MetaState { level: FeatureLevel::APPLICATIONS, ..platform() };
    let mut state = before.clone();
    assert_eq!(state.apply(&add("a").to_bytes(), 7), state.apply(&Default::default(), 7));
    assert_eq!(state, before);
}

#[test]
fn a_delta_has_only_the_changed_user_and_the_tombstones_of_imported_names_go_last() {
    let state = &mut safety();
    let old = (2..MAX_USERS).map(|number| number.to_string()).collect();
    change(state, &UserCommand::Import(import(&["imported"], old)));
    for max_age_ms in [Some(1_000), Some(0)] {
        change(state, &UserCommand::Configure(Configure { required: None, max_age_ms }));
    }
    for command in [add("first"), add("second")] {
        assert!(change(state, &command) < 200);
    }
    for name in ["imported", "first", "second"] {
        assert!(change(state, &UserCommand::Remove(name.to_owned())) < 200);
    }
    let ruled = ["2", "imported", "first", "second"].map(|name| state.users().rules(name));
    assert_eq!((ruled, state.users().removed().count()), ([true, true, false, true], MAX_USERS));
}

#[test]
fn an_import_is_refused_if_its_report_is_outdated() {
    let state = &mut safety();
    change(state, &add("a"));
    let tried_at = Some(state.users().version());
    change(state, &UserCommand::Remove("a".to_owned()));
    let late = ImportUsers { replace: true, tried_at, ..import(&["a"], Vec::new()) };
    let refusal = state.apply(&UserCommand::Import(late).to_bytes(), 7).checked().unwrap_err();
    assert!(refusal.to_string().contains("changed meanwhile"), "{refusal}");
}
