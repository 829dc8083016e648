//! Requests and operations to and from their messages. Reading checks that kind and step fit together.

use bytes::Bytes;
use raft_lite::GroupId;

use super::messages::{StoredOperation, StoredRequest, StoredSwitch};
use crate::{
    Allowance, PluginId, Previous, Slot, SlotRange, flattened,
    meta::{
        Activate, ActivateStep, Activation, AddPlugin, Canary, Create, CreateStep, Delete,
        Direction, Merge, MergeStep, MoveReplica, Movement, Operation, OperationKind, Origin,
        Outcome, Rebuild, RebuildShard, RebuildShardStep, RebuildStep, RemoveNode, RemoveNodeStep,
        Request, Split, Switch,
    },
};

/// The numbers of kinds. 0 and 9 are reserved.
mod kind {
    pub const CREATE: i32 = 1;
    pub const SPLIT: i32 = 2;
    pub const MIGRATE: i32 = 3;
    pub const MERGE: i32 = 4;
    pub const DELETE: i32 = 5;
    pub const ADD_REPLICA: i32 = 6;
    pub const REMOVE_REPLICA: i32 = 7;
    pub const REMOVE_NODE: i32 = 8;
    pub const ADD_PLUGIN: i32 = 10;
    pub const ACTIVATE_PLUGIN: i32 = 11;
    pub const ROLL_BACK_PLUGIN: i32 = 12;
    pub const REBUILD: i32 = 13;
    pub const REBUILD_SHARD: i32 = 14;
}

/// The numbers of steps. 0 and 7 are reserved.
mod step {
    pub const FOUND: i32 = 1;
    pub const SPLIT: i32 = 2;
    pub const MOVE: i32 = 3;
    pub const ALIGN: i32 = 4;
    pub const PREPARE: i32 = 5;
    pub const FREEZE: i32 = 6;
    pub const ROLL_BACK: i32 = 8;
    pub const RETIRE: i32 = 9;
    pub const DRAIN: i32 = 10;
    pub const LEAVE: i32 = 11;
    pub const SPREAD: i32 = 12;
    pub const ACTIVATE: i32 = 13;
    pub const WATCH: i32 = 14;
    pub const REVERT: i32 = 15;
    pub const EXPEL: i32 = 16;
    pub const READMIT: i32 = 17;
    pub const REFOUND: i32 = 18;
    pub const RESPREAD: i32 = 19;
}

impl From<Request> for StoredRequest {
    fn from(request: Request) -> Self {
        let of = |kind| StoredRequest { kind, ..StoredRequest::default() };
        match request {
            Request::Create { shard, nodes } => {
                Self { new_shard: shard, nodes, ..of(kind::CREATE) }
            }
            Request::Split { shard, new_shard } => Self { shard, new_shard, ..of(kind::SPLIT) },
            Request::Move { shard, movement } => match movement {
                Movement::Migrate { from, to } => Self { shard, from, to, ..of(kind::MIGRATE) },
                Movement::Add { to } => Self { shard, to, ..of(kind::ADD_REPLICA) },
                Movement::Remove { from } => Self { shard, from, ..of(kind::REMOVE_REPLICA) },
            },
            Request::Merge { shard, sources } => Self { shard, sources, ..of(kind::MERGE) },
            Request::Delete { shard, force } => Self { shard, force, ..of(kind::DELETE) },
            Request::RemoveNode { node } => Self { from: node, ..of(kind::REMOVE_NODE) },
            Request::AddPlugin { plugin, version } => {
                Self { plugin, version, ..of(kind::ADD_PLUGIN) }
            }
            Request::ActivatePlugin(terms) => {
                let canary = terms.canary.map(|canary| (canary.shard, canary.watch_ms));
                let (canary, canary_ms) = canary.unwrap_or_default();
                Self {
                    plugin: terms.plugin,
                    version: terms.version,
                    sources: terms.shards,
                    canary,
                    canary_ms,
                    fuel: terms.fuel,
                    memory_bytes: terms.memory_bytes,
                    force: terms.force,
                    ..of(kind::ACTIVATE_PLUGIN)
                }
            }
            Request::RollBackPlugin { plugin, shards, force } => {
                Self { plugin, sources: shards, force, ..of(kind::ROLL_BACK_PLUGIN) }
            }
            Request::Rebuild { shard, node } => Self { shard, from: node, ..of(kind::REBUILD) },
            Request::RebuildShard { shard, from, force } => {
                Self { shard, from, force, ..of(kind::REBUILD_SHARD) }
            }
        }
    }
}

impl StoredRequest {
    /// `None` if its kind is unknown.
    pub(in crate::meta) fn read(self) -> Option<Request> {
        let Self { shard, new_shard, from, to, nodes, sources, force, plugin, version, .. } = self;
        Some(match self.kind {
            kind::CREATE => Request::Create { shard: new_shard, nodes },
            kind::SPLIT => Request::Split { shard, new_shard },
            kind::MIGRATE => Request::Move { shard, movement: Movement::Migrate { from, to } },
            kind::ADD_REPLICA => Request::Move { shard, movement: Movement::Add { to } },
            kind::REMOVE_REPLICA => Request::Move { shard, movement: Movement::Remove { from } },
            kind::MERGE => Request::Merge { shard, sources },
            kind::DELETE => Request::Delete { shard, force },
            kind::REMOVE_NODE => Request::RemoveNode { node: from },
            kind::ADD_PLUGIN => Request::AddPlugin { plugin, version },
            kind::ACTIVATE_PLUGIN => Request::ActivatePlugin(Activation {
                plugin,
                version,
                shards: sources,
                canary: text(self.canary).map(|shard| Canary { shard, watch_ms: self.canary_ms }),
                fuel: self.fuel,
                memory_bytes: self.memory_bytes,
                force,
            }),
            kind::ROLL_BACK_PLUGIN => Request::RollBackPlugin { plugin, shards: sources, force },
            kind::REBUILD => Request::Rebuild { shard, node: from },
            kind::REBUILD_SHARD => Request::RebuildShard { shard, from, force },
            _ => return None,
        })
    }
}

impl From<&Operation> for StoredOperation {
    fn from(operation: &Operation) -> Self {
        let kind = &operation.kind;
        let mut stored = StoredOperation {
            id: operation.id,
            request_id: operation.request_id,
            request: kind.request().into(),
            group: kind.group().map_or(0, |group| group.0),
            child: kind.child().map_or(0, |child| child.0),
            slots: kind.new_shard().map(|(_, slots)| flattened(slots)).unwrap_or_default(),
            step: step_number(kind),
            steps: operation.steps,
            message: operation.message.clone(),
            reason: operation.origin.to_string(),
            started_ms: operation.started_ms,
            ended_ms: operation.ended_ms,
            outcome: match operation.outcome {
                Outcome::Running => 0,
                Outcome::Done => 1,
                Outcome::RolledBack => 2,
            },
            cancelled: operation.cancelled,
            fault: operation.fault.clone().unwrap_or_default(),
            ..StoredOperation::default()
        };
        match kind {
            OperationKind::Merge(merge) => {
                stored.sources = merge.sources.iter().map(|source| source.0).collect();
                stored.attempt = merge.attempt;
            }
            OperationKind::Activate(activate) => {
                stored.request.version = activate.terms.version.clone();
                stored.slots = flattened(&activate.slots);
                let switched = activate.switched.iter();
                stored.switched =
                    switched.map(|(group, switch)| (group.0, switch.into())).collect();
                if let ActivateStep::Watch { until_ms } = activate.step {
                    stored.watched_until_ms = until_ms;
                }
            }
            OperationKind::RebuildShard(rebuild) => stored.request.nodes = rebuild.nodes.clone(),
            _ => {}
        }
        stored
    }
}

fn step_number(kind: &OperationKind) -> i32 {
    match kind {
        OperationKind::Create(create) => match (create.step, create.parent) {
            (CreateStep::Make, None) => step::FOUND,
            (CreateStep::Make, Some(_)) => step::SPLIT,
            (CreateStep::Move, _) => step::MOVE,
        },
        OperationKind::Split(_) => step::SPLIT,
        OperationKind::Move(_) => step::MOVE,
        OperationKind::Merge(merge) => match merge.step {
            MergeStep::Align => step::ALIGN,
            MergeStep::Prepare => step::PREPARE,
            MergeStep::Freeze => step::FREEZE,
            MergeStep::RollBack => step::ROLL_BACK,
        },
        OperationKind::Delete(_) => step::RETIRE,
        OperationKind::RemoveNode(removal) => match removal.step {
            RemoveNodeStep::Drain => step::DRAIN,
            RemoveNodeStep::Leave => step::LEAVE,
        },
        OperationKind::AddPlugin(_) => step::SPREAD,
        OperationKind::Activate(activate) => match activate.step {
            ActivateStep::Spread => step::SPREAD,
            ActivateStep::Activate => step::ACTIVATE,
            ActivateStep::Watch { .. } => step::WATCH,
            ActivateStep::Revert => step::REVERT,
        },
        OperationKind::Rebuild(rebuild) => match rebuild.step {
            RebuildStep::Expel => step::EXPEL,
            RebuildStep::Readmit => step::READMIT,
        },
        OperationKind::RebuildShard(rebuild) => match rebuild.step {
            RebuildShardStep::Refound => step::REFOUND,
            RebuildShardStep::Respread => step::RESPREAD,
        },
    }
}

impl StoredOperation {
    /// The error says which operation is not valid.
    pub(in crate::meta) fn read(self) -> Result<Operation, String> {
        let invalid = || format!("operation {} has an invalid kind, step or outcome", self.id);
        let kind = self.read_kind().filter(|kind| step_number(kind) == self.step);
        Ok(Operation {
            id: self.id,
            request_id: self.request_id,
            origin: Origin::read(&self.reason),
            kind: kind.ok_or_else(invalid)?,
            steps: self.steps,
            started_ms: self.started_ms,
            ended_ms: self.ended_ms,
            outcome: match self.outcome {
                0 => Outcome::Running,
                1 => Outcome::Done,
                2 => Outcome::RolledBack,
                _ => return Err(invalid()),
            },
            cancelled: self.cancelled,
            message: self.message,
            fault: text(self.fault),
        })
    }

    /// A step that the kind does not have reads as its first one, for the caller to notice.
    fn read_kind(&self) -> Option<OperationKind> {
        let (group, child, slots) = (GroupId(self.group), GroupId(self.child), ranges(&self.slots));
        Some(match self.request.clone().read()? {
            Request::Create { shard, nodes } => {
                let parent = (self.group != 0).then_some(group);
                let step =
                    if self.step == step::MOVE { CreateStep::Move } else { CreateStep::Make };
                OperationKind::Create(Create { shard, nodes, parent, child, slots, step })
            }
            Request::Split { shard, new_shard } => {
                OperationKind::Split(Split { shard, new_shard, parent: group, child, slots })
            }
            Request::Move { shard, movement } => {
                OperationKind::Move(MoveReplica { shard, group, movement })
            }
            Request::Merge { shard, sources } => OperationKind::Merge(Merge {
                shard,
                source_names: sources,
                target: group,
                sources: self.sources.iter().copied().map(GroupId).collect(),
                attempt: self.attempt,
                step: match self.step {
                    step::PREPARE => MergeStep::Prepare,
                    step::FREEZE => MergeStep::Freeze,
                    step::ROLL_BACK => MergeStep::RollBack,
                    _ => MergeStep::Align,
                },
            }),
            Request::Delete { shard, force } => {
                OperationKind::Delete(Delete { shard, group, force })
            }
            Request::RemoveNode { node } => {
                let leaves = self.step == step::LEAVE;
                let step = if leaves { RemoveNodeStep::Leave } else { RemoveNodeStep::Drain };
                OperationKind::RemoveNode(RemoveNode { node, step })
            }
            Request::AddPlugin { plugin, version } => {
                OperationKind::AddPlugin(AddPlugin { plugin, version })
            }
            Request::ActivatePlugin(terms) => self.read_activate(terms, Direction::Forward)?,
            Request::RollBackPlugin { plugin, shards, force } => {
                let version = self.request.version.clone();
                let terms = Activation { plugin, version, shards, force, ..Activation::default() };
                self.read_activate(terms, Direction::Back)?
            }
            Request::Rebuild { shard, node } => {
                let readmits = self.step == step::READMIT;
                let step = if readmits { RebuildStep::Readmit } else { RebuildStep::Expel };
                OperationKind::Rebuild(Rebuild { shard, group, node, step })
            }
            Request::RebuildShard { shard, from, force } => {
                let step = match self.step {
                    step::RESPREAD => RebuildShardStep::Respread,
                    _ => RebuildShardStep::Refound,
                };
                let nodes = self.request.nodes.clone();
                let rebuild = RebuildShard { shard, group, child, from, force, nodes, step };
                OperationKind::RebuildShard(rebuild)
            }
        })
    }

    fn read_activate(&self, terms: Activation, direction: Direction) -> Option<OperationKind> {
        let switched = self.switched.iter();
        let switched = switched.map(|(group, switch)| Some((GroupId(*group), switch.read()?)));
        Some(OperationKind::Activate(Activate {
            terms,
            direction,
            slots: ranges(&self.slots),
            switched: switched.collect::<Option<_>>()?,
            step: match self.step {
                step::ACTIVATE => ActivateStep::Activate,
                step::WATCH => ActivateStep::Watch { until_ms: self.watched_until_ms },
                step::REVERT => ActivateStep::Revert,
                _ => ActivateStep::Spread,
            },
        }))
    }
}

impl From<&Switch> for StoredSwitch {
    fn from(switch: &Switch) -> Self {
        let bytes = |plugin: PluginId| Bytes::copy_from_slice(&plugin);
        let (before, previous) = (switch.allowance_before, switch.previous_before);
        StoredSwitch {
            from: bytes(switch.from),
            to: bytes(switch.to),
            index: switch.index.unwrap_or(0),
            fuel_before: before.fuel,
            memory_bytes_before: before.memory_bytes,
            fresh_instances_before: before.fresh_instances,
            previous_fuel: previous.allowance.fuel,
            previous_memory_bytes: previous.allowance.memory_bytes,
            previous_fresh_instances: previous.allowance.fresh_instances,
            slots: flattened(&switch.slots_before),
            warning: switch.warning.clone().unwrap_or_default(),
            previous: previous.plugin.map(bytes).unwrap_or_default(),
        }
    }
}

impl StoredSwitch {
    fn read(&self) -> Option<Switch> {
        let id = |bytes: &Bytes| PluginId::try_from(&bytes[..]).ok();
        let allowance = Allowance {
            fuel: self.previous_fuel,
            memory_bytes: self.previous_memory_bytes,
            fresh_instances: self.previous_fresh_instances,
        };
        Some(Switch {
            from: id(&self.from)?,
            to: id(&self.to)?,
            index: Some(self.index).filter(|index| *index != 0),
            allowance_before: Allowance {
                fuel: self.fuel_before,
                memory_bytes: self.memory_bytes_before,
                fresh_instances: self.fresh_instances_before,
            },
            previous_before: Previous { plugin: id(&self.previous), allowance },
            slots_before: ranges(&self.slots),
            warning: text(self.warning.clone()),
        })
    }
}

impl Origin {
    /// The inverse of its display. Any other text is an operator's.
    pub(in crate::meta) fn read(reason: &str) -> Self {
        let removed = || reason.strip_prefix("node ")?.strip_suffix(" is to be removed");
        if let Some(reason) = reason.strip_prefix("balancer: ") {
            Origin::Balancer(reason.to_owned())
        } else if let Some(reason) = reason.strip_prefix("guard: ") {
            Origin::Guard(reason.to_owned())
        } else {
            removed().map_or(Origin::Operator, |node| Origin::Removal(node.to_owned()))
        }
    }
}

fn text(stored: String) -> Option<String> {
    Some(stored).filter(|text| !text.is_empty())
}

fn ranges(flat: &[u32]) -> Vec<SlotRange> {
    let range = |[start, end]: &[u32; 2]| SlotRange { start: Slot(*start), end: Slot(*end) };
    flat.as_chunks::<2>().0.iter().map(range).collect()
}
