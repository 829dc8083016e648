//! Chooses what a node sends to another that watches the state: a delta if it knows the state that the
//! watcher has, else a whole copy.
//!
//! Deltas rest on this: two states of one version that came from meta's log are equal.

use std::{collections::VecDeque, sync::Arc};

use raft_kv_formats::peer::MetaCopy;

use super::state::MetaState;

/// States in a [`History`]. Some seconds of a busy cluster: a watcher needs less to change its source.
pub(super) const STATES_KEPT: usize = 16;

/// The last states that a node had. They share their unchanged rows.
#[derive(Clone, Default)]
pub struct History(VecDeque<Arc<MetaState>>);

impl History {
    /// Adds the newest state, and forgets the oldest if there are too many.
    pub fn push(&mut self, state: Arc<MetaState>) {
        if self.0.len() == STATES_KEPT {
            self.0.pop_front();
        }
        self.0.push_back(state);
    }
}

/// One watcher, as the sender sees it.
pub struct Watcher {
    version: u64,
    wants_whole: bool,
    /// The state that was sent last. A slow watcher gets deltas however far it falls behind.
    sent: Option<Arc<MetaState>>,
}

impl Watcher {
    /// A watcher that has a version. If it `wants_whole`, its first update is no delta.
    pub fn new(version: u64, wants_whole: bool) -> Self {
        Watcher { version, wants_whole, sent: None }
    }

    /// The version that it has once it has read all updates.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The message that brings it to a newer state.
    pub fn update(&mut self, newer: &Arc<MetaState>, history: &History) -> MetaCopy {
        let kept = history.0.iter().find(|old| old.version == self.version && !self.wants_whole);
        let update = match self.sent.as_ref().or(kept) {
            Some(base) => MetaCopy { delta: newer.delta_since(base).into(), ..MetaCopy::default() },
            None => MetaCopy { state: newer.encode().into(), ..MetaCopy::default() },
        };
        self.version = newer.version;
        self.sent = Some(Arc::clone(newer));
        update
    }
}
