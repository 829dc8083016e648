//! Each request is authenticated at the [`gate`], before its body is read, and checked against the role
//! that its path needs. The service then checks its keys.
//!
//! A node checks users if it has a file of them, or if its cluster requires that. It then serves the users
//! of both ([`rules`]).
//!
//! A request that passes has its caller in its extensions. It has none if the node has no users, or
//! if it is a health probe or comes from another node. Layers that need the caller go between the gate
//! and the intake.
//!
//! A request can outlast the rules that admitted it, so its bodies check them again after each change
//! ([`pass`]).

mod counters;
mod credential;
mod etcd;
mod gate;
mod pass;
mod reload;
mod rules;
mod users;

use std::{path::PathBuf, sync::Arc};

use http::StatusCode;
use raft_kv_service::{Entries, ServiceError, UserDoubt, UsersInForce};
use raft_kv_users::UserFile;

use super::{
    audit::AuditLog,
    error::ApiError,
    refusal::{Reason, Refusal},
    status::node_unavailable,
    web::{self, Web, WebFile},
};
use users::Users;

pub(super) use counters::count_refusal;
pub(super) use credential::{bearer, unauthenticated};
pub(super) use gate::Gate;
pub(crate) use gate::Standing;
pub(crate) use pass::Pass;
pub(super) use pass::{GuardedRequest, guard};

/// A node's users and its audit log. The default has no users, and lets every request in unless the
/// cluster requires authentication.
#[derive(Clone, Debug, Default)]
pub struct Auth {
    /// The file of users.
    pub file: Option<PathBuf>,
    /// A file that gets the audit log, besides the node's log.
    pub audit_file: Option<PathBuf>,
    /// The file that opens keyspaces to end users and webhooks.
    pub web_file: Option<PathBuf>,
    /// The optional file that stands in for `web_file`, and why it needs users, if it does.
    default_web_file: Option<(PathBuf, Option<&'static str>)>,
    /// The node's record of the issuers that its web file has named.
    issuers_file: Option<PathBuf>,
    users: Arc<Users>,
    web: Option<Arc<Web>>,
    audit: Arc<AuditLog>,
    is_open: bool,
}

/// The facts about a node that its gate depends on.
#[derive(Default)]
pub(crate) struct AuthSetup {
    pub(crate) node: String,
    /// The users that have limits of their own.
    pub(crate) limited: Vec<String>,
    /// Whether the stored copy of the cluster's state requires authentication.
    pub(crate) is_required: bool,
    pub(crate) has_tenant_limits: bool,
    pub(crate) authenticates_peers: bool,
}

impl Auth {
    /// Names the files. The node opens them when it starts.
    pub fn new(file: Option<PathBuf>, audit_file: Option<PathBuf>) -> Self {
        Auth { file, audit_file, ..Auth::default() }
    }

    /// Follows `path` unless `web_file` is set. `exposure` is the error for such a file without users.
    pub(crate) fn default_to_web_file(&mut self, path: PathBuf, exposure: Option<&'static str>) {
        self.default_web_file = Some((path, exposure));
    }

    /// Names the record of issuers. It is only read until [`Auth::keep_issuers`].
    pub(crate) fn set_issuers_file(&mut self, path: PathBuf) {
        self.issuers_file = Some(path);
    }

    /// Begins to write the record of issuers, once the node holds its data folder.
    pub(crate) fn keep_issuers(&self) -> Result<(), String> {
        self.web.as_ref().map_or(Ok(()), |web| web.keep_ids())
    }

    /// Opens the files, and follows their changes until the last clone is dropped.
    pub(crate) fn open(&mut self, setup: AuthSetup) -> Result<(), String> {
        counters::register();
        web::register_metrics();
        let has_tenant_limits = setup.has_tenant_limits;
        let users = Arc::new(Users::new(setup));
        let followed = self.file.as_deref().map_or(Ok(()), |path| reload::follow(path, &users));
        followed.map_err(|error| format!("--auth-file: {error}"))?;
        if has_tenant_limits {
            users.insist();
        }
        self.users = Arc::clone(&users);
        let web_file = self.named_web_file(move || users.insist());
        self.web = web_file.map(|file| file.follow(self.issuers_file.clone())).transpose()?;
        let audit = AuditLog::open(self.audit_file.as_deref());
        self.audit = Arc::new(audit.map_err(|error| format!("--audit-file: {error}"))?);
        self.is_open = true;
        Ok(())
    }

    /// Reads the web file, if there is one, and the files that it names.
    pub(crate) fn check_web_file(&self, has_users: bool) -> Result<(), String> {
        let web_file = self.named_web_file(move || has_users);
        web_file.map_or(Ok(()), |file| file.check(self.issuers_file.clone()))
    }

    fn named_web_file(&self, has_users: impl Fn() -> bool + Send + 'static) -> Option<WebFile> {
        match (&self.web_file, &self.default_web_file) {
            (Some(path), _) => Some(WebFile::new(path, has_users)),
            (None, Some((path, exposure))) => {
                Some(WebFile::new(path, has_users).optional(*exposure))
            }
            (None, None) => None,
        }
    }

    pub(super) fn web(&self) -> Option<&Arc<Web>> {
        self.web.as_ref().filter(|web| web.has_file())
    }

    /// The web file in force, as nodes compare it.
    pub(crate) fn web_entries(&self) -> Option<Arc<Entries>> {
        self.web.as_ref()?.entries()
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) fn gate(&self) -> Gate<'_> {
        Gate::new(&self.users, self.web.as_deref())
    }

    /// Puts the cluster's users in force.
    pub(crate) fn enforce(&self, cluster: UsersInForce) {
        self.users.set_cluster(cluster);
    }

    /// Has the node check users until it stops, because nothing else guards its port.
    pub(crate) fn keep_closed(&self) {
        self.users.keep_closed();
    }

    /// Whether the node could not start again if its cluster ceased to require authentication.
    pub(crate) fn relies_on_requirement(&self) -> bool {
        self.users.rules().relies_on_requirement
    }

    /// Whether the node has a file of users, or acts on its cluster's requirement.
    pub(crate) fn checks_users(&self) -> bool {
        self.users.rules().checks_users
    }

    /// Whether the cluster requires authentication, as far as this node knows.
    pub(crate) fn requires_users(&self) -> bool {
        self.users.rules().is_required
    }

    /// The same, but an error while the node has no copy of the cluster's users.
    pub(crate) fn try_requires_users(&self) -> Result<bool, ServiceError> {
        let rules = self.users.rules();
        match rules.doubt {
            Some(doubt @ UserDoubt::NoCopy) => Err(rules.unavailable(doubt.reason())),
            _ => Ok(rules.is_required),
        }
    }

    /// The file in force. It is the same pointer until the file is reloaded.
    pub(crate) fn file_users(&self) -> Option<Arc<UserFile>> {
        self.users.rules().file.clone()
    }

    /// The file's users that the cluster overrules, sorted.
    pub(crate) fn ignored_file_users(&self) -> Vec<String> {
        self.users.rules().ignored.clone()
    }

    /// The entries of this node's files that open a keyspace of this name.
    pub(crate) fn file_entries_of_keyspace(&self, name: &str) -> Vec<String> {
        let rules = self.users.rules();
        let users = rules.file.iter().flat_map(|file| &file.users).filter(|(user, roles)| {
            roles.keyspaces.contains_key(name) && rules.ignored.binary_search(user).is_err()
        });
        // A node without users serves everyone anyway.
        let web = self
            .web()
            .filter(|web| rules.checks_users && web.opens(name))
            .map(|_| "the web file".to_owned());
        web.into_iter().chain(users.map(|(user, _)| format!("user {user}"))).collect()
    }

    /// The users who have roles in a keyspace of this name, sorted.
    pub(crate) fn users_of_keyspace(&self, name: &str) -> Vec<String> {
        self.users.of_keyspace(name)
    }

    pub(crate) fn audit(&self) -> &Arc<AuditLog> {
        &self.audit
    }

    /// Whether a token is this user's; none if the node has no users.
    pub(crate) fn is_token_of(&self, user: &str, token: &str) -> Option<bool> {
        self.gate().is_token_of(user, token)
    }
}

/// A node that cannot decide says that it is unavailable itself, so that clients turn to another.
fn refusal_of(error: ServiceError) -> Refusal {
    let ServiceError::ShardUnavailable { reason, .. } = error else { return error.into() };
    let json = ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "not_ready", reason.clone());
    Refusal::new(Reason::Either(json, node_unavailable(reason)))
}
