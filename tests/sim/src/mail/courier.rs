//! Couriers. Each reads a replica that may lag, and goes on for a while after it was deposed.

use std::{collections::BTreeMap, rc::Rc};

use raft_kv_topology::{
    ShardRecord, Slot,
    mail::{Channel, Deliver, Hold, Letter, Order, Receipt, Scope, Settle, letter_key},
};
use rand::{RngExt, seq::IteratorRandom};

use super::{
    NAMES, World,
    bank::{Letters, SlotData},
    operator::slots_of,
};

/// The steps after which an attempt times out.
const PATIENCE: u32 = 40;

pub struct Courier {
    id: u64,
    pub shard: ShardRecord,
    pub leads: bool,
    /// Each slot's outbox and newest number, as its replica has applied them.
    applied: BTreeMap<Slot, (Rc<Letters>, u64)>,
    channels: BTreeMap<(Slot, Vec<u8>), Tracked>,
}

struct Tracked {
    channel: Channel,
    /// The step at which the order that it waits for was proposed.
    proposed: Option<u32>,
    hold: Option<Hold>,
}

impl From<Channel> for Tracked {
    fn from(channel: Channel) -> Self {
        Tracked { channel, proposed: None, hold: None }
    }
}

/// A `Deliver` of some letters, and then their `Settle`.
#[derive(Clone)]
pub struct Attempt {
    courier: u64,
    channel: (Slot, Vec<u8>),
    target: Slot,
    letters: Rc<[Letter]>,
    proposed: u32,
    /// The hold that it makes final.
    pub given_up: Option<Hold>,
}

impl Courier {
    fn catch_up(&mut self, slots: &[SlotData]) {
        for slot in slots_of(&self.shard) {
            let data = &slots[slot.0 as usize];
            let last = data.head().last;
            let known =
                self.applied.insert(slot, (data.waiting.clone(), last)).map(|before| before.1);
            for letter in data.waiting.values().filter(|letter| Some(letter.number) > known) {
                let new = || match known {
                    Some(_) => Channel::of_letter(letter.number).into(),
                    None => Channel::found(letter.number, last).into(),
                };
                let tracked = self.channels.entry((slot, letter.channel())).or_insert_with(new);
                tracked.channel.note_sent(letter.number);
            }
        }
    }

    fn oldest_letters(&self, key: &(Slot, Vec<u8>), most: usize) -> Vec<Letter> {
        let window = self.channels[key].channel.window();
        let numbers = window.listed.unwrap_or_else(|| window.range.collect());
        let read = |number| self.applied[&key.0].0.get(&letter_key(&key.1, number));
        numbers.into_iter().filter_map(read).take(most).cloned().collect()
    }
}

impl World {
    /// Gives each shard a courier that knows its record.
    pub(super) fn start_couriers(&mut self) {
        let version = |shard: &ShardRecord| (shard.group, shard.epoch);
        for courier in &mut self.couriers {
            courier.leads &=
                self.shards.iter().any(|shard| version(shard) == version(&courier.shard));
        }
        for place in 0..self.shards.len() {
            let shard = &self.shards[place];
            if !self.couriers.iter().any(|it| it.leads && it.shard.group == shard.group) {
                let (shard, (applied, channels)) = (shard.clone(), Default::default());
                let mut courier =
                    Courier { id: self.next_id(), shard, leads: true, applied, channels };
                courier.catch_up(&self.slots);
                self.couriers.push(courier);
            }
        }
    }

    pub(super) fn depose_courier(&mut self) {
        self.couriers.iter_mut().choose(&mut self.rng).unwrap().leads = false;
    }

    /// Lets a courier begin an attempt on one of its channels.
    pub(super) fn run_courier(&mut self) {
        self.couriers.retain(|courier| courier.leads || self.rng.random_bool(0.95));
        let courier = self.couriers.iter_mut().choose(&mut self.rng).unwrap();
        if self.rng.random_bool(if courier.leads { 0.9 } else { 0.3 }) {
            courier.catch_up(&self.slots);
        }
        let is_free = |it: &Tracked| it.proposed.is_none_or(|step| step + PATIENCE < self.step);
        let free = courier.channels.iter().filter(|(_, it)| is_free(it)).map(|(key, _)| key);
        let Some(channel) = free.choose(&mut self.rng).cloned() else { return };
        let mut letters = courier.oldest_letters(&channel, self.rng.random_range(1..10));
        let Some(first) = letters.first() else {
            courier.channels.remove(&channel);
            return;
        };
        let own = self.keyspaces.iter().position(|it| *it == courier.shard.keyspace).unwrap();
        let (keyspace, source) = match first.to.scope() {
            Scope::Own => (self.keyspaces[own], ""),
            _ => (self.keyspaces[1 - own], NAMES[own]),
        };
        let target = keyspace.slot_of(&first.key);
        letters
            .truncate(letters.iter().take_while(|it| keyspace.slot_of(&it.key) == target).count());
        let mut deliver = Deliver::of(&letters, source).unwrap();
        letters.truncate(deliver.letters.len());
        let tracked = courier.channels.get_mut(&channel).unwrap();
        tracked.proposed = Some(self.step);
        let given_up = tracked.hold.take().filter(|_| self.rng.random());
        deliver.finality = given_up.as_ref().map(|hold| hold.finality(letters[0].number));
        self.summary.orders_of_deposed_couriers += u64::from(!courier.leads);
        let (courier, letters, proposed) = (courier.id, letters.into(), self.step);
        let attempt = Attempt { courier, channel, target, letters, proposed, given_up };
        self.propose(target, Order::Deliver(deliver), Some(attempt));
    }

    /// An empty receipt stands for any failure.
    pub(super) fn take_receipt(&mut self, attempt: Attempt, receipt: Receipt) {
        let Some(courier) = self.couriers.iter_mut().find(|it| it.id == attempt.courier) else {
            return;
        };
        let tracked = courier.channels.get_mut(&attempt.channel);
        let Some(tracked) = tracked.filter(|it| it.proposed == Some(attempt.proposed)) else {
            return;
        };
        tracked.hold = receipt.hold;
        let letters = &attempt.letters;
        if let Some(mut settle) = Settle::of(letters, receipt.outcomes) {
            settle.finality =
                attempt.given_up.as_ref().map(|hold| hold.finality(letters[0].number));
            tracked.proposed = Some(self.step);
            let attempt = Attempt { proposed: self.step, ..attempt };
            return self.propose(attempt.channel.0, Order::Settle(settle), Some(attempt));
        }
        let last = letters.last().unwrap();
        let settled =
            letters.get(receipt.passed as usize).map_or(last.number + 1, |next| next.number);
        tracked.proposed = None;
        tracked.channel.note_attempt(settled, last.number + 1);
        if tracked.channel.is_empty() {
            courier.channels.remove(&attempt.channel);
            self.propose(attempt.target, Order::Deliver(Deliver::release(last)), None);
        }
    }
}
