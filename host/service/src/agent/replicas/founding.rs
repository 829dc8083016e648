//! Creates a new group's replica on this node, for unowned slots or from the replica of a shard
//! that is being rebuilt.

use std::{io, panic::resume_unwind, sync::Arc, thread, time::Instant};

use raft_kv_common::failpoint;
use raft_kv_engine::{Machine, apply_log_tail};
use raft_kv_proto::v1::FoundOrder;
use raft_kv_storage::ShardDescriptor;
use raft_kv_topology::meta::FolderId;
use raft_lite::{GroupId, MultiRaft, RequestError};

use crate::{MetaWatch, Routing, agent::orders::off_thread, part::part};

/// Plugins run on this stack, as on that of an applier.
const STACK_BYTES: usize = 8 << 20;

part! {
    /// Creates the replicas of new groups.
    pub(crate) struct Founder {
        uses raft, network, machine, info, meta, routing;
        owns
            /// Held while a group is created: an order may be retried before its first run has ended.
            turn: Arc<tokio::sync::Mutex<()>>;
    }
}

impl Founder {
    pub(in crate::agent) async fn found_here(&self, order: FoundOrder) -> Result<(), RequestError> {
        let refused = |message: String| RequestError::Refused(message);
        let mut shard = ShardDescriptor::decode(&order.record).map_err(refused)?;
        if FolderId(order.folder) != self.network.folder() {
            return Err(refused("the node has another data folder by now".to_owned()));
        }
        let group = shard.group;
        let own = shard.membership.replica_on(self.info.number);
        let replica = own.ok_or_else(|| refused("it is meant for another node".to_owned()))?;
        if self.raft.status(group).is_some() && self.machine.shard(group).is_some() {
            // A repeated order does not queue behind other groups' writes.
            return Ok(());
        }
        let turn = Arc::clone(&self.turn).lock_owned().await;
        if self.machine.shard(group).is_some() || self.machine.was_removed(group, replica) {
            return Ok(());
        }
        if shard.rebuilt_from.is_some_and(|old| !self.raft.is_halted(old)) {
            return Err(refused("its source replica is not quarantined yet".to_owned()));
        }
        // Several voters have to begin with the same state.
        let time_ms = match shard.membership.voters.len() {
            1 => begin_generation(&self.meta, &self.routing, &mut shard)?,
            _ => shard.lineage.generation.founded_ms(),
        };
        let (machine, raft) = (Arc::clone(&self.machine), Arc::clone(&self.raft));
        let record = shard.into_record(replica);
        // One uncancellable job, since the caller may give up: a persisted replica must be started.
        off_thread(move || {
            let _turn = turn;
            let founded = match record.rebuilt_from {
                Some(old) => {
                    let began = Instant::now();
                    finish_log(&machine, &raft, old).map_err(|error| error.to_string())?;
                    let taken_ms = began.elapsed().as_millis() as u64;
                    machine.refound_shard(record, old, time_ms + taken_ms)
                }
                None => {
                    // The node may still be fetching it, and a replica without its module would halt.
                    let module = machine.plugins().module(&record.plugin);
                    module.map_err(|error| format!("it does not have the plugin yet: {error}"))?;
                    machine.found_shard(record, time_ms)
                }
            };
            failpoint::hit_here("founded");
            founded
                .map(|descriptor| raft.add_replica(descriptor))
                .map_err(|error| error.to_string())
        })
        .await
    }
}

/// Gives a new group its generation, and returns its initial time.
pub(in crate::agent) fn begin_generation(
    meta: &MetaWatch,
    routing: &Routing,
    shard: &mut ShardDescriptor,
) -> Result<u64, RequestError> {
    let time_ms = founding_ms(meta, routing, shard.group)?;
    shard.lineage.generation = shard.lineage.generation.next(time_ms, rand::random());
    Ok(time_ms)
}

/// A new group's initial time. The local clock may be wrong, so without an agreed cluster time this
/// is the operation's start time in meta's log.
fn founding_ms(meta: &MetaWatch, routing: &Routing, group: GroupId) -> Result<u64, RequestError> {
    let asked_ms = meta.copy().operation_on(group).map(|operation| operation.started_ms);
    let unknown = || RequestError::Unavailable("the cluster's time is not known yet".to_owned());
    routing.agreed_unix_ms().or(asked_ms).ok_or_else(unknown)
}

/// An entry that cannot be applied is no error: it is often the reason for the rebuild.
fn finish_log(machine: &Machine, raft: &MultiRaft, old: GroupId) -> io::Result<()> {
    thread::scope(|scope| {
        let worker = thread::Builder::new().stack_size(STACK_BYTES);
        let worker = worker.spawn_scoped(scope, || apply_log_tail(machine, old, raft.log()))?;
        if let Err(reason) = worker.join().unwrap_or_else(|panic| resume_unwind(panic)) {
            tracing::warn!(
                group = old.0,
                "the shard is rebuilt without the rest of its log: {reason}"
            );
        }
        Ok(())
    })
}
