//! Bugs that storms must find.

use std::{
    collections::BTreeSet,
    env, fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    thread,
};

use raft_kv_golden::all_hold;

use super::*;
use crate::{
    bugs::{Bug, CONTROLLER, MAIL, NODE, RAFT, RULES, TRANSACTIONS, plant},
    machine::SimMachine,
};

/// Seeds within which each bug must be found.
const SEEDS: u64 = 2000;

/// Runs the scenario that finds a bug: the usual one, unless the bug needs rare timing.
fn storm(bug: &str, seed: u64) {
    match bug {
        "old term committed by counting" => strike_leaders(seed),
        "destroyed replica comes back" => churn_members(seed),
        "read index on frozen source" | "read overtakes change" => {
            shards::shuffle_shards(seed, true);
        }
        "merge crosses keyspaces" | "retry ignores the keyspace" => {
            keyspaces::churn_keyspaces(seed);
        }
        "election over change of members" => members::strand_voters(seed),
        "removed replica goes at once" => members::lose_the_one_who_knows(seed),
        "lost voter comes back" => members::lose_a_disk(seed),
        "absorbed shard outlives a snapshot" => shards::go_with_snapshot(seed),
        // This needs a snapshot that predates a replica's creation and removal.
        "removed child is born again" => assert!(all_hold::<SimMachine>()),
        "vote right after restart" => storm_in(seed, |climate| climate.reboot_asked = 1.0),
        "return unnoticed" => sleep::come_back(seed),
        "follower read without lease" => read_in_a_minority(seed),
        "term check ignores term" | "earlier term check counts" => term_checks::read_when_deposed(),
        "term check by a new leader" => {
            term_checks::depose_readers(seed);
        }
        "log truncated ahead of state" => storm_in(seed, |climate| climate.writes_per_flush = 50),
        "snapshot behind commit" => storm_in(seed, |climate| climate.late = 0.02),
        _ if MAIL.iter().any(|(name, _)| *name == bug) => {
            crate::mail::run(seed);
        }
        _ if TRANSACTIONS.iter().any(|(name, _)| *name == bug) => {
            crate::transactions::run(seed);
        }
        _ => run_with_leases(seed),
    }
}

/// Whether some seed fails with the bug and passes without it.
fn is_found(bug: &'static str, first_seed: u64) -> bool {
    plant(Some(bug));
    let breaks = |seed: &u64| catch_unwind(AssertUnwindSafe(|| storm(bug, *seed))).is_err();
    let found = (first_seed..SEEDS).chain(0..first_seed).find(breaks);
    plant(None);
    let Some(seed) = found else { return false };
    println!("{bug}: found by seed {seed}");
    // Without the bug the same storm breaks nothing.
    storm(bug, seed);
    true
}

/// The bugs that are not found. A small run plants a quarter of them, which its seed chooses.
fn missed(bugs: &[Bug]) -> Vec<&'static str> {
    let seed: usize = env::var("RAFTKV_TEST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let step = sized(4, 1);
    let bugs = bugs.iter().skip(seed % step).step_by(step);
    thread::scope(|scope| {
        let searches = bugs.map(|&(bug, _)| (bug, scope.spawn(move || is_found(bug, 0))));
        let mut missed = Vec::new();
        for (bug, search) in searches.collect::<Vec<_>>() {
            match search.join() {
                Ok(true) => {}
                Ok(false) => missed.push(bug),
                Err(_) => panic!("{bug}: the storm fails without it, too"),
            }
        }
        missed
    })
}

#[test]
fn planted_bugs_are_found() {
    assert_eq!(missed(RAFT), [""; 0], "not found within {SEEDS} seeds");
    assert_eq!(missed(NODE), [""; 0], "not found within {SEEDS} seeds");
}

#[test]
fn bugs_of_the_controller_are_found() {
    for (bug, _) in CONTROLLER {
        // Few seeds find it, so the search begins near one that does.
        assert!(is_found(bug, 800), "{bug}: not found within {SEEDS} seeds");
    }
}

#[test]
fn broken_rules_of_shards_are_found() {
    assert_eq!(missed(RULES), [""; 0], "not found within {SEEDS} seeds");
}

#[test]
fn broken_rules_of_messages_are_found() {
    assert_eq!(missed(MAIL), [""; 0], "not found within {SEEDS} seeds");
}

#[test]
fn broken_rules_of_transactions_are_found() {
    assert_eq!(missed(TRANSACTIONS), [""; 0], "not found within {SEEDS} seeds");
}

/// Collects the names of the bugs planted in a folder's source files.
fn planted_in(folder: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            planted_in(&path, found);
        } else if !path.ends_with("tests/bugs.rs") {
            let code = fs::read_to_string(path).unwrap();
            for call in ["planted(\"", "forgotten_by(\""] {
                let names = code.split(call).skip(1).filter_map(|rest| rest.split('"').next());
                found.extend(names.map(str::to_owned));
            }
        }
    }
}

#[test]
fn every_bug_in_the_code_is_listed() {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = BTreeSet::new();
    for folder in
        ["src", "../../raft-lite/src", "../../host/topology/src", "../../host/controller/src"]
    {
        planted_in(&here.join(folder), &mut found);
    }
    let listed = [RULES, MAIL, TRANSACTIONS, RAFT, NODE, CONTROLLER]
        .into_iter()
        .flatten()
        .map(|(name, _)| (*name).to_owned());
    assert_eq!(found, listed.collect());
}
