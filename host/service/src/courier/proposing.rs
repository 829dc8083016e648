//! What a courier's orders are subject to: grants, room, holds during activations, and the pace of long chains.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use prometheus::IntCounter;
use prost::Message;
use raft_kv_peer::Forward;
use raft_kv_storage::Slot;
use raft_kv_topology::{
    mail::{FREE_HOPS, Final, Hold, INDEX_BUILDING, Order, Receipt, Terms, error_name},
    meta::{Grantee, OperationKind},
};
use raft_lite::CommandOutcome;
use tokio::time::timeout;

use super::{Couriers, Trouble, shard::Courier};
use crate::{
    CallOptions, KeyspaceId, ServiceError, ShardRoute, metrics::OperationKind::Apply,
    wakes::series, writes::Asked,
};

/// By how much a node's orders may grow a keyspace that is out of room.
const CREDIT_BYTES: i64 = 4 << 20;
/// A shortage is over when no order has met it for this long.
const SHORTAGE_LASTS: Duration = Duration::from_secs(60);
const LONGEST_HOLD: Duration = Duration::from_secs(3600);
/// A message waits less long for an index, since nothing else ends its wait if the index's build is stuck.
const LONGEST_WAIT_FOR_INDEX: Duration = Duration::from_secs(300);
const META_PATIENCE: Duration = Duration::from_secs(1);
/// The budget is charged this for a flight's entries, and a nanosecond for each unit of fuel.
const FLIGHT_WORK: Duration = Duration::from_millis(2);

pub(super) static COUNTERS: LazyLock<[IntCounter; 3]> = LazyLock::new(|| {
    let help = "Steps of the messages from the shards that this node leads";
    series("raftkv_messages_total", help, "result", ["delivered", "held", "settled"])
});

type Answers = Vec<Result<Receipt, ServiceError>>;

impl Couriers {
    /// Proposes an operator's decisions. Without room, their callbacks share the couriers' credit.
    pub(crate) async fn order_mends(
        &self,
        route: &ShardRoute,
        orders: &[(Slot, Order)],
        calls_back: bool,
    ) -> Result<Answers, ServiceError> {
        let passage = if calls_back { Passage::Own } else { Passage::Free };
        self.order_within_room(route, orders, passage, false).await
    }

    /// With `direct`, only this node may append them.
    pub(super) async fn order_within_room(
        &self,
        route: &ShardRoute,
        orders: &[(Slot, Order)],
        passage: Passage,
        direct: bool,
    ) -> Result<Answers, ServiceError> {
        let table = self.routing.table();
        let space = table.keyspace(route.keyspace)?;
        let shortage = match space.is_full {
            true => space.full_error(),
            false => match self.order_mail(route, orders, false, direct).await {
                Err(error @ ServiceError::DiskFull { .. }) => error,
                other => return other,
            },
        };
        let credits = &self.credits;
        let answers = if Terms::without_room(passage != Passage::Foreign) == Terms::Waits
            || (passage == Passage::Own && !credits.charge(route.keyspace, 0))
        {
            Box::pin(self.deliver_by_trial(route, orders, shortage)).await?
        } else {
            self.order_mail(route, orders, true, direct).await?
        };
        credits.charge(route.keyspace, answers.iter().flatten().map(|it| it.growth_bytes).sum());
        Ok(answers)
    }

    /// Delivers the first letter of each order, if the shard's leader would admit it from a client.
    async fn deliver_by_trial(
        &self,
        route: &ShardRoute,
        orders: &[(Slot, Order)],
        shortage: ServiceError,
    ) -> Result<Answers, ServiceError> {
        let mut commands = Vec::new();
        for (slot, order) in orders.iter().cloned() {
            let Order::Deliver(mut deliver) = order else { return Err(shortage) };
            deliver.letters.truncate(1);
            commands.push(Order::Deliver(deliver).into_command(route.keyspace, slot, true));
        }
        let mut options = CallOptions { keyspace: route.keyspace, ..CallOptions::default() };
        options.deadline = Some(self.admission.deadline(options));
        let asked = Asked { commands: &commands, operations: &vec![Apply; commands.len()] };
        let answer = |reply: Result<_, _>| reply.and_then(read_receipt);
        Ok(self.writes.propose(route, asked, options).await.into_iter().map(answer).collect())
    }

    /// Proposes orders for slots of one shard together. With `makes_room` they pass a nearly full disk, and are
    /// measured.
    async fn order_mail(
        &self,
        route: &ShardRoute,
        orders: &[(Slot, Order)],
        makes_room: bool,
        direct: bool,
    ) -> Result<Answers, ServiceError> {
        if orders.is_empty() {
            return Ok(Vec::new());
        }
        let command =
            |(slot, order): (_, Order)| order.into_command(route.keyspace, slot, makes_room);
        let commands: Vec<_> = orders.iter().cloned().map(command).collect();
        let options = CallOptions { keyspace: route.keyspace, direct, ..CallOptions::default() };
        let (group, until) = (route.group, self.admission.deadline(options));
        let forward = Forward { group, commands: &commands, makes_room, output_bytes: 0, until };
        let answer = |outcome| match outcome {
            CommandOutcome::Applied(receipt) => read_receipt(receipt),
            CommandOutcome::Failed(failure) => Err(failure.into()),
            CommandOutcome::Rejected(why) => Err(ServiceError::of_rejection(why, &route.name)),
        };
        let outcomes = self.proposals.propose_one(route, forward, options).await?;
        Ok(outcomes.into_iter().map(answer).collect())
    }
}

fn read_receipt(bytes: Bytes) -> Result<Receipt, ServiceError> {
    Receipt::decode(bytes).map_err(|error| ServiceError::Internal(error.to_string()))
}

/// What orders may do to the size of their keyspace.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Passage {
    /// They run its plugin for another keyspace.
    Foreign,
    /// They run its plugin for itself.
    Own,
    /// They run no plugin, or end what an order of the kind above began, and so give its credit back.
    Free,
}

/// For each keyspace that is out of room: its growth by this node's orders, and when that was last asked for.
#[derive(Default)]
pub(super) struct Credits(Mutex<BTreeMap<KeyspaceId, (i64, Instant)>>);

impl Credits {
    /// Adds to the growth, and tells whether credit is left.
    fn charge(&self, keyspace: KeyspaceId, bytes: i64) -> bool {
        let (mut accounts, now) = (self.0.lock(), Instant::now());
        accounts.retain(|_, (_, asked)| now < *asked + SHORTAGE_LASTS);
        let account = accounts.entry(keyspace).or_insert((0, now));
        *account = ((account.0 + bytes).max(-CREDIT_BYTES), now);
        account.0 < CREDIT_BYTES
    }
}

#[derive(Clone, Copy)]
pub(super) enum Stage {
    Deliver,
    Settle,
}

/// The misfits of a channel or a call, for each [`Stage`].
#[derive(Clone, Default)]
pub(super) struct Holds([Misfit; 2]);

#[derive(Clone, Default)]
struct Misfit {
    /// The one that holds the next letter, and since when.
    held: Option<(Hold, Instant)>,
    awaits_index: bool,
    finality: Option<Final>,
}

impl Stage {
    /// The `finality` and `was_held` of the next order.
    pub(super) fn terms(self, holds: Option<&Holds>) -> (Option<Final>, bool) {
        let misfit = holds.map(|holds| &holds.0[self as usize]);
        misfit.map_or((None, false), |misfit| (misfit.finality.clone(), misfit.held.is_some()))
    }

    /// Counts the answer to an order, and takes note of its hold. A refusal reads as an empty receipt.
    pub(super) fn read(
        self,
        answer: Result<Receipt, ServiceError>,
        holds: &mut Option<Box<Holds>>,
    ) -> (Receipt, Option<Trouble>) {
        let mut receipt = match answer {
            Ok(receipt) => receipt,
            Err(error) => {
                let trouble = Trouble { lacks_room: error.lacks_room(), ..Trouble::new(&error) };
                return (Receipt::default(), Some(trouble));
            }
        };
        let [delivered, held, settled] = &*COUNTERS;
        delivered.inc_by(receipt.outcomes.len() as u64);
        settled.inc_by(receipt.passed.into());
        let before = holds.as_mut().and_then(|holds| holds.0[self as usize].held.take());
        let Some(mut hold) = receipt.hold.take() else { return (receipt, None) };
        held.inc();
        let what = ["a handler", "a callback"][self as usize];
        let awaits_index = error_name(&hold.error) == Some(INDEX_BUILDING);
        let until = if awaits_index { "an index is built" } else { "an activation ends" };
        let error = format!("waits until {until}, because {what} fails: {:.512}", hold.error);
        // Copy the hash: as a slice of the answer it would keep the whole answer in memory.
        (hold.module, hold.error) = (hold.module.to_vec().into(), String::new());
        let since = before.map_or_else(Instant::now, |(_, since)| since);
        let misfit = &mut holds.get_or_insert_default().0[self as usize];
        (misfit.held, misfit.awaits_index) = (Some((hold, since)), awaits_index);
        (receipt, Some(Trouble { is_hold: true, ..Trouble::new(&error) }))
    }
}

impl Courier {
    pub(super) fn own_name(&self) -> Result<Arc<str>, String> {
        let table = self.node.routing.table();
        let space = table.keyspace(self.desk.keyspace).map_err(|error| error.to_string())?;
        Ok(Arc::clone(&space.name))
    }

    pub(super) fn own_route(&self) -> Result<Arc<ShardRoute>, String> {
        match self.node.routing.route_of(self.desk.group) {
            Ok(route) if route.is_restoring => Err("its shard awaits a restore".to_owned()),
            other => other.map_err(|error| error.to_string()),
        }
    }

    /// Also checks that the shard is open.
    pub(super) fn check_grant(&self, grantee: &Grantee, name: &str) -> Result<(), String> {
        self.own_route()?;
        if self.node.routing.is_granted(self.desk.keyspace, grantee) {
            return Ok(());
        }
        let (kind, flag) = match grantee {
            Grantee::Keyspace(_) => ("keyspace", "to"),
            _ => ("endpoint", "endpoint"),
        };
        let own = self.own_name()?;
        Err(format!(
            "there is no grant for {kind} {name}: run `raft-kv-client keyspace grant {own} --{flag} {name}`"
        ))
    }

    pub(super) async fn propose(
        &self,
        route: &ShardRoute,
        orders: &[(Slot, Order)],
        passage: Passage,
    ) -> Result<Answers, String> {
        let answers = self.node.order_within_room(route, orders, passage, false).await;
        answers.map_err(|error| error.to_string())
    }

    /// Ends the wait of failing messages that no activation can mend: their failures become final. Each pair
    /// has the last message number that this applies to.
    pub(super) async fn judge(&self, held: Vec<(&mut Holds, u64)>, target: KeyspaceId) {
        let mut is_current = None;
        for (holds, through) in held {
            for (misfit, keyspace) in holds.0.iter_mut().zip([target, self.desk.keyspace]) {
                let Some((hold, since)) = &misfit.held else { continue };
                if misfit.awaits_index && since.elapsed() < LONGEST_WAIT_FOR_INDEX {
                    continue;
                }
                if is_current.is_none() && self.is_steady(keyspace, hold) {
                    let asked =
                        timeout(META_PATIENCE, self.node.meta_client.catch_up_with_meta()).await;
                    is_current = Some(matches!(asked, Ok(Ok(()))));
                }
                if since.elapsed() >= LONGEST_HOLD
                    || (is_current == Some(true) && self.is_steady(keyspace, hold))
                {
                    misfit.finality = Some(hold.finality(through));
                }
            }
        }
    }

    /// Whether all of a keyspace's shards run the module, and no activation is under way there.
    fn is_steady(&self, keyspace: KeyspaceId, hold: &Hold) -> bool {
        let meta = Arc::clone(&self.node.meta.copy());
        let mut shards = meta.user_shards().filter(|shard| shard.keyspace.id == keyspace);
        let mut running = meta.operations_in(keyspace);
        shards.all(|shard| shard.plugin[..] == hold.module)
            && !running.any(|operation| matches!(operation.kind, OperationKind::Activate(_)))
    }

    /// Waits for the budget, if any of some letters belongs to a long chain.
    pub(super) async fn pace(&self, hops: &[u32]) {
        if hops.iter().any(|hops| *hops > FREE_HOPS) {
            self.node.budget.until_paid(self.desk.keyspace).await;
        }
    }

    /// Charges the node's budget for the ended messages that belong to long chains.
    pub(super) fn charge(&self, hops: &[u32], fuel: u64) {
        let long = hops.iter().filter(|hops| **hops > FREE_HOPS).count();
        if long > 0 {
            let budget = &self.node.budget;
            let replicas = self.own_route().map_or(1, |route| route.nodes.len() as u64);
            let work = FLIGHT_WORK + Duration::from_nanos(fuel.saturating_mul(replicas));
            budget.charge(
                self.desk.keyspace,
                work * long as u32 / hops.len() as u32,
                Instant::now(),
            );
        }
    }
}
