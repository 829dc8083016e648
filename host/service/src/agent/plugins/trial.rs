//! The leader's part before a shard switches its plugin: the trial, the check of its rows, and a retreat.
//! Also the check of its data after it has switched back.

use std::{
    error::Error,
    sync::Arc,
    time::{Duration, Instant},
};

use prost::Message;
use raft_kv_common::failpoint;
use raft_kv_controller::trial_response;
use raft_kv_engine::{CarriedOver, Machine, Retreat};
use raft_kv_peer::pending_reply;
use raft_kv_proto::v1::{ChangedRow, OrderResponse, SwitchTrial, TrySwitchOrder};
use raft_kv_storage::{Allowance, PluginId};
use raft_lite::{Command, CommandOutcome, GroupId, Proposal, RequestError, Tenant};
use rand::seq::IndexedRandom;
use tokio::{sync::oneshot, time::timeout};

use super::Trials;
use crate::{ServiceError, proposals::LocalProposer, routing::ShardRoute};

/// One order retreats for this long.
const RETREAT_TIME: Duration = Duration::from_secs(2);
/// A slot gets this many entries before its progress is read.
const ENTRIES_PER_SLOT: usize = 4;
const RENEWALS_PER_ENTRY: usize = 64;
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);

type Tried<T> = Result<T, Box<dyn Error>>;

impl Trials {
    /// This node must lead the shard.
    pub(super) async fn try_switch_here(
        &self,
        order: TrySwitchOrder,
    ) -> Result<OrderResponse, RequestError> {
        let group = GroupId(order.group);
        let route = self.routing.route_of(group)?;
        if !self.raft.leads_settled(group) {
            let leader =
                self.routing.leader_of(&route).filter(|leader| *leader != self.info.number);
            return Err(RequestError::NotLeader { leader });
        }
        let tenant = Tenant(route.keyspace.0);
        if let Some(resume) = order.check.clone().filter(|_| order.plugin.is_empty()) {
            return self
                .run_long(tenant, move |machine| check_stored(machine, group, &resume))
                .await;
        }
        let plugin = order.plugin.as_ref().try_into();
        let plugin: PluginId =
            plugin.map_err(|_| RequestError::Refused("a plugin's hash has 32 bytes".into()))?;
        self.step_aside_if_unable(&route, &plugin).await?;
        match order.retreat {
            true => match self.retreat(group, tenant, plugin).await {
                // The switch passes a full disk, and converts the rest if that fits its limits.
                Err(RequestError::DiskFull { .. }) => {
                    Ok(trial_response(SwitchTrial::default(), &[]))
                }
                retreated => Ok(trial_response(retreated?, &[])),
            },
            false => {
                self.run_long(tenant, move |machine| try_and_check(machine, &plugin, order)).await
            }
        }
    }

    /// If this node has failed to get a module, fails and has a voter lead that has it.
    async fn step_aside_if_unable(
        &self,
        route: &ShardRoute,
        plugin: &PluginId,
    ) -> Result<(), RequestError> {
        let (copy, here) = (self.meta.copy().clone(), &self.info.node_id);
        let refusal = copy.plugins.get(plugin).and_then(|entry| entry.refusals.get(here));
        let Some((refusal, shard)) = refusal.zip(copy.shards.get(&route.group)) else {
            return Ok(());
        };
        let mut heirs = shard.node_ids(&shard.membership.voters);
        heirs.retain(|node| copy.has_plugin(node, plugin) && self.routing.is_reachable(node));
        let heir = heirs.choose(&mut rand::rng());
        let unable = || RequestError::Refused(format!("node {here} lacks the module: {refusal}"));
        self.leaderships.transfer_here(route, heir.ok_or_else(unable)?).await?;
        Err(RequestError::NotLeader { leader: None })
    }

    async fn run_long<T: Send + 'static>(
        &self,
        tenant: Tenant,
        work: impl FnOnce(&Machine) -> Tried<T> + Send + 'static,
    ) -> Result<T, RequestError> {
        let machine = Arc::clone(&self.machine);
        let work = move || work(&machine).map_err(|error| error.to_string());
        match self.admission.run_long_for(tenant, work).await {
            Ok(result) => result.map_err(RequestError::Unavailable),
            Err(ServiceError::ResourceExhausted { .. }) => Err(RequestError::Overloaded),
            Err(error) => Err(RequestError::Unavailable(error.to_string())),
        }
    }

    /// Converts rows back for a while, in entries that are short enough for the shard's clients to get their turns.
    async fn retreat(
        &self,
        group: GroupId,
        tenant: Tenant,
        plugin: PluginId,
    ) -> Result<SwitchTrial, RequestError> {
        let state = || {
            self.run_long(tenant, move |machine| {
                Ok(machine.retreat(group, &plugin)?.unwrap_or_default())
            })
        };
        let mut retreat = state().await?;
        if retreat.begun.is_empty() {
            tracing::info!(group = group.0, "the shard converts its rows back before a switch");
        }
        for slots in retreat.begun.chunks(RENEWALS_PER_ENTRY) {
            let renewals = Vec::from_iter(slots.iter().map(|slot| retreat.command(*slot, 0)));
            self.propose_here(group, renewals).await?;
        }
        let (began, mut size) = (Instant::now(), Retreat::LARGEST);
        while !retreat.unfinished.is_empty() {
            for turn in 0..retreat.unfinished.len() * ENTRIES_PER_SLOT {
                let slot = retreat.unfinished[turn / ENTRIES_PER_SLOT];
                match self.propose_here(group, vec![retreat.command(slot, size)]).await?.pop() {
                    Some(CommandOutcome::Applied(_)) if began.elapsed() < RETREAT_TIME => {}
                    // Fewer rows may fit the limits of a command.
                    Some(CommandOutcome::Failed(_)) if size > 0 => size -= 1,
                    Some(CommandOutcome::Failed(failure)) => {
                        let refusal = format!(
                            "its rows cannot be converted back: {}",
                            ServiceError::from(failure)
                        );
                        return Ok(SwitchTrial { refusal, ..SwitchTrial::default() });
                    }
                    Some(CommandOutcome::Applied(_)) => {
                        return Ok(SwitchTrial { must_retreat: true, ..SwitchTrial::default() });
                    }
                    _ => {
                        return Err(RequestError::Unavailable(
                            "the shard changed meanwhile, or a transaction has locked a slot"
                                .to_owned(),
                        ));
                    }
                }
            }
            retreat = state().await?;
        }
        Ok(SwitchTrial::default())
    }

    async fn propose_here(
        &self,
        group: GroupId,
        commands: Vec<Command>,
    ) -> Result<Vec<CommandOutcome>, RequestError> {
        let (sender, receiver) = oneshot::channel();
        let reply = pending_reply(Box::new(LocalProposer(sender)), None, group, commands.len());
        self.raft.propose(Proposal { group, commands, makes_room: false, output_bytes: 0, reply });
        match timeout(PROPOSAL_TIMEOUT, receiver).await {
            Ok(outcomes) => outcomes.unwrap_or(Err(RequestError::Stopping)),
            Err(elapsed) => Err(RequestError::OutcomeUnknown(elapsed.to_string())),
        }
    }
}

/// An answer's `resume` is the first answer, with the check's state as its own `resume`.
fn try_and_check(
    machine: &Machine,
    plugin: &PluginId,
    order: TrySwitchOrder,
) -> Tried<OrderResponse> {
    failpoint::hit_here("trial");
    let TrySwitchOrder { fuel, memory_bytes, force, config, check, .. } = order;
    let (group, allowance) =
        (GroupId(order.group), Allowance { fuel, memory_bytes, ..Allowance::default() });
    let mut answer = SwitchTrial::decode(check.clone().unwrap_or_default())?;
    if answer.resume.is_empty() {
        if !force
            && let Some(refusal) = machine.try_new_config(group, plugin, allowance, &config)?
        {
            return Ok(refused(refusal));
        }
        let trial = machine.try_switch(group, plugin, allowance, config.clone(), force)?;
        let must_retreat = trial.is_too_large() && machine.retreat(group, plugin)?.is_some();
        // No retreat follows a trial without a check.
        let refusal = trial
            .outcome
            .as_ref()
            .err()
            .filter(|_| !must_retreat || check.is_none())
            .map(ToString::to_string)
            .unwrap_or_default();
        let CarriedOver { slots, rows, bytes, fuel, micros } = trial.outcome.unwrap_or_default();
        let samples = trial
            .samples
            .into_iter()
            .map(|row| ChangedRow {
                slot: row.slot,
                key: row.key,
                before: row.before,
                after: row.after,
            })
            .collect();
        answer = SwitchTrial {
            refusal,
            slots,
            rows,
            bytes,
            fuel,
            micros,
            samples,
            must_retreat,
            ..answer
        };
    }
    if check.is_none() || !answer.refusal.is_empty() {
        return Ok(trial_response(answer, &[]));
    }
    let check =
        match machine.check_switch(group, plugin, (allowance, config, force), &answer.resume)? {
            Ok(check) => check,
            Err(refusal) => return Ok(refused(refusal.to_string())),
        };
    if let Some(refusal) = check.refusal {
        return Ok(refused(refusal));
    }
    answer.resume = check.resume.into();
    if !answer.resume.is_empty() {
        answer.resume = answer.encode_to_vec().into();
    }
    let trial = SwitchTrial { breaks: check.breaks, checked_rows: check.rows, ..answer };
    Ok(trial_response(trial, &check.findings))
}

fn refused(refusal: String) -> OrderResponse {
    trial_response(SwitchTrial { refusal, ..SwitchTrial::default() }, &[])
}

fn check_stored(machine: &Machine, group: GroupId, resume: &[u8]) -> Tried<OrderResponse> {
    let check = machine.check_stored(group, resume)?;
    let trial =
        SwitchTrial { breaks: check.breaks, resume: check.resume.into(), ..Default::default() };
    Ok(trial_response(trial, &check.findings))
}
