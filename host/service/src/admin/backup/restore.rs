//! A node's part in a restore: it proposes the steps and the rows that a client sends. The rules are
//! those of [`RestoreStep`]; the client drives the restore, because it has the files.

use std::time::Duration;

use raft_kv_controller::ChangeOutcome;
use raft_kv_engine::{ShardChange, plugin_id, saved_outcomes};
use raft_kv_peer::Forward;
use raft_kv_proto::{
    FeatureLevel,
    keyspace::RestoreMark,
    protection::Protection,
    rows::{MAX_BLOCK_BYTES, rows_of, split_mail_mark},
    v1::{self, restore_shard_request::Step},
};
use raft_kv_storage::{Phase, ShardDescriptor, Slot};
use raft_kv_topology::{
    BackupId, Generation, KeyspaceId, LastKnown, MAX_RESTORED_INDEX, RestoreStep, RestoreTerms,
    mail,
    meta::{Change, Delete, META_GROUP, META_NAME, Observe, OperationKind, SetQuota},
};
use raft_lite::{CommandOutcome, GroupId, Rejection};

use super::BackupFront;
use crate::{
    ServiceError, admin::shard::LAST_UNIX_MS, agent::catch_up_everywhere, caller, current_keyspace,
};

/// Timeout for finding the shard's leader.
pub(super) const FIND_WITHIN: Duration = Duration::from_secs(8);

impl BackupFront {
    /// Takes a step of a shard's restore, unless the shard is already where the step leads. It
    /// waits for the other nodes, which admit clients by their own routing tables.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if the shard refuses the step or is being deleted, or if a node lacks
    /// the backup's [`Protection`].
    pub async fn restore_shard(
        &self,
        request: v1::RestoreShardRequest,
    ) -> Result<(), ServiceError> {
        let (backup, step) = (BackupId(request.backup), step_of(&request)?);
        let table = self.routing.table();
        let keyspace = table.keyspace(current_keyspace())?.keyspace.id;
        let route = table.shards().iter().find(|route| route.group == GroupId(request.group));
        let route = route.filter(|route| route.keyspace == keyspace).ok_or_else(|| {
            ServiceError::NotFound {
                what: "shard of group".to_owned(),
                name: request.group.to_string(),
            }
        })?;
        let needed = Protection::of(request.needs_users, request.needs_credentials);
        if let Some(needed) = needed.filter(|_| step != RestoreStep::Abort) {
            self.check_protected(needed, matches!(step, RestoreStep::Begin(_))).await?;
        }
        if request.paused {
            self.check_level("a paused restore").await?;
        }
        if matches!(step, RestoreStep::Seal | RestoreStep::Open) {
            self.check_not_deleted(route.group).await?;
        }
        let failed = |error| self.routing.request_error(error, route);
        // A deposed leader could show an old phase. One that commits an entry first does not.
        self.proposals.move_time_on(route, caller::options()).await?;
        let shard = self.orders.look(route.group, FIND_WITHIN).await.map_err(failed)?.record;
        if self.meta.level() >= FeatureLevel::DEFAULTS {
            // After the look: a restore in place that begins later changes the shard's epoch.
            self.meta_client.catch_up_with_meta().await?;
            self.meta.copy().check_not_replaced(keyspace)?;
        }
        let goal = match step {
            RestoreStep::Begin(_) => Phase::Restoring { backup, is_sealed: false },
            RestoreStep::Seal => Phase::Restoring { backup, is_sealed: true },
            RestoreStep::Open | RestoreStep::Abort => Phase::Serving,
        };
        if shard.phase == goal {
            check_ended_by(step, backup, &shard)?;
            catch_up_everywhere(&self.orders, &self.meta, &shard).await;
            return self.lift_mark_after(step, keyspace).await;
        }
        let step = match step {
            RestoreStep::Begin(terms) => RestoreStep::Begin(self.beyond(backup, terms, &shard)),
            step => step,
        };
        let change = ShardChange::Restore { backup, step };
        let outcome =
            self.orders.change_shard(route.group, shard.epoch, &change, FIND_WITHIN).await;
        match outcome.map_err(failed)? {
            ChangeOutcome::Applied(after) => {
                catch_up_everywhere(&self.orders, &self.meta, &after).await;
                self.lift_mark_after(step, keyspace).await
            }
            ChangeOutcome::Refused(_, reason) => Err(ServiceError::Conflict {
                message: format!("shard {} refuses this step of the restore: {reason}", shard.name),
            }),
            ChangeOutcome::StaleEpoch => {
                Err(ServiceError::of_rejection(Rejection::StaleEpoch, &shard.name))
            }
        }
    }

    /// Refuses a cluster in which a node serves anyone. A restore that has begun outlasts the failure of a node.
    pub(super) async fn check_protected(
        &self,
        needed: Protection,
        is_first_step: bool,
    ) -> Result<(), ServiceError> {
        let copy = self.meta.copy().clone();
        if copy.users().settings().required {
            return Ok(());
        }
        let nodes = self.confirmations.confirm_access(copy.version).await;
        let doubt = needed.doubt(&nodes).filter(|_| is_first_step);
        let refusal = doubt.or_else(|| needed.gap(&nodes));
        refusal.map_or(Ok(()), |message| Err(ServiceError::Conflict { message }))
    }

    /// Lifts the keyspace's mark if `step` has ended its restore: the client may not know marks.
    async fn lift_mark_after(&self, step: RestoreStep, id: KeyspaceId) -> Result<(), ServiceError> {
        if self.rate_to_restore(step, id).is_none() {
            return Ok(());
        }
        // An old copy would bring back an old quota.
        self.meta_client.catch_up_with_meta().await?;
        if let max_rate @ Some(_) = self.rate_to_restore(step, id) {
            let quota = SetQuota { keyspace: id.0, max_rate, ..SetQuota::default() };
            self.meta_client.tell_meta(Change::SetQuota(quota)).await?;
        }
        Ok(())
    }

    /// The plain rate quota of a marked keyspace whose restore is over.
    fn rate_to_restore(&self, step: RestoreStep, id: KeyspaceId) -> Option<u64> {
        let stored = self.meta.copy().keyspaces.get(&id)?.quota.max_rate;
        let has_ended = |shard: &ShardDescriptor| match step {
            // A shard that replaces a lost one has yet to be filled.
            RestoreStep::Open => !shard.is_restoring() && shard.lineage.restored_from.is_some(),
            RestoreStep::Abort => !shard.is_restoring(),
            RestoreStep::Begin(_) | RestoreStep::Seal => false,
        };
        let is_own =
            |shard: &&ShardDescriptor| shard.keyspace.id == id && shard.group != META_GROUP;
        let is_over =
            RestoreMark::closes(stored) && self.shards().values().filter(is_own).all(has_ended);
        is_over.then_some(RestoreMark::split(stored).1)
    }

    /// Moves a backup's terms beyond what its cluster may have written since.
    fn beyond(
        &self,
        backup: BackupId,
        terms: RestoreTerms,
        shard: &ShardDescriptor,
    ) -> RestoreTerms {
        let now_ms = self.routing.unix_ms();
        let known = LastKnown { index: terms.shown_index, time_ms: terms.time_ms };
        let terms = RestoreTerms { shown_index: known.index_base_of_new_cluster(now_ms), ..terms };
        // The shards of one restore share a generation, so that merging them does not change it.
        let (own, all) = (shard.lineage.generation, self.shards());
        let phase = Phase::Restoring { backup, is_sealed: false };
        let begun = all
            .values()
            .filter(|other| other.phase == phase && other.keyspace.id == shard.keyspace.id);
        let shared = begun.map(|other| other.lineage.generation).find(|other| *other > own);
        RestoreTerms {
            generation: shared.unwrap_or_else(|| own.next(now_ms, rand::random())),
            ..terms
        }
    }

    /// Refuses a shard whose forced deletion is under way: that would take the rows after the restore has
    /// reported them as restored.
    async fn check_not_deleted(&self, group: GroupId) -> Result<(), ServiceError> {
        // An empty command brings this node's copy up to date: the deletion may have begun on another node.
        let nothing = Change::Observe(Observe { records: Vec::new() });
        let version = self.meta_client.tell_meta(nothing).await?.version;
        let copy = self.meta.copy().clone();
        if copy.version < version {
            let reason = "this node's copy of it is behind".to_owned();
            return Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason });
        }
        let running = copy.operation_on(group).filter(|operation| !operation.cancelled);
        match running.map(|operation| (operation.id.0, &operation.kind)) {
            Some((id, OperationKind::Delete(Delete { shard, force: true, .. }))) => {
                Err(ServiceError::Conflict {
                    message: format!(
                        "shard {shard} is being deleted by operation {id}: create the shard again \
                         once that is done, or cancel it; then run the restore again"
                    ),
                })
            }
            _ => Ok(()),
        }
    }

    fn check_outcomes(&self, block: &[u8]) -> Result<(), ServiceError> {
        let (level, needed) = (self.meta.level(), FeatureLevel::DEFAULTS);
        if level < needed {
            let reason = format!(
                "outcomes require feature level {needed}, and this node knows of level {level}"
            );
            return Err(ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason });
        }
        let limit = "outcomes from a backup";
        let malformed =
            || ServiceError::invalid("rows", limit, &format!("this block has to be {limit}"));
        saved_outcomes(block).map(drop).ok_or_else(malformed)
    }

    /// Writes a block of rows into a slot of a shard that is being restored.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if the shard takes no rows of this backup.
    pub async fn restore_rows(&self, request: v1::RestoreRowsRequest) -> Result<(), ServiceError> {
        let v1::RestoreRowsRequest { backup, slot, rows, are_outcomes, .. } = request;
        if rows.len() > MAX_BLOCK_BYTES || rows_of(&rows).is_none() {
            let limit = format!("whole rows of at most {MAX_BLOCK_BYTES} bytes");
            return Err(ServiceError::invalid(
                "rows",
                &limit,
                &format!("a block has to be {limit}"),
            ));
        }
        let (slot, is_mail) = split_mail_mark(slot);
        let (keyspace, absolute, route) = self.locate(slot)?;
        let command = if are_outcomes {
            self.check_outcomes(&rows)?;
            BackupId(backup).outcomes_command(absolute, rows)
        } else if is_mail {
            check_mail(&rows, keyspace.slots)?;
            BackupId(backup).mail_command(absolute, rows)
        } else {
            BackupId(backup).rows_command(absolute, rows)
        };
        let (options, commands) = (caller::options(), [command]);
        let forward = Forward {
            group: route.group,
            commands: &commands,
            makes_room: false,
            output_bytes: 0,
            until: self.admission.deadline(options),
        };
        let outcome = self.proposals.propose_one(&route, forward, options).await?.pop();
        let is_not_owned =
            matches!(outcome, Some(CommandOutcome::Rejected(Rejection::SlotNotOwned)));
        // A shard that takes no rows rejects them in the same way.
        let has_moved = is_not_owned && !self.is_owner(route.group, absolute).await;
        match outcome {
            Some(CommandOutcome::Applied(_)) => Ok(()),
            // Retryable: this node may not have heard yet of a split just before the restore began.
            _ if has_moved => Err(ServiceError::ShardUnavailable {
                shard: route.name.to_string(),
                reason: format!("no backup is being restored into slot {slot} there"),
            }),
            _ => Err(ServiceError::Conflict {
                message: format!(
                    "shard {} takes no rows of this backup: its restore is over or was aborted",
                    route.name
                ),
            }),
        }
    }

    /// Whether a shard's leader confirms that the shard has a slot.
    async fn is_owner(&self, group: GroupId, slot: Slot) -> bool {
        self.orders.look(group, FIND_WITHIN).await.is_ok_and(|look| look.record.owns(slot))
    }
}

fn check_mail(block: &[u8], slots: u32) -> Result<(), ServiceError> {
    let mut rows = rows_of(block).into_iter().flatten();
    if rows.all(|(key, value)| mail::is_restorable(key, value, slots)) {
        return Ok(());
    }
    let limit = format!("rows of messages from a backup with {slots} slots");
    Err(ServiceError::invalid("rows", &limit, &format!("this block has to be {limit}")))
}

/// Completing and aborting a restore both leave a shard serving. Rejects the step that did not
/// happen.
fn check_ended_by(
    step: RestoreStep,
    backup: BackupId,
    shard: &ShardDescriptor,
) -> Result<(), ServiceError> {
    let reason = match (step, shard.lineage.restored_from == Some(backup)) {
        (RestoreStep::Abort, true) => "is complete and cannot be aborted: its data stays",
        (RestoreStep::Open, false) => "was aborted or never began: run the restore again",
        _ => return Ok(()),
    };
    Err(ServiceError::Conflict { message: format!("the restore of shard {} {reason}", shard.name) })
}

pub(super) fn invalid<T>(field: &str, limit: &str) -> Result<T, ServiceError> {
    Err(ServiceError::invalid(field, limit, &format!("{field} has to be {limit}")))
}

/// Checks the index and the time that a request gives for its backup.
pub(super) fn end_of_backup(index: u64, time_ms: u64) -> Result<LastKnown, ServiceError> {
    if index > MAX_RESTORED_INDEX {
        return invalid("shown_index", "at most 7 * 2^40");
    }
    if time_ms > LAST_UNIX_MS {
        return invalid("time_unix_ms", "a time from 1970 to 2999");
    }
    Ok(LastKnown { index, time_ms })
}

fn step_of(request: &v1::RestoreShardRequest) -> Result<RestoreStep, ServiceError> {
    match request.step() {
        Step::Unspecified => invalid("step", "begin, seal, open or abort"),
        Step::Begin => {
            let known = end_of_backup(request.shown_index, request.time_unix_ms)?;
            Ok(RestoreStep::Begin(RestoreTerms {
                plugin: plugin_id(&request.plugin_sha256),
                fresh_instances: request.fresh_instances,
                shown_index: known.index,
                time_ms: known.time_ms,
                generation: Generation::default(),
                is_paused: request.paused,
            }))
        }
        Step::Seal => Ok(RestoreStep::Seal),
        Step::Open => Ok(RestoreStep::Open),
        Step::Abort => Ok(RestoreStep::Abort),
    }
}
