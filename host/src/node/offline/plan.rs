//! Which survivor's data each slot continues with, and the cluster that is made of them. The plan is
//! a function of the inventories alone, so each survivor makes the same one by itself.
//!
//! - Only the replicas of surviving [`keyspaces`] count.
//! - A slot goes to the replica with the highest epoch that owns it, then to the most up-to-date log.
//! - Uncommitted entries raise no epoch if another survivor shows that they were overwritten.
//! - A shard stays deleted only if a survivor knows that its deletion was committed.
//! - Each chosen replica becomes a new group with one voter. No data moves between folders.
//! - Every number that must not go back continues far beyond what any survivor knows.

mod keyspaces;
#[cfg(test)]
mod tests;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use raft_kv_storage::{
    Phase, PluginId, ShardDescriptor, Slot, SlotRange, first_replica, node_number, normalized,
    overlap,
};
use raft_kv_topology::{
    INDEXES_SKIPPED, KeyspaceId, LastKnown, MAX_SLOTS,
    meta::{
        EPOCHS_SKIPPED, FeatureLevel, FolderId, Grants, META_GROUP, META_NAME, MetaState,
        NodeEntry, OperationId, PluginEntry, Table,
    },
};
use raft_lite::{Epoch, GroupId, Membership, ReplicaId};
use xxhash_rust::xxh3::xxh3_128;

use self::keyspaces::Keyspaces;
use super::survivor::{Claim, Position, Replica, Survivor};

/// The lost nodes may have made keyspaces and shards, and begun operations that no survivor heard of.
const IDS_SKIPPED: u64 = 1 << 20;

/// The new cluster.
pub(super) struct Plan<'a> {
    /// In the order of their ids.
    pub(super) survivors: &'a [Survivor],
    /// The newest state of the old cluster that a survivor holds.
    pub(super) before: MetaState,
    pub(super) after: MetaState,
    pub(super) pieces: Vec<Piece<'a>>,
    /// Slots of shards that were deleted, of which a survivor still has a replica.
    pub(super) deleted: Vec<SlotRange>,
    /// Remarks on the keyspaces that do not continue as they were.
    pub(super) notes: Vec<(KeyspaceId, String)>,
}

/// A shard of the new cluster, and the replica that it begins with.
pub(super) struct Piece<'a> {
    pub(super) survivor: &'a Survivor,
    pub(super) replica: &'a Replica,
    pub(super) shard: ShardDescriptor,
    /// A log holds its deletion, which is not known to be committed.
    may_be_deleted: bool,
}

/// Greater is better: not diverged, epoch, position, and the first survivor among equals.
type Rank = (bool, Epoch, Position, Reverse<usize>);

/// The new cluster's id, derived from the inventories.
pub(super) fn cluster_id(survivors: &[Survivor]) -> String {
    let all: Vec<u8> = survivors.iter().flat_map(Survivor::to_json).collect();
    format!("{:032x}", xxh3_128(&all))
}

impl<'a> Plan<'a> {
    /// `survivors` are of one cluster, at least one, and in the order of their ids.
    pub(super) fn of(survivors: &'a [Survivor]) -> Self {
        let known = survivors.iter().filter_map(|survivor| survivor.meta.as_ref());
        let unknown =
            || MetaState { slots: survivors[0].slots, balancer: true, ..MetaState::default() };
        let before = known.max_by_key(|meta| meta.0.version).map_or_else(unknown, |m| m.0.clone());
        let keyspaces = keyspaces::surviving(survivors);
        let (pieces, deleted) = choose(survivors, &before, &keyspaces);
        let mut plan =
            Plan { survivors, after: before.clone(), before, pieces, deleted, notes: Vec::new() };
        // A survivor's copy of the cluster's state may be older than what its shards hold.
        let levels = survivors.iter().map(|survivor| FeatureLevel::from_wire(survivor.level));
        plan.after.level = levels.fold(plan.before.level, Ord::max);
        plan.renumber();
        plan.name_shards();
        // A token may have been spent on the lost nodes.
        plan.after.join_tokens.clear();
        plan.after.nodes = plan.nodes();
        // The folder of a removed node may be among the survivors.
        for survivor in survivors {
            plan.after.removed_nodes.remove(&survivor.node_id);
        }
        plan.after.plugins = plan.plugins();
        for piece in &mut plan.pieces {
            let shard = &mut piece.shard;
            shard.previous = shard.previous.filter(|id| plan.after.plugins.contains_key(id));
            if shard.previous.is_none() {
                shard.previous_config.clear();
            }
            plan.after.shards.insert(shard.group, shard.clone());
        }
        plan.enter_keyspaces(&keyspaces);
        plan
    }

    /// The earliest of the survivors' clocks: it is not ahead unless all of them are.
    pub(super) fn now_ms(&self) -> u64 {
        self.survivors.iter().map(|survivor| survivor.clock_ms).min().unwrap_or(0)
    }

    /// Assigns new group ids, and advances every counter.
    fn renumber(&mut self) {
        let now_ms = self.now_ms();
        let Plan { survivors, before, after, pieces, .. } = self;
        let replicas = || survivors.iter().flat_map(|survivor| &survivor.replicas);
        let shards = || before.shards.values().chain(replicas().map(|found| &found.record.0.shard));
        let groups = shards().map(|shard| shard.group.max(shard.last_group));
        let first = GroupId(groups.fold(before.next_group, Ord::max).0 + IDS_SKIPPED);
        let epoch = shards().map(|shard| shard.epoch).fold(before.last_epoch, Ord::max);
        let epoch = epoch.after(EPOCHS_SKIPPED);
        let ends = replicas().map(|found| found.record.0.index_base + found.last.index);
        let indexes = ends.chain(shards().map(|shard| shard.index_base));
        let time_ms = survivors.iter().map(|survivor| survivor.time_ms).max().unwrap_or(0);
        let known = LastKnown { index: indexes.fold(before.last_index, Ord::max), time_ms };
        let index_base = known.index_base_of_new_cluster(now_ms);
        let mut generation =
            shards().map(|shard| shard.lineage.generation).max().unwrap_or_default();
        if after.level >= FeatureLevel::PLATFORM {
            generation = generation.next(now_ms, survivors[0].nonce);
        }
        let merges = shards().map(|shard| shard.last_merge.operation());
        for (piece, group) in pieces.iter_mut().zip(first.0 + 1..) {
            let shard = &mut piece.shard;
            (shard.group, shard.epoch, shard.index_base) = (GroupId(group), epoch, index_base);
            shard.lineage.generation = generation;
            // A partly restored backup must not be served as if it were complete.
            let phase = if shard.is_restoring() { shard.phase } else { Phase::Serving };
            (shard.phase, shard.absorbed, shard.rebuilt_from) = (phase, Vec::new(), None);
            place_on(shard, piece.survivor, first_replica(GroupId(group)));
        }
        let name = META_NAME.to_owned();
        let mut meta = ShardDescriptor { group: META_GROUP, name, epoch, ..Default::default() };
        // Meta keeps its group id, so its replica ids come from a group that is never created.
        place_on(&mut meta, &survivors[0], first_replica(first));
        after.shards = [(META_GROUP, meta)].into();
        after.version = before.version + INDEXES_SKIPPED;
        after.next_group = GroupId(first.0 + 1 + pieces.len() as u64);
        after.next_operation =
            OperationId(merges.fold(before.next_operation, Ord::max).0 + IDS_SKIPPED);
        (after.last_index, after.last_epoch) = (index_base, epoch);
        after.operations = Table::default();
        after.unborn.clear();
        after.split_off.clear();
    }

    /// A replica that missed a split has the name of another shard; the newer one keeps it.
    fn name_shards(&mut self) {
        let mut pieces: Vec<&mut Piece<'a>> = self.pieces.iter_mut().collect();
        pieces.sort_by_key(|piece| Reverse((piece.replica.record.0.epoch, piece.replica.reached)));
        let mut names = BTreeSet::new();
        for Piece { shard, .. } in pieces {
            if !names.insert(shard.name.clone()) {
                shard.name = format!("shard_{}", shard.group);
            }
        }
    }

    fn nodes(&self) -> BTreeMap<String, NodeEntry> {
        let node = |survivor: &Survivor| {
            let mut entry = self.before.nodes.get(&survivor.node_id).cloned().unwrap_or_default();
            entry.address.clone_from(&survivor.address);
            entry.folder = FolderId::from_wire(survivor.folder);
            (entry.draining, entry.fresh_from) = (false, GroupId(0));
            (survivor.node_id.clone(), entry)
        };
        self.survivors.iter().map(node).collect()
    }

    /// The modules that a survivor holds, if the cluster knew them or a shard needs them.
    fn plugins(&self) -> BTreeMap<PluginId, PluginEntry> {
        let shards = self.pieces.iter().map(|piece| &piece.shard);
        let mut wanted: BTreeSet<PluginId> =
            shards.flat_map(|shard| [Some(shard.plugin), shard.previous]).flatten().collect();
        wanted.extend(self.before.plugins.keys());
        let entry = |id: PluginId| {
            let (mut description, mut holders) = (None, BTreeMap::new());
            for survivor in self.survivors {
                if let Some(held) = survivor.plugins.iter().find(|held| held.0.plugin[..] == id) {
                    description = Some(held.0.clone());
                    holders.insert(survivor.node_id.clone(), survivor.folder);
                }
            }
            let entry = PluginEntry::held_by(description?, holders);
            Some((id, entry.after_recovery(self.before.plugins.get(&id))))
        };
        wanted.into_iter().filter_map(entry).collect()
    }

    /// The survivors' replicas of a group.
    fn replicas_of(&self, group: GroupId) -> impl Iterator<Item = &'a Replica> + use<'a> {
        self.survivors.iter().filter_map(move |survivor| survivor.replica(group))
    }

    /// For each set of voters that a replica knows: how many have no intact replica, and how many it has.
    fn lost_voters(&self, replica: &Replica) -> Vec<(usize, usize)> {
        let intact = self.replicas_of(replica.group()).filter(|found| found.is_intact());
        let intact: BTreeSet<u64> = intact.map(|found| found.record.0.local.replica.0).collect();
        let count = |voters: &BTreeSet<u64>| (voters.difference(&intact).count(), voters.len());
        replica.voters.iter().map(count).collect()
    }

    /// Whether the survivors can elect a leader of the cluster's own group as they are.
    pub(super) fn has_majority(&self) -> bool {
        let newest = self.replicas_of(META_GROUP).max_by_key(|replica| replica.reached);
        let is_minority = |(lost, all): (usize, usize)| 2 * lost < all;
        newest.is_some_and(|newest| self.lost_voters(newest).into_iter().all(is_minority))
    }

    /// Whether the lost nodes could have created a keyspace by themselves.
    pub(super) fn may_lack_keyspaces(&self) -> bool {
        let newest = self.replicas_of(META_GROUP).max_by_key(|replica| replica.reached);
        let is_majority = |(lost, all): (usize, usize)| 2 * lost > all;
        self.after.level >= FeatureLevel::PLATFORM
            && newest.is_none_or(|newest| self.lost_voters(newest).into_iter().any(is_majority))
    }

    /// Whether they could also have revoked access. From level 5 they could even if no survivor knows of a
    /// user: by an import, or by requiring authentication.
    pub(super) fn may_lack_revocations(&self) -> bool {
        let has_grants = *self.before.grants() != Grants::default();
        (has_grants || self.after.level >= FeatureLevel::SAFETY) && self.may_lack_keyspaces()
    }

    /// Why acknowledged writes may be missing in a piece; `None` if none can be.
    ///
    /// If the lost voters were no majority, each committed entry is in a survivor's log, and so in the
    /// most up-to-date one.
    pub(super) fn risk(&self, piece: &Piece<'_>) -> Option<String> {
        let (replica, record) = (piece.replica, &piece.replica.record.0);
        if let Some(reason) = replica.fault.as_ref().or(replica.doubt.as_ref()) {
            return Some(reason.clone());
        }
        if piece.may_be_deleted {
            return Some("it is kept, though its deletion may have been committed".to_owned());
        }
        let is_newer = |known: &ShardDescriptor| {
            known.keyspace.id == record.keyspace.id
                && known.epoch > record.epoch
                && overlap(&known.slots, &piece.shard.slots)
        };
        if self.before.shards.values().any(is_newer)
            || self.replicas_of(record.group).any(|other| other.last > replica.reached)
        {
            return Some("the replica is known to be behind".to_owned());
        }
        if matches!(record.phase, Phase::Frozen(_)) {
            return Some("it was frozen for a merge that may have been completed".to_owned());
        }
        let (lost, all) =
            self.lost_voters(replica).into_iter().find(|(lost, all)| 2 * lost > *all)?;
        Some(format!("{lost} of its {all} voters are lost"))
    }

    /// Why data that a survivor holds of a piece cannot be used, if so.
    pub(super) fn unusable(&self, piece: &Piece<'_>) -> Option<String> {
        let Replica { fault, doubt, has_diverged, reached, .. } = piece.replica;
        let own = fault.as_ref().or(doubt.as_ref().filter(|_| *has_diverged));
        let ahead = self.replicas_of(piece.replica.group()).filter(|other| other.last > *reached);
        let mut reasons = ahead.filter_map(|other| other.fault.as_ref());
        own.or_else(|| reasons.next()).cloned()
    }
}

fn place_on(shard: &mut ShardDescriptor, survivor: &Survivor, replica: ReplicaId) {
    let number = node_number(&survivor.node_id);
    shard.membership = Membership::of_voters([(replica, number)].into());
    shard.nodes = [(number, survivor.node_id.clone())].into();
}

/// The chosen replicas with their slots, in the order of these; and the slots of deleted shards.
fn choose<'a>(
    survivors: &'a [Survivor],
    before: &MetaState,
    keyspaces: &Keyspaces,
) -> (Vec<Piece<'a>>, Vec<SlotRange>) {
    let (mut pieces, mut deleted) = (Vec::<Piece<'a>>::new(), Vec::new());
    let mut places = BTreeMap::new();
    let surely_ended = surely_ended(survivors);
    for (slot, best) in (0..).map(Slot).zip(best_replicas(survivors, keyspaces)) {
        let Some(((.., Reverse(place)), replica)) = best else { continue };
        let (record, range) = (&replica.record.0, SlotRange { start: slot, end: Slot(slot.0 + 1) });
        let keyspace = record.keyspace.id;
        let has_ended = before.has_ended(record.group)
            && !before.shards_of(keyspace).any(|shard| shard.owns(slot));
        let may_be_deleted = has_ended || record.phase == Phase::Retired;
        if may_be_deleted && surely_ended.contains(&record.group) {
            deleted.push(range);
            continue;
        }
        let piece = *places.entry((place, record.group)).or_insert_with(|| {
            let shard = ShardDescriptor { slots: Vec::new(), ..record.shard.clone() };
            pieces.push(Piece { survivor: &survivors[place], replica, shard, may_be_deleted });
            pieces.len() - 1
        });
        pieces[piece].may_be_deleted |= may_be_deleted || keyspaces::has_deleted(before, keyspace);
        pieces[piece].shard.slots.push(range);
    }
    for Piece { shard, .. } in &mut pieces {
        shard.slots = normalized(shard.slots.drain(..));
    }
    (pieces, normalized(deleted))
}

/// The survivors' groups that a committed entry has retired or ended: one of their own log, or of meta's.
fn surely_ended(survivors: &[Survivor]) -> BTreeSet<GroupId> {
    let claims = survivors.iter().flat_map(|survivor| &survivor.committed);
    let retired = claims.map(|claim| &claim.shard.0).filter(|shard| shard.phase == Phase::Retired);
    let mut ended: BTreeSet<GroupId> = retired.map(|shard| shard.group).collect();
    for survivor in survivors {
        let Some(meta) = survivor.committed_state() else { continue };
        let groups = survivors.iter().flat_map(|other| &other.replicas).map(Replica::group);
        ended.extend(groups.filter(|group| meta.has_ended(*group)));
    }
    ended
}

/// For each slot, the best replica that owns it.
fn best_replicas<'a>(
    survivors: &'a [Survivor],
    keyspaces: &Keyspaces,
) -> Vec<Option<(Rank, &'a Replica)>> {
    let mut best: Vec<Option<(Rank, &Replica)>> = vec![None; MAX_SLOTS as usize];
    for (place, survivor) in survivors.iter().enumerate() {
        let mut committed: BTreeMap<Slot, &Claim> = BTreeMap::new();
        for claim in &survivor.committed {
            committed.extend(slots_of(&claim.shard.0).map(|slot| (slot, claim)));
        }
        for replica in &survivor.replicas {
            let keyspace = replica.record.0.keyspace.or_slots(survivor.slots);
            if keyspace.id != KeyspaceId::DEFAULT && !keyspaces.contains_key(&keyspace.id) {
                continue;
            }
            let is_overtaken = is_overtaken(survivors, survivor, replica);
            let SlotRange { start, end } = keyspace.range();
            for slot in slots_of(&replica.record.0).filter(|slot| (start..end).contains(slot)) {
                let claim = committed.get(&slot);
                let claim = claim.filter(|claim| is_overtaken || was_unfrozen(survivors, claim));
                let (epoch, reached) = match claim {
                    Some(claim) => (claim.shard.0.epoch, claim.reached),
                    None => (replica.record.0.epoch, replica.reached),
                };
                let rank = (!replica.has_diverged, epoch, reached, Reverse(place));
                if let Some(best) = best.get_mut(slot.0 as usize)
                    && best.is_none_or(|(other, _)| other < rank)
                {
                    *best = Some((rank, replica));
                }
            }
        }
    }
    best
}

fn slots_of(shard: &ShardDescriptor) -> impl Iterator<Item = Slot> {
    shard.slots.iter().flat_map(SlotRange::slots)
}

/// Whether another survivor has a more up-to-date log than the one that made a replica.
fn is_overtaken(survivors: &[Survivor], survivor: &Survivor, replica: &Replica) -> bool {
    let group = GroupId(replica.log_of);
    let Some(own) = survivor.replica(group) else { return false };
    let mut others = survivors.iter().filter_map(|other| other.replica(group));
    others.any(|other| !other.has_diverged && other.reached > own.reached)
}

/// Whether a merge's source resumed on another node, so an uncommitted absorb was overwritten.
fn was_unfrozen(survivors: &[Survivor], claim: &Claim) -> bool {
    let source = &claim.shard.0;
    let mut others = survivors.iter().filter_map(|other| other.replica(source.group));
    matches!(source.phase, Phase::Frozen(_))
        && others.any(|other| other.record.0.epoch > source.epoch && other.reached > claim.reached)
}
