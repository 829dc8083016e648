//! Creating a shard.

use std::{cmp::Reverse, collections::BTreeSet, fmt};

use raft_lite::{GroupId, Membership};

use super::{Request, number};
use crate::{
    KeyspaceId, MergeId, Phase, PluginId, ShardDescriptor, SlotRange, count, first_replica,
    meta::{
        MetaError, MetaState, StoredOperation, StoredRequest,
        begin::{check_new_name, conflict, invalid, running, upper_half},
        operation::Kind,
        request::RequestKind,
    },
    node_number, overlap,
};

/// Creates a shard in a keyspace's slots without an owner, or else in half of another shard's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CreateRequest {
    pub keyspace: KeyspaceId,
    pub shard: String,
    pub nodes: Vec<String>,
}

/// Creates a shard on the given nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Create {
    pub keyspace: KeyspaceId,
    pub shard: String,
    pub nodes: Vec<String>,
    /// The group that it is split off, unless its slots had no owner.
    pub parent: Option<GroupId>,
    pub child: GroupId,
    pub slots: Vec<SlotRange>,
    pub step: CreateStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateStep {
    /// Splits the parent, or founds the first replica if there is no parent.
    Make,
    /// Opens the shard, and moves its replicas to their nodes.
    Move,
}

// The stored numbers of its steps.
const FOUND: i32 = 1;
const SPLIT: i32 = 2;
const MOVE: i32 = 3;

impl fmt::Display for CreateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "create {} on {}", self.shard, self.nodes.join(", "))
    }
}

impl RequestKind for CreateRequest {
    type Running = Create;

    fn name(&self) -> &'static str {
        "create"
    }

    fn check(self, state: &MetaState) -> Result<Create, MetaError> {
        let Self { keyspace, shard, nodes } = self;
        state.serving_keyspace(keyspace)?;
        check_new_name(state, "shard_id", &shard)?;
        check_nodes(state, &nodes)?;
        let (child, step) = (state.next_group, CreateStep::Make);
        let mut free = state.unowned_in(keyspace);
        for (_, reserved) in running(state).filter_map(|other| other.kind.new_shard()) {
            free.retain(|range| !overlap(&[*range], reserved));
        }
        if !free.is_empty() {
            return Ok(Create { keyspace, shard, nodes, parent: None, child, slots: free, step });
        }
        let idle =
            state.shards_of(keyspace).filter(|shard| state.operation_on(shard.group).is_none());
        let largest = idle
            .filter(|shard| shard.may_change())
            .max_by_key(|shard| (count(&shard.slots), Reverse(shard.group)));
        let Some(parent) = largest.filter(|shard| count(&shard.slots) >= 2) else {
            return conflict("every slot is owned, and no shard can be split now".to_owned());
        };
        Ok(Create {
            keyspace,
            shard,
            nodes,
            parent: Some(parent.group),
            child,
            slots: upper_half(parent),
            step,
        })
    }

    fn store(self) -> StoredRequest {
        StoredRequest {
            keyspace: self.keyspace.0,
            new_shard: self.shard,
            nodes: self.nodes,
            ..StoredRequest::of(number::CREATE)
        }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { keyspace: KeyspaceId(stored.keyspace), shard: stored.new_shard, nodes: stored.nodes }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Create> {
        Some(Create {
            keyspace: self.keyspace,
            shard: self.shard,
            nodes: self.nodes,
            parent: (stored.group != 0).then_some(GroupId(stored.group)),
            child: GroupId(stored.child),
            slots: stored.slot_ranges(),
            step: if stored.step == MOVE { CreateStep::Move } else { CreateStep::Make },
        })
    }
}

/// Checks the nodes of a new shard.
pub(super) fn check_nodes(state: &MetaState, nodes: &[String]) -> Result<(), MetaError> {
    if nodes.is_empty() {
        return invalid("nodes", "a new shard needs a node to be on".to_owned());
    }
    let mut seen = BTreeSet::new();
    for node in nodes {
        let entry = state.node_named(node)?;
        if !seen.insert(node) {
            return invalid("nodes", format!("node {node} is named twice"));
        }
        if entry.draining {
            return conflict(format!("node {node} is being removed"));
        }
    }
    Ok(())
}

impl Kind for Create {
    fn request(&self) -> Request {
        Request::Create(CreateRequest {
            keyspace: self.keyspace,
            shard: self.shard.clone(),
            nodes: self.nodes.clone(),
        })
    }

    fn step(&self) -> (i32, &'static str) {
        match (self.step, self.parent) {
            (CreateStep::Make, None) => (FOUND, "found"),
            (CreateStep::Make, Some(_)) => (SPLIT, "split"),
            (CreateStep::Move, _) => (MOVE, "move"),
        }
    }

    fn keyspace(&self) -> Option<KeyspaceId> {
        Some(self.keyspace)
    }

    fn group(&self) -> Option<GroupId> {
        self.parent
    }

    fn child(&self) -> Option<GroupId> {
        Some(self.child)
    }

    fn new_shard(&self) -> Option<(&str, &[SlotRange])> {
        Some((&self.shard, &self.slots))
    }

    fn advance(&mut self, after: Self) {
        self.step = after.step;
    }
}

impl Create {
    /// Whether its next step founds the first replica.
    pub fn is_founding(&self) -> bool {
        self.step == CreateStep::Make && self.parent.is_none()
    }

    /// The new shard with its first replica on `node`. It is closed until it is opened. It runs
    /// `default_plugin` if it is the only shard of `default`.
    pub fn first_record(
        &self,
        state: &MetaState,
        creation: MergeId,
        node: &str,
        default_plugin: PluginId,
    ) -> ShardDescriptor {
        let (group, number) = (self.child, node_number(node));
        let entry = state.keyspace(self.keyspace).unwrap_or_default();
        let has_plugin =
            self.keyspace != KeyspaceId::DEFAULT || state.shards_of(self.keyspace).next().is_some();
        let epochs = state.shards.values().map(|shard| shard.epoch);
        ShardDescriptor {
            group,
            name: self.shard.clone(),
            epoch: epochs.fold(state.last_epoch, Ord::max).next(),
            slots: self.slots.clone(),
            membership: Membership::of_voters([(first_replica(group), number)].into()),
            nodes: [(number, node.to_owned())].into(),
            keyspace: state
                .keyspaces
                .get(&self.keyspace)
                .map(|row| row.keyspace)
                .unwrap_or_default(),
            plugin: if has_plugin { entry.plugin } else { default_plugin },
            allowance: entry.allowance,
            config: entry.config,
            phase: Phase::Creating { creation },
            // Beyond the indexes that earlier owners of its slots have shown.
            index_base: state.last_index.saturating_add(1),
            ..ShardDescriptor::default()
        }
    }
}
