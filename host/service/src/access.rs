//! The authenticated caller of a request, and the checks of its roles.

use std::{
    fmt,
    hash::{Hash, Hasher},
    sync::{Arc, LazyLock},
};

use arc_swap::ArcSwap;
use raft_kv_proto::keyspace::DEFAULT_KEYSPACE;
use raft_kv_users::{Role, Roles};
use sha2::{Digest, Sha256};

use super::ServiceError;

/// Most bytes of a key that a refusal repeats.
const SHOWN_BYTES: usize = 64;

/// The caller that plugins see for end users and webhooks. No user's name has a `$`.
const WEB: &str = "$web";

/// A user whose token or certificate the node has accepted.
///
/// It is one pointer, and travels in [`CallOptions`](super::CallOptions). All requests of a batch or
/// pipeline share it. Each check sees the user's current roles. Callers are equal if their names are.
#[derive(Clone, Copy)]
pub struct Caller(&'static Account);

struct Account {
    name: Box<str>,
    roles: ArcSwap<Roles>,
}

impl Caller {
    /// Longest name of a user, in bytes.
    pub const MAX_NAME_BYTES: usize = raft_kv_users::MAX_NAME_BYTES;

    /// A caller without roles. Its memory is never freed, so make one for each name, not for each request.
    pub fn new(name: &str) -> Self {
        Caller(Box::leak(Box::new(Account { name: name.into(), roles: ArcSwap::default() })))
    }

    /// The node itself, when it calls a plugin for an end user or a webhook. It may do nothing else.
    pub(super) fn web() -> Self {
        static CALLER: LazyLock<Caller> = LazyLock::new(|| Caller::new(WEB));
        *CALLER
    }

    /// Whether this is [`Caller::web`].
    pub(super) fn is_web(self) -> bool {
        self.name() == WEB
    }

    /// The user's name: 1 to [`Caller::MAX_NAME_BYTES`] ASCII characters, the same on every node.
    pub fn name(self) -> &'static str {
        &self.0.name
    }

    /// Replaces the user's roles, also for the pipelines and scans that are open.
    pub fn set_roles(self, roles: Roles) {
        self.0.roles.store(Arc::new(roles));
    }

    /// The user's current roles.
    pub fn roles(self) -> Arc<Roles> {
        self.0.roles.load_full()
    }

    /// The keyspace of the user's requests that name none, if it is not `default`.
    pub fn home(self) -> Option<Arc<str>> {
        self.0.roles.load().home().cloned()
    }

    /// Whether the file of users names a keyspace for this user.
    pub fn is_user_of(self, keyspace: &str) -> bool {
        self.0.roles.load().name(keyspace)
    }

    /// Checks a role on the whole cluster.
    ///
    /// # Errors
    /// [`ServiceError::PermissionDenied`].
    pub fn check_role(self, role: Role) -> Result<(), ServiceError> {
        match self.0.roles.load().allow_everywhere(role) {
            true => Ok(()),
            false => Err(self.lacks(DEFAULT_KEYSPACE, role, "on the whole cluster")),
        }
    }

    /// Checks a role in a keyspace. For `Read` and `Write`, any prefix will do.
    ///
    /// # Errors
    /// [`ServiceError::PermissionDenied`].
    pub fn check_role_in(self, keyspace: &str, role: Role) -> Result<(), ServiceError> {
        match role {
            Role::Read | Role::Write if self.0.roles.load().allow_some_key(keyspace) => Ok(()),
            // The gate does not know which of the two a request will need.
            Role::Read | Role::Write => {
                let scope = match keyspace {
                    DEFAULT_KEYSPACE => "or write on any key of the keyspace default",
                    _ => "or write on any key",
                };
                Err(self.lacks(keyspace, Role::Read, scope))
            }
            _ => self.check(keyspace, role, b"", || "that this request needs".to_owned()),
        }
    }

    /// Whether the user may write any key of a keyspace.
    pub fn may_write_in(self, keyspace: &str) -> bool {
        self.0.roles.load().allow_some_write(keyspace)
    }

    /// Checks a role on a key, and so on every key that begins with it.
    ///
    /// # Errors
    /// [`ServiceError::PermissionDenied`].
    pub fn check_key(self, keyspace: &str, role: Role, key: &[u8]) -> Result<(), ServiceError> {
        self.check(keyspace, role, key, || format!("on the key \"{}\"", shown(key)))
    }

    /// A scan has to lie within one of the user's prefixes: it is refused, not filtered.
    pub(super) fn check_scan(self, keyspace: &str, prefix: &[u8]) -> Result<(), ServiceError> {
        self.check(keyspace, Role::Read, prefix, || {
            format!("on all keys with prefix \"{}\"", shown(prefix))
        })
    }

    /// Only its plugin knows the keys of an opaque command or query, whatever its routing key is.
    pub(super) fn check_opaque(self, keyspace: &str, role: Role) -> Result<(), ServiceError> {
        if self.is_web() {
            return Ok(());
        }
        self.check(keyspace, role, b"", || "on all keys, which a call of a plugin needs".to_owned())
    }

    /// The id under which a session of this user is stored. It keeps one user from replaying or
    /// discarding another's results, so it must be hard to invert. Every node derives the same one, and
    /// the derivation must not change between versions.
    pub(super) fn own_session(self, session: u64) -> u64 {
        let hash = Sha256::new().chain_update(session.to_le_bytes()).chain_update(self.name());
        let first = *hash.finalize().first_chunk().expect("a hash has 32 bytes");
        u64::from_le_bytes(first).max(1)
    }

    /// Maps a request id into this user's own ids, so that two users' requests do not collide. The id 0 means
    /// that the request has none, and is not mapped.
    pub fn own_request(self, request_id: u64) -> u64 {
        if request_id == 0 { 0 } else { self.own_session(request_id) }
    }

    fn check(
        self,
        keyspace: &str,
        role: Role,
        key: &[u8],
        scope: impl FnOnce() -> String,
    ) -> Result<(), ServiceError> {
        if self.0.roles.load().allow(keyspace, role, key) {
            Ok(())
        } else {
            Err(self.lacks(keyspace, role, &scope()))
        }
    }

    fn lacks(self, keyspace: &str, role: Role, scope: &str) -> ServiceError {
        // Its clients go on trying, since a restore may bring the keyspace back.
        if self.0.roles.load().have_ended_in(keyspace) {
            let message = format!("there is no keyspace {keyspace}: it was deleted");
            return ServiceError::NoKeyspace { name: keyspace.to_owned(), message };
        }
        let (place, flag) = match keyspace {
            DEFAULT_KEYSPACE => Default::default(),
            name => (format!("in keyspace {name}, "), format!(" --keyspace {name}")),
        };
        let message = format!(
            "{place}user {} lacks the role {role} {scope}: an operator can add it with \
             `raft-kv-client user grant{flag}`",
            self.name()
        );
        ServiceError::PermissionDenied { user: self.name(), role, message }
    }
}

fn shown(key: &[u8]) -> String {
    let shown = key[..key.len().min(SHOWN_BYTES)].escape_ascii().to_string();
    if key.len() > SHOWN_BYTES { shown + "…" } else { shown }
}

impl PartialEq for Caller {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for Caller {}

impl Hash for Caller {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Caller").field(&self.name()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_derivation_of_sessions_stays_the_same() {
        assert_eq!(Caller::new("alice").own_session(7), 0x4fe3_89ec_96b3_10d5);
    }
}
