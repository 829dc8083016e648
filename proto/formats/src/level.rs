//! The cluster's feature level: which formats and behaviour its nodes may use.

use std::fmt;

use crate::STORED_FORMAT;

/// A set of formats and behaviour that every node of a cluster supports. A cluster's level never falls.
///
/// Nodes write nothing of a level, to a disk or to each other, before the cluster has it. The apply of a
/// shard never reads it: nodes learn of a raise at different times, so the proposer decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// Stored format 9 and protocol 12. The release that has only this level does not know of levels.
    pub const BASE: Self = FeatureLevel(1);
    /// Callers and protocols in log entries, join tokens, and restores.
    pub const TRUST: Self = FeatureLevel(2);
    /// Data layouts, entropy and initialisers of plugins, generations of shards, fingerprints of admin
    /// requests, keyspaces, and configurations of plugins.
    pub const PLATFORM: Self = FeatureLevel(3);
    /// Messages, grants, and protocols that plugins declare.
    pub const APPLICATIONS: Self = FeatureLevel(4);
    /// Typed findings of activations, and exact expectations in transactions.
    pub const SAFETY: Self = FeatureLevel(5);
    /// Safe defaults: the rules that nodes of 0.3.0 would apply differently.
    pub const DEFAULTS: Self = FeatureLevel(6);

    /// The lowest level that this build serves at. A cluster below it only replays its logs, and rises.
    pub const OLDEST: Self = Self::SAFETY;
    /// The highest level that this build runs at.
    pub const NEWEST: Self = Self::DEFAULTS;

    /// Reads a field of a message or a file. It is absent, and so 0, at level 1.
    pub fn from_wire(number: u32) -> Self {
        FeatureLevel(number.max(Self::BASE.0))
    }

    /// The inverse of [`FeatureLevel::from_wire`]: level 1 adds no byte to a message.
    pub fn to_wire(self) -> u32 {
        if self == Self::BASE { 0 } else { self.0 }
    }

    /// The number that people see, from 1.
    pub fn number(self) -> u32 {
        self.0
    }

    /// The level after this one.
    pub fn next(self) -> Self {
        FeatureLevel(self.0.saturating_add(1))
    }

    /// The format number of a data folder that may hold this level. Older releases refuse it.
    pub const fn stored_format(self) -> u32 {
        STORED_FORMAT.saturating_add(self.0 - Self::BASE.0)
    }

    /// The inverse of [`FeatureLevel::stored_format`], for the levels whose folders this build opens.
    pub fn of_stored_format(format: u32) -> Option<Self> {
        let mut levels = (Self::BASE.0..=Self::NEWEST.0).map(FeatureLevel);
        levels.find(|level| level.stored_format() == format)
    }

    /// Checks that this build, in a cluster at this level, can work with a node whose program supports levels
    /// up to `newest`.
    ///
    /// # Errors
    /// The refusal, which names the node and the step to take.
    pub fn admit(self, node: &str, newest: Self) -> Result<(), String> {
        if newest < Self::OLDEST {
            return Err(format!(
                "node {node} runs a release before 0.3.0, with feature level {newest} at most: stop \
                 all nodes that do, and start them with this release and their data folders"
            ));
        }
        if newest < self {
            return Err(format!(
                "node {node} supports feature level {newest} at most, and the cluster is at level \
                 {self}: run a newer release of RaftKV on {node}"
            ));
        }
        Ok(())
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::BASE
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
