//! Grants: the keyspaces and endpoints that each keyspace may send messages to.
//!
//! Invariants:
//! - a grant names keyspaces by their ids, so a new keyspace of an old name inherits none;
//! - both keyspaces of a grant serve.

use std::{collections::BTreeSet, sync::Arc};

use bytes::Bytes;
use prost::Message;

use super::{
    KeyspaceState, MetaError, MetaState,
    begin::{conflict, invalid},
    command::Change,
    replay,
};
use crate::KeyspaceId;

pub(super) const MAX_KEYSPACE_GRANTS: usize = 256;
/// Every node has a copy of them, of at most 1.4 MB encoded.
pub(super) const MAX_GRANTS: usize = 16_384;

/// The destination that a grant opens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Grantee {
    Keyspace(KeyspaceId),
    Endpoint(String),
}

/// A sending keyspace and its destination.
pub(super) type Grant = (KeyspaceId, Grantee);

/// All grants of a cluster. Clones share them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grants(Arc<BTreeSet<Grant>>);

impl Grants {
    /// Whether a keyspace may send to a destination. It needs no grant for itself.
    pub fn allow(&self, source: KeyspaceId, to: &Grantee) -> bool {
        *to == Grantee::Keyspace(source) || self.0.contains(&(source, to.clone()))
    }

    /// The destinations of one keyspace.
    pub fn of(&self, source: KeyspaceId) -> impl Iterator<Item = &Grantee> {
        let from_first = self.0.range((source, Grantee::Keyspace(KeyspaceId::DEFAULT))..);
        from_first.take_while(move |(of, _)| *of == source).map(|(_, to)| to)
    }

    /// A keyspace and all that grants join with it, in either direction and through others; none if they are more
    /// than `most`.
    pub fn joined_with(&self, keyspace: KeyspaceId, most: usize) -> Option<BTreeSet<KeyspaceId>> {
        let (mut joined, mut known) = (BTreeSet::from([keyspace]), 0);
        while known < joined.len() {
            known = joined.len();
            for (source, to) in self.iter() {
                if let Grantee::Keyspace(to) = to
                    && (joined.contains(source) || joined.contains(to))
                {
                    joined.extend([*source, *to]);
                }
                if joined.len() > most {
                    return None;
                }
            }
        }
        Some(joined)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Grant> {
        self.0.iter()
    }

    /// Adds or removes a grant.
    pub(super) fn set(&mut self, grant: Grant, is_granted: bool) {
        let all = Arc::make_mut(&mut self.0);
        if is_granted {
            all.insert(grant);
        } else {
            all.remove(&grant);
        }
    }

    /// Calls `changed` with each grant that was added (true) or removed since `before`.
    pub(super) fn diff(&self, before: &Self, mut changed: impl FnMut(&Grant, bool)) {
        if !Arc::ptr_eq(&self.0, &before.0) {
            for grant in self.0.symmetric_difference(&before.0) {
                changed(grant, self.0.contains(grant));
            }
        }
    }
}

impl MetaState {
    /// The grants of all keyspaces.
    pub fn grants(&self) -> &Grants {
        &self.keyspaces.grants
    }

    /// Replaces the grants with those of `grants` whose keyspaces serve in this state.
    pub fn keep_grants(&mut self, grants: &Grants) {
        let serves = |id: &KeyspaceId| {
            let row = self.keyspaces.get(id);
            *id == KeyspaceId::DEFAULT || row.is_some_and(|row| row.state == KeyspaceState::Serving)
        };
        let kept = grants.iter().filter(|(source, to)| match to {
            Grantee::Keyspace(target) => serves(source) && serves(target),
            Grantee::Endpoint(_) => serves(source),
        });
        self.keyspaces.grants = Grants(Arc::new(kept.cloned().collect()));
    }
}

/// A grant as it is stored and sent.
#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredGrant {
    #[prost(uint64, tag = "1")]
    source: u64,
    /// Unless there is an `endpoint`.
    #[prost(uint64, tag = "2")]
    target: u64,
    #[prost(string, optional, tag = "3")]
    endpoint: Option<String>,
}

impl StoredGrant {
    pub(super) fn of((source, to): &Grant) -> Self {
        let (target, endpoint) = match to {
            Grantee::Keyspace(target) => (target.0, None),
            Grantee::Endpoint(name) => (0, Some(name.clone())),
        };
        StoredGrant { source: source.0, target, endpoint }
    }

    pub(super) fn read(self) -> Grant {
        let keyspace = Grantee::Keyspace(KeyspaceId(self.target));
        (KeyspaceId(self.source), self.endpoint.map_or(keyspace, Grantee::Endpoint))
    }
}

/// The command that adds or removes a grant.
#[derive(Clone, PartialEq, Message)]
pub struct SetGrant {
    #[prost(message, required, tag = "1")]
    grant: StoredGrant,
    #[prost(bool, tag = "2")]
    is_granted: bool,
}

impl SetGrant {
    /// Grants a destination to a keyspace, or revokes it.
    pub fn new(source: KeyspaceId, to: Grantee, is_granted: bool) -> Self {
        SetGrant { grant: StoredGrant::of(&(source, to)), is_granted }
    }

    /// Encodes the command for the log.
    pub fn to_bytes(&self) -> Bytes {
        Change::SetGrant(self.clone()).to_bytes()
    }

    pub(super) fn apply(self, state: &mut MetaState, now_ms: u64) -> Result<bool, MetaError> {
        let (source, to) = self.grant.read();
        let name = state.serving_keyspace(source)?.name;
        match &to {
            Grantee::Keyspace(target) if *target == source => {
                return invalid("to", format!("keyspace {name} needs no grant to send to itself"));
            }
            Grantee::Keyspace(target) => _ = state.serving_keyspace(*target)?,
            Grantee::Endpoint(_) => {}
        }
        let grants = &mut state.keyspaces.grants;
        if grants.allow(source, &to) == self.is_granted {
            return Ok(false);
        }
        let full = |holder: &str, most: usize| {
            conflict(format!("{holder} has {most} grants, which is the limit: revoke one first"))
        };
        if self.is_granted && grants.of(source).count() >= MAX_KEYSPACE_GRANTS {
            return full(&format!("keyspace {name}"), MAX_KEYSPACE_GRANTS);
        }
        if self.is_granted && grants.0.len() >= MAX_GRANTS {
            return full("the cluster", MAX_GRANTS);
        }
        grants.set((source, to), self.is_granted);
        if !self.is_granted && !replay::is_before_safety(state) {
            state.note_access_change(now_ms);
        }
        Ok(true)
    }
}
