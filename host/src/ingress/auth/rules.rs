//! One state of a node's users, in the form that requests are checked against.
//!
//! It merges the node's file with the cluster's users:
//! - a name that the cluster has, or has removed, is ignored in the file;
//! - a credential that both have belongs to the cluster's user;
//! - while the node's copy is too old, only the file's other users are served, and without a copy none.

use std::{collections::HashMap, sync::Arc};

use raft_kv_service::{Caller, ServiceError, UserDoubt, UsersInForce};
use raft_kv_topology::meta::META_NAME;
use raft_kv_users::{Roles, UserFile};

use super::credential::{Credential, no_credentials, unauthenticated};

/// Where a user is defined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    File,
    Cluster,
}

impl Source {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Source::File => "file",
            Source::Cluster => "cluster",
        }
    }
}

/// The user of a valid credential.
#[derive(Clone, Copy)]
pub(super) struct Holder {
    pub(super) caller: Caller,
    pub(super) source: Source,
    pub(super) expires_ms: Option<u64>,
}

/// What a node knows about a credential.
enum Entry {
    Valid(Holder),
    Expired(Caller),
    /// Only an ignored entry of the file has it.
    Overruled(Caller),
}

/// The inputs of the [`Rules`].
#[derive(Default)]
pub(super) struct Sources {
    pub(super) node: Arc<str>,
    pub(super) file: Option<Arc<UserFile>>,
    /// None until the node belongs to a cluster. It has no data to serve before that.
    pub(super) cluster: Option<UsersInForce>,
    /// Whether the cluster requires authentication, as far as the node knows.
    pub(super) is_required: bool,
    /// A setting of the node relies on users, so it checks them even if the cluster ceases to require that.
    pub(super) insists: bool,
    /// Other machines reach the node, and it asks for no client certificate. Such a node also
    /// keeps checking users if the cluster ceases to require that.
    pub(super) is_exposed: bool,
}

#[derive(Default)]
pub(super) struct Rules {
    pub(super) node: Arc<str>,
    pub(super) checks_users: bool,
    pub(super) is_required: bool,
    /// The node is exposed, and has no file.
    pub(super) relies_on_requirement: bool,
    pub(super) is_member: bool,
    pub(super) doubt: Option<UserDoubt>,
    may_lack_tokens: bool,
    pub(super) file: Option<Arc<UserFile>>,
    /// The file's users that the cluster overrules, sorted.
    pub(super) ignored: Vec<String>,
    entries: HashMap<Credential, Entry>,
}

impl Rules {
    /// Also returns the users' roles. `caller_of` finds or makes the caller of a name.
    #[expect(clippy::mutable_key_type, reason = "a caller is hashed by its name alone")]
    pub(super) fn new(
        sources: &Sources,
        mut caller_of: impl FnMut(&str) -> Caller,
    ) -> (Self, HashMap<Caller, Roles>) {
        let Sources { node, file, cluster, is_required, insists, is_exposed } = sources;
        let doubt = cluster.as_ref().and_then(|cluster| cluster.doubt);
        let mut rules = Rules {
            node: Arc::clone(node),
            checks_users: file.is_some() || *is_required || *insists,
            is_required: *is_required,
            relies_on_requirement: *is_exposed && file.is_none(),
            is_member: cluster.is_some(),
            doubt,
            may_lack_tokens: cluster.as_ref().is_some_and(|cluster| cluster.may_lack_tokens),
            file: file.clone(),
            ..Rules::default()
        };
        let mut roles = HashMap::new();
        if doubt == Some(UserDoubt::NoCopy) {
            return (rules, roles);
        }
        for (name, user) in file.iter().flat_map(|file| &file.users) {
            let caller = caller_of(name);
            let tokens = user.tokens.iter().copied().map(Credential::Token);
            let credentials = tokens.chain(user.certificates.iter().map(certificate));
            if cluster.as_ref().is_some_and(|cluster| cluster.users.rules(name)) {
                rules.ignored.push(name.clone());
                let certain = credentials.filter(|_| doubt.is_none());
                rules.entries.extend(certain.map(|one| (one, Entry::Overruled(caller))));
            } else {
                let holder = Holder { caller, source: Source::File, expires_ms: None };
                rules.entries.extend(credentials.map(|one| (one, Entry::Valid(holder))));
                roles.insert(caller, Roles::of(user));
            }
        }
        let Some(UsersInForce { users, now_ms, .. }) = cluster else { return (rules, roles) };
        for (name, user) in users.iter() {
            let caller = caller_of(name);
            // Keep the roles even if the copy of the users may be outdated, so that open streams end with a
            // retryable error.
            roles.insert(caller, user.roles());
            if doubt.is_some() {
                continue;
            }
            let valid =
                |expires_ms| Entry::Valid(Holder { caller, source: Source::Cluster, expires_ms });
            rules
                .entries
                .extend(user.certificates.iter().map(|one| (certificate(one), valid(None))));
            rules.entries.extend(user.tokens.iter().filter_map(|token| {
                let entry = match token.is_valid_at(*now_ms) {
                    true => valid(Some(token.expires_ms).filter(|end| *end != 0)),
                    false => Entry::Expired(caller),
                };
                Some((Credential::Token(token.token_hash()?), entry))
            }));
        }
        (rules, roles)
    }

    /// Whether every caller is an admin.
    pub(super) fn is_open(&self) -> bool {
        !self.checks_users && self.doubt.is_none()
    }

    pub(super) fn authenticate(&self, credential: &Credential) -> Result<Holder, ServiceError> {
        match self.entries.get(credential) {
            Some(Entry::Valid(holder)) => Ok(*holder),
            entry => Err(self.explain(credential, entry)),
        }
    }

    /// The refusal of a caller without credentials.
    pub(super) fn refuse_stranger(&self) -> ServiceError {
        match self.doubt {
            Some(doubt) if !self.checks_users => self.unavailable(doubt.reason()),
            _ => no_credentials(),
        }
    }

    /// A retryable refusal. `reason` is a sentence without its subject.
    pub(super) fn unavailable(&self, reason: &str) -> ServiceError {
        let reason = format!("node {} {reason}", self.node);
        ServiceError::ShardUnavailable { shard: META_NAME.to_owned(), reason }
    }

    #[cold]
    fn explain(&self, credential: &Credential, entry: Option<&Entry>) -> ServiceError {
        if let Some(doubt) = self.doubt.or((!self.is_member).then_some(UserDoubt::NoCopy)) {
            return self.unavailable(doubt.reason());
        }
        if entry.is_none() && self.may_lack_tokens {
            return self.unavailable(
                "does not know this credential, and has not reached the meta group's leader since its \
                 start: check the credential, or try another node",
            );
        }
        let node = &self.node;
        unauthenticated(match (credential, entry) {
            (_, Some(Entry::Expired(user))) => format!(
                "the token is not valid on node {node}: it has expired; an operator can give user {} \
                 a new one with `raft-kv-client user rotate`",
                user.name()
            ),
            (_, Some(Entry::Overruled(user))) => format!(
                "the credential is not valid on node {node}: the cluster has revoked or never had it \
                 for user {}, and overrules that name in the node's file of users",
                user.name()
            ),
            (Credential::Token(_), _) if self.file.is_some() => format!(
                "the token is not valid on node {node}: it is mistyped, was revoked, or is missing \
                 from this node's file of users"
            ),
            (Credential::Token(_), _) => format!(
                "the token is not valid on node {node}: it is mistyped, was revoked, or is only in \
                 other nodes' files of users"
            ),
            (Credential::Certificate(name), _) => format!(
                "no user has the certificate name {name:?} on node {node}: an operator can add it \
                 with `raft-kv-client user grant USER --certificate`"
            ),
        })
    }
}

fn certificate(name: impl AsRef<str>) -> Credential {
    Credential::Certificate(name.as_ref().into())
}
