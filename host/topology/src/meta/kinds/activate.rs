//! Switching shards to a plugin, and back from it. Both requests begin an [`Activate`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use raft_kv_formats::keyspace::MAX_CONFIG_BYTES;
use raft_lite::GroupId;

use super::{Request, number};
use crate::{
    Allowance, KeyspaceId, SlotRange, flattened,
    meta::{
        MetaError, MetaState, OperationKind, StoredOperation, StoredRequest, StoredSwitch, Switch,
        begin::{conflict, invalid, under_way},
        operation::Kind,
        request::RequestKind,
    },
    normalized,
};

/// The most fuel that shards can give each command: a few seconds.
pub const MAX_FUEL_PER_COMMAND: u64 = 4_000_000_000;
/// The most memory that shards can give an instance: sixteen times the default.
pub const MAX_INSTANCE_BYTES: u64 = 1 << 30;

/// Switches shards to a plugin, on these terms.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activation {
    pub keyspace: KeyspaceId,
    pub plugin: String,
    pub version: String,
    /// No shards means all of the keyspace.
    pub shards: Vec<String>,
    pub canary: Option<Canary>,
    /// Fuel for each command; 0 for the default.
    pub fuel: u64,
    /// Bytes of memory of an instance; 0 for the default.
    pub memory_bytes: u64,
    /// Without one, each shard keeps its configuration.
    pub config: Option<Bytes>,
    /// Whether data that the plugin does not migrate may be lost.
    pub force: bool,
    /// Whether it ends before its first switch if the check finds a breaking change. Requires feature level 6.
    pub stops_at_breaks: bool,
}

/// The shard that runs a plugin first, and alone for a while.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Canary {
    pub shard: String,
    pub watch_ms: u64,
}

/// Switches shards that run `plugin` back to their previous one. No shards means all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RollBackRequest {
    pub keyspace: KeyspaceId,
    pub plugin: String,
    pub shards: Vec<String>,
    pub force: bool,
}

/// Switches shards to a plugin, or back from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Activate {
    pub terms: Activation,
    pub direction: Direction,
    /// The slots of the shards that the request named.
    pub slots: Vec<SlotRange>,
    /// The groups that it has switched, or is about to.
    pub switched: BTreeMap<GroupId, Switch>,
    pub step: ActivateStep,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// An activation: shards switch to the plugin in the terms.
    Forward,
    /// A rollback: shards that run the plugin in the terms switch to their previous one.
    Back,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivateStep {
    /// Waits until the shards' nodes have the plugin.
    Spread,
    /// Switches the next shard.
    Activate,
    /// Watches the canary until this time, in milliseconds since 1970.
    Watch { until_ms: u64 },
    /// Undoes the next switch.
    Revert,
}

// The stored numbers of its steps.
const SPREAD: i32 = 12;
const ACTIVATE: i32 = 13;
const WATCH: i32 = 14;
const REVERT: i32 = 15;

impl Activation {
    /// The limits that it gives each command.
    pub fn allowance(&self) -> Allowance {
        Allowance { fuel: self.fuel, memory_bytes: self.memory_bytes, ..Allowance::default() }
    }

    /// Checks its fuel, its memory and the length of its configuration.
    ///
    /// # Errors
    /// If one of them is above its ceiling.
    pub fn check_limits(&self) -> Result<(), MetaError> {
        // Other shards wait while a command runs, and nothing but its fuel ends it.
        let limits = [
            ("fuel", self.fuel, MAX_FUEL_PER_COMMAND),
            ("memory_bytes", self.memory_bytes, MAX_INSTANCE_BYTES),
        ];
        if let Some((field, asked, most)) = limits.into_iter().find(|(_, n, most)| n > most) {
            return invalid(field, format!("{field} is {asked}, and can be at most {most}"));
        }
        let bytes = self.config.as_ref().map_or(0, Bytes::len);
        if bytes > MAX_CONFIG_BYTES {
            let message =
                format!("config has {bytes} bytes, and can have at most {MAX_CONFIG_BYTES}");
            return invalid("config", message);
        }
        Ok(())
    }
}

impl fmt::Display for Activation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { plugin, version, shards, .. } = self;
        write!(f, "activate plugin {plugin} {version} on {}", listed(shards))
    }
}

impl RequestKind for Activation {
    type Running = Activate;

    fn name(&self) -> &'static str {
        "activate_plugin"
    }

    fn check(self, state: &MetaState) -> Result<Activate, MetaError> {
        self.check_limits()?;
        state.plugin_named(&self.plugin, &self.version)?;
        check_may_switch(state, self.keyspace, &self.shards)?;
        if let Some(canary) = &self.canary
            && state.user_shards().any(|shard| shard.name == canary.shard)
        {
            state.shard_in(self.keyspace, &canary.shard)?;
        }
        if let Some(canary) = &self.canary
            && !state
                .shards_among(self.keyspace, &self.shards)
                .any(|shard| shard.name == canary.shard)
        {
            let message = format!("{} is none of the shards that are to be switched", canary.shard);
            return invalid("canary", message);
        }
        Ok(switching(state, self, Direction::Forward))
    }

    fn store(self) -> StoredRequest {
        let canary = self.canary.map(|canary| (canary.shard, canary.watch_ms));
        let (canary, canary_ms) = canary.unwrap_or_default();
        StoredRequest {
            keyspace: self.keyspace.0,
            config: self.config.map(Vec::from),
            plugin: self.plugin,
            version: self.version,
            sources: self.shards,
            canary,
            canary_ms,
            fuel: self.fuel,
            memory_bytes: self.memory_bytes,
            force: self.force,
            stops_at_breaks: self.stops_at_breaks,
            ..StoredRequest::of(number::ACTIVATE_PLUGIN)
        }
    }

    fn read(stored: StoredRequest) -> Self {
        let canary = Canary { shard: stored.canary, watch_ms: stored.canary_ms };
        Self {
            keyspace: KeyspaceId(stored.keyspace),
            config: stored.config.map(Bytes::from),
            plugin: stored.plugin,
            version: stored.version,
            shards: stored.sources,
            canary: Some(canary).filter(|canary| !canary.shard.is_empty()),
            fuel: stored.fuel,
            memory_bytes: stored.memory_bytes,
            force: stored.force,
            stops_at_breaks: stored.stops_at_breaks,
        }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Activate> {
        read_switching(stored, self, Direction::Forward)
    }
}

impl fmt::Display for RollBackRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "roll back plugin {} on {}", self.plugin, listed(&self.shards))
    }
}

impl RequestKind for RollBackRequest {
    type Running = Activate;

    fn name(&self) -> &'static str {
        "roll_back_plugin"
    }

    fn check(self, state: &MetaState) -> Result<Activate, MetaError> {
        let version = version_to_roll_back(state, &self)?;
        Ok(switching(state, self.into_terms(version), Direction::Back))
    }

    fn store(self) -> StoredRequest {
        let Self { keyspace, plugin, shards, force } = self;
        StoredRequest {
            keyspace: keyspace.0,
            plugin,
            sources: shards,
            force,
            ..StoredRequest::of(number::ROLL_BACK_PLUGIN)
        }
    }

    fn read(stored: StoredRequest) -> Self {
        Self {
            keyspace: KeyspaceId(stored.keyspace),
            plugin: stored.plugin,
            shards: stored.sources,
            force: stored.force,
        }
    }

    fn read_running(self, stored: &StoredOperation) -> Option<Activate> {
        read_switching(stored, self.into_terms(stored.request.version.clone()), Direction::Back)
    }
}

impl RollBackRequest {
    fn into_terms(self, version: String) -> Activation {
        let Self { keyspace, plugin, shards, force } = self;
        Activation { keyspace, plugin, version, shards, force, ..Activation::default() }
    }
}

impl Kind for Activate {
    fn request(&self) -> Request {
        let terms = self.terms.clone();
        match self.direction {
            Direction::Forward => Request::ActivatePlugin(terms),
            Direction::Back => {
                let Activation { keyspace, plugin, shards, force, .. } = terms;
                Request::RollBackPlugin(RollBackRequest { keyspace, plugin, shards, force })
            }
        }
    }

    fn step(&self) -> (i32, &'static str) {
        match self.step {
            ActivateStep::Spread => (SPREAD, "spread"),
            ActivateStep::Activate => (ACTIVATE, "activate"),
            ActivateStep::Watch { .. } => (WATCH, "watch"),
            ActivateStep::Revert => (REVERT, "revert"),
        }
    }

    fn keyspace(&self) -> Option<KeyspaceId> {
        Some(self.terms.keyspace)
    }

    fn advance(&mut self, after: Self) {
        (self.step, self.switched) = (after.step, after.switched);
    }

    fn store(&self, stored: &mut StoredOperation) {
        stored.request.version = self.terms.version.clone();
        stored.slots = flattened(&self.slots);
        stored.switched = self
            .switched
            .iter()
            .map(|(group, switch)| (group.0, StoredSwitch::of(switch, &mut stored.configs)))
            .collect();
        if let ActivateStep::Watch { until_ms } = self.step {
            stored.watched_until_ms = until_ms;
        }
    }
}

fn listed(shards: &[String]) -> String {
    match shards {
        [] => "all shards".to_owned(),
        some => some.join(", "),
    }
}

fn read_switching(
    stored: &StoredOperation,
    terms: Activation,
    direction: Direction,
) -> Option<Activate> {
    let switched = stored.switched.iter();
    let switched =
        switched.map(|(group, switch)| Some((GroupId(*group), switch.read(&stored.configs)?)));
    Some(Activate {
        terms,
        direction,
        slots: stored.slot_ranges(),
        switched: switched.collect::<Option<_>>()?,
        step: match stored.step {
            ACTIVATE => ActivateStep::Activate,
            WATCH => ActivateStep::Watch { until_ms: stored.watched_until_ms },
            REVERT => ActivateStep::Revert,
            _ => ActivateStep::Spread,
        },
    })
}

fn switching(state: &MetaState, terms: Activation, direction: Direction) -> Activate {
    let named = state.user_shards().filter(|shard| terms.shards.contains(&shard.name));
    let slots = normalized(named.flat_map(|shard| shard.slots.iter().copied()));
    let step = match direction {
        Direction::Forward => ActivateStep::Spread,
        Direction::Back => ActivateStep::Activate,
    };
    Activate { terms, direction, slots, switched: BTreeMap::new(), step }
}

/// The one version of a plugin that these shards run, if they can all be rolled back.
fn version_to_roll_back(state: &MetaState, request: &RollBackRequest) -> Result<String, MetaError> {
    let (keyspace, name, shards) = (request.keyspace, request.plugin.as_str(), &request.shards);
    check_may_switch(state, keyspace, shards)?;
    let mut versions = BTreeSet::new();
    for shard in state.shards_among(keyspace, shards) {
        let run = state.plugins.get(&shard.plugin).map(|plugin| &plugin.description);
        let Some(run) = run.filter(|run| run.name == name) else { continue };
        if shard.previous.is_none() {
            return conflict(format!(
                "shard {} ran no other plugin before {name} {}, or was rolled back to it already: \
                 activate the version that you want",
                shard.name, run.version
            ));
        }
        versions.insert(run.version.as_str());
    }
    match Vec::from_iter(versions).as_slice() {
        [] if state.plugins.values().any(|plugin| plugin.description.name == name) => {
            conflict(format!("none of these shards runs plugin {name}"))
        }
        [] => Err(MetaError::NotFound { what: "plugin", name: name.to_owned() }),
        [version] => Ok((*version).to_owned()),
        several => {
            let several = several.join(", ");
            let message =
                format!("the shards run several versions of {name}, {several}: name the shards");
            invalid("shards", message)
        }
    }
}

/// Checks that the shards are in the keyspace, and that no other operation is switching plugins there.
fn check_may_switch(
    state: &MetaState,
    keyspace: KeyspaceId,
    shards: &[String],
) -> Result<(), MetaError> {
    state.serving_keyspace(keyspace)?;
    for name in shards {
        state.shard_in(keyspace, name)?;
    }
    let other = state
        .operations_in(keyspace)
        .find(|other| matches!(other.kind, OperationKind::Activate(_)));
    other.map_or(Ok(()), |other| under_way(state, other))
}
