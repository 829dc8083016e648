//! Serves a follower: takes a mark, and streams the changes since its last one from the nodes' journals.
//!
//! Each slot's changes come from one node that has noted the slot in both marks, and has no gap between them. Both
//! notes are of confirmed cuts, so it does not matter which shard had the slot, or which node led that.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_proto::{
    message,
    v1::{self, CutOrder, PastOrder, past_order::Step},
};
use raft_kv_storage::{SlotRange, flattened, without};
use raft_lite::{Permit, RequestError, Tenant};

use super::{HistoryFront, MARKED_WITHIN, no_keyspace};
use crate::{ServiceError, agent::ranges_in, caller};

/// A node, and the order for its next page of changes.
type Source = (String, PastOrder);

/// The messages of `History.Follow`. It holds a page of changes and a long-read permit.
pub struct ChangeStream {
    front: Arc<HistoryFront>,
    /// The first message, until it is taken.
    mark: Option<v1::FollowedMark>,
    page: VecDeque<Bytes>,
    sources: Vec<Source>,
    _place: Permit,
}

impl HistoryFront {
    /// Marks a keyspace, and begins the stream of its changes.
    ///
    /// # Errors
    /// Those of [`Self::mark`], and if another keyspace has the name.
    pub async fn follow(
        self: Arc<Self>,
        request: v1::FollowRequest,
    ) -> Result<ChangeStream, ServiceError> {
        let v1::FollowRequest { keyspace, keyspace_id, follower, follows, copied_unix_ms, .. } =
            request;
        let access = self.access(&keyspace).await?;
        if follower == 0 {
            let limit = "a random number, not 0";
            let message = format!("follower has to be {limit}");
            return Err(ServiceError::invalid("follower", limit, &message));
        }
        let id = access.current.ok_or_else(|| no_keyspace(&access.name))?;
        if id.0 != keyspace_id {
            let name = access.name;
            let message = format!(
                "keyspace {name} was deleted, and another one has its name: follow that one into a \
                 new folder"
            );
            return Err(ServiceError::NoKeyspace { name, message });
        }
        let space = self.routing.table().keyspace(id)?.keyspace;
        self.backups.check_stranger(space).await?;
        let place = self.admission.long_reads.take_for(Tenant(id.0), 1);
        let place = place.ok_or_else(|| ServiceError::of_bound(Bound::LongReads))?;
        let terms = CutOrder { follower, follows, copied_unix_ms, ..CutOrder::default() };
        let taken = self.mark_with(id, terms, caller::in_time(MARKED_WITHIN)).await?;
        let order = PastOrder {
            step: Step::Trail.into(),
            keyspace: Some(id.0),
            mark: taken.cut,
            follower,
            follows,
            ..PastOrder::default()
        };
        let (mark, sources) = self.gather(&order, space.slots).await?;
        let page = VecDeque::new();
        Ok(ChangeStream { front: self, mark: Some(mark), page, sources, _place: place })
    }

    /// Describes a mark, and finds nodes with its changes. It waits for no further node once it has enough.
    async fn gather(
        &self,
        order: &PastOrder,
        slots: u32,
    ) -> Result<(v1::FollowedMark, Vec<Source>), ServiceError> {
        let (nodes, mut reports) = (self.nodes(), FuturesUnordered::new());
        for (place, node) in nodes.iter().enumerate() {
            reports.push(self.ask(node, order.clone()).map(move |report| (place, report)));
        }
        let mut unchained = ranges_in(&[0, slots]);
        let (mut mark, mut shards, mut sources) = (None, BTreeMap::new(), Vec::new());
        while let Some((place, report)) = reports.next().await {
            let mut report = report.unwrap_or_default();
            mark = mark.or(report.marks.pop());
            for shard in report.shards {
                let shard = v1::ShardPosition::decode(shard).map_err(malformed)?;
                shards.insert(shard.group, shard);
            }
            let left = without(&unchained, &ranges_in(&report.unbroken_bounds));
            let own: Vec<SlotRange> = without(&unchained, &left);
            if !own.is_empty() {
                let (step, slot_bounds) = (Step::Changes.into(), flattened(&own));
                sources
                    .push((nodes[place].clone(), PastOrder { step, slot_bounds, ..order.clone() }));
            }
            unchained = left;
            if (unchained.is_empty() || order.follows == 0) && count_slots(&shards) == slots {
                break;
            }
        }
        let Some(note) = mark.filter(|_| count_slots(&shards) == slots) else {
            return Err(unavailable("the nodes that have the new moment do not answer".to_owned()));
        };
        let feature_level = self.meta.level().number();
        let with_level = |shard| message!(v1::ShardPosition { feature_level, ..shard });
        let mark = message!(v1::FollowedMark {
            id: note.id,
            unix_ms: note.unix_ms,
            is_continued: unchained.is_empty(),
            slots,
            max_rate: note.max_rate,
            max_bytes: note.max_bytes,
            events: note.events,
            shards: shards.into_values().map(with_level).collect(),
        });
        sources.retain(|_| mark.is_continued);
        Ok((mark, sources))
    }
}

impl ChangeStream {
    /// The next message; none after the last.
    ///
    /// # Errors
    /// If this node is stopping, or one of the journals can no longer be read.
    pub async fn next(&mut self) -> Result<Option<v1::FollowResponse>, ServiceError> {
        if self.front.admission.is_stopping() {
            return Err(unavailable(RequestError::Stopping.to_string()));
        }
        if self.mark.is_none() && self.page.is_empty() {
            let Some((node, order)) = self.sources.pop() else { return Ok(None) };
            let Some(report) = self.front.ask(&node, order.clone()).await else {
                return Err(unavailable(format!(
                    "node {node} has not sent the changes in its journal"
                )));
            };
            self.page = report.changes.into();
            if let Some(read_bytes) = report.read_bytes {
                self.sources.push((node, PastOrder { read_bytes, ..order }));
            }
        }
        let block = self.page.pop_front().unwrap_or_default();
        let mut response = v1::FollowResponse::decode(block).map_err(malformed)?;
        response.mark = self.mark.take();
        response.is_last = self.page.is_empty() && self.sources.is_empty();
        Ok(Some(response))
    }
}

fn count_slots(shards: &BTreeMap<u64, v1::ShardPosition>) -> u32 {
    shards.values().flat_map(|shard| &shard.slots).map(|range| range.end - range.start).sum()
}

fn unavailable(reason: String) -> ServiceError {
    ServiceError::ShardUnavailable { shard: String::new(), reason }
}

fn malformed(error: prost::DecodeError) -> ServiceError {
    ServiceError::Internal(format!("another node's answer is malformed: {error}"))
}
