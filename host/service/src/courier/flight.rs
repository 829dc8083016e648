//! One flight: reads the oldest letters of some channels, delivers them in one proposal, and settles them in another.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use raft_kv_engine::ShardReader;
use raft_kv_proto::FeatureLevel;
use raft_kv_storage::Slot;
use raft_kv_topology::{
    mail::{Deliver, Letter, Order, Outcome, Scope, Settle, WINDOW},
    meta::Grantee,
};
use tokio::{sync::OwnedSemaphorePermit, time::sleep};

use super::{
    Trouble,
    plan::{Flight, Parcel, Release},
    proposing::{Passage, Stage},
    shard::Courier,
    turns::Turns,
};
use crate::{KeyspaceId, KeyspaceRoute, ShardRoute};

/// A flight reads no further letter after this many bytes.
const FLIGHT_BYTES: usize = 1 << 20;
/// What a letter takes in memory besides its contents.
const LETTER_BYTES: usize = 512;
/// The budget's price of a letter's contents.
const NANOS_PER_BYTE: u64 = 10;
/// Outcomes up to this size stay in their mark until the channel's next delivery.
const UNRELEASED_BYTES: usize = 128;
/// A flight rests this long for each letter that found no room, which bounds the trials at its target.
const REST_PER_REFUSAL: Duration = Duration::from_millis(3);

impl Courier {
    pub(super) async fn fly(&self, mut flight: Flight) {
        let result = self.carry(&mut flight).await;
        self.desk.plan.lock().land(flight, result);
    }

    async fn carry(&self, flight: &mut Flight) -> Result<(), String> {
        let memory = self.read_letters(flight).await?;
        let target = if flight.to.scope() == Scope::Runner {
            let Turns { settles, recalling } = self.take_turns(flight).await?;
            let settles = settles.into_iter().map(|(place, settle)| (place, settle, None));
            self.settle(flight, settles.collect()).await?;
            let calls = &self.desk.plan.lock().calls;
            recalling.into_iter().for_each(|(slot, from)| calls.wake_sender(slot, &from));
            self.desk.keyspace
        } else {
            let space = self.target_of(flight)?;
            let Some(route) = self.address(flight, &space)? else { return Ok(()) };
            let settles = self.deliver(flight, &space, &route).await?;
            self.settle(flight, settles).await?;
            space.keyspace.id
        };
        drop(memory);
        let letters = flight.parcels.iter().flat_map(|parcel| &parcel.letters[..parcel.ended]);
        let bytes: u64 = letters.clone().map(Letter::size).sum();
        let hops: Vec<u32> = letters.map(|letter| letter.hops).collect();
        for parcel in &mut flight.parcels {
            parcel.letters.truncate(parcel.ended + 1);
            parcel.letters.iter_mut().for_each(|letter| *letter = outline(letter));
        }
        let held = flight.parcels.iter_mut().filter_map(|parcel| {
            Some((parcel.progress.holds.as_deref_mut()?, parcel.window.range.end - 1))
        });
        self.judge(held.collect(), target).await;
        self.charge(&hops, flight.fuel + NANOS_PER_BYTE * bytes);
        self.pace(&hops).await;
        let refused = flight.parcels.iter().filter(|it| lacks_room(it.trouble.as_ref())).count();
        if refused > 0 {
            sleep(REST_PER_REFUSAL * refused as u32).await;
        }
        Ok(())
    }

    /// Fills the first parcels. The permits stand for their memory.
    pub(super) async fn read_letters(
        &self,
        flight: &mut Flight,
    ) -> Result<[Option<OwnedSemaphorePermit>; 2], String> {
        let node = &self.node;
        let share = node.memory_shares.of(self.desk.keyspace);
        let share = share.acquire_many_owned(FLIGHT_BYTES as u32).await;
        let memory = Arc::clone(&node.memory).acquire_many_owned(FLIGHT_BYTES as u32).await;
        let wish = |it: &Parcel| (it.id.clone(), it.window.clone(), flight.most_of(it));
        let wanted: Vec<_> = flight.parcels.iter().map(wish).collect();
        let most_bytes = if flight.is_probe { FLIGHT_BYTES / 16 } else { FLIGHT_BYTES };
        let (mut left, mut bytes) = (flight.most_letters, 0);
        let read = move |reader: &ShardReader| {
            let mut found = Vec::new();
            for ((slot, channel), window, most) in wanted {
                if left == 0 || bytes >= most_bytes {
                    break;
                }
                let most = (left.min(most), most_bytes - bytes);
                let (letters, rest) = reader.letters((slot, &channel), &window, most)?;
                left -= letters.len();
                bytes += letters.iter().map(|it| LETTER_BYTES + it.size() as usize).sum::<usize>();
                found.push((letters, rest));
            }
            Ok((found, bytes))
        };
        let (found, bytes) = node.read(self.desk.group, read).await?;
        for (parcel, found) in flight.parcels.iter_mut().zip(found) {
            (parcel.letters, parcel.rest) = found;
        }
        Ok([share, memory].map(|permit| permit.ok()?.split(bytes.min(FLIGHT_BYTES))))
    }

    fn target_of(&self, flight: &Flight) -> Result<Arc<KeyspaceRoute>, String> {
        let (name, table) = (&flight.to.name, self.node.routing.table());
        let id = self.keyspace_of(&flight.to).ok_or_else(|| {
            format!("there is no keyspace {name}: create and grant it, or drop the messages")
        })?;
        self.check_grant(&Grantee::Keyspace(id), name)?;
        table.keyspace(id).cloned().map_err(|error| error.to_string())
    }

    /// Keeps of each parcel the first letters with one target slot, if that is in the flight's shard. Gives the
    /// shard if any letter is left.
    fn address(
        &self,
        flight: &mut Flight,
        space: &KeyspaceRoute,
    ) -> Result<Option<Arc<ShardRoute>>, String> {
        let (table, keyspace) = (self.node.routing.table(), space.keyspace);
        let (mut found, mut refusal) = (None, None);
        for parcel in &mut flight.parcels {
            let Some(first) = parcel.letters.first() else { continue };
            let slot = keyspace.slot_of(&first.key);
            parcel.progress.target = Some(keyspace.relative(slot));
            let holder = table.holder(keyspace.id, slot).ok().map(|route| route.group);
            if holder != flight.shard || (flight.is_probe && found.is_some()) {
                parcel.cut(0);
                continue;
            }
            let route = table.owner(keyspace.id, slot).map_err(|error| error.to_string())?;
            if route.is_paused {
                return Err(table.pause_notice(keyspace.id).unwrap_or_default());
            }
            let is_foreign = keyspace.id != self.desk.keyspace;
            if is_foreign && space.is_full {
                parcel.cut(1);
            }
            // Letters that wait for room must not use up the rate of the consumers who make it.
            let is_paid = lacks_room(parcel.progress.trouble.as_ref());
            let mut is_within_rate = || {
                if refusal.is_none() && is_foreign && !is_paid {
                    refusal = space.charge_rate(Instant::now).err();
                }
                refusal.is_none()
            };
            let run =
                parcel.letters.iter().take_while(|it| keyspace.slot_of(&it.key) == slot).count();
            if run < parcel.letters.len() || parcel.progress.run.is_some() {
                parcel.progress.run = Some(run);
            }
            parcel.cut((0..run).take_while(|_| is_within_rate()).count());
            found = found.or((!parcel.letters.is_empty()).then_some(route));
        }
        match (found, refusal) {
            (None, Some(refusal)) => Err(refusal.to_string()),
            _ => Ok(found.cloned()),
        }
    }

    /// Gives the places of the parcels that have outcomes, with their target slots and orders.
    async fn deliver(
        &self,
        flight: &mut Flight,
        space: &KeyspaceRoute,
        route: &ShardRoute,
    ) -> Result<Vec<(usize, Settle, Option<Target>)>, String> {
        let (source, passage) = match space.keyspace.id == self.desk.keyspace {
            true => ("".into(), Passage::Own),
            false => (self.own_name()?, Passage::Foreign),
        };
        let keeps_long_answers = self.node.meta.level() >= FeatureLevel::DEFAULTS;
        let order = |(place, parcel): (usize, &Parcel)| {
            let mut deliver = Deliver::of(&parcel.letters, &source)?;
            deliver.keeps_long_answers =
                keeps_long_answers && parcel.letters.iter().any(|letter| letter.is_step);
            (deliver.finality, deliver.was_held) =
                Stage::Deliver.terms(parcel.progress.holds.as_deref());
            Some((place, (space.keyspace.slot_of(&parcel.letters[0].key), Order::Deliver(deliver))))
        };
        let (places, orders): (Vec<_>, Vec<_>) =
            flight.parcels.iter().enumerate().filter_map(order).unzip();
        let receipts = self.propose(route, &orders, passage).await?;
        let mut settles = Vec::new();
        for ((place, (slot, _)), answer) in places.into_iter().zip(orders).zip(receipts) {
            let Parcel { letters, progress, trouble, .. } = &mut flight.parcels[place];
            let receipt;
            (receipt, *trouble) = Stage::Deliver.read(answer, &mut progress.holds);
            flight.fuel += receipt.fuel;
            let kept: usize = receipt.outcomes.iter().map(|it| 8 + it.data.len()).sum();
            let to_release = (kept > UNRELEASED_BYTES).then_some((space.keyspace.id, slot));
            let outcomes = letters.iter().zip(receipt.outcomes).map(for_sender).collect();
            settles.extend(Settle::of(letters, outcomes).map(|it| (place, it, to_release)));
        }
        Ok(settles)
    }

    async fn settle(
        &self,
        flight: &mut Flight,
        settles: Vec<(usize, Settle, Option<Target>)>,
    ) -> Result<(), String> {
        let (mut places, mut orders, mut passage) = (Vec::new(), Vec::new(), Passage::Free);
        let is_foreign = self.keyspace_of(&flight.to) != Some(self.desk.keyspace);
        for (place, mut settle, to_release) in settles {
            let Parcel { id, letters, progress, .. } = &flight.parcels[place];
            (settle.finality, settle.was_held) = Stage::Settle.terms(progress.holds.as_deref());
            if is_foreign && letters.iter().any(|letter| !letter.token.is_empty()) {
                passage = Passage::Own;
            }
            places.push((place, to_release));
            orders.push((id.0, Order::Settle(settle)));
        }
        let answers = self.propose(&*self.own_route()?, &orders, passage).await?;
        for ((place, to_release), answer) in places.into_iter().zip(answers) {
            let parcel = &mut flight.parcels[place];
            let (receipt, trouble) = Stage::Settle.read(answer, &mut parcel.progress.holds);
            flight.fuel += receipt.fuel;
            parcel.trouble = trouble.or(parcel.trouble.take());
            parcel.ended = parcel.letters.len().min(receipt.passed as usize);
            let last = to_release.zip(parcel.letters[..parcel.ended].last());
            parcel.release = last.map(|((id, slot), last)| (id, slot, Deliver::release(last)));
        }
        Ok(())
    }

    /// Tries once to free the outcomes of idle channels. Otherwise their next delivery does.
    pub(super) async fn release(&self, releases: Vec<Release>) {
        let (table, mut by_shard) = (self.node.routing.table(), BTreeMap::new());
        for (keyspace, slot, deliver) in releases {
            if let Ok(route) = table.owner(keyspace, slot) {
                let (_, orders) = by_shard.entry(route.group).or_insert((route, Vec::new()));
                orders.push((slot, Order::Deliver(deliver)));
            }
        }
        for (route, orders) in by_shard.into_values() {
            for part in orders.chunks(WINDOW) {
                if self.propose(route, part, Passage::Free).await.is_err() {
                    break;
                }
            }
        }
    }
}

/// The slot that keeps a channel's outcomes.
type Target = (KeyspaceId, Slot);

fn lacks_room(trouble: Option<&Trouble>) -> bool {
    trouble.is_some_and(|trouble| trouble.lacks_room)
}

/// Without a callback, a failure becomes a dead letter, which only operators read.
fn for_sender((letter, outcome): (&Letter, Outcome)) -> Outcome {
    match letter.token.is_empty() {
        true => outcome,
        false if letter.is_step => outcome.for_step(),
        false => outcome.without_internals(),
    }
}

/// What the plan needs of a letter, without the memory of its row.
fn outline(letter: &Letter) -> Letter {
    let mut outline = Letter::default();
    (outline.number, outline.sent_ms) = (letter.number, letter.sent_ms);
    outline
}
