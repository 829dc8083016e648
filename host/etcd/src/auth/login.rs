//! Ties a call to a user of its keyspace, and to the copy of the users that it is checked against.
//!
//! Each request to the plugin names that copy, and is refused without effect if the copy is outdated. So a call
//! costs no extra query, and yet a change holds on every node once it is acknowledged.
//!
//! Invariants:
//! - a unary call starts again only while the plugin has accepted none of its requests;
//! - after a stream's query, the node's copy is at least as new as the data that the query returned;
//! - a call is denied only by a copy that was current during the call.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Instant,
};

use parking_lot::Mutex;
use raft_kv_plugin_etcd::protocol::{
    UNCHECKED,
    auth::{ROOT, STALE},
};
use raft_kv_service::Consistency;
use raft_kv_users::Role;
use tonic::{Code, Status};

use super::{Credentials, Policy};
use crate::{Method, error, store::Store};

/// The default passes only while the keyspace's authentication is disabled.
#[derive(Clone, Default)]
pub(crate) struct Access {
    mode: Mode,
    /// None for the front's own work.
    login: Option<Arc<Login>>,
    /// Set at the first retry.
    retry_until: Option<Instant>,
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Mode {
    /// The first request that the plugin accepts confirms the call's copy.
    #[default]
    Unary,
    /// Requests and checks use the node's newest copy, and the method's check precedes each request.
    Stream,
    /// Requests pass whatever the users are.
    Unchecked,
}

/// Tests the rights that a method needs whatever its request is.
type Check = fn(&Store) -> Result<(), Status>;
const ANYONE: Check = |_| Ok(());

struct Login {
    credentials: Credentials,
    check: Check,
    rights: Mutex<Rights>,
    is_confirmed: AtomicBool,
}

/// A caller's identity under one policy.
pub(crate) struct Rights {
    pub policy: Arc<Policy>,
    /// The user's name, or the refusal of a caller that has none.
    pub user: Result<String, fn() -> Status>,
}

impl Access {
    pub fn unchecked() -> Self {
        Access { mode: Mode::Unchecked, ..Access::default() }
    }
}

impl Store {
    /// Identifies the caller, and runs the method's [`Check`].
    pub async fn log_in(&mut self, method: Method, shown: &Credentials) -> Result<(), Status> {
        use Method as M;
        let is_about_users = method.row().grpc.starts_with("Auth/");
        let waits = matches!(method, M::Observe | M::Lock | M::Campaign);
        let (mode, check): (_, Check) = match method {
            M::MemberList | M::Status | M::Defragment => (Mode::Unchecked, ANYONE),
            M::Snapshot | M::Hash | M::HashKv => (Mode::Stream, Store::check_root),
            // Each watch is refused by itself.
            M::Watch => (Mode::Stream, ANYONE),
            _ if waits || method == M::LeaseKeepAlive => (Mode::Stream, Store::check_user),
            _ if is_about_users => (Mode::Unchecked, Store::check_user),
            _ => (Mode::Unary, Store::check_user),
        };
        self.forget_replaced_policy().await?;
        // The plugin 0.1.0 refuses no copy.
        let is_rolled_back = self.tenant.auth.policy().is_enabled() && !self.has_calls();
        // The others check their requests beforehand, and do not start again.
        if is_rolled_back || is_about_users || waits {
            self.reload_policy(Consistency::Linearizable).await?;
        }
        self.access.mode = mode;
        self.begin_login(check, shown);
        if check(self).is_ok() {
            return Ok(());
        }
        self.reload_policy(Consistency::Linearizable).await?;
        self.begin_login(check, shown);
        check(self)
    }

    /// Succeeds if a unary call has failed because of an outdated copy, and can start again.
    pub async fn retry_after(&mut self, status: Status) -> Result<(), Status> {
        let used = self.access_number();
        if self.access.mode != Mode::Unary || used == UNCHECKED {
            return Err(status);
        }
        if is_stale(&status) {
            self.replace_policy(used).await?;
        } else if used != 0 && status.code() == Code::PermissionDenied {
            self.reload_policy(Consistency::Linearizable).await?;
            if self.tenant.auth.policy().access == used {
                return Err(status);
            }
        } else {
            return Err(status);
        }
        let deadline = self.deadline();
        let is_in_time = Instant::now() < *self.access.retry_until.get_or_insert(deadline);
        if is_in_time { Ok(()) } else { Err(error::timed_out()) }
    }

    /// Runs one exchange with the plugin, whose request must carry the given number.
    pub async fn admitted<T, F>(&self, mut exchange: impl FnMut(u64) -> F) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        loop {
            let number = self.access_number();
            if let (Mode::Stream, Some(login)) = (self.access.mode, &self.access.login) {
                (login.check)(self)?;
            }
            match (exchange(number).await, self.access.mode) {
                (Err(status), Mode::Stream) if is_stale(&status) => {}
                (Err(status), _) => return Err(status),
                (Ok(answer), _) => {
                    self.access.login.iter().for_each(|one| one.is_confirmed.store(true, Relaxed));
                    return Ok(answer);
                }
            }
            self.replace_policy(number).await?;
        }
    }

    /// A store without a user, whose queries keep the node's copy up to date for the streams that they feed.
    pub fn for_feed(&self) -> Store {
        let access = Access { mode: Mode::Stream, ..Access::default() };
        Store { access, ..self.unchecked() }
    }

    /// Asks about the caller's rights; none if the keyspace's users do not restrict this store.
    pub fn with_rights<T>(&self, ask: impl FnOnce(&Rights) -> T) -> Option<T> {
        let login = self.access.login.as_ref()?;
        let mut rights = login.rights.lock();
        if self.access.mode == Mode::Stream
            && self.tenant.auth.policy().access != rights.policy.access
        {
            *rights = self.identify(&login.credentials);
        }
        rights.policy.is_enabled().then(|| ask(&rights))
    }

    fn access_number(&self) -> u64 {
        match (self.access.mode, &self.access.login) {
            (Mode::Unchecked, _) => UNCHECKED,
            (Mode::Stream, _) => self.tenant.auth.policy().access,
            (Mode::Unary, Some(login)) if login.is_confirmed.load(Relaxed) => UNCHECKED,
            (Mode::Unary, Some(login)) => login.rights.lock().policy.access,
            (Mode::Unary, None) => 0,
        }
    }

    fn begin_login(&mut self, check: Check, shown: &Credentials) {
        let (credentials, rights) = (shown.clone(), Mutex::new(self.identify(shown)));
        let login = Login { credentials, check, rights, is_confirmed: AtomicBool::new(false) };
        self.access.login = Some(Arc::new(login));
    }

    /// An admin who shows a token of the node is `root`: it could replace the plugin anyway.
    fn identify(&self, shown: &Credentials) -> Rights {
        let policy = self.tenant.auth.policy();
        let user: Result<&str, fn() -> Status> =
            match (&shown.token, &shown.certificate, self.caller) {
                _ if !policy.is_enabled() => Ok(""),
                (Some(token), ..) => match policy.owner_of(token) {
                    Some(user) => Ok(&user.name),
                    None => Err(invalid_token),
                },
                (None, Some(name), _) => Ok(name),
                (None, None, Some(caller)) => {
                    let is_admin = caller.roles().allow(&self.space.name, Role::Admin, b"");
                    Ok(if is_admin { ROOT } else { caller.name() })
                }
                (None, None, None) => Err(error::no_user),
            };
        Rights { user: user.map(str::to_owned), policy }
    }
}

fn is_stale(status: &Status) -> bool {
    status.message() == STALE
}

fn invalid_token() -> Status {
    Status::unauthenticated("etcdserver: invalid auth token")
}
