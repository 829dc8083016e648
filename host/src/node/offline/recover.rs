//! Recovery from a lost majority: the surviving data folders become a new cluster.
//!
//! Each run replays the folder's logs in a scratch copy ([`replay`]), makes the [`Plan`] from the
//! survivors' inventories, and reports it. A confirmed run then rewrites the copy's records, and
//! switches the folder over to it. The new cluster has another id, so a lost node that comes back is
//! refused like any stranger.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use raft_kv_common::failpoint;
use raft_kv_storage::{
    ApplyState, ShardDescriptor, Storage, StorageError, WriteSet, node_number, write_durably,
};
use raft_kv_topology::{
    meta::{FolderNoted, META_GROUP, MetaState},
    refound,
};

use super::{
    OfflineError, Outcome, Recovery, RecoveryReport,
    plan::{self, Plan},
    replay::replay,
    survivor::Survivor,
    switch::Scratch,
};
use crate::node::{
    alone::Alone,
    identity::{self, DataFolder, Identity, MemberRecord},
};

/// Plugins run on this stack, as on that of a node's appliers.
const STACK_BYTES: usize = 8 << 20;

/// The options of [`recover()`].
#[derive(Clone, Debug)]
pub struct RecoverOptions {
    /// The data folder of a survivor.
    pub data_dir: PathBuf,
    /// The inventories of all survivors, this one included; empty if it is the only one.
    pub survivors: Vec<PathBuf>,
    /// How far to take the recovery.
    pub action: Action,
}

/// How far a recovery goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Reports the plan.
    DryRun,
    /// Writes the folder's inventory to this file.
    Export(PathBuf),
    /// Carries the plan out.
    Confirm {
        /// Proceed even if slots have no surviving replica, or a survivor's log cannot be applied.
        force: bool,
    },
}

/// Plans the recovery of a cluster that has lost its majority, and carries out this folder's part if
/// that is confirmed. After a crash the folder is as before or recovered, and the call can be repeated.
///
/// # Errors
/// If the folder is in use or unreadable, the inventories do not fit it, or the plan requires force.
pub fn recover(options: &RecoverOptions) -> Result<Recovery, OfflineError> {
    recover_with_warnings(options).map(|report| report.recovery)
}

/// The same as [`recover()`], with warnings about access that may come back.
///
/// # Errors
/// As [`recover()`].
pub fn recover_with_warnings(options: &RecoverOptions) -> Result<RecoveryReport, OfflineError> {
    on_large_stack(&options.data_dir, || run(options))
}

/// Makes a new cluster of the folder of a cluster's only node, and returns its id.
///
/// # Errors
/// If that would give up any data that the folder holds.
pub(in crate::node) fn renew(folder: &mut DataFolder) -> Result<String, OfflineError> {
    let path = folder.path().to_owned();
    let identity = folder.identity().cloned().ok_or_else(|| OfflineError::no_node(&path))?;
    on_large_stack(&path, || {
        let scratch = Scratch::create(&path).map_err(|source| folder.error(source))?;
        let (own, storage) = replay(folder, &identity, &scratch)?;
        let survivors = [own];
        let plan = Plan::of(&survivors);
        if Recovery::of(&plan, &identity.node_id).needs_force {
            return Err(OfflineError::Refused(
                "it is incomplete or damaged; `raft-kv recover` shows what can be saved".to_owned(),
            ));
        }
        let identity =
            Identity { alone: Some(Alone::Undisputed), ..new_identity(&identity, &plan) };
        let cluster_id = identity.cluster_id.clone();
        rewrite(storage, &plan, &identity.node_id)?;
        folder.switch_to(scratch, identity, &plan.after)?;
        Ok(cluster_id)
    })
}

fn on_large_stack<T: Send>(
    data_dir: &Path,
    work: impl FnOnce() -> Result<T, OfflineError> + Send,
) -> Result<T, OfflineError> {
    thread::scope(|scope| {
        let worker = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, work);
        let joined = worker.map_err(OfflineError::at(data_dir))?.join();
        joined.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

fn run(options: &RecoverOptions) -> Result<RecoveryReport, OfflineError> {
    let (mut folder, identity) = open(&options.data_dir)?;
    let node = identity.node_id.as_str();
    let mut survivors = read_survivors(&options.survivors)?;
    if !survivors.is_empty() && plan::cluster_id(&survivors) == identity.cluster_id {
        let plan = Plan::of(&survivors);
        return Ok(Recovery::of(&plan, node).ending(Outcome::AlreadyRecovered, &plan));
    }
    let scratch = Scratch::create(folder.path()).map_err(|source| folder.error(source))?;
    let (own, storage) = replay(&folder, &identity, &scratch)?;
    failpoint::hit_here("recover-replayed");
    if survivors.is_empty() {
        survivors.push(own);
    } else {
        check_survivors(&survivors, &own)?;
    }
    let plan = Plan::of(&survivors);
    let report = Recovery::of(&plan, node);
    let outcome = match &options.action {
        Action::Export(file) => {
            let own = survivors.iter().find(|survivor| survivor.node_id == node);
            let own = own.expect("the folder is among the survivors");
            write_durably(file, &own.to_json()).map_err(OfflineError::at(file))?;
            Outcome::Exported { file: file.clone() }
        }
        _ if plan.has_majority() => Outcome::NotNeeded,
        Action::DryRun => Outcome::DryRun,
        Action::Confirm { force: false } if report.needs_force => {
            return Err(OfflineError::Refused(
                "slots have no surviving replica, or a survivor's log cannot be applied, as the dry \
                 run shows; name all survivors with --survivors, repair what it names, or add \
                 --force to give that data up"
                    .to_owned(),
            ));
        }
        Action::Confirm { .. } => {
            rewrite(storage, &plan, node)?;
            let identity = new_identity(&identity, &plan);
            let cluster_id = identity.cluster_id.clone();
            let set_aside = folder.switch_to(scratch, identity, &plan.after)?;
            Outcome::Recovered { cluster_id, set_aside }
        }
    };
    Ok(report.ending(outcome, &plan))
}

/// Takes the folder, and finishes a switch that a crash interrupted.
fn open(data_dir: &Path) -> Result<(DataFolder, Identity), OfflineError> {
    // Paths are part of an inventory's messages, which must not depend on how the folder was named.
    let path = data_dir.canonicalize().map_err(|_| OfflineError::no_node(data_dir))?;
    let found = identity::peek(&path)?.ok_or_else(|| OfflineError::no_node(data_dir))?;
    let folder = DataFolder::open(&path, &found.node_id)?;
    let identity = folder.identity().cloned().ok_or_else(|| OfflineError::no_node(data_dir))?;
    let current = path.join("state").join("CURRENT");
    if !current.try_exists().map_err(OfflineError::at(&current))? {
        return Err(OfflineError::Refused(format!(
            "the data folder {} lacks the state of its shards, so node {} is no survivor; recover \
             from the other nodes",
            data_dir.display(),
            identity.node_id
        )));
    }
    Ok((folder, identity))
}

/// The inventories in the order of their nodes' ids.
fn read_survivors(files: &[PathBuf]) -> Result<Vec<Survivor>, OfflineError> {
    let survivors = files.iter().map(|file| Survivor::read(file));
    let mut survivors = survivors.collect::<Result<Vec<Survivor>, OfflineError>>()?;
    survivors.sort_by(|one, other| one.node_id.cmp(&other.node_id));
    match survivors.windows(2).find(|pair| pair[0].node_id == pair[1].node_id) {
        None => Ok(survivors),
        Some(pair) => Err(OfflineError::Refused(format!(
            "--survivors: two files are of node {}; give one for each survivor",
            pair[0].node_id
        ))),
    }
}

fn check_survivors(survivors: &[Survivor], own: &Survivor) -> Result<(), OfflineError> {
    let refuse = |message: String| Err(OfflineError::Refused(format!("--survivors: {message}")));
    let me = &own.node_id;
    for Survivor { node_id, cluster_id, program, slots, .. } in survivors {
        if (cluster_id, slots) != (&own.cluster_id, &own.slots) {
            return refuse(format!(
                "the file of {node_id} is of cluster {cluster_id}, but this folder belongs to cluster \
                 {}; give all survivors the same files",
                own.cluster_id
            ));
        }
        if *program != own.program {
            return refuse(format!(
                "the file of {node_id} was written by raft-kv {program}; run version {} on all \
                 survivors",
                own.program
            ));
        }
    }
    match survivors.iter().find(|survivor| survivor.node_id == *me) {
        None => {
            refuse(format!("the file of this node, {me}, is missing; give all survivors' files"))
        }
        Some(exported) if exported.is_same(own) => Ok(()),
        Some(_) => refuse(format!(
            "the data folder of {me} has changed since its file was written; keep all survivors \
             stopped, and export again"
        )),
    }
}

/// Replaces the replicas on record by the node's replicas of the new cluster. The node removes the data
/// of slots that went to another survivor when it starts, as after any removal. Closes the database.
fn rewrite(storage: Arc<Storage>, plan: &Plan<'_>, node: &str) -> Result<(), StorageError> {
    let storage = Arc::into_inner(storage).expect("the state machine has let go of the database");
    let own = |shard: &ShardDescriptor| {
        let replica = shard.membership.replica_on(node_number(node))?;
        Some(shard.clone().into_record(replica))
    };
    let mut writes = WriteSet::new();
    for old in storage.records()? {
        writes.bury(old.group, old.local.replica);
    }
    writes.delete_meta();
    writes.put_founded();
    for piece in &plan.pieces {
        let Some(record) = own(&piece.shard) else { continue };
        let old = &piece.replica.record.0;
        let founded = refound(record, old, &storage.apply_state(old.group)?, plan.now_ms());
        let founded = founded.expect("a piece has only slots of its replica");
        writes.put_record(&founded.record);
        writes.put_apply_state(founded.record.group, &founded.state);
    }
    if let Some(record) = own(&plan.after.shards[&META_GROUP]) {
        writes.put_record(&record);
        writes.put_apply_state(META_GROUP, &ApplyState::INITIAL);
        writes.change_meta(&plan.after.rows_changed_since(&MetaState::default()));
    }
    storage.write(writes)?;
    storage.flush()
}

fn new_identity(old: &Identity, plan: &Plan<'_>) -> Identity {
    let member = |survivor: &Survivor| MemberRecord {
        node_id: survivor.node_id.clone(),
        address: survivor.address.clone(),
        folder: survivor.folder,
    };
    Identity {
        cluster_id: plan::cluster_id(plan.survivors),
        members: plan.survivors.iter().map(member).collect(),
        first_level: plan.after.level.to_wire(),
        came_back: false,
        // Unlike an initial member's, its replicas cannot be derived from the member list.
        joined: true,
        noted: Some(FolderNoted { since: plan.after.version, ..FolderNoted::AT_BIRTH }),
        has_begun: true,
        doubted: None,
        alone: None,
        ..old.clone()
    }
}
