//! Messages between the accounts of two keyspaces, by the production rules of [`raft_kv_topology::mail`].
//!
//! A shard is one sequence of commands here: the cluster's simulation shows that Raft makes it so. Faults appear
//! as their effects: orders and receipts that are lost, late or repeated, and couriers that lag or were deposed.

mod bank;
mod courier;
mod guarantee;
mod operator;

use raft_kv_topology::{
    Keyspace, KeyspaceId, ShardRecord, Slot,
    mail::{Order, Receipt, Terms},
};
use raft_lite::Command;
use rand::{RngExt, SeedableRng, rngs::SmallRng};

use crate::Summary;
use bank::{Account, Applier, SlotData, Transfer};
use courier::{Attempt, Courier};

const NAMES: [&str; 2] = ["north", "south"];
const STORM_STEPS: u32 = 500;
const PEACE_STEPS: u32 = 20_000;

/// One seed's chances and bounds.
struct Climate {
    lost: f64,
    repeated: f64,
    late: f64,
    /// Whether shards and single keyspaces go back to a cut.
    loses_writes: bool,
    mends: bool,
    /// Letters in a lane.
    allowance: u64,
    /// The waiting letters that fill the first keyspace. Two full keyspaces would wait for each other.
    quota: u64,
}

/// An order on its way to a log.
#[derive(Clone)]
struct Proposal {
    command: Command,
    not_before: u32,
    /// The attempt that waits for its receipt.
    attempt: Option<Attempt>,
}

struct World {
    rng: SmallRng,
    climate: Climate,
    step: u32,
    last_id: u64,
    keyspaces: [Keyspace; 2],
    accounts: Vec<Account>,
    shards: Vec<ShardRecord>,
    slots: Vec<SlotData>,
    /// The newest backup.
    cut: Vec<SlotData>,
    /// All that were ever tried. A letter's payload is its place here.
    transfers: Vec<Transfer>,
    couriers: Vec<Courier>,
    proposals: Vec<Proposal>,
    summary: Summary,
}

/// # Panics
/// If the guarantee is broken after any step, or the outboxes do not drain once the faults end.
pub fn run(seed: u64) -> Summary {
    let mut world = World::new(seed);
    while world.step < STORM_STEPS {
        match world.rng.random_range(0..100) {
            0..12 => world.pay(),
            12..17 => world.operate(),
            17..19 => world.depose_courier(),
            _ => world.carry(),
        }
        world.end_step();
    }
    world.heal();
    while !world.proposals.is_empty() || world.slots.iter().any(|slot| slot.head().waiting() > 0) {
        assert!(world.step < PEACE_STEPS, "the outboxes do not drain");
        world.carry();
        world.end_step();
    }
    world.summary
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let climate = Climate {
            lost: rng.random_range(0.0..0.3),
            repeated: rng.random_range(0.0..0.3),
            late: rng.random_range(0.0..0.3),
            loses_writes: rng.random_bool(0.3),
            mends: rng.random(),
            allowance: if rng.random() { 2 } else { 100 },
            quota: if rng.random_bool(0.3) { 4 } else { u64::MAX },
        };
        let keyspace = |first, slots| Keyspace { id: KeyspaceId(0), first: Slot(first), slots };
        let keyspaces = [keyspace(0, 4), keyspace(4, 3)];
        let slots = vec![SlotData::default(); 7];
        let mut world = World {
            accounts: Account::some(&keyspaces, rng.random_range(1..=4)),
            rng,
            climate,
            step: 0,
            last_id: 0,
            keyspaces,
            shards: Vec::new(),
            cut: slots.clone(),
            slots,
            transfers: Vec::new(),
            couriers: Vec::new(),
            proposals: Vec::new(),
            summary: Summary::default(),
        };
        (0..NAMES.len()).for_each(|place| world.restore(place));
        world.start_couriers();
        world
    }

    fn end_step(&mut self) {
        self.step += 1;
        self.start_couriers();
        guarantee::check(&self.slots, &self.transfers);
    }

    /// The quota and the modules stay as they are.
    fn heal(&mut self) {
        (self.climate.lost, self.climate.repeated, self.climate.late) = (0.0, 0.0, 0.0);
        self.finish_merge();
        self.start_couriers();
        self.couriers.retain(|courier| courier.leads);
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn owner(&self, slot: Slot) -> usize {
        self.shards.iter().position(|shard| shard.owns(slot)).unwrap()
    }

    fn is_full(&self, slot: Slot) -> bool {
        let limited = self.keyspaces[0].slots;
        let waiting = self.slots[..limited as usize].iter().map(|slot| slot.head().waiting());
        slot.0 < limited && waiting.sum::<u64>() >= self.climate.quota
    }

    fn applier(&mut self, slot: Slot) -> Applier<'_> {
        Applier {
            shard: &self.shards[self.owner(slot)],
            data: &mut self.slots[slot.0 as usize],
            accounts: &self.accounts,
            transfers: &mut self.transfers,
            allowance: self.climate.allowance,
            room: *crate::pick(&mut self.rng, &[0, 1, 2, 100, 100, 100, 100, 100]),
            misfits: 0,
            rng: SmallRng::from_rng(&mut self.rng),
        }
    }

    /// A client's command, which sends one message, or a burst that is longer than a channel lists.
    fn pay(&mut self) {
        let [from, to] = [(); 2].map(|()| *crate::pick(&mut self.rng, &self.accounts));
        if !self.is_full(from.slot) && !self.shards[self.owner(from.slot)].is_frozen() {
            for _ in 0..if self.rng.random_bool(0.005) { 40 } else { 1 } {
                match self.applier(from.slot).pay(from, to, 0) {
                    true => self.summary.messages += 1,
                    false => self.summary.full_outboxes += 1,
                }
            }
        }
    }

    fn carry(&mut self) {
        if self.proposals.is_empty() || self.rng.random_bool(0.4) {
            return self.run_courier();
        }
        let is_due = |place: &usize| self.proposals[*place].not_before <= self.step;
        let due: Vec<_> = (0..self.proposals.len()).filter(is_due).collect();
        if due.is_empty() {
            return self.run_courier();
        }
        let proposal = self.proposals.swap_remove(*crate::pick(&mut self.rng, &due));
        let receipt =
            if self.rng.random_bool(self.climate.lost) { None } else { self.apply(&proposal) };
        if let Some(attempt) = proposal.attempt {
            let receipt = receipt.filter(|_| !self.rng.random_bool(self.climate.lost));
            self.take_receipt(attempt, receipt.unwrap_or_default());
        }
    }

    fn propose(&mut self, slot: Slot, order: Order, attempt: Option<Attempt>) {
        let is_own = !matches!(&order, Order::Deliver(deliver) if !deliver.source.is_empty());
        let is_full = self.is_full(slot);
        self.summary.orders_over_quota += u64::from(is_full);
        if is_full && Terms::without_room(is_own) == Terms::Waits {
            if let Some(attempt) = attempt {
                self.take_receipt(attempt, Receipt::default());
            }
            return;
        }
        let command = order.into_command(self.shards[self.owner(slot)].keyspace.id, slot, is_full);
        for copy in 0..=u8::from(self.rng.random_bool(self.climate.repeated)) {
            let is_late = copy > 0 || self.rng.random_bool(self.climate.late);
            let not_before = self.step + if is_late { self.rng.random_range(0..100) } else { 0 };
            self.proposals.push(Proposal {
                command: command.clone(),
                not_before,
                attempt: attempt.clone(),
            });
        }
    }

    fn apply(&mut self, Proposal { command, attempt, .. }: &Proposal) -> Option<Receipt> {
        let slot = Slot(command.slot);
        let shard = &self.shards[self.owner(slot)];
        shard.check(command, 0).ok()?;
        let Ok((order, _)) = Order::of_command(command, shard.keyspace.id) else {
            self.summary.orders_for_deleted_keyspaces += 1;
            return None;
        };
        let given_up = attempt.as_ref().and_then(|attempt| attempt.given_up.as_ref());
        let is_final = given_up.is_some_and(|hold| hold.module[..] == shard.plugin[..]);
        let mut applier = self.applier(slot);
        let Ok(receipt) = order.apply(&mut applier);
        let is_mend = matches!(order, Order::Mend(_));
        let is_held = receipt.hold.is_some();
        assert!(applier.misfits == 0 || is_held || is_final || is_mend, "a misfit was not held");
        self.summary.holds += u64::from(is_held);
        self.summary.mended_letters += u64::from(is_mend && receipt.passed > 0);
        Some(receipt)
    }
}
