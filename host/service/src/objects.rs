//! The object front: methods by name, lists and states, all as commands and queries of the plugin.
//!
//! The interface only says whether a method is a query. The plugin judges names and arguments, so a
//! routing table that lags behind an activation changes no answer. A call with an id may be the retry of a
//! command that an earlier version ran, and then gets that answer.

mod delete;
mod interfaces;
mod list;
mod restore;
mod runs;
mod transact;
mod typed;
mod types;
mod web;

use std::{sync::Arc, time::Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use raft_kv_common::bounds::Bound;
use raft_kv_interface::Kind;
use raft_kv_peer::Network;
use raft_kv_proto::object::{ObjectError, method_call};
use raft_kv_sdk::codes::UNREADABLE;
use raft_kv_storage::Slot;
use raft_kv_users::Role;
use serde_json::json;

use super::{
    CallOptions, Consistency, FailureKind, KeyspaceRoute, LocalNode, Moments, Reply, RequestRouter,
    RequestTerms, ServiceError, WriteOptions, admission::check_length, routing::ShardRoute,
};
use interfaces::Interfaces;

pub use interfaces::Described;
pub(super) use interfaces::interface_in;
pub use list::{KeyPage, ListRequest};
pub(super) use runs::{HELD, Members, cursor_after};
pub use transact::{Action, NamedCall};
pub(super) use typed::schema_with;
pub use web::{EndUser, Visitor};

/// Default number of keys or rows per page.
const DEFAULT_LIMIT: u64 = 100;
/// A type, a dot and a method.
pub(super) const MAX_NAME_BYTES: usize = 128 + 1 + 128;

/// A call of a method.
pub struct MethodCall<'a> {
    /// The object's key.
    pub key: &'a [u8],
    /// The method's name, which may begin with a type: `Stock.reserve`.
    pub method: &'a str,
    /// A JSON object with the arguments, or nothing.
    pub arguments: &'a [u8],
    /// Applies only to queries.
    pub consistency: Consistency,
    /// Whether a command is refused.
    pub only_reads: bool,
}

/// The part of an object to show.
pub struct ShowRequest<'a> {
    /// The object's key.
    pub key: &'a [u8],
    /// Only this table.
    pub table: Option<&'a str>,
    /// Continues that table; empty for its first page.
    pub cursor: &'a str,
    /// The most rows of each table.
    pub limit: Option<u64>,
    /// How fresh the state must be.
    pub consistency: Consistency,
}

/// A node's object front. See the module.
pub struct ObjectFront {
    router: Arc<RequestRouter>,
    network: Arc<Network>,
    moments: Arc<Moments>,
    interfaces: Interfaces,
    digests: Arc<typed::Digests>,
    /// When a visitor's unmarked method may next make this node ask meta.
    next_question: Mutex<Instant>,
}

impl ObjectFront {
    pub fn new(node: &LocalNode, router: Arc<RequestRouter>, moments: Arc<Moments>) -> Self {
        let interfaces = Interfaces::new(node, Arc::clone(&router.meta));
        ObjectFront {
            router,
            network: Arc::clone(&node.network),
            moments,
            interfaces,
            digests: Arc::default(),
            next_question: Mutex::new(Instant::now()),
        }
    }

    /// The keyspace's name, and the interface of the shard that holds `key`, or else its first slot.
    pub async fn describe(
        &self,
        key: Option<&[u8]>,
        options: CallOptions,
    ) -> Result<(Arc<str>, Arc<Described>), ServiceError> {
        let (space, _, route) = self.locate(key, options)?;
        Ok((Arc::clone(&space.name), self.interfaces.of(&route).await?))
    }

    /// Calls a method, and gives its result as JSON.
    pub async fn call(&self, call: MethodCall<'_>, options: WriteOptions) -> Reply {
        let MethodCall { key, method, arguments, .. } = call;
        check_method_name(method)?;
        let described = match self.describe(Some(key), options.call).await {
            Ok((_, described)) => described,
            Err(refusal) => {
                let request =
                    (key, method_call(method, arguments), RequestTerms::of_command(options));
                return Box::pin(self.router.first_answer_or(refusal, request, options.call)).await;
            }
        };
        let message = method_call(described.interface.sent_name(method), arguments);
        let kind = described.interface.method(method).map(|method| method.kind);
        let reply = self.send(&call, kind, message, options).await;
        reply.map_err(|error| types::explain(error, &described.interface, method))
    }

    /// Sends a call's message as a query, or as a command if its method is one.
    async fn send(
        &self,
        call: &MethodCall<'_>,
        kind: Option<Kind>,
        message: Bytes,
        options: WriteOptions,
    ) -> Reply {
        let MethodCall { key, consistency, only_reads, .. } = *call;
        let may_write = !only_reads && consistency == Consistency::Linearizable;
        if kind != Some(Kind::Command) || !may_write {
            let reply = match may_write && options.once.is_some() {
                true => {
                    Box::pin(self.router.first_answer_or_query(key, message.clone(), options)).await
                }
                false => self.router.query(key, message.clone(), consistency, options.call).await,
            };
            let refusal = reply.as_ref().err().and_then(ServiceError::object_error);
            if !may_write || refusal.is_none_or(|refusal| refusal.name != "not_a_query") {
                return reply;
            }
        }
        self.router.apply(key, message, options).await
    }

    /// The state of an object of the main type, as JSON.
    pub async fn show(&self, request: ShowRequest<'_>, options: CallOptions) -> Reply {
        self.show_of(None, request, options).await
    }

    /// The same for any type.
    pub async fn show_of(
        &self,
        object_type: Option<&str>,
        request: ShowRequest<'_>,
        options: CallOptions,
    ) -> Reply {
        let ShowRequest { key, table, cursor, limit, consistency } = request;
        let (space, slot, route) = self.locate(Some(key), options)?;
        let described = self.interfaces.of(&route).await?;
        self.admit_inspection(&space, described.takes_caller, options)?;
        let added = types::added_name(&described.interface, object_type)?;
        if table.is_none() && !cursor.is_empty() {
            let message = "a cursor continues one table: name it with `table`";
            return Err(ServiceError::invalid("cursor", "empty without a table", message));
        }
        let (key, limit) = (text("key", key)?, self.page_limit(limit)?);
        let (route, most) = (&*route, self.router.admission.limits.command_bytes());
        let show = |unconverted: bool| async move {
            let request = json!({
                "key": key, "table": table, "after": cursor, "limit": limit, "unconverted": unconverted,
            });
            let query = types::query("$show", added, &request);
            check_length("cursor", query.len(), most, Bound::ValueBytes)?;
            let replies =
                self.router.query_slots((route, &[slot]), query, consistency, options).await;
            replies?.pop().unwrap_or_else(|| Err(ServiceError::Internal("no reply".to_owned())))
        };
        match show(false).await {
            // A gradual step may have failed on one of its rows.
            Err(ServiceError::Plugin { kind, .. }) if kind != FailureKind::Failed => {
                show(true).await
            }
            reply => reply,
        }
        .map_err(advise_rebuild)
    }

    /// Lists and states bypass the methods. Where those decide by the caller, they need the role `backup`.
    fn admit_inspection(
        &self,
        space: &KeyspaceRoute,
        takes_caller: bool,
        options: CallOptions,
    ) -> Result<(), ServiceError> {
        let caller = options.caller.filter(|_| takes_caller);
        let allowed =
            caller.map_or(Ok(()), |caller| caller.check_role_in(&space.name, Role::Backup));
        self.router.admission.admitted(allowed.and_then(|()| space.admit(Instant::now)))
    }

    /// Checks the role that everything here needs, and finds a key's slot and shard.
    fn locate(
        &self,
        key: Option<&[u8]>,
        options: CallOptions,
    ) -> Result<(Arc<KeyspaceRoute>, Slot, Arc<ShardRoute>), ServiceError> {
        let (table, admission) = (self.router.routing.table(), &self.router.admission);
        let space = table.keyspace(options.keyspace)?;
        let allowed =
            options.caller.map_or(Ok(()), |caller| caller.check_opaque(&space.name, Role::Read));
        admission
            .admitted(allowed.and_then(|()| key.map_or(Ok(()), |key| admission.check_key(key))))?;
        let slot = key.map_or(space.keyspace.first, |key| space.keyspace.slot_of(key));
        Ok((Arc::clone(space), slot, Arc::clone(table.owner(options.keyspace, slot)?)))
    }

    fn page_limit(&self, asked: Option<u64>) -> Result<usize, ServiceError> {
        let most = self.router.admission.limits.scan_pairs;
        if asked == Some(0) {
            let limit = format!("1 to {most}");
            return Err(ServiceError::invalid(
                "limit",
                &limit,
                &format!("limit is 0: give {limit}"),
            ));
        }
        Ok(asked.unwrap_or(DEFAULT_LIMIT).min(most) as usize)
    }
}

/// Only a module of an older SDK fails to show an unreadable row.
fn advise_rebuild(mut error: ServiceError) -> ServiceError {
    if let ServiceError::Plugin { code: UNREADABLE, message, .. } = &mut error {
        message
            .push_str("; to see it, use `plugin rows`, or build the plugin with the present SDK");
    }
    error
}

fn check_method_name(method: &str) -> Result<(), ServiceError> {
    if method.len() > MAX_NAME_BYTES || method.contains([' ', '$']) {
        let message = format!("{:?} cannot be the name of a method", format!("{method:.64}"));
        return Err(ServiceError::invalid("method", "a method's name", &message));
    }
    Ok(())
}

fn text<'a>(field: &str, bytes: &'a [u8]) -> Result<&'a str, ServiceError> {
    let refuse = |_| ServiceError::invalid(field, "UTF-8", &format!("the {field} must be UTF-8"));
    str::from_utf8(bytes).map_err(refuse)
}

impl ServiceError {
    /// The error that an object's method has returned, if this is one.
    pub fn object_error(&self) -> Option<ObjectError<'_>> {
        match self {
            Self::Plugin { kind: FailureKind::Failed, code, message } => {
                ObjectError::of(*code, message)
            }
            _ => None,
        }
    }
}
