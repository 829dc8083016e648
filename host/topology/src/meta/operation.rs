//! Operations: changes of the cluster that take several steps. This module has the parts that all
//! operations share; `kinds` has the fields and steps of each kind.

use std::fmt;

use raft_lite::{GroupId, Index};

use super::{OperationKind, Request, StoredOperation};
use crate::{KeyspaceId, MergeId, SlotRange};

/// The number of an operation. Numbers rise from 1, and none is given twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(pub u64);

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// An operation on record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub id: OperationId,
    /// The caller's number for the request, or 0. A request with the same number begins nothing.
    pub request_id: u64,
    pub origin: Origin,
    pub kind: OperationKind,
    /// The number of steps taken.
    pub steps: u64,
    /// Its state, for people.
    pub message: String,
    /// Milliseconds since 1970.
    pub started_ms: u64,
    /// Milliseconds since 1970; 0 while it runs.
    pub ended_ms: u64,
    pub outcome: Outcome,
    /// An operator has asked for its rollback.
    pub cancelled: bool,
    /// The reason for which the controller rolls it back.
    pub fault: Option<String>,
}

/// The party that began an operation. It is displayed as the operation's reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    Operator,
    /// The balancer, for this reason.
    Balancer(String),
    /// The guard, for a replica that is out of service for this reason.
    Guard {
        reason: String,
        /// The index at which its state differed from the majority's, if that is the reason.
        differed_at: Option<Index>,
    },
    /// The removal of this node.
    Removal(String),
}

impl Origin {
    /// Whether it is another operation; see [`Operation::is_parent_of`].
    pub fn is_operation(&self) -> bool {
        match self {
            Origin::Removal(_) => true,
            Origin::Operator | Origin::Balancer(_) | Origin::Guard { .. } => false,
        }
    }

    /// The index at which a replica's state differed, if the guard began the operation for that.
    pub fn differed_at(&self) -> Option<Index> {
        match self {
            Origin::Guard { differed_at, .. } => *differed_at,
            Origin::Operator | Origin::Balancer(_) | Origin::Removal(_) => None,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Operator => write!(f, "user"),
            Origin::Balancer(reason) => write!(f, "balancer: {reason}"),
            Origin::Guard { reason, .. } => write!(f, "guard: {reason}"),
            Origin::Removal(node) => write!(f, "node {node} is to be removed"),
        }
    }
}

/// Whether an operation has ended, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Running,
    Done,
    RolledBack,
}

impl Outcome {
    /// Its name, for people and programs.
    pub fn name(self) -> &'static str {
        match self {
            Outcome::Running => "running",
            Outcome::Done => "done",
            Outcome::RolledBack => "rolled_back",
        }
    }
}

impl Operation {
    /// An operation before its first step, without a request id or a time.
    pub fn new(id: OperationId, kind: OperationKind, origin: Origin) -> Self {
        Operation {
            id,
            request_id: 0,
            origin,
            kind,
            steps: 0,
            message: String::new(),
            started_ms: 0,
            ended_ms: 0,
            outcome: Outcome::Running,
            cancelled: false,
            fault: None,
        }
    }

    pub fn is_running(&self) -> bool {
        self.outcome == Outcome::Running
    }

    /// Whether the balancer began it.
    pub fn is_automatic(&self) -> bool {
        matches!(self.origin, Origin::Balancer(_))
    }

    /// Whether it has the kind and subject that `child` names as its origin. An operation that is repeated
    /// takes over the children of the first.
    pub fn is_parent_of(&self, child: &Operation) -> bool {
        match &child.origin {
            Origin::Removal(node) => {
                matches!(&self.kind, OperationKind::RemoveNode(removal) if removal.node == *node)
            }
            Origin::Operator | Origin::Balancer(_) | Origin::Guard { .. } => false,
        }
    }

    /// Whether it is to be rolled back.
    pub fn is_undone(&self) -> bool {
        self.cancelled || self.fault.is_some()
    }

    /// The reason for its rollback.
    pub fn why_undone(&self) -> &str {
        self.fault.as_deref().unwrap_or("it was cancelled")
    }

    /// The number under which it freezes, closes or retires a shard. In a merge each source and each
    /// attempt has a number of its own, higher than those before.
    pub fn merge(&self) -> MergeId {
        match &self.kind {
            OperationKind::Merge(merge) => {
                let merged = merge.source_names.len().saturating_sub(merge.sources.len());
                MergeId::new(self.id, merged as u64, merge.attempt)
            }
            _ => MergeId::new(self.id, 0, 0),
        }
    }

    /// Its purpose, in a few words.
    pub fn description(&self) -> String {
        self.kind.request().to_string()
    }
}

/// The state of one kind of operation. [`OperationKind`] documents the methods that it forwards.
pub(super) trait Kind {
    fn request(&self) -> Request;

    /// The stored number and the name of its next step. Both differ among the steps of one kind.
    fn step(&self) -> (i32, &'static str);

    /// The keyspace that it names, if any.
    fn keyspace(&self) -> Option<KeyspaceId> {
        None
    }

    fn group(&self) -> Option<GroupId> {
        None
    }

    fn child(&self) -> Option<GroupId> {
        None
    }

    /// The groups that it holds besides `group` and `child`.
    fn sources(&self) -> &[GroupId] {
        &[]
    }

    fn new_shard(&self) -> Option<(&str, &[SlotRange])> {
        None
    }

    /// Whether it has reserved this name for a shard.
    fn makes_shard(&self, name: &str) -> bool {
        self.new_shard().is_some_and(|(new, _)| new == name)
    }

    /// Whether a cancellation is refused.
    fn is_final(&self) -> bool {
        false
    }

    fn source_node(&self) -> Option<&str> {
        None
    }

    /// Takes over the fields that a step may change. A kind with several steps needs this.
    fn advance(&mut self, _after: Self)
    where
        Self: Sized,
    {
    }

    /// Stores its other fields: request, step, group, child and the new shard's slots are there.
    fn store(&self, _stored: &mut StoredOperation) {}
}

/// Defines [`OperationKind`] with a variant for each [`Kind`].
macro_rules! operation_kinds {
    ($($variant:ident($kind:ty),)*) => {
        /// The kinds of operation, each with its own fields and its next step.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum OperationKind {
            $($variant($kind),)*
        }

        $(impl From<$kind> for OperationKind {
            fn from(kind: $kind) -> Self {
                Self::$variant(kind)
            }
        })*

        impl OperationKind {
            pub(super) fn inner(&self) -> &dyn Kind {
                match self { $(Self::$variant(kind) => kind,)* }
            }

            /// Takes over the fields that a step may change. False, with no effect, if `after` is of
            /// another kind.
            pub(super) fn advance(&mut self, after: Self) -> bool {
                match (self, after) {
                    $((Self::$variant(own), Self::$variant(after)) => own.advance(after),)*
                    _ => return false,
                }
                true
            }
        }
    };
}

pub(super) use operation_kinds;

impl OperationKind {
    /// The request that began it.
    pub fn request(&self) -> Request {
        self.inner().request()
    }

    /// The name of its next step, for people. The steps of one kind have different names.
    pub fn step_name(&self) -> &'static str {
        self.inner().step().1
    }

    /// The one existing group that it changes: for a merge, the target.
    pub fn group(&self) -> Option<GroupId> {
        self.inner().group()
    }

    /// The group that it creates.
    pub fn child(&self) -> Option<GroupId> {
        self.inner().child()
    }

    /// The groups that no other operation may touch meanwhile. An operation on plugins holds none:
    /// each of its changes is valid at one epoch.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.group().into_iter().chain(self.child()).chain(self.inner().sources().iter().copied())
    }

    /// Whether it creates or deletes a keyspace, in which no other operation may begin meanwhile.
    pub fn holds_keyspace(&self) -> bool {
        matches!(self, Self::CreateKeyspace(_) | Self::DeleteKeyspace(_))
    }

    /// The name and the slots of the shard that it adds.
    pub fn new_shard(&self) -> Option<(&str, &[SlotRange])> {
        self.inner().new_shard()
    }

    /// The node whose replicas it removes, rebuilds, or rebuilds a shard from.
    pub fn source_node(&self) -> Option<&str> {
        self.inner().source_node()
    }

    /// The group of which it moves or adds a replica to this node.
    pub fn brings_to(&self, node: &str) -> Option<GroupId> {
        match self {
            Self::Move(moved) if moved.movement.to() == Some(node) => Some(moved.group),
            _ => None,
        }
    }
}
