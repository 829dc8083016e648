//! The gate: each request is authenticated here, before its body is read, and checked against the role
//! that its path needs ([`Need`]). The service then checks its keys.
//!
//! A request that passes has its [`Caller`] in its extensions. It has none if the node has no users, or
//! if it is a health probe or comes from another node. Layers that need the caller go between the gate
//! and the intake.
//!
//! A request can outlast its credentials, so its bodies check them again after each reload ([`pass`]).

mod counters;
mod etcd;
mod pass;
mod reload;
mod users;

use std::{
    path::PathBuf,
    sync::{Arc, Once},
};

use http::{Request, header};
use raft_kv_users::TokenHash;

use super::{
    audit::AuditLog,
    class::{Class, Kind, Need},
    keyspace::Selection,
    refusal::Refusal,
    stack::Answering,
    web::{self, Web, WebFile},
};
use crate::service::{Caller, ServiceError, TenantLimits};
pub(super) use counters::count_refusal;
pub(super) use pass::GuardedRequest;
pub(crate) use pass::Pass;
use pass::{GuardedResponse, UserPass};
use users::{Credential, Users};
pub(super) use users::{bearer, unauthenticated};

/// A node's users and its audit log. The default has no users, and lets every request in.
#[derive(Clone, Debug, Default)]
pub struct Auth {
    /// The file of users.
    pub file: Option<PathBuf>,
    /// A file that gets the audit log, besides the node's log.
    pub audit_file: Option<PathBuf>,
    /// The default of [`NodeOptions::tenant_limits`](crate::node::NodeOptions::tenant_limits).
    pub tenant_limits: TenantLimits,
    /// The file that opens keyspaces to end users and webhooks.
    pub web_file: Option<PathBuf>,
    users: Option<Arc<Users>>,
    web: Option<Arc<Web>>,
    audit: Arc<AuditLog>,
}

impl Auth {
    /// Names the files. The node opens them when it starts.
    pub fn new(file: Option<PathBuf>, audit_file: Option<PathBuf>) -> Self {
        Auth { file, audit_file, ..Auth::default() }
    }

    /// Opens the files, and follows the changes of the users until the last clone is dropped.
    /// `limited` are the users that have limits of their own.
    pub(crate) fn open(&mut self, limited: Vec<String>) -> Result<(), String> {
        counters::register();
        web::register_metrics();
        if self.file.is_none() && !limited.is_empty() {
            tracing::warn!("[user-limits] has no effect without a file of users (--auth-file)");
        }
        let users = self.file.as_deref().map(|path| reload::follow(path, limited)).transpose();
        self.users = users.map_err(|error| format!("--auth-file: {error}"))?;
        self.web = self.named_web_file().map(WebFile::follow).transpose()?;
        let audit = AuditLog::open(self.audit_file.as_deref(), self.users.is_some());
        self.audit = Arc::new(audit.map_err(|error| format!("--audit-file: {error}"))?);
        Ok(())
    }

    /// Reads the web file, if there is one, and the files that it names.
    ///
    /// # Errors
    /// If a node would not start with them.
    pub fn check_web_file(&self) -> Result<(), String> {
        self.named_web_file().map_or(Ok(()), WebFile::check)
    }

    fn named_web_file(&self) -> Option<WebFile> {
        Some(WebFile::new(self.web_file.as_deref()?, self.file.is_some()))
    }

    pub(super) fn web(&self) -> Option<&Arc<Web>> {
        self.web.as_ref()
    }

    /// Whether a token is a user's.
    pub(super) fn knows(&self, token: &[u8]) -> bool {
        let credential = || Credential::Token(TokenHash::of(token));
        self.users.as_ref().is_some_and(|users| users.authenticate(&credential()).is_ok())
    }

    pub(super) fn is_open(&self) -> bool {
        self.file.is_some() == self.users.is_some()
    }

    /// The users who have roles or their home in a keyspace of this name, sorted.
    pub(crate) fn users_of_keyspace(&self, name: &str) -> Vec<String> {
        self.users.as_ref().map(|users| users.of_keyspace(name)).unwrap_or_default()
    }

    pub(crate) fn audit(&self) -> &Arc<AuditLog> {
        &self.audit
    }

    pub(super) fn check(
        &self,
        class: Class,
        head: &mut Request<()>,
        keyspace: &mut Selection,
    ) -> Result<Option<Pass>, Refusal> {
        if class.etcd.is_some() {
            return self.check_etcd(class, head, keyspace);
        }
        let Some(users) = &self.users else {
            let has_token = head.headers().contains_key(header::AUTHORIZATION);
            if has_token && (self.web.is_none() || class.need != Need::Nothing) {
                warn_of_unchecked_credentials();
            }
            return Ok(None);
        };
        Ok(admit(users, class, head, keyspace).inspect_err(count_refusal)?)
    }

    /// Whether a token is this user's; none if the node has no users.
    pub(crate) fn is_token_of(&self, user: &str, token: &str) -> Option<bool> {
        if self.users.is_none() {
            warn_of_unchecked_credentials();
        }
        let credential = Credential::Token(TokenHash::of(token.as_bytes().trim_ascii()));
        let caller = self.users.as_ref()?.authenticate(&credential);
        Some(caller.inspect_err(count_refusal).is_ok_and(|caller| caller.name() == user))
    }
}

/// It is no error, since clients get their tokens before a running cluster gets its users.
fn warn_of_unchecked_credentials() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            "a client sent a token or password, but this node has no users and accepts any: start \
             it with --auth-file"
        );
    });
}

/// Cuts an answer off when its pass is revoked.
pub(super) fn guard(class: Class, pass: Option<Pass>, answer: Answering) -> Answering {
    let Some(mut pass) = pass else { return answer };
    match class.kind {
        // A pipeline ends with its requests, once those under way are answered. A watch has the pass in
        // its extensions, and ends between two messages.
        Kind::Pipeline | Kind::Watch => answer,
        Kind::Wait => Box::pin(async move {
            let response = answer.await?;
            Ok(match pass.renew() {
                Ok(()) => response,
                Err(error) => Refusal::from(error).into_response(class),
            })
        }),
        _ => Box::pin(async move { Ok(GuardedResponse::wrap(answer.await?, pass)) }),
    }
}

/// Checks a request and attaches its caller. There is no pass for a path that needs no user.
fn admit(
    users: &Arc<Users>,
    class: Class,
    request: &mut Request<()>,
    keyspace: &mut Selection,
) -> Result<Option<Pass>, ServiceError> {
    if class.need == Need::Nothing {
        return Ok(None);
    }
    let credential = Credential::of(request.headers(), request.extensions())?;
    // Read first, so that a reload during the checks is noticed later.
    let generation = users.generation();
    let caller: Caller = users.authenticate(&credential)?;
    // The audit log also names a user who lacks the role.
    request.extensions_mut().insert(caller);
    keyspace.or_home_of(class, caller);
    let (users, need, keyspace) = (Arc::clone(users), class.need, keyspace.clone());
    let pass = UserPass { users, credential, caller, need, keyspace, generation };
    pass.check_roles()?;
    Ok(Some(Pass::User(pass)))
}
