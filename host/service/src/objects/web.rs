//! Calls by end users and webhooks, which reach only the methods that are marked for them.
//!
//! Such a call is `$web HEAD\nREST` from the caller `$web`, a name that no user can have. The interface is
//! checked here, so that nothing else enters the log. The SDK checks again, atomically with the call.

use std::{
    collections::BTreeMap,
    hash::{Hash, Hasher},
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use raft_kv_interface::Kind;
use raft_kv_topology::fuel_advice;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};
use tokio::time::timeout;

use super::{Described, MethodCall, ObjectFront, check_method_name};
use crate::{CallOptions, Caller, FailureKind, Reply, RequestTerms, ServiceError, WriteOptions};

/// The code of a method's error with the status 403.
const FORBIDDEN: u32 = 1_000_403;
/// How long a refusal waits to learn of a version that was just activated.
const CATCH_UP: Duration = Duration::from_millis(750);
/// Keeps a distant expiry within the range of timers.
const LONGEST_LIFE: Duration = Duration::from_secs(365 * 86_400);

/// The bearer of a verified token. Two are equal if a method cannot tell them apart.
#[derive(Debug)]
pub struct EndUser {
    head: String,
    identity: [u8; 32],
    /// Since 1970.
    expiry: Duration,
}

impl EndUser {
    /// Methods see `id`, the issuer and `claims`. `expiry` counts from 1970.
    pub fn new(
        (issuer, subject): (&str, &str),
        id: &str,
        claims: Map<String, Value>,
        expiry: Duration,
    ) -> Self {
        let head = json!({"user": {"id": id, "issuer": issuer, "claims": claims}}).to_string();
        EndUser {
            head,
            identity: Sha256::digest(json!([issuer, subject]).to_string()).into(),
            expiry,
        }
    }

    /// A hash of the issuer and the subject.
    pub fn identity(&self) -> [u8; 32] {
        self.identity
    }

    /// The time until the token expires, at most a year.
    pub fn expires_in(&self) -> Duration {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.expiry.saturating_sub(now).min(LONGEST_LIFE)
    }

    /// Keeps one end user from another's results. The derivation must not change between versions.
    fn own_session(&self, session: u64) -> u64 {
        let hash = Sha256::new().chain_update(session.to_le_bytes()).chain_update(self.identity);
        u64::from_le_bytes(*hash.finalize().first_chunk().expect("a hash has 32 bytes")).max(1)
    }
}

impl PartialEq for EndUser {
    fn eq(&self, other: &Self) -> bool {
        self.head == other.head
    }
}

impl Eq for EndUser {}

impl Hash for EndUser {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity.hash(state);
    }
}

/// A caller that is none of the operator's users.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Visitor {
    User(Arc<EndUser>),
    /// Any end user. A query that asks which one fails with the error `personal`.
    Shared,
    /// A verified request to a webhook. Its body takes the place of the arguments.
    Webhook {
        name: String,
        headers: BTreeMap<String, String>,
    },
}

impl Visitor {
    /// The options with which the node acts for a visitor.
    pub fn options(call: CallOptions) -> CallOptions {
        CallOptions { caller: Some(Caller::web()), makes_room: false, direct: false, ..call }
    }

    fn message(&self, method: &str, arguments: &[u8]) -> Bytes {
        let head = match self {
            Self::User(user) => &user.head,
            Self::Shared => r#"{"shared":true}"#,
            Self::Webhook { name, headers } => {
                &json!({"webhook": {"name": name, "headers": headers}}).to_string()
            }
        };
        [b"$web ", head.as_bytes(), b"\n", method.as_bytes(), b" ", arguments].concat().into()
    }

    /// The kind of a method that this visitor may call.
    fn kind_of(&self, method: &str, described: Option<&Described>) -> Option<Kind> {
        let interface = &described?.interface;
        match self {
            Self::Webhook { .. } => interface.webhook(method).map(|_| Kind::Command),
            _ => interface.method(method).filter(|method| method.web).map(|method| method.kind),
        }
    }

    /// The same for an unknown method as for an unmarked one.
    fn forbidden(&self, method: &str) -> ServiceError {
        let (whom, mark) = match self {
            Self::Webhook { .. } => ("webhooks", "webhook"),
            _ => ("end users", "web"),
        };
        let message = format!(
            "forbidden: the plugin has no method {method:?} for {whom}: its author marks those with \
             @{mark} or #[{mark}]"
        );
        ServiceError::Plugin { kind: FailureKind::Failed, code: FORBIDDEN, message }
    }
}

impl ObjectFront {
    /// Calls a method for a visitor; without one, it is [`call`](Self::call).
    pub async fn call_as(
        &self,
        visitor: Option<&Visitor>,
        call: MethodCall<'_>,
        options: WriteOptions,
    ) -> Reply {
        let Some(visitor) = visitor else { return self.call(call, options).await };
        let method = call.method;
        Box::pin(self.visit(visitor, call, options)).await.map_err(|error| {
            // A version that was activated meanwhile may list its methods.
            let is_unknown = error.object_error().is_some_and(|one| one.name == "unknown_method");
            match is_unknown || matches!(error, ServiceError::NoObjects { .. }) {
                true => visitor.forbidden(method),
                false => error.without_internals(),
            }
        })
    }

    async fn visit(&self, visitor: &Visitor, call: MethodCall<'_>, options: WriteOptions) -> Reply {
        let MethodCall { key, method, arguments, .. } = call;
        check_method_name(method)?;
        let mut options = WriteOptions { call: Visitor::options(options.call), ..options };
        // Session 0 stays, and is refused later.
        if let (Visitor::User(user), Some(once)) = (visitor, &mut options.once)
            && once.session != 0
        {
            once.session = user.own_session(once.session);
        }
        let mut described = self.objects_at(key, options.call).await?;
        if visitor.kind_of(method, described.as_deref()).is_none() && self.may_ask_meta() {
            _ = timeout(CATCH_UP, self.router.meta_client.catch_up_with_meta()).await;
            described = self.objects_at(key, options.call).await?;
        }
        let name = described.as_ref().map_or(method, |one| one.interface.sent_name(method));
        let message = visitor.message(name, arguments);
        match visitor.kind_of(method, described.as_deref()) {
            // An earlier version may have run this call.
            None => {
                let none = ServiceError::NoObjects { shard: String::new(), plugin: String::new() };
                let request = (key, message, RequestTerms::of_command(options));
                self.router.first_answer_or(none, request, options.call).await
            }
            kind => self.send(&call, kind, message, options).await,
        }
    }

    /// A question costs an entry in meta's log, so visitors cause at most one a second.
    fn may_ask_meta(&self) -> bool {
        let (now, mut next) = (Instant::now(), self.next_question.lock());
        let is_due = now >= *next;
        if is_due {
            *next = now + Duration::from_secs(1);
        }
        is_due
    }

    /// The plugin that holds `key`, as the node sees it for a visitor; none if it has no objects.
    pub async fn objects_at(
        &self,
        key: &[u8],
        options: CallOptions,
    ) -> Result<Option<Arc<Described>>, ServiceError> {
        match self.describe(Some(key), Visitor::options(options)).await {
            Ok((_, described)) => Ok(Some(described)),
            Err(ServiceError::NoObjects { .. }) => Ok(None),
            Err(error) => Err(error.without_internals()),
        }
    }
}

impl ServiceError {
    /// The error as a visitor may see it: without nodes, addresses, or the text of a plugin's fault.
    #[must_use]
    pub fn without_internals(self) -> Self {
        const FAULT: &str = "the details are in the plugin's log";
        let status = self.object_error().map(|refusal| refusal.status);
        match self {
            // The node wrote this text, not the plugin.
            Self::Plugin { kind: kind @ FailureKind::OutOfFuel, code, message } => {
                Self::Plugin { kind, code, message: fuel_advice::for_visitors(&message).to_owned() }
            }
            Self::Plugin { kind, code, .. } if status.is_none() => {
                Self::Plugin { kind, code, message: FAULT.to_owned() }
            }
            Self::Plugin { kind, code, .. } if status == Some(500) => {
                Self::Plugin { kind, code, message: "internal: the method failed".to_owned() }
            }
            Self::NotLeader { .. } | Self::ShardUnavailable { .. } => {
                let reason = "try again, or at another node".to_owned();
                Self::ShardUnavailable { shard: String::new(), reason }
            }
            Self::DiskFull { shard, .. } => Self::DiskFull { shard, node: "(hidden)".to_owned() },
            Self::OutcomeUnknown { .. } => {
                Self::OutcomeUnknown { reason: "the call was not confirmed in time".to_owned() }
            }
            Self::Internal(_) => Self::Internal("the node failed".to_owned()),
            other => other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visitors_learn_no_address() {
        let (shard, secret) = (String::new, || "10.0.0.7".to_owned());
        let leader = Some((secret(), secret()));
        for error in [
            ServiceError::NotLeader { shard: shard(), leader, lost_majority: secret() },
            ServiceError::ShardUnavailable { shard: shard(), reason: secret() },
            ServiceError::DiskFull { shard: shard(), node: secret() },
            ServiceError::OutcomeUnknown { reason: secret() },
            ServiceError::Internal(secret()),
            ServiceError::Plugin { kind: FailureKind::Panic, code: 0, message: secret() },
        ] {
            assert!(error.to_string().contains(&secret()));
            assert!(!error.without_internals().to_string().contains(&secret()));
        }
    }
}
