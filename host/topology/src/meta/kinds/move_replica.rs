//! Moving, adding and removing a replica.

use std::{fmt, num::NonZeroU32};

use raft_lite::GroupId;

use super::{Request, number};
use crate::{
    meta::{
        MetaError, MetaState, StoredOperation, StoredRequest,
        begin::{check_has_replica, conflict},
        operation::Kind,
        request::RequestKind,
    },
    node_number,
};

/// Moves, adds or removes a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveRequest {
    pub shard: String,
    pub movement: Movement,
    /// The fewest replicas that the shard may be left with; `None` for [`REPLICAS`](crate::meta::REPLICAS).
    pub replicas: Option<NonZeroU32>,
}

impl MoveRequest {
    /// A request that accepts no shortfall of replicas.
    pub fn new(shard: impl Into<String>, movement: Movement) -> Self {
        MoveRequest { shard: shard.into(), movement, replicas: None }
    }
}

/// The node that loses a replica, the node that gets one, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Movement {
    Migrate { from: String, to: String },
    Add { to: String },
    Remove { from: String },
}

/// Moves, adds or removes a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveReplica {
    pub shard: String,
    pub group: GroupId,
    pub movement: Movement,
}

/// The stored number of its step.
const MOVE: i32 = 3;

impl Movement {
    /// The node that loses its replica.
    pub fn from(&self) -> Option<&str> {
        match self {
            Movement::Migrate { from, .. } | Movement::Remove { from } => Some(from),
            Movement::Add { .. } => None,
        }
    }

    /// The node that gets a replica.
    pub fn to(&self) -> Option<&str> {
        match self {
            Movement::Migrate { to, .. } | Movement::Add { to } => Some(to),
            Movement::Remove { .. } => None,
        }
    }
}

impl fmt::Display for MoveRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shard = &self.shard;
        match &self.movement {
            Movement::Migrate { from, to } => write!(f, "migrate {shard} from {from} to {to}"),
            Movement::Add { to } => write!(f, "add a replica of {shard} on {to}"),
            Movement::Remove { from } => write!(f, "remove the replica of {shard} on {from}"),
        }
    }
}

impl RequestKind for MoveRequest {
    type Running = MoveReplica;

    fn name(&self) -> &'static str {
        match self.movement {
            Movement::Migrate { .. } => "migrate",
            Movement::Add { .. } => "add_replica",
            Movement::Remove { .. } => "remove_replica",
        }
    }

    fn shard(&self) -> Option<&str> {
        Some(&self.shard)
    }

    fn check(self, state: &MetaState) -> Result<MoveReplica, MetaError> {
        let Self { shard, movement, .. } = self;
        let record = state.shard_named(&shard)?;
        // A removed node may still have a replica on record.
        if let Some(from) = movement.from()
            && let Err(missing) = check_has_replica(record, from)
        {
            state.node_named(from)?;
            return Err(missing);
        }
        if let Some(to) = movement.to() {
            let entry = state.node_named(to)?;
            if record.nodes.values().any(|on| on == to) {
                return conflict(format!("node {to} has a replica of shard {shard} already"));
            }
            if entry.draining {
                return conflict(format!("node {to} is being removed"));
            }
        }
        if let Movement::Remove { from } = &movement
            && record.membership.voters.len() < 2
            && !record.membership.learners.values().any(|on| *on == node_number(from))
        {
            return conflict(format!("it is the last replica of shard {shard}: delete the shard"));
        }
        Ok(MoveReplica { shard, group: record.group, movement })
    }

    fn store(self) -> StoredRequest {
        let replicas = self.replicas.map_or(0, NonZeroU32::get);
        let of =
            |number| StoredRequest { shard: self.shard, replicas, ..StoredRequest::of(number) };
        match self.movement {
            Movement::Migrate { from, to } => StoredRequest { from, to, ..of(number::MIGRATE) },
            Movement::Add { to } => StoredRequest { to, ..of(number::ADD_REPLICA) },
            Movement::Remove { from } => StoredRequest { from, ..of(number::REMOVE_REPLICA) },
        }
    }

    fn read(stored: StoredRequest) -> Self {
        let StoredRequest { kind, shard, from, to, replicas, .. } = stored;
        let movement = match kind {
            number::MIGRATE => Movement::Migrate { from, to },
            number::ADD_REPLICA => Movement::Add { to },
            _ => Movement::Remove { from },
        };
        Self { shard, movement, replicas: NonZeroU32::new(replicas) }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<MoveReplica> {
        Some(MoveReplica {
            shard: self.shard,
            group: GroupId(stored.group),
            movement: self.movement,
        })
    }
}

impl Kind for MoveReplica {
    fn request(&self) -> Request {
        Request::Move(MoveRequest::new(&self.shard, self.movement.clone()))
    }

    fn step(&self) -> (i32, &'static str) {
        (MOVE, "move")
    }

    fn group(&self) -> Option<GroupId> {
        Some(self.group)
    }

    fn source_node(&self) -> Option<&str> {
        self.movement.from()
    }
}
