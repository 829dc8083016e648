//! A change of the cluster in several steps, as admin calls and their errors report it.

use std::fmt;

/// An operation: a change of a cluster that takes several steps.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterOperation {
    /// Its number.
    pub id: u64,
    /// `create`, `split`, `migrate`, `merge`, `delete`, `add_replica`, `remove_replica`,
    /// `add_node` or `remove_node`.
    pub kind: String,
    /// What it does, for people.
    pub description: String,
    /// Whether it goes on, or how it ended.
    pub state: OperationState,
    /// What it does now, for people.
    pub step: String,
    /// How it stands, for people.
    pub message: String,
    /// `user`, or why the balancer began it.
    pub reason: String,
    /// When it began, milliseconds since 1970.
    pub started_unix_ms: u64,
    /// When it ended.
    pub ended_unix_ms: Option<u64>,
}

/// Whether an operation goes on, or how it ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OperationState {
    /// It goes on.
    Running,
    /// It is done.
    Done,
    /// It was undone.
    RolledBack,
}

impl OperationState {
    /// The name that nodes give it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Done => "done",
            Self::RolledBack => "rolled_back",
        }
    }
}

/// For people.
impl fmt::Display for OperationState {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::RolledBack => "rolled back",
            other => other.name(),
        })
    }
}
