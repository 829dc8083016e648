//! Notices given endpoints that lead to different clusters, or to two copies of one.
//!
//! A restored or recovered cluster has an id of its own. A cluster that was started from copied
//! folders has the original's, and is recognised by having none of its addresses.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use crate::endpoint::Endpoint;

type Callback = dyn Fn(&str) + Send + Sync;

/// The function of [`ClientBuilder::on_warning`](crate::ClientBuilder::on_warning).
#[derive(Clone)]
pub(crate) struct OnWarning(pub Arc<Callback>);

impl Default for OnWarning {
    fn default() -> Self {
        Self(Arc::new(|warning| tracing::warn!("{warning}")))
    }
}

impl fmt::Debug for OnWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OnWarning").finish_non_exhaustive()
    }
}

/// An endpoint's account of its cluster.
#[derive(Debug)]
pub(crate) struct Account {
    pub endpoint: Endpoint,
    pub cluster_id: String,
    /// The addresses of its nodes; empty if they are unknown.
    pub nodes: Vec<String>,
}

/// Compares each account with the one before it, and warns once.
#[derive(Debug, Default)]
pub(crate) struct Agreement {
    pub on_warning: OnWarning,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Only the last counts, since the nodes of a cluster change over time.
    last: Option<Account>,
    has_warned: bool,
}

impl Agreement {
    pub fn note(&self, account: Account) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let last = state.last.as_ref().filter(|_| !state.has_warned);
        let warning = last.and_then(|last| difference(last, &account));
        state.last = Some(account);
        state.has_warned |= warning.is_some();
        drop(state);
        if let Some(warning) = warning {
            (self.on_warning.0)(&warning);
        }
    }
}

fn difference(one: &Account, other: &Account) -> Option<String> {
    let (here, there, id) = (&one.endpoint, &other.endpoint, &one.cluster_id);
    let are_apart = !one.nodes.is_empty()
        && !other.nodes.is_empty()
        && !one.nodes.iter().any(|node| other.nodes.contains(node));
    let found = if here == there {
        return None;
    } else if *id != other.cluster_id {
        format!("different clusters ({id} at {here}; {} at {there})", other.cluster_id)
    } else if are_apart {
        format!("two copies of cluster {id} ({here} and {there} have no node in common)")
    } else {
        return None;
    };
    Some(format!(
        "the endpoints lead to {found}; chance decides which is used, so remove the endpoints of one"
    ))
}
