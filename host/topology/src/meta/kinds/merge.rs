//! Merging shards.

use std::fmt;

use raft_lite::GroupId;

use super::{Request, number};
use crate::{
    ShardDescriptor,
    meta::{
        MetaError, MetaState, StoredOperation, StoredRequest,
        begin::{conflict, invalid, user_shard},
        operation::Kind,
        request::RequestKind,
    },
};

/// Merges shards into `shard`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MergeRequest {
    pub shard: String,
    pub sources: Vec<String>,
}

/// Merges shards into a target, one after the other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Merge {
    pub shard: String,
    pub source_names: Vec<String>,
    pub target: GroupId,
    /// The groups that are still to be merged, the next one first.
    pub sources: Vec<GroupId>,
    /// The number of failed attempts with the next source.
    pub attempt: u64,
    pub step: MergeStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeStep {
    /// Moves the source's replicas to the target's nodes.
    Align,
    /// Bars other changes of the target.
    Prepare,
    /// Freezes the source, and has the target absorb it.
    Freeze,
    /// Cancels the attempt at the target, and unfreezes the source.
    RollBack,
}

// The stored numbers of its steps.
const ALIGN: i32 = 4;
const PREPARE: i32 = 5;
const FREEZE: i32 = 6;
const ROLL_BACK: i32 = 8;

impl fmt::Display for MergeRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "merge {} into {}", self.sources.join(", "), self.shard)
    }
}

impl RequestKind for MergeRequest {
    type Running = Merge;

    fn name(&self) -> &'static str {
        "merge"
    }

    fn shard(&self) -> Option<&str> {
        Some(&self.shard)
    }

    fn check(self, state: &MetaState) -> Result<Merge, MetaError> {
        let Self { shard, sources: source_names } = self;
        let target = user_shard(state, &shard)?;
        let mut sources = Vec::new();
        for name in &source_names {
            let source = user_shard(state, name)?;
            if let Some(reason) = why_no_merge(source, target) {
                return conflict(reason);
            }
            if source.group != target.group && !sources.contains(&source.group) {
                sources.push(source.group);
            }
        }
        if sources.is_empty() {
            return invalid("sources", format!("there is nothing to merge into {shard}"));
        }
        let (target, step) = (target.group, MergeStep::Align);
        Ok(Merge { shard, source_names, target, sources, attempt: 0, step })
    }

    fn store(self) -> StoredRequest {
        let Self { shard, sources } = self;
        StoredRequest { shard, sources, ..StoredRequest::of(number::MERGE) }
    }

    fn read(stored: StoredRequest) -> Self {
        Self { shard: stored.shard, sources: stored.sources }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Merge> {
        Some(Merge {
            shard: self.shard,
            source_names: self.sources,
            target: GroupId(stored.group),
            sources: stored.sources.iter().copied().map(GroupId).collect(),
            attempt: stored.attempt,
            step: match stored.step {
                PREPARE => MergeStep::Prepare,
                FREEZE => MergeStep::Freeze,
                ROLL_BACK => MergeStep::RollBack,
                _ => MergeStep::Align,
            },
        })
    }
}

impl Kind for Merge {
    fn request(&self) -> Request {
        let (shard, sources) = (self.shard.clone(), self.source_names.clone());
        Request::Merge(MergeRequest { shard, sources })
    }

    fn step(&self) -> (i32, &'static str) {
        match self.step {
            MergeStep::Align => (ALIGN, "align"),
            MergeStep::Prepare => (PREPARE, "prepare"),
            MergeStep::Freeze => (FREEZE, "freeze"),
            MergeStep::RollBack => (ROLL_BACK, "roll back"),
        }
    }

    fn group(&self) -> Option<GroupId> {
        Some(self.target)
    }

    fn sources(&self) -> &[GroupId] {
        &self.sources
    }

    fn advance(&mut self, after: Self) {
        (self.step, self.sources, self.attempt) = (after.step, after.sources, after.attempt);
    }

    fn store(&self, stored: &mut StoredOperation) {
        stored.sources = self.sources.iter().map(|source| source.0).collect();
        stored.attempt = self.attempt;
    }
}

/// Why two shards cannot be merged: their keyspaces, plugins, configurations or limits differ.
pub fn why_no_merge(source: &ShardDescriptor, target: &ShardDescriptor) -> Option<String> {
    let (from, into) = (&source.name, &target.name);
    if !source.shares_keyspace(target) {
        return Some(format!("shards {from} and {into} belong to different keyspaces"));
    }
    if source.plugin != target.plugin {
        return Some(format!("shards {from} and {into} run different plugins"));
    }
    if source.config != target.config {
        return Some(format!(
            "shards {from} and {into} have different configurations: activate the plugin on both \
             with the same configuration first"
        ));
    }
    (!source.allowance.has_limits_of(&target.allowance)).then(|| {
        format!(
            "commands of shards {from} and {into} have different limits of fuel or memory: activate \
             the plugin on both with the same limits first"
        )
    })
}
