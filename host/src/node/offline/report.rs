//! The report of a recovery, as text and JSON: the data that is kept, and the possible losses.

use std::{
    fmt::{self, Display, Formatter},
    path::PathBuf,
};

use raft_kv_storage::{SlotRange, normalized, without};
use raft_kv_topology::{Keyspace, KeyspaceId, meta::KeyspaceState};
use serde::Serialize;

use super::{
    own_slots_text,
    plan::{Piece, Plan},
    slots_text,
};

/// The plan of a recovery, and how far it was carried out.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Recovery {
    #[serde(flatten)]
    pub outcome: Outcome,
    /// The node whose folder this is.
    pub node_id: String,
    /// The cluster that the folder belonged to.
    pub old_cluster_id: String,
    /// The nodes of the new cluster.
    pub survivors: Vec<String>,
    /// The other nodes of the old one.
    pub lost_nodes: Vec<String>,
    /// The keyspaces of the new cluster, other than `default`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub keyspaces: Vec<RecoveredKeyspace>,
    /// The shards of the new cluster.
    pub shards: Vec<RecoveredShard>,
    /// Slots of which no survivor has a replica; they have no owner afterwards.
    pub lost_slots: Vec<LostSlots>,
    /// Slots of `default` that had no owner, or whose shard was being deleted; empty if there are none.
    pub unowned_slots: String,
    /// Operations that were under way, and are not continued.
    pub dropped_operations: Vec<String>,
    /// Whether the balancer is on.
    pub balancer: bool,
    /// Whether no acknowledged write can be missing in the whole cluster.
    pub complete: bool,
    /// Whether slots or log entries are given up, which requires `--force`.
    pub needs_force: bool,
}

/// A [`Recovery`] with its warnings.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RecoveryReport {
    #[serde(flatten)]
    pub recovery: Recovery,
    /// Whether the lost nodes may have had changes of users or grants that no survivor has.
    pub may_lack_revocations: bool,
}

/// The outcome of one run of the tool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(tag = "outcome", rename_all = "snake_case")]
pub enum Outcome {
    /// Nothing was changed.
    #[default]
    DryRun,
    /// The folder's inventory was written to a file.
    Exported { file: PathBuf },
    /// The survivors have a majority of the cluster's own group; nothing was changed.
    NotNeeded,
    /// An earlier run has carried this plan out.
    AlreadyRecovered,
    /// The folder belongs to the new cluster.
    Recovered {
        /// The new cluster.
        cluster_id: String,
        /// Where the folder's previous content is.
        set_aside: PathBuf,
    },
}

/// A keyspace of the new cluster.
#[derive(Clone, Debug, Serialize)]
pub struct RecoveredKeyspace {
    /// Its name.
    pub keyspace: String,
    /// As [`Recovery::unowned_slots`].
    pub unowned_slots: String,
    /// How it differs from before, in sentences.
    pub notes: Vec<String>,
}

/// A shard of the new cluster. Indexes are those of the old group's log.
#[derive(Clone, Debug, Serialize)]
pub struct RecoveredShard {
    /// Its name.
    pub shard: String,
    /// Its keyspace, unless that is `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// Its slots within the keyspace, as `start..end` with commas between.
    pub slots: String,
    /// The survivor whose replica it continues with.
    pub node: String,
    /// The index up to which that replica's state was on disk.
    pub applied: u64,
    /// The highest index that the replica knew to be committed.
    pub committed: u64,
    /// The end of its log.
    pub last: u64,
    /// The last entry that the shard keeps.
    pub kept: u64,
    /// Why acknowledged writes may be missing; none if they cannot be.
    pub risk: Option<String>,
    /// Why data that a survivor holds of the shard cannot be used, if so.
    pub unusable: Option<String>,
}

/// Slots without a surviving replica.
#[derive(Clone, Debug, Serialize)]
pub struct LostSlots {
    /// The shard that had them last, if that is known.
    pub shard: Option<String>,
    /// Their keyspace, unless that is `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keyspace: Option<String>,
    /// The slots within the keyspace, as `start..end` with commas between.
    pub slots: String,
}

impl Recovery {
    pub(super) fn of(plan: &Plan<'_>, node_id: &str) -> Self {
        let Plan { before, after, .. } = plan;
        let shard = |piece: &Piece<'_>| RecoveredShard {
            shard: piece.shard.name.clone(),
            keyspace: name_of(plan, piece.shard.keyspace.id),
            slots: own_slots_text(&piece.shard),
            node: piece.survivor.node_id.clone(),
            applied: piece.replica.applied,
            committed: piece.replica.committed,
            last: piece.replica.last.index,
            kept: piece.replica.reached.index,
            risk: plan.risk(piece),
            unusable: plan.unusable(piece),
        };
        let shards: Vec<RecoveredShard> = plan.pieces.iter().map(shard).collect();
        let (mut lost_slots, mut keyspaces, mut unowned_slots) =
            (Vec::new(), Vec::new(), String::new());
        for entry in after.all_keyspaces() {
            let id = entry.keyspace.id;
            let (lost, unowned) = ownerless_slots(plan, entry.keyspace);
            lost_slots.extend(lost);
            if id == KeyspaceId::DEFAULT {
                unowned_slots = unowned;
                continue;
            }
            let notes = plan
                .notes
                .iter()
                .filter(|(of, _)| *of == id)
                .map(|(_, note)| note.clone())
                .collect();
            keyspaces.push(RecoveredKeyspace {
                keyspace: entry.name,
                unowned_slots: unowned,
                notes,
            });
        }
        let is_all_owned =
            after.all_keyspaces().all(|entry| after.unowned_in(entry.keyspace.id).is_empty());
        let running = before.operations.values().filter(|operation| operation.is_running());
        let lost_nodes = before.nodes.keys().filter(|node| !after.nodes.contains_key(*node));
        Recovery {
            outcome: Outcome::DryRun,
            node_id: node_id.to_owned(),
            old_cluster_id: plan.survivors[0].cluster_id.clone(),
            survivors: after.nodes.keys().cloned().collect(),
            lost_nodes: lost_nodes.cloned().collect(),
            unowned_slots,
            keyspaces,
            dropped_operations: running.map(|found| before.describe(found)).collect(),
            balancer: after.balancer,
            // A shard may have been made of unowned slots on nodes that are all lost.
            complete: is_all_owned
                && !plan.may_lack_keyspaces()
                && shards.iter().all(|shard| shard.risk.is_none()),
            needs_force: !lost_slots.is_empty() || shards.iter().any(|s| s.unusable.is_some()),
            shards,
            lost_slots,
        }
    }

    pub(super) fn ending(self, outcome: Outcome, plan: &Plan<'_>) -> RecoveryReport {
        let recovery = Recovery { outcome, ..self };
        RecoveryReport { recovery, may_lack_revocations: plan.may_lack_revocations() }
    }

    fn write_plan(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "survivors: {}", self.survivors.join(", "))?;
        writeln!(f, "lost nodes: {}", self.lost_nodes.join(", "))?;
        for shard in &self.shards {
            write!(f, "{shard}")?;
        }
        for LostSlots { shard, keyspace, slots } in &self.lost_slots {
            let slots = slots_in(keyspace.as_deref(), slots);
            let shard = shard.as_deref().unwrap_or("unknown shards");
            writeln!(
                f,
                "{shard} (slots {slots}): no surviving replica; its keys are lost, unless another node survives"
            )?;
        }
        if !self.unowned_slots.is_empty() {
            writeln!(f, "slots {} had no shard, or it was being deleted", self.unowned_slots)?;
        }
        for RecoveredKeyspace { keyspace, unowned_slots, notes } in &self.keyspaces {
            if !unowned_slots.is_empty() {
                let slots = slots_in(Some(keyspace), unowned_slots);
                writeln!(f, "slots {slots} had no shard, or it was being deleted")?;
            }
            for note in notes {
                writeln!(f, "keyspace {keyspace}: {note}")?;
            }
        }
        for operation in &self.dropped_operations {
            writeln!(f, "not continued: {operation}")?;
        }
        if !self.balancer {
            writeln!(f, "The balancer is off: replication is restored only after `balancer on`.")?;
        }
        let is_explained = self.needs_force
            || !self.unowned_slots.is_empty()
            || self.shards.iter().any(|shard| shard.risk.is_some());
        if !self.complete && !is_explained {
            writeln!(
                f,
                "The lost nodes may have had a keyspace or a shard that no survivor knows."
            )?;
        }
        match self.complete {
            true => writeln!(f, "Nothing acknowledged can be missing."),
            false => writeln!(f, "Acknowledged writes may be missing."),
        }
    }
}

fn name_of(plan: &Plan<'_>, id: KeyspaceId) -> Option<String> {
    let row = plan.after.keyspaces.get(&id).filter(|_| id != KeyspaceId::DEFAULT);
    row.map(|row| row.name.clone())
}

fn slots_in(keyspace: Option<&str>, slots: &str) -> String {
    keyspace.map_or_else(|| slots.to_owned(), |name| format!("{slots} of keyspace {name}"))
}

/// A keyspace's slots without a shard afterwards: those whose data is lost, and those that had none.
fn ownerless_slots(plan: &Plan<'_>, keyspace: Keyspace) -> (Vec<LostSlots>, String) {
    let (before, id) = (&plan.before, keyspace.id);
    let text = |slots: &[SlotRange]| slots_text(&keyspace.relative_ranges(slots));
    let ownerless = plan.after.unowned_in(id);
    let mut left = without(&ownerless, &plan.deleted);
    let deleted = without(&ownerless, &left);
    let mut lost = Vec::new();
    let mut lose = |shard: Option<String>, slots: &[SlotRange]| {
        if !slots.is_empty() {
            lost.push(LostSlots { shard, keyspace: name_of(plan, id), slots: text(slots) });
        }
    };
    for known in before.shards_of(id) {
        let others = without(&left, &known.slots);
        lose(Some(known.name.clone()), &without(&left, &others));
        left = others;
    }
    let knows_its_shards = !before.shards.is_empty()
        && before.keyspace(id).is_some_and(|row| row.state != KeyspaceState::Creating);
    if !knows_its_shards {
        lose(None, &std::mem::take(&mut left));
    }
    (lost, text(&normalized(left.into_iter().chain(deleted))))
}

impl Display for RecoveredShard {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let RecoveredShard { shard, slots, node, applied, committed, last, kept, .. } = self;
        let slots = slots_in(self.keyspace.as_deref(), slots);
        writeln!(
            f,
            "{shard} (slots {slots}) from {node}: applied {applied}, committed {committed}, last {last}"
        )?;
        match &self.risk {
            Some(risk) => writeln!(f, "  writes after index {kept} may be missing: {risk}")?,
            None => writeln!(f, "  nothing acknowledged can be missing")?,
        }
        match self.unusable.as_ref().filter(|reason| self.risk.as_ref() != Some(reason)) {
            Some(reason) => writeln!(f, "  a longer log cannot be used: {reason}"),
            None => Ok(()),
        }
    }
}

impl Display for RecoveryReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.recovery)?;
        let has_plan = matches!(self.recovery.outcome, Outcome::DryRun | Outcome::Recovered { .. });
        if self.may_lack_revocations && has_plan {
            writeln!(
                f,
                "Revocations that no survivor has confirmed are lost, and so is such an `auth on`. \
                 Check `auth status`, `user list` and `keyspace grants` before clients return."
            )?;
        }
        Ok(())
    }
}

impl Display for Recovery {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let node = &self.node_id;
        match &self.outcome {
            Outcome::Exported { file } => {
                writeln!(f, "The inventory of {node} is in {}.", file.display())
            }
            Outcome::NotNeeded => writeln!(
                f,
                "Nothing to recover: the cluster has a majority with {}. Start the nodes; `shard \
                 rebuild` repairs a shard that has no leader.",
                self.survivors.join(", ")
            ),
            Outcome::AlreadyRecovered => writeln!(f, "{node} is already recovered. Start it."),
            Outcome::DryRun => {
                self.write_plan(f)?;
                writeln!(
                    f,
                    "If another node's folder survives, --export each folder and name all with \
                     --survivors: that may keep more."
                )?;
                let force = if self.needs_force { " --force" } else { "" };
                writeln!(f, "Dry run: nothing was changed. Add --confirm{force} to recover.")
            }
            Outcome::Recovered { cluster_id, set_aside } => {
                self.write_plan(f)?;
                writeln!(f, "{node} belongs to the new cluster {cluster_id}.")?;
                writeln!(f, "Its previous state and logs are in {}.", set_aside.display())?;
                writeln!(f, "Start it without --cluster.")
            }
        }
    }
}
