//! Opens a moment: finds it for a time, and has enough nodes rebuild their parts of it as a cut.
//!
//! A rebuild may take long, so the caller polls with a ticket, at any node. Each poll asks the nodes how far they are,
//! and has further ones begin if slots are missing. So a node that fails is replaced by another that has the mark.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use raft_kv_proto::{
    message,
    v1::{self, HistoryMark, PastOrder, PastReport, open_moment_request::Before, past_order::Step},
};
use raft_kv_storage::{Slot, SlotRange, flattened, normalized, without};
use raft_kv_text::rfc3339_millis;
use raft_kv_users::Role;
use tokio::time::sleep;

use super::{
    Access, HistoryFront,
    timeline::{has_all_slots, plugins_in},
};
use crate::{KeyspaceRoute, ServiceError, agent::ranges_in, caller};

/// A time may be this far ahead, since the nodes' clocks differ.
const CLOCK_SLACK_MS: u64 = 1000;
/// A poll waits this long for the end of the rebuilds.
const POLL_FOR: Duration = Duration::from_secs(1);
const LOOK_EVERY: Duration = Duration::from_millis(25);

/// A moment that is being opened. It grants nothing: each call checks the caller's role again.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Ticket {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    pub(super) keyspace: u64,
    #[prost(uint32, tag = "3")]
    slots: u32,
    #[prost(fixed64, tag = "4")]
    mark: u64,
    #[prost(fixed64, tag = "5")]
    pub(super) cut: u64,
}

impl Ticket {
    fn order(&self, step: Step) -> PastOrder {
        PastOrder {
            step: step.into(),
            name: self.name.clone(),
            keyspace: Some(self.keyspace),
            cut: self.cut,
            mark: self.mark,
            ..PastOrder::default()
        }
    }

    /// The slots that no rebuild has which is done or under way.
    fn missing_in(&self, answers: &[Answer]) -> Vec<SlotRange> {
        let noted = rebuilds(answers).flat_map(|(note, _)| ranges_in(&note.slot_bounds));
        without(&[SlotRange { start: Slot(0), end: Slot(self.slots) }], &normalized(noted))
    }
}

/// A node, and its last report.
type Answer = (String, PastReport);

/// The rebuilds that have not failed, with their notes.
fn rebuilds(answers: &[Answer]) -> impl Iterator<Item = (&HistoryMark, &PastReport)> {
    let working = answers.iter().filter(|(_, report)| report.hindrance.is_empty());
    working.filter_map(|(_, report)| Some((report.marks.first()?, report)))
}

impl HistoryFront {
    /// Begins to open a moment, or goes on with a ticket.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if there is no moment for the time, or no node can rebuild it.
    pub async fn open(
        &self,
        request: v1::OpenMomentRequest,
    ) -> Result<v1::OpenMomentResponse, ServiceError> {
        let (access, ticket) = match request.before {
            Some(Before::Ticket(ticket)) => self.redeem(ticket, &request.keyspace).await?,
            before => {
                let access = self.access(&request.keyspace).await?;
                let ticket = self.choose(&access, before).await?;
                (access, ticket)
            }
        };
        let (deadline, mut nodes) = (Instant::now() + caller::in_time(POLL_FOR), self.nodes());
        loop {
            let answers = self.drive(&access, &ticket, &nodes).await?;
            let done = rebuilds(&answers).filter(|(_, report)| report.is_rebuilt);
            let is_done = has_all_slots(done.map(|(note, _)| note));
            if is_done || Instant::now() >= deadline {
                return Ok(response(&access, &ticket, &answers, is_done));
            }
            nodes = answers.into_iter().map(|(node, _)| node).collect();
            sleep(LOOK_EVERY).await;
        }
    }

    /// A module of a moment that is open.
    ///
    /// # Errors
    /// [`ServiceError::Conflict`] if no node has it for that moment.
    pub async fn module(&self, request: v1::MomentModuleRequest) -> Result<Bytes, ServiceError> {
        let (_, ticket) = self.redeem(request.ticket, "").await?;
        let plugin = hex::decode(&request.sha256).unwrap_or_default().into();
        let order = PastOrder { plugin, ..ticket.order(Step::Module) };
        for node in self.nodes() {
            let module = self.ask(&node, order.clone()).await.map(|report| report.module);
            if let Some(module) = module.filter(|module| !module.is_empty()) {
                return Ok(module);
            }
        }
        let message = "no node has that module for the moment: it is none of the moment's plugins, \
                       or the moment is no longer open or kept";
        Err(ServiceError::Conflict { message: message.to_owned() })
    }

    /// The object that `wanted` names, at an open moment of a keyspace.
    pub(crate) async fn object(
        &self,
        ticket: Bytes,
        space: &KeyspaceRoute,
        wanted: PastOrder,
    ) -> Result<PastReport, ServiceError> {
        let (access, ticket) = self.redeem(ticket, &space.name).await?;
        if ticket.keyspace != space.keyspace.id.0 {
            let message = format!(
                "the moment is of another keyspace than the present {}, or of an earlier one with \
                 that name: an object goes back only within its keyspace",
                space.name
            );
            return Err(ServiceError::Conflict { message });
        }
        let PastOrder { step, name, keyspace, cut, .. } = ticket.order(Step::Object);
        let (order, nodes) = (PastOrder { step, name, keyspace, cut, ..wanted }, self.nodes());
        for node in &nodes {
            let report = self.ask(node, order.clone()).await;
            if let Some(report) = report.filter(|report| report.is_rebuilt) {
                return Ok(report);
            }
        }
        // The node that had the slot has failed, so another takes its place.
        self.drive(&access, &ticket, &nodes).await?;
        let reason = "no node has the object's slot at that moment yet".to_owned();
        Err(ServiceError::ShardUnavailable { shard: String::new(), reason })
    }

    /// Checks the caller's role for a ticket's keyspace. A malformed ticket is reported only to those who have the
    /// role for `named`.
    async fn redeem(&self, ticket: Bytes, named: &str) -> Result<(Access, Ticket), ServiceError> {
        let Some(ticket) = Ticket::decode(ticket).ok().filter(|ticket| ticket.cut != 0) else {
            self.access(named).await?;
            let limit = "the ticket of an earlier answer";
            return Err(ServiceError::invalid(
                "ticket",
                limit,
                &format!("ticket has to be {limit}"),
            ));
        };
        let access = self.access(&ticket.name).await?;
        if let Some(user) = caller::user().filter(|_| access.is_deleted(ticket.keyspace)) {
            user.check_role(Role::Backup)?;
        }
        Ok((access, ticket))
    }

    pub(super) async fn choose(
        &self,
        access: &Access,
        before: Option<Before>,
    ) -> Result<Ticket, ServiceError> {
        let now_ms = self.routing.unix_ms();
        let unix_ms = match before {
            Some(Before::UnixMs(unix_ms)) => unix_ms,
            Some(Before::AgeMs(age_ms)) => now_ms.saturating_sub(age_ms),
            Some(Before::Now(_)) if access.current.is_some() => self.mark_now(access).await?,
            Some(Before::Now(_)) => now_ms,
            Some(Before::Ticket(_)) | None => {
                let limit = "unix_ms, age_ms, now or ticket";
                return Err(ServiceError::invalid("before", limit, &format!("set one of {limit}")));
            }
        };
        let now_ms = self.routing.unix_ms();
        if unix_ms > now_ms + CLOCK_SLACK_MS {
            let [time, now] = [unix_ms, now_ms].map(rfc3339_millis);
            let message = format!(
                "{time} is in the future, since the cluster's time is {now}: give an earlier time, \
                 or `now`"
            );
            return Err(ServiceError::Conflict { message });
        }
        let mut timeline = self.timeline(access).await;
        // A new mark tells since when the keyspace has been idle.
        if timeline.ends_before(unix_ms) {
            drop(timeline);
            // Without one, the answer names the newest moment.
            _ = self.mark_now(access).await;
            timeline = self.timeline(access).await;
        }
        let name = &access.name;
        let moment = timeline.moment_for(unix_ms).map_err(|problem| ServiceError::Conflict {
            message: format!("keyspace {name} {problem}"),
        })?;
        let (keyspace, slots, cut) = (moment.keyspace, moment.slots, rand::random::<u64>().max(1));
        Ok(Ticket { name: name.clone(), keyspace, slots, mark: moment.id, cut })
    }

    /// Asks nodes how far they are, and has one after the other begin until each slot is being rebuilt. Returns those
    /// that answer.
    async fn drive(
        &self,
        access: &Access,
        ticket: &Ticket,
        nodes: &[String],
    ) -> Result<Vec<Answer>, ServiceError> {
        let looks = nodes.iter().map(|node| self.ask(node, ticket.order(Step::Look)));
        let reports = join_all(looks).await;
        let answered =
            |(node, report): (&String, Option<PastReport>)| Some((node.clone(), report?));
        let mut answers = Vec::from_iter(nodes.iter().zip(reports).filter_map(answered));
        let mut missing = ticket.missing_in(&answers);
        for place in 0..answers.len() {
            if !missing.is_empty() && answers[place].1.marks.is_empty() {
                let order = PastOrder {
                    slot_bounds: flattened(&missing),
                    is_tenant: !access.has_cluster_role,
                    ..ticket.order(Step::Rebuild)
                };
                let report = self.ask(&answers[place].0, order).await;
                answers[place].1 = report.unwrap_or_default();
                missing = ticket.missing_in(&answers);
            }
        }
        if missing.is_empty() && rebuilds(&answers).next().is_some() {
            return Ok(answers);
        }
        self.backups.release_cut(ticket.cut).await;
        Err(not_rebuilt(&ticket.name, &answers))
    }
}

fn not_rebuilt(keyspace: &str, answers: &[Answer]) -> ServiceError {
    let hindered = answers.iter().filter(|(_, report)| !report.hindrance.is_empty());
    let causes = hindered.map(|(node, report)| format!("node {node}: {}", report.hindrance));
    let causes = match Vec::from_iter(causes).join("; ") {
        causes if causes.is_empty() => "its nodes do not answer, or keep it no longer".to_owned(),
        causes => causes,
    };
    let message = format!(
        "the moment of keyspace {keyspace} cannot be rebuilt ({causes}): try again, or choose \
         another from `raft-kv-client history list`"
    );
    ServiceError::Conflict { message }
}

fn response(
    access: &Access,
    ticket: &Ticket,
    answers: &[Answer],
    is_done: bool,
) -> v1::OpenMomentResponse {
    let (note, _) = rebuilds(answers).next().expect("`drive` has found one");
    message!(v1::OpenMomentResponse {
        cut: if is_done { ticket.cut } else { 0 },
        percent: rebuilds(answers).map(|(_, report)| report.percent).min().unwrap_or(0),
        ticket: ticket.encode_to_vec().into(),
        unix_ms: note.unix_ms,
        keyspace: ticket.name.clone(),
        keyspace_id: ticket.keyspace,
        is_deleted: access.is_deleted(ticket.keyspace),
        slots: note.slots,
        max_rate: note.max_rate,
        max_bytes: note.max_bytes,
        events: note.events.clone(),
        plugins: plugins_in(rebuilds(answers).map(|(note, _)| note)),
    })
}
