//! Finds messages at a shard's leader, whose courier knows why they wait.
//!
//! The messages between nodes must keep their tags.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use prost::Message;
use raft_kv_engine::ShardReader;
use raft_kv_proto::v1::{OutboxMessage, OutboxOrder};
use raft_kv_storage::Slot;
use raft_kv_topology::mail::{
    DEAD_LETTERS, DeadLetter, Letter, Mend, MendAction, OUTBOX, dead_key, letter_key,
};
use raft_lite::{GroupId, RequestError};

use super::{PAGE_BYTES, WAITING, filter::Filter, unavailable, view};
use crate::{CallOptions, Consistency, Couriers, part::part};

/// A search ends once it has read this much. A row or a slot counts as at least `ROW_BYTES`.
const READ_BYTES: usize = 16 << 20;
const ROW_BYTES: usize = 1 << 10;

/// Where a search goes on.
#[derive(Clone, Message)]
pub(super) struct Place {
    /// Counted within the keyspace.
    #[prost(uint32, tag = "1")]
    pub(super) slot: u32,
    #[prost(bytes = "vec", tag = "2")]
    row: Vec<u8>,
    /// The slot's newest letter when the search reached it. Later ones are left out, so that a retry of all
    /// ends even if they die again.
    #[prost(uint64, optional, tag = "3")]
    last: Option<u64>,
}

impl Place {
    pub(super) fn at(slot: u32) -> Self {
        Place { slot, ..Place::default() }
    }

    /// Whether a search has ended here because it was full.
    pub(super) fn is_within_slot(&self) -> bool {
        !self.row.is_empty()
    }
}

#[derive(Message)]
pub(super) struct Search {
    #[prost(message, required, tag = "1")]
    pub(super) from: Place,
    #[prost(uint32, tag = "2")]
    pub(super) end_slot: u32,
    /// Only this letter.
    #[prost(uint64, optional, tag = "3")]
    pub(super) number: Option<u64>,
    #[prost(bool, tag = "4")]
    pub(super) takes_dead: bool,
    #[prost(bool, tag = "5")]
    pub(super) takes_waiting: bool,
    /// `KIND:NAME`, or empty for any.
    #[prost(string, tag = "6")]
    pub(super) destination: String,
    #[prost(uint32, tag = "7")]
    pub(super) limit: u32,
    /// Whether back-offs end: those of the calls that are found, and the channels' once in a pass over all slots.
    #[prost(bool, tag = "8")]
    pub(super) hurries: bool,
    #[prost(message, required, tag = "9")]
    pub(super) filter: Filter,
}

#[derive(Message)]
pub(super) struct Found {
    #[prost(message, repeated, tag = "1")]
    pub(super) items: Vec<Item>,
    #[prost(message, required, tag = "2")]
    pub(super) next: Place,
}

#[derive(Message)]
pub(super) struct Item {
    #[prost(message, required, tag = "1")]
    pub(super) message: OutboxMessage,
    /// Counted within the cluster.
    #[prost(uint32, tag = "2")]
    pub(super) slot: u32,
    /// Names the letter. The caller sets its action.
    #[prost(message, required, tag = "3")]
    pub(super) mend: Mend,
    #[prost(bool, tag = "4")]
    pub(super) has_callback: bool,
    /// The letter's token and its whole sender, if the filter selects failed steps.
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) token: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) sender: Bytes,
}

part! {
    /// Searches the outboxes of the shards that this node leads.
    pub(crate) struct OutboxSearch {
        uses raft, routing, admission, reads, couriers;
    }
}

impl OutboxSearch {
    pub(in crate::agent) async fn search_outbox_here(
        &self,
        order: OutboxOrder,
    ) -> Result<Bytes, RequestError> {
        let group = GroupId(order.group);
        if !self.raft.leads(group) {
            return Err(RequestError::NotLeader { leader: self.raft.leader(group) });
        }
        let search = Search::decode(order.search).map_err(unavailable)?;
        let (route, hurries) = (self.routing.route_of(group)?, search.hurries);
        let reader = self.reads.reader(&route, Consistency::Linearizable, CallOptions::default());
        let reader = reader.await.map_err(unavailable)?;
        let slot = Slot(reader.shard().keyspace.first.0.saturating_add(search.from.slot));
        let enters_shard = search.from.last.is_none()
            && reader.shard().slots.iter().flat_map(|range| range.slots()).next() == Some(slot);
        let is_by_id = search.number.is_some();
        let hurries_all = !is_by_id && search.destination.is_empty() && search.filter.is_empty();
        let table = self.routing.table();
        let scan = Scan {
            couriers: Arc::clone(&self.couriers),
            group,
            keyspace: Arc::clone(&table.keyspace(route.keyspace).map_err(unavailable)?.name),
            now_ms: self.routing.time_of(&route),
            search,
            items: Vec::new(),
            read_bytes: 0,
            found_bytes: 0,
        };
        let found = self.admission.run_long_for(reader.tenant(), move || scan.run(&reader));
        let found = found.await.map_err(unavailable)??;
        if hurries {
            let waiting = found.items.iter().filter(|item| item.message.state == WAITING);
            let waiting = Vec::from_iter(waiting.map(|item| (Slot(item.slot), item.mend.number)));
            let is_due = if is_by_id { !waiting.is_empty() } else { enters_shard };
            match hurries_all {
                true if is_due => self.couriers.hurry(group),
                true => {}
                false => self.couriers.hurry_some(group, &waiting, is_due),
            }
        }
        Ok(found.encode_to_vec().into())
    }
}

/// A search under way. `search.from` advances.
struct Scan {
    couriers: Arc<Couriers>,
    group: GroupId,
    keyspace: Arc<str>,
    now_ms: u64,
    search: Search,
    items: Vec<Item>,
    read_bytes: usize,
    found_bytes: usize,
}

impl Scan {
    /// Goes on until it is full, or reaches a slot of another shard.
    fn run(mut self, reader: &ShardReader) -> Result<Found, RequestError> {
        let slot_of =
            |place: &Place| Slot(reader.shard().keyspace.first.0.saturating_add(place.slot));
        if !reader.owns(slot_of(&self.search.from)) {
            return Err(unavailable("it has just given a slot to another shard"));
        }
        while self.search.from.slot < self.search.end_slot && self.read_bytes < READ_BYTES {
            let slot = slot_of(&self.search.from);
            if !reader.owns(slot) || self.scan_slot(reader, slot)?.is_break() {
                break;
            }
            self.read_bytes += ROW_BYTES;
            self.search.from = Place::at(self.search.from.slot + 1);
        }
        Ok(Found { items: self.items, next: self.search.from })
    }

    fn scan_slot(
        &mut self,
        reader: &ShardReader,
        slot: Slot,
    ) -> Result<ControlFlow<()>, RequestError> {
        let head = reader.mail_head(slot).map_err(unavailable)?;
        self.search.from.last.get_or_insert(head.last);
        let (dead, waiting) = (
            self.search.takes_dead && head.dead > 0,
            self.search.takes_waiting && head.waiting() > 0,
        );
        let mut ranges = Vec::new();
        if let Some(number) = self.search.number {
            let only = |key: Vec<u8>| [key.clone(), [key, vec![0]].concat()];
            ranges.extend(dead.then(|| only(dead_key(number))));
            if waiting {
                let channels = reader.channels(slot).map_err(unavailable)?;
                ranges
                    .extend(channels.iter().map(|(channel, _)| only(letter_key(channel, number))));
            }
        } else {
            ranges.extend(dead.then(|| DEAD_LETTERS.map(<[u8]>::to_vec)));
            ranges.extend(waiting.then(|| OUTBOX.map(<[u8]>::to_vec)));
        }
        for [start, end] in ranges {
            let start = start.max(self.search.from.row.clone());
            let mut flow = Ok(ControlFlow::Continue(()));
            let scanned = reader.scan_mail(slot, &start, Some(&end), &mut |key, value| {
                flow = self.take(slot, key, value);
                flow.clone().unwrap_or(ControlFlow::Break(()))
            });
            scanned.map_err(unavailable)?;
            if flow.map_err(unavailable)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn take(
        &mut self,
        slot: Slot,
        key: &[u8],
        value: &[u8],
    ) -> Result<ControlFlow<()>, prost::DecodeError> {
        let Search { from, destination, limit, filter, .. } = &mut self.search;
        let is_full = self.items.len() >= *limit as usize || self.found_bytes >= PAGE_BYTES;
        if is_full || self.read_bytes >= READ_BYTES {
            from.row = key.to_vec();
            return Ok(ControlFlow::Break(()));
        }
        self.read_bytes += value.len().max(ROW_BYTES);
        let (mut message, letter) = if key.starts_with(DEAD_LETTERS[0]) {
            let dead = DeadLetter::decode(value)?;
            (view::of_dead(&dead, &self.keyspace), dead.letter)
        } else {
            let letter = Letter::decode(value)?;
            let mut message = view::of_letter(&letter, &self.keyspace);
            if let Some(trouble) = self.couriers.trouble(self.group, slot, &letter) {
                (message.error, message.attempts) = (view::cut(&trouble.error), trouble.attempts);
            }
            (message, letter)
        };
        let is_wanted = destination.is_empty()
            || destination.split_once(':') == Some((&*message.kind, &*message.destination));
        if is_wanted && filter.takes(&letter, &message) && Some(letter.number) <= from.last {
            message.id = format!("{}-{}", from.slot, letter.number);
            message.age_ms = self.now_ms.saturating_sub(letter.sent_ms);
            let [token, sender] = [&letter.token, &letter.from]
                .map(|part| if filter.only_failed_steps { part.clone() } else { Bytes::new() });
            self.found_bytes += message.encoded_len() + token.len() + sender.len();
            self.items.push(Item {
                message,
                slot: slot.0,
                mend: Mend::of(&letter, MendAction::Retry),
                has_callback: !letter.token.is_empty(),
                token,
                sender,
            });
        }
        Ok(ControlFlow::Continue(()))
    }
}
