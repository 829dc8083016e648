//! Takes the snapshots of a scan, here and on other nodes, until they [agree](crate::moments).

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Instant,
};

use bytes::Bytes;
use futures::future::try_join_all;
use raft_kv_engine::ShardReader;
use raft_kv_proto::{
    routing_key,
    v1::{ReadPosition, ScanShardRequest},
};
use raft_kv_storage::Slot;
use raft_kv_topology::{EventMode, Keyspace};
use raft_lite::{GroupId, Rejection, RequestError};

use super::{KvFront, LocalScan, Part, ScanRequest, Source, deadlines::Deadlines};
use crate::{
    Consistency, ServiceError,
    admission::{Answers, ScanCounting},
    moments::{Agreement, continues, position_of, state_of},
    proposals::MovedOn,
    retry::backoff,
    routing::ShardRoute,
};

/// A shard and those of its slots that are scanned.
type Routed = (Arc<ShardRoute>, Vec<Slot>);

/// The parts of a scan, their state, and their resume token.
type Opened = (Vec<Part>, Bytes, String);

/// The snapshot of a local replica.
pub(super) struct Snapshot {
    reader: ShardReader,
    /// As the routing table has it: the record of a shard of `default` lacks the number of slots.
    keyspace: Keyspace,
    slots: Vec<Slot>,
    position: ReadPosition,
    /// The Unix time from which its TTLs count.
    unix_ms: u64,
}

impl Part {
    pub(super) fn here(request: &ScanRequest, snapshots: Vec<Snapshot>, answers: &Answers) -> Self {
        let positions = snapshots.iter().map(|snapshot| snapshot.position).collect();
        let deadlines = snapshots.first().filter(|_| request.one_moment).map(|first| {
            Deadlines::new(first.keyspace, snapshots.iter().map(|one| one.unix_ms).collect())
        });
        let shards = snapshots.into_iter().map(|one| (one.reader, one.slots)).collect();
        let scan = LocalScan::new(request.clone(), shards, deadlines, answers);
        Part { positions, ..Part::new(Source::Here(Some(Box::new(scan))), answers) }
    }
}

impl KvFront {
    /// Takes snapshots of all scanned shards. Retries if a shard changes meanwhile.
    pub(super) async fn open_parts(
        &self,
        request: &ScanRequest,
        counting: &mut ScanCounting,
    ) -> Result<Opened, ServiceError> {
        let deadline = Instant::now() + self.admission.limits.timeout;
        self.admission.answers.room(deadline).await?;
        let mut pauses = backoff();
        loop {
            match self.open_together(request, counting, deadline).await {
                Err(error) if error.is_passing() && Instant::now() < deadline => {
                    pauses.wait().await;
                }
                opened => return opened,
            }
        }
    }

    async fn open_together(
        &self,
        request: &ScanRequest,
        counting: &mut ScanCounting,
        deadline: Instant,
    ) -> Result<Opened, ServiceError> {
        let agreement =
            if request.one_moment { Agreement::AllWrites } else { Agreement::Transactions };
        let (mut search, mut keeps_time) = (self.moments.search(request.keyspace, deadline), false);
        loop {
            let routes = self.routes_of(request)?;
            counting.set_shards(routes.iter().map(|(route, _)| route));
            search.begin(routes.iter().map(|(route, _)| route), agreement);
            let parts = self.open_each(&routes, request, keeps_time).await?;
            if request.consistency == Consistency::Stale {
                return Ok((parts, Bytes::new(), String::new()));
            }
            let positions = Vec::from_iter(parts.iter().flat_map(|part| &part.positions).copied());
            if request.one_moment && positions.len() < routes.len() {
                return Err(conflict(
                    "a shard is on a node of 0.3.0, which cannot scan at one moment: upgrade all nodes",
                ));
            }
            if !request.state.is_empty() {
                return match continues(&request.state, &positions, agreement) {
                    true => Ok((parts, request.state.clone(), String::new())),
                    false => Err(lost_state(agreement)),
                };
            }
            let has_one_slot = matches!(&routes[..], [(_, slots)] if slots.len() == 1);
            if has_one_slot || search.accepts(&positions) {
                let token = self.resume_token(request, &routes, &positions)?;
                return Ok((parts, state_of(&positions), token));
            }
            drop(parts);
            search.prepare_retry().await?;
            // The entry that advances a shard's time would wait for the end of a pause.
            keeps_time = request.one_moment;
        }
    }

    /// The token for the events after the snapshots of one moment. It is empty for other scans, and without events.
    fn resume_token(
        &self,
        request: &ScanRequest,
        routes: &[Routed],
        positions: &[ReadPosition],
    ) -> Result<String, ServiceError> {
        let id = request.keyspace;
        if !request.one_moment || self.routing.table().keyspace(id)?.events == EventMode::Off {
            return Ok(String::new());
        }
        let shown = BTreeMap::from_iter(positions.iter().map(|at| (at.group, at.shown_index)));
        let mut indexes = Vec::new();
        for (route, slots) in routes {
            let lost = || ServiceError::Internal("a scan lacks a shard's position".to_owned());
            let index = *shown.get(&route.group.0).ok_or_else(lost)?;
            indexes.extend(slots.iter().map(|slot| (*slot, index)));
        }
        Ok(self.issuer.after(indexes.into_iter(), id))
    }

    async fn open_each(
        &self,
        routes: &[Routed],
        request: &ScanRequest,
        keeps_time: bool,
    ) -> Result<Vec<Part>, ServiceError> {
        let answers = &self.admission.answers.for_one_answer();
        let (mut here, mut elsewhere) = (Vec::new(), Vec::new());
        for routed in routes {
            let (route, slots) = routed;
            match self.routing.is_elsewhere(route) {
                false => here.push(self.local_part(route, slots, request, keeps_time)),
                true => elsewhere.push(self.remote_part(routed, request, keeps_time, answers)),
            }
        }
        let local = try_join_all(here).await?;
        let mut parts = try_join_all(elsewhere).await?;
        if !local.is_empty() {
            let mut part = Part::here(request, local, answers);
            if let Source::Here(Some(scan)) = &mut part.source
                && !request.after.is_empty()
            {
                self.paging.resume(scan);
            }
            parts.push(part);
        }
        Ok(parts)
    }

    /// The shards that a scan runs over, each with the slots in question.
    fn routes_of(&self, request: &ScanRequest) -> Result<Vec<Routed>, ServiceError> {
        let table = self.routing.table();
        let keyspace = table.keyspace(request.keyspace)?.keyspace;
        let slots: Vec<Slot> = match tagged_slot(&request.prefix, keyspace) {
            Some(slot) => vec![slot],
            None => keyspace.range().slots().collect(),
        };
        let mut routes: BTreeMap<GroupId, Routed> = BTreeMap::new();
        for slot in slots {
            let route = table.owner(keyspace.id, slot)?;
            let new = || (Arc::clone(route), Vec::new());
            routes.entry(route.group).or_insert_with(new).1.push(slot);
        }
        for (route, _) in routes.values() {
            route.check_is_kv()?;
        }
        Ok(routes.into_values().collect())
    }

    pub(super) async fn local_part(
        &self,
        route: &ShardRoute,
        slots: &[Slot],
        request: &ScanRequest,
        keeps_time: bool,
    ) -> Result<Snapshot, ServiceError> {
        let options = request.options();
        let moved_on = MovedOn::load(route);
        let open = || self.router.reads.reader_of_slots(route, slots, request.consistency, options);
        let mut moved_on_ms = route.moved_on_ms.load(Ordering::Acquire);
        let mut reader = open().await?;
        let mut position = position_of(&reader);
        if request.consistency == Consistency::Linearizable
            && !keeps_time
            && self.router.proposals.lags(reader.time_ms(), moved_on).await
            && !reader.has_no_deadlines()
        {
            // Advance the time before the first pair, because a scan keeps its snapshot.
            let expiring;
            (reader, expiring) = self.is_expiring(route, reader, slots).await?;
            if expiring {
                self.router.proposals.move_time_on(route, options).await?;
                moved_on_ms = route.moved_on_ms.load(Ordering::Acquire);
                reader = open().await?;
                position = position_of(&reader);
            }
        }
        if !slots.iter().all(|slot| reader.owns(*slot)) {
            return Err(ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name));
        }
        // A shard's time that stays behind when it is advanced would make live keys look expired.
        let unix_ms = reader.time_ms().max(moved_on_ms);
        let keyspace = self.routing.table().keyspace(route.keyspace)?.keyspace;
        Ok(Snapshot { reader, keyspace, slots: slots.to_vec(), position, unix_ms })
    }

    async fn remote_part(
        &self,
        (route, slots): &Routed,
        request: &ScanRequest,
        keeps_time: bool,
        answers: &Answers,
    ) -> Result<Part, ServiceError> {
        let passing = || ServiceError::of_rejection(Rejection::SlotNotOwned, &route.name);
        let node = self
            .routing
            .leader_of(route)
            .or_else(|| self.routing.anybody(route))
            .ok_or_else(passing)?;
        let asked = ScanShardRequest {
            hello: None,
            group: route.group.0,
            slots: slots.iter().map(|slot| slot.0).collect(),
            prefix: request.prefix.clone(),
            after: request.after.clone(),
            limit: request.limit.unwrap_or(0),
            stale: request.consistency == Consistency::Stale,
            timeout_ms: request.timeout_ms(),
            with_deadlines: request.one_moment,
            keeps_time,
        };
        let pages = self.network.scan_shard(node, asked).await.map_err(|error| {
            route.forget_leader();
            if !matches!(error, RequestError::Overloaded) {
                return passing();
            }
            // The other node has counted the bound, and does not say which it was.
            let bounds = "answer-bytes, long-reads or max-incoming-bytes";
            let resource = format!("a replica of shard {} is busy ({bounds})", route.name);
            ServiceError::exhausted(resource)
        })?;
        let mut part = Part::new(Source::Elsewhere(Box::new(pages)), answers);
        if request.consistency == Consistency::Linearizable {
            // The first page has the position.
            part.fill(&self.admission, self.admission.deadline(request.options())).await?;
        }
        Ok(part)
    }
}

fn conflict(message: &str) -> ServiceError {
    ServiceError::Conflict { message: message.to_owned() }
}

fn lost_state(agreement: Agreement) -> ServiceError {
    conflict(match agreement {
        Agreement::Transactions => {
            "the scan was interrupted, and the rest may have a part of a later transaction: scan again \
             from the start, or after the last key if that does not matter"
        }
        Agreement::AllWrites => {
            "the read of one moment was interrupted, and keys may have been written since: start it \
             again. If a proxy limits the time of a stream, connect past it, or use `backup create`"
        }
    })
}

/// The one slot that a prefix's keys lie in, if it holds a whole tag.
fn tagged_slot(prefix: &[u8], keyspace: Keyspace) -> Option<Slot> {
    let tagged = routing_key(prefix).len() < prefix.len();
    tagged.then(|| keyspace.slot_of(prefix))
}
