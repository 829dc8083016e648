//! Transactions whose calls may name methods.

use std::sync::Arc;

use bytes::Bytes;
use raft_kv_interface::Kind;
use raft_kv_proto::object::method_call;

use super::{Described, ObjectFront, check_method_name, types};
use crate::{
    CallOptions, Consistency, OperationKind, RequestKind, ServiceError, TransactionCall,
    TransactionError, WriteOptions,
};

/// What a call of a transaction does.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Action {
    /// A method's name, and a JSON object with its arguments or nothing.
    Method(String, Bytes),
    Command(Bytes),
    Query(Bytes),
}

/// A call of a transaction, as a client gives it.
#[derive(Clone, Debug)]
pub struct NamedCall {
    key: Bytes,
    action: Action,
    expect: Option<Bytes>,
    expect_exact: Option<Bytes>,
}

impl NamedCall {
    /// The call fails unless its answer begins with `expect`, if that is given.
    pub fn new(key: Bytes, action: Action, expect: Option<Bytes>) -> Self {
        NamedCall { key, action, expect, expect_exact: None }
    }

    /// Aborts the transaction unless the answer equals this, if it is given.
    #[doc(hidden)]
    #[must_use]
    pub fn expecting_exactly(self, expect_exact: Option<Bytes>) -> Self {
        Self { expect_exact, ..self }
    }

    pub fn key(&self) -> &Bytes {
        &self.key
    }

    /// The name of its method, if it calls one.
    pub fn method(&self) -> Option<&str> {
        match &self.action {
            Action::Method(name, _) => Some(name),
            _ => None,
        }
    }

    fn writes(&self, described: Option<&Described>) -> bool {
        let method = self.method().and_then(|name| described?.interface.method(name));
        matches!(self.action, Action::Command(_))
            || method.is_some_and(|method| method.kind == Kind::Command)
    }

    fn encode(&self, described: Option<&Described>, methods_write: bool) -> TransactionCall {
        let (payload, writes) = match &self.action {
            Action::Method(name, arguments) => {
                let name = described.map_or(&**name, |one| one.interface.sent_name(name));
                (method_call(name, arguments), methods_write)
            }
            Action::Command(command) => (command.clone(), true),
            Action::Query(query) => (query.clone(), false),
        };
        let (kind, operation) = match writes {
            true => (RequestKind::Apply, OperationKind::Apply),
            false => (RequestKind::Query(Consistency::Linearizable), OperationKind::Query),
        };
        TransactionCall::new(self.key.clone(), payload, kind, operation)
            .expecting(self.expect.clone().unwrap_or_default())
            .expecting_exactly(self.expect_exact.clone())
    }
}

impl ObjectFront {
    /// Runs calls together or not at all. Only methods require a plugin with objects.
    #[expect(
        clippy::result_large_err,
        reason = "a transaction has one result, which is seldom moved"
    )]
    pub async fn transact(
        &self,
        calls: &[NamedCall],
        options: WriteOptions,
    ) -> Result<Vec<Bytes>, TransactionError> {
        let has_empty_prefix = |call: &NamedCall| call.expect.as_ref().is_some_and(Bytes::is_empty);
        if let Some(place) = calls.iter().position(has_empty_prefix) {
            let message = "`expect` is empty, so every answer would match it: use `expect_exact` \
                to require an empty answer, or leave `expect` out. Python's raftkv 0.3.0 sends \
                an empty one by itself: upgrade that package";
            let refusal = ServiceError::invalid("expect", "at least 1 byte", message);
            return Err(TransactionError::at(place, refusal));
        }
        let mut plugins = Vec::with_capacity(calls.len());
        for (place, call) in calls.iter().enumerate() {
            match self.plugin_of(call, options.call).await {
                Ok(described) => plugins.push(described),
                Err(refusal @ ServiceError::NoObjects { .. }) => {
                    let calls = calls.iter().map(|call| call.encode(None, true)).collect();
                    let first =
                        Box::pin(self.router.transactions.recall_transaction(calls, options)).await;
                    return first.unwrap_or(Err(TransactionError::at(place, refusal)));
                }
                Err(error) => return Err(TransactionError::at(place, error)),
            }
        }
        // Beside a write, all methods go as commands: if a newer version refused one as a query, the session
        // would keep that refusal.
        let mut writes = calls.iter().zip(&plugins).any(|(call, one)| call.writes(one.as_deref()));
        loop {
            let encoded = (calls.iter().zip(&plugins))
                .map(|(call, described)| call.encode(described.as_deref(), writes))
                .collect::<Vec<_>>();
            let mut failed = match self.router.transactions.transact(encoded, options).await {
                Ok(results) => return Ok(results),
                Err(failed) => failed,
            };
            let method = |place: usize| calls.get(place)?.method().zip(plugins[place].as_deref());
            let Some((name, described)) = failed.call.and_then(method) else { return Err(failed) };
            if writes || failed.error.object_error().is_none_or(|one| one.name != "not_a_query") {
                failed.error = types::explain(failed.error, &described.interface, name);
                return Err(failed);
            }
            writes = true;
        }
    }

    /// The plugin that runs a call's method; none if it names no method.
    async fn plugin_of(
        &self,
        call: &NamedCall,
        options: CallOptions,
    ) -> Result<Option<Arc<Described>>, ServiceError> {
        let Some(name) = call.method() else { return Ok(None) };
        check_method_name(name)?;
        Ok(Some(self.describe(Some(&call.key[..]), options).await?.1))
    }
}
