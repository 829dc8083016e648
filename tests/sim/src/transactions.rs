//! Transactions over the accounts of one keyspace, by the production rules of [`raft_kv_topology::transaction`].
//!
//! A shard is one sequence of states here, and a follower is somewhere in it: the cluster's simulation shows that
//! Raft makes it so. Every actor is a chain of steps, and can stall for long between any two.

mod bank;
mod drivers;
mod history;
mod operator;
mod readers;
mod shard;

use std::collections::BTreeMap;

use raft_kv_topology::{Slot, transaction::Heard};
use raft_lite::{Command, CommandOutcome, GroupId};
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::{Summary, pick};
use history::History;
use shard::Shard;

/// Each holds one account.
const SLOTS: usize = 5;
const STORM_MS: u64 = 2000;
const LONGEST_STALL_MS: u64 = 150;

/// One seed's chances.
#[derive(Default)]
struct Climate {
    lost: f64,
    repeated: f64,
    stall: f64,
    /// A coordinator or a cleanup stops for ever, at any of its steps.
    death: f64,
    wrong_clock: f64,
    /// Per millisecond, as is the next.
    recovery: f64,
    operation: f64,
    /// Whether rebuilds lose more than fences. That can tear transactions, but their locks must still end.
    loses_writes: bool,
}

/// What coordinators believe of a slot.
#[derive(Clone, Copy, Default)]
struct Route {
    group: GroupId,
    generation: u64,
}

type Step = Box<dyn FnOnce(&mut World)>;

struct World {
    rng: SmallRng,
    climate: Climate,
    now_ms: u64,
    last_id: u64,
    /// By time and id.
    steps: BTreeMap<(u64, u64), Step>,
    /// Each shard's state after each of its entries.
    logs: BTreeMap<GroupId, Vec<Shard>>,
    routes: [Route; SLOTS],
    history: History,
    summary: Summary,
}

/// # Panics
/// If the history breaks a guarantee, or transactions do not recover once the faults end.
pub fn run(seed: u64) -> Summary {
    let mut world = World::new(seed);
    while world.now_ms < STORM_MS {
        world.storm();
    }
    let loses_writes = world.climate.loses_writes;
    world.heal();
    if !loses_writes {
        world.history.check(&all_slots().map(|slot| world.owner(slot).account(slot)));
    }
    world.summary
}

fn all_slots() -> [Slot; SLOTS] {
    std::array::from_fn(|slot| Slot(slot as u32))
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut usual = |chance: f64| chance * pick(&mut rng, &[0.0, 0.3, 1.0, 1.0, 3.0]);
        let climate = Climate {
            lost: usual(0.03),
            repeated: usual(0.15),
            stall: usual(0.03),
            death: usual(0.02),
            wrong_clock: usual(0.1),
            recovery: usual(0.04).max(0.01),
            operation: usual(0.01),
            loses_writes: rng.random_bool(0.1),
        };
        let first = Shard::first();
        let mut world = World {
            rng,
            climate,
            now_ms: 0,
            last_id: first.record.group.0,
            steps: BTreeMap::new(),
            logs: BTreeMap::from([(first.record.group, vec![first])]),
            routes: Default::default(),
            history: History::default(),
            summary: Summary::default(),
        };
        (0..world.rng.random_range(1..6)).for_each(|_| world.split());
        world.learn_routes();
        world
    }

    /// One millisecond with clients and faults.
    fn storm(&mut self) {
        match self.rng.random_range(0..200) {
            0..4 => self.transfer(),
            4 => self.audit(),
            5..8 => self.write_plainly(),
            8..18 => self.read(),
            18 => self.back_up(),
            _ => {}
        }
        if self.chance(self.climate.recovery) {
            self.recover_somewhere();
        }
        if self.chance(self.climate.operation) {
            self.operate();
        }
        self.run_until(self.now_ms + 1);
    }

    fn heal(&mut self) {
        self.climate = Climate::default();
        self.finish_steps();
        for shard in Vec::from_iter(self.shards().cloned()) {
            self.recover(&shard);
        }
        self.finish_steps();
        let committed = self.summary.committed_transactions;
        self.audit();
        self.finish_steps();
        assert!(self.summary.committed_transactions > committed, "nothing commits after healing");
        for slot in all_slots() {
            assert_eq!(self.owner(slot).lock(slot), None, "a lock is left");
            assert_eq!(self.owner(slot).home(slot).commits, [], "a commit is left");
        }
    }

    fn run_until(&mut self, until_ms: u64) {
        while let Some(next) = self.steps.first_entry().filter(|next| next.key().0 <= until_ms) {
            self.now_ms = next.key().0;
            next.remove()(self);
        }
        self.now_ms = until_ms;
    }

    fn finish_steps(&mut self) {
        self.run_until(self.now_ms + STORM_MS);
        assert!(self.steps.is_empty(), "an actor does not end after healing");
    }

    fn within(&mut self, most_ms: u64, step: impl FnOnce(&mut World) + 'static) {
        let key = (self.now_ms + self.rng.random_range(1..=most_ms), self.next_id());
        self.steps.insert(key, Box::new(step));
    }

    /// An actor's next step: soon, unless it stalls.
    fn then(&mut self, step: impl FnOnce(&mut World) + 'static) {
        let most_ms = if self.chance(self.climate.stall) { LONGEST_STALL_MS } else { 2 };
        self.within(most_ms, step);
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.logs.values().filter_map(|log| log.last())
    }

    fn newest(&self, group: GroupId) -> Option<&Shard> {
        self.logs.get(&group)?.last()
    }

    fn owner(&self, slot: Slot) -> &Shard {
        self.shards().find(|shard| shard.record.owns(slot)).unwrap()
    }

    fn random_slot(&mut self) -> Slot {
        *pick(&mut self.rng, &all_slots())
    }

    /// The state of some shard, up to `lag` entries ago.
    fn random_replica(&mut self, lag: usize) -> Shard {
        let slot = self.random_slot();
        let log = &self.logs[&self.owner(slot).record.group];
        pick(&mut self.rng, &log[log.len().saturating_sub(lag + 1)..]).clone()
    }

    fn route(&self, slot: Slot) -> Route {
        self.routes[slot.0 as usize]
    }

    fn learn_routes(&mut self) {
        let records = all_slots().map(|slot| &self.owner(slot).record);
        self.routes =
            records.map(|it| Route { group: it.group, generation: it.lineage.generation.0 });
    }

    /// Sends a command to the presumed owner of its slot. It enters the log once at most.
    fn propose(&mut self, command: Command, hear: impl FnOnce(&mut World, Heard) + 'static) {
        let group = self.route(Slot(command.slot)).group;
        self.then(move |world| {
            let heard = match world.chance(world.climate.lost).then(|| world.rng.random_range(0..4))
            {
                None => world.apply(group, &command),
                Some(0) => Heard::NotProposed,
                Some(1) => Heard::Unknown,
                Some(fault) => {
                    let most_ms = if fault == 2 { 1 } else { LONGEST_STALL_MS };
                    world.within(most_ms, move |world| drop(world.apply(group, &command)));
                    Heard::Unknown
                }
            };
            world.then(move |world| hear(world, heard));
        });
    }

    /// May send a duplicate, whose answer is dropped.
    fn may_repeat(&mut self, command: &Command) -> bool {
        let repeats = self.chance(self.climate.repeated);
        if repeats {
            let command = command.clone();
            self.within(LONGEST_STALL_MS, move |world| world.propose(command, |_, _| ()));
        }
        repeats
    }

    fn apply(&mut self, group: GroupId, command: &Command) -> Heard {
        let ahead_ms = if self.chance(self.climate.wrong_clock) { 30 } else { 0 };
        let Some(shard) = self.newest(group) else { return Heard::NotProposed };
        let mut shard = shard.at_next_entry(self.now_ms + ahead_ms);
        let outcome = shard.apply(command).unwrap_or_else(CommandOutcome::Rejected);
        self.append(shard);
        Heard::Outcome(outcome)
    }

    fn append(&mut self, shard: Shard) {
        self.logs.entry(shard.record.group).or_default().push(shard);
    }
}
