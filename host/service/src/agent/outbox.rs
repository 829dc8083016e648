//! Lists, retries and drops a keyspace's waiting messages and dead letters. Each shard's leader finds them,
//! and a [`Mend`](raft_kv_topology::mail::Mend) in its log decides on each.

mod backlog;
mod filter;
mod held;
mod request;
mod runs;
mod search;
mod token;
mod view;

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use prost::Message;
use raft_kv_common::bounds::Bound;
use raft_kv_proto::v1::{OutboxOrder, OutboxRequest, OutboxResponse};
use raft_kv_storage::Slot;
use raft_kv_topology::{
    fuel_advice,
    mail::{MendAction, Order, Receipt},
};
use raft_lite::RequestError;
use tokio::time::timeout_at;

use super::Orders;
use crate::{CallOptions, KeyspaceId, ServiceError, part::part, retry::backoff};
use request::{cursor_of, search_of};
use search::{Found, Item, Place, Search};

pub(crate) use backlog::Backlogs;
pub use held::HeldRuns;
pub use runs::RunFront;
pub(super) use search::OutboxSearch;

/// A page ends once it has this many messages or bytes, or has taken this long.
const PAGE_MESSAGES: u32 = 1000;
const PAGE_BYTES: usize = 1 << 20;
const PAGE_TIME: Duration = Duration::from_secs(1);
/// The most messages that are changed at once. Each may run a callback.
const MENDED_AT_ONCE: u32 = 64;
/// After this time without a leader, the slot's shard is looked up again.
const FIND_WITHIN: Duration = Duration::from_millis(200);

const WAITING: &str = "waiting";
const DEAD: &str = "dead";

/// What happens to the selected messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OutboxAction {
    /// Nothing.
    List,
    /// Dead letters are sent again or get their callbacks, and back-offs end.
    Retry,
    /// Dead letters are removed, and waiting messages end with an unknown outcome.
    Drop,
}

impl OutboxAction {
    fn on(self, item: &Item, force: bool) -> Option<MendAction> {
        match (self, item.message.state == DEAD) {
            (Self::List, _) | (Self::Retry, false) => None,
            (Self::Retry, true) if force => Some(MendAction::ForceRetry),
            (Self::Retry, true) => Some(MendAction::Retry),
            (Self::Drop, true) => Some(MendAction::DropDead),
            (Self::Drop, false) => Some(MendAction::DropWaiting),
        }
    }
}

part! {
    /// Handles operators' requests about messages.
    pub struct OutboxFront {
        uses meta, routing, admission, fuel, couriers;
        takes orders: Arc<Orders>;
    }
}

impl OutboxFront {
    /// Acts on one message or one page of them, and gives them. The ingress has checked the caller's role.
    ///
    /// # Errors
    /// If the selection is invalid, a shard is unavailable, or the one message is unknown or cannot be
    /// changed. A part of a page may have been changed.
    pub async fn act(
        &self,
        action: OutboxAction,
        asked: &OutboxRequest,
        options: CallOptions,
    ) -> Result<OutboxResponse, ServiceError> {
        let slots = self.routing.table().keyspace(options.keyspace)?.keyspace.slots;
        let search = search_of(action, asked, slots)?;
        let is_filtered = !search.filter.is_empty();
        let mut page = self.act_on(action, search, asked, options).await?;
        page.is_filtered = is_filtered;
        Ok(page)
    }

    async fn act_on(
        &self,
        action: OutboxAction,
        mut search: Search,
        asked: &OutboxRequest,
        options: CallOptions,
    ) -> Result<OutboxResponse, ServiceError> {
        let (began, deadline) = (Instant::now(), self.admission.deadline(options));
        let space = Arc::clone(self.routing.table().keyspace(options.keyspace)?);
        let keyspace = space.keyspace;
        let unowned = self.meta.copy().unowned_in(keyspace.id);
        let (mut page, mut room) = (OutboxResponse::default(), search.limit);
        while search.from.slot < search.end_slot {
            let slot = Slot(keyspace.first.0 + search.from.slot);
            if unowned.iter().any(|range| range.contains(slot)) {
                search.from = Place::at(search.from.slot + 1);
                continue;
            }
            search.limit =
                if action == OutboxAction::List { room } else { room.min(MENDED_AT_ONCE) };
            let found = self.search_outbox((keyspace.id, slot), &search, deadline).await?;
            room = room.saturating_sub(found.items.len() as u32);
            search.from = found.next;
            let mut mends = Vec::new();
            for mut item in found.items {
                let message = &mut item.message;
                // A sender is not told which plugin another keyspace runs.
                let is_own = message.callback_failed || *message.destination == *space.name;
                fuel_advice::add(&mut message.error, None, || match is_own {
                    true => self.fuel.activation_at(keyspace.id, slot),
                    false => fuel_advice::ANY_ACTIVATION.to_owned(),
                });
                if let Some(mend) = action.on(&item, asked.force) {
                    check_repeat(mend, asked, &item)?;
                    item.mend.set_action(mend);
                    mends.push(item);
                } else {
                    page.messages.push(item.message);
                }
            }
            self.mend(keyspace.id, mends, &mut page, deadline).await?;
            let is_full = room == 0 || page.encoded_len() >= PAGE_BYTES;
            if search.from.slot < search.end_slot && (is_full || began.elapsed() >= PAGE_TIME) {
                page.cursor = cursor_of(&search.from);
                break;
            }
        }
        match page.skipped {
            _ if asked.id.is_empty() || !page.messages.is_empty() => Ok(page),
            0 => Err(ServiceError::NotFound {
                what: format!("{} message", asked.state).trim_start().to_owned(),
                name: asked.id.clone(),
            }),
            _ => Err(ServiceError::Conflict { message: page.skip_reason }),
        }
    }

    /// Asks the leader of the shard that owns a slot, also across a split or a merge.
    async fn search_outbox(
        &self,
        (keyspace, slot): (KeyspaceId, Slot),
        search: &Search,
        deadline: Instant,
    ) -> Result<Found, ServiceError> {
        let mut pauses = backoff();
        let mut error = RequestError::Unavailable("no answer in time".to_owned());
        loop {
            let route = Arc::clone(self.routing.table().owner(keyspace, slot)?);
            if Instant::now() >= deadline {
                let reason = format!("{error}{}", self.routing.lost_majority(route.group));
                return Err(ServiceError::ShardUnavailable {
                    shard: route.name.to_string(),
                    reason,
                });
            }
            let order = OutboxOrder { group: route.group.0, search: search.encode_to_vec().into() };
            let asking = self.orders.call_leader(route.group, order, FIND_WITHIN);
            let Ok(answer) = timeout_at(deadline.into(), asking).await else {
                route.forget_leader();
                continue;
            };
            match answer.and_then(|view| Found::decode(view).map_err(unavailable)) {
                Ok(found) => return Ok(found),
                Err(latest) => error = latest,
            }
            pauses.wait().await;
        }
    }

    /// Proposes the items' changes until each is decided, and adds them to the page.
    async fn mend(
        &self,
        keyspace: KeyspaceId,
        mut items: Vec<Item>,
        page: &mut OutboxResponse,
        deadline: Instant,
    ) -> Result<(), ServiceError> {
        let mut pauses = backoff();
        while let Some(first) = items.first() {
            if Instant::now() >= deadline {
                return Err(ServiceError::of_bound(Bound::RequestTimeout));
            }
            let route = Arc::clone(self.routing.table().owner(keyspace, Slot(first.slot))?);
            let count = items.len();
            let order = |item: &Item| (Slot(item.slot), Order::Mend(item.mend.clone()));
            let orders: Vec<_> = items.iter().map(order).collect();
            let calls_back = items
                .iter()
                .any(|item| item.has_callback && item.mend.action() != MendAction::DropDead);
            let receipts = self.couriers.order_mends(&route, &orders, calls_back).await?;
            for (item, receipt) in std::mem::take(&mut items).into_iter().zip(receipts) {
                let receipt = match receipt {
                    Err(
                        ServiceError::StaleRouting { .. }
                        | ServiceError::Frozen { .. }
                        | ServiceError::ResourceExhausted { .. },
                    ) => Receipt::default(),
                    receipt => receipt?,
                };
                if let Some(refusal) = receipt.refusal {
                    if page.skipped == 0 {
                        page.skip_reason =
                            format!("message {}: {}", item.message.id, view::cut(&refusal));
                    }
                    page.skipped += 1;
                } else if receipt.passed > 0 {
                    page.messages.push(item.message);
                } else {
                    items.push(item);
                }
            }
            if items.len() == count {
                pauses.wait().await;
            }
        }
        Ok(())
    }
}

/// A dropped message can become a dead letter of the same id, which a repeated request must not remove.
fn check_repeat(mend: MendAction, asked: &OutboxRequest, item: &Item) -> Result<(), ServiceError> {
    let takes_any_state = !asked.id.is_empty() && asked.state.is_empty();
    if mend == MendAction::DropDead && takes_any_state && item.message.outcome == "unknown" {
        let message = format!(
            "message {} is a dead letter with an unknown outcome: to remove it, set `state` to dead (--dead)",
            asked.id
        );
        return Err(ServiceError::Conflict { message });
    }
    Ok(())
}

fn unavailable(error: impl std::fmt::Display) -> RequestError {
    RequestError::Unavailable(error.to_string())
}
