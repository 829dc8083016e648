//! The list of all kinds of operation. Each has a module that carries out its steps, as `attempt`
//! describes.

pub(crate) mod activate;
mod create;
mod create_keyspace;
mod delete;
mod delete_keyspace;
mod drain;
pub(crate) mod founding;
pub(crate) mod merge;
pub(crate) mod migrate;
mod rebuild;
pub(crate) mod refound;
pub(crate) mod split;
mod spread;

use raft_kv_topology::meta::{CreateStep, MergeStep, MetaState, OperationKind, RebuildShardStep};

use crate::{
    attempt::{Attempt, Next, done},
    exchange::Reply,
    family, leaderless,
};

macro_rules! stages {
    ($($variant:ident($stage:ty),)*) => {
        /// The point at which an attempt waits for a reply.
        pub(crate) enum Stage {
            $($variant($stage),)*
        }

        $(impl From<$stage> for Stage {
            fn from(stage: $stage) -> Self {
                Stage::$variant(stage)
            }
        })*
    };
}

stages! {
    Activate(activate::Stage),
    Create(create::Stage),
    Delete(delete::Stage),
    DeleteKeyspace(delete_keyspace::Stage),
    Drain(drain::Stage),
    Founding(founding::Stage),
    Leaderless(leaderless::Stage),
    Merge(merge::Stage),
    Migrate(migrate::Stage),
    Refound(refound::Stage),
    Split(split::Stage),
    Spread(spread::Stage),
}

impl Attempt<'_> {
    pub(crate) fn begin(&self) -> Next {
        if let Some(next) = family::first(self) {
            return next;
        }
        match &self.operation.kind {
            OperationKind::Create(create) => create::begin(self, create),
            OperationKind::Split(split) => split::begin(self, split.into(), done()),
            OperationKind::Move(moved) => migrate::begin(self, moved),
            OperationKind::Merge(merge) => merge::begin(self, merge),
            OperationKind::Delete(delete) => delete::begin(self, delete),
            OperationKind::RemoveNode(removal) => drain::begin(self, removal),
            OperationKind::AddPlugin(added) => spread::begin(self, added),
            OperationKind::Activate(activate) => activate::begin(self, activate),
            OperationKind::Rebuild(rebuild) => rebuild::begin(self, rebuild),
            OperationKind::RebuildShard(rebuild) => refound::begin(self, rebuild),
            OperationKind::CreateKeyspace(create) => create_keyspace::begin(self, create),
            OperationKind::DeleteKeyspace(delete) => delete_keyspace::begin(self, delete),
        }
    }

    pub(crate) fn resume(&self, stage: Stage, reply: Reply) -> Next {
        use OperationKind as Kind;
        match (stage, &self.operation.kind) {
            (Stage::Activate(stage), Kind::Activate(of)) => {
                activate::resume(self, of, stage, reply)
            }
            (Stage::Delete(stage), Kind::Delete(of)) => delete::resume(self, of, stage, reply),
            (Stage::DeleteKeyspace(stage), Kind::DeleteKeyspace(of)) => {
                delete_keyspace::resume(self, of, stage, reply)
            }
            (Stage::Drain(stage), Kind::RemoveNode(of)) => drain::resume(self, of, stage, reply),
            (Stage::Merge(stage), Kind::Merge(of)) => merge::resume(self, of, stage, reply),
            (Stage::Refound(stage), Kind::RebuildShard(of)) => {
                refound::resume(self, of, stage, reply)
            }
            (Stage::Create(stage), _) => create::resume(self, stage, reply),
            (Stage::Founding(stage), _) => founding::resume(self, stage, reply),
            (Stage::Leaderless(stage), _) => Ok(leaderless::resume(self, stage, reply)),
            (Stage::Migrate(stage), _) => migrate::resume(self, stage, reply),
            (Stage::Split(stage), _) => split::resume(self, stage, reply),
            (Stage::Spread(stage), _) => spread::resume(stage, reply),
            (_, kind) => unreachable!("{kind:?} is at a stage of another kind of operation"),
        }
    }
}

/// Whether an operation is at a step that the controller may roll back by itself.
pub(crate) fn may_be_given_up(copy: &MetaState, kind: &OperationKind) -> bool {
    match kind {
        OperationKind::Create(create) => create.is_founding() || create.step == CreateStep::Move,
        OperationKind::Move(_) | OperationKind::Rebuild(_) | OperationKind::CreateKeyspace(_) => {
            true
        }
        OperationKind::Merge(merge) => merge.step == MergeStep::Align,
        // While the new group is being opened, only its node knows whether it has taken writes.
        OperationKind::RebuildShard(rebuild) => {
            rebuild.step == RebuildShardStep::Refound || copy.shards.contains_key(&rebuild.child)
        }
        OperationKind::Split(_)
        | OperationKind::Delete(_)
        | OperationKind::DeleteKeyspace(_)
        | OperationKind::RemoveNode(_)
        | OperationKind::AddPlugin(_)
        | OperationKind::Activate(_) => false,
    }
}
