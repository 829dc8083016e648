//! Rows, deltas, and what a watcher is sent.

use std::{
    collections::{BTreeMap, BTreeSet},
    ptr,
    sync::Arc,
};

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::*;
use crate::meta::feed::STATES_KEPT;

/// Numbers that depend on the seed alone.
struct Dice {
    seed: u64,
    throws: u64,
}

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.throws += 1;
        xxh3_64_with_seed(&self.throws.to_le_bytes(), self.seed) % bound
    }
}

fn random_change(state: &MetaState, dice: &mut Dice) -> Change {
    let group = state.next_group.0.saturating_sub(1 + dice.below(6)).max(1);
    let shard = format!("shard_{}", group - 1);
    let new_shard = format!("shard_{}", state.next_group.0 - 1);
    let number = 4 + dice.below(3);
    let (node, folder) = (format!("node{number}"), 1 + dice.below(2));
    let plugin = Bytes::from(vec![number as u8; 32]);
    let asked = |request| Change::Begin(Begin::new(request, 0, &Origin::Operator));
    let running = state.operations.values().find(|operation| operation.is_running());
    match (dice.below(16), running) {
        (0..=3, Some(operation)) => {
            let outcomes = [Outcome::Running, Outcome::Done, Outcome::RolledBack];
            let outcome = outcomes[dice.below(3) as usize];
            Change::Step(Step::to(&Operation { outcome, ..operation.clone() }))
        }
        (4, Some(operation)) => Change::Cancel(operation.id.0),
        (0..=5, _) => asked(split(&shard, &new_shard)),
        (6, _) => asked(create(&new_shard, &["node1"])),
        (7, _) => asked(migrate(&shard, "node1", &node)),
        (8, _) => end(group),
        (9, _) => {
            let address = format!("{node}:{folder}");
            Change::PutNode(PutNode { node, address, folder, joins: true, ..PutNode::default() })
        }
        (10, _) => Change::DropNode(node),
        (11, _) => {
            let description =
                PluginDescription { plugin, name: node.clone(), ..PluginDescription::default() };
            Change::PutPlugin(PutPlugin { description, node, folder })
        }
        (12, _) => Change::DropPlugin(plugin),
        (13, _) => Change::Balancer(folder == 1),
        _ => {
            let start = dice.below(12) as u32;
            let record = record(group, state.version + 1, &[(start, start + 4)]);
            Change::Observe(Observe { records: vec![record.encode().into()] })
        }
    }
}

#[test]
fn rows_and_deltas_give_the_state_after_any_commands() {
    let (mut kinds_put, mut kinds_removed) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..4 {
        let mut dice = Dice { seed, throws: 0 };
        let mut state = state();
        let (mut disk, mut copy) = (state.rows(), state.clone());
        for _ in 0..1000 {
            let before = state.clone();
            for _ in 0..=dice.below(4) {
                let change = random_change(&state, &mut dice);
                let id = state.apply(&change.to_bytes(), 7).begun();
                // As the balancer's splits do.
                if let Some(OperationKind::Split(split)) =
                    state.operations.get(&id).map(|operation| &operation.kind)
                {
                    state.split_off.insert(split.child, split.parent);
                }
            }
            if state.version == before.version {
                assert_eq!(state, before, "seed {seed}: a change without a new version");
                continue;
            }
            let ChangedRows { put, removed } = state.rows_changed_since(&before);
            kinds_put.extend(put.keys().filter_map(|key| key.first().copied()));
            for key in removed {
                assert!(disk.remove(&key).is_some(), "seed {seed}: no row {key:?}");
                kinds_removed.insert(key[0]);
            }
            disk.extend(put);
            // The watcher skips versions.
            if dice.below(3) == 0 {
                copy = copy.with_delta(&state.delta_since(&copy)).unwrap();
                assert_eq!(copy, state, "seed {seed}");
                assert_eq!(read_back(&disk).as_ref(), Ok(&state), "seed {seed}");
            }
        }
        assert_eq!(disk, state.rows(), "seed {seed}");
    }
    let all = BTreeSet::from(*b"cnopsu");
    assert_eq!((&kinds_put, &kinds_removed), (&all, &all), "the commands miss a kind of row");
}

#[test]
fn a_table_and_its_changes_since_any_copy_are_those_of_a_plain_map() {
    for seed in 0..4 {
        let mut dice = Dice { seed, throws: 0 };
        let (mut table, mut map) = (Table::<u64, u64>::default(), BTreeMap::<u64, u64>::new());
        let mut copies = vec![(table.clone(), map.clone())];
        for round in 0..200 {
            for _ in 0..=dice.below(20) {
                let (key, value) = (dice.below(1000), dice.below(3));
                match dice.below(200) {
                    0 => {
                        let keeps = |other: &u64| other.abs_diff(key) > 150;
                        table.retain(|other, _| keeps(other));
                        map.retain(|other, _| keeps(other));
                    }
                    1 => {
                        table.values_mut_where(|row| *row > 2).for_each(|row| *row = value);
                        map.values_mut().filter(|row| **row > 2).for_each(|row| *row = value);
                    }
                    2..30 => assert_eq!(table.remove(&key).map(|row| *row), map.remove(&key)),
                    30..50 => {
                        for row in table.get_mut(&key).into_iter().chain(map.get_mut(&key)) {
                            *row += 1;
                        }
                    }
                    _ => {
                        table.insert(key, value);
                        map.insert(key, value);
                    }
                }
                assert_eq!(table.get(&key), map.get(&key), "seed {seed}, round {round}");
            }
            assert_eq!((table.len(), table.is_empty()), (map.len(), map.is_empty()));
            assert!(table.keys().eq(map.keys()) && table.values().rev().eq(map.values().rev()));
            let age = dice.below(copies.len().min(8) as u64) as usize;
            let (old_table, old_map) = &copies[copies.len() - 1 - age];
            assert!(old_table.values().eq(old_map.values()), "seed {seed}: a copy has changed");
            let changed = Vec::from_iter((0..1000).filter(|key| old_map.get(key) != map.get(key)));
            assert_eq!(table.changed_since(old_table), changed, "seed {seed}, round {round}");
            assert_eq!(table == *old_table, changed.is_empty());
            copies.push((table.clone(), map.clone()));
        }
        assert_eq!(table, Table::from_iter(map), "seed {seed}: the division into chunks counts");
    }
}

fn read_back(rows: &BTreeMap<Vec<u8>, Vec<u8>>) -> Result<MetaState, String> {
    MetaState::decode(&rows.values().flatten().copied().collect::<Vec<u8>>())
}

/// A state with `shards` shards, and the same after a new record of the first.
fn one_change_among(shards: u32) -> (MetaState, MetaState) {
    let shard = |n: u32| (GroupId(n.into()), record(n.into(), 1, &[(n - 1, n)]));
    let before = MetaState {
        slots: shards,
        next_group: GroupId(u64::from(shards) + 1),
        shards: (1..=shards).map(shard).collect(),
        ..state()
    };
    let mut after = before.clone();
    observe(&mut after, &[record(1, 2, &[(0, 1)])]);
    (before, after)
}

#[test]
fn one_change_writes_and_sends_as_much_with_1000_shards_as_with_10() {
    let bytes = |shards| {
        let (before, after) = one_change_among(shards);
        let ChangedRows { put, removed } = after.rows_changed_since(&before);
        assert_eq!((put.len(), removed.len()), (2, 0), "the header and the shard");
        let written: usize = put.iter().map(|(key, value)| key.len() + value.len()).sum();
        [written, after.delta_since(&before).len()]
    };
    for (few, many) in bytes(10).into_iter().zip(bytes(1000)) {
        // Two numbers in the header are a byte longer.
        assert!(many <= few + 2, "{few} bytes with 10 shards, {many} with 1,000");
    }
}

#[test]
fn a_change_copies_no_other_shard() {
    let (before, after) = one_change_among(10);
    let received = before.with_delta(&after.delta_since(&before)).unwrap();
    for state in [after, received] {
        let pairs = state.shards.values().zip(before.shards.values());
        assert_eq!(pairs.filter(|(new, old)| !ptr::eq(*new, *old)).count(), 1);
    }
}

#[test]
fn a_delta_for_another_version_is_refused() {
    let (before, after) = one_change_among(2);
    let other = MetaState { version: 0, ..before.clone() };
    assert!(other.with_delta(&after.delta_since(&before)).is_err());
    assert!(after.with_delta(&before.delta_since(&after)).is_err(), "it goes back");
}

#[test]
fn a_watcher_gets_a_whole_copy_only_on_request_or_after_a_gap() {
    let at = |version| Arc::new(MetaState { version, ..state() });
    let newest = STATES_KEPT as u64 + 1;
    let mut history = History::default();
    (1..=newest).for_each(|version| history.push(at(version)));
    for (version, wants_whole, gets_whole) in [(2, false, false), (2, true, true), (1, false, true)]
    {
        let mut watcher = Watcher::new(version, wants_whole);
        let first = watcher.update(&at(newest), &history);
        let received = match gets_whole {
            true => MetaState::decode(&first.state),
            false => at(version).with_delta(&first.delta),
        };
        assert_eq!(received.as_ref(), Ok(&*at(newest)));
        // From then on it needs no history.
        let second = watcher.update(&at(100), &History::default());
        assert!(second.state.is_empty());
        assert_eq!(at(newest).with_delta(&second.delta).as_ref(), Ok(&*at(100)));
    }
}
