//! Chooses the replica to read for each shard, and proves that it lacks no acknowledged write.
//!
//! An acknowledged write is in the logs of a majority of its shard's voters. So a replica has applied
//! them all if a majority's logs hold nothing beyond its position that could be committed.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use raft_kv_storage::{
    ApplyState, Phase, ShardDescriptor, ShardRecord, Slot, SlotRange, overlap, without,
};
use raft_kv_topology::meta::META_GROUP;
use raft_lite::{EntryKind, GroupId, LogPosition, LogStore};

use super::{
    OfflineError,
    folder::{Folder, damage_in},
    refuse, slots_text,
};

const SETTLE: &str = "start the cluster with its own release and without clients, wait until all shards \
                      serve and no operation runs, and stop the nodes with SIGTERM";
const ALL_FOLDERS: &str = "give --data-dir the folders of all nodes";

#[derive(Clone)]
pub(super) struct Replica<'a> {
    pub folder: &'a Folder,
    pub record: ShardRecord,
    pub state: ApplyState,
}

/// The part of format 2's meta that lists the shards.
#[derive(Message)]
struct ShardList {
    #[prost(uint32, tag = "2")]
    slots: u32,
    #[prost(bytes = "vec", repeated, tag = "7")]
    shards: Vec<Vec<u8>>,
}

/// Returns a replica of each shard, at least one, and the slots that have no shard.
pub(super) fn choose(
    folders: &[Folder],
) -> Result<(Vec<Replica<'_>>, Vec<SlotRange>), OfflineError> {
    let mut groups: BTreeMap<GroupId, Vec<Replica<'_>>> = BTreeMap::new();
    let mut ended = BTreeSet::new();
    for folder in folders {
        for record in folder.storage.records().map_err(damage_in(&folder.path))? {
            let state =
                folder.storage.apply_state(record.group).map_err(damage_in(&folder.path))?;
            ended.extend(record.absorbed.iter().copied());
            ended.extend((record.phase == Phase::Retired).then_some(record.group));
            groups.entry(record.group).or_default().push(Replica { folder, record, state });
        }
    }
    let meta = groups.remove(&META_GROUP);
    groups.retain(|group, _| !ended.contains(group));
    let mut unowned = vec![SlotRange { start: Slot(0), end: Slot(folders[0].identity.slots) }];
    let mut chosen = Vec::new();
    for replicas in groups.values() {
        let newest = complete(replicas)?;
        let taken = without(&newest.record.slots, &unowned);
        if !taken.is_empty() {
            let (shard, slots) = (&newest.record.name, slots_text(&taken));
            return refuse(format!(
                "shard {shard} claims slots {slots}, which are not free: {SETTLE}"
            ));
        }
        unowned = without(&unowned, &newest.record.slots);
        chosen.push(newest.clone());
    }
    if !unowned.is_empty() {
        check_unowned(&unowned, meta.as_deref(), &ended)?;
    }
    if chosen.is_empty() {
        return refuse("the cluster has no shard, so there is nothing to migrate".to_owned());
    }
    Ok((chosen, unowned))
}

/// The replica of a group that has applied all acknowledged writes.
fn complete<'r, 'a>(replicas: &'r [Replica<'a>]) -> Result<&'r Replica<'a>, OfflineError> {
    let newest = replicas.iter().max_by_key(|replica| replica.state.applied.index);
    let newest = newest.expect("a group is listed with a replica");
    let (shard, members) = (&newest.record.name, &newest.record.membership);
    for voters in [&members.voters, &members.outgoing] {
        let mut missing = voters.clone();
        missing.retain(|voter, _| replicas.iter().all(|here| here.record.local.replica != *voter));
        if !missing.is_empty() && 2 * missing.len() >= voters.len() {
            let nodes = newest.record.node_ids(&missing).join(", ");
            return refuse(format!(
                "shard {shard} requires a majority of its replicas, and those on {nodes} are missing: \
                 {ALL_FOLDERS}; if you did, {SETTLE}"
            ));
        }
    }
    for replica in replicas {
        let Replica { folder, state, .. } = replica;
        if state.applied == newest.state.applied && state.state_hash != newest.state.state_hash {
            return refuse(format!(
                "the replicas of shard {shard} in {folder} and {} differ: leave out the folder that \
                 differs from the majority",
                newest.folder
            ));
        }
        if has_changes_after(replica, newest.state.applied).map_err(damage_in(&folder.path))? {
            return refuse(format!(
                "the cluster was not stopped cleanly: the log of shard {shard} in {folder} has \
                 entries that no replica has applied; {SETTLE}"
            ));
        }
    }
    Ok(newest)
}

/// Whether a replica's log has commands or changes that may be committed after `applied`.
fn has_changes_after(replica: &Replica<'_>, applied: LogPosition) -> Result<bool, String> {
    let (logs, record) = (&replica.folder.logs, &replica.record);
    let log = match logs.store()?.state(record.group).map_err(|error| error.to_string())? {
        Some(log) => log,
        None if record.local.started => {
            return Err(format!("the Raft log of shard {} is missing", record.name));
        }
        None => return Ok(false),
    };
    let mut found = false;
    logs.read(record.group, (applied.index, log.last.index), |entry| {
        // Nodes that stop one by one leave the empty entries of elections.
        let is_empty = entry.kind == EntryKind::Commands as i32 && entry.commands.is_empty();
        found |= !is_empty && entry.position.term >= applied.term;
        Ok(())
    })?;
    Ok(found)
}

/// Checks by meta that slots without a replica here have no shard elsewhere.
fn check_unowned(
    unowned: &[SlotRange],
    meta: Option<&[Replica<'_>]>,
    ended: &BTreeSet<GroupId>,
) -> Result<(), OfflineError> {
    let missing = || refuse(format!("no folder has slots {}: {ALL_FOLDERS}", slots_text(unowned)));
    let Some(meta) = meta else { return missing() };
    let Folder { storage, path, identity, .. } = complete(meta)?.folder;
    let stored = storage.meta().map_err(damage_in(path))?.unwrap_or_default();
    let list = ShardList::decode(stored.as_slice()).map_err(damage_in(path))?;
    if list.slots != identity.slots {
        return Err(damage_in(path)("its identity and its state differ in the number of slots"));
    }
    for shard in &list.shards {
        let shard = ShardDescriptor::decode(shard).map_err(damage_in(path))?;
        if !ended.contains(&shard.group) && overlap(&shard.slots, unowned) {
            return missing();
        }
    }
    Ok(())
}
