//! Tracks how far this node enforces the cluster's users, settings and grants.
//!
//! A version of the cluster's state is *confirmed* once its rules are in force and on disk, so that
//! neither an open stream nor a restart can bring an earlier right back.

use std::time::Duration;

use tokio::{sync::watch, time::timeout};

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
                "has not reached the leader of meta within max-age, so its copy of the cluster's \
                 users may be outdated"
            }
        }
    }
}

#[derive(Default)]
pub(super) struct Enforcement(watch::Sender<Progress>);

#[derive(Default)]
struct Progress {
    /// The stored copy has the rules of this version.
    stored: u64,
    /// Why the last write of the copy failed, if it did.
    write_error: Option<String>,
    /// The entrance checks the rules of this version.
    in_force: u64,
    checks_users: bool,
    doubt: Option<UserDoubt>,
}

impl Progress {
    fn confirmed(&self) -> u64 {
        self.stored.min(self.in_force)
    }
}

impl Enforcement {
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
        self.0.borrow().checks_users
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
            (progress.in_force, progress.checks_users) = (version, checks_users);
            progress.doubt = doubt;
        });
    }
}
