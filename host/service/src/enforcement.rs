//! Tracks how far this node enforces the cluster's users, settings and grants.
//!
//! A version of the cluster's state is *confirmed* once its rules are in force and on disk, so that
//! neither an open stream nor a restart can bring an earlier right back.

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use futures::future::BoxFuture;
use tokio::{sync::watch, time::timeout};

use crate::{KeyspaceId, ServiceError, UsersInForce};

/// The node's entrance, which decides on access and has the node's files.
pub trait NodeAccess: Send + Sync {
    /// Puts the cluster's users in force.
    fn enforce(&self, users: UsersInForce);

    /// Whether it refuses callers without credentials.
    fn checks_users(&self) -> bool;

    /// Whether, while it checks no users, it refuses clients without a certificate.
    fn requires_certificates(&self) -> bool;

    /// Whether the node could not start again if the cluster ceased to require authentication.
    fn relies_on_requirement(&self) -> bool;

    /// The entries of the node's files that open a keyspace of this name, for a message.
    fn file_entries_of(&self, keyspace: &str) -> Vec<String>;

    /// Whether etcd's users guard a keyspace, as far as this node's replica knows.
    fn has_own_users(&self, keyspace: KeyspaceId) -> BoxFuture<'_, Result<bool, ServiceError>>;
}

/// Why a node cannot rely on its copy of the cluster's users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserDoubt {
    /// Its data folder was empty or has lost the copy, and no reliable one has arrived yet.
    NoCopy,
    /// Meta has not confirmed the copy within `max_age`.
    TooOld,
}

impl UserDoubt {
    /// A sentence without its subject, which is the node.
    pub fn reason(self) -> &'static str {
        match self {
            UserDoubt::NoCopy => "has not learned the cluster's users yet",
            UserDoubt::TooOld => {
                "has not reached the meta group's leader within max-age, so its copy of the cluster's \
                 users may be outdated"
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Enforcement(watch::Sender<Progress>, OnceLock<Arc<dyn NodeAccess>>);

#[derive(Default)]
struct Progress {
    /// The stored copy has the rules of this version.
    stored: u64,
    /// Why the last write of the copy failed, if it did.
    write_error: Option<String>,
    /// The entrance checks the rules of this version.
    in_force: u64,
    /// None while the node checks no users.
    checks_since: Option<Instant>,
    doubt: Option<UserDoubt>,
}

impl Progress {
    fn confirmed(&self) -> u64 {
        self.stored.min(self.in_force)
    }
}

impl Enforcement {
    pub(super) fn set_entrance(&self, entrance: Arc<dyn NodeAccess>) {
        assert!(self.1.set(entrance).is_ok(), "a node has one entrance");
    }

    pub(super) fn entrance(&self) -> &dyn NodeAccess {
        &**self.1.get().expect("the feed of users is made before the node serves")
    }

    /// The newest version that is confirmed.
    pub(super) fn confirmed(&self) -> u64 {
        self.0.borrow().confirmed()
    }

    /// Waits until a version is confirmed. The error is a reason for people.
    pub(super) async fn confirm(&self, version: u64, within: Duration) -> Result<(), String> {
        let mut progress = self.0.subscribe();
        let _ = timeout(within, progress.wait_for(|now| now.confirmed() >= version)).await;
        match &*progress.borrow() {
            now if now.confirmed() >= version => Ok(()),
            Progress { write_error: Some(error), .. } => Err(error.clone()),
            now if now.in_force >= version => Err("its disk has not stored the change".to_owned()),
            _ => Err("its copy of the cluster's state is behind".to_owned()),
        }
    }

    /// Whether the node refuses callers without credentials.
    pub(super) fn checks_users(&self) -> bool {
        self.0.borrow().checks_since.is_some()
    }

    /// Whether it has done so for this long, without a restart.
    pub(super) fn has_checked_for(&self, time: Duration) -> bool {
        self.0.borrow().checks_since.is_some_and(|since| since.elapsed() >= time)
    }

    pub(super) fn doubt(&self) -> Option<UserDoubt> {
        self.0.borrow().doubt
    }

    pub(super) fn note_stored(&self, stored: Result<u64, String>) {
        self.0.send_modify(|progress| match stored {
            Ok(version) => (progress.stored, progress.write_error) = (version, None),
            Err(error) => progress.write_error = Some(error),
        });
    }

    pub(super) fn note_in_force(&self, version: u64, checks_users: bool, doubt: Option<UserDoubt>) {
        self.0.send_modify(|progress| {
            let since = progress.checks_since.unwrap_or_else(Instant::now);
            (progress.in_force, progress.doubt) = (version, doubt);
            progress.checks_since = checks_users.then_some(since);
        });
    }
}
