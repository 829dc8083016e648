//! Reading a shard for a backup: one linearizable snapshot of this node's replica, as a paced stream.
//!
//! Slots in requests and responses are relative to the call's keyspace. A group never changes its keyspace,
//! so one look-up of the group keeps a call inside it, even if the slots are reused meanwhile.

mod all_shards;
mod cut;
mod forward;
mod replace;
mod restore;
mod resume;

use std::{
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use raft_kv_common::bounds::Bound;
use raft_kv_engine::{QueryError, RowBlock, RowKind, ShardReader, ShardRows, plugin_id};
use raft_kv_pacing::TokenBucket;
use raft_kv_proto::{
    FeatureLevel, message,
    rows::{BLOCK_BYTES, Digest, MAIL_MARK, split_mail_mark},
    v1,
};
use raft_kv_sandbox::ModuleHash;
use raft_kv_storage::{ShardDescriptor, Slot, SlotRange};
use raft_kv_topology::{Keyspace, PluginId, meta::Table};
use raft_kv_users::Role;
use raft_lite::{GroupId, Permit, RequestError, Tenant};
use tokio::{
    task,
    time::{sleep_until, timeout},
};

pub use forward::BackupStream;

use super::Confirmations;
use crate::{
    Admission, Caller, Consistency, ServiceError,
    agent::{Cuts, Orders, shard_position},
    caller, current_keyspace,
    part::part,
    routing::ShardRoute,
};

/// A node without a replica searches this long for the leader.
const LEADER_FOUND_WITHIN: Duration = Duration::from_secs(1);
/// A read does not wait for a lock that is older.
const OLD_LOCK: Duration = Duration::from_secs(1);
/// A throttled stream has about this many blocks a second, unless they would be smaller or larger than
/// a block can be.
const BLOCKS_A_SECOND: u64 = 16;
const LEAST_BLOCK_BYTES: u64 = 1 << 10;
/// A stream that waits for its rate sends an empty message this often, so that its client can tell it
/// from a dead one.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The messages of `Admin.ReadShard`. It holds a snapshot and a long-read permit.
pub struct ShardStream {
    shard: String,
    keyspace: Keyspace,
    /// The first message, until it is taken.
    first: Option<v1::ReadShardResponse>,
    /// None while a block is read, and after an error.
    rows: Option<ShardRows>,
    with_rows: bool,
    /// 0 for no limit.
    bytes_per_second: u64,
    /// Unused time is not saved up for a burst.
    pace: TokenBucket,
    admission: Arc<Admission>,
    /// Of the pinned snapshot that it reads, if any.
    lease: Option<Weak<()>>,
    _place: Permit,
}

part! {
    /// The calls that backups and restores are made of.
    pub struct BackupFront {
        uses raft, network, machine, info, meta, routing, admission, proposals, reads, meta_client;
        takes orders: Arc<Orders>, cuts: Arc<Cuts>, confirmations: Arc<Confirmations>;
    }
}

impl BackupFront {
    /// The call's keyspace, one of its slots as the node numbers it, and the shard that owns that slot.
    fn locate(&self, slot: u32) -> Result<(Keyspace, Slot, Arc<ShardRoute>), ServiceError> {
        let table = self.routing.table();
        let found = table.keyspace(current_keyspace())?;
        let keyspace = found.keyspace;
        let absolute = keyspace.absolute(slot).ok_or_else(|| {
            let limit = format!("below {}", keyspace.slots);
            let message =
                format!("a slot of keyspace {} has to be {limit}, not {slot}", found.name);
            ServiceError::invalid("slot", &limit, &message)
        })?;
        Ok((keyspace, absolute, Arc::clone(table.holder(keyspace.id, absolute)?)))
    }

    /// Takes a linearizable snapshot of the shard that owns a slot.
    ///
    /// # Errors
    /// [`ServiceError::NotLeader`] if this node has no replica of it that works and keeps up, and another node leads it.
    pub async fn read_shard(
        &self,
        request: v1::ReadShardRequest,
    ) -> Result<ShardStream, ServiceError> {
        let (_, slot, route) = self.locate(split_mail_mark(request.slot).0)?;
        if self.routing.is_elsewhere(&route) {
            return Err(self.refusal_without_replica(&route).await);
        }
        let place = self.long_read()?;
        let slots = match request.content() {
            v1::ShardContent::Position => Vec::new(),
            _ => route.slots.iter().flat_map(SlotRange::slots).collect(),
        };
        let failed = |error| ServiceError::of_query(error, &route.name);
        // The call has no deadline, so its client would time out in a wait, and not learn why.
        let marks = self.machine.shard(route.group).map(|shard| shard.locks().all());
        if !slots.is_empty() && marks.iter().flatten().any(|it| it.since.elapsed() > OLD_LOCK) {
            return Err(failed(QueryError::Frozen));
        }
        let (reads, options) = (&self.reads, caller::options());
        let reader =
            reads.reader_of_slots(&route, &slots, Consistency::Linearizable, options).await?;
        if !reader.owns(slot) {
            return Err(failed(QueryError::NoShard(route.group)));
        }
        // A keyspace's only shard is one moment without a cut. Just after a merge it may still get a lock.
        let own = || reader.shard().slots.iter().flat_map(SlotRange::slots);
        let is_whole = !slots.is_empty() && own().count() == reader.shard().keyspace.slots as usize;
        if is_whole && !reader.lock_times(own()).map_err(failed)?.is_empty() {
            return Err(failed(QueryError::Frozen));
        }
        self.stream(reader, request, place, None).await
    }

    fn long_read(&self) -> Result<Permit, ServiceError> {
        let place = self.admission.long_reads.take_for(Tenant(current_keyspace().0), 1);
        place.ok_or_else(|| ServiceError::of_bound(Bound::LongReads))
    }

    /// Streams one state of a shard.
    async fn stream(
        &self,
        reader: ShardReader,
        request: v1::ReadShardRequest,
        place: Permit,
        lease: Option<Weak<()>>,
    ) -> Result<ShardStream, ServiceError> {
        let (content, (_, with_mail)) = (request.content(), split_mail_mark(request.slot));
        let v1::ReadShardRequest {
            skipped_slots, bytes_per_second, bookmark, with_outcomes, ..
        } = request;
        let (shard, keyspace) = (reader.shard().name.clone(), reader.shard().keyspace);
        if content == v1::ShardContent::Rows && !forward::is_for_peer() {
            self.check_stranger(keyspace).await?;
        }
        let is_wanted = move |slot| {
            let slot = keyspace.relative(slot);
            let bits = skipped_slots.get(slot as usize / 8).copied().unwrap_or(0);
            content != v1::ShardContent::Position && (bits >> (slot % 8)) & 1 == 0
        };
        let (level, with_rows) = (self.meta.level(), content == v1::ShardContent::Rows);
        // A backup of a lower level can be restored where nodes take no outcomes.
        let with_outcomes = with_outcomes && with_rows && level >= FeatureLevel::DEFAULTS;
        let feature_level = level.number();
        let (mut rows, position, loses_mail) = off_thread(&shard, move || {
            let rows = ShardRows::new(reader, is_wanted)?
                .with_mail(with_mail)
                .with_outcomes(with_outcomes);
            let position = message!(v1::ShardPosition { feature_level, ..position_of(&rows)? });
            // Also if none waits: a shard that was read earlier may lack a message that is settled by now.
            let loses_mail = with_rows && !with_mail && rows.has_sent()?;
            Ok((rows, position, loses_mail))
        })
        .await?;
        if loses_mail {
            let message = format!(
                "shard {shard} sends messages, which a backup by this client would lose: use \
                 release 0.2.0 or later of the client"
            );
            return Err(ServiceError::Conflict { message });
        }
        rows.skip_to(&bookmark).ok_or_else(|| {
            let limit = "the bookmark of an earlier message";
            ServiceError::invalid("bookmark", limit, &format!("bookmark has to be {limit}"))
        })?;
        Ok(ShardStream {
            shard,
            keyspace,
            first: Some(message!(v1::ReadShardResponse { position: Some(position), bookmark })),
            rows: Some(rows),
            with_rows,
            bytes_per_second,
            pace: TokenBucket::full(bytes_per_second, Duration::ZERO, Instant::now()),
            admission: Arc::clone(&self.admission),
            lease,
            _place: place,
        })
    }

    /// Rows bypass a keyspace's own users, so they are only for a user of the node.
    pub(super) async fn check_stranger(&self, keyspace: Keyspace) -> Result<(), ServiceError> {
        let entrance = self.meta.enforcement.entrance();
        if caller::user().is_some() || !entrance.has_own_users(keyspace.id).await? {
            return Ok(());
        }
        let message = "etcd's users guard this keyspace, so its rows and backups need a user of the \
                       node, and this node checks none: add one with the role backup and run \
                       `raft-kv-client auth on`, or use `etcdctl snapshot save`";
        Err(ServiceError::Unauthenticated { message: message.to_owned() })
    }

    /// Names the shard's leader, or says why there is none.
    async fn refusal_without_replica(&self, route: &ShardRoute) -> ServiceError {
        let (network, raft, routing, info) = (&self.network, &self.raft, &self.routing, &self.info);
        let ask = |node| {
            let look = network.call(node, v1::LookOrder { group: route.group.0, anywhere: true });
            timeout(LEADER_FOUND_WITHIN, look).map(move |report| (node, report))
        };
        let mut reports = FuturesUnordered::new();
        reports.extend(route.nodes.iter().copied().filter(|node| *node != info.number).map(ask));
        let mut halted = raft.status(route.group).and_then(|status| status.halted);
        while let Some((node, report)) = reports.next().await {
            let Ok(Ok(Some(report))) = report else { continue };
            if report.leads {
                return routing
                    .request_error(RequestError::NotLeader { leader: Some(node) }, route);
            }
            halted = halted.or(Some(report.halted).filter(|reason| !reason.is_empty()));
        }
        let reason = match halted {
            Some(halted) => format!("it has no leader, and a replica is stopped: {halted}"),
            None => format!(
                "it has no leader{}; `raft-kv-client shard show {}` shows its replicas",
                routing.missing_votes(route.group),
                route.name
            ),
        };
        ServiceError::ShardUnavailable { shard: route.name.to_string(), reason }
    }

    /// A module as it was uploaded. A role on one keyspace gives only the modules that it runs or ran last.
    ///
    /// # Errors
    /// If the hash is malformed; [`ServiceError::ShardUnavailable`] if this node does not have the
    /// module, which another one may.
    pub async fn download_plugin(
        &self,
        sha256: &str,
        caller: Option<Caller>,
    ) -> Result<Bytes, ServiceError> {
        if sha256.len() != 64 || !sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            let message = "sha256 has to be the 64 hexadecimal digits that ListPlugins gives";
            return Err(ServiceError::invalid("sha256", "64 hexadecimal digits", message));
        }
        let (id, plugins) = (plugin_id(sha256), Arc::clone(self.machine.plugins()));
        if let Some(Err(refusal)) = caller.map(|caller| caller.check_role(Role::Backup))
            && !self.is_used_by_keyspace(id)
        {
            return Err(refusal);
        }
        let tenant = Tenant(current_keyspace().0);
        let module = self.admission.run_long_for(tenant, move || plugins.bytes(&id)).await?;
        module.map(Bytes::from).map_err(|error| ServiceError::ShardUnavailable {
            shard: String::new(),
            reason: format!("node {} lacks module {}: {error}", self.info.node_id, ModuleHash(id)),
        })
    }

    fn is_used_by_keyspace(&self, plugin: PluginId) -> bool {
        let keyspace = current_keyspace();
        self.shards().values().any(|shard| {
            shard.keyspace.id == keyspace
                && (shard.plugin == plugin || shard.previous == Some(plugin))
        })
    }

    /// All shards. This node's replicas may be ahead of its copy of meta.
    fn shards(&self) -> Table<GroupId, ShardDescriptor> {
        let replicas = self.machine.replicas();
        self.meta.copy().shards_seen_with(replicas.iter().map(|here| here.record()))
    }
}

impl ShardStream {
    /// The next message; none after the last.
    ///
    /// # Errors
    /// If the node is stopping, or the replica was removed or its slots changed. The stream ends then.
    pub async fn next(&mut self) -> Result<Option<v1::ReadShardResponse>, ServiceError> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        if self.admission.is_stopping() {
            let reason = RequestError::Stopping.to_string();
            return Err(ServiceError::ShardUnavailable { shard: self.shard.clone(), reason });
        }
        if self.lease.as_ref().is_some_and(|lease| lease.strong_count() == 0) {
            let reason = "this node has dropped the backup's snapshot".to_owned();
            return Err(ServiceError::ShardUnavailable { shard: self.shard.clone(), reason });
        }
        let now = Instant::now();
        if let Some(wait) = self.pace.wait_for(0, now) {
            sleep_until((now + wait.min(LONGEST_PAUSE)).into()).await;
            if wait > LONGEST_PAUSE {
                return Ok(Some(v1::ReadShardResponse::default()));
            }
        }
        let Some(mut rows) = self.rows.take() else { return Ok(None) };
        let bytes = match self.bytes_per_second {
            0 => BLOCK_BYTES,
            rate => (rate / BLOCKS_A_SECOND).clamp(LEAST_BLOCK_BYTES, BLOCK_BYTES as u64) as usize,
        };
        let read = move || rows.next_block(bytes).map(|block| (rows, block));
        let (rest, block) = off_thread(&self.shard, read).await?;
        let Some(RowBlock { slot, kind, rows, digest }) = block else { return Ok(None) };
        let (bookmark, mark) =
            (rest.bookmark().into(), if kind == RowKind::Mail { MAIL_MARK } else { 0 });
        self.rows = Some(rest);
        self.pace.take(rows.len(), now);
        Ok(Some(message!(v1::ReadShardResponse {
            bookmark,
            are_outcomes: kind == RowKind::Outcomes,
            slot: self.keyspace.relative(slot) | mark,
            rows: if self.with_rows { rows.into() } else { Bytes::new() },
            digest: digest.map(|Digest { rows, bytes, hash }| message!(v1::SlotDigest {
                rows,
                bytes,
                hash
            })),
        })))
    }
}

/// Reads from a shard's snapshot on a blocking thread.
async fn off_thread<T: Send + 'static>(
    shard: &str,
    read: impl FnOnce() -> Result<T, QueryError> + Send + 'static,
) -> Result<T, ServiceError> {
    let read = task::spawn_blocking(read).await;
    let read = read.map_err(|error| ServiceError::Internal(error.to_string()))?;
    read.map_err(|error| ServiceError::of_query(error, shard))
}

fn position_of(rows: &ShardRows) -> Result<v1::ShardPosition, QueryError> {
    let label = rows.plugin_label().ok_or(QueryError::NoShard(rows.shard().group))?;
    let position = shard_position(rows.shard(), rows.state(), label);
    Ok(message!(v1::ShardPosition { is_empty: rows.is_empty()?, ..position }))
}
