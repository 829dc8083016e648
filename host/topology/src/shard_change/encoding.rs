//! The log encoding of a shard change.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use raft_kv_formats::stored::{self, shard_change::Kind};
use raft_lite::{GroupId, Index};

use super::{Previous, ShardChange};
use crate::{
    lineage::Generation,
    record::{Allowance, MergeId},
    replace::{Clearing, ReplaceStep},
    restore::{BackupId, RestoreStep, RestoreTerms},
    slots::{Slot, SlotRange, flattened, normalized},
};

impl ShardChange {
    /// Encodes the change for the log.
    pub fn encode(&self) -> Bytes {
        let mut stored = stored::ShardChange::default();
        let nodes_of = |nodes: &BTreeSet<String>| nodes.iter().cloned().collect();
        let kind = match self {
            ShardChange::Split { child, name, slots } => {
                (stored.other, stored.name) = (child.0, name.clone());
                stored.slots = flattened(slots);
                Kind::Split
            }
            ShardChange::Prepare { merge, nodes } => {
                (stored.merge, stored.nodes) = (merge.0, nodes_of(nodes));
                Kind::Prepare
            }
            ShardChange::Freeze { merge, target, nodes } => {
                (stored.merge, stored.other) = (merge.0, target.0);
                stored.nodes = nodes_of(nodes);
                Kind::Freeze
            }
            ShardChange::Absorb { merge, source, frozen_at } => {
                (stored.merge, stored.other, stored.index) = (merge.0, source.0, frozen_at.0);
                Kind::Absorb
            }
            ShardChange::Cancel { merge, source } => {
                (stored.merge, stored.other) = (merge.0, source.0);
                Kind::Cancel
            }
            ShardChange::Unfreeze { merge } => {
                stored.merge = merge.0;
                Kind::Unfreeze
            }
            ShardChange::Close { deletion } => {
                stored.merge = deletion.0;
                Kind::Close
            }
            ShardChange::Retire { deletion, force } => {
                (stored.merge, stored.force) = (deletion.0, *force);
                Kind::Retire
            }
            ShardChange::Activate { plugin, allowance, config, force, restores } => {
                (stored.plugin, stored.force) = (plugin.to_vec(), *force);
                (stored.fuel, stored.memory_bytes) = (allowance.fuel, allowance.memory_bytes);
                stored.fresh_instances = allowance.fresh_instances;
                stored.config = config.to_vec();
                stored.restores = restores.clone().map(encode_previous);
                Kind::Activate
            }
            ShardChange::SetTime { time_ms } => {
                stored.time_ms = *time_ms;
                Kind::SetTime
            }
            ShardChange::Restore { backup, step } => encode_restore(*backup, *step, &mut stored),
            ShardChange::Replace(ReplaceStep::Hold) => Kind::ReplaceHold,
            ShardChange::Replace(ReplaceStep::Release) => Kind::ReplaceRelease,
            ShardChange::Replace(ReplaceStep::Clear(clearing)) => {
                encode_restore(clearing.backup, RestoreStep::Begin(clearing.terms), &mut stored);
                (stored.fuel, stored.memory_bytes) = (clearing.fuel, clearing.memory_bytes);
                stored.config = clearing.config.to_vec();
                Kind::ReplaceClear
            }
            ShardChange::Resume => Kind::Resume,
        };
        stored.set_kind(kind);
        stored.encode_to_vec().into()
    }

    /// Reads [`ShardChange::encode`].
    ///
    /// # Errors
    /// If the bytes are malformed, or were written by a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        let stored = stored::ShardChange::decode(bytes).map_err(|error| error.to_string())?;
        let (merge, other) = (MergeId(stored.merge), GroupId(stored.other));
        let kind = stored.kind();
        let terms = decode_terms(&stored);
        let nodes = stored.nodes.into_iter().collect();
        let restore = |step| ShardChange::Restore { backup: BackupId(merge.0), step };
        Ok(match kind {
            Kind::Unknown => return Err("it is a change that this version does not know".into()),
            Kind::Split => {
                let (pairs, _) = stored.slots.as_chunks::<2>();
                let range = |[a, b]: &[u32; 2]| SlotRange { start: Slot(*a), end: Slot(*b) };
                let slots = normalized(pairs.iter().map(range));
                ShardChange::Split { child: other, name: stored.name, slots }
            }
            Kind::Prepare => ShardChange::Prepare { merge, nodes },
            Kind::Freeze => ShardChange::Freeze { merge, target: other, nodes },
            Kind::Absorb => {
                ShardChange::Absorb { merge, source: other, frozen_at: Index(stored.index) }
            }
            Kind::Cancel => ShardChange::Cancel { merge, source: other },
            Kind::Unfreeze => ShardChange::Unfreeze { merge },
            Kind::Close => ShardChange::Close { deletion: merge },
            Kind::Retire => ShardChange::Retire { deletion: merge, force: stored.force },
            Kind::Activate => ShardChange::Activate {
                plugin: stored.plugin.try_into().map_err(|_| "a plugin's hash has 32 bytes")?,
                allowance: Allowance {
                    fuel: stored.fuel,
                    memory_bytes: stored.memory_bytes,
                    fresh_instances: stored.fresh_instances,
                },
                config: stored.config.into(),
                force: stored.force,
                restores: stored.restores.map(decode_previous),
            },
            Kind::SetTime => ShardChange::SetTime { time_ms: stored.time_ms },
            Kind::RestoreBegin => restore(RestoreStep::Begin(terms?)),
            Kind::RestoreSeal => restore(RestoreStep::Seal),
            Kind::RestoreOpen => restore(RestoreStep::Open),
            Kind::RestoreAbort => restore(RestoreStep::Abort),
            Kind::ReplaceHold => ShardChange::Replace(ReplaceStep::Hold),
            Kind::ReplaceRelease => ShardChange::Replace(ReplaceStep::Release),
            Kind::ReplaceClear => ShardChange::Replace(ReplaceStep::Clear(Clearing {
                backup: BackupId(merge.0),
                terms: terms?,
                fuel: stored.fuel,
                memory_bytes: stored.memory_bytes,
                config: stored.config.into(),
            })),
            Kind::Resume => ShardChange::Resume,
        })
    }
}

fn decode_terms(stored: &stored::ShardChange) -> Result<RestoreTerms, &'static str> {
    Ok(RestoreTerms {
        plugin: stored.plugin[..].try_into().map_err(|_| "a plugin's hash has 32 bytes")?,
        fresh_instances: stored.fresh_instances,
        shown_index: stored.index,
        generation: Generation(stored.generation),
        time_ms: stored.time_ms,
        is_paused: stored.is_paused,
    })
}

fn encode_restore(backup: BackupId, step: RestoreStep, stored: &mut stored::ShardChange) -> Kind {
    stored.merge = backup.0;
    match step {
        RestoreStep::Begin(terms) => {
            (stored.plugin, stored.fresh_instances) =
                (terms.plugin.to_vec(), terms.fresh_instances);
            (stored.index, stored.time_ms) = (terms.shown_index, terms.time_ms);
            (stored.generation, stored.is_paused) = (terms.generation.0, terms.is_paused);
            Kind::RestoreBegin
        }
        RestoreStep::Seal => Kind::RestoreSeal,
        RestoreStep::Open => Kind::RestoreOpen,
        RestoreStep::Abort => Kind::RestoreAbort,
    }
}

fn encode_previous(Previous { plugin, allowance, config }: Previous) -> stored::Previous {
    let Allowance { fuel, memory_bytes, fresh_instances } = allowance;
    let plugin = plugin.map(Vec::from).unwrap_or_default();
    stored::Previous { plugin, fuel, memory_bytes, fresh_instances, config: config.into() }
}

fn decode_previous(previous: stored::Previous) -> Previous {
    let stored::Previous { plugin, fuel, memory_bytes, fresh_instances, config } = previous;
    let allowance = Allowance { fuel, memory_bytes, fresh_instances };
    Previous { plugin: plugin.try_into().ok(), allowance, config: config.into() }
}
