//! Checks and begins operations, waits for them, and cancels them.

mod existing;
mod removal;
mod view;

use std::{sync::Arc, time::Duration};

use raft_kv_topology::meta::{
    Begin, Change, CreateRequest, META_NAME, MetaState, Observe, Operation, OperationId, Origin,
    RebuildShardRequest, Request, SplitRequest,
};

use super::{
    HistoryFront, KeyspaceFront, OperationView, Placement, ShardFront, SwitchFront, SwitchOptions,
    keyspace::check_name,
};
use crate::{ServiceError, caller, meta_client::AdminCall, part::part};
use view::receipt_view;

pub use removal::RemovalPreview;
pub(super) use view::{WITHHELD, done_at_once, may_read, operation_view, with_user};

/// Time allowed for a node to learn of an operation started on another node.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);

/// The answer in the receipt of a request that begins an operation. The operation's report may follow it, so its
/// tag is none of a report's.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Marked {
    #[prost(uint64, optional, tag = "100")]
    unix_ms: Option<u64>,
}

part! {
    /// Handles operators' requests about operations and the balancer.
    pub struct OperationFront {
        uses meta, meta_client, routing;
        takes
            placement: Arc<Placement>,
            keyspaces: Arc<KeyspaceFront>,
            shards: Arc<ShardFront>,
            switches: Arc<SwitchFront>,
            history: Arc<HistoryFront>;
    }
}

impl OperationFront {
    /// Starts an operation and returns its id, or none if the request is fulfilled already. A retry with the
    /// same non-zero `request_id` returns the same id. With the id comes the time of the moment that history has
    /// kept just before, if the operation needs one.
    ///
    /// # Errors
    /// If a named object does not exist, or a precondition fails. Nothing has changed then.
    pub async fn begin(
        &self,
        request: Request,
        request_id: u64,
        options: SwitchOptions,
    ) -> Result<Option<(OperationId, Option<u64>)>, ServiceError> {
        let call = self.call_to_begin(&request, options);
        let new = (!self.has_begun(request_id)).then(|| request.clone());
        let checked = match &request {
            // This command changes nothing, and leaves a receipt for retries.
            Request::Create(create)
                if !self.has_begun(request_id) && self.has_shard(create).await? =>
            {
                Ok(Change::Observe(Observe::default()))
            }
            _ => self.check_begin(&call, request, request_id, options).await,
        };
        let unix_ms = match new.filter(|_| checked.is_ok()) {
            Some(request) => self.history.mark_before(&request).await,
            None => None,
        };
        let (id, marked) = call.commit(checked.map(|change| (change, Marked { unix_ms }))).await?;
        Ok((id.0 != 0).then_some((id, marked.unix_ms)))
    }

    fn call_to_begin(&self, request: &Request, options: SwitchOptions) -> AdminCall<'_> {
        let name = if options.allow_breaking { "begin breaking" } else { "begin" };
        // The request as it came: its defaults may resolve differently for a retry.
        AdminCall::new(&self.meta_client, name, &[&request.encode()])
    }

    fn has_begun(&self, request_id: u64) -> bool {
        let is_known = |operation: &Operation| operation.request_id == request_id;
        request_id != 0 && self.meta.copy().operations.values().any(is_known)
    }

    /// The operation once it is finished, or as it is when the time is up or the caller's deadline
    /// is near.
    pub async fn await_operation(
        &self,
        id: OperationId,
        within: Duration,
    ) -> Result<OperationView, ServiceError> {
        self.wait_for_operation(id).await;
        let mut copy = self.meta.subscribe();
        let is_over = |copy: &Arc<MetaState>| {
            copy.operations
                .get(&id)
                .map_or(id < copy.next_operation, |operation| !operation.is_running())
        };
        // On a timeout, return the current state.
        let _ = tokio::time::timeout(caller::in_time(within), copy.wait_for(is_over)).await;
        let copy = copy.borrow().clone();
        let kept = || copy.receipts.values().find(|kept| kept.operation == Some(id.0));
        let listed = copy.operations.get(&id).map(|operation| operation_view(&copy, operation));
        listed.or_else(|| receipt_view(id, kept()?)).ok_or_else(|| no_operation(id))
    }

    /// [`Self::await_operation`] for a number that a caller gave: an unknown one is not found as
    /// soon as this node should have heard of it, whatever `within` is. The view names the operation's user,
    /// if the caller may know it.
    pub async fn find_operation(
        &self,
        id: OperationId,
        within: Duration,
    ) -> Result<OperationView, ServiceError> {
        self.wait_for_operation(id).await;
        if !self.meta.copy().operations.contains_key(&id) {
            return Err(no_operation(id));
        }
        let view = self.await_operation(id, within).await?;
        Ok(with_user(&self.meta.copy(), view))
    }

    /// Cancels an operation where that is safe: it rolls back.
    pub async fn cancel(&self, id: OperationId) -> Result<(), ServiceError> {
        let call = AdminCall::new(&self.meta_client, "cancel", &[&id.0.to_le_bytes()]);
        call.apply(Ok(Change::Cancel(id.0))).await?;
        Ok(())
    }

    /// Turns the balancer on or off.
    pub async fn set_balancer(&self, on: bool) -> Result<(), ServiceError> {
        let call = AdminCall::new(&self.meta_client, "balancer", &[&[u8::from(on)]]);
        call.apply(Ok(Change::Balancer(on))).await?;
        Ok(())
    }

    /// Whether the balancer is on, according to this node's copy.
    pub fn is_balancer_on(&self) -> bool {
        self.meta.copy().balancer
    }

    async fn check_begin(
        &self,
        call: &AdminCall<'_>,
        mut request: Request,
        request_id: u64,
        options: SwitchOptions,
    ) -> Result<Change, ServiceError> {
        if request.shard() == Some(META_NAME) {
            let message =
                format!("{META_NAME} keeps the cluster itself, and is looked after by it");
            return Err(ServiceError::invalid("shard_id", "a shard", &message));
        }
        let is_repeated = self.has_begun(request_id);
        if !is_repeated {
            self.placement.check_target_disk(&request).await?;
            self.check_removal(&request).await?;
        }
        match &mut request {
            Request::Create(CreateRequest { nodes, .. }) if nodes.is_empty() => {
                if !is_repeated {
                    self.placement.wait_for_nodes().await;
                }
                *nodes = self.placement.with_absent_voter(self.placement.nodes_of_new().await?);
            }
            Request::RebuildShard(RebuildShardRequest { shard, from, force }) if !is_repeated => {
                self.shards.try_rebuild(shard, from, *force).await?;
            }
            Request::CreateKeyspace(creation) if !is_repeated => {
                self.switches.fill_in_fuel(creation).await;
                self.keyspaces.prepare_keyspace(call, creation).await?
            }
            Request::DeleteKeyspace(deletion) => check_name(&deletion.name)?,
            Request::ActivatePlugin(activation) if !is_repeated => {
                self.switches.keep_limits(activation, options).await;
                self.switches.check_caps(activation.keyspace, activation.allowance()).await?;
                self.switches.prepare_activation(call, activation).await?;
                if !options.allow_breaking {
                    self.switches.stop_at_breaks(activation, options.within).await?;
                }
            }
            Request::RollBackPlugin(back) if !is_repeated => {
                self.switches.check_rollback_caps(back).await?
            }
            _ => {}
        }
        Ok(Change::Begin(Begin::new(request, request_id, &Origin::Operator)))
    }

    /// Waits briefly until this node's copy includes an operation, which another node may have started.
    async fn wait_for_operation(&self, id: OperationId) {
        let mut copy = self.meta.subscribe();
        let knows = copy.wait_for(|copy| id < copy.next_operation);
        // After a timeout, the caller reports it as not found.
        let _ = tokio::time::timeout(KNOWN_WITHIN, knows).await;
    }
}

fn no_operation(id: OperationId) -> ServiceError {
    ServiceError::NotFound { what: "operation".to_owned(), name: id.to_string() }
}

/// The request to split `shard`, from the names of both shards afterwards.
///
/// # Errors
/// Unless `new_shards` holds the shard's own name and one other.
pub fn split_request(shard: String, new_shards: &[String]) -> Result<Request, ServiceError> {
    let others: Vec<&String> = new_shards.iter().filter(|name| **name != shard).collect();
    let limit = match others.as_slice() {
        [new_shard] if new_shards.len() == 2 => {
            let new_shard = (*new_shard).clone();
            return Ok(Request::Split(SplitRequest { shard, new_shard }));
        }
        [_] => "two names",
        _ => "the shard's own name and a new one",
    };
    let message = format!("new_shards has to hold two names: {shard} and a new one");
    Err(ServiceError::invalid("new_shards", limit, &message))
}
